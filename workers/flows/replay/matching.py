"""Finds the record of each call, also after the code has changed.

A call owns the record of its task with the same label, function and arguments; identical calls own
theirs in order. A call without such a record is new. Either conclusion is *ambiguous* if another
edit explains the journal just as well, and then a person decides.

Invariants: no record is claimed twice in a run. A deterministic function whose code is unchanged
meets no ambiguity, and a call that lost its record in a crash gets the same name again.
"""

import bisect
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from itertools import chain, islice, product

from attrs import Factory, define
from msgspec.structs import replace

from coord.workers.flows.journal import Journal
from coord.workers.flows.records import DETACHED, RETIRED, Kind, Record, Status
from coord.workers.flows.replay.calls import ENQUEUE_LABEL, Call, Identity, Strand
from coord.workers.flows.source import are_swapped, find_loaded, mentions

_INSERTED = 2**-20  # the distance of an inserted call from the one before it
_SLEEP_TOLERANCE_MS = 1_000
_WAITS = (Kind.SLEEP, Kind.SIGNAL, Kind.RESULT, Kind.FIRST, Kind.TIMEOUT)
_STEPS = (Kind.STEP, Kind.UNDO)
_MOVABLE = (Kind.STEP, Kind.ENQUEUE, Kind.RANDOM)


class Ambiguity(Enum):
    """Why a record may or may not be that of a call; the text stands between the two."""

    ARGUMENTS = "has other arguments than"
    RENAMED = "may be a new name for the function of"
    MOVED = "comes at another place than the identical call"
    ONE_MORE = "has no record, which an added call may have taken:"
    ONE_FEWER = "follows a call that may have taken the record of a removed one, instead of"
    OBJECTS = "has the objects of an earlier call, but the place of"
    NOT_CANCELLED = "was cancelled by an earlier run, but not by this one:"
    OTHER_LOOP = "may begin another loop than that of"
    PAST_LOOP = "begins another round, although the loop may have ended before"
    OTHER_ITEMS = "begins with other items than the finished rounds of"
    MOVED_AND_CHANGED = "may be a moved and changed form of"
    OTHER_KEY = "has the function and the arguments, but not the key of"
    OTHER_DRAW = "is an added draw, or a changed line of"
    OTHER_TASK = "would get a new value, but may have moved here from the task of"
    SHIFTED = "would draw other values than before, because other draws have changed; see"
    MUTATED = "would not change its arguments again, as it did in"

    @property
    def fix(self) -> str:
        """What to deploy."""
        if self is Ambiguity.MUTATED:
            return "it with strict=False if the function does not need the change"
        return "code that fits the journal"

    @property
    def choices(self) -> tuple[str, ...]:
        """The resolutions that are possible."""
        match self:
            case (
                Ambiguity.ONE_MORE
                | Ambiguity.NOT_CANCELLED
                | Ambiguity.OTHER_TASK
                | Ambiguity.PAST_LOOP
                | Ambiguity.SHIFTED
            ):
                return ("new",)
            case (
                Ambiguity.ONE_FEWER
                | Ambiguity.OTHER_LOOP
                | Ambiguity.OTHER_ITEMS
                | Ambiguity.MUTATED
            ):
                return ("same",)
            case Ambiguity.OBJECTS:
                return ()
            case _:
                return ("same", "new")


Resolve = Callable[[Call, Ambiguity, str], bool]
"""Tells whether the record with a name is that of a call, or leaves the function."""


@define(eq=False)
class _Entry:
    """A record of an earlier run; `was_in_place` if its owner skipped no other record."""

    name: str
    prefix: str
    label: str
    number: int
    record: Record
    owner: Call | None = None
    was_in_place: bool = True

    @property
    def identity(self) -> Identity:
        return self.label, self.record.function, self.record.digest

    @property
    def traits(self) -> tuple[object, ...]:
        """What a changed call may still share with it: the label, or function and arguments."""
        record = self.record
        if record.kind not in _MOVABLE or record.status is Status.ABANDONED:
            return ()
        return self.label, (record.function or record.keyed_function or self.label, record.digest)


