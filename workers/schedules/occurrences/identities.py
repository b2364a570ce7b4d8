"""Looks up the occurrences that edits have recorded, and converts their IDs to and from text.

An occurrence keeps its ID through an edit in any of these cases:

- Its old or new time is at most 24 hours ahead.
- Its old or new time is no later than the third upcoming time of both rules.
- It is skipped, or was moved individually.
- It has kept its ID through an earlier change of its time.

Any other occurrence is named after its new time. It has no run, skip or move that could be lost. An
action with its old ID is rejected, unless the new rule has an occurrence at that time. coord
consults the last 256 edits of a schedule.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Protocol

from coord.errors import Misuse
from coord.workers.jobs.fields.names import check_name
from coord.workers.schedules.schedule import Occurrence
from coord.workers.timetable.times import iso, parse_time

# How many recent edits are read. An occurrence that none of them changed is identified by its time.
EDITS_READ = 256


class Recording(Protocol):
    """An edit, or the part of it that the list of a day decodes."""

    @property
    def occurrences(self) -> tuple[Occurrence, ...]:
        """The occurrences that the edit changed."""


class Identities:
    """An index of the occurrences that edits have changed. Pass the oldest edit first.

    Attributes:
        latest: the last record of each occurrence, by identity.
        former_times: the times at which each was scheduled before, by identity.
    """

    def __init__(self, edits: Iterable[Recording]) -> None:
        self.latest: dict[int, Occurrence] = {}
        self.former_times = defaultdict[int, set[int]](set)
        self._id_of_run: dict[int, int] = {}
        self._id_of_time: dict[int, int] = {}
        for edit in [*edits][-EDITS_READ:]:
            for record in edit.occurrences:
                self.latest.pop(record.id, None)  # keeps the newest records last
                self.latest[record.id] = record
                self.former_times[record.id].add(record.was_unix_ms)
                self._id_of_run[record.ran_unix_ms] = record.id
                self._id_of_time[record.was_unix_ms] = record.id
                self._id_of_time[record.slot_unix_ms] = record.id
        # Another occurrence may have taken over the time of a dropped one.
        records = sorted(self.latest.values(), key=lambda record: record.status != "dropped")
        self.by_due = {record.due_unix_ms: record for record in records}

    def at(self, due_unix_ms: int) -> Occurrence:
        """Return the occurrence that is scheduled at a time, assuming that there is one."""
        if record := self.by_due.get(due_unix_ms):
            return record
        identity = due_unix_ms
        while identity in self.latest:  # the first occurrence at this time has moved away
            identity += 1
        return Occurrence(identity, due_unix_ms, due_unix_ms)

    def mentions(self, unix_ms: int) -> bool:
        """Tell whether a recorded occurrence is or was scheduled at a time."""
        former = self.former_times.values()
        return unix_ms in self.by_due or any(unix_ms in times for times in former)

    def of_run(self, due_unix_ms: int) -> Occurrence:
        """Return the occurrence of the run with this scheduled time; it may have moved since."""
        identity = self._id_of_run.get(due_unix_ms)
        return self.at(due_unix_ms) if identity is None else self.latest[identity]

    def of_former_time(self, unix_ms: int) -> Occurrence | None:
        """Return the recorded occurrence that last had this scheduled time or slot, if any."""
        return self.latest.get(self._id_of_time.get(unix_ms, 0))

    def due_of(self, identity: int) -> int:
        """Return the time at which an occurrence is scheduled; the reverse of `at`."""
        if record := self.latest.get(identity):
            return record.due_unix_ms
        while identity - 1 in self.latest:
            identity -= 1
        return identity


def id_text(name: str, identity: int) -> str:
    """Return the public ID of an occurrence, such as "lunch/2031-03-03T10:30:00Z"."""
    return f"{name}/{iso(identity)}"


def parse_id(text: str) -> tuple[str, int]:
    """Return the name of the schedule and the identity in a public ID.

    Raises:
        Misuse: the text is not such an ID.
    """
    name, _, time = text.strip().partition("/")
    try:
        return check_name("schedule", name), parse_time(time)
    except Misuse:
        raise Misuse(
            f"{text!r:.200} is not an occurrence ID such as lunch/2031-03-03T10:30:00Z; "
            "take it from the list of a day"
        ) from None
