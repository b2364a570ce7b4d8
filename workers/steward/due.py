"""The chore that processes the timed entries under ``due/``, earliest first.

Jobs that are due move into their queue, jobs that were not started in time expire, and unique keys
become free at the end of their period. Only the start of ``due/`` is read, page by page. Between
entries the chore sleeps, and a watch reports any earlier entry. The clock of the steward's
process decides what is due.
"""

import asyncio
from collections.abc import Sequence
from functools import partial
from itertools import compress

import msgspec
from attrs import frozen

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.errors import Misuse
from coord.process.event_log import EventLog
from coord.protocol.model import KeyValue
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.job import Job, JobId, JobOutcome, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.expiries import Expiries
from coord.workers.jobs.lifecycle.transitions import (
    Due,
    DueKind,
    PendingTxn,
    drop_due,
    due_unix_ms,
    end_waiting,
    forget_unique,
    read_due,
)
from coord.workers.jobs.operations.debounce import is_debounced
from coord.workers.jobs.operations.moves import review_record
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State
from coord.workers.steward.chore import EarliestDueWatch, Tenure, commit_txns
from coord.workers.steward.retry_turns import RetryTurns, TurnJudge

ENTRIES_MAX = 256  # entries handled per read
PAGE_ENTRIES = 1000
STUCK_PAUSE_MS = 100  # pause if none of the due entries could be carried out

log = EventLog("steward")


@frozen
class _Expiring(PendingTxn):
    """The transaction that expires a job, with the details for recording the expiry."""

    queue: str
    job: Job
    unix_ms: int


class DueSteps:
    """Reads the jobs of due entries, and builds a transaction for each entry."""

    def __init__(self, tenure: Tenure, timer: Timer, turns: RetryTurns) -> None:
        self._tenure = tenure
        self._timer = timer
        self.turns = turns

    async def of(self, entries: Sequence[Due]) -> list[PendingTxn]:
        """Build one transaction per entry. All entries must belong to different jobs."""
        starts = range(0, len(entries), ENTRIES_MAX)
        parts = [self._build_batch(entries[start : start + ENTRIES_MAX]) for start in starts]
        return [*part for part in await asyncio.gather(*parts)]

    async def _build_batch(self, entries: Sequence[Due]) -> list[PendingTxn]:
        """Read the jobs and queue limits of entries together, and build their transactions."""
        queues = sorted({due.job.queue for due in entries})
        keys = [self._tenure.places.queue(queue).limit for queue in queues]
        keys_per_entry = [self._list_candidate_keys(due) for due in entries]
        keys += [*candidate_keys for candidate_keys in keys_per_entry]
        kvs = iter(await read_keys(self._tenure.client, keys))
        limited_queues = {queue for queue in queues if next(kvs) is not None}
        judge = TurnJudge(self.turns)
        txns = []
        for due, candidate_keys in zip(entries, keys_per_entry, strict=True):
            existing = [kv for kv in (next(kvs) for _ in candidate_keys) if kv is not None]
            kv = existing[-1] if existing else None
            is_limited = due.job.queue in limited_queues
            txns.append(await self._build_txn(due, kv, judge, limited=is_limited))
        return txns

    def _list_candidate_keys(self, due: Due) -> list[bytes]:
        """Return the keys under which the job of an entry may wait."""
        queue_places = self._tenure.places.queue(due.job.queue)
        item = due.job.item.encode()
        if due.kind is DueKind.RUN:
            return [queue_places.later + item]
        if due.kind is DueKind.EXPIRE:
            return [
                prefix + item
                for prefix in (queue_places.ready, queue_places.parked, queue_places.later)
            ]
        return []

    async def _build_txn(
        self, due: Due, kv: KeyValue | None, judge: TurnJudge, *, limited: bool
    ) -> PendingTxn:
        """Build the transaction that acts on a due entry, or deletes it if it is obsolete."""
        places = self._tenure.places
        if due.kind is DueKind.FORGET_UNIQUE:
            return forget_unique(places, due)
        if due.kind is DueKind.FORGET_MOVE:
            return await review_record(self._tenure.job_space, due)
        if kv is None:
            return drop_due(places, due)
        job = decode_job(kv.value)
        if job is None:
            log.error("skipping an unreadable job", job=str(due.job), key=kv.key)
            return drop_due(places, due, stale=True)
        wanted_unix_ms = job.due_unix_ms if due.kind is DueKind.RUN else job.expires_unix_ms
        if is_debounced(job) and wanted_unix_ms != due.unix_ms:  # moved since the entry was read
            return drop_due(places, due, stale=True)
        if due.kind is DueKind.EXPIRE:
            # Expiry limits the wait for the first start, not for a retry.
            if kv.claims or job.was_started:
                return drop_due(places, due, stale=True)
            return await self._build_expiry_txn(due, kv, job)
        try:
            return await judge.fall_due(due, kv, job, queue_limited=limited)
        except Misuse as error:  # the name of its queue's limit makes the job too large
            log.error("cannot make a delayed job ready", job=str(due.job), error=str(error))
            return drop_due(places, due, stale=True)

    async def _build_expiry_txn(self, due: Due, kv: KeyValue, job: Job) -> PendingTxn:
        outcome = JobOutcome(
            State.EXPIRED,
            job.name,
            attempt=attempts.used(job),
            cause=attempts.expiry_cause(job, "was not started in time"),
            created_unix_ms=job.created_unix_ms,
            ended_unix_ms=self._timer.now_unix_ms(),
            tags=job.tags,
            history=job.history,
        )
        lease = await self._tenure.job_space.leases.lease_for(job.kept_ms) if job.kept_ms else 0
        txn = end_waiting(
            places=self._tenure.places, job_id=due.job, kv=kv, job=job, ending=outcome, lease=lease
        )
        return _Expiring(txn.compare, txn.ops, due.job.queue, job, outcome.ended_unix_ms)


