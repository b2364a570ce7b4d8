"""Tells from an exception whether a service was unavailable, and whether the request arrived.

Libraries have their own classes for this, which coord cannot import. So classes are also recognised
by their names, anywhere in the chain of causes. So is the status of an HTTP response.
"""

import re
from inspect import getattr_static

from coord.workers.child_protocol import ServiceFailure
from coord.workers.flows.replay.failures import leaves

_NEVER_CONNECTED = re.compile(
    r"ConnectionRefusedError|gaierror|ConnectError|NewConnectionError|ClientConnectorError"
    r"|(Connect|Connection|Pool)Timeout.*"
)
_CONNECTION_LOST = re.compile(
    r"ConnectionResetError|ConnectionAbortedError|BrokenPipeError|SSLEOFError|SoftLimitExceeded"
    r"|(Read|Write)(Timeout|Error).*|(Remote)?ProtocolError|IncompleteRead.*|.*Disconnected.*"
)
_EITHER = re.compile(r".*(Timeout|TimedOut|DeadlineExceeded|ConnectionError).*")
_REFUSING_STATUSES = frozenset({429, 503})
_UNANSWERED_STATUSES = frozenset({500, 502, 504})  # the server failed or timed out while working


def is_unanswered(error: BaseException) -> bool:
    """Tell whether an exception shows a timeout or a lost connection, other than in connecting."""
    return find_service_failure(error) == "unanswered"


def find_service_failure(error: BaseException) -> ServiceFailure:
    """Return how a service has failed. In a group, an unanswered request takes precedence."""
    failures = set(map(_classify_causes, leaves(error)))
    if "unanswered" in failures:
        return "unanswered"
    return "refused" if "refused" in failures else ""


def _classify_causes(error: BaseException) -> ServiceFailure:
    links: dict[int, BaseException] = {}
    link: BaseException | None = error
    while link is not None and id(link) not in links:
        links[id(link)] = link
        link = link.__context__ if link.__cause__ is None else link.__cause__
    names = {kind.__name__ for link in links.values() for kind in type(link).__mro__}
    statuses = {*_find_statuses(link) for link in links.values()}
    if any(map(_CONNECTION_LOST.fullmatch, names)) or statuses & _UNANSWERED_STATUSES:
        return "unanswered"
    if any(map(_NEVER_CONNECTED.fullmatch, names)) or statuses & _REFUSING_STATUSES:
        return "refused"
    return "unanswered" if any(map(_EITHER.fullmatch, names)) else ""


def _find_statuses(error: BaseException) -> list[int]:
    """Return the HTTP status of an exception or its response, without running their code."""
    values = (
        getattr_static(holder, name, None)
        for holder in (error, getattr_static(error, "response", None))
        for name in ("status_code", "status", "http_status", "code")
    )
    return [value for value in values if isinstance(value, int)]
