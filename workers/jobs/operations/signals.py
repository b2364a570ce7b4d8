"""Sending signals to durable functions: by id, or by business key with a start if none is running.

A signal is stored on the condition that its job has not finished, and a job finishes on the
condition that its outcome names the signals that are left. So none disappears in between.

A signal that would have started a function carries that job with it. If the function that got it
instead returns without consuming it, it is forwarded: sent again, as if it had come a moment later.
The worker that forwards it may do more than its sender, who therefore also writes a key under
``log/start/``. Only those who may enqueue the job can write that key.

Different arguments can produce the same unique key. If a job with different arguments holds the
key, the signal is forwarded after that job has released it.

A retry of an undone job without unread signals forgets the idempotency keys of `signal`.
"""

import hashlib
import logging
from collections.abc import Awaitable, Callable

import msgspec
from attrs import evolve, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.errors import Contended
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.calls.isolation import shared_name
from coord.workers.jobs.calls.new_job import NewJob, Origin, WhenTaken
from coord.workers.jobs.errors import KeyClash, SignalRefused, UnknownJob
from coord.workers.jobs.fields.type_notes import NotedValue, drop_note
from coord.workers.jobs.job import DAY_MS, Job, JobId, decode_job, encode_job, rank
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.lifecycle.durable import (
    SIGNAL_BYTES_MAX,
    FlowKeys,
    SentSignal,
    Start,
    check_signal_name,
    decode_signal,
    job_under,
    signal_name,
)
from coord.workers.jobs.lifecycle.transitions import PendingTxn, unchanged_since
from coord.workers.jobs.operations.cancellation import take
from coord.workers.jobs.operations.collisions import find_key_clash
from coord.workers.jobs.operations.enqueue import enqueuing, limited
from coord.workers.jobs.operations.ownership import add_owner
from coord.workers.jobs.operations.receipts import Receipt, check_key, digest, read_receipt_jobs
from coord.workers.jobs.operations.wakeup import author
from coord.workers.jobs.queries.business_keys import find_by_key, key_holder
from coord.workers.jobs.queries.lookup import find, find_moved
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import ENDED, State

SIGNALS_MAX = 10_000  # of one job, not consumed yet
RECEIPT_TTL_MS = 7 * DAY_MS  # senders of webhooks retry for days
REQUEST_MS_MAX = 600_000  # an outcome that is kept this long outlives any request
ISOLATED_START = "own."  # in the start key of a job that shares no name with other queues

Seal = Callable[[bytes], Awaitable[bytes]]
"""Applies the codecs of an application to msgpack."""


log = logging.getLogger("coord.workers")


@frozen
class _Delivery:
    """A signal on its way.

    Attributes:
        receipt: the receipt for its idempotency key, if it has one.
        source: the key from which it is forwarded; b"" if it is new.
    """

    name: str
    signal: SentSignal
    receipt: Receipt | None = None
    source: bytes = b""


async def encode_signal(name: str, value: object, seal: Seal | None, by: str) -> SentSignal:
    """Return a signal as it is stored; its value may be a NotedValue.

    Raises:
        Misuse: it cannot be kept, or the name is invalid.
    """
    check_signal_name(name)
    value, note = value if isinstance(value, NotedValue) else (value, "")
    try:
        packed = msgspec.msgpack.encode(msgspec.to_builtins(value, builtin_types=(bytes,)))
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise Misuse(f"signal {name} cannot be stored: {error}") from None
    packed_note = msgspec.msgpack.encode(str(note)) if note else b""
    if seal is not None:
        packed = await seal(packed)
        packed_note = packed_note and await seal(packed_note)
    if packed_note and len(packed) + len(packed_note) > SIGNAL_BYTES_MAX:
        drop_note(f"the signal {name!r}", note, "a signal")
        packed_note = b""
    return SentSignal(packed, by, type_note=packed_note)


