"""Names what an application asks of RabbitMQ or Redis and coord does not do.

It is refused if messages would be lost, or reach somebody who should not get them. If all of them
still arrive, a warning is logged. Settings that only tune another broker need neither.
"""

import logging
from collections.abc import Mapping
from functools import cache
from typing import Any

from coord.errors import ErrorCode, Misuse

EXCHANGE_TYPES = frozenset({"direct", "topic", "fanout"})
_NO_LIMIT = "queues have no individual size limit"
_QUEUE_ARGUMENTS = {
    "x-dead-letter-exchange": "use `countdown` for delays, and `link_error` for failed tasks",
    "x-delivery-limit": "a message is delivered until it is acknowledged",
    "x-max-length": _NO_LIMIT,
    "x-max-length-bytes": _NO_LIMIT,
    "x-single-active-consumer": "all consumers of a queue get messages",
}

log = logging.getLogger("coord.celery")


def check_exchange(name: str, type_: str, arguments: Mapping[str, Any]) -> None:
    """Raise `Misuse` if an exchange would not route as declared."""
    if type_ not in EXCHANGE_TYPES:
        advice = "use direct, topic or fanout, and `countdown` for delays"
        raise _refusal(f"the type {type_!r} of exchange {name!r}", advice)
    if "alternate-exchange" in arguments:
        advice = "use the transport option `deadletter_queue`"
        raise _refusal(f"alternate-exchange of exchange {name!r}", advice)


def check_queue(name: str, arguments: Mapping[str, Any], *, is_temporary: bool) -> None:
    """Raise `Misuse` if a queue would not deliver as declared."""
    for argument, advice in _QUEUE_ARGUMENTS.items():
        value = arguments.get(argument)
        if value is not None and value is not False:  # "" and 0 mean something
            raise _refusal(f"{argument} of queue {name!r}", advice)
    if arguments.get("x-queue-type") == "stream":
        raise _refusal(f"x-queue-type 'stream' of queue {name!r}", "use a fanout exchange")
    if arguments.get("x-expires") and not is_temporary:
        _warn_once("x-expires", "an unused queue is deleted only if it is declared `auto_delete`")


def check_consumer(arguments: Mapping[str, Any]) -> None:
    """Warn if a consumer would not be served as it asks."""
    if arguments.get("x-priority"):
        _warn_once("x-priority", "all consumers of a queue have the same priority")


def check_options(options: Mapping[str, Any], space: str) -> None:
    """Raise `Misuse` if transport options are meant to keep applications apart, and would not."""
    if options.get("global_keyprefix") and not space:
        advice = "remove it, or give each application its own space: coord://HOST/SPACE"
        raise _refusal("the transport option global_keyprefix", advice)
    if options.get("queue_order_strategy", "round_robin") != "round_robin":
        advice = "queues are served round-robin; for priorities, see `lowest_priority_first`"
        _warn_once("queue_order_strategy", advice)


def _refusal(what: str, advice: str) -> Misuse:
    why = f"coord does not support {what}, so nothing was done; {advice}"
    return Misuse(why, ErrorCode.INVALID_OPTION)


@cache
def _warn_once(what: str, instead: str) -> None:
    log.warning("coord ignores %s: %s", what, instead)
