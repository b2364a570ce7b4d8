"""Names what an application asks of RabbitMQ or Redis and coord does not do.

It is refused if messages would be lost, or reach somebody who should not get them. If all of them
still arrive, a warning is logged. Settings that only tune another broker need neither.
"""

import difflib
import logging
from collections.abc import Mapping
from fnmatch import fnmatchcase
from functools import cache
from typing import Any

from coord.errors import Misuse

EXCHANGE_TYPES = frozenset({"direct", "topic", "fanout"})
_NO_LIMIT = "queues have no individual size limit"
_QUEUE_ARGUMENTS = {
    "x-dead-letter-exchange": "use `countdown` for delays, and `link_error` for failed tasks",
    "x-delivery-limit": "a message is delivered until it is acknowledged",
    "x-max-length": _NO_LIMIT,
    "x-max-length-bytes": _NO_LIMIT,
    "x-single-active-consumer": "all consumers of a queue get messages",
}
_OWN_OPTIONS = (
    "lease_seconds", "outage_seconds", "lowest_priority_first", "purge_scheduled",
    "deadletter_queue",
)  # fmt: skip
_FOREIGN_OPTIONS = (
    # Kombu, for every transport
    "body_encoding", "callback", "connect_retries_timeout", "errback", "interval_*", "max_retries",
    "polling_interval", "retry_policy",
    # RabbitMQ
    "authentication", "channel_max", "client_properties", "confirm_*", "connect_timeout", "frame_*",
    "heartbeat", "locale", "login_*", "on_*", "read_timeout", "ssl*", "write_timeout",
    # Redis and Sentinel
    "ack_emulation", "client_name", "credential_provider", "fanout_*", "global_keyprefix",
    "health_check_interval", "master_name", "max_connections", "min_other_sentinels",
    "priority_steps", "queue_order_strategy", "reauth_check_interval", "retry_on_*", "sentinel*",
    "sep", "socket_*", "unacked_*", "visibility_timeout",
    # SQS
    "client-config", "fetch_message_attributes", "is_secure", "port", "predefined_*",
    "queue_name_prefix", "queue_tags", "region*", "sqs-creation-attributes", "sts_*",
    "supports_fanout", "wait_time_seconds",
)  # fmt: skip
"""Patterns of the transport options that an application may bring from its previous broker."""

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
    """Raise `Misuse` if a transport option is unknown, or would not keep applications apart."""
    for name in options:
        if not any(fnmatchcase(name, known) for known in (*_OWN_OPTIONS, *_FOREIGN_OPTIONS)):
            similar = difflib.get_close_matches(name, _OWN_OPTIONS, n=1, cutoff=0.8)
            advice = f"did you mean {similar[0]!r}?" if similar else "remove it"
            raise _refusal(f"the transport option {name!r}", advice)
    if options.get("global_keyprefix") and not space:
        advice = "remove it, or give each application its own space: coord://HOST/SPACE"
        raise _refusal("the transport option global_keyprefix", advice)
    if options.get("queue_order_strategy", "round_robin") != "round_robin":
        advice = "queues are served round-robin; for priorities, see `lowest_priority_first`"
        _warn_once("queue_order_strategy", advice)


def _refusal(what: str, advice: str) -> Misuse:
    why = f"coord does not support {what}, so nothing was done; {advice}"
    return Misuse(why)


@cache
def _warn_once(what: str, instead: str) -> None:
    log.warning("coord ignores %s: %s", what, instead)
