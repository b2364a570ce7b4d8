"""The records of one job in the memory of its run, and the changes that are not sent yet."""

import heapq

import msgspec

from coord.workers.flows.messages import Change, Edit, Failure, Write
from coord.workers.flows.records import (
    JOURNAL_BYTES_MAX,
    RECORDS_MAX,
    Kind,
    Record,
    Status,
    encode_record,
    line_of,
)
from coord.workers.jobs.job import JournalLine
from coord.workers.jobs.lifecycle.durable import RECORDS

WRITE_CHANGES_MAX = 400  # a write is nested in a transaction, beside those of other jobs
WRITE_BYTES_MAX = 256 * 1024  # the first record always fits
LINES_KEPT = 100
_DECISIONS = (Kind.SUSPENSION, Kind.RESOLUTION)
_NO_PROGRESS = (Kind.NOW, Kind.REMOVAL, Kind.ARGUMENTS, Kind.PATCH)


class Journal:
    """The records of one job, by name.

    Changes are sent in the order in which they were made, so the store always has the journal as it
    was at some earlier moment.

    Attributes:
        is_held: whether no change is urgent yet, because the replay may still leave its journal.
        is_urgent: whether unsent changes must be sent now; others wait for the next write.
        has_progressed: whether this run has completed anything.
        has_unflushed_marker: whether the marker of a patch may not be durable yet.
        acts: what people have done to the job.
        failures: the failed attempts of steps that the next write reports.
        log_bytes: the size of the logs of its steps, which never make it full.
    """

    def __init__(self) -> None:
        self.records: dict[str, Record] = {}
        self.acts: list[JournalLine] = []
        self.is_urgent = False
        self.is_held = True
        self.has_progressed = False
        self.has_unflushed_marker = False
        self.failures: list[Failure] = []
        self.log_bytes = 0
        self._unsent: dict[str, tuple[Change, ...]] = {}
        self._is_progress_unsent = False
        self._order = 0
        self._bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether the journal has reached its limit of records or bytes."""
        return len(self.records) >= RECORDS_MAX or self._bytes >= JOURNAL_BYTES_MAX

    @property
    def has_unsent(self) -> bool:
        """Whether there are changes that are not sent yet."""
        return bool(self._unsent)

    @property
    def must_send(self) -> bool:
        """Whether unsent changes are to be sent now."""
        return self.is_urgent and not self.is_held

    def release(self) -> None:
        """Allow urgent changes to be sent, because the replay has followed its journal."""
        self.is_held = False

    def make_urgent(self) -> None:
        """Send the unsent changes without waiting for the next write."""
        self.is_urgent = True

    def note_marker(self) -> None:
        """Note that the marker of a patch is among the unsent changes."""
        self.has_unflushed_marker = True

    def note_flush(self) -> None:
        """Note that a flush has ended. Another task may have added a marker meanwhile."""
        self.has_unflushed_marker &= self.has_unsent

    def discard(self) -> None:
        """Discard all unsent changes. The run must end afterwards."""
        self._unsent.clear()
        self.has_progressed = self._is_progress_unsent = False

    def restore(self, name: str, record: Record) -> None:
        """Add a record that was loaded from the store, without writing it again."""
        self._order = max(self._order, record.order)
        self._set_record(name, record)

    def numbered(self, record: Record) -> Record:
        """Return a copy of a record with the next `order` number."""
        self._order += 1
        return msgspec.structs.replace(record, order=self._order)

    def keep(self, name: str, record: Record, *beside: Change, is_lazy: bool = False) -> Record:
        """Add or replace a record as the latest, and return it.

        Args:
            name: its name.
            record: the record.
            beside: changes for the same transaction.
            is_lazy: whether it may wait for the next write.
        """
        record = self.numbered(record)
        self.amend(name, record, *beside)
        self.is_urgent |= not is_lazy
        if record.is_final and record.kind not in _NO_PROGRESS:
            self.note_progress()
        return record

    def note_progress(self) -> None:
        """Make the next write reset the job's attempt count."""
        self.has_progressed = self._is_progress_unsent = True

    def take_back_progress(self) -> None:
        """Note that this run has ended where the last one did, so that replays become rarer."""
        self.has_progressed = False

    def amend(self, name: str, record: Record, *beside: Change) -> None:
        """Replace a record with the next write; it keeps its place in the order."""
        self._set_record(name, record)
        earlier_side_changes = self._unsent.pop(name, ())[1:]
        self._unsent[name] = (putting(name, record), *earlier_side_changes, *beside)

    def forget(self, name: str) -> None:
        """Delete a record with the next write."""
        self.drop(name)
        self._unsent[name] = (Change(Edit.DELETE, RECORDS + name),)

    def drop(self, name: str) -> bool:
        """Remove a record from memory only, and return whether it existed."""
        record = self.records.pop(name, None)
        if record is not None:
            self._update_sizes(record, -1)
        return record is not None

    def forget_all(self, prefix: str) -> Change:
        """Forget the records under a prefix, and return the change that deletes them."""
        assert not self._unsent, "a transaction cannot put a key and delete it"
        for name in [name for name in self.records if name.startswith(prefix)]:
            self.drop(name)
        return Change(Edit.DELETE_PREFIX, RECORDS + prefix)

    def note_idle(self) -> None:
        """Record that every task has ended or waits, so all code after the records has run."""
        waiting = [name for name, record in self.records.items() if record.status is Status.WAITING]
        if waiting and not self.ends_idle():
            record = self.records[waiting[-1]]
            self.amend(
                waiting[-1],
                msgspec.structs.replace(record, idle_order=self._find_last_call_order()),
            )

    def ends_idle(self) -> bool:
        """Tell whether no call was recorded after the last `note_idle`."""
        noted = {record.idle_order for record in self.records.values() if record.idle_order}
        return bool(noted) and self._find_last_call_order() in noted

    def _find_last_call_order(self) -> int:
        return max(
            record.order for record in self.records.values() if record.kind not in _DECISIONS
        )

    def next_write(self) -> Write | None:
        """Return the oldest unsent changes, which then count as sent; None if there are none."""
        if not self._unsent:
            return None
        names: list[str] = []
        changes: list[Change] = []
        size_bytes = 0
        for name, record_changes in self._unsent.items():
            size_bytes += len(record_changes[0].value) + len(name)
            if names and (len(changes) >= WRITE_CHANGES_MAX or size_bytes > WRITE_BYTES_MAX):
                break
            names.append(name)
            changes += record_changes
        for name in names:
            del self._unsent[name]
        is_progress = self._is_progress_unsent
        self._is_progress_unsent = False
        self.is_urgent &= bool(self._unsent)
        failures = self.failures
        self.failures = []
        return Write(tuple(changes), is_progress, tuple(failures))

    def lines(self) -> tuple[JournalLine, ...]:
        """Return the last records and manual actions as display lines, oldest first."""
        shown = (named_record for named_record in self.records.items() if named_record[1].is_shown)
        latest_records = heapq.nlargest(
            LINES_KEPT, shown, key=lambda named_record: named_record[1].order
        )
        lines = [line_of(name, record) for name, record in reversed(latest_records)]
        if self.acts:
            lines = sorted(lines + self.acts, key=lambda line: line.started_unix_ms)
        return tuple(lines[-LINES_KEPT:])

    def _set_record(self, name: str, record: Record) -> None:
        if (previous := self.records.get(name)) is not None:
            self._update_sizes(previous, -1)
        self._update_sizes(record, 1)
        self.records[name] = record

    def _update_sizes(self, record: Record, sign: int) -> None:
        """Add a record's sizes to the totals if `sign` is 1, or subtract them if it is -1."""
        self._bytes += sign * (len(record.value) + len(record.types))
        self.log_bytes += sign * len(record.log.encode())


def putting(name: str, record: Record) -> Change:
    """Return the change that stores a record."""
    return Change(Edit.PUT, RECORDS + name, encode_record(record))
