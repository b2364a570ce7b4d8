"""Finds the jobs without a partition for which a run's `Drained` waits.

Such a job may be input of any run. The jobs of pipelines do not count, because a stage would
otherwise wait for its own pipeline. Neither does a job that has stepped aside.

A job that was enqueued after the run's scheduled time counts only once its delay has passed.
Otherwise a job that enqueues its own repetition would keep the gate closed permanently.
"""

from functools import partial
from typing import NamedTuple

from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import Pages
from coord.workers.gates.condition_reads import counted_prefixes
from coord.workers.gates.conditions import Drained
from coord.workers.jobs.job import JobId, decode_job, enqueued_revision
from coord.workers.jobs.keys import Places

FIRST_PAGE_JOBS = 16
PAGE_JOBS = 512
RECHECK_MS_MIN = 1_000
RECHECK_MS_MAX = 60_000


class UnpartitionedJob(NamedTuple):
    """An unfinished job without a partition."""

    id: JobId
    created_unix_ms: int

    def recheck_unix_ms(self, now_unix_ms: int) -> int:
        """Return when to look again. A watch reports its end only if the queue is then idle."""
        pause_ms = (now_unix_ms - self.created_unix_ms) // 10
        return now_unix_ms + min(max(pause_ms, RECHECK_MS_MIN), RECHECK_MS_MAX)


class UnpartitionedJobs:
    """Searches queues, and remembers the last job that it found in each."""

    def __init__(self, client: KeyStore, places: Places) -> None:
        self._client = client
        self._places = places
        self._last_keys: dict[str, bytes] = {}

    async def find(
        self, queue: str, after_revision: int, due_unix_ms: int
    ) -> UnpartitionedJob | None:
        """Return an unfinished job that a run waits for; None if there is none.

        Args:
            queue: the queue to search.
            after_revision: jobs that were enqueued up to this revision do not count.
            due_unix_ms: the scheduled time of the run.

        Raises:
            Compacted: the search took too long; repeat it.
        """
        judge = partial(self._judge, queue, after_revision, due_unix_ms)
        # While the same job waits, a long backlog of other days is not read again.
        last_key = self._last_keys.pop(queue, self._places.queue(queue).prefix)
        reply = await self._client.get(last_key)
        if (kv := only(reply)) and (job := await judge(kv)):
            return job
        for prefix in counted_prefixes(self._places, Drained(queue)):
            async for page in Pages(
                self._client, prefix, limit=FIRST_PAGE_JOBS, most=PAGE_JOBS, revision=reply.revision
            ):
                for kv in page.kvs:
                    if job := await judge(kv):
                        return job
        return None

    async def _judge(
        self, queue: str, after_revision: int, due_unix_ms: int, kv: KeyValue
    ) -> UnpartitionedJob | None:
        """Return the job under a key if it counts, and remember that key."""
        job = decode_job(kv.value)
        item = kv.key.rpartition(b"/")[2]
        if job is None or job.partition or job.is_staged:
            return None
        if enqueued_revision(item) <= after_revision:
            return None
        is_delayed = kv.key.startswith(self._places.queue(queue).later) and not job.started_unix_ms
        if is_delayed and job.created_unix_ms >= due_unix_ms:
            return None
        aside = only(await self._client.get(self._places.aside(queue) + item))
        if aside and aside.mod_revision == kv.mod_revision:
            return None
        self._last_keys[queue] = kv.key
        return UnpartitionedJob(JobId(queue, item.decode()), job.created_unix_ms)
