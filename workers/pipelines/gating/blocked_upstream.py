"""Tells whether a `RunDone` waits for an upstream run that must not hold up later runs.

An upstream run that is only slow, or is being retried, is not one of these. Runs then keep their
order.
"""

from collections.abc import Sequence

from coord.client import ops
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import ask
from coord.workers.gates.run_reads import AwaitedRun, RuleVersions, RunHistory
from coord.workers.gates.run_states import UNSUCCESSFUL_STATES
from coord.workers.jobs.families.index import HOLDS_RUN, FamilyKeys
from coord.workers.jobs.families.membership import run_key
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import read_delayed
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.run import Run, decode_run
from coord.workers.pipelines.spec import Pipeline
from coord.workers.timetable.intervals import Fired

RUNS_CHECKED = 8  # the oldest unfinished ones
SPAWNED_JOBS_CHECKED = 32
_DONE_PREFIX = b'{"state":"done"'


async def is_blocked(job_space: JobSpace, schedule: str, pending: Sequence[AwaitedRun]) -> bool:
    """Tell whether one of the `pending` runs of a schedule will not succeed soon by itself.

    That is so if it has failed or is missing. It is also so if a later run has succeeded while it
    waits for a sleeping function, or is itself blocked.
    """
    if any(upstream.state in (*UNSUCCESSFUL_STATES, "early") for upstream in pending):
        return True
    started_runs = [upstream.run for upstream in pending if upstream.run]
    for run in started_runs[:RUNS_CHECKED]:
        if not await _has_later_success(job_space, schedule, run):
            continue
        if isinstance(run.job_id, JobId):
            if await _has_sleeping_function(job_space, schedule, run):
                return True
        elif await _has_given_up_lock(job_space, run):
            return True
    return False


async def has_passed_predecessor(job_space: JobSpace, spec: Pipeline, run: Run) -> bool:
    """Tell whether a run will wait for a run of its own schedule that has given up its lock.

    That happens if the `RunDone` for its own schedule was added after the other run had started.
    """
    if not (run.info and spec.waits_for_runs_of(run.schedule)):
        return False
    client, places = job_space.client, job_space.places
    history = RunHistory(client, places, run.schedule, RuleVersions(client, places))
    for previous in await history.awaited(run.info) or ():
        unfinished = None if previous.is_done else previous.run
        if unfinished and await _has_given_up_lock(job_space, unfinished):
            return True
    return False


async def _has_later_success(job_space: JobSpace, schedule: str, run: Fired) -> bool:
    places = job_space.places
    read = ops.get(
        places.run_outcome(schedule, run.number + 1),
        range_end=ops.prefix_end(places.run_outcomes(schedule)),
        value_prefix=_DONE_PREFIX,
        limit=1,
    )
    return bool((await ask(job_space.client, read)).kvs)


async def _has_sleeping_function(job_space: JobSpace, schedule: str, run: Fired) -> bool:
    """Tell whether a run waits for a spawned durable function that is asleep."""
    family = run_key(schedule, run.number, run.firing.due_unix_ms)
    prefix = FamilyKeys(job_space.places).entries(family, "open")
    read = ops.get(prefix, prefix=True, value_prefix=HOLDS_RUN, limit=SPAWNED_JOBS_CHECKED)
    entries = (await ask(job_space.client, read)).kvs
    ids = [JobId.parse(entry.key.removeprefix(prefix).decode()) for entry in entries]
    return any(job.is_durable for job in (await read_delayed(job_space, ids)).values())


async def _has_given_up_lock(job_space: JobSpace, run: Fired) -> bool:
    kv = only(await job_space.client.get(PipelinePlaces(job_space.places).run(run.job_id)))
    pipeline = decode_run(kv.value) if kv else None
    return pipeline is not None and pipeline._lacks_turn
