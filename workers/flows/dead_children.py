"""Finds and retries the dead children of a durable function, before the function itself is retried.

Otherwise the function would read the same outcomes, and fail again. A child whose failure the
function has already handled is not retried, because later records depend on that failure.

A parent that has made a durable call since its child's failure, such as a refund, does not continue
by itself after the child's retry. It needs `coord job retry` too. Either way, the time limit of its
wait starts again. The retry of an undone parent's child is refused, unless another function awaits
it through its unique key, or only its undos remain. For a cancelled parent, see `queries.restarts`.
"""

from functools import partial

import msgspec

from coord.client import ops
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import only
from coord.workers.flows.records import (
    ENDINGS,
    UNDOING,
    Kind,
    decode_record,
    find_unhandled_outcomes,
)
from coord.workers.flows.stopped_children import return_stopped_children
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import RECORDS, FlowKeys
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.queries.business_keys import build_replay_txn
from coord.workers.jobs.queries.restarts import build_retry_note_ops, read_dead_children
from coord.workers.steward.chore import Tenure, commit_txns


class DeadChildren(msgspec.Struct, frozen=True):
    """The dead children of a function whose failures it has not handled.

    Attributes:
        outcome_keys: for each child, the key of its outcome in the journal; None if there is none.
        has_stopped_parent: whether the failure of one has ended or suspended the function.
        revision: when the journal was read.
    """

    outcome_keys: dict[JobId, bytes | None] = {}
    has_stopped_parent: bool = False
    revision: int = 0


async def find_dead_children(client: JobClient, keys: FlowKeys) -> DeadChildren:
    """Return the children that a retry of a function needs to be retried too."""
    if not (children := await read_dead_children(client, keys)):
        return DeadChildren()
    prefix = keys.prefix + RECORDS.encode()
    stored, revision = await read_all(client, prefix, prefix=True)
    records = {
        key.removeprefix(prefix).decode(): record
        for key, kv in stored.items()
        if (record := decode_record(kv.value))
    }
    if UNDOING in records:
        return DeadChildren()  # the parent restarts from the beginning, with new children
    unhandled = find_unhandled_outcomes(records)
    outcome_names = {name.rpartition(ENDINGS)[2]: name for name in records}
    names = {child: outcome_names.get(child) for child in children}
    return DeadChildren(
        {
            child: None if name is None else prefix + name.encode()
            for child, name in names.items()
            if name is None or name in unhandled
        },
        any(record.is_fatal and record.kind is Kind.ENDING for record in records.values()),
        revision,
    )


async def retry_children(tenure: Tenure, job_space: JobSpace, parent: JobId) -> None:
    """Requeue the dead and stopped children of a dead or stopped function, descendants first.

    Raises:
        BeingCancelled: a child has yet to stop; call again later.
        NotLeader: the term is over; a repeated call does the rest.
    """
    client = tenure.client
    places = tenure.places
    keys = FlowKeys(places, parent)
    await return_stopped_children(tenure, keys, partial(retry_children, tenure, job_space))
    dead = await find_dead_children(client, keys)
    for child, outcome_key in dead.outcome_keys.items():
        kv = only(await client.get(places.queue(child.queue).dead + child.item.encode()))
        if kv is None or (job := decode_job(kv.value)) is None:
            continue  # the child was deleted; the parent fails again, and reports that
        try:
            retry_txn = await build_replay_txn(client, places, child, kv, job)
        except NotReplayable:
            continue  # another job has the child's unique key; the parent fails again
        if job.is_durable:
            await retry_children(tenure, job_space, child)
        delete_outcome_ops = () if outcome_key is None else (ops.delete(outcome_key),)
        retry_note_ops = await build_retry_note_ops(job_space, child, job, kv.mod_revision)
        # If the parent has written records since they were read, it may have handled this failure.
        guards = (*retry_txn.compare, keys.unchanged_since(dead.revision))
        await commit_txns(
            tenure, [PendingTxn(guards, (*retry_txn.ops, *delete_outcome_ops, *retry_note_ops))]
        )
