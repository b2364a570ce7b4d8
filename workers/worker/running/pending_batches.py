"""Which claimed jobs share a call of a batch function, and when that call starts. No I/O.

A job's wait counts from when it was enqueued or due, so time in the store is not spent again in a
worker. In a backlog, every job has thus waited long enough when it is claimed. A call still takes
what the queue has for it, and starts with less than its size only when no more jobs are coming.

Each worker collects jobs that have the same function, queue, and soft and hard time limits. A
running call uses one worker slot. Jobs that are waiting for a call use no slot. The call starts as
soon as one of these conditions is true:

- The batch has `size` jobs, or its jobs total 16 MiB.
- One of its jobs has waited for `wait`, and the queue has no more jobs.
- The worker has held one of the jobs for `wait` (at least 100 ms). If the job has an expiry or a
  total time limit, the worker holds it for at most half of its remaining time.
- The batch has as many jobs as a limit allows at a time (see below).
- One of its jobs has waited for `wait`, and a long job of another function would take the last free
  slot.
- Another job needs the batch's slot of `--queue-slots`.
- The worker is collecting more than 64 batches, or more than 64 MiB of jobs in total. The oldest
  batches then start.

Limits count jobs, not calls. With a concurrency of 10 or a burst of 10, a call has at most 10 jobs.
Some limits apply to only some of the function's jobs, such as a limit per tenant. Such a limit
starts the call early only if more jobs were already waiting for the limit.

While a rate limit is delaying jobs, the worker waits until the rate allows a full batch, but no
longer than `wait`. While a fair limit is delaying jobs, it waits a moment for their admission.
"""

from collections.abc import Callable

import msgspec

from coord.workers.jobs.fleet.functions import Batching
from coord.workers.jobs.job import Job
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.running.isolation import runs_alone

CALL_BYTES_MAX = 16 * 1024 * 1024  # of stored jobs; a call that reaches it starts
OPEN_MAX = 64  # pending batches of a worker; beyond that, the oldest start early
OPEN_BYTES_MAX = 64 * 1024 * 1024  # of their stored jobs; likewise
CLAIMING_MS = 100  # the minimum time that a call has to claim its jobs, however short its wait

Key = tuple[str, str, int, int]
"""What the jobs of a call share: queue, function, soft limit, hard limit."""


class PendingBatch(msgspec.Struct, eq=False):
    """The jobs that wait for one call.

    Attributes:
        opened_unix_ms: when it got its first job.
        due_unix_ms: from then on, it starts as soon as no more jobs are coming.
        latest_unix_ms: then it starts in any case.
        limits: the limits that all its jobs are under.
        size_by_limits: how many of them these limits admit at a time; None until that is known.
        filled_unix_ms: until then, a limit that holds jobs back is still admitting more for it.
        taken: how many of its jobs were left by other workers, or released by a gate.
    """

    key: Key
    size: int
    opened_unix_ms: int
    due_unix_ms: int
    latest_unix_ms: int
    limits: frozenset[str]
    size_by_limits: int | None = None
    filled_unix_ms: int = 0
    taken: int = 0
    size_bytes: int = 0
    jobs: dict[HeldJob, None] = msgspec.field(default_factory=dict)

    @property
    def queue(self) -> str:
        """The queue of the batch's jobs."""
        return self.key[0]

    def has_waited(self, now_unix_ms: int) -> bool:
        """Return whether the batch has waited long enough, or its limits admit no more jobs."""
        if now_unix_ms >= max(self.due_unix_ms, self.filled_unix_ms):
            return True
        return len(self.jobs) >= (self.size_by_limits or self.size)


def _batch_key(held: HeldJob) -> Key:
    job = held.job
    return held.id.queue, job.name, job.soft_limit_ms, job.hard_limit_ms


