"""Prepares another run of an interval: reads the facts for `rerun_decision`, and applies it.

The check for recorded steps includes spawned functions and, after an edit of the rule, runs with
overlapping intervals. If the schedule has a durable function and the run is no longer in the
history, the request is also rejected.

The check for children of the earlier run reads all waiting jobs. A backfill checks again before it
starts each run. If the earlier run has enqueued children since the request, the backfill waits for
them, and logs a warning once a minute. Regular runs continue meanwhile.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate, chain

from attrs import evolve, frozen
from msgspec.structs import replace

from coord.errors import ErrorCode, Refused
from coord.recipes.parts.interfaces import only
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.params import decode_run_params
from coord.workers.errors import NothingToRetry, PipelineStillRunning, UnknownPipeline
from coord.workers.functions.catalog import Catalog, read_catalog
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import WITH_NEW_KEYS
from coord.workers.jobs.operations.old_children import (
    OldChild,
    check_none_continues,
)
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.pipelines.adaptation import extract_stage
from coord.workers.pipelines.dependents import collect_downstream_warnings
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.retries import PreparedRetry, prepare_retry
from coord.workers.pipelines.retry_plan import RetryRequest
from coord.workers.pipelines.run import RunState, decode_run
from coord.workers.pipelines.run_steps import detect_recorded_steps, read_step_notes
from coord.workers.pipelines.spec import Stage
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.scheduler.intervals import FAILED, IntervalRecord
from coord.workers.schedules.scheduler.replaced_runs import read_children_by_due
from coord.workers.schedules.scheduler.rerun_decision import (
    UNFINISHED,
    Facts,
    Rerun,
    RerunDecision,
    Steps,
    decide,
)
from coord.workers.schedules.scheduler.runs import read_runs
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot
from coord.workers.timetable.intervals import (
    NO_PIPELINE,
    Cause,
    Fired,
    Interval,
    last_runs,
)
from coord.workers.timetable.times import iso

_NAMED_MAX = 10  # how many further scheduled times an error lists
UNDER_WAY = frozenset({"waiting", "running", "sending", "owed"})


@frozen
class _RecordedSteps:
    """Which run has recorded steps for an interval, and a sentence about that for a refusal."""

    owner: Steps = "none"
    explanation: str = ""


class Repairs:
    """Plans the reruns of one request, and collects their warnings. Nothing is written.

    "Steps" are the recorded steps of durable functions, which a new run would repeat.

    In its methods, `last` describes an interval together with its last run.
    """

    def __init__(
        self,
        job_space: JobSpace,
        snapshot: ScheduleSnapshot,
        fired_runs: Sequence[Fired],
        codecs: Codecs | None,
        request: Rerun,
    ) -> None:
        self._job_space = job_space
        self._snapshot = snapshot
        self._schedule = snapshot.schedule
        self._codecs = codecs
        self._request = evolve(request, selects=())  # its caller has selected the intervals
        self._last_run_by_due = last_runs(fired_runs)
        self._runs = list(self._last_run_by_due.values())
        self._earlier_runs_by_due: dict[int, list[Fired]] = {}
        """For each scheduled time, its runs before the last."""
        for fired in fired_runs:
            due = fired.firing.due_unix_ms
            if not fired.firing.is_for_now and fired is not self._last_run_by_due.get(due):
                self._earlier_runs_by_due.setdefault(due, []).append(fired)
        self._earliest_starts = list(
            accumulate(map(_interval_start_of, reversed(self._runs)), min)
        )[::-1]
        """For each of `_runs`, the earliest start of its interval and of all later ones."""
        self._catalog: Catalog | None = None
        self._step_flags: dict[int, bool] | None = None
        self._is_durable: bool | None = None
        self._children: dict[int, list[JobStatus]] | None = None
        self.old_children: list[OldChild] = []
        """The waiting jobs that the requested runs replace."""
        self._retry_warnings: dict[str, None] = {}

    async def warnings(self, records: Sequence[Interval]) -> list[str]:
        """Return warnings about work that the planned runs leave unchanged or outdate."""
        warnings = list(self._retry_warnings)
        due_times = [record.due_unix_ms for record in records]
        stage = self._request.stage
        return warnings + await collect_downstream_warnings(
            self._job_space, self._schedule.name, due_times, {stage} - {""} or None
        )

    async def next_run(self, last: IntervalRecord, cause: Cause) -> Interval:
        """Return the record for another run of an interval, without the request's parameters.

        Raises:
            Refused: the result could be wrong; the message names the time and what to do.
        """
        request = self._request
        record = Interval(last.due_unix_ms, cause, 0, last.start_unix_ms)
        if last.outdated_by:
            record = replace(record, params=_reusable_params(self._schedule, last) or None)
        if request.kind != "backfill" or cause is Cause.RECOMPUTE:  # a backfill may be very long
            record = replace(record, _is_again=request.again, _outdated_by=last.outdated_by)
        if request.stage:
            return await self._plan_single_stage(last, record)
        last, own_run = await self._read_last_real_run(last)
        if last.state in FAILED:
            params = _failed_params(self._schedule, last, request.params)
            is_job = isinstance(last.id, JobId)
            record = replace(record, params=params or None, replaces=str(last.id) if is_job else "")
            if own_run is not None and not request.again:  # it must not send to everybody now
                record = replace(record, _corrects=own_run.firing._corrects)
        decision, steps = await self._decide(last, own_run, record)
        match decision:
            case RerunDecision.UNDER_WAY:
                raise Refused(under_way_text(last))
            case RerunDecision.REPEATS_STEPS:
                refusal = _might_repeat_error if steps.owner == "unknown" else _would_repeat_error
                raise refusal(last, steps.explanation)
            case RerunDecision.SUCCEEDED:
                outcome = "may have" if last.state == "unknown" else "has"
                raise NothingToRetry(
                    f"nothing to repair: the run of {_due_text(last)} {outcome} succeeded. To "
                    "repeat all its jobs, pass --again (again=True)"
                )
            case RerunDecision.RESUME:
                raise _would_repeat_error(
                    last,
                    "Continue its spawned jobs with `coord schedule continue`",
                    has_steps=False,
                )
            case RerunDecision.CONTINUE:
                return await self._plan_continuation(last, record, has_steps=steps.owner == "own")
        if request.again and last.state not in UNDER_WAY - {"sending"}:
            await self.check_old_children(last.due_unix_ms)
        return record

    async def _decide(
        self, last: IntervalRecord, own_run: Fired | None, record: Interval
    ) -> tuple[RerunDecision, _RecordedSteps]:
        """Read the facts about an interval, and return the decision and its recorded steps."""
        request = self._request
        facts = Facts(
            last.state,
            is_pipeline=own_run is not None and not isinstance(last.id, JobId),
            is_outdated=bool(last.outdated_by) and last.state not in UNFINISHED,
            is_rejected=last.is_rejected,
            is_queued=request.kind == "run" and self._is_backfilled(record),
        )
        decision = decide(request, facts)
        if request.again or decision is RerunDecision.UNDER_WAY:
            return decision, _RecordedSteps()
        steps = await self._find_steps(last, own_run)
        return decide(request, evolve(facts, steps=steps.owner)), steps

    async def check_old_children(self, due_unix_ms: int) -> None:
        """Raise Refused if child jobs of earlier runs for this time would overlap a new run."""
        if not await self._may_be_durable():
            return
        if self._children is None:
            self._children = await read_children_by_due(self._job_space, self._schedule.name)
        if children := self._children.get(due_unix_ms):
            due = iso(due_unix_ms, self._schedule.rule.zone)
            self.old_children += await check_none_continues(self._job_space, children, due)

    async def _read_last_real_run(
        self, last: IntervalRecord
    ) -> tuple[IntervalRecord, Fired | None]:
        """Return an interval's last run that had jobs, ignoring entries that only mark it done."""
        if last.id != NO_PIPELINE:
            return last, self._last_run_by_due.get(last.due_unix_ms)
        earlier_runs = self._earlier_runs_by_due.get(last.due_unix_ms, [])
        real_runs = [
            fired
            for fired in earlier_runs
            if fired.firing.is_decisive and fired.job_id != NO_PIPELINE
        ]
        if not real_runs:
            return evolve(last, state="missing", id=None), None
        (run,) = await read_runs(self._job_space, self._schedule, real_runs[-1:])
        params = real_runs[-1].firing.params or {}
        return evolve(last, state=run.state, id=run.id, params=params), real_runs[-1]

    async def next_runs(self, lasts: Iterable[IntervalRecord], cause: Cause) -> list[Interval]:
        """Return the result of `next_run` for each of several intervals.

        Raises:
            Refused: as `next_run` does for the first one; the message also names the others.
        """
        records: list[Interval] = []
        refusals: list[tuple[IntervalRecord, Refused]] = []
        for last in lasts:
            try:
                records.append(await self.next_run(last, cause))
            except Refused as error:
                refusals.append((last, error))
        if not refusals:
            return records
        (_, first_error), *others = refusals
        text = f"{first_error}. Nothing was started"
        if others:
            text += (
                ". Also refused: "
                f"{', '.join(_describe_interval(interval) for interval, _ in others[:_NAMED_MAX])}"
            )
        if unlisted := others[_NAMED_MAX:]:
            text += f", and {len(unlisted)} more, up to {_describe_interval(unlisted[-1][0])}"
        raise Refused(text, first_error.code)

    async def _plan_single_stage(self, last: IntervalRecord, record: Interval) -> Interval:
        """Return the record that runs only the requested stage.

        The stage runs in the interval's successful pipeline if possible, and otherwise in a new
        one.
        """
        request = self._request
        own_run = self._last_run_by_due.get(last.due_unix_ms)
        record = replace(record, stage=request.stage)
        if own_run is not None and last.state == "done" and await self._had_requested_params(last):
            has_steps = (await self._read_step_flags()).get(own_run.number, False)
            in_pipeline = replace(record, continues=str(last.id), without_steps=not has_steps)
            in_pipeline = replace(
                in_pipeline, params=_reusable_params(self._schedule, last) or None
            )
            with suppress(UnknownPipeline):
                prepared = await prepare_continuation(
                    self._job_space, self._schedule, in_pipeline, again=request.again
                )
                self._retry_warnings.update(dict.fromkeys(prepared.warnings))
                self._check_params(last, prepared)
                return in_pipeline
        names = {call.name for call in check_alone(self._schedule, request.stage).calls}
        if (
            not request.again
            and last.state != "missing"
            and await self._has_durable_function(names)
        ):
            raise _might_repeat_error(last, f"Stage {request.stage} would run in a new pipeline")
        return record

    async def _had_requested_params(self, last: IntervalRecord) -> bool:
        """Tell whether a finished pipeline has every parameter value that the request gives."""
        if not self._request.params:
            return True
        kv = only(
            await self._job_space.client.get(
                PipelinePlaces(self._job_space.places).end(str(last.id))
            )
        )
        run = decode_run(kv.value) if kv else None
        previous_params = decode_run_params(
            self._codecs, run.info.params if run and run.info else {}
        )
        return (
            decode_run_params(self._codecs, self._request.params).items() <= previous_params.items()
        )

    def _check_params(self, last: IntervalRecord, prepared: PreparedRetry) -> None:
        """Refuse to run a stage with a former default that nobody has asked for."""
        info = prepared.after.info
        previous_params = decode_run_params(self._codecs, info.params if info else {})
        current_defaults = decode_run_params(self._codecs, self._schedule.params)
        explicit_names = {*(last.params or ()), *self._request.params}
        changed_names = [
            name
            for name, value in current_defaults.items()
            if name not in explicit_names and previous_params.get(name, value) != value
        ]
        if changed_names:
            raise Refused(
                f"stage {self._request.stage} would use the old value of "
                f"{', '.join(changed_names)}, because the schedule's default has changed since "
                f"the run of {_due_text(last)}. To keep the old value, pass it with --param "
                "(params=). To use the new value, rerun the whole day with --again (again=True) "
                "and without --stage"
            )

    async def _plan_continuation(
        self, last: IntervalRecord, record: Interval, *, has_steps: bool
    ) -> Interval:
        """Return the record that continues the interval's unsuccessful pipeline.

        If the parameters differ and the pipeline has finished no work, return `record` for a new
        run.

        Raises:
            Refused: the pipeline cannot continue, and a new run would repeat its work.
        """
        refusal = partial(_would_repeat_error, last, has_steps=has_steps)
        removed = self._request.removed
        retry_command = f"`coord pipeline retry {last.id}`"
        continuation = replace(
            record, continues=str(last.id), removed=removed, without_steps=not has_steps
        )
        try:
            prepared = await prepare_continuation(self._job_space, self._schedule, continuation)
        except UnknownPipeline:
            raise refusal(f"Its run {last.id} was deleted, so it cannot continue") from None
        except NothingToRetry:
            raise refusal(
                f"Its run {last.id} is {last.state}, but has no job to continue"
            ) from None
        except Refused as error:
            if error.code is ErrorCode.PERMISSION_DENIED and not has_steps:
                return continuation  # the steward continues it, or refuses
            advice = (
                f"Its run cannot continue as it is ({error}). You can pass --removed or "
                f"--nothing-removed here. For other options, use {retry_command}"
            )
            raise refusal(advice) from None
        requested_params = {
            **self._schedule.params,
            **(record.params or {}),
            **self._request.params,
        }
        previous_params = prepared.after.info.params if prepared.after.info else {}
        previous_params = {
            name: value for name, value in previous_params.items() if name in requested_params
        }
        if decode_run_params(self._codecs, requested_params) != decode_run_params(
            self._codecs, previous_params
        ):
            if not has_steps and not any(prepared.done.values()):
                return record  # it has finished nothing
            advice = (
                "The failed run had other parameters, and keeps them. Continue it with "
                f"{retry_command}"
            )
            raise refusal(advice)
        self._retry_warnings.update(dict.fromkeys(prepared.warnings))
        return continuation

    async def _find_steps(self, last: IntervalRecord, own_run: Fired | None) -> _RecordedSteps:
        """Return the first run that has, or may have, recorded steps for an interval."""
        for other_run in self._overlapping_runs(last, own_run.number if own_run else 0):
            (run,) = await read_runs(self._job_space, self._schedule, [other_run])
            is_included = other_run.firing.includes(last.due_unix_ms)
            if is_included and (last.state, run.state) == ("missing", "done"):
                continue  # a late run, whose steps were only for its own day
            due = iso(run.due_unix_ms, run.zone)
            text = f"The steps belong to {run.id}, for the overlapping {due}"
            if steps := await self._read_steps(
                other_run, run.state, _RecordedSteps("other run", text)
            ):
                return steps
        if own_run is None:
            if last.state == "unknown" and await self._may_be_durable():
                return _RecordedSteps("unknown", "The history no longer shows whether it has run")
            return _RecordedSteps()
        steps = await self._read_steps(
            own_run, last.state, _RecordedSteps("own", _describe_outcome(last))
        )
        return steps or await self._find_steps_in_earlier_runs(last)

    async def _find_steps_in_earlier_runs(self, last: IntervalRecord) -> _RecordedSteps:
        """Find recorded steps in an interval's earlier runs, where a retry may have added them."""
        earlier = self._earlier_runs_by_due.get(last.due_unix_ms, [])
        runs = await read_runs(self._job_space, self._schedule, earlier)
        notes = await self._read_step_flags()
        for fired, run in zip(earlier, runs, strict=True):
            if fired.job_id == last.id and fired.number not in notes:
                continue  # the last run has continued it
            text = f"The steps belong to its earlier run {run.id}"
            if steps := await self._read_steps(fired, run.state, _RecordedSteps("other run", text)):
                return steps
        return _RecordedSteps()

    async def _read_steps(
        self, run: Fired, state: str, if_recorded: _RecordedSteps
    ) -> _RecordedSteps | None:
        """Return `if_recorded` if a run has steps, None if it has none, or why that is unknown."""
        has_steps = (await self._read_step_flags()).get(run.number)
        # Avoid reading all jobs of many successful runs if no function is durable.
        if has_steps is None and (state in FAILED or await self._has_durable_function()):
            with if_permitted():
                has_steps = await detect_recorded_steps(self._job_space, run.job_id)
        if has_steps:
            return if_recorded
        if state in UNFINISHED and await self._may_be_durable():
            return _RecordedSteps("unknown", f"The run {run.job_id} has not ended")
        if has_steps is None and await self._may_be_durable():
            return _RecordedSteps("unknown", f"The run {run.job_id} was deleted or cannot be read")
        return None

    def _overlapping_runs(self, interval: IntervalRecord, after_number: int) -> Iterator[Fired]:
        """Yield the runs above `after_number` that covered part of an interval by another rule."""
        index = bisect_right(
            self._runs, interval.start_unix_ms, key=lambda fired: fired.firing.due_unix_ms
        )
        while index < len(self._runs) and self._earliest_starts[index] < interval.due_unix_ms:
            run = self._runs[index]
            index = index + 1
            if run.number > after_number and _interval_start_of(run) < interval.due_unix_ms:
                yield run

    def _is_backfilled(self, record: Interval) -> bool:
        """Tell whether the current backfill will start a new run for an interval."""
        due = record.due_unix_ms
        return any(
            due in (run.due_unix_ms, run.stands_for_unix_ms) and not run.continues
            for run in self._snapshot.backfill_intervals
        )

    async def _read_step_flags(self) -> dict[int, bool]:
        """Return whether each run has recorded durable steps, by run number, where stored."""
        if self._step_flags is None:
            runs = [*self._runs, *chain.from_iterable(self._earlier_runs_by_due.values())]
            self._step_flags = await read_step_notes(self._job_space, self._schedule.name, runs)
        return self._step_flags

    async def _may_be_durable(self) -> bool:
        """Tell whether the schedule has a durable function, or its jobs have spawned one."""
        if self._is_durable is None:
            names = {job.name for _, job in self._schedule.kinds_of_jobs}
            is_declared = await self._has_durable_function(names)
            self._is_durable = is_declared or any((await self._read_step_flags()).values())
        return self._is_durable

    async def _has_durable_function(self, among: set[str] | None = None) -> bool:
        """Tell whether a published function, optionally `among` some names, may be durable.

        The answer is True if the caller may not read the catalog.
        """
        if self._catalog is None:
            self._catalog = await read_catalog(self._job_space.client, self._job_space.places)
        releases = self._catalog.published
        return self._catalog.is_hidden or any(release.has_durable(among) for release in releases)