@define
class _History:
    """The records of one strand.

    Attributes:
        unclaimed: by label, in the order of their names.
        sequence: those with a position, in its order.
        unqualified: claimed records that name no function, by label and digest.
        displaced: the hints of records whose owners have other objects.
        latest: the last one that was claimed.
    """

    by_identity: dict[tuple[Identity, int], _Entry] = Factory(dict)
    unclaimed: dict[str, OrderedDict[_Entry, None]] = Factory(lambda: defaultdict(OrderedDict))
    sequence: list[_Entry] = Factory(list)
    unqualified: dict[tuple[str, bytes], _Entry] = Factory(dict)
    displaced: set[tuple[Identity, bytes]] = Factory(set)
    latest: _Entry | None = None

    @property
    def is_replayed(self) -> bool:
        """Whether the function has come as far as before."""
        return not self.sequence or self.sequence[-1].owner is not None

    def after(self, position: float) -> _Entry | None:
        at = bisect.bisect_right(self.sequence, position, key=_position)
        return self.sequence[at] if at < len(self.sequence) else None

    def next_identical(self, entry: _Entry) -> _Entry | None:
        found = self.by_identity.get((entry.identity, entry.record.occurrence + 1))
        return found if found is not None and found.owner is None else None


class Matcher:
    """Gives the calls of one run their names.

    `identifier_of` returns the Python name of a job function, or None if it is not declared.
    """

    def __init__(
        self, journal: Journal, resolve: Resolve, identifier_of: Callable[[str], str | None]
    ) -> None:
        self._journal = journal
        self._resolve = resolve
        self._identifier_of = identifier_of
        self.early_draws: list[Call] = []
        """New draws that were made while another task could still claim a similar record."""
        self._histories: dict[str, _History] = {}
        self._unreached: dict[Identity, dict[_Entry, None]] = defaultdict(dict)
        self._by_trait: dict[object, dict[_Entry, None]] | None = None
        """The same entries. Most replays claim all before a new call, and never need this index."""

    def restore(self) -> None:
        """Index the journal, once that is loaded."""
        entries = []
        for name, record in self._journal.records.items():
            path, _, last = name.rpartition("/")
            label, _, number = last.rpartition("#")
            if path and label and number.isdecimal() and record.kind is not Kind.STATE:
                entries.append(_Entry(name, path + "/", label, int(number), record))
        for entry in sorted(entries, key=lambda entry: entry.number):
            if (history := self._histories.get(entry.prefix)) is None:
                history = self._histories[entry.prefix] = _History()
            identity, position = entry.identity, entry.record.position
            history.by_identity[identity, entry.record.occurrence] = entry
            if position >= 0:
                history.unclaimed[entry.label][entry] = self._unreached[identity][entry] = None
            if position > 0:
                history.sequence.append(entry)
        for history in self._histories.values():
            history.sequence.sort(key=_position)

    def unreached(self) -> Iterator[tuple[str, Record]]:
        """Yield the records of earlier runs that no call of this one has claimed."""
        records = self._journal.records
        for entries in self._unreached.values():
            yield from ((each.name, records[each.name]) for each in entries if each.name in records)

    def match(self, strand: Strand, call: Call) -> None:
        """Give a call the name of its record, or a new one."""
        self._count(strand, call)
        history = self._histories.get(strand.prefix)
        if history is None:
            strand.position += 1
        elif entry := self._identical(strand, history, call) or self._similar(
            strand, history, call
        ):
            self._advance(strand, history, call, entry)
            self._claim(call, entry)
            return
        else:
            self._place(strand, history, call)
        number = strand.numbers[call.label] = self._free_number(strand, call.label)
        call.name, call.position = f"{strand.prefix}{call.label}#{number}", strand.position

    def work_ahead(self, strand: Strand, *, or_waits: bool) -> str:
        """Return a finished step or enqueue, or a wait, that a strand has not come to, if any."""
        history = self._histories.get(strand.prefix)
        for entry in history.sequence if history and not history.is_replayed else ():
            record = entry.record
            is_work = record.kind in (Kind.STEP, Kind.ENQUEUE) and record.status is Status.DONE
            is_work |= or_waits and record.kind in _WAITS
            if is_work and entry.owner is None and record.position > strand.position:
                return entry.name
        return ""

    def may_have_record(self, strand: Strand, call: Call) -> bool:
        """Tell whether an earlier run has made a call like this one, which is not matched yet."""
        history = self._histories.get(strand.prefix)
        entries = history.unclaimed[call.label] if history else ()
        return any(_has_same_arguments(each.record, call) for each in entries)

    def has_unclaimed(self, strand: Strand, label: str) -> bool:
        """Tell whether a strand has records with a label that no call has claimed yet."""
        history = self._histories.get(strand.prefix)
        return history is not None and bool(history.unclaimed[label])

    def is_recorded_elsewhere(self, call: Call) -> bool:
        """Tell whether a new call may have an unclaimed record at another place or key."""
        return bool(self._unreached) and any(self._elsewhere(call))

    def match_elsewhere(self, call: Call) -> None:
        """Give a new call that record, if it is its own; for a step, all tasks have replayed."""
        entry, doubt = next(self._elsewhere(call), (None, None))
        if entry and doubt and self._resolve(call, doubt, entry.name):
            self._claim(call, entry)
        elif entry is None and call.kind is Kind.RANDOM and any(self._candidates(call)):
            self.early_draws.append(call)

    def check_early_draws(self) -> None:
        """Ask about early draws if such a record is left, now that all tasks have replayed."""
        for call in self.early_draws:
            for entry, _ in islice(self._candidates(call), 1):
                self._resolve(call, Ambiguity.OTHER_TASK, entry.name)

    def _elsewhere(self, call: Call) -> Iterator[tuple[_Entry, Ambiguity]]:
        """Yield the records that a new call may own, the most likely first."""
        for entry, doubt in self._candidates(call):
            # A draw cannot wait until the other tasks have claimed their records.
            if not (call.kind is Kind.RANDOM and self._may_be_claimed(entry, call.prefix)):
                yield entry, doubt

    def _may_be_claimed(self, entry: _Entry, prefix: str) -> bool:
        are_in_main_task = entry.prefix.count("/") == prefix.count("/") == 1
        return not (are_in_main_task or self._histories[entry.prefix].is_replayed)

    def _candidates(self, call: Call) -> Iterator[tuple[_Entry, Ambiguity]]:
        records = self._journal.records  # without those of finished rounds
        return (each for each in self._resembling(call) if each[0].name in records)

    def _resembling(self, call: Call) -> Iterator[tuple[_Entry, Ambiguity]]:
        prefix = call.prefix
        for entry in self._unreached.get(call.identity, ()):
            if entry.prefix != prefix:
                yield entry, Ambiguity.MOVED
        if (function := call.function or call.keyed_function) and call.strict is not False:
            bare = function.replace(":", ".").rpartition(".")[2]  # all that version 0.3.0 has kept
            for name, digest in product((function, bare), (call.digest, *call.former_digests)):
                for entry in self._with_trait((name, digest)):
                    if entry.label != call.label:
                        yield entry, Ambiguity.OTHER_KEY
        for entry in self._with_trait(call.label):
            record = entry.record
            # `_similar` has asked about the others of its own strand.
            is_missed = entry.prefix != prefix or self._histories[prefix].is_replayed
            is_alike = _is_same_function(record.function, call.function)
            if is_missed and is_alike and record.position > 0:
                yield entry, Ambiguity.MOVED_AND_CHANGED

    def _with_trait(self, trait: object) -> Iterable[_Entry]:
        if self._by_trait is None:
            self._by_trait = defaultdict(dict)
            for entry in chain.from_iterable(self._unreached.values()):
                for each in entry.traits:
                    self._by_trait[each][entry] = None
        return self._by_trait.get(trait, ())

    # --- calls with a record ---

    def _identical(self, strand: Strand, history: _History, call: Call) -> _Entry | None:
        """Return the record with the identity of a call."""
        while entry := history.by_identity.get((call.identity, call.occurrence)):
            if entry.owner is not None:
                if call.strict is not False and entry.owner.hint != (call.hint or None):
                    self._resolve(call, Ambiguity.ONE_MORE, entry.name)
                return None
            if entry.record.position != RETIRED:
                doubt = Ambiguity.MOVED if _may_be_of_removed_call(strand, history, entry) else None
                if _may_be_other_timeout(entry.record, call):
                    doubt = Ambiguity.ARGUMENTS
                if doubt is None or self._resolve(call, doubt, entry.name):
                    return entry
                self._retire(entry)
            self._count(strand, call)
        return None

    def _similar(self, strand: Strand, history: _History, call: Call) -> _Entry | None:
        """Return the record of a call whose identity is incomplete, or has changed."""
        free, changed = self._free_number(strand, call.label), None
        for entry in history.unclaimed[call.label]:
            record = entry.record
            if entry.number > free:  # the call has lost its record, and later ones have not
                break
            if not _is_same_function(record.function, call.function):
                continue
            if _has_same_arguments(record, call):
                if self._is_other_sleep(history, call, entry):
                    self._retire(entry)
                    return self._similar(strand, history, call)
                return entry
            is_next = entry is history.after(strand.position)
            if is_next and call.kind in _WAITS and _is_same_line(record, call):
                return entry  # the same line with another time: the recorded time holds
            is_removed = history.is_replayed and 0 < record.position < strand.position
            if not is_removed and (changed is None or is_next):
                changed = entry
            if changed and call.strict is False:
                break
        if changed and self._resolve(call, Ambiguity.ARGUMENTS, changed.name):
            return changed if call.strict is False else self._rebind(call, changed)
        find_renamed = self._renamed_child if call.kind is Kind.ENQUEUE else self._renamed
        renamed = find_renamed(strand, history, call)
        if renamed and self._resolve(call, Ambiguity.RENAMED, renamed.name):
            return renamed
        return None

    def _is_other_sleep(self, history: _History, call: Call, entry: _Entry) -> bool:
        """Tell by their lengths whether a sleep of version 0.3.0 is that of a removed call."""
        duration_ms = call.duration_ms
        if duration_ms is None or entry.record.occurrence:
            return False

        def fits(other: _Entry) -> bool:
            length_ms = other.record.due_unix_ms - other.record.started_unix_ms
            return abs(length_ms - duration_ms) <= _SLEEP_TOLERANCE_MS

        if entry.record.status is not Status.DONE or fits(entry):
            return False
        is_ambiguous = any(map(fits, history.unclaimed[call.label]))
        return is_ambiguous and not self._resolve(call, Ambiguity.ARGUMENTS, entry.name)

    @staticmethod
    def _renamed(strand: Strand, history: _History, call: Call) -> _Entry | None:
        """Return a record of a function that no longer exists, which a call may have replaced."""
        if not call.function:
            return None
        following = history.after(strand.position)
        for entries in history.unclaimed.values():
            for entry in entries:
                record = entry.record
                if record.kind is not call.kind or record.function in ("", call.function):
                    break
                if entry is following or (record.digest == call.digest and following):
                    is_gone = find_loaded(record.function) is None
                    if is_gone or _is_same_function(record.function, call.function):
                        return entry
                    break
        return None

    def _renamed_child(self, strand: Strand, history: _History, call: Call) -> _Entry | None:
        """Return the enqueue of a job that the caller no longer names, and a call may replace.

        The old job often stays declared, for those of its calls that still wait.
        """
        if history.sequence and history.is_replayed:
            return None
        following = history.after(strand.position)
        oldest = (each for entries in history.unclaimed.values() for each in islice(entries, 1))
        for entry in filter(None, (following, *oldest)):
            if entry.record.kind is Kind.ENQUEUE and entry.label != call.label and not entry.owner:
                job = entry.label.removeprefix(ENQUEUE_LABEL)
                identifier = self._identifier_of(job)
                is_suspect = identifier is None or entry is following
                if is_suspect and not mentions(call.code, job, identifier):
                    return entry
        return None

    def _advance(self, strand: Strand, history: _History, call: Call, entry: _Entry) -> None:
        """Move a strand to the record of its next call, and check what that skips."""
        record = entry.record
        if call.kind in _STEPS and record.hint != call.hint and call.strict is not False:
            if (call.identity, call.hint) in history.displaced:
                self._resolve(call, Ambiguity.OBJECTS, entry.name)
            history.displaced.add((call.identity, record.hint))
        if not record.occurrence:
            history.unqualified[entry.label, record.digest] = entry
        if record.position <= 0:
            return
        if record.position != strand.position + 1:
            entry.was_in_place = entry is history.after(strand.position)
            skipped = history.latest and history.next_identical(history.latest)
            if skipped and strand.position < skipped.record.position < record.position:
                self._resolve(call, Ambiguity.ONE_FEWER, skipped.name)
        strand.position, history.latest = record.position, entry

    def _claim(self, call: Call, entry: _Entry) -> None:
        call.name, call.position, entry.owner = entry.name, entry.record.position, call
        self._withdraw(entry)

    def _withdraw(self, entry: _Entry) -> None:
        self._histories[entry.prefix].unclaimed[entry.label].pop(entry, None)
        identity = entry.identity
        self._unreached[identity].pop(entry, None)
        if not self._unreached[identity]:
            del self._unreached[identity]
        if self._by_trait is not None:
            for each in entry.traits:
                self._by_trait[each].pop(entry, None)

    def _rebind(self, call: Call, entry: _Entry) -> _Entry:
        """Give a record the identity of a call, for later runs."""
        record = replace(entry.record, digest=call.digest, hint=call.hint or entry.record.hint)
        self._journal.amend(entry.name, replace(record, occurrence=call.occurrence))
        return entry

    def _retire(self, entry: _Entry) -> None:
        self._withdraw(entry)
        self._journal.amend(entry.name, replace(entry.record, position=RETIRED))

    def detach(self, name: str) -> None:
        """Note that the next run need not come to a call, or may do so at another place."""
        record = self._journal.records.get(name)
        if record is not None and record.position > 0 and record.kind is not Kind.UNDO:
            self._journal.amend(name, replace(record, position=DETACHED))

    # --- new calls ---

    def _place(self, strand: Strand, history: _History, call: Call) -> None:
        """Move a strand to the position of a call without a record."""
        for digest in (call.digest, *call.former_digests):
            old = history.unqualified.get((call.label, digest))
            is_taken = old and old.owner and old.owner.function != call.function
            if old and is_taken and any(history.unclaimed.values()):
                self._resolve(call, Ambiguity.ONE_MORE, old.name)
        if (call.identity, call.hint) in history.displaced:
            self._resolve(call, Ambiguity.OBJECTS, history.by_identity[call.identity, 1].name)
        following = history.after(strand.position)
        if following is None or history.is_replayed:
            last = history.sequence[-1].record.position if history.sequence else 0
            strand.position = int(max(strand.position, last)) + 1
            call.is_inserted = not history.sequence and any(history.unclaimed.values())
        elif following.record.position >= int(strand.position) + 2:
            strand.position = int(strand.position) + 1  # the gap that its lost record has left
        else:
            twin = history.by_identity.get((call.identity, call.occurrence - 1))
            was_original = twin is not None and twin.record.position % 1 == 0
            if twin and was_original and (twin is history.latest or not twin.was_in_place):
                self._resolve(call, Ambiguity.ONE_MORE, twin.name)
            strand.position += min(_INSERTED, (following.record.position - strand.position) / 2)
            call.is_inserted = True

    @staticmethod
    def _count(strand: Strand, call: Call) -> None:
        identity = call.identity
        call.occurrence = strand.occurrences[identity] = strand.occurrences.get(identity, 0) + 1

    def _free_number(self, strand: Strand, label: str) -> int:
        number = strand.numbers.get(label, 0) + 1
        while f"{strand.prefix}{label}#{number}" in self._journal.records:
            strand.numbers[label], number = number, number + 1
        return number


