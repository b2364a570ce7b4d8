"""The chore for pending spawns: enqueues each under the policy of its unique key.

Different keys are handled concurrently. The spawns of one key are handled in the order in which
their parents ended. A spawn has no caller to receive an error. It therefore waits if the key's
holder is being cancelled, and becomes dead if the holder's key was made from different values.
"""

import asyncio
from collections.abc import Sequence

from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.process.event_log import EventLog
from coord.protocol.model import KeyValue
from coord.recipes.parts.paging import Pages, read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.calls.new_job import NewJob, Origin, WhenTaken
from coord.workers.jobs.errors import BeingCancelled, DuplicateJob, KeyClash
from coord.workers.jobs.job import JobId, JobOutcome, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import PendingTxn, end_waiting
from coord.workers.jobs.operations.enqueue import limited, try_enqueue
from coord.workers.jobs.operations.spawns import (
    Policy,
    merge_duplicate_spawns,
    origin_of,
    read_entry,
)
from coord.workers.jobs.states import State
from coord.workers.steward.chore import LONG_AGO, EarliestDueWatch, Tenure, commit_txns
from coord.workers.steward.duplicate_spawns import join_usual_holders

PAGE_ENTRIES = 256
TRIES_MAX = 3  # in a row for one key; then the others have their turn
STUCK_PAUSE_MS = 100  # if no spawn could be carried out
CANCEL_PAUSE_MS = 1_000  # if all wait for holders to stop, which an undo can make long

log = EventLog("steward")


@frozen
class _Pending:
    """A pending spawn: the job to enqueue, and where it waits."""

    new: NewJob
    origin: Origin
    kv: KeyValue


