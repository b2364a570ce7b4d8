"""The due times that a schedule has lost, for the doctor: each counts until it is run. No I/O.

An outage is one record, however many due times it has cost. A run for one of them leaves a mark
beside it, so that neither the steward nor a request has to read anything.
"""

from collections.abc import Iterable, Iterator, Set
from typing import ClassVar

import msgspec

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.workers.jobs.job import DAY_MS
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import CatchUp, Cause, Rule, Schedule, encode
from coord.workers.timetable.intervals import Interval
from coord.workers.timetable.times import previous_due

KEPT_MS = 365 * DAY_MS  # at least; as long as an acknowledgement


class Misses(msgspec.Struct, frozen=True):
    """The `count` due times of a rule after one time, up to the last, which all were missed."""

    since: ClassVar[int] = 3

    rule: Rule
    after_unix_ms: int
    last_unix_ms: int
    count: int

    def covers(self, due_unix_ms: int) -> bool:
        """Tell whether a due time is in their period."""
        return self.after_unix_ms < due_unix_ms <= self.last_unix_ms

    def left(self, made_up: Set[int]) -> tuple[int, int]:
        """Return how many are not among some due times, and the last of these; or two zeros."""
        count = self.count - sum(map(self.covers, made_up))
        due = self.last_unix_ms
        while count > 0 and due in made_up:
            due = previous_due(self.rule, due) or 0
        return (count, due) if count > 0 and due > self.after_unix_ms else (0, 0)


def noting(
    places: SchedulePlaces, schedule: Schedule, after_unix_ms: int, until_unix_ms: int, count: int
) -> list[TxnOp]:
    """Return the operations that record the due times of a period as missed."""
    if not count or schedule.catch_up is CatchUp.LATEST:  # which any later run makes up for
        return []
    last = previous_due(schedule.rule, until_unix_ms + 1)
    if last is None or last <= after_unix_ms:
        return []
    name, misses = schedule.name, Misses(schedule.rule, after_unix_ms, last, count)
    return [
        ops.delete(places.misses(name), range_end=places.miss(name, after_unix_ms - KEPT_MS)),
        ops.put(places.miss(name, last), msgspec.json.encode(misses)),
    ]


def trimming(places: SchedulePlaces, schedule: Schedule, now_unix_ms: int) -> list[TxnOp]:
    """Return the operation that goes with a new run, and bounds the marks of expired ones."""
    if not schedule.expires_ms:
        return []
    kept_ms = 0 if schedule.catch_up is CatchUp.LATEST else KEPT_MS
    end = places.space.expired_due(schedule.name, now_unix_ms - kept_ms)
    return [ops.delete(places.space.expired_dues_of(schedule.name), range_end=end)]


def making_up(places: SchedulePlaces, name: str, fires: Iterable[Interval]) -> Iterator[TxnOp]:
    """Yield the operations by which the due times of `fires` no longer count as lost."""
    dues = {each.due_unix_ms for each in fires if each.is_for_the_past and each.is_decisive}
    last, has_none = places.missed_due(name), ops.missing(places.misses(name), prefix=True)
    for due in sorted(dues):
        yield ops.txn([ops.value(last, "==", encode(Interval(due, Cause.DUE)))], [ops.delete(last)])
        yield ops.txn([has_none], [], [ops.put(places.made_up(name, due))])
        yield ops.delete(places.space.expired_due(name, due))
