"""Reads the overview of a cluster: every queue and every schedule.

Jobs are counted, never listed.
"""

import asyncio

import msgspec
from attrs import evolve

from coord.client.capabilities import implements
from coord.doctor.members import AsksMembers, Member, read_member_list
from coord.errors import CoordError
from coord.protocol.requests import StatusReply
from coord.recipes.election import Election
from coord.recipes.mirror import read_all
from coord.recipes.progress import Progress
from coord.workers.gates.released import read_access
from coord.workers.jobs.fields.encoded import describe_encoded_values
from coord.workers.jobs.fleet.functions import RELEASED
from coord.workers.jobs.queries.error_groups import KINDS_MAX, error_groups, with_messages
from coord.workers.jobs.queries.queues import QueueView, views
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.demand import estimate_rate_demand
from coord.workers.overview.unrunnable import find_unrunnable
from coord.workers.overview.values import (
    PIPELINES_MAX,
    Overview,
)
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.store import Listed, ScheduleStore
from coord.workers.worker_registry import read_live_workers

_progress = msgspec.json.Decoder(Progress)


async def read_overview(store: JobStore) -> Overview:
    """Return the current overview."""
    # Jobs first: the short requests to the members must not include the time of a login.
    return await with_members(await read_job_overview(store), store)


async def read_overview_with_messages(store: JobStore, limit: int = KINDS_MAX) -> Overview:
    """Return the overview with the real messages of `limit` errors. These can contain user data."""
    overview = await read_overview(store)
    largest_groups = await with_messages(store.job_space, overview.errors[:limit])
    return evolve(overview, errors=(*largest_groups, *overview.errors[limit:]))


async def read_job_overview(store: JobStore) -> Overview:
    """Return the overview without the members, so that an unresponsive one causes no delay."""
    job_space = store.job_space
    client = store.client
    reply, leader, workers = await asyncio.gather(
        client.get(job_space.places.steward, limit=1),
        Election(client, job_space.places.steward).leader(),
        read_live_workers(client, job_space.places),
    )
    queues, progress, pipelines, schedules = await asyncio.gather(
        read_queues(store), _read_progress(store), _read_pipelines(store), _read_schedules(store)
    )
    unrunnable = await find_unrunnable(store, workers, queues[0], schedules[0])
    return Overview(
        unix_ms=job_space.timer.now_unix_ms(),
        revision=reply.revision,
        members=(),
        steward="" if leader is None else leader.value.decode(errors="replace") or "(no name)",
        queues=queues[0],
        queues_count=queues[1],
        workers=tuple(workers),
        progress=progress,
        pipelines=pipelines[0],
        pipelines_count=pipelines[1],
        schedules=schedules[0],
        schedules_count=schedules[1],
        unrun=unrunnable,
        errors=tuple(await error_groups(job_space)),
    )


async def read_members(store: JobStore) -> tuple[Member, ...]:
    """Return the members of the cluster, by endpoint; none if the client cannot ask them."""
    return tuple(
        Member.of(*endpoint_and_answer)
        for endpoint_and_answer in sorted((await ask_members(store)).items())
    )


async def ask_members(store: JobStore) -> dict[str, StatusReply | CoordError]:
    """Return the answer of each member by its endpoint; none if the client cannot ask them."""
    client: object = store.client
    return await client.statuses() if implements(client, AsksMembers) else {}


async def with_members(overview: Overview, store: JobStore) -> Overview:
    """Return the overview with the current state of the members."""
    members, listed = await asyncio.gather(read_members(store), read_member_list(store.client))
    return evolve(overview, members=members, listed=listed)


async def read_queues(store: JobStore) -> tuple[tuple[QueueView, ...], int]:
    """Return all queues, and their number."""
    queues = await views(store.job_space)
    return tuple(queues), len(queues)


async def _read_progress(store: JobStore) -> dict[str, Progress]:
    """Return all progress reports, by job ID."""
    prefix = store.places.progress
    progress_by_job = {}
    for kv in (await read_all(store.client, prefix, prefix=True))[0].values():
        try:
            report = _progress.decode(kv.value)
            shown = msgspec.structs.replace(report, message=describe_encoded_values(report.message))
            progress_by_job[kv.key.removeprefix(prefix).decode()] = shown
        except msgspec.MsgspecError, UnicodeDecodeError:
            continue  # not a progress report
    return progress_by_job


async def _read_pipelines(store: JobStore) -> tuple[tuple[tuple[str, Run], ...], int]:
    """Return up to `PIPELINES_MAX` live pipelines, and the approximate number of all."""
    pipelines = PipelineStore(store.job_space)
    runs = await pipelines.list(limit=PIPELINES_MAX)
    if len(runs) < PIPELINES_MAX:
        return tuple(runs), len(runs)
    count_reply = await store.client.get(pipelines.places.live, prefix=True, count_only=True)
    return tuple(runs), count_reply.count


async def _read_schedules(store: JobStore) -> tuple[tuple[Listed, ...], int]:
    """Return all schedules, and their number."""
    schedules = ScheduleStore(store.job_space)
    listed_schedules = await schedules.list()
    return listed_schedules, len(listed_schedules)


async def count_startable(jobs: JobStore, view: QueueView) -> int:
    """Return how many waiting jobs of a queue further workers could start."""
    if view.shut:
        if not (await read_access(jobs.client, jobs.places, view.name)).enqueued_before:
            return 0
        released = jobs.places.queue(view.name).left(RELEASED.kind)
        return (await jobs.client.get(released, prefix=True, count_only=True)).count
    # The jobs of a queue without a worker stay parked while others need their limits.
    counts = view.counts
    startable = counts[State.READY] or int(counts[State.PARKED] > 0 and not counts[State.RUNNING])
    with if_permitted():
        startable += await estimate_rate_demand(jobs.job_space, view)
    return startable
