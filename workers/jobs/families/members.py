"""Reads the members of a family as they were at one revision, so that none is missed or repeated.

All functions raise Refused if that revision was compacted.
"""

from collections.abc import AsyncIterator, Sequence
from typing import NamedTuple

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.parts.paging import Pages, read_each
from coord.workers.jobs.families.counts import Space
from coord.workers.jobs.families.index import (
    EntryKind,
    FamilyKeys,
    FanOut,
    decode_fan_out,
    job_id_in,
)
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.states import State

PAGE_ENTRIES = 512
_WAITING = (State.READY, State.LATER, State.PARKED)


class Member(NamedTuple):
    """A job of a family. The state of one that the index keeps for a continuation is CANCELLED."""

    id: JobId
    state: State
    kv: KeyValue
    job: Job


async def iter_members(
    space: Space, family: str, kind: EntryKind, revision: int
) -> AsyncIterator[list[Member]]:
    """Yield pages of the jobs that have an "open", "dead", "stopped" or "failed" entry."""
    prefix = FamilyKeys(space.places).entries(family, kind)
    async for page in Pages(space.client, prefix, limit=PAGE_ENTRIES, revision=revision):
        job_ids = [*map(job_id_in, page.kvs)]
        if kind == "open":
            found = await _read_unfinished(space, job_ids, revision)
        elif kind == "dead":
            found = await _read_in_state(space, job_ids, State.DEAD, revision)
        else:
            found = {job_id_in(kv): (State.CANCELLED, kv) for kv in page.kvs}
        yield [
            Member(job_id, state, kv, job)
            for job_id, (state, kv) in found.items()
            if (job := decode_job(kv.value))
        ]


async def read_fan_outs(space: Space, family: str, revision: int) -> list[FanOut]:
    """Return the fan-outs of a family."""
    prefix = FamilyKeys(space.places).fan_outs(family)
    pages = Pages(space.client, prefix, limit=PAGE_ENTRIES, revision=revision)
    return [decode_fan_out(kv.value) async for page in pages for kv in page.kvs]


async def has_joined_unfinished(space: Space, family: str, revision: int = 0) -> bool:
    """Tell whether a family may share an unfinished member of another one through a unique key."""
    keys = FamilyKeys(space.places)
    prefix = keys.joined(family)
    async for page in Pages(space.client, prefix, limit=PAGE_ENTRIES, revision=revision):
        prefixes = (keys.entries(kv.key.removeprefix(prefix).decode(), "open") for kv in page.kvs)
        reads = [ops.get(each, prefix=True, limit=1, revision=revision) for each in prefixes]
        if any(reply.kvs for reply in await read_each(space.client, reads)):
            return True
    return False


async def _read_unfinished(
    space: Space, job_ids: Sequence[JobId], revision: int
) -> dict[JobId, tuple[State, KeyValue]]:
    found: dict[JobId, tuple[State, KeyValue]] = {}
    for state in _WAITING:
        remaining_ids = [job_id for job_id in job_ids if job_id not in found]
        found |= await _read_in_state(space, remaining_ids, state, revision)
    missing_ids = {*job_ids} - found.keys()
    for queue in sorted({job_id.queue for job_id in missing_ids}):
        held = space.places.queue(queue).held
        async for page in Pages(space.client, held, limit=PAGE_ENTRIES, revision=revision):
            for kv in page.kvs:
                if (job_id := JobId(queue, kv.key.rpartition(b"/")[2].decode())) in missing_ids:
                    found[job_id] = State.RUNNING, kv
    return found


async def _read_in_state(
    space: Space, job_ids: Sequence[JobId], state: State, revision: int
) -> dict[JobId, tuple[State, KeyValue]]:
    folder = f"{state.value}/".encode()
    keys = (space.places.queue(each.queue).prefix + folder + each.item.encode() for each in job_ids)
    replies = await read_each(space.client, [ops.get(key, revision=revision) for key in keys])
    return {
        job_id: (state, kv)
        for job_id, reply in zip(job_ids, replies, strict=True)
        for kv in reply.kvs
    }
