"""Finds the descendants that a cancellation stops or spares.

Previews and answers get their counts from here, in Python, the commands, HTTP and the console.
"""

import sys
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import chain, compress

import msgspec

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import UntilCompacted
from coord.recipes.parts.paging import read_each
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.index import EntryKind, FamilyKeys, Stops
from coord.workers.jobs.families.members import iter_members, read_fan_outs
from coord.workers.jobs.families.membership import CHILDREN, job_family
from coord.workers.jobs.fields.lineage import Ancestors, Branch, without_shared_mark
from coord.workers.jobs.fields.owners import ANYONE, owners_in
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.cancellation import find_branch_to_stop
from coord.workers.jobs.operations.fan_out_tags import TaggedCount
from coord.workers.jobs.operations.shared_spawns import is_spared
from coord.workers.jobs.queries.descendants import find_branch
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted

COUNTED_MAX = 20_000  # descendants, so that a preview or an answer arrives within seconds


class Reach(msgspec.Struct):
    """What a cancellation affects besides the jobs that it selects.

    Attributes:
        descendants: the unfinished descendants that it stops.
        permanent: how many of those cannot be continued, such as children of durable functions.
        spared: the jobs that it names, but that can still run.
        dead: the dead jobs that it excludes from retries.
        rows: the rows of an outbox that it cancels.
        paged: how many of the descendants and spared jobs are tagged jobs of other fan-outs, or
            were only kept for a continuation.
        is_partial: whether there may be more, because counting has ended early or was not allowed.
    """

    descendants: int = 0
    permanent: int = 0
    spared: int = 0
    dead: int = 0
    rows: int = 0
    paged: int = 0
    is_partial: bool = False


