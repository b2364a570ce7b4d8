"""Finds the unique keys that outlive a pipeline, and would drop its spawns if it ran anew."""

from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.keys import KeyLayout
from coord.workers.pipelines.keys import group_of

PAGE_KEYS = 2_000


async def stages_holding_keys(
    client: KeyStore, places: KeyLayout, pipeline: str, stages: set[str], ended_revision: int
) -> set[str]:
    """Return those of `stages` that have an ended job whose unique key is still taken."""
    lifetime = range(int(pipeline[:16], 16), ended_revision + 1)  # its id begins with a revision
    found: set[str] = set()
    pages = Pages(client, places.uniques, limit=PAGE_KEYS)
    while found != stages and (page := await anext(pages, None)):
        jobs = [kv.key.rpartition(b"/")[2] for kv in page.kvs if kv.create_revision in lifetime]
        for stage in sorted(stages - found):
            endings = places.group_ended(group_of(pipeline, stage))
            if any(await read_keys(client, [endings + job for job in jobs])):
                found.add(stage)
    return found
