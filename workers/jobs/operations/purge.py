"""Removes jobs: a single one, or all of a queue that wait or have one state.

Each transaction handles many jobs, each in a nested transaction with its own conditions: a job that
has changed its state meanwhile is skipped.

If the cluster cannot store the records of purged jobs, the purge continues without them, and those
jobs become unknown. A program that is waiting for one of them gets `UnknownJob` within about 20 s,
plus 2 s for every 128 jobs that it is waiting for.

A group or pipeline still counts such jobs as cancelled, but a repair cannot run them again. Use
`coord pipeline give-up` or start a new run. If the records could be stored, a run keeps its
cancelled jobs until you remove the run.
"""

import logging
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from itertools import groupby, islice, product

from coord.client import ops
from coord.errors import CoordError, ErrorCode, Misuse, Refused, Unavailable
from coord.protocol.requests import TxnOp, TxnReply
from coord.recipes.errors import Contended
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.calls.order import order_limit, width_of
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fleet.functions import kinds_of
from coord.workers.jobs.job import JobId, enqueued_revision
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.indexes import INDEXES
from coord.workers.jobs.lifecycle.transitions import PendingTxn, purge_dead, retract_left
from coord.workers.jobs.log_pages import delete_logs
from coord.workers.jobs.operations.cancellation import WAITING, cancelled
from coord.workers.jobs.queries.descendants import find_branch
from coord.workers.jobs.queries.listing import every_job, found_at, place_of
from coord.workers.jobs.queries.lookup import find_all, find_moved, find_surely, leads_to_job
from coord.workers.jobs.queries.status import JobStatus, attempts_of
from coord.workers.jobs.queries.undos import find_jobs_being_undone, skipped_by_removal
from coord.workers.jobs.role_fallback import if_permitted, send
from coord.workers.jobs.states import State
lazy from coord.workers.jobs.operations.stop_reach import Descendants

log = logging.getLogger("coord.workers")

type Warn = Callable[[str], object] | None
CHUNK_JOBS = 64  # per transaction; each job needs about ten operations
_NEED_FEWER = (ErrorCode.DUPLICATE_KEY, ErrorCode.REQUEST_TOO_LARGE)
_HELD_BACK = (State.LATER, State.PARKED)
REASON = "purged"
NOT_UNDONE = (
    "warning: the job's remaining undos, if any, were not run; only cancelling a job runs its undos"
)


async def purge(
    job_space: JobSpace, queue: str, state: State, until_revision: int = 0, warn: Warn = None
) -> int:
    """Remove the jobs of one state from a queue; see `JobStore.purge`."""
    if state is State.RUNNING:
        detail = "cancel running jobs instead"
        raise Misuse(f"cannot purge jobs in the state {state.value!r}: {detail}")
    return await _sweep(
        job_space,
        queue,
        [state],
        lambda status: not 0 < until_revision < status.kv.mod_revision,
        warn,
    )


async def purge_waiting(
    job_space: JobSpace, queue: str, until_revision: int = 0, warn: Warn = None
) -> int:
    """Cancel the jobs of a queue that wait in any state; see `JobStore.purge_waiting`.

    The purge itself moves jobs: the end of one wakes its parent, or admits the next under a limit.
    """
    start_revision = (await job_space.client.txn()).revision
    cutoff_revision = until_revision or start_revision

    def is_selected(status: JobStatus) -> bool:
        if status.kv.mod_revision > start_revision:
            return enqueued_revision(status.id.item.encode()) <= cutoff_revision
        return status.kv.mod_revision <= cutoff_revision

    # Ready jobs go last, or a worker could start the jobs that have waited for them.
    states = (*_HELD_BACK, State.READY)
    removed_count = 0
    while swept_count := await _sweep(job_space, queue, states, is_selected, warn):
        removed_count += swept_count
    return removed_count


def must_end_newest_first(status: JobStatus) -> bool:
    """Tell whether a delayed or parked job has an order key.

    Such jobs must be ended before all others, and newest first, because the end of the first job of
    an order key lets the next one start.
    """
    return bool(status.state in _HELD_BACK and status.job and order_limit(status.job))


