"""Finds the record of each call, and knows which records the replay has yet to come to.

A call owns a record of its task with the same label, function and arguments; identical calls own
theirs in order. A wait also owns the next record if only its time differs. What follows from a call
without a record, or from a record without a call, is decided in `divergence`.

A record is named PREFIX/LABEL#NUMBER. The prefix identifies the round and the task, and the label
the step or the kind of wait. A record is *due* if the replay must reach it; see `_is_due`. `Record`
explains `position`, `occurrence` and `hint`.

Invariants: no record is claimed twice in a run. A deterministic function whose code is unchanged
claims every due record before any call begins work, and a call that lost its record in a crash gets
the same name again.
"""

import bisect
from collections import OrderedDict, defaultdict
from collections.abc import Iterator

from attrs import Factory, define
from msgspec.structs import replace

from coord.workers.flows.identity import differing_arguments
from coord.workers.flows.journal import Journal
from coord.workers.flows.records import DETACHED, RETIRED, Kind, Record, Status
from coord.workers.flows.replay import older_records
from coord.workers.flows.replay.calls import Call, Identity, TaskCalls
from coord.workers.values.qualified_names import find_loaded

TIMED = (Kind.SLEEP, Kind.SIGNAL, Kind.FIRST, Kind.TIMEOUT)
_INSERTED = 2**-20  # the distance of an inserted call from the one before it
_TIMEOUT_TOLERANCE_MS = 1_000
_NO_CALLS = (Kind.STATE, Kind.RANDOM, Kind.ENDING)


@define(eq=False)
class Entry:
    """A record of an earlier run, and the call of this one that owns it."""

    name: str
    prefix: str
    label: str
    number: int
    record: Record
    owner: Call | None = None


@define
class _History:
    """The records of one task.

    Attributes:
        unclaimed: by label, in the order of their names.
        sequence: the records that have a position, sorted by it.
    """

    by_identity: dict[tuple[Identity, int], Entry] = Factory(dict)
    unclaimed: dict[str, OrderedDict[Entry, None]] = Factory(lambda: defaultdict(OrderedDict))
    sequence: list[Entry] = Factory(list)


