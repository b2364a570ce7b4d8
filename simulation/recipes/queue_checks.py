"""Checks a queue against the log: no item lost or duplicated, in order, completed at most once.

Each item is followed through the log by its ID. A claim must take the first waiting items, so an
item that was never given back cannot be overtaken. At the end, every item must be done or dead.
Only items that arrived after the last consumer had ended may still wait.
"""

from collections.abc import Mapping

import attrs
import msgspec

from coord.protocol.model import Cause, Event, EventKind
from coord.recipes.queue import Done
from simulation.cluster.violation import Violation
from simulation.recipes.journal import Journal
from simulation.recipes.key_history import Events
from simulation.recipes.queues import ATTEMPTS_MAX


@attrs.define
class QueueLog:
    """The state of every item while the log is read, and its outcome."""

    prefix: bytes
    has_names: bool = False
    claimed_first: Mapping[int, str] = attrs.field(factory=dict)
    """The items that a gate has put before the others, by the revision of their claim."""
    ready: dict[str, bytes] = attrs.field(factory=dict)
    held: dict[str, Event] = attrs.field(factory=dict)
    bodies: dict[str, bytes] = attrs.field(factory=dict)
    done: dict[str, tuple[Done, int]] = attrs.field(factory=dict)
    dead: dict[str, int] = attrs.field(factory=dict)
    claims: dict[tuple[str, int], Event] = attrs.field(factory=dict)
    """Every claim, by item and token."""
    came_at: dict[str, int] = attrs.field(factory=dict)
    claimed_at: int = 0
    """The revision of the first claim."""
    redelivered: int = 0

    @classmethod
    def of(
        cls,
        events: Events,
        prefix: bytes,
        has_names: bool = False,
        claimed_first: Mapping[int, str] | None = None,
    ) -> QueueLog:
        """Follow every item through the log.

        Raises:
            Violation: an item was duplicated, overtaken or lost.
        """
        log = cls(prefix, has_names, claimed_first or {})
        for revision in sorted(events):
            queue_events = [event for event in events[revision] if event.kv.key.startswith(prefix)]
            if queue_events:
                log._step(revision, queue_events)
        return log

    def body_of(self, event: Event) -> bytes:
        """Return the body that was put, without the item's name if it has one."""
        value = event.kv.value
        return value[2 + int.from_bytes(value[:2]) :] if self.has_names else value

    def _step(self, revision: int, queue_events: list[Event]) -> None:
        """Apply one revision, and check that claims were in order and that no item vanished."""
        ready_before = sorted(self.ready)
        unsettled_before = {*self.ready, *self.held}
        claimed: list[str] = []
        for event in queue_events:
            place, _, rest = event.kv.key.removeprefix(self.prefix).partition(b"/")
            item = (rest.partition(b"/")[2] if place == b"held" else rest).decode()
            if place == b"ready":
                self._at_ready(item, event)
            elif place == b"held":
                self._at_held(item, event, claimed)
            elif place == b"done":
                self._at_done(item, event)
            elif place == b"dead":
                self._settled_once(item, event)
                self.dead[item] = revision
        taken, first = sorted(claimed), ready_before[: len(claimed)]
        if taken != first and taken != [self.claimed_first.get(revision)]:
            raise Violation(f"queue: at {revision}, {taken} were taken before {first}")
        if claimed and not self.claimed_at:
            self.claimed_at = revision
        for item in sorted(unsettled_before - {*self.ready, *self.held}):
            settled_at = self.done[item][1] if item in self.done else self.dead.get(item)
            if settled_at != revision:
                raise Violation(f"queue: {item} vanished at {revision}")

    def _at_ready(self, item: str, event: Event) -> None:
        if event.kind is EventKind.DELETE:
            del self.ready[item]
            return
        if item in self.bodies and self.bodies[item] != self.body_of(event):
            raise Violation(f"queue: {item} changed: {event}")
        if event.cause is Cause.WRITTEN and item in self.bodies:
            raise Violation(f"queue: {item} was put twice: {event}")
        self.came_at.setdefault(item, event.kv.mod_revision)
        self.bodies[item] = self.body_of(event)
        self.ready[item] = event.kv.value

    def _at_held(self, item: str, event: Event, claimed: list[str]) -> None:
        if event.kind is EventKind.DELETE:
            del self.held[item]
            return
        if item in self.held:
            raise Violation(f"queue: {item} is held twice: {event}")
        self.held[item] = event
        self.claims[item, event.kv.create_revision] = event
        self.redelivered += event.kv.claims > 1
        claimed.append(item)

    def _at_done(self, item: str, event: Event) -> None:
        if event.kind is EventKind.DELETE:
            if event.cause is not Cause.EXPIRED:
                raise Violation(f"queue: the record of {item} was deleted: {event}")
            return
        record = msgspec.json.decode(event.kv.value, type=Done)
        self._settled_once(item, event)
        if (item, record.token) not in self.claims:
            raise Violation(f"queue: {item} was completed without a claim: {event}")
        if any(token > record.token for name, token in self.claims if name == item):
            raise Violation(f"queue: {item} was completed by a former holder: {event}")
        self.done[item] = record, event.kv.mod_revision

    def _settled_once(self, item: str, event: Event) -> None:
        if item in self.done or item in self.dead:
            raise Violation(f"queue: {item} was settled twice: {event}")


