"""Stops the children of a function that its pipeline has stopped, and returns them at a retry.

The transaction that ends such a function leaves a request under ``cancel/ID/children``. The steward
then stops its children like the jobs of a stage: they undo nothing, keep their journals, and their
group keeps a copy. A durable child leaves a request of its own.

A child with a unique key continues, because other callers may need it. So does all that takes part
in undoing a function.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from itertools import batched

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.concurrently import AT_ONCE, with_each
from coord.workers.jobs.errors import BeingCancelled
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.names import FLOW_GROUPS
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.job_space import TRIES_MAX
from coord.workers.jobs.keys import STOP_CHILDREN_REQUEST
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.durable import FlowKeys, job_under
from coord.workers.jobs.lifecycle.transitions import PendingTxn, ask_to_end
from coord.workers.jobs.lifecycle.uncancel import put_back
from coord.workers.jobs.operations.cancellation import cancelled
from coord.workers.jobs.operations.old_children import is_undoing
from coord.workers.jobs.operations.purge import newest_first
from coord.workers.jobs.queries.business_keys import build_replay_txn
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.restarts import read_child_entries
from coord.workers.jobs.states import ENDED, State
from coord.workers.steward.chore import Tenure, commit_txns, follow_job_requests

LEVEL = 10  # an older worker would not keep a child, and an older steward would not return it


class StoppedChildrenChore:
    """Answers the requests under ``cancel/ID/children``."""

    name = "stopped children"

    async def run(self, tenure: Tenure) -> None:
        """Answer requests until cancelled."""
        await follow_job_requests(tenure, STOP_CHILDREN_REQUEST, partial(_answer, tenure))


async def _answer(tenure: Tenure, request: KeyValue) -> None:
    """Stop the children of one function. The value of the request is that function's group."""
    is_requested = ops.modified(request.key, "==", request.mod_revision)
    txns = [PendingTxn((is_requested,), (ops.delete(request.key),))]
    if parent_id := job_under(tenure.places.cancels, request.key):
        parent = FlowKeys(tenure.places, parent_id)
        if await tenure.job_space.levels.is_reached(LEVEL):
            await _stop_children(tenure, parent, request)
        if (group := request.value.decode()).startswith(FLOW_GROUPS):
            # If its own parent was deleted while it stopped, nobody else would delete its journal.
            is_orphan = ops.missing(tenure.places.group_kept(group) + parent_id.encode())
            deletions = (*parent.build_delete_ops(), ops.delete(parent.history))
            txns.append(PendingTxn((is_requested, is_orphan), deletions))
    await commit_txns(tenure, txns)


async def _stop_children(tenure: Tenure, parent: FlowKeys, request: KeyValue) -> None:
    job_space = tenure.job_space
    if await is_undoing(tenure.client, parent):
        return
    is_still_stopped = (
        ops.modified(request.key, "==", request.mod_revision),
        ops.exists(parent.history),
    )
    code = cause_codes.PIPELINE_STOPPED
    cause = f"its parent {parent.id} waits for a retry"

    async def stop(child: JobId) -> None:
        for _ in range(TRIES_MAX):
            status = await find(job_space, child)
            if status is None or status.job is None or status.state in ENDED or status.job.unique:
                return
            keys = FlowKeys(tenure.places, child)
            if status.cancel_reason is not None or await is_undoing(tenure.client, keys):
                return
            if status.state is State.RUNNING:
                txn = ask_to_end(tenure.places, child, status.kv, cause, code)
            else:
                reason = cause_codes.encode_cancel_request(cause, code)
                txn = await cancelled(job_space, status, reason, code=code)
            guarded = PendingTxn((*txn.compare, *is_still_stopped), txn.ops)
            if all(await commit_txns(tenure, [guarded])):
                return
            if not (await tenure.client.txn(is_still_stopped)).succeeded:
                return

    # The newest go first, or each end would let the next child of a fan-out start.
    children = await read_child_entries(tenure.client, parent, "open")
    for some in batched(newest_first(children), AT_ONCE, strict=False):
        await with_each(some, stop)


async def return_stopped_children(
    tenure: Tenure, parent: FlowKeys, prepare: Callable[[JobId], Awaitable[None]]
) -> None:
    """Requeue the children that were stopped with a function; `prepare` each durable one first.

    Raises:
        BeingCancelled: a child has yet to stop. The function would take that for a failure.
        NotLeader: the term is over; a repeated call does the rest.
    """
    client = tenure.client
    places = tenure.places
    withdrawal = ops.delete(places.stop_children_request(parent.id))
    await commit_txns(tenure, [PendingTxn((), (withdrawal,))])
    unfinished = [*await read_child_entries(client, parent, "open")]
    requests = await read_keys(client, [*map(places.cancel, unfinished)])
    for child, request in zip(unfinished, requests, strict=True):
        _, code = cause_codes.decode_cancel_request(request.value.decode() if request else "")
        if code == cause_codes.PIPELINE_STOPPED:
            raise BeingCancelled(child)

    async def requeue(child: JobId) -> None:
        for _ in range(TRIES_MAX):
            kv = only(await client.get(kept_keys[child]))
            if kv is None or (job := decode_job(kv.value)) is None:
                return
            if job.is_durable:
                await prepare(child)
            if all(await commit_txns(tenure, [await _build_requeue_txn(tenure, child, kv, job)])):
                return
        raise Contended

    kept_keys = await read_child_entries(client, parent, "kept")
    await with_each(newest_first(kept_keys)[::-1], requeue)


async def _build_requeue_txn(tenure: Tenure, child: JobId, kv: KeyValue, job: Job) -> PendingTxn:
    """Build the transaction that requeues a kept child. A delay before its start remains."""
    places = tenure.places
    now_unix_ms = tenure.job_space.timer.now_unix_ms()
    if job.due_unix_ms <= now_unix_ms or job.is_durable or attempts.used(job):
        return await build_replay_txn(tenure.client, places, child, kv, job)
    txn = put_back(places, child, job, now_unix_ms, queue_limited=False)
    return PendingTxn(
        (ops.modified(kv.key, "==", kv.mod_revision),), (ops.delete(kv.key), *txn.ops)
    )