class Matcher:
    """Matches the calls of one run with recorded ones, and names the new calls.

    Attributes:
        entries: the records of the calls of earlier runs, by name.
        unreached: the entries that no call has claimed.
        due: the unreached entries that the replay must reach, oldest first.
        displaced: by identity and hint, the records claimed by a call with a different hint.
        was_idle: whether an earlier run has executed all code that follows from the records.
    """

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._histories: dict[str, _History] = {}
        self.entries: dict[str, Entry] = {}
        self.unreached: dict[str, Entry] = {}
        self.due: dict[str, Entry] = {}
        self.displaced: dict[tuple[Identity, bytes], str] = {}
        self.was_idle = False

    def restore(self) -> None:
        """Index the records, after the journal has been loaded."""
        self.was_idle = self._journal.ends_idle()
        for name, record in sorted(
            self._journal.records.items(), key=lambda named_record: named_record[1].order
        ):
            path, _, basename = (record.alias or name).rpartition("/")
            label, _, number = basename.rpartition("#")
            is_call = path and number.isdecimal() and record.kind not in _NO_CALLS
            if is_call or (record.kind is Kind.POSITION and record.attempts):
                entry = self.entries[name] = Entry(name, path + "/", label, int(number), record)
                if record.position != RETIRED:
                    self.unreached[name] = entry
                if _is_due(record):
                    self.due[name] = entry
        for entry in sorted(self.unreached.values(), key=lambda entry: entry.number):
            if (history := self._histories.get(entry.prefix)) is None:
                history = self._histories[entry.prefix] = _History()
            record = entry.record
            identity = entry.label, record.function, record.digest
            history.by_identity[identity, record.occurrence] = entry
            history.unclaimed[entry.label][entry] = None
            if record.position > 0:
                history.sequence.append(entry)
        for history in self._histories.values():
            history.sequence.sort(key=_get_position)

    def find(self, task_calls: TaskCalls, call: Call) -> Entry | None:
        """Return the record of a call, without claiming it.

        The candidates are unclaimed records of the call's task with its label. The usual match is
        the next record in order. The fallbacks are a wait whose time has changed, the record with
        the same occurrence among identical calls, and any other record with the same arguments.
        """
        history = self._histories.get(task_calls.prefix)
        if history is None or not history.unclaimed[call.label]:
            return None
        oldest = next(iter(history.unclaimed[call.label]))
        if not oldest.record.occurrence and is_same(oldest.record, call):  # of version 0.3.0
            return (
                oldest if oldest.number < self._find_free_number(task_calls, call.label) else None
            )
        is_overtaken = 0 < oldest.record.position < task_calls.position and oldest.name in self.due
        may_pass = oldest.record.is_legacy
        if is_overtaken and call.kind in TIMED and not may_pass and is_same(oldest.record, call):
            return oldest  # identical waits keep their order if a release moves a step past them
        # The usual case: the call's record is the next one.
        next_entry = next(
            (entry for entry in self.ahead(task_calls) if entry.label == call.label), None
        )
        if (
            next_entry
            and next_entry.record.position <= task_calls.position + 1
            and is_same(next_entry.record, call)
        ):
            return next_entry
        retimed = next_entry if next_entry and _is_retimed(next_entry.record, call) else None
        free_number = self._find_free_number(task_calls, call.label)
        retimed = retimed if retimed and retimed.number < free_number else None
        # An old journal may skip records, so there the next record may belong to a removed wait,
        # and an exact match is preferred.
        if retimed and not retimed.record.is_legacy:
            return retimed
        # The calls are in another order than their records, so search by identity.
        occurrence = task_calls.occurrences.get(call.identity, 0) + 1
        exact = history.by_identity.get((call.identity, occurrence))
        if exact and exact.owner is None and is_same(exact.record, call):
            return exact
        for entry in history.unclaimed[call.label]:
            if entry.number > free_number:  # the call has lost its record, and later ones have not
                break
            if is_same(entry.record, call):
                return entry
        return retimed

    def ahead(self, task_calls: TaskCalls) -> Iterator[Entry]:
        """Yield the unclaimed records that follow in a task, up to the first that is due."""
        history = self._histories.get(task_calls.prefix)
        sequence = history.sequence if history else []
        start = bisect.bisect(sequence, task_calls.position, key=_get_position)
        for index in range(start, len(sequence)):
            entry = sequence[index]
            if entry.owner is None:
                yield entry
                if entry.name in self.due:
                    return

    def unclaimed(self, prefix: str, label: str) -> Iterator[Entry]:
        """Yield the records of a task that have a label, and no owner."""
        history = self._histories.get(prefix)
        return iter(history.unclaimed[label] if history else ())

    def claim(self, task_calls: TaskCalls, call: Call, entry: Entry) -> None:
        """Make a call the owner of a record, and advance the task to that record."""
        record = entry.record
        if record.status is Status.WAITING and call.kind is not Kind.TIMEOUT:
            call.former_timeouts = tuple(
                timeout.name
                for timeout in self._find_timeouts_before(task_calls, entry)
                if timeout.record.status is Status.WAITING
            )
        self._count_occurrence(task_calls, call)
        call.name = entry.name
        call.position = record.position
        entry.owner = call
        self.reach(entry.name)
        if (
            record.hint != call.hint
            and call.kind not in (*TIMED, Kind.ENQUEUE)
            and not record.is_legacy
        ):
            self.displaced[call.identity, record.hint] = entry.name
        if record.position > 0 and entry.prefix == task_calls.prefix:
            task_calls.position = record.position

    def _find_timeouts_before(self, task_calls: TaskCalls, entry: Entry) -> list[Entry]:
        """Return the timeouts that a task would pass over on its way to a record."""
        ahead = list(self.ahead(task_calls))
        passed = ahead[: ahead.index(entry)] if entry in ahead else []
        return [other for other in passed if other.record.kind is Kind.TIMEOUT]

    def inherit_end(self, call: Call) -> int:
        """Retire a call's former timeouts, and return their earliest deadline in Unix ms."""
        for name in call.former_timeouts:
            self.reach(name)
            self.entries[name].owner = call
            self.detach(name, RETIRED)
        return min(self.entries[name].record.due_unix_ms for name in call.former_timeouts)

    def reach(self, name: str) -> None:
        """Note that the replay has come to a record."""
        self.due.pop(name, None)
        if entry := self.unreached.pop(name, None):
            del self._histories[entry.prefix].unclaimed[entry.label][entry]

    def place(self, task_calls: TaskCalls, call: Call) -> None:
        """Give a call without a record a name, and a position before the next record.

        If the call comes before a due record, it gets a fractional position, so that the recorded
        positions stay valid.
        """
        self._count_occurrence(task_calls, call)
        history = self._histories.get(task_calls.prefix)
        ahead = list(self.ahead(task_calls)) if self.due else []
        if ahead and ahead[-1].name in self.due:
            call.following = ahead[-1].name
            room = ahead[0].record.position - task_calls.position
            # A record that was lost in a crash has left a gap in the positions.
            is_lost = ahead[0].record.position >= int(task_calls.position) + 2
            task_calls.position = (
                int(task_calls.position) + 1
                if is_lost
                else task_calls.position + min(_INSERTED, room / 2)
            )
        else:
            last_position = (
                history.sequence[-1].record.position if history and history.sequence else 0
            )
            task_calls.position = int(max(task_calls.position, last_position)) + 1
        number = task_calls.numbers[call.label] = self._find_free_number(task_calls, call.label)
        call.name = f"{task_calls.prefix}{call.label}#{number}"
        call.position = task_calls.position

    def detach(self, name: str, position: int = DETACHED) -> None:
        """Note that no run needs to come to a record, although a call may still own it."""
        if (record := self._journal.records.get(name)) is not None:
            self._journal.amend(name, replace(record, position=position))
        self.due.pop(name, None)

    @staticmethod
    def _count_occurrence(task_calls: TaskCalls, call: Call) -> None:
        identity = call.identity
        call.prefix = task_calls.prefix
        call.occurrence = task_calls.occurrences[identity] = (
            task_calls.occurrences.get(identity, 0) + 1
        )

    def _find_free_number(self, task_calls: TaskCalls, label: str) -> int:
        """Return the next count for a label that no record's name uses yet."""
        number = task_calls.numbers.get(label, 0) + 1
        while f"{task_calls.prefix}{label}#{number}" in self._journal.records:
            task_calls.numbers[label] = number
            number = number + 1
        return number