async def send_signal(
    job_space: JobSpace,
    job_id: JobId,
    name: str,
    signal: SentSignal,
    idempotency_key: str | None,
) -> None:
    """Send an encoded signal; see `JobStore.signal`."""
    receipt = _make_receipt(job_space, job_id, name, idempotency_key)
    delivery = _Delivery(name, signal, receipt)
    for _ in range(TRIES_MAX):
        guards: tuple[Compare, ...] = ()
        try:
            with if_permitted():  # a signaller cannot read jobs
                status = await find_moved(job_space, job_id)
                guards = await require_can_receive(job_space, status)
                job_id = status.id
        except UnknownJob, SignalRefused:
            if await _find_earlier_recipient(job_space, delivery):
                return
            raise
        is_stored = await _store_signal(job_space, job_id, delivery, PendingTxn(guards, ()))
        if is_stored or await _find_earlier_recipient(job_space, delivery):
            return
    raise Contended


def is_awaited(status: JobStatus | None, name: str) -> bool | None:
    """Tell whether a job waits for a signal; None if it runs, is about to, or may not be read."""
    if status is None or status.job is None or status.state not in (State.LATER, State.DEAD):
        return None
    return status.state is State.LATER and name in status.job.signals


def signal_warning(status: JobStatus | None, name: str) -> str:
    """Return why a job will not consume a signal now; "" if it will, or that is not known."""
    if status is None or status.job is None or is_awaited(status, name) is not False:
        return ""
    if status.state is State.DEAD:
        return f"job {status.id} is dead; the signal {name!r} is kept for its retry"
    awaited = " or ".join(map(repr, status.job.signals)) or "no signal"
    return f"job {status.id} waits for {awaited}; the signal {name!r} is kept for a later wait"


def check_findable(new_job: NewJob) -> None:
    """Raise Misuse unless `signal_or_start` can find the job by its unique key."""
    if not new_job.job.unique or new_job.when_taken is WhenTaken.DEBOUNCE:
        detail = (
            f"job {new_job.job.name} needs a unique key so that a signal can find it; "
            "declare one such as Unique(key='{order}'), without the policy debounce"
        )
        raise Misuse(detail)


async def signal_or_start(
    job_space: JobSpace,
    new_job: NewJob,
    name: str,
    signal: SentSignal,
    idempotency_key: str | None,
    *guards: Compare,
) -> JobId:
    """Signal the holder of the new job's unique key, or else enqueue and signal the job.

    Raises:
        Contended: one of the `guards` does not hold, or other changes kept interfering.
    """
    check_findable(new_job)
    enqueuing(job_space, new_job)  # an invalid job is refused even if it is not needed this time
    receipt = _make_receipt(
        job_space, f"{new_job.queue}:{new_job.job.unique}", name, idempotency_key
    )
    delivery = _Delivery(name, signal, receipt)
    forwards_prefix = job_space.places.forwards_of(new_job.job.unique)
    for _ in range(TRIES_MAX):
        if job_id := await _find_earlier_recipient(job_space, delivery):
            if new_job.job.key_filling and (
                clash := find_key_clash(new_job, await find(job_space, job_id))
            ):
                raise clash  # the receipt is that of another call
            return job_id
        # Earlier signals go first, even if the waker has not forwarded them yet.
        entries = await job_space.client.get(forwards_prefix, prefix=True)
        for kv in entries.kvs:
            await forward_signals(job_space, key_holder(forwards_prefix, kv))
        # If a job finishes with unread signals meanwhile, this signal must not overtake them.
        in_order = unchanged_since(forwards_prefix, entries.revision)
        try:
            if job_id := await _try_deliver(job_space, new_job, delivery, in_order, *guards):
                return job_id
        except SignalRefused:
            if not await _find_earlier_recipient(job_space, delivery):
                raise
    raise Contended


async def forward_signals(job_space: JobSpace, finished_id: JobId) -> bool:
    """Resend a finished job's unread signals that may start a function, oldest first.

    Several programs can do so concurrently. A refused signal stays in the history of the job.

    Returns:
        False if the rest must be sent later, because a job with other values has their key.
    """
    signals, _ = await read_all(
        job_space.client, FlowKeys(job_space.places, finished_id).signals, prefix=True
    )
    for kv in sorted(signals.values(), key=lambda kv: kv.create_revision):
        try:
            await _forward(job_space, finished_id, kv)
        except KeyClash as error:
            log.warning("a signal to job %s will be forwarded later: %s", finished_id, error)
            return False
        except SignalRefused as error:
            log.warning("a signal to job %s was not forwarded: %s", finished_id, error)
            break
    return True


