"""The due times that a schedule really had, and their intervals, across edits of its rule.

A repair must use these. By the current rule alone, no night before a change from 00:30 to 03:00
would ever have run or failed. Pure functions.
"""

from collections.abc import Iterator, Sequence
from itertools import islice, pairwise

from coord.workers.jobs.checks import UNIX_MS_MAX
from coord.workers.jobs.intervals import Fired
from coord.workers.schedules.edits import Version
from coord.workers.schedules.schedule import Overlap, Rule
from coord.workers.schedules.times import dues, interval_start, previous_due


class Timeline:
    """The due times of each rule while it applied, and those of all recorded runs."""

    def __init__(self, rule: Rule, history: Sequence[Version], firings: Sequence[Fired]) -> None:
        """Take the current rule of a schedule, and its edits and firings, both oldest first."""
        self._rules = [*_former_rules(history, firings), (rule, UNIX_MS_MAX)]
        self._recorded = {
            each.firing.due_unix_ms: each.firing.previous_unix_ms
            for each in firings
            if each.firing.previous_unix_ms is not None
        }

    def interval_starts(self, after_unix_ms: int, until_unix_ms: int, limit: int) -> dict[int, int]:
        """Return the first due times of a period, in order, each with the start of its interval."""
        starts = dict(islice(self._by_rules(after_unix_ms, until_unix_ms), limit)) | self._recorded
        within = sorted(due for due in starts if after_unix_ms < due <= until_unix_ms)
        return {due: starts[due] for due in within[:limit]}

    def _by_rules(self, after_unix_ms: int, until_unix_ms: int) -> Iterator[tuple[int, int]]:
        previous, since = None, -1
        for rule, replaced in self._rules:
            earlier = previous_due(rule, min(after_unix_ms, replaced) + 1)
            if earlier is not None and earlier > since:
                previous = earlier
            for due in dues(rule, max(after_unix_ms, since), min(until_unix_ms, replaced)):
                yield due, interval_start(rule, due) if previous is None else previous
                previous = due
            since = max(since, replaced)


def _former_rules(history: Sequence[Version], firings: Sequence[Fired]) -> list[tuple[Rule, int]]:
    """Return the replaced rules that have run or owed anything, each with the time of that edit."""
    first_unix_ms = UNIX_MS_MAX
    if firings:
        first_unix_ms = firings[0].firing.fired_unix_ms if firings[0].number == 1 else 0
    edits = (each.edit for each in history)
    versions = [(edit.schedule, edit.at_unix_ms) for edit in edits if edit.schedule is not None]
    return [
        (old.rule, at)
        for (old, _), (new, at) in pairwise(versions)
        if old.rule != new.rule and (at >= first_unix_ms or old.overlap is Overlap.QUEUE_ALL)
    ]