def newest_first(job_ids: Iterable[JobId]) -> list[JobId]:
    """Sort ids by their age alone, whatever their priority."""
    return sorted(job_ids, key=lambda job_id: job_id.item[1:], reverse=True)


async def find_readable(job_space: JobSpace, job_ids: Iterable[JobId]) -> AsyncIterator[JobStatus]:
    """Yield the status of each job that exists and that the user may read, in any order."""
    for _, group in groupby(sorted(job_ids), lambda job_id: job_id.queue):
        with if_permitted():  # whoever ends the job meets the refusal too
            while batch := list(islice(group, CHUNK_JOBS)):
                for status in filter(None, await find_all(job_space, batch)):
                    yield status


async def read_order_limits(job_space: JobSpace, job_ids: Iterable[JobId]) -> dict[JobId, str]:
    """Return the order key's limit for each of the jobs that is in such a key's line."""
    return {
        status.id: order_limit(status.job)
        async for status in find_readable(job_space, job_ids)
        if status.job
        and order_limit(status.job)
        and not (status.ending and status.job.skip_if_dead)
    }


async def end_each[R](
    job_space: JobSpace, job_ids: Sequence[JobId], end: Callable[[JobId], Awaitable[R]]
) -> list[R]:
    """Call `end` for each job, and return the results in the order of `job_ids`.

    The first jobs of an order key are ended last, so that the jobs behind them cannot start.
    """
    limits = await read_order_limits(job_space, job_ids)
    remaining_by_limit = Counter(limits.values())
    # End those first that cannot run yet: all but the oldest `width_of(limit)` of each key.
    blocked_ids = list[JobId]()
    for job_id in newest_first(limits):
        limit = limits[job_id]
        if remaining_by_limit[limit] > width_of(limit):
            remaining_by_limit[limit] -= 1
            blocked_ids.append(job_id)
    results = dict(zip(blocked_ids, await with_each(blocked_ids, end), strict=True))
    other_ids = [job_id for job_id in job_ids if job_id not in results]
    results.update(zip(other_ids, await with_each(other_ids, end), strict=True))
    return [results[job_id] for job_id in job_ids]


async def _plan_removal_order(
    job_space: JobSpace, queue: str, states: Iterable[State]
) -> list[JobId]:
    """Return the durable and ordered jobs in an order in which ending one starts no other.

    Parents come before their children, and the jobs of an order key come newest first. If the two
    rules disagree, the order key wins.
    """
    limit_and_family: dict[JobId, tuple[str, str]] = {}
    for state in states:
        async for status in every_job(job_space, queue, state):
            if (job := status.job) and (job.is_durable or order_limit(job)):
                limit_and_family[status.id] = order_limit(job), job.group.rpartition(".")[0] + "."
    ids = newest_first(limit_and_family)
    depths = Counter[str]()
    ranks = Counter[JobId]()
    rank_by_limit = Counter[str]()
    # Oldest first, compute how deeply each job is nested. A family is the prefix shared by the
    # groups of one parent's children.
    for job_id in reversed(ids):
        _, family = limit_and_family[job_id]
        depths[FlowKeys(job_space.places, job_id).family("")] = depths[family] + 1
    # Newest first, rank each job by its depth, but never ahead of a newer job of its order key.
    for job_id in ids:
        limit, family = limit_and_family[job_id]
        ranks[job_id] = max(depths[family], rank_by_limit[limit])
        if limit:
            rank_by_limit[limit] = ranks[job_id]
    return sorted(ids, key=ranks.__getitem__)


async def _iter_in_removal_order(
    job_space: JobSpace, queue: str, states: Sequence[State]
) -> AsyncIterator[JobStatus]:
    """Yield the delayed and parked jobs that depend on others, in a safe order for removal.

    Each job is read twice, because all of them may not fit into memory.
    """
    prefixes = {state: place_of(job_space, queue, state) for state in states if state in _HELD_BACK}
    candidates = product(await _plan_removal_order(job_space, queue, prefixes), prefixes)
    while batch := list(islice(candidates, CHUNK_JOBS)):
        keys = [prefixes[state] + job_id.item.encode() for job_id, state in batch]
        for (_, state), kv in zip(batch, await read_keys(job_space.client, keys), strict=True):
            if kv and (status := found_at(queue, {state}, prefixes[state], kv)):
                yield status


