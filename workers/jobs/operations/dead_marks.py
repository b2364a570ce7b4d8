"""Marks the dead jobs of a cancelled tag, so that only a forced retry runs them again.

They stay dead, because a gate that waits for their failure to be resolved must not open. They form
an error group of their own, which the doctor does not report.
"""

from collections.abc import Sequence
from itertools import batched

from msgspec.structs import replace

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.requests import TxnOp, TxnReply
from coord.workers.jobs.job import encode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.error_kinds import build_index_error_op, build_unindex_error_ops
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted, send
from coord.workers.jobs.states import State

LEVEL = 10
_CHUNK_JOBS = 64
_SMALL_BYTES = 8_000  # a larger job gets a transaction of its own


def needs_mark(status: JobStatus) -> bool:
    """Tell whether a job is dead, and a bulk retry would still run it."""
    return status.state is State.DEAD and status.job is not None and not status.job._is_stopped


async def mark_dead(job_space: JobSpace, dead: Sequence[JobStatus]) -> int:
    """Mark jobs for which `needs_mark` is true, and return how many were marked.

    A job is skipped if it has changed, if the user may not change it, or if a running worker is too
    old to obey the mark.
    """
    if not dead or not await job_space.levels.is_reached(LEVEL):
        return 0
    small = [status for status in dead if len(status.kv.value) <= _SMALL_BYTES]
    large = [(status,) for status in dead if len(status.kv.value) > _SMALL_BYTES]
    marked_count = 0
    with if_permitted():
        for chunk in (*batched(small, _CHUNK_JOBS, strict=False), *large):
            try:
                marks = [_build_mark_op(job_space, status) for status in chunk]
            except Misuse:  # a job of the maximum size has no room for the mark
                continue
            replies = (await send(job_space.client, job_space.places, (), marks)).replies
            marked_count += sum(isinstance(each, TxnReply) and each.succeeded for each in replies)
    return marked_count


def _build_mark_op(job_space: JobSpace, status: JobStatus) -> TxnOp:
    assert status.job is not None
    marked = replace(status.job, _is_stopped=True)
    steps: list[TxnOp] = [
        ops.put(status.kv.key, encode_job(marked)),
        *build_unindex_error_ops(job_space.places, status.id, status.job, State.DEAD),
        build_index_error_op(job_space.places, status.id, marked, State.DEAD),
    ]
    return ops.txn([ops.modified(status.kv.key, "==", status.kv.mod_revision)], steps)