def _position(entry: _Entry) -> float:
    return entry.record.position


def _may_be_of_removed_call(strand: Strand, history: _History, entry: _Entry) -> bool:
    """Tell whether the function has passed a record, and the call may be a later identical one."""
    if not 0 < entry.record.position < strand.position:
        return False
    return history.is_replayed or history.next_identical(entry) is not None


def _is_same_line(record: Record, call: Call) -> bool:
    """Tell whether a wait stands where that of a record did, and has not changed places."""
    return b"" != call.hint == record.hint and not are_swapped(record.constants, call.constants)


def timeout_hint(site: bytes, length_ms: int) -> bytes:
    """Return the hint of a timeout. Its length comes from a clock, so it cannot be in a digest."""
    return site + length_ms.to_bytes(8)


def _may_be_other_timeout(record: Record, call: Call) -> bool:
    """Tell whether a timeout differs from its record in both its place and its length."""
    if call.kind is not Kind.TIMEOUT or not record.hint[:-8]:
        return False
    if record.hint[:-8] == call.hint[:-8] and not are_swapped(record.constants, call.constants):
        return False
    difference_ms = int.from_bytes(record.hint[-8:]) - int.from_bytes(call.hint[-8:])
    return abs(difference_ms) > _SLEEP_TOLERANCE_MS


def _is_same_function(recorded: str, called: str) -> bool:
    if recorded == called or not (recorded and called):
        return True
    found = find_loaded(recorded)  # its former module may import it from the new one
    is_method = "." in recorded.partition(":")[2]  # which two classes may have inherited
    return found is not None and not is_method and found is find_loaded(called)


def _has_same_arguments(record: Record, call: Call) -> bool:
    if not (record.digest or record.occurrence):  # version 0.3.0 kept none for waits and undos
        return True
    return record.digest == call.digest or record.digest in call.former_digests
