"""The rule: until a replay has reached the end of its journal, it neither starts work nor ends.

The exceptions are what the code has marked with `flow.removed`, and what a person has decided. A
decision is written into the records that it concerns, and is then forgotten, so it never
applies to a later release.
"""

from collections.abc import Callable, Iterable, Mapping
from itertools import chain, islice

from attrs import frozen
from msgspec.structs import replace

from coord.workers.flows import note_codes
from coord.workers.flows.identity import READ, differing_arguments
from coord.workers.flows.journal import Journal
from coord.workers.flows.records import (
    DETACHED,
    LOST_KIND,
    PASSED,
    RESOLUTIONS,
    Kind,
    Record,
    Status,
    is_inserted,
)
from coord.workers.flows.replay import older_records
from coord.workers.flows.replay.calls import ENQUEUE_LABEL, PATCH_LABEL, Call, TaskCalls
from coord.workers.flows.replay.matching import (
    TIMED,
    Entry,
    Matcher,
    has_arguments,
    is_same,
    is_same_function,
)
from coord.workers.flows.source import short_hash
from coord.workers.jobs.job import JOURNAL_FORMAT
from coord.workers.values.qualified_names import find_loaded

ARGUMENTS = "has different arguments from the recorded"
_IDLE = (Kind.NOW, Kind.TIMEOUT)  # calls that do no work themselves
_PASSING = (*_IDLE, Kind.REMOVAL)
_LABEL_PREFIXES = ("@undo.", "@wait.", "@sleep.", "@asyncio.", ENQUEUE_LABEL)
_PATCH_ADDED = (
    'Put the new call under `if flow.patch("NAME"):`, and keep any old call under `else:`'
)
_PATCH_REMOVED = 'Restore the old call, and put it under `if not flow.patch("NAME"):`'
_PATCH_CHANGED = 'Keep the old code for recorded calls: `NEW if flow.patch("NAME") else OLD`'
_USE_PATCH = "Undo this edit, and make it with `flow.patch` instead"
_RESTORE = "Deploy the previous code again"


@frozen
class Divergence:
    """Where a replay has left its journal.

    Attributes:
        line: the line of the code.
        problem: what differs; the same for all jobs that meet this edit at this place.
        record: the name of the record that it concerns.
        fix: the one recommended remedy, which repeats no recorded step; "" for the first choice.
        resolution: the name of the record with which a person can decide; None if nobody can.
        choices: the possible decisions.
        call: the call, if that may be the recorded one with other arguments.
    """

    line: str
    problem: str
    record: str
    fix: str
    resolution: str | None
    choices: tuple[str, ...]
    call: Call | None = None


@frozen
class OperatorQuestion:
    """A question that suspends a job until a person answers it with `choice`."""

    resolution: str
    choice: str
    line: str
    cause: str
    note: str


def resolution_name(label: str, line: str, about: str) -> str:
    """Return the name of the record for a decision about a call and a record or topic."""
    return RESOLUTIONS + ".".join(
        short_hash(part.encode()).hex() for part in (f"{label} {line}", about)
    )