def check_alone(schedule: Schedule, stage: str) -> Stage:
    """Return a stage of a schedule as it runs by itself.

    Raises:
        Refused: the schedule has no such stage, or the stage exchanges data with others.
    """
    if schedule.pipeline is None:
        raise Refused(f"schedule {schedule.name} starts no pipeline, so it has no stages")
    return extract_stage(schedule.pipeline, stage).stages[0]


async def prepare_continuation(
    job_space: JobSpace, schedule: Schedule, record: Interval, *, again: bool = True
) -> PreparedRetry:
    """Prepare the retry of the pipeline that an interval continues, as currently defined.

    `again` says whether a stage that runs alone may repeat recorded steps.

    Raises:
        Refused: as for `PipelineStore.retry`; also if it has succeeded meanwhile.
    """
    if schedule.pipeline is None:
        raise Refused("the schedule no longer starts a pipeline")
    request = RetryRequest(removed=record.removed)
    if record.stage:
        if record.stage not in (stage.name for stage in schedule.pipeline.stages):
            check_alone(schedule, record.stage)
        request = RetryRequest(record.stage, again, scope="alone")
    retry = await prepare_retry(
        job_space, record.continues, request, schedule.pipeline if record.stage else None
    )
    if retry.is_live:
        raise PipelineStillRunning
    if record.stage and retry.run.state is not RunState.DONE:
        raise Refused(
            f"stage {record.stage} cannot run by itself, because pipeline {record.continues} has "
            f"not succeeded; repair it first with `coord pipeline retry {record.continues}`"
        )
    if not record.stage and retry.run.state is RunState.DONE:
        raise NothingToRetry
    return retry


