"""A circuit breaker for jobs that multiply: it pauses their queue far above a quota.

A quota never refuses a spawned job, because its parent has already run. That is safe for a fan-out,
which ends by itself, but not for recursion. A pause loses no job and repeats none.

The queue is paused if a job spawns several jobs together, and the queues of its descendants hold
more than twice what a quota allows.

- Jobs that workers have already claimed still run and spawn jobs, so the final usage is more than
  twice the quota.
- A spawned job whose unique key is taken appears in the usage briefly, but does not cause a pause.
- A worker treats a function as recursive after it has seen the function spawn itself, directly or
  through other functions on the same worker. If the cycle crosses separate worker pools, only the
  memory alarm stops it.
- All child jobs that a durable function enqueues before it is suspended count as spawned together.
- Jobs added to a later pipeline stage are not in a queue yet. They can cause a pause under the
  quota `space`, but do not appear in its usage.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from coord.errors import MaybeDone, Unavailable
from coord.process.event_log import EventLog
from coord.recipes.mirror import read_all
from coord.workers.child_protocol import Spawned
from coord.workers.flows.recorder import Held
from coord.workers.jobs.admission.quota_guard import DUTY_PARTS, FRESH_MS
from coord.workers.jobs.admission.quota_usage import measure_prefixes, measure_queue, read_quotas
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.families.index import FamilyKeys, FanOut, decode_fan_out
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.job import decode_job
from coord.workers.jobs.queries.queues import PAUSE
from coord.workers.jobs.quota import SPACE, Quota, QuotaView, Usage, quotas_over
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.keys import KEYED_PAGES
from coord.workers.pipelines.spawns import fed_pages

SHARE_MAX = 2  # of a quota; producers may fill it, and the jobs that they add need room to spawn
EDGES_MAX = 10_000  # with a queue per tenant there can be more; those in use are soon learned again

log = EventLog("workers")


class _Kind(NamedTuple):
    queue: str
    function: str


class RunawayGuard:
    """Learns which functions are recursive from the jobs that one worker runs."""

    def __init__(self, store: JobStore) -> None:
        self._store = store
        self._spawns: defaultdict[_Kind, set[_Kind]] = defaultdict(set)
        self._edges = 0
        self._unchecked: dict[_Kind, set[bytes]] = {}
        """The functions that added several jobs since the last check, with the pages they feed."""
        self._added = asyncio.Event()

    def add(self, parent: Held, spawned: Sequence[Spawned]) -> None:
        """Note the jobs that a job has spawned."""
        children = {
            _Kind(child.queue, job.name) for child in spawned if (job := decode_job(child.value))
        }
        self._record_spawns(parent, children, len(spawned))

    def add_fan_out(self, parent: Held, fan_out: FanOut) -> None:
        """Note the jobs that a job has spawned in pages."""
        functions = fan_out.functions
        children = {_Kind(queue, name) for queue in functions for name in functions[queue]}
        self._record_spawns(parent, children, fan_out.waiting)

    def add_children(self, parent: Held, children: Iterable[NewJob]) -> None:
        """Note the children that a durable function has enqueued."""
        self._record_spawns(parent, {_Kind(child.queue, child.job.name) for child in children}, 0)

    def _record_spawns(self, parent: Held, children: set[_Kind], spawned_count: int) -> None:
        """Record which functions a job enqueued; request a check if it added several jobs."""
        kind = _Kind(parent.id.queue, parent.job.name)
        if self._edges > EDGES_MAX:
            self._spawns = defaultdict(set)
            self._edges = 0
        self._edges += len(children - self._spawns[kind])
        self._spawns[kind] |= children
        if spawned_count + (parent.flow.enqueued if parent.flow else 0) > 1:
            self._unchecked.setdefault(kind, set()).update(
                fed_pages(self._store.places, parent.job)
            )
            self._added.set()

    def _find_descendants(self, kind: _Kind) -> set[_Kind]:
        """Return all functions that `kind` is known to enqueue, directly or indirectly."""
        descendants: set[_Kind] = set()
        frontier = self._spawns[kind]
        while frontier:
            descendants |= frontier
            frontier = {*self._spawns.get(parent, ()) for parent in frontier} - descendants
        return descendants

    async def run(self) -> None:
        """Measure the quotas that recursive jobs add to, until cancelled."""
        timer = self._store.job_space.timer
        with suppress(Unavailable):  # a role without the quotas fails now, not at some later spawn
            if await user_of(self._store.client):
                await read_quotas(self._store.client, self._store.places)
        while True:
            await self._added.wait()
            self._added.clear()
            unchecked = self._unchecked
            self._unchecked = {}
            began_ms = timer.now_unix_ms()
            pause_ms = FRESH_MS
            try:
                if await self._check(unchecked):
                    pause_ms = DUTY_PARTS * (timer.now_unix_ms() - began_ms)
            except (Unavailable, MaybeDone) as error:  # the next spawn causes another check
                log.warning("cannot check spawned jobs against quotas", error=str(error))
            await timer.until(began_ms + pause_ms)

    async def _check(self, kinds: Mapping[_Kind, set[bytes]]) -> bool:
        """Pause the queues of recursive functions far over a quota; return if any quota exists."""
        client = self._store.client
        places = self._store.places
        quotas, _ = await read_quotas(client, places)
        usage_cache: dict[tuple[str, str], Usage] = {}
        for kind in sorted(kinds) if quotas else ():
            if kind not in (descendants := self._find_descendants(kind)):
                continue
            # Only the queues that it feeds: the backlog of others is no reason to stop it.
            usage_by_quota: defaultdict[str, Usage] = defaultdict(Usage)
            for queue in sorted({descendant.queue for descendant in descendants}):
                for name in quotas_over(queue, quotas):
                    if (queue, name) not in usage_cache:
                        usage_cache[queue, name] = await measure_queue(
                            client, places, queue, quotas[name], with_pending=False
                        )
                    usage_by_quota[name] += usage_cache[queue, name]
            for fan_out in await self._read_fan_outs():
                if kind.function in fan_out.functions.get(kind.queue, ()):
                    for name in quotas_over(kind.queue, quotas):
                        usage_by_quota[name] += Usage(fan_out.waiting)
            for pages in sorted(kinds[kind]) if SPACE in quotas else ():
                usage_by_quota[SPACE] += await self._read_stage_usage(pages, quotas[SPACE])
            for name, usage in usage_by_quota.items():
                if usage.share_of(quotas[name]) > SHARE_MAX:
                    await self._pause(
                        kind, QuotaView(name, quotas[name], usage.jobs, usage.size_bytes)
                    )
        return bool(quotas)

    async def _read_fan_outs(self) -> list[FanOut]:
        """Return the fan-outs. Their jobs wait for room in a quota, but take memory meanwhile."""
        prefix = FamilyKeys(self._store.places).folder("fan-out")
        kvs, _ = await read_all(self._store.client, prefix, prefix=True)
        return [decode_fan_out(kv.value) for kv in kvs.values()]

    async def _read_stage_usage(self, pages: bytes, quota: Quota) -> Usage:
        """Return the usage of the jobs that wait for a stage; they are in no queue yet."""
        prefixes = (pages + b"s", pages + KEYED_PAGES)
        added, keyed = await measure_prefixes(self._store.client, prefixes, quota)
        return added + Usage(0, keyed.size_bytes)  # a job with a key has an entry in both

    async def _pause(self, kind: _Kind, view: QuotaView) -> None:
        """Pause the function's queue and log why, unless it is already paused."""
        store = self._store
        if not (await store.client.get(store.places.queue(kind.queue).shut + PAUSE)).kvs:
            reason = (
                f"the recursive job {kind.function} has overrun quota {view.name} "
                f"(the queues and stages that it adds to then held {view}); "
                f"raise the quota, then: coord queue resume {kind.queue}"
            )
            await store.pause(kind.queue, reason)
            log.error("queue paused", queue=kind.queue, reason=reason)
