"""Keeps passwords out of `Connection.info()`, `celery inspect`, `celery report` and Flower.

Celery hides the password of a URL with one host that kombu has parsed. It shows other URLs as they
are, or fails on them, and has no hook for transports; so its functions are wrapped.
"""

import sys
from collections.abc import Callable, Mapping
from typing import Any

from coord.celery.address import address_of, connection_address, is_coord_url
from coord.celery.patches import wrap_once
from coord.errors import Misuse

MASK = "********"
SETTINGS = "celery.app.utils"


def hide_passwords() -> None:
    """Wrap the functions that show URLs, in those parts of Celery that are loaded."""
    wrap_once(SETTINGS, "filter_hidden_settings", _shown_settings)
    wrap_once(SETTINGS, "sanitize_url", _shown_url)
    wrap_once("kombu.connection", "Connection.info", _shown_connection)
    wrap_once("kombu.connection", "Connection.__reduce__", _copied_connection)
    wrap_once("celery.worker.consumer.connection", "Connection.info", _shown_broker)


def _shown_settings(original: Callable[..., Any], settings: Mapping[Any, Any]) -> Any:
    return original(
        {name: _masked(value) if is_coord_url(value) else value for name, value in settings.items()}
    )


def _shown_url(original: Callable[..., Any], url: Any, *args: Any, **kwargs: Any) -> Any:
    return _masked(url) if is_coord_url(url) else original(url, *args, **kwargs)


def _shown_connection(original: Callable[..., Any], connection: Any) -> Any:
    shown = original(connection)
    if is_coord_url(connection.hostname):
        address = connection_address(connection)
        shown.update(hostname=address.hosts, userid=address.access.get("user"), alternates=[])
        shown["virtual_host"] = address.space or shown["virtual_host"]
    return shown


def _copied_connection(original: Callable[..., Any], connection: Any) -> Any:
    """Kombu builds deep copies from `info()`, and they need the whole URL."""
    if not is_coord_url(connection.hostname):
        return original(connection)
    return type(connection), tuple(value for _, value in connection._info()), None


def _shown_broker(original: Callable[..., Any], step: Any, consumer: Any) -> Any:
    shown = original(step, consumer)
    connection = consumer.connection
    if not connection or not is_coord_url(connection.as_uri()):
        return shown
    return sys.modules[SETTINGS].filter_hidden_settings(shown)


def _masked(urls: Any) -> str:
    try:
        return address_of(urls).url(MASK)
    except Misuse:  # any part of it could be the password
        return f"coord://{MASK}"