async def _sweep(
    job_space: JobSpace,
    queue: str,
    states: Sequence[State],
    is_selected: Callable[[JobStatus], bool],
    warn: Warn,
) -> int:
    """Make one pass that removes a queue's selected jobs in `states`; return how many."""
    removed_count = await _drop_selected(
        job_space, queue, _iter_in_removal_order(job_space, queue, states), is_selected, warn
    )
    for state in states:
        removed_count += await _drop_selected(
            job_space, queue, every_job(job_space, queue, state), is_selected, warn
        )
    return removed_count


async def _drop_selected(
    job_space: JobSpace,
    queue: str,
    jobs: AsyncIterator[JobStatus],
    is_selected: Callable[[JobStatus], bool],
    warn: Warn,
) -> int:
    """Remove the selected ones of `jobs` in chunks, and return how many were removed.

    Also withdraw the announcement of each kind of left jobs that has become empty.
    """
    chunk: list[JobStatus] = []
    removed_count = 0
    kinds: set[str] = set()
    async for status in jobs:
        if not is_selected(status):
            continue
        chunk.append(status)
        if status.state is State.PARKED and status.job is not None:
            kinds.update(kinds_of(status.job))
        if len(chunk) == CHUNK_JOBS:
            removed_count += await drop(job_space, chunk, warn)
            chunk = []
    removed_count += await drop(job_space, chunk, warn) if chunk else 0
    for kind in sorted(kinds):
        txn = retract_left(job_space.places.queue(queue), kind)
        await job_space.client.txn(txn.compare, txn.ops)
    return removed_count


async def delete(
    job_space: JobSpace, job_id: JobId, *, only_dead: bool = False, warn: Warn = None
) -> None:
    """Remove one job; see `JobStore.delete`."""
    # Deleting the listed redirect of a moved job must not cancel the job under its new id.
    status = await (find_moved if only_dead else find_surely)(job_space, job_id)
    if only_dead and status.state is not State.DEAD:
        raise Refused(f"job {job_id} is no longer dead, so it was not deleted")
    if status.state is State.RUNNING:
        raise Refused("the job is running; cancel it first")
    if await leads_to_job(job_space, status):
        current_id = (await find_moved(job_space, job_id)).id
        raise Refused(
            f"job {job_id} was moved, and its old id is still needed to find it; delete "
            f"{current_id} instead"
        )
    if not await drop(job_space, [status], warn):
        raise Refused("the job has changed in the meantime; try again")


async def delete_purged_records(job_space: JobSpace, job_ids: Iterable[JobId]) -> None:
    """Delete the cancelled records that `delete` has left of waiting jobs, if there are any."""
    for _, group in groupby(sorted(job_ids), lambda job_id: job_id.queue):
        while batch := list(islice(group, CHUNK_JOBS)):
            if records := [
                status
                for status in filter(None, await find_all(job_space, batch))
                if status.ending
                and (status.state, status.ending.cause) == (State.CANCELLED, REASON)
            ]:
                await drop(job_space, records)


async def drop(job_space: JobSpace, chunk: Sequence[JobStatus], warn: Warn = None) -> int:
    """Remove at most 64 jobs as `purge` does; return how many were removed."""
    chunk = [status for status in chunk if not await leads_to_job(job_space, status)]
    # Read this first, because the journals are deleted with the jobs.
    with_skipped_undos = await skipped_by_removal(job_space, chunk)
    undoing = await find_jobs_being_undone(job_space, list(with_skipped_undos))
    removed = await _drop_with_retries(job_space, chunk)
    await _warn_of_descendants(job_space, [job for job in chunk if job.id in removed], warn)
    for job_id in removed:
        if job_id in with_skipped_undos:
            outcome = "not all succeeded" if job_id in undoing else "not run"
            text = f"the planned undos of job {job_id} have {outcome}, and can no longer be run"
            (warn or log.warning)(text)
    await _delete_logs(job_space, [status for status in chunk if status.id in removed])
    return len(removed)


