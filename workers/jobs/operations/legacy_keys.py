"""Deduplicates calls against jobs whose unique key 0.7.0 made from an unsorted set."""

from collections.abc import Iterable

from msgspec.structs import replace

from coord.client import ops
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.site import Site

_READS_MAX = 256  # in one transaction


async def with_held_legacy_keys(site: Site, news: Iterable[NewJob]) -> list[NewJob]:
    """Return the jobs, each with its legacy key if another job still holds that key."""
    jobs = list(news)
    legacy = [(index, new.legacy_unique) for index, new in enumerate(jobs) if new.legacy_unique]
    for start in range(0, len(legacy), _READS_MAX):
        chunk = legacy[start : start + _READS_MAX]
        reads = [ops.get(site.places.unique(key), prefix=True, limit=1) for _, (key, _) in chunk]
        with if_permitted():  # otherwise the enqueue is denied too, with a better explanation
            replies = range_replies(await site.client.txn(success=reads))
            for (index, (key, filling)), reply in zip(chunk, replies, strict=True):
                new = jobs[index]
                job = replace(new.job, unique=key, key_filling=filling) if reply.kvs else new.job
                jobs[index] = replace(new, job=job, legacy_unique=None)
    return jobs
