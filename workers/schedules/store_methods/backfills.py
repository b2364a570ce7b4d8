"""Running the scheduled times of a past period."""

import logging
from collections.abc import Callable, Collection, Mapping
from datetime import datetime

from coord.workers.jobs.activity import recorded
from coord.workers.jobs.run_info import local_time
from coord.workers.pipelines.dependents import DownstreamWarning, with_downstream
from coord.workers.schedules.manual_runs import backfill_plan, backfills, lookup, run_arguments
from coord.workers.schedules.manual_runs.backfill_plan import BackfillRequest
from coord.workers.schedules.manual_runs.lookup import known_schedule
from coord.workers.schedules.manual_runs.run_arguments import Day, unix_times
from coord.workers.schedules.schedule import (
    Backfill,
)
from coord.workers.schedules.store_methods.reads import ScheduleReads

log = logging.getLogger("coord.workers")


class Backfills(ScheduleReads):
    """The part of `ScheduleStore` that starts and controls backfills."""

    async def plan_backfill(
        self,
        name: str,
        first: Day,
        last: Day | None = None,
        *,
        failed: bool = False,
        missing: bool = False,
        params: Mapping[str, object] | None = None,
        again: bool = False,
        removed: Collection[str] | None = None,
        stage: str = "",
        outdated: bool = False,
        warn: Callable[[str], object] | None = None,
        skip_replaced: bool = False,
    ) -> tuple[datetime, ...]:
        """Return the scheduled times that `start_backfill` would run, or refuse as it would.

        `warn` gets its warnings, such as what it would skip.
        """
        snapshot = await known_schedule(self._context, name)
        zone = snapshot.schedule.rule.zone
        period = run_arguments.period(first, last, zone, self.timer.now_unix_ms())
        request = BackfillRequest(
            *period,
            failed,
            missing,
            params=params or {},
            again=again,
            removed=removed,
            stage=stage,
            outdated=outdated,
            skip_replaced=skip_replaced,
        )
        times, warnings = await backfill_plan.plan_backfill(self._context, snapshot, request)
        for text in warnings:
            if warn is not None:
                warn(text)
        return tuple(local_time(due, zone) for due in times)

    @recorded("schedule", "backfill", is_rare=True)
    async def start_backfill(
        self,
        name: str,
        first: Day,
        last: Day | None = None,
        *,
        failed: bool = False,
        missing: bool = False,
        max_running: int | None = None,
        params: Mapping[str, object] | None = None,
        by: str = "",
        revision: int | None = None,
        again: bool = False,
        removed: Collection[str] | None = None,
        warn: Callable[[str], object] | None = None,
        stage: str = "",
        outdated: bool = False,
        skip_replaced: bool = False,
        _only: Collection[datetime] | None = None,
    ) -> tuple[datetime, ...]:
        """Run the scheduled times of a past period, oldest first, even if the schedule is paused.

        The steward starts each run exactly once, even if processes crash. A failed run does not
        stop the others. Each scheduled time is treated as by `run`, but without `again`, one whose
        run has succeeded, has not ended or has yet to start is skipped, with a warning. A hole
        whose occurrence was moved also needs `again`; without it, the hole is skipped or the call
        is refused. So does one that a manual run has replaced, if the schedule drops late runs or
        has `expires_after` or `covers`.

        Args:
            name: the name of the schedule.
            first: the first day or time, in the schedule's zone unless it has its own.
            last: the last one, which is included; None for now.
            failed: only scheduled times whose last run has failed, was cancelled or has expired.
                Each gets the parameters that were given for that run, and then `params`. A pipeline
                is continued, also while its other branches run.
            missing: only those that never had a run; together with `failed`, both kinds.
            max_running: the maximum number of concurrent runs; 0 for all. By default 1, or all if
                the schedule allows overlap.
            params: values for some of the schedule's parameters.
            by: who requests it.
            outdated: only those that `intervals` lists as outdated, or these as well. Without
                `stage`, they join an unfinished backfill, which keeps its `max_running`.
            skip_replaced: skip a hole that a manual run has replaced, instead of raising Refused.
            again, removed, stage: as for `run`. If one scheduled time is rejected, the whole
                backfill is rejected. But an unfinished run that cannot be repaired is only skipped.
            warn: gets the warnings, which are otherwise logged.

        Returns:
            The scheduled times, in the schedule's zone. If there is none, no backfill is started.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            ScheduleChanged: `revision` is given, and the schedule has another.
            BackfillInProgress: the previous backfill has not ended, and the runs cannot join it.
            Misuse: the period is empty, has more than 10,000 scheduled times, or ends in the
                future.
            Refused: the history is too short for `failed` or `missing`, or as for `run`.
        """
        zone = (await self.find(name)).schedule.rule.zone
        period = run_arguments.period(first, last, zone, self.timer.now_unix_ms())
        request = BackfillRequest(
            *period,
            failed,
            missing,
            max_running,
            params or {},
            by,
            revision,
            again,
            removed,
            stage,
            outdated,
            skip_replaced,
            None if _only is None else unix_times(_only),
        )
        times = await backfills.start_backfill(self._context, name, request, warn)
        return tuple(local_time(due, zone) for due in times)

    async def backfill_outdated(
        self,
        name: str,
        first: Day,
        *,
        again: bool = False,
        dry_run: bool = False,
        by: str = "",
        warn: Callable[[str], object] | None = None,
        _only: Mapping[str, Collection[datetime]] | None = None,
    ) -> dict[str, tuple[datetime, ...]]:
        """Rerun the outdated runs of a schedule and of all schedules that depend on it.

        This starts or extends each schedule's backfill. Each run waits at its `RunDone` until its
        upstream runs have been recomputed. All backfills are checked before the first one starts.
        If the call is interrupted after that, the remaining runs are still listed as outdated.

        Args:
            name: the name of the schedule at the start of the chain.
            first: the first day or time to consider, in that schedule's zone.
            again: also repeat the recorded steps of durable functions.
            dry_run: only return the scheduled times.
            by, warn: as for `start_backfill`.

        Returns:
            The scheduled times by schedule, in dependency order.

        Raises:
            UnknownSchedule, Misuse, Refused: as for `start_backfill`.
        """
        zone = (await self.find(name)).schedule.rule.zone
        start_unix_ms = run_arguments.span(first, zone)[0]
        times_by_schedule = {}
        for schedule in await with_downstream(self.job_space, name):
            # A daily run may wait for an upstream run that is due later on the same day.
            since = first if schedule == name else local_time(start_unix_ms, zone).date()
            records = await lookup.intervals(
                self._context, await known_schedule(self._context, schedule), since, None
            )
            times_with_runs = [record.due for record in records if record.id is not None]
            times_by_schedule[schedule] = (
                await self.plan_backfill(schedule, times_with_runs[0], outdated=True, again=again)
                if times_with_runs
                else ()
            )
        if dry_run:
            return times_by_schedule

        def report(text: str) -> None:
            if not isinstance(text, DownstreamWarning):  # this call repairs those runs too
                (warn or log.warning)(text)

        for schedule, due_times in times_by_schedule.items():
            if due_times:
                times_by_schedule[schedule] = await self.start_backfill(
                    schedule,
                    due_times[0],
                    outdated=True,
                    again=again,
                    by=by,
                    warn=report,
                    _only=None if _only is None else _only.get(schedule, ()),
                )
        return times_by_schedule

    @recorded("schedule", is_rare=True)
    async def backfill(
        self,
        name: str,
        after_unix_ms: int,
        until_unix_ms: int,
        *,
        by: str = "",
        max_running: int | None = None,
        again: bool = False,
    ) -> int:
        """Like `start_backfill`, for the period after one Unix time and up to another.

        Returns:
            The number of runs.
        """
        context = self._context
        return await backfills.backfill(
            context, name, after_unix_ms, until_unix_ms, by, max_running, again=again
        )

    async def get_backfill(self, name: str) -> Backfill | None:
        """Return the backfill of a schedule with its progress; None if none is in progress.

        Raises:
            UnknownSchedule: there is no schedule of this name.
        """
        return (await known_schedule(self._context, name)).backfill

    @recorded("schedule", "pause backfill", is_rare=True)
    async def pause_backfill(self, name: str) -> None:
        """Pause the backfill of a schedule. Runs that have started continue.

        Raises:
            NoBackfill: none is in progress.
        """
        await backfills.set_backfill_paused(self._context, name, paused=True)

    @recorded("schedule", "resume backfill", is_rare=True)
    async def resume_backfill(self, name: str) -> None:
        """Continue the backfill of a schedule where it was paused.

        Raises:
            NoBackfill: none is in progress.
        """
        await backfills.set_backfill_paused(self._context, name, paused=False)

    @recorded("schedule", "cancel backfill", is_rare=True)
    async def cancel_backfill(self, name: str) -> int:
        """Drop the rest of a schedule's backfill, and cancel its unfinished runs.

        A call that fails may leave the backfill paused; repeat it.

        Returns:
            The number of cancelled runs.

        Raises:
            NoBackfill: none is in progress.
        """
        return await backfills.cancel_backfill(self._context, name)