async def _forward(job_space: JobSpace, finished_id: JobId, kv: KeyValue) -> None:
    """Forward one stored signal, if it carries a job that its sender was allowed to enqueue."""
    signal = decode_signal(kv.value)
    if signal is None or signal.start is None or (job := decode_job(signal.start.job)) is None:
        return
    new_job = NewJob(
        signal.start.queue,
        _shift_times_to_now(job, job_space.timer.now_unix_ms()),
        signal.start.priority,
    )
    if not (await job_space.client.get(_start_key(job_space, finished_id, new_job))).kvs:
        log.warning(
            "a signal to job %s was not forwarded: its sender may not enqueue jobs", finished_id
        )
        return
    delivery = _Delivery(signal_name(kv.key), replace(signal, start=None), source=kv.key)
    for _ in range(TRIES_MAX):
        if (
            await _try_deliver(job_space, new_job, delivery)
            or not (await job_space.client.get(kv.key)).kvs
        ):
            return
    raise Contended


def _start_key(job_space: JobSpace, recipient: JobId, new_job: NewJob) -> bytes:
    """Return the key that lets the signals of a job start a function."""
    function = hashlib.sha256(f"{new_job.job.name}/{new_job.job.unique}".encode()).hexdigest()[:32]
    kind = "" if shared_name(new_job.queue, new_job.job) else ISOLATED_START
    return (
        FlowKeys(job_space.places, recipient).starts + f"{new_job.queue}:{kind}{function}".encode()
    )


def _shift_times_to_now(job: Job, now_unix_ms: int) -> Job:
    """Return a job whose expiry and unique window count from now."""
    elapsed_ms = now_unix_ms - job.created_unix_ms
    return replace(
        job,
        created_unix_ms=now_unix_ms,
        expires_unix_ms=job.expires_unix_ms and job.expires_unix_ms + elapsed_ms,
        unique_until_unix_ms=job.unique_until_unix_ms and job.unique_until_unix_ms + elapsed_ms,
    )


async def _try_deliver(
    job_space: JobSpace, new_job: NewJob, delivery: _Delivery, *guards: Compare
) -> JobId | None:
    """Try once to signal or start; return the job, or None if something has changed meanwhile."""
    unique_prefix = job_space.places.unique(new_job.job.unique)
    unique_entry = only(await job_space.client.get(unique_prefix, prefix=True, limit=1))
    status = await find_by_key(job_space, new_job.job.unique)
    if (clash := find_key_clash(new_job, status)) is not None and unique_entry is not None:
        raise clash
    # Three cases: a job can receive the signal, an ended job still reserves the key, or a new job
    # must be started.
    if clash is None and status is not None and status.job is not None:
        source = job_under(job_space.places.signals, delivery.source)
        if source and status.id.queue not in (source.queue, new_job.queue):
            raise SignalRefused(f"job {status.id} is in a queue that the sender may not access")
        start = Start(new_job.queue, new_job.priority, encode_job(new_job.job))
        delivery = evolve(delivery, signal=replace(delivery.signal, start=start))
        permit_start = ops.put(_start_key(job_space, status.id, new_job))
        job_id = status.id
        txn = PendingTxn(await require_can_receive(job_space, status), (permit_start,))
        if unique_entry is not None and not await add_owner(
            job_space, new_job.job, unique_entry, status.id
        ):
            return None
    elif unique_entry is not None and (await job_space.client.get(unique_entry.key)).kvs:
        holder = key_holder(unique_prefix, unique_entry)
        raise SignalRefused(f"job {holder} has ended, and its unique key is still reserved")
    else:
        if not delivery.source:  # a forwarded signal was accepted before
            await job_space.quotas.require_room(new_job)
        # This signal carries no start: a function that never consumes it must not start for ever.
        job_id, txn = await _prepare_start(job_space, new_job)
    is_stored = await _store_signal(
        job_space, job_id, delivery, PendingTxn((*txn.compare, *guards), txn.ops)
    )
    return job_id if is_stored else None


