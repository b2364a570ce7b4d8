"""Finds the unique keys that outlive a pipeline, and would drop its spawns if it ran anew."""

from coord.client import ops
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import read_page
from coord.workers.jobs.keys import KeyLayout
from coord.workers.pipelines.keys import group_of
from coord.workers.steward.bulk_reads import read_keys

PAGE_KEYS = 2_000


async def stages_holding_keys(
    client: KeyStore, places: KeyLayout, pipeline: str, stages: set[str], ended_revision: int
) -> set[str]:
    """Return those of `stages` that have an ended job whose unique key is still taken."""
    lifetime = range(int(pipeline[:16], 16), ended_revision + 1)  # its id begins with a revision
    start, end = places.uniques, ops.prefix_end(places.uniques)
    found: set[str] = set()
    while start and found != stages:
        page, _ = await read_page(client, start, end, PAGE_KEYS)
        jobs = [kv.key.rpartition(b"/")[2] for kv in page.kvs if kv.create_revision in lifetime]
        for stage in sorted(stages - found):
            endings = places.group_ended(group_of(pipeline, stage))
            if any(await read_keys(client, [endings + job for job in jobs])):
                found.add(stage)
        start = ops.key_after(page.kvs[-1].key) if page.more else b""
    return found