class SpawnChore:
    """Enqueues pending spawns according to the policies of their unique keys."""

    name = "spawns"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Carry out pending spawns until cancelled."""
        watch = EarliestDueWatch(tenure.client, tenure.places.spawns, lambda _: LONG_AGO)
        await watch.run(lambda: self._sweep_forever(tenure, watch))

    async def _sweep_forever(self, tenure: Tenure, watch: EarliestDueWatch) -> None:
        job_space = tenure.job_space
        while True:
            watch.clear()
            outcomes = await _sweep(tenure, job_space)
            if not outcomes:
                await watch.sleep(None, self._timer)
            # No spawn was carried out: each lost a race (False) or waits for a holder (None).
            elif True not in outcomes:
                pause_ms = STUCK_PAUSE_MS if False in outcomes else CANCEL_PAUSE_MS
                await watch.sleep(self._timer.now_unix_ms() + pause_ms, self._timer)


async def _sweep(tenure: Tenure, job_space: JobSpace) -> set[bool | None]:
    """Call `_enqueue_spawns` for each unique key, and return the distinct results."""
    outcomes: set[bool | None] = set()
    async for page in Pages(tenure.client, tenure.places.spawns, limit=PAGE_ENTRIES):
        by_key: dict[str, list[_Pending]] = {}
        for pending in await _read_pending(tenure, page.kvs):
            by_key.setdefault(pending.new.job.unique, []).append(pending)
        jobs = {key: [spawn.new.job for spawn in spawns] for key, spawns in by_key.items()}
        if joined_keys := await join_usual_holders(tenure, jobs):
            origins = [spawn.origin for key in joined_keys for spawn in by_key.pop(key)]
            await commit_txns(tenure, [PendingTxn(each.compare, each.ops) for each in origins])
            outcomes.add(True)
        coroutines = (_enqueue_spawns(tenure, job_space, spawns) for spawns in by_key.values())
        # All are awaited, so that none is still being sent when the chore starts again.
        for outcome in await asyncio.gather(*coroutines, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome
            outcomes.add(outcome)
    return outcomes


async def _read_pending(tenure: Tenure, kvs: Sequence[KeyValue]) -> list[_Pending]:
    """Return the spawns of some entries, oldest first; delete the entries that have none."""
    places = tenure.places
    entries: list[tuple[KeyValue, JobId, Policy]] = []
    stale_entries: list[KeyValue] = []
    for kv in kvs:
        try:
            entries.append((kv, *read_entry(places, kv)))
        except ValueError as error:
            log.error("deleted an invalid entry", key=kv.key, error=str(error))
            stale_entries.append(kv)
    entries.sort(key=lambda entry: entry[1].item[1:])  # without the digit of the priority
    queues = sorted({job_id.queue for _, job_id, _ in entries})
    keys = [places.queue(queue).limit for queue in queues]
    keys += [places.queue(job_id.queue).later + job_id.item.encode() for _, job_id, _ in entries]
    stored = iter(await read_keys(tenure.client, keys))
    limited_queues = {queue for queue in queues if next(stored) is not None}
    spawns = []
    for (entry, job_id, policy), job_kv in zip(entries, stored, strict=True):
        revision = entry.create_revision
        job = decode_job(job_kv.value) if job_kv and job_kv.mod_revision == revision else None
        if job_kv is None or job is None:  # it was cancelled or woken
            stale_entries.append(entry)
            continue
        new_job = NewJob(job_id.queue, job, job_id.priority, policy.when_taken, policy.wait_max_ms)
        new_job = limited(new_job) if job_id.queue in limited_queues else new_job
        spawns.append(_Pending(new_job, origin_of(places, job_id, entry, job), job_kv))
    await commit_txns(tenure, [PendingTxn((), (ops.delete(kv.key),)) for kv in stale_entries])
    return spawns


async def _enqueue_spawns(
    tenure: Tenure, job_space: JobSpace, spawns: Sequence[_Pending]
) -> bool | None:
    """Carry out some spawns of one unique key; see `_enqueue_next_spawn` for the result."""
    if not all(spawn.new.job._has_owners for spawn in spawns):
        return await _enqueue_next_spawn(tenure, job_space, spawns)
    for spawn in spawns:  # each has its own parent to record, so none can be merged
        if not (outcome := await _enqueue_next_spawn(tenure, job_space, [spawn])):
            return outcome
    return True


async def _enqueue_next_spawn(
    tenure: Tenure, job_space: JobSpace, spawns: Sequence[_Pending]
) -> bool | None:
    """Enqueue the first effective spawn of one unique key, and drop those that it replaces.

    Returns:
        Whether it is no longer pending; None if it waits for the holder of its key to stop.
    """
    if len(spawns) > 1 and spawns[-1].new.when_taken is WhenTaken.KEEP:
        spawns = spawns[:-1]  # the latest call gets its own turn, as it may become a standby
    effective_jobs = merge_duplicate_spawns([spawn.new for spawn in spawns])
    index, *later_indexes = effective_jobs
    origin = spawns[index].origin
    policy = effective_jobs[index].when_taken
    replaced_origins = (
        spawn.origin
        for number, spawn in enumerate(spawns[: later_indexes[0] if later_indexes else None])
        if number != index and spawn.new.when_taken is policy
    )
    # Drop the replaced spawns only if the spawn that replaces them is still pending.
    await commit_txns(
        tenure,
        [
            PendingTxn((*origin.compare, *replaced_origin.compare), replaced_origin.ops)
            for replaced_origin in replaced_origins
        ],
    )
    new_job = replace(
        effective_jobs[index], origin=replace(origin, compare=(tenure.guard(), *origin.compare))
    )
    new_job = await _delay_if_requested(job_space, new_job)
    for _ in range(TRIES_MAX):
        try:
            job_id = await try_enqueue(job_space, new_job)
        except BeingCancelled:
            return None
        except KeyClash as error:
            await commit_txns(tenure, [_build_dead_txn(job_space, spawns[index], str(error))])
            return True
        except DuplicateJob as error:
            job_id = error.job_id
        if job_id is not None:
            if job_id != origin.id:  # another job stands for it
                await commit_txns(tenure, [PendingTxn(origin.compare, origin.ops)])
            return True
    return False


async def _delay_if_requested(job_space: JobSpace, new_job: NewJob) -> NewJob:
    """Delay a spawn so that a waiting job can borrow its key; see `scheduled_keys`."""
    job = new_job.job
    requests = (await job_space.client.get(job_space.places.unique_request(job.unique))).kvs
    if not (requests and requests[0].value.isdigit()):
        return new_job
    due_unix_ms = max(job.due_unix_ms, job_space.timer.now_unix_ms() + int(requests[0].value))
    return replace(new_job, job=replace(job, due_unix_ms=due_unix_ms))


def _build_dead_txn(job_space: JobSpace, spawn: _Pending, cause: str) -> PendingTxn:
    """Build the transaction that makes a spawn dead; `_read_pending` deletes its entry."""
    job = spawn.new.job
    outcome = JobOutcome(
        State.DEAD,
        job.name,
        cause=cause,
        created_unix_ms=job.created_unix_ms,
        ended_unix_ms=job_space.timer.now_unix_ms(),
        tags=job.tags,
    )
    return end_waiting(job_space.places, spawn.origin.id, spawn.kv, job, outcome)
