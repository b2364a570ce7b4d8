"""Starting, listing, signalling and stopping the runs of a schedule."""

from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
from datetime import datetime
from typing import Any

from coord.protocol.model import EventKind
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import only
from coord.workers.errors import UnknownSchedule
from coord.workers.jobs.activity import recorded
from coord.workers.jobs.calls.checks import check_whole
from coord.workers.jobs.families.stops import select_kind
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.operations.receipts import Receipts, check_key, created_id
from coord.workers.jobs.run_info import plain_params
from coord.workers.pipelines.store import stage_names
from coord.workers.schedules import stop_runs
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.edits.history import last_schedule
from coord.workers.schedules.edits.occurrence_status import read_series
from coord.workers.schedules.keys import KEPT_RUNS_MIN
from coord.workers.schedules.manual_runs import (
    continuations,
    days,
    lookup,
    run_arguments,
    single_run,
)
from coord.workers.schedules.manual_runs.lookup import known_schedule
from coord.workers.schedules.manual_runs.run_arguments import Day
from coord.workers.schedules.manual_runs.single_run import RunOptions
from coord.workers.schedules.manual_runs.skipped_intervals import find_skipped_intervals
from coord.workers.schedules.schedule import (
    KEEP_RUNS,
    Schedule,
    ScheduleState,
    StartedId,
    decode,
)
from coord.workers.schedules.scheduler.intervals import IntervalRecord
from coord.workers.schedules.scheduler.outdated import with_outdated
from coord.workers.schedules.scheduler.runs import RunRecord, read_runs
from coord.workers.schedules.scheduler.spawned_jobs import (
    with_progress,
)
from coord.workers.schedules.scheduler.starting import active_job
from coord.workers.schedules.scheduler.unfinished_runs import (
    ALL_RUNS,
    StoppedRuns,
    read_unfinished_runs,
)
from coord.workers.schedules.store_methods.reads import ScheduleReads
from coord.workers.timetable.intervals import Fired, decode_fired, read_fired, started_id
from coord.workers.timetable.times import iso


def _continue_action(arguments: Mapping[str, object]) -> str:
    return "retry failed" if arguments.get("failed") else "continue run"


