"""The chore that cancels the jobs to which a stop applies; see `jobs.families.stops`.

It also stores the stops of users whose role may cancel a job, but may not write to its family.
"""

from functools import partial

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.protocol.model import KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.index import FamilyKeys, Stops, job_id_in
from coord.workers.jobs.families.stops import stop_branches
from coord.workers.jobs.job_space import TRIES_MAX
from coord.workers.jobs.keys import STOP_REQUEST
from coord.workers.jobs.lifecycle.durable import job_under
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.operations.purge import find_readable
from coord.workers.jobs.operations.shared_spawns import Verdict, stop_member
from coord.workers.jobs.queries.descendants import find_branch
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.steward.chore import Tenure, commit_txns, follow_job_requests, follow_requests

PAGE_ENTRIES = 512


class FamilyStopChore:
    """Answers the requests under ``sweep/`` and ``cancel/ID/spawned``."""

    name = "stopped families"

    async def run(self, tenure: Tenure) -> None:
        """Answer requests until cancelled."""
        sweeps = FamilyKeys(tenure.places).folder("sweep")
        await first_of(
            follow_requests(tenure, sweeps, partial(_sweep_all, tenure)),
            follow_job_requests(tenure, STOP_REQUEST, partial(_store_stop, tenure)),
        )


async def _store_stop(tenure: Tenure, request: KeyValue) -> None:
    job_id = job_under(tenure.places.cancels, request.key)
    status = await find(tenure.job_space, job_id) if job_id else None
    is_requested = ops.modified(request.key, "==", request.mod_revision)
    # The mirror may still have a request that was answered, and the family may have continued.
    if (
        status
        and (branch := find_branch(status))
        and (await tenure.client.txn([is_requested])).succeeded
    ):
        await stop_branches(tenure.job_space, [branch], request.value.decode(errors="replace"))
    await commit_txns(tenure, [PendingTxn((is_requested,), (ops.delete(request.key),))])


async def _sweep_all(tenure: Tenure, requests: list[KeyValue]) -> None:
    keys = FamilyKeys(tenure.places)
    last_requests = {keys.family_in(kv.key): kv.key for kv in requests}
    await with_each([*last_requests.values()], partial(_sweep, tenure))


async def _sweep(tenure: Tenure, request: bytes) -> None:
    """Cancel the stopped jobs of a family, and delete its requests up to this one."""
    keys = FamilyKeys(tenure.places)
    family = keys.family_in(request)
    await _cancel_members(tenure, family)
    # The members of these families may have been spared only for this one.
    async for page in Pages(tenure.client, keys.joined(family), limit=PAGE_ENTRIES):
        others = [kv.key.removeprefix(keys.joined(family)).decode() for kv in page.kvs]
        await with_each(others, partial(_cancel_members, tenure))
    deletion = ops.delete(keys.sweep(family), range_end=ops.key_after(request))
    await commit_txns(tenure, [PendingTxn((), (deletion,))])


async def _cancel_members(tenure: Tenure, family: str) -> None:
    keys = FamilyKeys(tenure.places)
    stops, _ = await read_all(tenure.client, keys.stop(family), prefix=True)
    if stops:
        async for page in Pages(tenure.client, keys.entries(family, "open"), limit=PAGE_ENTRIES):
            jobs = find_readable(tenure.job_space, map(job_id_in, page.kvs))
            await with_each([status async for status in jobs], partial(_cancel, tenure, stops))


async def _cancel(tenure: Tenure, stops: Stops, status: JobStatus | None) -> None:
    """Cancel a job if a stop applies to it, and still exists."""
    keys = FamilyKeys(tenure.places)
    for _ in range(TRIES_MAX):
        if status is None or status.job is None or status.cancel_reason is not None:
            return
        if (stop := keys.find_stop_of(stops, status.job)) is None:
            return
        verdict = await stop_member(tenure.job_space, status, stop, [tenure.guard()])
        if verdict is not Verdict.CHANGED:
            return
        if not (await tenure.client.txn([tenure.guard(), ops.exists(stop.key)])).succeeded:
            return
        status = await find(tenure.job_space, status.id)