class Rule:
    """Detects where one run's calls diverge from its journal, and applies decisions.

    A record is *due* while the replay has yet to reach it, so the end of the journal is the point
    at which none is due. A *decision* is a person's answer from `coord job resolve`: "same" gives a
    record to a changed call, and "new" *excuses* the record, which lets the replay skip it. A
    record is *passed* if version 0.3.0 or 0.4.0 wrote it, and the code no longer reaches it.

    `fields_of` returns the fields in which an argument of a call differs from that of a record.

    Attributes:
        decisions: the resolutions that people have stored, by record name.
    """

    def __init__(
        self,
        journal: Journal,
        matcher: Matcher,
        fields_of: Callable[[Record, Mapping[str, object], str], Iterable[str]],
    ) -> None:
        self._journal = journal
        self._matcher = matcher
        self._fields_of = fields_of
        self.decisions: dict[str, Record] = {}
        self._unmatched_calls: list[Call] = []
        """The calls without a record that were made before the end of the journal."""
        self._excused: list[str] = []
        self._used: set[str] = set()
        self._passed: list[Entry] = []
        self._last_legacy_name = ""
        self._removed_last: Entry | None = None
        """The last record of the journal, if `flow.removed` has skipped its completed work."""

    def restore(self) -> None:
        """Read the decisions, once the matcher has the journal."""
        records = self._journal.records
        matcher = self._matcher
        self.decisions = {
            name: record for name, record in records.items() if record.kind is Kind.RESOLUTION
        }
        self._passed = [
            entry for entry in matcher.unreached.values() if entry.record.position == PASSED
        ]
        legacy_records = {
            name: entry.record for name, entry in matcher.due.items() if entry.record.is_legacy
        }
        self._last_legacy_name = older_records.last_call(legacy_records)

    def match(self, task_calls: TaskCalls, call: Call) -> None:
        """Give a call the name of its record, or a new one."""
        matcher = self._matcher
        entry = matcher.find(task_calls, call)
        if task_calls.is_in_timeout:
            entry = self._match_within_timeout(task_calls, call, entry)
        task_calls.is_in_timeout = entry is not None and call.kind is Kind.TIMEOUT
        if entry is None and (matcher.due or self._passed):
            entry = self._match_by_decision(task_calls, call)
        if entry is not None:
            matcher.claim(task_calls, call, entry)
            return
        matcher.place(task_calls, call)
        may_repeat = self._passed or matcher.displaced or self._removed_last
        if (matcher.due or may_repeat) and call.kind not in _IDLE:
            self._unmatched_calls.append(call)

    def _match_within_timeout(
        self, task_calls: TaskCalls, call: Call, entry: Entry | None
    ) -> Entry | None:
        """Return the record of the call that follows a recorded timeout, unless it has moved.

        Only its position shows which call a timeout covers. If another call now follows it, the
        original call's record becomes due, so that `check` reports a divergence.
        """
        matcher = self._matcher
        following = next(
            (entry for entry in matcher.ahead(task_calls) if entry.record.kind not in _PASSING),
            None,
        )
        if entry is not None:
            is_moved = entry.record.position > 0 and entry is not following
            is_moved &= call.kind not in _IDLE or entry not in matcher.ahead(task_calls)
            if not is_moved or entry.record.is_legacy:
                return entry
        if following and not (call.kind in _IDLE or following.record.is_legacy):
            is_lost = (
                following.record.position > task_calls.position + 1
            )  # a lost record leaves a gap
            if not is_lost:
                matcher.due[following.name] = following  # even if the timeout has cancelled it
        return None

    def remove(self, task_calls: TaskCalls, call: Call, name: str, now_unix_ms: int) -> None:
        """Pass over the next record if it is that of a removed call with a name."""
        matcher = self._matcher
        labels = (call.label, name, f"@{name}", *(prefix + name for prefix in _LABEL_PREFIXES))
        ahead = matcher.ahead(task_calls)
        entry = next(
            (
                entry
                for entry in ahead
                if entry.label in labels or entry.label.startswith(f"@{name}.")
            ),
            None,
        )
        if entry is None:  # record the removal, so that a replay does not skip a later call
            matcher.place(task_calls, call)
            self._journal.keep(call.name, call.new_record(Status.DONE, now_unix_ms), is_lazy=True)
            return
        record = entry.record
        call.label = entry.label
        call.function = record.function
        call.digest = record.digest
        call.hint = record.hint
        matcher.claim(task_calls, call, entry)
        if not matcher.due and record.is_final and record.kind in (Kind.STEP, Kind.ENQUEUE):
            self._removed_last = entry
        if record.status is Status.WAITING:
            self._journal.amend(entry.name, replace(record, status=Status.ABANDONED))

    def _match_by_decision(self, task_calls: TaskCalls, call: Call) -> Entry | None:
        """Return the record that a changed call may use despite the difference; None if none."""
        if call.kind in _IDLE:
            return None
        following = next(
            (entry.name for entry in self._matcher.ahead(task_calls) if self._is_open(entry)), ""
        )
        is_retry_of_failure = following and _may_get_other_arguments(
            self._journal.records[following], call
        )
        if not (self.decisions or call.strict is False or is_retry_of_failure):
            return None
        call.prefix = task_calls.prefix
        call.following = following
        entry = self._find_replaced_entry(call)
        call.following = ""
        if entry is None:
            return None
        record = entry.record
        has_same_task_and_label = (entry.prefix, entry.label) == (task_calls.prefix, call.label)
        # Case 1: `strict=False` uses the record although the arguments differ.
        if (
            call.strict is False
            and has_same_task_and_label
            and is_same_function(record.function, call.function)
        ):
            if not record.note:
                note = f"called with other arguments at {call.line}"
                self._journal.amend(
                    entry.name, record.with_note(note, note_codes.ARGUMENTS_IGNORED)
                )
            return entry
        # Case 2: a failing step is retried with its corrected arguments.
        is_next = entry.name == following and is_same_function(record.function, call.function)
        if has_same_task_and_label and is_next and _may_get_other_arguments(record, call):
            reset_record = replace(
                self._rebind_record(task_calls, call, entry), status=Status.WAITING, checkpoint=""
            )
            if record.has_mistake:
                reset_record = replace(reset_record.with_note(""), is_mistake=False)
            self._journal.amend(entry.name, replace(reset_record, is_fatal=False, types=b""))
            return entry
        # Case 3: a person has decided.
        decision = self._use_decision(resolution_name(call.label, call.line, entry.label))
        has_legacy_decision = record.is_legacy and older_records.was_declared_same(
            self.decisions, call
        )
        if decision and decision.note == "new":
            self._excuse([entry.name])
        elif decision or has_legacy_decision:
            self._journal.amend(entry.name, self._rebind_record(task_calls, call, entry))
            return entry
        return None

    @staticmethod
    def _rebind_record(task_calls: TaskCalls, call: Call, entry: Entry) -> Record:
        """Return a record with the identity of a call. It keeps its name, and so its `flow.key`."""
        alias = (
            f"{task_calls.prefix}{call.label}#{0 if entry.label != call.label else entry.number}"
        )
        return replace(
            entry.record, digest=call.digest, parts=call.parts, function=call.function,
            keyed_function=call.keyed_function, hint=call.hint, format=JOURNAL_FORMAT,
            types=entry.record.shape,
            occurrence=task_calls.occurrences.get(call.identity, 0) + 1,
            alias="" if alias == entry.name else alias,
        )  # fmt: skip

    def _is_open(self, entry: Entry) -> bool:
        """Return whether a record is due, or is a skipped legacy record that is unclaimed."""
        is_passed = entry.record.position == PASSED and entry.name not in self._excused
        return entry.name in self._matcher.due or (is_passed and entry.owner is None)

    def _find_replaced_entry(self, call: Call) -> Entry | None:
        """Return the unreached record that a call without one most likely replaces."""
        matcher = self._matcher
        following = matcher.due.get(call.following)
        if following and following.label == call.label:
            return following
        same_label = filter(self._is_open, matcher.unclaimed(call.prefix, call.label))
        if entry := next(same_label, None):
            return entry
        open_entries = [
            entry for entry in chain(matcher.due.values(), self._passed) if self._is_open(entry)
        ]
        open_entries = [entry for entry in open_entries if entry.record.kind is call.kind]
        similar_entries = [
            entry
            for entry in open_entries
            if entry.label == call.label or _has_other_key(entry.record, call)
        ]
        # A task keeps its number when its coroutine is renamed.
        number = call.prefix.rpartition("#")[2]
        similar_entries.sort(
            key=lambda entry: (
                not is_same(entry.record, call),
                not entry.prefix.endswith(f"#{number}"),
            )
        )
        return next(iter(similar_entries), following if following in open_entries else None)

    def _use_decision(self, resolution: str) -> Record | None:
        """Return a decision, if it exists, and mark it for deletion by `settle`."""
        if decision := self.decisions.get(resolution):
            self._used.add(resolution)
        return decision

    def take(self, resolution: str) -> Record | None:
        """Remove a decision from the journal and return it; None if there is none."""
        if decision := self.decisions.pop(resolution, None):
            self._journal.forget(resolution)
        return decision

    def _excuse(self, names: Iterable[str]) -> None:
        """Allow the replay to skip these records; `settle` stores that in the journal."""
        for name in list(names):
            self._excused.append(name)
            self._matcher.due.pop(name, None)

    def is_decided(self, call: Call, about: str, choice: str) -> bool:
        """Tell whether a person has made a choice about a call."""
        decision = self.decisions.get(resolution_name(call.label, call.line, about))
        if decision is None:
            return choice == "same" and older_records.was_declared_same(self.decisions, call)
        return decision.note == choice

    @property
    def has_questions(self) -> bool:
        """Whether there are unreached records or unmatched calls for `check` to examine."""
        return bool(self._matcher.due or self._unmatched_calls)

    @property
    def has_only_waits_left(self) -> bool:
        """Whether the only unreached records are those of unfinished waits."""
        due_records = (entry.record for entry in self._matcher.due.values())
        return all(
            record.kind in (*TIMED, Kind.RESULT) and not record.is_final for record in due_records
        )

    def may_run_early(self, call: Call) -> bool:
        """Tell whether a call may do its work before the end of the journal."""
        if call.kind is Kind.POSITION:  # saving a position deletes records
            return False
        if is_inserted(call.position) and call.name in self._matcher.entries:
            return True
        call_prefix = resolution_name(call.label, call.line, "").rpartition(".")[0]
        new_decisions = [
            name
            for name, decision in self.decisions.items()
            if name.startswith(call_prefix) and decision.note == "new"
        ]
        return call.name not in self._matcher.entries and any(
            map(self._use_decision, new_decisions)
        )

    def check(self, call: Call | None, ending: str = "", line: str = "") -> Divergence | None:
        """Return the divergence that forbids a call's work; None if there is none.

        If `call` is None, check whether the function may end. `ending` then describes how it ends
        at `line`, for example "returns".
        """
        matcher = self._matcher
        if divergence := self._check_missed_patch(call, ending, line):
            return divergence
        is_past_legacy_end = (
            bool(self._last_legacy_name) and self._last_legacy_name not in matcher.due
        )
        for unmatched in self._unmatched_calls:
            if self.may_run_early(unmatched):
                continue
            if divergence := self._check_unmatched_call(unmatched):
                return divergence
        self._unmatched_calls.clear()
        if is_past_legacy_end:
            for entry in [entry for entry in matcher.due.values() if entry.record.is_legacy]:
                matcher.detach(entry.name, PASSED)
                entry.record = self._journal.records[entry.name]
                self._passed.append(entry)
        if not matcher.due:
            return None
        oldest = next(iter(matcher.due.values()))
        label, line = (call.label, call.line) if call else (ending, line)
        resolution = resolution_name(label, line, oldest.label)
        if self._use_decision(resolution):
            self._excuse(matcher.due)
            return None
        action = f"reaches {label}" if call else ending
        problem = f"the code {action} at {line}, but has skipped the recorded {oldest.label}"
        return Divergence(line, problem, oldest.name, _PATCH_REMOVED, resolution, ("new",))

    def _check_missed_patch(self, call: Call | None, ending: str, line: str) -> Divergence | None:
        """Return the divergence of code that lacks a patch whose new branch the job has taken."""
        matcher = self._matcher
        # Forget patch records at the end of the journal. No call has followed them, so a broken
        # branch can still be rolled back.
        for entry in reversed(matcher.entries.values()):
            if matcher.was_idle or entry.record.kind is not Kind.PATCH:
                break
            if entry.name in matcher.due:
                matcher.reach(entry.name)
                self._journal.forget(entry.name)
        while (
            oldest := next(iter(matcher.due.values()), None)
        ) and oldest.record.kind is Kind.PATCH:
            line = call.line if call else line
            resolution = resolution_name("patch", line, oldest.label)
            if not self._use_decision(resolution):
                patch = f'`flow.patch("{oldest.label.removeprefix(PATCH_LABEL)}")`'
                action = f"reaches {call.label}" if call else ending
                problem = (
                    f"the code {action} at {line}, but has skipped the recorded {oldest.label}"
                )
                fix = f"This job has taken the new branch of {patch}. Deploy that patch again"
                return Divergence(line, problem, oldest.name, fix, resolution, ("new",))
            self._excuse([oldest.name])
        return None

    def _check_unmatched_call(self, call: Call) -> Divergence | None:
        """Return the divergence that a call without a record causes; None if it is allowed."""
        matcher = self._matcher
        entry = self._find_replaced_entry(call)
        if name := matcher.displaced.get((call.identity, call.hint)) if call.hint else None:
            entry = matcher.entries[name]
            text = "may have swapped places with an earlier call, as it has the same objects as"
            return self._build_divergence(call, entry, text, _RESTORE, ("new",))
        removed = self._removed_last
        if removed and removed.label == call.label and is_same(removed.record, call):
            text = "may have run already, because flow.removed has skipped the identical"
            return self._build_divergence(call, removed, text, _USE_PATCH, ("new",))
        choices = ("same", "new")
        if entry and entry.label == call.label and entry.prefix != call.prefix:
            return self._build_divergence(
                call,
                entry,
                "is in a different task or loop from the recorded",
                _PATCH_CHANGED,
                choices,
            )
        is_alike = entry and entry.label == call.label and call.kind not in TIMED
        if entry and is_alike and is_same_function(entry.record.function, call.function):
            return self._build_divergence(call, entry, ARGUMENTS, _PATCH_CHANGED, choices)
        if entry and (
            _has_other_key(entry.record, call) or _is_probably_renamed(entry.record, call)
        ):
            fix = f'If you renamed it, give it `key="{entry.label.removeprefix("@undo.")}"`'
            fix = fix if call.kind is not Kind.ENQUEUE else _PATCH_CHANGED
            return self._build_divergence(call, entry, "may be a new name for", fix, choices)
        following = matcher.due.get(call.following) or entry
        if following is None or call.kind is Kind.UNDO:  # registering an undo is not work
            return None
        is_other = entry is not None and entry is following
        text = "has no record, and comes before the recorded"
        return self._build_divergence(
            call, following, text, _PATCH_ADDED, choices if is_other else ("new",)
        )

    def _build_divergence(
        self, call: Call, entry: Entry, text: str, fix: str, choices: tuple[str, ...]
    ) -> Divergence:
        """Describe a conflict between a call and a record; `text` says how they relate."""
        problem = f"{call.label} at {call.line} {text} {entry.label}"
        record = entry.record
        if text == ARGUMENTS and not record.is_legacy:
            names = differing_arguments(record.parts, call.parts, call.defaults(record.parts))
            paths = (*(self._fields_of(record, call.arguments, name) or [name]) for name in names)
            shown = ", ".join(f"`{path.removeprefix(READ)}`" for path in islice(paths, 5))
            problem += f", in {shown}" if shown else ""
        resolution = resolution_name(call.label, call.line, entry.label)
        changed_call = call if text == ARGUMENTS else None
        return Divergence(call.line, problem, entry.name, fix, resolution, choices, changed_call)

    def settle(self) -> None:
        """Detach the excused records, and delete used decisions at the end of the journal."""
        if not self._matcher.due:
            self._removed_last = None
        if not (self._used or self._excused):
            return
        for name in self._excused:
            if name in self._matcher.unreached:
                self._matcher.detach(name, DETACHED)
        self._passed = [entry for entry in self._passed if self._is_open(entry)]
        self._excused = []
        while self._used and not self._matcher.due:
            name = self._used.pop()
            self._journal.forget(name)
            del self.decisions[name]


def _may_get_other_arguments(record: Record, call: Call) -> bool:
    """Return whether a failing step may be retried with different arguments.

    All its attempts must have failed, and the function must not have continued from that. The step
    must not use `flow.key`, because a service would mistake the new request for the old one.
    """
    is_open = record.is_fatal if record.is_final else record.status is Status.WAITING
    has_failed = record.kind is Kind.STEP and record.attempts > 0 and is_open
    return has_failed and not (record.error_kind == LOST_KIND or call.strict or call.may_read_key)


def _has_other_key(record: Record, call: Call) -> bool:
    """Tell whether a step has the function and the arguments of a record, under another name."""
    recorded_function = record.function or record.keyed_function
    called_function = call.function or call.keyed_function
    return (
        bool(recorded_function and called_function)
        and is_same_function(recorded_function, called_function)
        and has_arguments(record, call)
    )


def _is_probably_renamed(record: Record, call: Call) -> bool:
    """Tell whether a step or a child looks like that of a record whose function is renamed."""
    if call.kind is Kind.ENQUEUE:
        return bool(call.parts) and record.parts == call.parts
    return bool(record.function and call.function) and find_loaded(record.function) is None
