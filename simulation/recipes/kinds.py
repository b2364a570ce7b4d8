"""Checks the additional guarantees of special queues: scheduled times and unique names."""

from coord.protocol.model import EventKind
from simulation.cluster.violation import Violation
from simulation.recipes.hold_checks import Observations
from simulation.recipes.key_history import in_order, key_lifetimes
from simulation.recipes.random_source import EPOCH_MS

_SLACK_MS = 1.0  # times are in whole milliseconds


def check_times(told: Observations, prefix: bytes) -> None:
    """Check that no item became ready before its time."""
    delayed_items = {
        lifetime.key.removeprefix(prefix + b"later/")
        for lifetime in key_lifetimes(told.events, prefix)
        if lifetime.key.startswith(prefix + b"later/")
    }
    for lifetime in key_lifetimes(told.events, prefix + b"ready/"):
        item = lifetime.key.removeprefix(prefix + b"ready/")
        if item not in delayed_items:
            continue
        due_ms = int(item[:16], 16) - EPOCH_MS
        if told.seen_ms[lifetime.token] + _SLACK_MS < due_ms:
            raise Violation(f"delay: {lifetime} was ready before {due_ms:.1f} ms")


def check_names(told: Observations, items: int, prefix: bytes) -> None:
    """Check that no name was in the queue twice at the same time.

    Args:
        told: the log.
        items: the total number of items.
        prefix: the prefix of the queue.
    """
    queued_items: dict[bytes, str] = {}
    for event in in_order(told.events):
        folder, _, rest = event.kv.key.removeprefix(prefix).partition(b"/")
        if not event.kv.key.startswith(prefix) or folder != b"name":
            continue
        name, _, item = rest.partition(b"/")
        if event.kind is EventKind.DELETE:
            del queued_items[name]
        elif name in queued_items:
            raise Violation(f"names: {name!r} is {queued_items[name]} and {event} at once")
        else:
            queued_items[name] = item.decode()
            items -= 1
    if items:
        raise Violation(f"names: {items} items had no name")
