"""Cancels the tagged jobs that a fan-out has not enqueued yet; see `fan_outs`.

Pages never change. A cancellation therefore stores its tag beside them, and the steward drops the
jobs with that tag when it reaches them. Each batch requires that the stored tags are unchanged, so
a job is either dropped, or enqueued before the cancellation searches the queues.

A dropped job never gets an ID or an outcome. Its family counts it as cancelled.
"""

import hashlib
import re
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from typing import NamedTuple

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import UntilCompacted
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.families.exclusions import is_excluded
from coord.workers.jobs.families.index import FamilyKeys, FanOut, decode_fan_out
from coord.workers.jobs.fields.lineage import list_stoppers
from coord.workers.jobs.job import Job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import PendingTxn, unchanged_since
from coord.workers.jobs.operations.paged_jobs import iter_paged_jobs
from coord.workers.jobs.role_fallback import if_permitted

LEVEL = 10  # an older steward would enqueue the jobs anyway
PAGE_FAN_OUTS = 128
_MAY_BE_ESCAPED = re.compile(r'[^ -~]|["\\]')


class TaggedCount(NamedTuple):
    """How many jobs with a tag a fan-out has left, and whether the tag is cancelled there."""

    family: str
    fan_out: FanOut
    jobs: int
    is_cancelled: bool


async def cancel_tag(job_space: JobSpace, tag: str) -> None:
    """Keep the existing fan-outs from enqueuing jobs with a tag, if the role and level allow it."""
    with if_permitted():
        async for kv in _iter_fan_outs(job_space, 0):
            fan_out = decode_fan_out(kv.value)
            async with aclosing(_iter_tagged(job_space, fan_out, tag, 0)) as jobs:
                has_tag = await anext(jobs, None) is not None
            if has_tag and await job_space.levels.is_reached(LEVEL):
                put = ops.put(_key_of(job_space, fan_out, tag), tag)
                await job_space.client.txn([ops.created(kv.key, "==", kv.create_revision)], [put])


async def count_tagged(job_space: JobSpace, tag: str, revision: int = 0) -> list[TaggedCount]:
    """Count the jobs with a tag in each fan-out that has some.

    `revision` is one after `cancel_tag`. Without it, the counts predict a cancellation now.
    """
    keys = FamilyKeys(job_space.places)

    async def count(kv: KeyValue, read_revision: int) -> TaggedCount:
        fan_out = decode_fan_out(kv.value)
        jobs = sum([1 async for _ in _iter_tagged(job_space, fan_out, tag, read_revision)])
        if not jobs:
            is_cancelled = False
        elif revision:
            key = _key_of(job_space, fan_out, tag)
            is_cancelled = bool((await job_space.client.get(key, revision=read_revision)).kvs)
        else:
            is_cancelled = await job_space.levels.is_reached(LEVEL)
        return TaggedCount(keys.family_in(kv.key), fan_out, jobs, is_cancelled)

    read_revision = revision
    with if_permitted():
        while True:
            read_revision = read_revision or (await job_space.client.txn()).revision
            with UntilCompacted():
                kvs = _iter_fan_outs(job_space, read_revision)
                return [each async for kv in kvs if (each := await count(kv, read_revision)).jobs]
            read_revision = 0
    return []


async def drop_cancelled(
    job_space: JobSpace, family: str, fan_out: FanOut, new_jobs: Sequence[NewJob]
) -> tuple[list[NewJob], PendingTxn]:
    """Return the next jobs that a fan-out may enqueue, and what their transaction must include."""
    keys = FamilyKeys(job_space.places)
    prefix = keys.cancelled_tags(fan_out)
    kvs, revision = await read_all(job_space.client, prefix, prefix=True)
    tags = {kv.value.decode() for kv in kvs.values()}
    kept_jobs = [each for each in new_jobs if tags.isdisjoint(each.job.tags)]
    if await is_excluded(
        job_space, family, list_stoppers(fan_out.ancestors), fan_out.resumed_revision
    ):
        kept_jobs = []
    dropped_count = len(new_jobs) - len(kept_jobs) if family else 0
    stem = keys.entries(family, "cancelled") + f"{fan_out.parent}+{fan_out.token:x}+".encode()
    now = b"%d" % job_space.timer.now_unix_ms()
    entries = (ops.put(stem + b"%d" % (fan_out.waiting - n), now) for n in range(dropped_count))
    return kept_jobs, PendingTxn((unchanged_since(prefix, revision),), tuple(entries))


async def _iter_fan_outs(job_space: JobSpace, revision: int) -> AsyncIterator[KeyValue]:
    prefix = FamilyKeys(job_space.places).folder("fan-out")
    async for page in Pages(job_space.client, prefix, limit=PAGE_FAN_OUTS, revision=revision):
        for kv in page.kvs:
            yield kv


async def _iter_tagged(
    job_space: JobSpace, fan_out: FanOut, tag: str, revision: int
) -> AsyncGenerator[Job]:
    # This part of the tag is the same in JSON and in msgpack.
    text = max(_MAY_BE_ESCAPED.split(tag), key=len).encode()
    async with aclosing(iter_paged_jobs(job_space, fan_out, revision, containing=text)) as jobs:
        async for job in jobs:
            if tag in job.tags:
                yield job


def _key_of(job_space: JobSpace, fan_out: FanOut, tag: str) -> bytes:
    digest = hashlib.sha256(tag.encode()).hexdigest()
    return FamilyKeys(job_space.places).cancelled_tags(fan_out) + digest.encode()
