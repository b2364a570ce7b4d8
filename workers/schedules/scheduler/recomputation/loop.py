"""The steward's loop that recomputes outdated runs.

A change of input makes the runs that it may affect *pending*. A pending run is recomputed when:

- its input has been quiet for a minute, so that a burst of corrections causes one recomputation;
- no upstream run that it depends on is pending, so that it is not computed twice;
- no other recomputation of its schedule has work in progress.

It stays pending while that work lasts. Only a further change of its input lets it start again, so
a failing run does not loop. All this state is in memory. Whether a run is outdated follows from
the store, so a new steward simply checks all recent runs.

A run that was recomputed often backs off. It is not pending meanwhile, so the doctor reports it.

After ten recomputations of one run within 24 hours, or ten while it is unfinished, the next waits
two minutes. The wait doubles each time, up to six hours.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence

from attrs import define

from coord.client.concurrency.tasks import first_of
from coord.errors import ErrorCode, Misuse, Refused
from coord.process.event_log import EventLog
from coord.recipes.errors import NotLeader
from coord.recipes.parts.waits import until_set
from coord.workers.gates.run_reads import RuleVersions, RunHistory
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.dependents import upstream_schedules
from coord.workers.pipelines.spec import reachable
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.pauses.gaps import paused_until
from coord.workers.schedules.pauses.stops import is_paused
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.scheduler.recomputation.changes import (
    Changes,
    InputWatch,
    may_depend_on,
)
from coord.workers.schedules.scheduler.recomputation.pending import read_pending, store_pending
from coord.workers.schedules.scheduler.recomputation.reruns import RecentRuns
from coord.workers.schedules.scheduler.starting import read_schedule
from coord.workers.steward.chore import Tenure, commit_txns

QUIET_MS = 60_000
DELAY_MS_MAX = 15 * 60_000  # for input that never becomes quiet
CHECK_MS_MIN = 5_000  # between two checks, however much input arrives
CHECK_MS_MAX = 30_000  # between two checks while a run is pending

log = EventLog("schedules")


class Recomputer:
    """Recomputes the runs of all schedules that have `recompute`; run `run` as a task."""

    def __init__(self, tenure: Tenure, job_space: JobSpace) -> None:
        self._tenure = tenure
        self._job_space = job_space
        self._schedules: dict[str, Schedule] = {}
        self._edited = asyncio.Event()
        self._wakeup = asyncio.Event()

    def set_schedule(self, name: str, schedule: Schedule | None) -> None:
        """Register a new or edited schedule; pass None for a removed one."""
        if self._schedules.pop(name, None):
            self._edited.set()
        if schedule is not None and schedule.recompute_ms:
            self._schedules[name] = schedule
            self._edited.set()

    async def run(self) -> None:
        """Recompute runs until cancelled. An edit resets all state, as a new steward would."""
        await self._edited.wait()
        while True:
            self._edited.clear()
            trackers = {
                name: _Tracker(self._tenure, self._job_space, schedule, self._wakeup.set)
                for name, schedule in sorted(self._schedules.items())
            }
            watches = (tracker.watch.follow() for tracker in trackers.values())
            try:
                await first_of(self._edited.wait(), self._check_forever(trackers), *watches)
            except NotLeader:
                raise
            except Refused as error:  # such as by a full store; regular runs must continue
                log.warning("recomputation is postponed", error=str(error))
                await self._job_space.timer.until(self._job_space.timer.now_unix_ms() + QUIET_MS)

    async def _check_forever(self, trackers: Mapping[str, _Tracker]) -> None:
        """Check all trackers, upstream first, whenever input changes or a check is due."""
        timer = self._job_space.timer
        ordered_trackers = _link_upstream_first(trackers)
        while True:
            times = (tracker.next_check_unix_ms() for tracker in ordered_trackers)
            await until_set(self._wakeup, timer, min(filter(None, times), default=None))
            self._wakeup.clear()
            for tracker in ordered_trackers:
                await tracker.check()
            await timer.until(timer.now_unix_ms() + CHECK_MS_MIN)


def _link_upstream_first(trackers: Mapping[str, _Tracker]) -> list[_Tracker]:
    """Give each tracker its upstream trackers, and return all in dependency order."""

    def parents(name: str) -> list[str]:
        return sorted(trackers[name].upstream_names.intersection(trackers) - {name})

    ancestors = {name: reachable(parents(name), parents) for name in trackers}
    for name, tracker in trackers.items():
        tracker.parents = {parent: trackers[parent] for parent in parents(name)}
        tracker.is_in_cycle = name in ancestors[name]
        if tracker.is_in_cycle:  # each recomputation could outdate the other schedule again
            log.warning("recompute is ignored: schedules wait for each other", schedule=name)
    return [trackers[name] for name in sorted(trackers, key=lambda name: len(ancestors[name]))]


@define
class _Pending:
    """A run that may need to be recomputed, or is being recomputed.

    Attributes:
        since_unix_ms: when it became pending, or was last started.
        quiet_unix_ms: when its input will have been quiet for long enough.
        is_confirmed: whether it was found to be outdated. It is checked again before it starts.
        delays_downstream: False if its input never became quiet, so that it may stay pending.
    """

    info: RunInfo
    since_unix_ms: int
    quiet_unix_ms: int = 0
    is_confirmed: bool = False
    delays_downstream: bool = True


class _Tracker:
    """The pending runs of one schedule. All collections are keyed by scheduled time."""

    def __init__(
        self, tenure: Tenure, job_space: JobSpace, schedule: Schedule, wake: Callable[[], None]
    ) -> None:
        assert schedule.pipeline is not None
        self.watch = InputWatch(job_space, schedule.name, schedule.pipeline, wake)
        self.upstream_names = upstream_schedules(schedule.pipeline)
        self.parents: Mapping[str, _Tracker] = {}
        self.is_in_cycle = False
        self.pending: dict[int, _Pending] = {}
        self._tenure = tenure
        self._job_space = job_space
        self._schedule = schedule
        self._started: set[int] = set()  # since the last change of their input
        self._blocked: set[int] = set()  # not pending, but included in each check
        self._published: set[int] | None = None
        self._was_paused = False
        self._backoff_ends: set[int] = set()

    def next_check_unix_ms(self) -> int | None:
        """Return when to check the schedule even if nothing changes; None for never."""
        now_unix_ms = self._job_space.timer.now_unix_ms()
        if self.pending:
            return now_unix_ms + CHECK_MS_MAX - CHECK_MS_MIN
        if self._was_paused and not self._schedule.paused:
            return paused_until(self._schedule.rule, now_unix_ms) or now_unix_ms
        return min(self._backoff_ends, default=None)

    async def check(self) -> None:
        """Update the pending runs, and start at most one recomputation."""
        changes = self.watch.take()
        now_unix_ms = self._job_space.timer.now_unix_ms()
        expired = {end for end in self._backoff_ends if end <= now_unix_ms}
        self._backoff_ends -= expired
        changes.is_unknown |= self._was_paused or bool(expired)
        self._was_paused = is_paused(self._schedule, now_unix_ms)
        upstream = [
            run.info
            for parent in self.parents.values()
            for run in parent.pending.values()
            if run.delays_downstream
        ]
        if self._was_paused or self.is_in_cycle:
            self.pending.clear()
        elif (changes or self.pending or upstream) and (runs := await self._read_runs()):
            await self._add_pending(runs, changes)
            await self._advance(runs, upstream)
        await self._store_pending_if_changed()

    async def _read_runs(self) -> RecentRuns | None:
        """Read the recent runs; None if the schedule was edited, which replaces this tracker."""
        job_space = self._job_space
        name = self._schedule.name
        snapshot = await read_schedule(job_space.client, SchedulePlaces(job_space.places), name)
        if snapshot is None or snapshot.schedule != self._schedule:
            return None
        history = RunHistory(
            job_space.client,
            job_space.places,
            name,
            RuleVersions(job_space.client, job_space.places),
        )
        oldest_unix_ms = job_space.timer.now_unix_ms() - self._schedule.recompute_ms
        return RecentRuns(job_space, snapshot, await history.fired_since(oldest_unix_ms))

    async def _add_pending(self, runs: RecentRuns, changes: Changes) -> None:
        """Mark the runs that the changes may affect as pending, and extend their quiet time."""
        name = self._schedule.name
        ended_runs = await changes.read_ended_runs(self._job_space)
        upstream = [run for run in ended_runs if run.schedule in self.upstream_names]
        times_to_recheck = self._blocked | {
            run.due_unix_ms for run in ended_runs if run.schedule == name
        }
        self._blocked = set()
        self._started &= runs.infos.keys()
        self.pending = {due: run for due, run in self.pending.items() if due in runs.infos}
        for due, info in runs.infos.items():
            sources = {run.schedule for run in upstream if may_depend_on(info, run)}
            is_touched = self.watch.touches(changes, info)
            if sources or is_touched or changes.is_unknown:
                self._started.discard(due)
            elif due not in times_to_recheck:
                continue
            may_have_missed_input = changes.is_unknown and due not in self.pending
            pending = self._mark_pending(info)
            # The pending runs of a parent show whether more changes will follow from it.
            if is_touched or may_have_missed_input or sources - {name, *self.parents}:
                pending.quiet_unix_ms = self._job_space.timer.now_unix_ms() + QUIET_MS

    def _mark_pending(self, info: RunInfo) -> _Pending:
        pending_run = _Pending(info, self._job_space.timer.now_unix_ms())
        return self.pending.setdefault(info.due_unix_ms, pending_run)

    async def _advance(self, runs: RecentRuns, upstream: Sequence[RunInfo]) -> None:
        """Start at most one pending run, and drop those whose recomputation has finished.

        A run stays or becomes pending while a run that it depends on is pending.
        """
        working = await runs.read_working() if self.pending else {}
        waits_for_itself = self._schedule.name in self.upstream_names
        for due, info in runs.infos.items():
            follows_pending = waits_for_itself and info.previous_unix_ms in self.pending
            if follows_pending or any(may_depend_on(info, run) for run in upstream):
                self._mark_pending(info)
            elif due not in self.pending or working.get(due):
                continue
            elif due in self._started:
                del self.pending[due]
            else:
                has_room = due not in working and not any(working.values())
                if await self._try_start(runs, due, has_room=has_room):
                    working[due] = True

    async def _try_start(self, runs: RecentRuns, due: int, *, has_room: bool) -> bool:
        """Start a pending run if its time has come, or drop it if it cannot be recomputed."""
        pending = self.pending[due]
        now_unix_ms = self._job_space.timer.now_unix_ms()
        is_overdue = now_unix_ms >= pending.since_unix_ms + DELAY_MS_MAX
        is_quiet = now_unix_ms >= pending.quiet_unix_ms
        may_start = has_room and (is_quiet or is_overdue)
        if pending.is_confirmed and not may_start:
            return False
        log_fields = {"schedule": self._schedule.name, "due": str(pending.info)}
        try:
            need = await runs.find_need(due)
            pending.is_confirmed = True
            # A run that was recomputed too often is dropped until its backoff ends.
            if need and need.not_before_unix_ms > now_unix_ms:
                if need.not_before_unix_ms not in self._backoff_ends:
                    log.warning("recomputation is delayed: the input keeps changing", **log_fields)
                self._backoff_ends.add(need.not_before_unix_ms)
                del self.pending[due]
                return False
            # While jobs still produce its input, the run stays pending.
            if need and need.is_input_running:
                may_open_soon = need.is_blocked and not is_quiet
                if may_open_soon or not is_overdue:
                    return False
            # Drop a run that is up to date or cannot start. A blocked one is checked again later.
            if need is None or need.is_blocked:
                self._blocked.update([due] if need else [])
                del self.pending[due]
                return False
            if not (may_start and await runs.start(self._tenure, need)):
                return False
        except (Refused, Misuse) as error:
            if isinstance(error, NotLeader) or error.code is ErrorCode.NO_SPACE:
                raise
            log.warning("a run cannot be recomputed automatically", **log_fields, error=str(error))
            del self.pending[due]
            return False
        log.info("recomputing a run", **log_fields, reason=need.record.outdated_by)
        self.pending[due] = _Pending(pending.info, now_unix_ms, delays_downstream=is_quiet)
        self._started.add(due)
        return True

    async def _store_pending_if_changed(self) -> None:
        if self._published is None:
            self._published = await read_pending(self._job_space, self._schedule)
        if self._published != self.pending.keys():
            self._published = set(self.pending)
            step = store_pending(self._job_space.places, self._schedule.name, self._published)
            await commit_txns(self._tenure, [PendingTxn((), (step,))])
