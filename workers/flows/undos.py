"""Finds the durable functions that have planned undos which have not run."""

from collections.abc import Collection

from coord.recipes.parts.paging import Pages
from coord.workers.flows.records import decode_record
from coord.workers.jobs.durable import job_under
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lookup import find_all
from coord.workers.jobs.names import check_name
from coord.workers.jobs.site import Site
from coord.workers.jobs.states import State
from coord.workers.steward.bulk_reads import read_keys

PAGE_KEYS = 2_000


async def with_pending_undos(
    site: Site, queue: str, states: Collection[State], item: str = ""
) -> list[JobId]:
    """Return those of a queue that are in one of some states; with `item`, only that job."""
    flows = site.places.flows
    prefix = flows + JobId(check_name("queue", queue), item).encode()
    jobs: dict[JobId, None] = {}
    async for page in Pages(site.client, prefix, limit=PAGE_KEYS, keys_only=True):
        keys = [kv.key for kv in page.kvs if b"/@undo." in kv.key]
        for kv in filter(None, await read_keys(site.client, keys)):
            record, job = decode_record(kv.value), job_under(flows, kv.key)
            if record and job and record.is_pending_undo:
                jobs[job] = None
    return [each.id for each in await find_all(site, list(jobs)) if each and each.state in states]