async def _warn_of_descendants(
    job_space: JobSpace, removed: Sequence[JobStatus], warn: Warn
) -> None:
    """Name the removed records whose descendants continue, because nothing else shows those."""
    ended = [status for status in removed if status.state not in WAITING and find_branch(status)]
    for job_id in await Descendants(job_space, ended).find_working_roots() if ended else ():
        (warn or log.warning)(
            f"the jobs that job {job_id} has started still run; `coord job cancel {job_id}` stops "
            "them"
        )


async def _delete_logs(job_space: JobSpace, removed: Sequence[JobStatus]) -> None:
    """Delete the long logs of removed jobs. A job that was waiting remains as a cancelled job."""
    job_ids = [
        status.id
        for status in removed
        if status.state not in WAITING and any(attempt.log for attempt in attempts_of(status))
    ]
    with suppress(CoordError):  # the jobs are gone, so the steward will delete their logs
        await delete_logs(job_space.client, job_space.places, job_ids)


async def _drop_with_retries(job_space: JobSpace, chunk: Sequence[JobStatus]) -> list[JobId]:
    """Remove a chunk of jobs, and return the ids of the removed ones.

    Retry with a new lease, smaller chunks or minimal outcomes if the store requires that.
    """
    is_bare = False
    for _ in range(TRIES_MAX):
        try:
            return await _drop_at_once(job_space, chunk, is_bare=is_bare)
        except Refused as error:
            # The lease for outcomes has expired, such as after this machine was suspended; nothing
            # was done.
            if not job_space.leases.forget_if_lost(error):
                raise
        except Misuse as error:
            # A durable function and one of its children cannot end in the same transaction, and
            # the copies that a pipeline keeps may not fit into one.
            half = len(chunk) // 2
            if error.code not in _NEED_FEWER or not half:
                raise
            return await _drop_with_retries(job_space, chunk[:half]) + await _drop_with_retries(
                job_space, chunk[half:]
            )
        except Unavailable as error:
            # The record of a cancelled job is as large as the job, and a full store refuses it.
            if error.code is not ErrorCode.NO_SPACE or is_bare:
                raise
            is_bare = True
    raise Contended


async def _drop_at_once(
    job_space: JobSpace, chunk: Sequence[JobStatus], *, is_bare: bool
) -> list[JobId]:
    """Remove jobs in one transaction, skipping any that changed; return the removed ids."""
    removals: list[TxnOp] = [
        (await _build_drop_txn(job_space, status, is_bare=is_bare)).nested() for status in chunk
    ]
    reply = await send(job_space.client, job_space.places, (), removals)
    replies = zip(chunk, reply.replies, strict=True)
    return [
        status.id
        for status, job_reply in replies
        if isinstance(job_reply, TxnReply) and job_reply.succeeded
    ]


async def _build_drop_txn(job_space: JobSpace, status: JobStatus, *, is_bare: bool) -> PendingTxn:
    """Build the transaction that cancels a waiting job, or deletes any other job's record."""
    if status.state in WAITING and status.job is not None:
        note = NOT_UNDONE if status.job.is_durable else ""
        return await cancelled(job_space, status, REASON, note, is_bare=is_bare, is_requested=True)
    if status.state is State.DEAD:
        return purge_dead(job_space.places, status.id, status.kv, status.job)
    unchanged = ops.modified(status.kv.key, "==", status.kv.mod_revision)
    operations: list[TxnOp] = [ops.delete(status.kv.key)]
    if outcome := status.ending:
        if outcome.journal:
            operations.append(ops.delete(FlowKeys(job_space.places, status.id).history))
        for index in INDEXES:
            operations += index.purge_outcome(job_space.places, status.id, outcome)
    return PendingTxn((unchanged,), tuple(operations))
