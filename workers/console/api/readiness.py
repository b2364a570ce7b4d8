"""The route that tells whether workers can run the schedules, and how many are overdue."""

from collections import Counter
from collections.abc import Sequence, Set

import msgspec
from starlette.requests import Request

from coord.recipes.parts.paging import read_keys
from coord.workers.console.console import console_of
from coord.workers.console.operation import operation
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.queues import PAUSE
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.schedules.manual_runs.overdue import STEWARD_DELAY_MS
from coord.workers.schedules.store import Listed
from coord.workers.worker_registry import WorkerFunctions, read_worker_functions


class Obstacle(msgspec.Struct, frozen=True):
    """Why the schedules of one queue that start `runs`, a function or a pipeline, cannot run.

    `active` counts those of them that have a next run.
    """

    queue: str
    runs: str
    reason: str
    active: int


class Readiness(msgspec.Struct, frozen=True):
    """What keeps schedules from running now.

    `workers` is the number of live workers, or null if the user may not list them. `overdue`
    counts the schedules whose next run should have started by `overdue_until_unix_ms`, the earliest
    at `overdue_since_unix_ms`. `waiting` counts the other schedules whose last run is unfinished
    and has an obstacle.
    """

    workers: int | None
    obstacles: list[Obstacle]
    overdue: int
    overdue_since_unix_ms: int
    overdue_until_unix_ms: int
    waiting: int


@operation("GET /schedule-readiness")
async def show_readiness(request: Request, job: str = "", queue: str = "") -> Readiness:
    """Return why schedules cannot run now, and how many are overdue.

    With `job` and `queue`, the obstacles include those of a new schedule for that function.
    """
    console = console_of(request)
    job_space = console.jobs.job_space
    now_unix_ms = job_space.timer.now_unix_ms()
    schedules = await console.schedules.list()
    workers = None
    with if_permitted():
        workers = await read_worker_functions(job_space.client, job_space.places)
    subjects = {(listed.schedule.queue, listed.schedule.runs) for listed in schedules}
    if job:
        subjects.add((check_name("queue", queue or "default"), job))
    pipelines = {listed.schedule.runs for listed in schedules if listed.schedule.pipeline}
    paused_queues = await _find_paused(job_space, sorted({queue for queue, _ in subjects}))
    reasons = {
        (queue, runs): reason
        for queue, runs in subjects
        if (reason := _explain(workers, paused_queues, queue, "" if runs in pipelines else runs))
    }
    until_unix_ms = now_unix_ms - (0 if workers == [] else STEWARD_DELAY_MS)
    overdue = {
        listed.schedule.name: listed.next_unix_ms
        for listed in schedules
        if listed.next_unix_ms is not None and listed.next_unix_ms <= until_unix_ms
    }
    blocked = [
        listed
        for listed in schedules
        if (listed.schedule.queue, listed.schedule.runs) in reasons
        and listed.schedule.name not in overdue
    ]
    active = Counter(
        (listed.schedule.queue, listed.schedule.runs) for listed in schedules if listed.next_unix_ms
    )
    return Readiness(
        workers=None if workers is None else len(workers),
        obstacles=[
            Obstacle(*subject, reason, active[subject])
            for subject, reason in sorted(reasons.items())
        ],
        overdue=len(overdue),
        overdue_since_unix_ms=min(overdue.values(), default=0),
        overdue_until_unix_ms=until_unix_ms,
        waiting=await _count_unfinished(job_space, blocked),
    )


def _explain(
    workers: Sequence[WorkerFunctions] | None, paused_queues: Set[str], queue: str, function: str
) -> str:
    """Return why a function cannot run in a queue; "" if it may. Pass "" for a pipeline."""
    if workers == []:
        return "no worker is running"
    if not function:  # each stage has its own queue
        return ""
    if queue in paused_queues:
        return f"queue {queue} is paused"
    if workers is None:
        return ""
    serving = [live for live in workers if live.worker.runs(queue) and not live.worker.ending]
    if not serving:
        return f"no worker takes jobs from queue {queue}"
    if all(live.known and function not in live.known.functions for live in serving):
        return f"no worker of queue {queue} has the function {function}"
    return ""


async def _find_paused(job_space: JobSpace, queues: Sequence[str]) -> set[str]:
    """Return those of the queues that are paused; none if the user may not read that."""
    keys = [job_space.places.queue(queue).shut + PAUSE for queue in queues]
    with if_permitted():
        pauses = await read_keys(job_space.client, keys)
        return {queue for queue, pause in zip(queues, pauses, strict=True) if pause}
    return set()


async def _count_unfinished(job_space: JobSpace, schedules: Sequence[Listed]) -> int:
    """Count the schedules whose last run has no outcome yet."""
    keys = [
        job_space.places.run_outcome(listed.schedule.name, listed.state.firings)
        for listed in schedules
        if listed.state.firings
    ]
    with if_permitted():
        return (await read_keys(job_space.client, keys)).count(None)
    return 0
