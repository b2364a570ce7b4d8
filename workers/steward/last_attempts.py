"""The chore that ends the retries of jobs that were running when a person asked for that.

See `jobs.operations.last_attempts`.
"""

import asyncio
from contextlib import suppress

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.recipes.mirror import Mirror
from coord.recipes.parts.waits import until_gone
from coord.workers.jobs.keys import END_RETRIES_REQUEST
from coord.workers.jobs.lifecycle.durable import job_under
from coord.workers.jobs.lifecycle.transitions import EMPTY_TXN, PendingTxn
from coord.workers.jobs.operations.last_attempts import (
    build_last_attempt_txn,
    find_obstacle,
    is_requested_failure,
)
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State
from coord.workers.steward.chore import Tenure, commit_txns


class LastAttemptChore:
    """Answers the requests under ``cancel/ID/end-retries``."""

    name = "last attempts"

    async def run(self, tenure: Tenure) -> None:
        """Answer requests until cancelled. Each has a task, because it waits for an attempt."""
        async with Mirror(tenure.client, tenure.places.cancels) as mirror:
            changed_keys = {*mirror.keys}
            async with asyncio.TaskGroup() as tasks:
                while True:
                    for key in sorted(changed_keys):
                        if key.endswith(END_RETRIES_REQUEST) and key in mirror.keys:
                            tasks.create_task(_answer(tenure, mirror.keys[key]))
                    changed_keys = {event.kv.key for event in await mirror.change()}


async def _answer(tenure: Tenure, request: KeyValue) -> None:
    """Wait until the job is not running. Then end its retries, if it has any left."""
    job_id = job_under(tenure.places.cancels, request.key)
    is_requested = ops.modified(request.key, "==", request.mod_revision)
    while (reply := await tenure.client.txn([is_requested])).succeeded:
        status = await find(tenure.job_space, job_id) if job_id else None
        if status and status.state is State.RUNNING:
            claim = status.kv
            revision = max(reply.revision, claim.mod_revision)
            await until_gone(tenure.client, claim.key, claim.create_revision, revision)
            continue
        txn = await _build_txn(tenure, request, status) if status else EMPTY_TXN
        deletion = ops.delete(request.key)
        await commit_txns(tenure, [PendingTxn((is_requested, *txn.compare), (*txn.ops, deletion))])


async def _build_txn(tenure: Tenure, request: KeyValue, status: JobStatus) -> PendingTxn:
    job = status.job
    if job and await is_requested_failure(tenure.job_space, request, status, job):
        with suppress(Misuse):  # a job of the maximum size keeps its retries
            if not await find_obstacle(tenure.job_space, status):
                return await build_last_attempt_txn(tenure.job_space, status, job)
    return EMPTY_TXN
