"""Records starts and checkpoints in jobs' claims, so that they survive the worker.

A start is recorded before it happens, unless the job is short, has attempts to spare and was never
lost. That job's start is recorded only if it turns out to be long. See `jobs.attempts`.

A record takes a write and a round trip, which makes an empty job several times as expensive. A job
is short if its function usually takes less than half a second, and is then recorded after a second
or two. A job within 256 bytes of the maximum size has no room for the record, so each claim counts
as an attempt.
"""

import asyncio
from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.client.concurrency.beat import next_beat
from coord.client.retrying import pause_before_retry
from coord.errors import ErrorCode, MaybeDone, Misuse, Unavailable
from coord.process.event_log import EventLog
from coord.protocol.requests import Txn, TxnOp, TxnReply
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.job import Job, decode_job, encode_job
from coord.workers.jobs.lifecycle import attempts, unanswered
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.running.start_group import StartGroup

SCAN_S = 1.0  # interval of the search for new checkpoints and unrecorded starts
REWRITE_BYTES_PER_S = 100_000  # of one job; a checkpoint writes its arguments again
RECORDS_MAX = 128  # per transaction
RECORDS_BYTES_MAX = 256 * 1024

log = EventLog("workers")


class _Record(msgspec.Struct):
    """A new value for a claim, with the callbacks that wait until it is written."""

    value: bytes
    is_sent: bool = False
    is_in_doubt: bool = False
    callbacks: list[Callable[[], None]] = msgspec.field(default_factory=list)


class ClaimRecords:
    """The records of one session that the store has not confirmed; at most one for each job."""

    def __init__(
        self,
        client: KeyStore,
        pool: ChildPool,
        timer: Timer,
        start_group: StartGroup,
        on_recorded: Callable[[Sequence[tuple[HeldJob, bool]]], None],
    ) -> None:
        """Prepare; `on_recorded` gets jobs, each with whether its claim still stands."""
        self.pending: dict[HeldJob, _Record] = {}
        self._client = client
        self._pool = pool
        self._timer = timer
        self._on_recorded = on_recorded
        self._added = asyncio.Event()
        self._answered = asyncio.Event()
        self._start_group = start_group

    def add(self, held: HeldJob, *, in_company: bool) -> None:
        """Record that a job starts or runs, with its last checkpoint.

        `in_company` means that other jobs could be the cause if it crashes; see `isolation`.
        """
        job = attempts.started(held.job, held.kv.claims, held.attempt, in_company=in_company)
        held.note_record(job, asyncio.get_running_loop().time())
        if held.position and held.position != job.position:  # as in `HeldJob.record_progress`
            started_unix_ms = job.started_unix_ms or held.started_unix_ms
            job = replace(
                attempts.progressed(job), position=held.position, started_unix_ms=started_unix_ms
            )
        # Only the record has this time, so that it counts only if this worker is lost.
        job = unanswered.noted(job, self._timer.now_unix_ms())
        self.pending[held] = _Record(_encode_claim(held, job))
        self._added.set()

    def after_write(self, held: HeldJob, then: Callable[[], None]) -> None:
        """Call `then` after the job's record is written, or discard the record if it is unsent."""
        if self.pending[held].is_sent:
            self.pending[held].callbacks.append(then)
        else:
            del self.pending[held]
            then()

    async def wait_idle(self) -> None:
        """Wait until no outcome is waiting for a record to be written."""
        while any(record.callbacks for record in self.pending.values()):
            self._answered.clear()
            await self._answered.wait()

    async def scan(self) -> None:
        """Record new checkpoints and the starts of long jobs, until cancelled."""
        while True:
            await next_beat(SCAN_S)
            now_s = asyncio.get_running_loop().time()
            for held in self._pool.assigned:
                if held not in self.pending and _is_record_due(held, now_s):
                    self.add_running(held)

    def add_running(self, held: HeldJob) -> None:
        """Record a running job, unless it is durable: the recorder rewrites those claims."""
        parameters = self._pool.known.functions.get(held.job.name)
        if not (parameters and parameters.version):
            self.add(held, in_company=attempts.is_in_company(held.job))

    async def send(self) -> None:
        """Send records as they are added, until cancelled."""
        while True:
            await self._added.wait()
            self._added.clear()
            while batch := await self._next_batch():
                await self._send(batch)
                self._answered.set()

    async def _next_batch(self) -> dict[HeldJob, _Record]:
        """Return the oldest pending records that fit in a transaction, and mark them as sent."""
        await self._start_group.wait()
        batch: dict[HeldJob, _Record] = {}
        size_bytes = 0
        for held, record in self.pending.items():
            size_bytes += len(record.value)
            if batch and (len(batch) == RECORDS_MAX or size_bytes > RECORDS_BYTES_MAX):
                break
            batch[held] = record
            record.is_sent = True
        return batch

    async def _send(self, batch: dict[HeldJob, _Record]) -> None:
        """Write a batch of records; after an error, pause and leave them pending."""
        try:
            reply = await self._client.txn(
                success=[_build_record_txn(*job_and_record) for job_and_record in batch.items()]
            )
        except (Unavailable, MaybeDone) as error:
            log.warning("cannot record the start or position of jobs", error=str(error))
            for record in batch.values():
                record.is_in_doubt |= isinstance(error, MaybeDone)
            if error.code is ErrorCode.NO_SPACE:
                self._unblock_outcomes(batch)
            await pause_before_retry(error)
            return
        results = []
        for (held, record), answer in zip(batch.items(), reply.replies, strict=True):
            assert isinstance(answer, TxnReply)
            del self.pending[held]
            held.count_rewrite()
            for callback in record.callbacks:
                callback()
            if not record.callbacks:
                results.append((held, answer.succeeded))
        self._on_recorded(results)

    def _unblock_outcomes(self, batch: dict[HeldJob, _Record]) -> None:
        """Drop the records that delay outcomes, because outcomes free space in a full store."""
        for held, record in batch.items():
            record.is_sent = False
            if record.callbacks:
                del self.pending[held]
            for callback in record.callbacks:
                callback()


def _is_record_due(held: HeldJob, now_s: float) -> bool:
    """Tell whether the store should learn of the start or the checkpoint of a job now."""
    if not held.started_unix_ms:
        return False
    if held.position != held.recorded_position:
        return now_s - held.recorded_s >= SCAN_S + len(held.kv.value) / REWRITE_BYTES_PER_S
    return not attempts.is_started(held.job) and now_s - held.held_s >= SCAN_S


def _encode_claim(held: HeldJob, job: Job) -> bytes:
    """Return the value of a claim; a job near the maximum size keeps only the record."""
    try:
        return encode_job(job)
    except Misuse:
        stored = decode_job(held.kv.value)
        assert stored is not None
    try:
        return encode_job(attempts.with_record_of(stored, job))
    except Misuse:  # see `has_room_for_record`
        return held.kv.value


def _build_record_txn(held: HeldJob, record: _Record) -> Txn:
    """Build the transaction that writes a record, if the claim is still the same."""
    key = held.kv.key
    put = ops.put(held.kv.key, record.value, ignore_lease=True)
    put_once: TxnOp = put
    # The record may already be stored. A second write would raise the claim's version again, which
    # a snooze would mistake for a wakeup.
    if record.is_in_doubt and len(record.value) <= RECORDS_BYTES_MAX:
        put_once = ops.txn([ops.value(key, "!=", record.value)], [put])
    return ops.txn([ops.created(key, "==", held.token)], [put_once])
