"""The steward's copy of the partitions that stages are waiting for, updated by one watch.

A window is read once, when a stage starts to wait. Reading it again for each finished job would
make the cost of a day quadratic in its number of partitions.
"""

from collections import Counter
from collections.abc import Callable, Collection

from attrs import define, field

from coord.process.event_log import EventLog
from coord.protocol.model import Event, EventKind
from coord.recipes.parts.interfaces import KeyStore, next_batch
from coord.recipes.parts.timer import Timer
from coord.workers.gates.partition_reads import read_tally
from coord.workers.gates.partition_retention import expire_oldest
from coord.workers.gates.partitions import PartitionTally, Window
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.jobs.run_info import local_time
from coord.workers.steward.chore import Tenure

RECORDS_PER_RETENTION_CHECK = 1_000

log = EventLog("workers")


@define
class _WatchedTally:
    """A tally, and the events that arrive while its first read is in progress."""

    tally: PartitionTally
    read_revision: int = 0
    pending: list[Event] = field(factory=list)

    def apply(self, event: Event) -> None:
        """Apply an event that is newer than the initial read, or buffer it during that read."""
        if not self.read_revision:
            self.pending.append(event)
        elif event.kv.mod_revision > self.read_revision:
            self.tally.revision = event.kv.mod_revision
            if event.kind is EventKind.DELETE:
                self.tally.update(deleted=[event.kv])
            else:
                self.tally.update([event.kv])


class PartitionCache:
    """The tallies of all waiting stages. Run `follow` as a task."""

    def __init__(self, client: KeyStore, places: Places, wake: Callable[[str], None]) -> None:
        """Take a `wake` callback, which gets each pipeline ID whose partitions change."""
        self._client = client
        self._places = places
        self._wake = wake
        self._pipelines: dict[str, dict[tuple[str, PartitionKeys, Window], _WatchedTally]] = {}

    async def tally(
        self, pipeline: str, stage: str, keys: PartitionKeys, window: Window
    ) -> PartitionTally:
        """Return the partitions that a stage waits for. Only the first call reads them."""
        tallies = self._pipelines.setdefault(pipeline, {})
        watched_tally = tallies.get((stage, keys, window))
        if watched_tally is None or not watched_tally.read_revision:
            # Register before reading. A job may finish while the read is in flight, and its event
            # must be buffered and then applied to the result.
            watched_tally = _WatchedTally(PartitionTally(keys, window))
            tallies[stage, keys, window] = watched_tally
            watched_tally.tally = await read_tally(self._client, keys, window)
            watched_tally.read_revision = watched_tally.tally.revision
            for event in watched_tally.pending:
                watched_tally.apply(event)
            watched_tally.pending.clear()
        return watched_tally.tally

    def keep_only(self, pipeline: str, stages: Collection[str]) -> None:
        """Drop the tallies of a pipeline, except those of the stages that are still waiting."""
        tallies = self._pipelines.pop(pipeline, {})
        kept_tallies = {
            key: watched_tally for key, watched_tally in tallies.items() if key[0] in stages
        }
        if kept_tallies:
            self._pipelines[pipeline] = kept_tallies

    async def follow(self, tenure: Tenure, timer: Timer, revision: int) -> None:
        """Apply the changes after a revision and enforce the retention limit, until cancelled.

        Raises:
            Refused: COMPACTED; start again with a new cache.
            NotLeader: this process is no longer the steward.
        """
        prefix = self._places.partitions
        writes: Counter[bytes] = Counter()
        async with self._client.watch(prefix, prefix=True, start_revision=revision + 1) as watch:
            while True:
                queues_to_check = set()
                for event in (await next_batch(watch)).events:
                    self._apply(event)
                    queue = event.kv.key.removeprefix(prefix).partition(b"/")[0]
                    # A leased key is a temporary declaration, not a record.
                    if event.kind is EventKind.PUT and not event.kv.lease:
                        if writes[queue] % RECORDS_PER_RETENTION_CHECK == 0:
                            queues_to_check.add(queue)
                        writes[queue] += 1
                for queue in sorted(queues_to_check):
                    today = local_time(timer.now_unix_ms(), "UTC").date()
                    await expire_oldest(tenure, PartitionKeys(prefix + queue + b"/"), today)

    def _apply(self, event: Event) -> None:
        """Apply an event to the tallies that cover its key, and wake their pipelines."""
        for pipeline, tallies in self._pipelines.items():
            for (_, keys, _), watched_tally in tallies.items():
                if watched_tally.tally.covers(event.kv.key):
                    watched_tally.apply(event)
                    self._wake(pipeline)
                elif event.kv.key == keys.expired:
                    self._wake(pipeline)