class DueChore:
    """Makes delayed jobs ready, expires jobs, and frees unique keys at their times."""

    name = "due"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Carry out due entries until cancelled."""
        prefix = tenure.places.due
        watch = EarliestDueWatch(
            tenure.client,
            prefix,
            lambda kv: _parse_entry_time(tenure.places, kv, self._timer.now_unix_ms()),
        )
        turns = RetryTurns(tenure, self._timer)
        await turns.load()
        steps = DueSteps(tenure, self._timer, turns)
        await first_of(watch.run(lambda: self._sweep_forever(tenure, watch, steps)), turns.run())

    async def _sweep_forever(
        self, tenure: Tenure, watch: EarliestDueWatch, steps: DueSteps
    ) -> None:
        while True:
            watch.clear()
            sweep = await self._sweep(tenure, steps)
            if sweep.has_remaining and not sweep.made_progress:
                await self._timer.until(self._timer.now_unix_ms() + STUCK_PAUSE_MS)
            elif not sweep.has_remaining:
                await watch.sleep(sweep.next_unix_ms, self._timer)

    async def _sweep(self, tenure: Tenure, steps: DueSteps) -> _SweepResult:
        """Carry out all due entries, page by page; the next page is read while one is written."""
        start = tenure.places.due
        end = ops.prefix_end(tenure.places.due)
        sweep = _SweepResult()
        pending_write = asyncio.ensure_future(_commit_nothing())
        try:
            while True:
                page = await tenure.client.get(start, range_end=end, limit=PAGE_ENTRIES)
                now_unix_ms = self._timer.now_unix_ms()
                times = [_parse_entry_time(tenure.places, kv, now_unix_ms) for kv in page.kvs]
                due = [kv for kv, when in zip(page.kvs, times, strict=True) if when <= now_unix_ms]
                txns = await self._build_txns(tenure, steps, due)
                sweep.has_remaining |= len(txns) < len(due)
                sweep.record(await pending_write)
                pending_write = asyncio.ensure_future(_commit(tenure, steps.turns, txns))
                if len(due) < len(page.kvs) or not page.more:
                    sweep.next_unix_ms = times[len(due)] if len(due) < len(times) else None
                    sweep.record(await pending_write)
                    return sweep
                start = page.kvs[-1].key + b"\0"
        finally:
            pending_write.cancel()
            await asyncio.gather(pending_write, return_exceptions=True)

    async def _build_txns(
        self, tenure: Tenure, steps: DueSteps, kvs: Sequence[KeyValue]
    ) -> list[PendingTxn]:
        """Build the transactions for stored entries, including deletions of invalid entries.

        Only the first entry of each job is handled, because the transactions in one request do not
        see each other's changes.
        """
        first_entry_by_job: dict[JobId, Due] = {}
        txns: list[PendingTxn] = []
        for kv in kvs:
            try:
                due = read_due(tenure.places, kv)
            except ValueError as error:
                log.error("deleted an invalid entry", key=kv.key, error=str(error))
                txns.append(_build_delete_txn(kv))
                continue
            first_entry_by_job.setdefault(due.job, due)
        return [*txns, *await steps.of(list(first_entry_by_job.values()))]


class _SweepResult(msgspec.Struct):
    """The result of one pass over the due entries.

    Attributes:
        made_progress: whether any entry was processed.
        has_remaining: whether any due entry was not processed.
        next_unix_ms: the time of the first entry that was not due yet.
    """

    made_progress: bool = False
    has_remaining: bool = False
    next_unix_ms: int | None = None

    def record(self, successes: Sequence[bool]) -> None:
        """Record which transactions succeeded."""
        self.made_progress |= any(successes)
        self.has_remaining |= not all(successes)


async def _commit(tenure: Tenure, turns: RetryTurns, txns: Sequence[PendingTxn]) -> list[bool]:
    """Commit transactions, and then note the retries that wait and the jobs that have expired."""
    successes = await commit_txns(tenure, txns)
    turns.on_committed(compress(txns, successes))
    expiries = Expiries()
    for txn in compress(txns, successes):
        if isinstance(txn, _Expiring):
            expiries.add(txn.queue, txn.job, txn.unix_ms)
    with if_permitted():
        await expiries.write(tenure.client, tenure.places, partial(commit_txns, tenure))
    return successes


async def _commit_nothing() -> list[bool]:
    return []


def _build_delete_txn(kv: KeyValue) -> PendingTxn:
    return PendingTxn((ops.modified(kv.key, "==", kv.mod_revision),), (ops.delete(kv.key),))


def _parse_entry_time(places: Places, kv: KeyValue, now_unix_ms: int) -> int:
    """Return the time of an entry; an invalid entry counts as due now, so that it is deleted."""
    try:
        return due_unix_ms(places, kv.key)
    except ValueError:
        return now_unix_ms
