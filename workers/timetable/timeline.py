"""The scheduled times that a schedule really had, and their intervals, across edits of its rule.

A repair must use these. By the current rule alone, no night before a change from 00:30 to 03:00
would ever have run or failed. Pure functions.

Backfills and `run --due` use the scheduled times and intervals of the rule that applied on each
day. Times before the schedule's first run follow the rule of that run, except with `queue_all`. If
the requested period had no scheduled time at all, the current rule applies, except with `--failed`,
`--missing` or `--outdated`.

If you run a past day at its new time with `--due`, that run also counts for the occurrence at the
old time. The occurrence therefore cannot be sent again by mistake.

Days are always interpreted in the schedule's current time zone.
"""

from collections.abc import Iterator, Sequence
from itertools import islice, pairwise
from typing import NamedTuple, Self

from msgspec.structs import replace

from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.timetable.calendar import Calendar, Gap
from coord.workers.timetable.intervals import Fired
from coord.workers.timetable.rules import Rule
from coord.workers.timetable.times import (
    dues,
    interval_start,
    is_due,
    is_in_pause,
    late_skips,
    previous_due,
    unpaused,
)


class RuleVersion(NamedTuple):
    """A schedule's rule from one edit on. `needs_every_run` means that it never drops a run."""

    rule: Rule
    at_unix_ms: int
    needs_every_run: bool
    covers: str = ""
    is_paused: bool = False
    runs_paused_times: bool = False

    @classmethod
    def of(cls, rule: Rule, at_unix_ms: int, overlap: str, covers: str, *, is_paused: bool) -> Self:
        """Return the version for the stored settings of a schedule."""
        needs_all = needs_every_run(overlap, covers)
        return cls(rule, at_unix_ms, needs_all, covers, is_paused, overlap == "queue_all")


class Timeline:
    """The scheduled times of each rule while it applied, plus those of all recorded runs."""

    def __init__(
        self, rule: Rule, history: Sequence[RuleVersion], fired_runs: Sequence[Fired]
    ) -> None:
        """Build the timeline from the current rule, and the edits and runs, both oldest first."""
        unpaused_versions = [
            version._replace(rule=unpaused(version.rule)) for version in _with_late_skips(history)
        ]
        # Each rule with the time at which it was replaced, oldest first.
        self._rules = [
            *_find_former_rules(unpaused_versions, fired_runs),
            (unpaused(rule), UNIX_MS_MAX),
        ]
        self._paused_rules = {
            past_rule
            for past_rule in (rule, *(version.rule for version in history))
            if unpaused(past_rule) != past_rule
        }
        self._recorded_starts = {
            run.firing.due_unix_ms: run.firing.previous_unix_ms
            for run in fired_runs
            if run.firing.previous_unix_ms is not None
        }

    def interval_starts(self, after_unix_ms: int, until_unix_ms: int, limit: int) -> dict[int, int]:
        """Map up to `limit` scheduled times in a period to the starts of their intervals.

        The period excludes `after_unix_ms` and includes `until_unix_ms`. The result is in time
        order.
        """
        rule_intervals = self._iter_rule_intervals(after_unix_ms, until_unix_ms)
        uncovered_intervals = (
            interval for interval in rule_intervals if not self._is_covered(interval[0])
        )
        starts = dict(islice(uncovered_intervals, limit)) | self._recorded_starts
        times_in_period = sorted(due for due in starts if after_unix_ms < due <= until_unix_ms)
        return {due: starts[due] for due in times_in_period[:limit]}

    def is_edited_between(self, after_unix_ms: int, until_unix_ms: int) -> bool:
        """Tell whether the schedule's rule was replaced between two times."""
        return any(
            after_unix_ms <= edit_unix_ms <= until_unix_ms for _, edit_unix_ms in self._rules
        )

    def last_until(self, until_unix_ms: int) -> int | None:
        """Return the last scheduled time at or before a time; None if there is none."""
        candidates = [due for due in self._recorded_starts if due <= until_unix_ms]
        since_unix_ms = -1
        for rule, replaced_unix_ms in self._rules:
            due = previous_due(rule, min(until_unix_ms, replaced_unix_ms) + 1)
            if due is not None and due > since_unix_ms:
                candidates.append(due)
            since_unix_ms = max(since_unix_ms, replaced_unix_ms)
        return max(candidates, default=None)

    def _is_covered(self, due_unix_ms: int) -> bool:
        """Tell whether a paused time lies within a later run's interval, as 0.6.0 stored it."""
        if not any(is_in_pause(rule, due_unix_ms) for rule in self._paused_rules):
            return False
        return any(start < due_unix_ms < due for due, start in self._recorded_starts.items())

    def _iter_rule_intervals(
        self, after_unix_ms: int, until_unix_ms: int
    ) -> Iterator[tuple[int, int]]:
        """Yield each scheduled time in a period and its interval start, by the rule in effect."""
        previous = None
        since_unix_ms = -1
        for rule, replaced_unix_ms in self._rules:
            earlier = previous_due(rule, min(after_unix_ms, replaced_unix_ms) + 1)
            if earlier is not None and earlier > since_unix_ms:
                previous = earlier
            for due in dues(
                rule, max(after_unix_ms, since_unix_ms), min(until_unix_ms, replaced_unix_ms)
            ):
                yield due, interval_start(rule, due) if previous is None else previous
                previous = due
            since_unix_ms = max(since_unix_ms, replaced_unix_ms)


