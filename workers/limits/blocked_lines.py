"""Retries the failing first job of an order key early when a new job has to wait for it."""

from collections.abc import Mapping
from contextlib import suppress

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_each
from coord.workers.jobs.calls.order import job_in_line, order_limit
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.lifecycle.lone_failures import plan_early_retry
from coord.workers.jobs.operations.early_retries import build_early_retry_txns
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.steward.chore import Tenure, commit_txns


async def retry_first_jobs(tenure: Tenure, last_arrivals: Mapping[str, int]) -> None:
    """Retry the first job of each line soon, if another has arrived since its last failure.

    Args:
        tenure: the current tenure.
        last_arrivals: by limit, the revision that enqueued the newest waiting job; 0 for none.

    Raises:
        NotLeader: the term is over.
    """
    limits = [limit for limit, revision in last_arrivals.items() if revision]
    if not limits:
        return

    def plan(job: Job, kv: KeyValue) -> Job | None:
        if last_arrivals.get(order_limit(job), 0) <= kv.mod_revision:
            return None
        now_unix_ms = tenure.job_space.timer.now_unix_ms()
        return plan_early_retry(job, now_unix_ms + 1, now_unix_ms)

    with if_permitted():
        reads = [ops.get(tenure.places.line(limit), prefix=True, limit=1) for limit in limits]
        first_ids: list[JobId] = []
        for entry in filter(None, map(only, await read_each(tenure.client, reads))):
            with suppress(Misuse):  # a malformed entry is an orphan
                first_ids.append(job_in_line(entry))
        await commit_txns(tenure, await build_early_retry_txns(tenure.job_space, first_ids, plan))
