"""Watches a worker's queues for jobs that its ordinary claim does not cover.

Keys under a queue's `wanted/` prefix announce "left" jobs: jobs that only some workers can run, or
that may pass the queue's closed gate. `LeftJobs` claims these jobs. With the key `wanted` itself,
the steward asks whether any worker has room for the queue's jobs under limits. A named queue costs
one watch, and all queues of a pattern share one.
"""

import asyncio
from collections.abc import Callable

from coord.client.concurrency.tasks import join
from coord.client.retrying import keep_running, pause_before_retry
from coord.errors import MaybeDone, Unavailable
from coord.process.event_log import EventLog
from coord.recipes.errors import session_ends
from coord.recipes.parts.interfaces import KeptLease, KeyStore, UntilCompacted, next_batch
from coord.workers.jobs.queries.queue_patterns import (
    is_pattern,
    prefix_of,
    queue_of_key,
    queues_with,
)
from coord.workers.worker.claiming.unrunnable_jobs import LeftJobs, Take
from coord.workers.worker.outage_log import warn
from coord.workers.worker.settings import WorkerSettings

_WANTED = b"wanted"

log = EventLog("workers")


class Announcements:
    """The announcements for one worker in one session.

    Attributes:
        left: the queues whose left jobs are being claimed.
        unread: the names and patterns whose announcements are not known yet, in order.
    """

    def __init__(
        self,
        client: KeyStore,
        session: KeptLease,
        settings: WorkerSettings,
        make_left: Callable[[str], LeftJobs],
        take: Take,
        on_news: Callable[[], None],
    ) -> None:
        """Prepare; `on_news` is called when `unread` has shrunk, or a queue asks for room."""
        self.left: dict[str, LeftJobs] = {}
        self.unread = dict.fromkeys(settings.queues)
        self._on_news = on_news
        self._client = client
        self._session = session
        self._settings = settings
        self._places = settings.places
        self._make_left = make_left
        self._take = take
        self._announced_revisions: dict[
            str, int
        ] = {}  # the revision of each queue's last announcement
        self._stalled_queues: dict[str, None] = {}
        self._group: asyncio.TaskGroup | None = None

    async def run(self) -> None:
        """Watch all queues until cancelled, then wait for the claims that are in flight.

        Raises:
            SessionLost: the session ended.
        """
        try:
            async with asyncio.TaskGroup() as self._group:
                for queue_pattern in self._settings.queues:
                    self._group.create_task(self._follow(queue_pattern))
        finally:
            self._group = None
            for left_jobs in list(self.left.values()):
                await left_jobs.quiet()

    def add_queues(self, settings: WorkerSettings) -> None:
        """Also watch the queues that these settings add."""
        added = [queue for queue in settings.queues if queue not in self._settings.queues]
        self._settings = settings
        self.unread.update(dict.fromkeys(added))
        if self._group is not None:
            for queue in added:
                join(self._group, self._follow(queue))

    def _mark_stalled(self, queue: str) -> None:
        """Record that the steward admits no jobs of `queue` until a worker reports room."""
        if self._settings.serves(queue):
            self._stalled_queues[queue] = None
            self._on_news()

    def on_room(self, is_next: Callable[[str], bool] | None) -> None:
        """Wake the claimers of left jobs, and report room to the steward for stalled queues.

        `is_next` returns whether the worker would claim a job of a queue now. It is None if the
        worker has no room.
        """
        for left_jobs in self.left.values():
            left_jobs.has_room.set()
        if self._stalled_queues and is_next is not None and self._group is not None:
            for queue in list(filter(is_next, self._stalled_queues)):
                del self._stalled_queues[queue]
                join(self._group, self._report_room(queue))

    async def _report_room(self, queue: str) -> None:
        """Write the key that tells the steward that this worker has room for `queue`."""
        try:
            with session_ends(self._session):
                await self._client.put(
                    self._places.queue(queue).idle_flag, lease=self._session.lease
                )
        except (Unavailable, MaybeDone) as error:
            log.warning("cannot request jobs", worker=self._settings.name, error=str(error))
            await pause_before_retry(error)
            self._mark_stalled(queue)

    async def _follow(self, queue_pattern: str) -> None:
        """Watch one queue name or pattern, starting again after errors and compaction."""

        async def follow() -> None:
            with UntilCompacted():
                await self._read_and_watch(queue_pattern)

        await keep_running(follow, warn("cannot watch a queue", worker=self._settings.name))

    async def _read_and_watch(self, queue_pattern: str) -> None:
        """Handle the current announcements of a queue name or pattern, and then new ones."""
        client = self._client
        prefix = prefix_of(self._places, queue_pattern)
        start_revision = (await client.get(prefix)).revision + 1
        if is_pattern(queue_pattern):
            watch_context = client.watch(
                prefix,
                prefix=True,
                start_revision=start_revision,
                no_delete=True,
                subfolder=_WANTED,
            )
        else:
            watch_context = client.watch(
                prefix + _WANTED, prefix=True, start_revision=start_revision, no_delete=True
            )
        # The watch starts before the read, so that no announcement falls between the two.
        async with watch_context as watch:
            for queue in await queues_with(client, self._places, (queue_pattern,), (_WANTED,)):
                self._on_left(queue, 0)
                if (await client.get(self._places.queue(queue).wanted_flag)).kvs:
                    self._mark_stalled(queue)
            self.unread.pop(queue_pattern, None)
            self._on_news()
            while True:
                for kv in (event.kv for event in (await next_batch(watch)).events):
                    if (changed_queue := queue_of_key(self._places, kv.key, (_WANTED,))) is None:
                        continue
                    if kv.key == self._places.queue(changed_queue).wanted_flag:
                        self._mark_stalled(changed_queue)
                    else:
                        self._on_left(changed_queue, kv.mod_revision)

    def _on_left(self, queue: str, revision: int) -> None:
        """Record an announcement, and start claiming the queue's left jobs if necessary."""
        if not self._settings.serves(queue):
            return
        self._announced_revisions[queue] = max(revision, self._announced_revisions.get(queue, 0))
        if queue not in self.left and self._group is not None:
            self.left[queue] = self._make_left(queue)
            join(self._group, self._claim_left(queue))

    async def _claim_left(self, queue: str) -> None:
        """Claim the left jobs of a queue, until it has no announcement any more."""
        while True:
            left_jobs = self.left[queue]
            await left_jobs.follow(self._take, since=self._announced_revisions[queue])
            await left_jobs.quiet()
            # An announcement that arrived during `quiet` started no task, so check again.
            if left_jobs.is_idle_since(self._announced_revisions[queue]):
                break
            self.left[queue] = self._make_left(queue)
        del self.left[queue], self._announced_revisions[queue]