def _latest_unix_ms(job: Job, wait_ms: int, now_unix_ms: int) -> int:
    """Return the end of a wait that begins now; it takes at most half of the job's time left."""
    expires_unix_ms = 0 if job.was_started else job.expires_unix_ms
    overdue_unix_ms = job.overdue_unix_ms(0) if job.started_unix_ms else 0
    halves_ms = [(end - now_unix_ms) // 2 for end in (expires_unix_ms, overdue_unix_ms) if end]
    return now_unix_ms + min([max(wait_ms, CLAIMING_MS), *halves_ms])


class PendingBatches:
    """The batches of one worker that are still collecting jobs."""

    def __init__(self) -> None:
        self.open: dict[Key, PendingBatch] = {}
        self.count = 0
        """The total number of jobs in these batches."""

    def add(self, held: HeldJob, batching: Batching, now_unix_ms: int) -> list[list[HeldJob]]:
        """Add a job; return the jobs of the calls that are full now."""
        if runs_alone(held):
            return [[held]]
        job = held.job
        key = _batch_key(held)
        ready_unix_ms = min(now_unix_ms, max(job.created_unix_ms, job.due_unix_ms) or now_unix_ms)
        due_unix_ms = ready_unix_ms + batching.wait_ms
        latest_unix_ms = _latest_unix_ms(job, batching.wait_ms, now_unix_ms)
        batch = self.open.get(key)
        if batch is None:
            limits = frozenset(job.limits)
            batch = PendingBatch(
                key, batching.size, now_unix_ms, due_unix_ms, latest_unix_ms, limits
            )
            self.open[key] = batch
        batch.due_unix_ms = min(batch.due_unix_ms, due_unix_ms)
        batch.latest_unix_ms = min(batch.latest_unix_ms, latest_unix_ms)
        if not batch.limits.issubset(job.limits):
            batch.limits = batch.limits.intersection(job.limits)
            batch.size_by_limits = None
        batch.jobs[held] = None
        self._update_totals(batch, held, 1)
        is_full = len(batch.jobs) >= batch.size or batch.size_bytes >= CALL_BYTES_MAX
        return [self.close(batch)] if is_full else []

    def find_companion(self, held: HeldJob) -> HeldJob | None:
        """Return a job of the batch that `add` would put this job into; None for a new batch."""
        batch = None if runs_alone(held) else self.open.get(_batch_key(held))
        return next(iter(batch.jobs)) if batch else None

    def remove(self, held: HeldJob) -> bool:
        """Remove a job; return whether it was here."""
        batch = self.open.get(_batch_key(held))
        if batch is None or held not in batch.jobs:
            return False
        del batch.jobs[held]
        self._update_totals(batch, held, -1)
        if not batch.jobs:
            self.close(batch)
        return True

    def due(
        self, now_unix_ms: int, is_drained: Callable[[PendingBatch], bool]
    ) -> list[PendingBatch]:
        """Return the batches that should start now, oldest first.

        `is_drained` returns whether no more jobs are currently coming for a batch.
        """
        due_batches = []
        kept_count = 0
        kept_bytes = 0
        for batch in reversed(self.open.values()):
            if (
                now_unix_ms >= batch.latest_unix_ms
                or (batch.has_waited(now_unix_ms) and is_drained(batch))
                or kept_count >= OPEN_MAX
                or kept_bytes + batch.size_bytes > OPEN_BYTES_MAX
            ):
                due_batches.append(batch)
            else:
                kept_count = kept_count + 1
                kept_bytes = kept_bytes + batch.size_bytes
        return due_batches[::-1]

    def next_unix_ms(self, now_unix_ms: int) -> int | None:
        """Return the next time at which `due` may return more; None if there is none."""
        times = [batch.latest_unix_ms for batch in self.open.values()]
        waits = (max(batch.due_unix_ms, batch.filled_unix_ms) for batch in self.open.values())
        times += [time for time in waits if time > now_unix_ms]
        return min(times, default=None)

    def close(self, batch: PendingBatch) -> list[HeldJob]:
        """Remove a batch and return its jobs; an empty list if it was already closed."""
        if self.open.get(batch.key) is not batch:
            return []
        del self.open[batch.key]
        self.count -= len(batch.jobs)
        return list(batch.jobs)

    def _update_totals(self, batch: PendingBatch, held: HeldJob, sign: int) -> None:
        """Update the totals after a job was added (`sign` 1) or removed (`sign` -1)."""
        self.count += sign
        batch.size_bytes += sign * len(held.kv.value)
        batch.taken = max(0, batch.taken + sign * (held.taken is not None))
