"""Finds corrections for days that only a removed schedule has processed, as after a rename.

A *correction* is a change to a run's input after the run has used it, such as a late job in a queue
that its gate waited for. A schedule with `recompute` then repeats that run.

The *successor* of a removed schedule has `recompute` and waits for the same input. It only repeats
its own runs, so it misses a correction for a day from before its creation. Input that no run has
ever used is not reported.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from weakref import WeakKeyDictionary

from attrs import define, evolve, field, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.doctor.finding import Finding, Subject, fix, warning
from coord.recipes.parts.interfaces import only
from coord.workers.doctor.outdated_runs import REUSE_MS_PER_RUN, RUNS_WITHOUT_REUSE, SearchProgress
from coord.workers.gates.partitions import partition_leaves
from coord.workers.gates.run_reads import RuleVersions, RunHistory
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.dependents import upstream_schedules
from coord.workers.pipelines.gating.outdated import OutdatedSearch, describe_run
from coord.workers.schedules.edits.history import read_last_edits
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.store import Listed
from coord.workers.timetable.intervals import last_runs, read_fired


@frozen
class MissedCorrections:
    """The runs that a schedule would need in order to process corrections.

    Attributes:
        first: the earliest of them.
        reason: what has changed for that one.
        count: how many there are.
        last_unix_ms: the scheduled time of the latest.
    """

    first: RunInfo
    reason: str
    count: int
    last_unix_ms: int

    def finding(self) -> Finding:
        """Return a warning with the command that starts the first run."""
        name = self.first.schedule
        summary = f"has no run of {self.first} to process a correction"
        others = f"; {self.count} such runs are missing" if self.count > 1 else ""
        remedy = fix(f"schedule run {name} --due {self.first.due.isoformat()} --overlap")
        finding = warning(
            Subject("schedule", name), f"{summary}: {self.reason}{others}", remedy=remedy
        )
        finding = evolve(finding, safe_summary=summary + others)  # the reason may name a partition
        return finding.named("missed_correction", self.count, self.last_unix_ms)


@define
class _LastCheck:
    """The result of the previous search, and the period in which it may be reused.

    `progress` says, for each removed schedule, which of its runs the next search checks.
    """

    result: tuple[MissedCorrections, ...] = ()
    reused_unix_ms: range = range(0)
    progress: dict[str, SearchProgress] = field(factory=dict)


_last_checks: WeakKeyDictionary[object, dict[bytes, _LastCheck]] = WeakKeyDictionary()
"""By client and space."""


async def read_missed_corrections(
    job_space: JobSpace, schedules: Sequence[Listed], *, all_runs: bool
) -> tuple[MissedCorrections, ...]:
    """Return one entry for each schedule that has missed a correction.

    With `all_runs`, check every run now. Otherwise, limit the cost for callers that poll: check a
    long history in slices over several calls, and reuse the last result for a while.
    """
    recomputed = [listed.schedule for listed in schedules if listed.schedule.recompute_ms]
    if not recomputed:
        return ()
    check = _last_checks.setdefault(job_space.client, {}).setdefault(
        job_space.places.space, _LastCheck()
    )
    if not all_runs and job_space.timer.now_unix_ms() in check.reused_unix_ms:
        return check.result
    search = _Search(job_space, all_runs=all_runs)
    with if_permitted():
        async for removed in _iter_removed(
            job_space, {listed.schedule.name for listed in schedules}
        ):
            if successors := _find_successors(removed, recomputed):
                progress = check.progress.setdefault(removed.name, SearchProgress())
                await search.check(removed, successors, progress)
    now_unix_ms = job_space.timer.now_unix_ms()
    # The more runs were checked, the longer the result is reused. A few give an empty range.
    reuse_ms = 0 if all_runs else (search.checked_count - RUNS_WITHOUT_REUSE) * REUSE_MS_PER_RUN
    check.reused_unix_ms = range(now_unix_ms, now_unix_ms + reuse_ms)
    check.result = tuple(filter(None, map(search.summarize, recomputed)))
    return check.result


class _Search:
    """Collects the scheduled times for which successors have missed a correction."""

    def __init__(self, job_space: JobSpace, *, all_runs: bool) -> None:
        self.checked_count = 0
        self._job_space = job_space
        self._all_runs = all_runs
        self._rules = RuleVersions(job_space.client, job_space.places)
        self._reasons = defaultdict[str, dict[int, str]](dict)

    async def check(
        self, removed: Schedule, successors: Sequence[Schedule], progress: SearchProgress
    ) -> None:
        """Check the runs of a removed schedule, and update `progress`."""
        assert removed.pipeline is not None
        name = removed.name
        fired = await read_fired(self._job_space.client, self._job_space.places, name)
        runs = last_runs(fired)
        outdated = OutdatedSearch(self._job_space, {name: fired})
        await outdated.add_removed(name, removed.rule, removed.pipeline, removed.covers)
        missed_times = set()
        for due in list(runs) if self._all_runs else progress.next_due_times(runs):
            self.checked_count += 1
            if not (changes := await outdated.changed_input(name, due, None)):
                continue
            reason = f"{min(changes.values())} after the removed schedule {name} had run"
            run = describe_run(name, removed.rule, removed.covers, runs[due])
            for successor in successors:
                for successor_due in await self._find_times_without_run(successor, run):
                    self._reasons[successor.name][successor_due] = reason
                    missed_times.add(due)
        progress.outdated_due_times = missed_times

    async def _find_times_without_run(self, successor: Schedule, run: RunInfo) -> list[int]:
        """Return a successor's times that match a run, predate the successor, and have not run."""
        job_space = self._job_space
        history = RunHistory(job_space.client, job_space.places, successor.name, self._rules)
        # Ask which of the successor's times a gate of `run` would wait for. Periods can be matched
        # only if the successor has `covers`. "early" means that the successor did not exist yet.
        matches = await history.awaited(run if successor.covers else replace(run, covered=None))
        return [match.due_unix_ms for match in matches or () if match.state == "early"]

    def summarize(self, schedule: Schedule) -> MissedCorrections | None:
        """Return what a schedule has missed; None if nothing."""
        if not (reasons := self._reasons.get(schedule.name)):
            return None
        due = min(reasons)
        first = RunInfo(due, due, schedule.rule.zone, schedule=schedule.name)
        return MissedCorrections(first, reasons[due], len(reasons), max(reasons))