async def _prepare_start(job_space: JobSpace, new_job: NewJob) -> tuple[JobId, PendingTxn]:
    """Reserve an id for a job, and return it with the transaction that enqueues the job.

    The key of a signal contains the id, so that must be known before the transaction. Ids are made
    of revisions, and no other job can have the revision of a plain put.
    """
    scratch = job_space.places.signals + f"{new_job.queue}:".encode()
    limit = ops.get(job_space.places.queue(new_job.queue).limit)
    reply = await job_space.client.txn(success=[limit, ops.put(scratch)])
    job_id = JobId(new_job.queue, f"{rank(new_job.priority)}{reply.revision:016x}0000")
    new_job = replace(new_job, origin=Origin(job_id, (), (ops.delete(scratch),), reply.revision))
    return job_id, enqueuing(job_space, limited(new_job) if only(reply.replies[0]) else new_job)


async def require_can_receive(
    job_space: JobSpace, status: JobStatus, count: int = 1
) -> tuple[Compare, ...]:
    """Return the conditions that a job can still consume `count` more signals.

    Raises:
        SignalRefused: it cannot.
    """
    if status.state in ENDED and status.state is not State.DEAD:
        raise SignalRefused(f"job {status.id} has ended: it is {status.state.value}")
    signals = FlowKeys(job_space.places, status.id).signals
    unread_count = (await job_space.client.get(signals, prefix=True, count_only=True)).count
    if unread_count + count > SIGNALS_MAX:
        raise SignalRefused(
            f"job {status.id} already has the maximum of {SIGNALS_MAX} unread signals"
        )
    if status.state is not State.DEAD and status.job and status.job.result_ttl_ms >= REQUEST_MS_MAX:
        # Unlike the condition below, this one holds while a busy job moves from place to place.
        return (
            ops.missing(job_space.places.queue(status.id.queue).done + status.id.item.encode()),
        )
    return (ops.created(status.kv.key, "==", status.kv.create_revision),)


async def _store_signal(
    job_space: JobSpace, job_id: JobId, delivery: _Delivery, txn: PendingTxn
) -> bool:
    """Commit a signal and its receipt together with `txn`; return whether that succeeded."""
    own = await _build_delivery_txn(job_space, job_id, delivery)
    return await take(job_space, PendingTxn((*txn.compare, *own.compare), (*txn.ops, *own.ops)))


async def build_signal_txn(
    job_space: JobSpace, job_id: JobId, name: str, signal: SentSignal, idempotency_key: str
) -> PendingTxn:
    """Build the transaction of `send_signal`. The caller must add `require_can_receive`."""
    receipt = _make_receipt(job_space, job_id, name, idempotency_key)
    return await _build_delivery_txn(job_space, job_id, _Delivery(name, signal, receipt))


async def _build_delivery_txn(
    job_space: JobSpace, job_id: JobId, delivery: _Delivery
) -> PendingTxn:
    signal = delivery.signal
    compare: list[Compare] = []
    operations: list[TxnOp] = []
    if delivery.source:
        # Several programs may forward the same signal; only the one that deletes it succeeds.
        compare.append(ops.exists(delivery.source))
        operations.append(ops.delete(delivery.source))
    else:  # only now, because a client knows its user once it has logged in
        signal = replace(
            signal, by=author(job_space, signal.by), unix_ms=job_space.timer.now_unix_ms()
        )
    operations.append(FlowKeys(job_space.places, job_id).sending(delivery.name, signal))
    if delivery.receipt:
        lease = await job_space.leases.lease_for(RECEIPT_TTL_MS)
        compare.append(delivery.receipt.missing)
        operations.append(delivery.receipt.put(job_id, lease))
    return PendingTxn(tuple(compare), tuple(operations))


def _make_receipt(
    job_space: JobSpace, scope: str, name: str, idempotency_key: object
) -> Receipt | None:
    """Return the receipt for a signal's idempotency key; None if there is no key.

    `scope` begins with a queue's name, because a role may have access to only some queues.
    """
    if idempotency_key is None:
        return None
    name_and_key = f"{name}/{check_key(idempotency_key)}".encode(errors="surrogatepass")
    return Receipt(job_space.places.signal_receipts(scope) + digest(name_and_key))


async def _find_earlier_recipient(job_space: JobSpace, delivery: _Delivery) -> JobId | None:
    """Return the job that has already got a signal with the same idempotency key, if any."""
    return (
        (await read_receipt_jobs(job_space.client, [delivery.receipt.get]))[0]
        if delivery.receipt
        else None
    )
