"""Finds the downstream schedules whose runs become outdated when upstream runs are repeated."""

from collections.abc import Collection, Mapping

import msgspec

from coord.recipes.mirror import read_all
from coord.workers.gates.conditions import RunDone, leaves
from coord.workers.gates.run_reads import RuleVersions, RunHistory
from coord.workers.gates.upstream_times import DAY_MS_MAX
from coord.workers.gates.windows import Opening, opening_key
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.spec import Pipeline, reachable
from coord.workers.timetable.intervals import last_runs, read_fired
from coord.workers.timetable.rules import Rule
from coord.workers.timetable.times import iso


class DownstreamWarning(str):
    """A warning that a repair outdates the runs of another schedule."""

    __slots__ = ()


class _PipelineSchedule(msgspec.Struct, frozen=True):
    rule: Rule
    pipeline: Pipeline
    recompute_ms: int = 0


async def collect_downstream_warnings(
    job_space: JobSpace,
    schedule: str,
    due_times: Collection[int],
    stages: Collection[str] | None = None,
) -> list[str]:
    """Return a warning for each schedule that used the runs at the scheduled times `due_times`.

    If `stages` is given, only those stages run again. A role that may not read all schedules gets
    no warnings.
    """
    warnings: list[str] = []
    with if_permitted():
        if (
            not due_times
            or not (await job_space.client.get(job_space.places.awaited_schedule(schedule))).kvs
        ):
            return []
        waiters = await _read_pipeline_schedules(job_space)
        for name in _find_direct_dependents(waiters, schedule):
            if min(due_times) > job_space.timer.now_unix_ms() - waiters[name].recompute_ms:
                continue  # the steward recomputes them
            first_time = await _find_first_dependent_run(
                job_space=job_space,
                name=name,
                waiter=waiters[name],
                schedule=schedule,
                due_times={*due_times},
                stages=stages,
            )
            if first_time is not None:
                indirect_names = reachable(
                    [name], lambda upstream: _find_direct_dependents(waiters, upstream)
                ) - {name}
                follow_up = (
                    f", and then those of {', '.join(sorted(indirect_names))}"
                    if indirect_names
                    else ""
                )
                text = (
                    f"this outdates runs of {name}. When it has succeeded, rerun them with `coord "
                    f"schedule backfill {name} --from {first_time} --outdated`{follow_up}"
                )
                warnings.append(DownstreamWarning(text))
    return warnings


def upstream_schedules(pipeline: Pipeline) -> set[str]:
    """Return the schedules that the gates of a pipeline wait for."""
    return {leaf.schedule for leaf in pipeline.store_leaves if isinstance(leaf, RunDone)}


async def with_downstream(job_space: JobSpace, schedule: str) -> list[str]:
    """Return a schedule and all that wait for it, each after the schedules that it waits for."""
    waiters = await _read_pipeline_schedules(job_space)

    def find_followers(name: str) -> set[str]:
        return reachable([name], lambda upstream: _find_direct_dependents(waiters, upstream))

    # Sorting by the number of followers gives that order: a schedule has more followers than any
    # schedule that waits for it, unless the two wait for each other.
    downstream_names = sorted(
        find_followers(schedule) - {schedule}, key=lambda name: (-len(find_followers(name)), name)
    )
    return [schedule, *downstream_names]


async def _read_pipeline_schedules(job_space: JobSpace) -> dict[str, _PipelineSchedule]:
    prefix = job_space.places.schedules + b"spec/"
    specs, _ = await read_all(job_space.client, prefix, prefix=True)
    return {
        key.removeprefix(prefix).decode(): schedule
        for key, kv in sorted(specs.items())
        if (schedule := decode_as(kv.value, _PipelineSchedule))
    }


def _find_direct_dependents(waiters: Mapping[str, _PipelineSchedule], schedule: str) -> list[str]:
    return [name for name, waiter in waiters.items() if waiter.pipeline.waits_for_runs_of(schedule)]


async def _find_first_dependent_run(
    job_space: JobSpace,
    name: str,
    waiter: _PipelineSchedule,
    schedule: str,
    due_times: set[int],
    stages: Collection[str] | None,
) -> str | None:
    """Return the first scheduled time of `name` that used an upstream run in `due_times`.

    The time is in ISO format. Return None if no stage that waits for those runs has opened.
    """
    client = job_space.client
    places = job_space.places
    zone = waiter.rule.zone
    history = RunHistory(client, places, schedule, RuleVersions(client, places))
    gated_stages = [
        (definition.name, leaf.same_day)
        for definition in waiter.pipeline.stages
        for leaf in leaves(definition.gate)
        if isinstance(leaf, RunDone) and leaf.schedule == schedule
        if stages is None or not leaf.stage or leaf.stage in stages
    ]
    first_unix_ms = min(due_times)
    last_unix_ms = max(due_times)
    for due, run in last_runs(
        await read_fired(client, places, name) if gated_stages else ()
    ).items():
        if due < first_unix_ms - DAY_MS_MAX and not run.firing.covered:
            continue
        run_info = RunInfo(
            due, run.firing.previous_unix_ms or due, zone, schedule=name, covered=run.firing.covered
        )
        awaited_times = {
            same_day: {
                upstream.due_unix_ms
                for upstream in await history.awaited(run_info, same_day=same_day) or ()
            }
            for same_day in {same_day for _, same_day in gated_stages}
        }
        if all(min(times, default=0) > last_unix_ms for times in awaited_times.values()):
            break
        for stage in (
            stage for stage, same_day in gated_stages if awaited_times[same_day] & due_times
        ):
            kvs = (await client.get(opening_key(places, name, due, stage))).kvs
            if kvs and (opening := decode_as(kvs[0].value, Opening)) and opening.is_open:
                return iso(due, zone)
    return None