def _get_position(entry: Entry) -> float:
    return entry.record.position


def _is_due(record: Record) -> bool:
    """Tell whether a replay must reach a record, because later work may depend on its call."""
    if record.kind is Kind.TIMEOUT and record.status is not Status.DONE:
        return False
    is_idle = record.kind in (Kind.NOW, Kind.REMOVAL) or record.status is Status.ABANDONED
    return not is_idle and (record.position >= 0 or record.kind is Kind.POSITION)


def is_same(record: Record, call: Call) -> bool:
    """Tell whether a record has the function and the arguments of a call."""
    return has_arguments(record, call) and is_same_function(record.function, call.function)


def has_arguments(record: Record, call: Call) -> bool:
    """Tell whether a record has the arguments of a call."""
    if call.kind is Kind.TIMEOUT:  # its length comes from a clock, so it cannot be in a digest
        difference_ms = int.from_bytes(record.hint[-8:]) - int.from_bytes(call.hint)
        return abs(difference_ms) <= _TIMEOUT_TOLERANCE_MS
    if record.is_legacy:
        return older_records.has_arguments(record, call)
    if record.digest == call.digest or record.digest == call.unkeyed_digest:
        return True
    if call.kind is Kind.ENQUEUE and call.hint and record.hint == call.hint:
        return True
    has_parts = bool(record.parts or call.parts) and bool(record.digest and call.digest)
    return has_parts and not differing_arguments(
        record.parts, call.parts, call.defaults(record.parts)
    )


def _is_retimed(record: Record, call: Call) -> bool:
    """Tell whether a record may be of the same wait with another time."""
    if call.kind is Kind.FIRST:
        return record.line == call.line if record.is_legacy else record.hint == call.hint
    return call.kind in TIMED


def is_same_function(recorded: str, called: str) -> bool:
    """Tell whether two qualified names mean one function, which may have moved."""
    if recorded == called or not (recorded and called):
        return True
    recorded_name, called_name = (
        qualified.partition(":")[2].rpartition("<locals>.")[2] for qualified in (recorded, called)
    )
    # Its former module may import it from the new one.
    return recorded_name == called_name and find_loaded(recorded) in (None, find_loaded(called))
