"""Ends the retry delay of a `latest_wins` job for which a newer job of its partition waits.

The older job will not run again, so its delay only holds back the correction. It is woken instead
of cancelled, because its worker decides whether it is superseded; see `queries.newer_jobs`.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from coord.errors import Misuse
from coord.workers.jobs.calls.order import first_in_line
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.operations.wakeup import build_resume_txn
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.newer_jobs import read_position
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State
from coord.workers.steward.chore import Tenure, commit_txns


async def wake_superseded(tenure: Tenure, limits: Sequence[str]) -> None:
    """Wake the first job in the line of each of these partitions, if it is delayed and superseded.

    Raises:
        NotLeader: the term is over.
    """
    with if_permitted():
        txns = await with_each(limits, partial(_build_wake_txn, tenure.job_space))
        await commit_txns(tenure, [txn for txn in txns if txn])


async def _build_wake_txn(job_space: JobSpace, limit: str) -> PendingTxn | None:
    head = None
    with suppress(Misuse):  # a malformed entry is an orphan
        head = await first_in_line(job_space.client, job_space.places, limit)
    status = await find(job_space, head) if head else None
    if not (status and status.state is State.LATER and status.job and status.job.latest_wins):
        return None
    position = await read_position(job_space.client, job_space.places, status.id, status.job)
    if not position.is_superseded(attempts.current(status.job)):
        return None
    return await build_resume_txn(job_space, status)
