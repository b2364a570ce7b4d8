"""Finding a job by its unique key, such as the number of an order.

A job frees its unique key when it ends. A durable function then leaves an entry under ``holder/``,
so that it can be found for as long as its ending is kept.
"""

from coord.client import ops
from coord.protocol.requests import SortOrder
from coord.workers.jobs.enqueue import has_key
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lookup import JobStatus, find, range_replies
from coord.workers.jobs.site import Site

HOLDERS_MAX = 16  # entries that are tried; those of deleted jobs stay until their lease ends


async def find_by_key(site: Site, unique: str) -> JobStatus | None:
    """Return the job that has a unique key, else the newest durable one that had it.

    Args:
        site: the space.
        unique: the hash of the key.
    """
    current, former = site.places.unique(unique), site.places.holders(unique)
    reads = (
        ops.get(current, prefix=True, limit=1),
        ops.get(former, prefix=True, limit=HOLDERS_MAX, sort_order=SortOrder.DESCEND),
    )
    holding, held = range_replies(await site.client.txn(success=reads))
    ids = [has_key(current, kv) for kv in holding.kvs]
    ids += [JobId.parse(kv.value.decode()) for kv in held.kvs]
    for job_id in ids:
        if found := await find(site, job_id):
            return found
    return None
