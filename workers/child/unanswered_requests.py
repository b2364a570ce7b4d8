"""Tells from an exception whether a request may have arrived without being answered.

Libraries have their own classes for this, which coord cannot import. So classes are also recognised
by their names, anywhere in the chain of causes.
"""

import re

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


def is_unanswered(error: BaseException) -> bool:
    """Tell whether an exception shows a timeout or a lost connection, other than in connecting."""
    return any(map(_has_unanswered_cause, leaves(error)))


def _has_unanswered_cause(error: BaseException) -> bool:
    links: dict[int, BaseException] = {}
    link: BaseException | None = error
    while link is not None and id(link) not in links:
        links[id(link)] = link
        link = link.__context__ if link.__cause__ is None else link.__cause__
    names = {kind.__name__ for link in links.values() for kind in type(link).__mro__}
    if any(map(_CONNECTION_LOST.fullmatch, names)):
        return True
    return any(map(_EITHER.fullmatch, names)) and not any(map(_NEVER_CONNECTED.fullmatch, names))
