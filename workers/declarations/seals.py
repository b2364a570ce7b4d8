"""Makes an application require seals, as soon as that fails none of its stored work."""

from collections.abc import AsyncGenerator, AsyncIterator, Collection
from contextlib import aclosing, suppress

from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.errors import ErrorCode, Unavailable
from coord.workers.codecs.chain import Codecs
from coord.workers.errors import UnknownPipeline
from coord.workers.functions.catalog import read_catalog
from coord.workers.jobs.calls.result_references import named_results
from coord.workers.jobs.fields.encoded import SEAL, is_encoded
from coord.workers.jobs.fleet.functions import decode_wanted
from coord.workers.jobs.fleet.space_rules import require_seal
from coord.workers.jobs.job import Job, encode_job
from coord.workers.jobs.lifecycle.transitions import line_up
from coord.workers.jobs.queries.listing import every_job
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.queue_names import stored_queues
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
lazy from coord.workers.pipelines.store import PipelineStore
lazy from coord.workers.schedules.store import ScheduleStore

# In the order in which jobs move; one that has run meanwhile may wait again.
_UNFINISHED = (State.LATER, State.PARKED, State.READY, State.RUNNING, State.LATER, State.PARKED)


@frozen
class Unsealed:
    """Stored work that would fail if seals were required.

    Attributes:
        where: "queue", "schedule" or "pipeline".
        name: the name of that queue or schedule, or the ID of that pipeline.
        function: the job function; "" if it is unknown.
    """

    where: str
    name: str
    function: str


async def find_unsealed(
    store: JobStore, functions: Collection[str] | None = None
) -> AsyncGenerator[Unsealed]:
    """Yield each unsealed job, schedule and pipeline of some functions; for None, of all."""

    def is_chosen(function: str) -> bool:
        return functions is None or function in functions

    # Schedules create pipelines, and both create jobs, so this order overlooks nothing that moves.
    for view in await ScheduleStore(store.job_space).list():
        has_plain_params = not all(map(is_encoded, view.schedule.params.values()))
        for _, template in view.schedule.kinds_of_jobs:
            if is_chosen(template.name) and (SEAL not in template.args or has_plain_params):
                yield Unsealed("schedule", view.schedule.name, template.name)
    pipelines = PipelineStore(store.job_space)
    after = ""
    while page := await pipelines.list(after=after):
        for after, _ in page:
            with suppress(UnknownPipeline):
                calls = [*stage.calls for stage in (await pipelines.spec(after)).stages]
                names = {call.name for call in calls if SEAL not in call.args}
                # A large pipeline may keep all its jobs in pages.
                for name in sorted(filter(is_chosen, names)) if calls else [""]:
                    yield Unsealed("pipeline", after, name)
    seen = set[str]()
    async for status, job in _jobs(store, _UNFINISHED):
        if is_chosen(job.name) and not _is_sealed(job) and status.id not in seen:
            seen.add(status.id)
            yield Unsealed("queue", status.id.queue, job.name)


async def seal_jobs(store: JobStore, codecs: Codecs, functions: Collection[str]) -> int:
    """Add a seal to the waiting and dead jobs of some functions that have none; return how many.

    A job that workers have parked for lack of a seal returns to its queue. A job that changes
    meanwhile is skipped.
    """
    count = 0
    async for status, job in _jobs(store, (*_UNFINISHED, State.DEAD)):
        if job.name in functions and SEAL not in job.args and status.state is not State.RUNNING:
            sealed = replace(job, args=codecs.with_seal(job.name, job.args, named_results(job)))
            kv = replace(status.kv, value=encode_job(sealed))
            if entry := await _find_refusal(store, status, job):
                steps = line_up(store.places, status.id, entry, kv, sealed).ops
                steps += () if job.limits else (ops.delete(kv.key),)
            else:
                steps = (ops.put(kv.key, kv.value),)
            reply = await store.client.txn([ops.modified(kv.key, "==", kv.mod_revision)], steps)
            count += reply.succeeded
    return count


async def _find_refusal(store: JobStore, status: JobStatus, job: Job) -> bytes | None:
    """Return the entry of a parked job whose arguments workers have refused; None if none."""
    if status.state is not State.PARKED:
        return None
    queue_keys = store.places.queue(status.id.queue)
    for kv in (await store.client.get(queue_keys.wanted, prefix=True)).kvs:
        wanted = decode_wanted(kv.value)
        if wanted and wanted.name == job.name and wanted.has_bad_arguments:
            entry = queue_keys.left(wanted.kind) + status.id.item.encode()
            if (await store.client.get(entry)).kvs:
                return entry
    return None


async def require_seals(store: JobStore, source: str, functions: Collection[str]) -> None:
    """Record that the application `source` requires seals; running workers follow."""
    await store.client.txn(success=[require_seal(store.places, source, functions)])


async def require_seals_if_new(store: JobStore, source: str, functions: Collection[str]) -> None:
    """Require seals if no worker has declared these functions yet, and none has unsealed work."""
    catalog = await read_catalog(store.client, store.places)
    if catalog.is_hidden or any(
        not release.functions.keys().isdisjoint(functions) for release in catalog.published
    ):
        return
    async with aclosing(find_unsealed(store, functions)) as unsealed:
        if await anext(unsealed, None):
            return
    try:
        await require_seals(store, source, functions)
    except Unavailable as error:
        if error.code is not ErrorCode.NO_SPACE:  # a full store needs its workers most
            raise


def _is_sealed(job: Job) -> bool:
    run = run_of(job)
    return SEAL in job.args and (run is None or all(map(is_encoded, run.params.values())))


async def _jobs(store: JobStore, states: Collection[State]) -> AsyncIterator[tuple[JobStatus, Job]]:
    for queue in await stored_queues(store.client, store.places):
        for state in states:
            async for status in every_job(store.job_space, queue, state):
                if status.job is not None:
                    yield status, status.job
