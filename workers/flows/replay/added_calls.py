"""Keeps calls in `with flow.added():` from acting on the records of other calls.

This older form is frozen; `patches` replaces it. A marked call may run before the end of the
journal, where the usual check for divergence does not protect it. Two cases are uncertain:

- The call has no record, but a similar one may be its own. Nothing may run.
- The call has taken the result of a record that may belong to an identical call after it. No marked
  call may run until an unmarked call has found its own record, which confirms the match. If an
  identical unmarked call comes first, and the record is known to be unmarked, nothing may run.

What users see:

- A job is suspended before any step runs if it is uncertain whether a record belongs to a marked
  call. This happens if the next recorded call is identical, or if you change the arguments of a
  marked step. Versions without `flow.patch` did not record the mark, so for their records it also
  happens if the next call has the same function or signal name.
- Undo that edit, or decide with `coord job resolve`: `same` if the record belongs to the marked
  call, and `new` if the call is new.
- Identical marked calls get their records in order. So do identical marked and unmarked calls that
  such a version has recorded. Give each marked sleep or wait its own key or signal name.
- A cancellation first makes the marked calls that the replay reaches. A marked wait raises
  `Cancelled` if only waits are recorded after it. Otherwise the wait must end first, so give it a
  time limit.
"""

from typing import NamedTuple

from coord.workers.flows.records import Kind
from coord.workers.flows.replay.calls import Call, TaskCalls
from coord.workers.flows.replay.matching import Entry, Matcher, is_same, is_same_function


class UncertainMatch(NamedTuple):
    """A marked call and a record that may be its own; `is_taken` if the call uses the record."""

    call: Call
    entry: Entry
    is_taken: bool


class AddedCalls:
    """The uncertain matches of one run.

    A *marked* call is one within `with flow.added():`.
    """

    def __init__(self, matcher: Matcher) -> None:
        self._matcher = matcher
        self.uncertain: list[UncertainMatch] = []

    def review(
        self, task_calls: TaskCalls, call: Call, matched: Entry | None
    ) -> Entry | UncertainMatch | None:
        """Return the record of a marked call, given the matcher's choice; None for a new call."""
        entries_ahead = list(self._matcher.ahead(task_calls))
        if matched is not None:
            record = matched.record
            if record.was_added and is_same(record, call):
                return matched
            if matched in entries_ahead or record.position <= 0:
                return UncertainMatch(call, matched, is_taken=True) if record.is_final else matched
        for entry in (*entries_ahead, *filter(None, [matched])):
            record = entry.record
            is_similar = entry.label == call.label and is_same_function(
                record.function, call.function
            )
            has_effect = record.kind is not Kind.TIMEOUT or record.is_final
            if is_similar and has_effect and record.was_added is not False:
                return UncertainMatch(call, entry, is_taken=False)
        return None

    def contest(self, task_calls: TaskCalls, call: Call) -> None:
        """Withdraw the unconfirmed matches whose records may belong to this unmarked call."""
        for index, match in enumerate(self.uncertain):
            is_twin = (
                match.entry.prefix == task_calls.prefix and match.call.identity == call.identity
            )
            if is_twin and match.entry.record.was_added is False and call.kind is not Kind.TIMEOUT:
                self.uncertain[index] = match._replace(is_taken=False)

    def confirm(self, task_calls: TaskCalls, entry: Entry) -> None:
        """Note that an unmarked call has found its record, so the matches before it were right."""

        def is_confirmed(match: UncertainMatch) -> bool:
            is_before = not task_calls.is_subtask or match.entry.prefix.startswith(
                task_calls.prefix
            )
            return match.is_taken and is_before and not is_same_call(match.entry)

        def is_same_call(other: Entry) -> bool:
            return other.label == entry.label and other.record.digest == entry.record.digest

        if self.uncertain and entry.name in self._matcher.due:
            self.uncertain = [match for match in self.uncertain if not is_confirmed(match)]

    def blocking(self, call: Call | None) -> UncertainMatch | None:
        """Return the uncertain match that blocks a call, or the job's end if `call` is None."""
        for match in self.uncertain:
            if not match.is_taken:
                return match
            # If the journal ends with the record of an unmarked call, nothing can confirm it.
            is_last = match.entry is next(reversed(self._matcher.entries.values()))
            is_open = self._matcher.due or (is_last and match.entry.record.was_added is False)
            if call is not None and call.is_added and is_open:
                return match
        return None