def check_queue(
    events: Events,
    journal: Journal,
    prefix: bytes,
    *,
    has_names: bool = False,
    claimed_first: Mapping[int, str] | None = None,
) -> QueueLog:
    """Check the answers that producers and consumers of one queue received against the log.

    Returns:
        The state and history of the queue according to the log.

    Raises:
        Violation: an answer differs from the log, or an item is left.
    """
    log = QueueLog.of(events, prefix, has_names, claimed_first)
    _check_orders(log, journal)
    _check_deliveries(log, journal)
    for item in sorted({*log.ready, *log.held}):
        if log.came_at[item] <= journal.over_at[prefix]:
            raise Violation(f"queue: {item} is left, put at {log.came_at[item]}")
    return log


def _check_orders(log: QueueLog, journal: Journal) -> None:
    """Check that each put is in the log at most once, and exactly once if acknowledged."""
    ids: dict[bytes, list[str]] = {}
    for item, body in log.bodies.items():
        ids.setdefault(body, []).append(item)
    for order in journal.orders:
        if order.queue != log.prefix:
            continue
        logged_ids = ids.pop(order.body, [])
        if order.id is not None and logged_ids != [order.id]:
            raise Violation(f"queue: {order} was acknowledged, the log has {logged_ids}")
        if len(logged_ids) > 1:
            raise Violation(f"queue: {order} is there more than once: {logged_ids}")
    if ids:
        raise Violation(f"queue: items that nobody put: {ids}")


def _check_deliveries(log: QueueLog, journal: Journal) -> None:
    for delivery in journal.deliveries:
        if delivery.queue != log.prefix:
            continue
        claim = log.claims.get((delivery.id, delivery.token))
        if claim is None or claim.kv.key != delivery.key or log.body_of(claim) != delivery.body:
            raise Violation(f"queue: {delivery} is not in the log: {claim}")
        if claim.kv.lease != delivery.lease or claim.kv.claims != delivery.attempt:
            raise Violation(f"queue: {delivery}, but the log has {claim}")
        if not 1 <= delivery.attempt <= ATTEMPTS_MAX:
            raise Violation(f"queue: {delivery} should have been dead")
    for settlement in journal.settlements:
        delivery = settlement.delivery
        if delivery.queue != log.prefix:
            continue
        record, revision = log.done.get(delivery.id, (None, 0))
        is_ours = record is not None and record.token == delivery.token
        if is_ours != bool(settlement.revision) or (is_ours and revision != settlement.revision):
            raise Violation(f"queue: {settlement}, but the log has {record} at {revision}")