def _with_late_skips(history: Sequence[RuleVersion]) -> list[RuleVersion]:
    """Return the versions as if overdue times had been skipped in advance, and left no holes."""
    versions = list(history[-1:])
    skips: list[Gap] = []
    for newer_version, older_version in pairwise(reversed(history)):
        skips = [gap for gap in skips if gap.first_unix_ms <= newer_version.at_unix_ms]
        skips += late_skips(older_version.rule, newer_version.rule, newer_version.at_unix_ms)
        rule = older_version.rule
        if skips:
            calendar = rule.calendar or Calendar()
            rule = replace(rule, calendar=replace(calendar, gaps=(*calendar.gaps, *skips)))
        versions.append(older_version._replace(rule=rule))
    return versions[::-1]


def _find_former_rules(
    history: Sequence[RuleVersion], runs: Sequence[Fired]
) -> list[tuple[Rule, int]]:
    """Return the replaced rules that have had a run or needed one, with the time of each edit."""
    first_unix_ms = UNIX_MS_MAX
    if runs:
        first_unix_ms = runs[0].firing.fired_unix_ms if runs[0].number == 1 else 0
        first_unix_ms = min([first_unix_ms, *_iter_times_run_late(history, runs, first_unix_ms)])
    return [
        (older_version.rule, newer_version.at_unix_ms)
        for older_version, newer_version in pairwise(history)
        if older_version.rule != newer_version.rule
        and (newer_version.at_unix_ms >= first_unix_ms or older_version.needs_every_run)
    ]


def _iter_times_run_late(
    history: Sequence[RuleVersion], runs: Sequence[Fired], first_unix_ms: int
) -> Iterator[int]:
    """Yield the times that were run for a rule that had been replaced before the first run.

    That rule must stay in the timeline. Otherwise the same day would also be missing at the time
    of the next rule, and a backfill would repeat it.
    """
    early_versions = [version for version in history if version.at_unix_ms < first_unix_ms]
    if len(early_versions) < 2:
        return
    *replaced_rules, first_used_rule = (
        replace(version.rule, calendar=None) for version in early_versions
    )
    for fired in runs:
        run = fired.firing
        due = run.due_unix_ms if run.is_decisive else run.stands_for_unix_ms
        is_outside_first_rule = 0 < due < early_versions[-1].at_unix_ms and not is_due(
            first_used_rule, due
        )
        if is_outside_first_rule and any(is_due(rule, due) for rule in replaced_rules):
            yield due


def needs_every_run(overlap: str, covers: str) -> bool:
    """Tell whether a schedule with these settings needs a run for every time or period."""
    return overlap == "queue_all" or (overlap == "merge" and bool(covers))