def under_way_text(last: IntervalRecord) -> str:
    """Return the error message for a scheduled time whose run is pending or unfinished."""
    if last.state in ("waiting", "running", "sending"):
        return (
            f"{_due_text(last)} already has run {last.id}, which has not ended; wait or cancel it"
        )
    who = "the schedule" if last.state == "owed" else "the backfill of the schedule"
    return f"{who} has yet to start its own run for {_due_text(last)}; wait, or resume it if paused"


def _describe_outcome(last: IntervalRecord) -> str:
    """Return why a run with recorded steps is not continued, unless it is a failed pipeline."""
    if last.state == "done":
        return f"Its run {last.id} has succeeded"
    if last.state == "failed":
        return f"Continue the failed job with `coord job retry {last.id}`"
    return f"Its {'job' if last.state in FAILED else 'run'} {last.id} is {last.state}"


def _due_text(last: IntervalRecord) -> str:
    return iso(last.due_unix_ms, last.zone)


def _interval_start_of(run: Fired) -> int:
    return run.firing.previous_unix_ms or run.firing.due_unix_ms - 1


def _describe_interval(last: IntervalRecord) -> str:
    return f"{iso(last.due_unix_ms, last.zone)} ({last.id or last.state})"


def _failed_params(
    schedule: Schedule, last: IntervalRecord, requested_params: Mapping[str, object]
) -> dict[str, object]:
    """Return the parameters with which an interval has failed, as far as they still exist."""
    if last.params is None and not requested_params:
        raise Refused(
            f"the run of {iso(last.due_unix_ms, last.zone)} was requested under an older "
            f"version, which kept no parameters. Pass its values for: {', '.join(schedule.params)}"
        )
    return _reusable_params(schedule, last)


def _reusable_params(schedule: Schedule, last: IntervalRecord) -> dict[str, object]:
    """Return the parameters given for the last run that the schedule still has."""
    return {name: value for name, value in (last.params or {}).items() if name in schedule.params}


def _would_repeat_error(last: IntervalRecord, advice: str, *, has_steps: bool = True) -> Refused:
    steps = f"steps that durable functions have recorded, {WITH_NEW_KEYS}"
    return Refused(
        f"a new run for {_due_text(last)} would repeat "
        f"{steps if has_steps else 'its finished jobs'}. {advice}. To repeat the whole run "
        "instead, pass --again (again=True)"
    )


def _might_repeat_error(last: IntervalRecord, why: str) -> Refused:
    return Refused(
        f"a new run for {iso(last.due_unix_ms, last.zone)} might repeat steps of durable "
        f"functions, {WITH_NEW_KEYS}. {why}. If that is safe, pass --again "
        "(again=True)"
    )
