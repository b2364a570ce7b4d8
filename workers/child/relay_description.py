"""Describes what a relay needs to know of the application, so that it need not import that."""

import hashlib
import logging
import os

import msgspec

from coord.workers.app.app import App
from coord.workers.child_protocol import RelayDescription

_DRIVER_VARIABLES = ("PG", "MYSQL", "MARIADB", "LIBMYSQL", "SQLITE", "SSL_", "KRB5", "COORD_OUTBOX")

log = logging.getLogger("coord.workers")


def describe_relays(app: App) -> RelayDescription | None:
    """Return the description; None if connecting or checking a row needs the application's code."""
    has_declared_queues = app.strict and app._outbox_queues is None
    options = filter(None, map(app._declared_options, app.names))
    if has_declared_queues and any(each.unique or each.order or each.group for each in options):
        return None  # a row may have only the keys that its function makes from its arguments
    try:
        outboxes = tuple(outbox._describe() for outbox in app._outboxes)
        environment = hash_driver_environment()
        msgspec.msgpack.encode(outboxes)  # a path may have undecodable bytes
    except Exception as error:  # noqa: BLE001 - the relay's process reports an invalid database
        log.debug("the relay needs its own process: %s", type(error).__name__)
        return None
    return RelayDescription(
        app.names, app.outbox_queues, has_declared_queues, environment, outboxes
    )


def hash_driver_environment() -> bytes:
    """Hash what drivers read besides their arguments. An import may change it, as dotenv does.

    Raises:
        OSError: the current folder was deleted.
    """
    variables = sorted(item for item in os.environ.items() if item[0].startswith(_DRIVER_VARIABLES))
    return hashlib.sha256(ascii((os.getcwd(), os.environ.get("HOME"), variables)).encode()).digest()