class ScheduleRuns(ScheduleReads):
    """The part of `ScheduleStore` that deals with runs."""

    async def run(
        self,
        name: str,
        *,
        overlap: bool = False,
        due: Day | None = None,
        params: Mapping[str, object] | None = None,
        revision: int | None = None,
        again: bool = False,
        removed: Collection[str] | None = None,
        idempotency_key: str | None = None,
        stage: str = "",
        repair: bool = False,
        warn: Callable[[str], object] | None = None,
    ) -> StartedId:
        """Start a run of a schedule now, even if it is paused. Its scheduled times are unchanged.

        If the pipeline of `due` has failed or still waits, it continues by the current definition,
        and keeps its finished work. The stopped and failed jobs that its run has spawned continue
        too. A scheduled time that has succeeded is repeated, with a warning.

        Without `due` and `params`, a job takes the place of the last occurrence if that failed or
        was missed. The dead job of that occurrence is then only retried with `force`, and
        running its scheduled time needs `again`. A single push that was stopped halfway goes only
        to the rest, unless you pass `again`; it is refused if its jobs do not name recipients.

        Args:
            name: the name of the schedule.
            overlap: enqueue the job even if the previous one has not ended, whatever the overlap
                policy is.
            due: the past scheduled time to run for, or its day if that has only one; None for now.
            params: values for some of the schedule's parameters. A scheduled time whose last run
                did not succeed also gets those that were given for that run.
            again: start a new run from the beginning, whatever work that repeats.
            removed: for a pipeline that is continued; see `PipelineStore.retry`.
            idempotency_key: for 24 hours, this user's calls with this key start only one run, and
                all return its id.
            stage: run only this stage for `due`, by the current definition.
            repair: if the run replaces a failed or missed occurrence, give it that occurrence's
                scheduled time and interval. An overdue occurrence is replaced in the same way.
                With an exact time as `due`, refuse to run if its occurrence has succeeded.
            warn: gets the warnings, which are otherwise logged.

        Returns:
            The id of the job, or of the pipeline if the schedule starts one.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            ScheduleChanged: `revision` is given, and the schedule has another.
            NotEnded: its previous job, `job_id`, has not ended.
            Misuse: `due` is not one past scheduled time, or a parameter is unknown or of another
                type; or the key was used with other arguments.
            NothingToRetry: a repair of `due` has succeeded already.
            Refused: the run cannot continue, recorded steps might be repeated, or the schedule has
                yet to start `due` itself; the message says what to do.
        """
        # A receipt has a hash of these options, which a repeated call must match. Add a new option
        # only when it is set, so that calls without it still match the receipts of older releases.
        options = {
            "overlap": overlap,
            "due": due,
            "params": params,
            "revision": revision,
            "again": again,
            "removed": stage_names(removed),
            **({"stage": stage} if stage else {}),
            **({"repair": True} if repair else {}),
        }
        if idempotency_key is None:
            return await self._run(name, self._context, options | {"warn": warn})
        job_space = self.job_space
        codecs = self._context.codecs
        receipts = Receipts.of(
            job_space,
            self.places.receipts_of(name),
            (await user_of(self.client), "run", check_key(idempotency_key)),
            options | {"params": plain_params(params or {})},
            codecs.fingerprint if codecs else None,
        )
        receipt = await receipts.once(
            self.places.fired_runs(name),
            lambda client: self._run(name, self._context.through(client), options | {"warn": warn}),
        )
        assert receipt is not None
        return started_id(created_id(receipt))

    async def plan_run(
        self,
        name: str,
        *,
        overlap: bool = False,
        due: Day | None = None,
        params: Mapping[str, object] | None = None,
        revision: int | None = None,
        again: bool = False,
        removed: Collection[str] | None = None,
        stage: str = "",
        repair: bool = False,
    ) -> tuple[str, ...]:
        """Return lines that say what `run` would run and repeat, or refuse as it would."""
        options = RunOptions(
            overlap=overlap,
            due=due,
            params=params,
            revision=revision,
            again=again,
            removed=removed,
            stage=stage,
            repair=repair,
        )
        return tuple(await single_run.plan_run(self._context, name, options))

    @recorded("schedule")
    async def signal(
        self,
        name: str,
        signal: str,
        due: Day,
        message: str = "",
        by: str = "",
        *,
        if_retries: int | None = None,
        allow_outdated: bool = False,
    ) -> None:
        """Send a signal to the runs of one day, whether they have started or not.

        It stays for 400 days, so it also counts for a retry or a new run of that day. Repeating the
        call does no harm.

        Args:
            name: the name of the schedule.
            signal: the name of a `Signal` or `Approval` in its pipeline. An approval applies only
                to the current results of the day's unfinished run.
            due: the day, which is `ctx.run.day` of its runs; or one scheduled time.
            message: a message for people.
            by: who gives it.
            if_retries, allow_outdated: for an approval; see `PipelineStore.signal`.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Misuse: no stage waits for this signal, or the schedule is not due then.
            Refused: the results to approve are not ready, have been recomputed or are outdated.
                Nothing was stored.
        """
        await days.signal(
            self._context,
            name,
            due,
            signal,
            message,
            by,
            if_retries=if_retries,
            allow_outdated=allow_outdated,
        )

    @recorded("schedule", "mark done", is_rare=True)
    async def mark_done(
        self,
        name: str,
        first: Day,
        last: Day | None = None,
        *,
        reason: str,
        by: str = "",
        _only: Collection[datetime] | None = None,
    ) -> tuple[datetime, ...]:
        """Mark failed and missing runs as done, so that dependent work can continue.

        Args:
            name: the name of the schedule.
            first: the first day or scheduled time.
            last: the last one, which is included; by default, the same.
            reason: why, for people; it is stored in the history of runs.
            by: who decides it; by default, the user of the cluster.

        Returns:
            The scheduled times that it has marked. A call that fails may have marked some; repeat
            it.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Refused: no scheduled time of that period has failed or is missing.
            Misuse: there is no reason, or the period has more than 10,000 scheduled times.
        """
        # `_only` restricts the call to these scheduled times of the period.
        times = None if _only is None else run_arguments.unix_times(_only)
        marked = await days.mark_done(self._context, name, first, last or first, reason, by, times)
        return tuple(record.due for record in marked)

    async def plan_mark_done(
        self, name: str, first: Day, last: Day | None = None
    ) -> tuple[datetime, ...]:
        """Return the scheduled times that `mark_done` would mark; nothing is changed."""
        snapshot = await known_schedule(self._context, name)
        records = await days.read_named_intervals(self._context, snapshot, first, last or first)
        return tuple(record.due for record in records if days.can_be_marked(record))

    async def plan_signal(self, name: str, signal: str, due: Day) -> str:
        """Refuse as `signal` would; return the pipeline that it would approve, or "" if none."""
        snapshot = await known_schedule(self._context, name)
        return await days.check_signal(self._context, snapshot, due, signal)

    @recorded("schedule", "run")
    async def resend(
        self, name: str, run: str, *, revision: int | None = None, by: str = ""
    ) -> StartedId | None:
        """Replace a schedule's only unfinished run with one that has the current settings.

        One transaction cancels the old job and enqueues the new one. That is only possible for a
        job that waits, and is no durable function. Any other run is only asked to stop.

        Returns:
            The ID of the new run; None if the old one was only asked to stop.

        Raises:
            Refused: `run` is not the only unfinished run, or the schedule has another `revision`.
                Nothing was stopped.
        """
        return await stop_runs.resend(self._context, name, run, revision, by)

    @recorded("schedule", "stop runs", is_rare=True)
    async def stop_runs(self, name: str, *, by: str = "", _runs: int = ALL_RUNS) -> StoppedRuns:
        """Cancel a schedule's unfinished runs and the jobs that they spawned; pause its backfill.

        The schedule may have been removed. The caller needs permission to edit it. If the caller
        may not write to queues, the steward cancels the jobs. The call reads all unfinished jobs,
        and is safe to repeat. `continue_run` starts the spawned jobs later.

        Raises:
            UnknownSchedule: there never was a schedule of this name.
            Unavailable: no steward has answered; some runs may continue.
        """
        if not ((await self._context.read(name))[0] or await self.history(name)):
            raise UnknownSchedule(name)
        # `_runs` is the number of one run, ALL_RUNS, or the result of `runs_up_to`.
        stopped = await stop_runs.stop_runs(self._context, {name: _runs}, by)
        return stopped.get(name, StoppedRuns())

    @recorded("schedule", _continue_action, is_rare=True)
    async def continue_run(
        self,
        name: str,
        run: str = "",
        *,
        failed: bool = False,
        interrupted: bool = False,
        force: bool = False,
        by: str = "",
    ) -> StartedId:
        """Start the spawned jobs that a stop has held back, even if the schedule is paused.

        The jobs keep their arguments. No job that has succeeded runs again. A worker enqueues them
        in the background; `runs` shows the progress.

        Args:
            name: the name of the schedule.
            run: the ID of the run; by default, the last run that has spawned jobs.
            failed: retry only its failed jobs instead. A stopped run then stays stopped.
            interrupted: likewise, repeat only the jobs that were cancelled while they ran. They
                may have had their effect already.
            force: continue even if the schedule's function, arguments or parameters have changed,
                or if the run was repeated at a new time.
            by: who decides it; by default, the user of the cluster.

        Returns:
            The ID of the run.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Refused: the run has no such jobs, its scheduled time was run again, or the schedule was
                corrected after the run started.
        """
        await self.find(name)
        kind = select_kind(failed=failed, interrupted=interrupted)
        return await continuations.continue_run(self.job_space, name, run, kind, force=force)

    @recorded("schedule", "correct run", is_rare=True)
    async def correct_run(self, name: str, run: str = "", *, by: str = "") -> StartedId:
        """Repeat a stopped or partly failed run with the current settings, only for the rest.

        The schedule's job runs again. Of the jobs that it spawns, only those are enqueued that have
        the `per_run` unique key of a stopped or failed job. The earlier run cannot be continued
        afterwards. Once the new run has succeeded, those jobs leave the earlier run, which is then
        done unless it has interrupted jobs.

        Args:
            name: the name of the schedule.
            run: the ID of the earlier run; by default, the last run that has spawned jobs.
            by: who decides it; by default, the user of the cluster.

        Returns:
            The ID of the new run.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            NotEnded: another run has not ended.
            Refused: the run is still sending, was repeated, or has no stopped or failed jobs with
                such keys. Nothing was started.
        """
        return await single_run.correct_run(self._context, name, run)

    async def runs(self, name: str, limit: int = KEEP_RUNS) -> tuple[RunRecord, ...]:
        """Return the last `limit` runs of a schedule with their states, in the order of starting.

        Raises:
            UnknownSchedule: there is no schedule of this name.
        """
        check_whole("limit", limit, 1, 2**31)
        schedule = (await self.find(name)).schedule
        fired_runs = await self._last_runs(name, limit)
        job_space = self.job_space
        runs = await read_runs(job_space, schedule, fired_runs)
        return tuple(await with_progress(job_space, name, runs))

    async def intervals(
        self,
        name: str,
        first: Day | None = None,
        last: Day | None = None,
        *,
        holes: bool = False,
        outdated: bool = False,
    ) -> tuple[IntervalRecord, ...]:
        """Return a record for each interval of a schedule, whether it has had a run or not.

        A skipped time of a pipeline is "missing", although the next interval includes it. So is a
        date whose run an edit has moved past midnight.

        Args:
            name: the name of the schedule.
            first: the first day or scheduled time; None for the beginning of its history.
            last: the last one, which is included; None for now.
            holes: only those that have no successful last run, and will not get one by themselves.
            outdated: only runs whose input (a signal, job or run) arrived or changed after they
                had stopped waiting; with `holes`, both kinds.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Misuse: the period has more than 10,000 scheduled times.
        """
        snapshot = await known_schedule(self._context, name)
        records = await lookup.intervals(self._context, snapshot, first, last)
        if outdated:
            records = await with_outdated(self.job_space, snapshot.schedule, records)
        records += await self._skipped_intervals(snapshot.schedule, first, last)
        records.sort(key=lambda record: record.due_unix_ms)
        is_all = not (holes or outdated)
        return tuple(
            record
            for record in records
            if is_all or record.outdated_by or (holes and record.is_hole)
        )

    async def _skipped_intervals(
        self, schedule: Schedule, first: Day | None, last: Day | None
    ) -> Sequence[IntervalRecord]:
        """Read the past times that a skip or an edit has left without a run."""
        context = self._context
        now_unix_ms = context.timer.now_unix_ms()
        after, until = run_arguments.period(first or iso(0), last, schedule.rule.zone, now_unix_ms)
        series = await read_series(self.job_space, schedule, all_runs=True)
        return find_skipped_intervals(series, after, min(until, now_unix_ms))

    async def unended(self, name: str) -> tuple[RunRecord, ...]:
        """Return the waiting and running runs in a schedule's history, even if it was removed."""
        schedule = (await self._context.read(name))[0] or last_schedule(await self.history(name))
        zone = schedule.rule.zone if schedule else "UTC"
        return tuple(await read_unfinished_runs(self.job_space, name, zone))

    async def standing(self, name: str) -> StartedId | None:
        """Return the ID of a schedule's unfinished run; None if it has none or allows overlap."""
        places = self._context.places
        kv = only(
            await self._context.client.get(places.schedule_unique(name), prefix=True, limit=1)
        )
        return None if kv is None else active_job(places, name, kv)

    async def firings(self, name: str) -> tuple[Fired, ...]:
        """Return the last ten jobs a schedule enqueued, oldest first; see also `runs`."""
        return await self._last_runs(check_name("schedule", name), KEPT_RUNS_MIN)

    async def new_firings(self, name: str) -> AsyncGenerator[Fired]:
        """Yield each job that a schedule enqueues from now on."""
        check_name("schedule", name)
        prefix = self._context.places.fired_runs(name)
        async with Mirror(self._context.client, prefix) as mirror:
            while True:
                for event in await mirror.change():
                    fired = decode_fired(prefix, event.kv) if event.kind is EventKind.PUT else None
                    if fired is not None:
                        yield fired

    @recorded("schedule", "run")
    async def _run(self, name: str, context: EditContext, given: dict[str, Any]) -> StartedId:
        """Start a run with the options in `given`, and record it in the activity log."""
        return await single_run.run(context, name, **given)

    async def _last_runs(self, name: str, limit: int) -> tuple[Fired, ...]:
        kv = only(await self.client.get(self.places.state(name)))
        state = None if kv is None else decode(kv.value, ScheduleState)
        after = 0 if state is None else state.firings - limit
        return tuple(await read_fired(self.client, self.places.space, name, after))[-limit:]