class Descendants:
    """The descendants of some jobs that are cancelled.

    Args:
        job_space: the space.
        jobs: the cancelled jobs. Those that have started no others are ignored.
        now: as for `cancel`.
        by_tag: whether a tag has selected them. Then only the jobs that others need are spared.
    """

    def __init__(
        self,
        job_space: JobSpace,
        jobs: Iterable[JobStatus],
        *,
        now: bool = False,
        by_tag: bool = False,
    ) -> None:
        self._job_space = job_space
        self._keys = FamilyKeys(job_space.places)
        self._now = now
        self._by_tag = by_tag
        self._parents = defaultdict[str, list[JobStatus]](list)
        self._named: dict[bytes, KeyValue] = {}
        for status in jobs:
            if branch := find_branch(status):
                self._parents[branch.family].append(status)
                self._named |= self._as_stop(branch)

    async def count(
        self, is_selected: Callable[[JobStatus], bool], revision: int = 0, limit: int = sys.maxsize
    ) -> Reach:
        """Count the unfinished descendants that are not selected themselves.

        Args:
            is_selected: tells whether the caller counts a job.
            revision: the revision to count at, unless it was compacted; 0 for now.
            limit: about how many jobs to read at most.
        """
        if not self._parents:
            return Reach()
        with if_permitted():
            while True:
                revision = revision or (await self._job_space.client.txn()).revision
                with UntilCompacted():
                    return await self._count(is_selected, revision, limit)
                revision = 0
        return Reach(is_partial=True)

    def add_paged(self, reach: Reach, counts: Iterable[TaggedCount]) -> None:
        """Add the tagged jobs that wait in fan-outs to the result of `count`, each only once."""
        for family, fan_out, jobs, is_cancelled in counts:
            reach.permanent += jobs if is_cancelled else 0
            if fan_out.find_stop(self._keys, family, self._named):
                continue
            reach.paged += jobs
            if self._is_named(family, fan_out.ancestors):
                reach.spared -= jobs
            if is_cancelled:
                reach.descendants += jobs
            else:
                reach.spared += jobs

    async def find_dead(self) -> list[JobStatus]:
        """Return the dead descendants; none if the user's role may not see families."""
        return await self._find_now(("", CHILDREN), "dead")

    async def find_spawned(self) -> list[JobStatus]:
        """Return the unfinished descendants that are not children of durable functions."""
        return await self._find_now(("",), "open")

    async def find_children_to_cancel(self) -> list[JobStatus]:
        """Return the unfinished children of durable functions, unless other callers need them."""
        children = [*filter(self._is_reached_by_tag, await self._find_now((CHILDREN,), "open"))]
        are_shared = await with_each(children, self._is_shared_child)
        return [child for child, shared in zip(children, are_shared, strict=True) if not shared]

    async def find_working_roots(self) -> list[JobId]:
        """Return the jobs that have begun a family, in which spawned jobs are unfinished."""
        families: list[str] = []
        with if_permitted():
            families += await self._select_families(0, kind="open") + await self._select_families(0)
        return [
            status.id
            for family in sorted({*families})
            for status in self._parents[family]
            if family == job_family(status.id)
        ]

    async def _find_now(self, marks: Sequence[str], kind: EntryKind) -> list[JobStatus]:
        with if_permitted():
            while self._parents:
                revision = (await self._job_space.client.txn()).revision
                with UntilCompacted():
                    return [
                        status
                        for mark in marks
                        for family in await self._select_families(revision, mark, kind)
                        async for page in self._iter_named(family, mark, kind, revision)
                        for status in page
                    ]
        return []

    async def _count(
        self, is_selected: Callable[[JobStatus], bool], revision: int, limit: int
    ) -> Reach:
        reach = Reach()
        stops = await self._find_stops()
        spared_ids: list[str] = []
        children_by_parent = defaultdict[str, list[str]](list)  # that their parents would cancel

        async def count_members(mark: str, family: str) -> None:
            async for page in self._iter_named(family, mark, "open", revision):
                if reach.descendants + reach.spared >= limit:
                    reach.is_partial = True
                    return
                members = [status for status in page if not is_selected(status)]
                verdicts = await with_each(members, partial(self._is_stopped, stops, revision))
                stopped = [*compress(members, verdicts)]
                reach.descendants += len(stopped)
                is_final = mark or (self._by_tag and self._keys.stop(family) not in self._named)
                reach.permanent += sum(
                    bool(is_final or (it.job and it.job.is_durable)) for it in stopped
                )
                reach.spared += len(members) - len(stopped)
                for status, is_stopped in zip(members, verdicts, strict=True):
                    assert status.job is not None
                    first_id = status.job.first_id or status.id
                    if not is_stopped:
                        spared_ids.append(first_id)
                    elif mark and not self._is_reached_by_tag(status):
                        for parent_id in status.job._lineage.ancestors[-1:]:
                            children_by_parent[parent_id].append(first_id)

        for mark in ("", CHILDREN):
            families = await self._select_families(revision, mark, "open")
            await with_each(families, partial(count_members, mark))
        count_fan_outs = partial(self._count_fan_outs, reach, stops, revision)
        await with_each(await self._select_families(revision), count_fan_outs)
        indirect_count = _count_below(spared_ids, children_by_parent)
        reach.descendants -= indirect_count
        reach.permanent -= indirect_count
        reach.spared += indirect_count
        return reach

    async def _count_fan_outs(self, reach: Reach, stops: Stops, revision: int, family: str) -> None:
        for fan_out in await read_fan_outs(self._job_space, family, revision):
            if fan_out.find_stop(self._keys, family, stops):
                reach.descendants += fan_out.waiting
            elif self._is_named(family, fan_out.ancestors):
                reach.spared += fan_out.waiting

    async def _select_families(
        self, revision: int, mark: str = "", kind: EntryKind | None = None
    ) -> list[str]:
        """Return the families with entries of a kind, or with fan-outs. Most have neither."""
        keys = self._keys
        prefixes = (
            keys.entries(mark + family, kind) if kind else keys.fan_outs(family)
            for family in self._parents
        )
        reads = [
            ops.get(prefix, prefix=True, limit=1, keys_only=True, revision=revision)
            for prefix in prefixes
        ]
        replies = await read_each(self._job_space.client, reads)
        return [family for family, reply in zip(self._parents, replies, strict=True) if reply.kvs]

    async def _iter_named(
        self, family: str, mark: str, kind: EntryKind, revision: int
    ) -> AsyncIterator[list[JobStatus]]:
        """Yield pages of the descendants in a family, or with CHILDREN among its children."""
        async for page in iter_members(self._job_space, mark + family, kind, revision):
            yield [
                JobStatus(*member)
                for member in page
                if self._is_named(family, member.job._lineage.ancestors)
            ]

    def _is_named(self, family: str, ancestors: Ancestors) -> bool:
        """Tell whether a member descends from a cancelled job, even through a shared one."""
        return bool(self._keys.find_stop(self._named, family, without_shared_mark(ancestors), 0))

    def _is_reached_by_tag(self, child: JobStatus) -> bool:
        """Tell whether a tag names a child, and no job between them works for other callers."""
        assert child.job is not None
        family = child.job._spawned_in.removeprefix(CHILDREN)
        ancestors = child.job._lineage.ancestors
        return self._by_tag and bool(self._keys.find_stop(self._named, family, ancestors, 0))

    async def _find_stops(self) -> Stops:
        """Return the stops that the cancellation writes."""
        if self._by_tag:
            return self._named
        stops: dict[bytes, KeyValue] = {}
        for status in chain.from_iterable(self._parents.values()):
            if branch := await find_branch_to_stop(self._job_space, status, now=self._now):
                stops |= self._as_stop(branch)
        return stops

    async def _is_stopped(self, stops: Stops, revision: int, status: JobStatus) -> bool:
        job = status.job
        assert job is not None
        if not job._spawned_in.startswith(CHILDREN):
            if (stop := self._keys.find_stop_of(stops, job)) is None:
                return False
            return not await is_spared(self._job_space, status.id, job, stop, stops, revision)
        if await self._is_shared_child(status, revision):
            return False
        if self._is_reached_by_tag(status):
            return True
        return not self._now and await self._has_waiting_parent(status, revision)

    async def _has_waiting_parent(self, child: JobStatus, revision: int) -> bool:
        """Tell whether a durable function still waits for a child, and would thus cancel it."""
        if child.job is None or not child.job.has_parent:
            return False
        entry = self._job_space.places.group_open(child.job.group) + child.id.encode()
        return bool((await self._job_space.client.get(entry, revision=revision)).kvs)

    async def _is_shared_child(self, child: JobStatus, revision: int = 0) -> bool:
        """Tell whether another caller has joined the child of a durable function."""
        if child.job is None or not child.job.unique:
            return False
        key = self._job_space.places.unique(child.job.unique) + child.id.encode()
        entries = (await self._job_space.client.get(key, revision=revision)).kvs
        return any(len(owners := owners_in(kv.value)) != 1 or ANYONE in owners for kv in entries)

    def _as_stop(self, branch: Branch) -> dict[bytes, KeyValue]:
        """Return the stop of a branch as if it were written after everything else."""
        key = self._keys.stop_of(branch)
        return {key: KeyValue(key, b"", sys.maxsize, sys.maxsize, 1)}


def _count_below(spared_ids: Iterable[str], children_by_parent: Mapping[str, list[str]]) -> int:
    """Count the children, at any depth, of functions that continue and thus cancel none."""
    count = 0
    while spared_ids := [*children_by_parent.get(job_id, ()) for job_id in spared_ids]:
        count += len(spared_ids)
    return count
