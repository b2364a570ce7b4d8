"""The rules that a schedule has had, and the period in which each one applied. Pure functions.

A repair must use these. By the current rule alone, no night before a change from 00:30 to 03:00
would ever have run or failed.

Backfills and `run --due` use the scheduled times and intervals of the rule that applied on each
day. Times before the schedule's first run follow the rule of that run, except with `queue_all`. If
the requested period had no scheduled time at all, the current rule applies, except with `--failed`,
`--missing` or `--outdated`.

If you run a past day at its new time with `--due`, that run also counts for the occurrence at the
old time. The occurrence therefore cannot be sent again by mistake.

Days are always interpreted in the schedule's current time zone.
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from msgspec.structs import replace

from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.timetable.calendar import Calendar, Gap
from coord.workers.timetable.intervals import RecordedRun
from coord.workers.timetable.rules import Rule
from coord.workers.timetable.times import is_due, late_skips, unpaused


class RuleVersion(NamedTuple):
    """The settings that decide the times of a schedule, from one edit on."""

    rule: Rule
    at_unix_ms: int = 0
    overlap: str = ""
    covers: str = ""
    is_paused: bool = False
    covers_interval: bool = False


class RuleSpan(NamedTuple):
    """A rule without its pauses, which applied after one time, up to and including another."""

    rule: Rule
    after_unix_ms: int
    until_unix_ms: int


def with_late_skips(history: Sequence[RuleVersion]) -> list[RuleVersion]:
    """Return the versions as if overdue times had been skipped in advance."""
    versions = list(history[-1:])
    skips: list[Gap] = []
    for newer_version, version in pairwise(reversed(history)):
        skips = [gap for gap in skips if gap.first_unix_ms <= newer_version.at_unix_ms]
        skips += late_skips(version.rule, newer_version.rule, newer_version.at_unix_ms)
        rule = version.rule
        if skips:
            calendar = rule.calendar or Calendar()
            rule = replace(rule, calendar=replace(calendar, gaps=(*calendar.gaps, *skips)))
        versions.append(version._replace(rule=rule))
    return versions[::-1]


def find_rule_spans(history: Sequence[RuleVersion], runs: Sequence[RecordedRun]) -> list[RuleSpan]:
    """Return the current rule, after the replaced ones that have had a run or needed one."""
    history = [version._replace(rule=unpaused(version.rule)) for version in history]
    first_unix_ms = UNIX_MS_MAX
    if runs:
        first_unix_ms = runs[0].firing.fired_unix_ms if runs[0].number == 1 else 0
        first_unix_ms = min([first_unix_ms, *_iter_times_run_late(history, runs, first_unix_ms)])
    spans = []
    after_unix_ms = -1
    for version, (new_rule, edit_unix_ms, *_) in pairwise(history):
        if version.rule != new_rule and (
            edit_unix_ms >= first_unix_ms or needs_every_run(version.overlap, version.covers)
        ):
            spans.append(RuleSpan(version.rule, after_unix_ms, edit_unix_ms))
            after_unix_ms = max(after_unix_ms, edit_unix_ms)
    return [*spans, RuleSpan(history[-1].rule, after_unix_ms, UNIX_MS_MAX)]


def _iter_times_run_late(
    history: Sequence[RuleVersion], runs: Sequence[RecordedRun], first_unix_ms: int
) -> Iterator[int]:
    """Yield the times that were run for a rule that had been replaced before the first run.

    That rule must still apply. Otherwise the same day would also be missing at the time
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