async def _iter_removed(job_space: JobSpace, live_names: set[str]) -> AsyncIterator[Schedule]:
    """Yield the last definition of each removed schedule in which a gate has opened."""
    places = job_space.places
    prefix = places.openings("").removesuffix(b"/")
    start = prefix
    end = ops.prefix_end(prefix)
    while kv := only(await job_space.client.get(start, range_end=end, limit=1)):
        name = kv.key.removeprefix(prefix).partition(b"/")[0].decode()
        start = ops.prefix_end(places.openings(name))
        if name not in live_names:
            edits = await read_last_edits(job_space.client, SchedulePlaces(places), name, 2)
            # The last edit is the removal, and the one before it has the definition.
            if edits and edits[0].schedule and edits[-1].schedule is None:
                yield edits[0].schedule


def _find_successors(removed: Schedule, candidates: Sequence[Schedule]) -> list[Schedule]:
    """Return the schedules with the same input; only those with the same jobs, if there are any."""
    inputs = _list_inputs(removed)
    functions = _list_functions(removed)
    readers = [schedule for schedule in candidates if inputs & _list_inputs(schedule)]
    return [schedule for schedule in readers if functions & _list_functions(schedule)] or readers


def _list_functions(schedule: Schedule) -> set[str]:
    return {job.name for _, job in schedule.kinds_of_jobs}


def _list_inputs(schedule: Schedule) -> set[tuple[str, str]]:
    """Return the kind and name of each queue and schedule that a schedule's gates wait for."""
    if schedule.pipeline is None:
        return set()
    stages = schedule.pipeline.stages
    queues = {("queue", leaf.queue) for stage in stages for leaf in partition_leaves(stage.gate)}
    return queues | {("schedule", name) for name in upstream_schedules(schedule.pipeline)}
