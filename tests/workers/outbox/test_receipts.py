"""The receipts of rows."""

from coord.testing.local import LocalCluster, in_loop
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.store import JobStore
from coord.workers.outbox.receipts import enqueue_rows
from coord.workers.outbox.rows import Row


@in_loop
async def test_a_row_is_enqueued_once_although_the_lease_for_receipts_is_lost() -> None:
    # Without an outbox, nobody would repeat the job of a Django transaction.
    client = LocalCluster().client()
    store, row = JobStore(client), Row("a" * 32, 1, NewJob("mail", Job("send")))
    await client.revoke(await store.job_space.leases.lease_for(10**9))
    found = await enqueue_rows(store, [row], kept_ms=10**9)
    assert isinstance(found[row.id], JobId)
    assert (await client.get(store.places.queue("mail").ready, prefix=True)).count == 1
