"""Describes the data that is missing from the upstream runs of a run with a period.

Nothing is stored for this. When the data arrives, the run becomes outdated instead.
"""

from collections.abc import AsyncIterator, Iterable, Sequence

from msgspec.structs import replace

from coord.workers.gates.conditions import RunDone, leaves
from coord.workers.gates.run_reads import RuleVersions, RunHistory, read_upstream_names
from coord.workers.gates.upstream_times import find_overlapping_periods
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import Period, RunInfo
from coord.workers.pipelines.gating.missing_sources import read_missing
from coord.workers.pipelines.spec import Stage
from coord.workers.timetable.coverage import CoverageHistory
from coord.workers.timetable.ledger import Ledger
from coord.workers.timetable.rule_versions import RuleVersion

GAPS_NAMED = 5


async def describe_upstream_gaps(job_space: JobSpace, run: RunInfo, stage: Stage) -> list[str]:
    """Describe the incomplete and absent runs that a stage depends on, directly or indirectly."""
    upstream = {leaf.schedule for leaf in leaves(stage.gate) if isinstance(leaf, RunDone)}
    gaps: list[str] = []
    with if_permitted():
        gaps = [gap async for gap in _find_gaps(job_space, run, upstream, {run.schedule})]
    if len(gaps) > GAPS_NAMED:
        return [*gaps[:GAPS_NAMED], f"and {len(gaps) - GAPS_NAMED} more"]
    return gaps


async def _find_gaps(
    job_space: JobSpace, run: RunInfo, schedules: set[str], visited: set[str]
) -> AsyncIterator[str]:
    """Yield descriptions of gaps in a run's period, in `schedules` and their upstreams.

    Schedules in `visited` are skipped, and the searched ones are added to it.
    """
    if run.covered is None:
        return
    names = sorted(schedules - visited)
    visited.update(names)
    rules = RuleVersions(job_space.client, job_space.places)
    for name in names:
        versions = await rules.of(name)
        if not versions or not versions[-1].covers:
            continue
        coverage = CoverageHistory(versions)
        upstream_runs = (
            await RunHistory(job_space.client, job_space.places, name, rules).awaited(run) or ()
        )
        run_records = (upstream.run.firing for upstream in upstream_runs if upstream.run)
        periods = {
            run_record.due_unix_ms: run_record.covered or coverage.period_of(run_record.due_unix_ms)
            for run_record in run_records
        }
        covered = _merge(periods.values())
        for period in _find_uncovered(run.covered, versions[-1], covered):
            yield f"{name} has no run for {period}"
        if not periods:
            continue
        records = await read_missing(job_space, name, min(periods), max(periods))
        for due in sorted(records.keys() & periods.keys()):
            for text in sorted({str(record) for record in records[due].values()}):
                yield f"{name} for {periods[due]} ({text})"
        if parents := await read_upstream_names(job_space.client, job_space.places, name):
            # One search for all of these runs, because a month can have hundreds.
            full_period = replace(covered[0], end_unix_ms=covered[-1].end_unix_ms)
            combined_run = RunInfo(max(periods), min(periods), schedule=name, covered=full_period)
            async for gap in _find_gaps(job_space, combined_run, parents, visited):
                yield gap


def _find_uncovered(
    run_period: Period, upstream: RuleVersion, covered: Sequence[Period]
) -> list[Period]:
    """Return the periods that an upstream rule usually covers, but that have no run.

    They were skipped, for example, or are older than the schedule. Holidays are not among them.
    """
    rule = upstream.rule
    if rule.calendar:
        rule = replace(rule, calendar=replace(rule.calendar, gaps=()))
    coverage = CoverageHistory([upstream._replace(rule=rule)])
    expected_periods = find_overlapping_periods(
        run_period, Ledger([RuleVersion(rule)]), coverage, {}
    ).values()
    return _merge(period for period in expected_periods if not any(map(period.overlaps, covered)))


def _merge(periods: Iterable[Period]) -> list[Period]:
    """Join the periods that touch or overlap, and return them in order."""
    merged: list[Period] = []
    for period in sorted(periods, key=lambda period: period.start_unix_ms):
        if not merged or period.start_unix_ms > merged[-1].end_unix_ms:
            merged.append(period)
        elif period.end_unix_ms > merged[-1].end_unix_ms:
            merged[-1] = replace(merged[-1], end_unix_ms=period.end_unix_ms)
    return merged
