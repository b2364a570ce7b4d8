"""Writes the outcomes of jobs to the store, in batches.

Outcomes that arrive while transactions are in flight are sent with the next transaction. A busy
worker thus needs one round trip for many jobs, and an idle worker sends immediately. Each outcome
has its own conditions, so one that fails does not affect the others. An outcome that could not be
sent is sent again until the session ends.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Iterator, Sequence
from functools import cache, partial
from itertools import compress
from operator import not_
from typing import Any, Protocol

import msgspec
from attrs import define, evolve
from msgspec.structs import replace

from coord.client.concurrency.tasks import join
from coord.client.retrying import RETRY_S, pause_after
from coord.errors import CoordError, ErrorCode, MaybeDone, Misuse, Refused, Unavailable
from coord.process.event_log import EventLog
from coord.protocol.expansion import expansion_bytes
from coord.protocol.requests import Reply, Txn, TxnOp
from coord.recipes.errors import SessionLost
from coord.recipes.parts.expiry import ExpiryLeases
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.families.index import build_last_end_ops
from coord.workers.jobs.fleet.functions import Wanted
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import Job, JobOutcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.bulk_transitions import (
    ROWS_MIN,
    Bulk,
    end_many,
    moved,
    unless_counted,
    with_tag_entries,
)
from coord.workers.jobs.lifecycle.events import emit_job_end
from coord.workers.jobs.lifecycle.transitions import (
    announce_left,
)
from coord.workers.jobs.role_fallback import send
from coord.workers.jobs.states import State
from coord.workers.limits.handover import FreedSlots, Handover, NestedAdmissions
from coord.workers.pipelines.result_pages import build_discard_pages_txn, build_write_page_txn
from coord.workers.worker.committing.settlement import (
    TWICE_BYTES_MAX,
    build_storable_txn,
    bulk_record,
    cancel_request,
    is_woken,
    list_draft_pages,
    settlement_result,
    size_bytes,
    spawned_bytes,
    split_oversized,
    with_signals,
)
from coord.workers.worker.held_job import (
    Decision,
    End,
    HeldJob,
    Leave,
    PutBack,
    RetryLater,
    Settled,
    Settlement,
    SnoozeUntil,
    cancelled,
    dead_letter,
)
from coord.workers.worker.spawn_pages import SpawnPages

# The second transaction travels while the first is answered, which hides a round trip. More would
# only split the same outcomes into smaller transactions, as the second does in a busy worker.
IN_FLIGHT_MAX = 2
FULL_IN_FLIGHT_MAX = 4  # for full transactions; keeps the node busy while replies are read
SETTLEMENTS_MAX = 128  # in one transaction
BATCH_BYTES_MAX = 512 * 1024
KEPT_ADMISSION_MS = 1_000  # how long a left job may occupy its limits

log = EventLog("workers")


class CommitterOwner(Protocol):
    """Supplies the outcomes to a `Committer`, and is told their results."""

    @property
    def is_busy(self) -> bool:
        """Whether claimed jobs wait for a child, so that more outcomes will follow soon."""
        ...

    def release_ops(self, jobs: Sequence[HeldJob]) -> list[TxnOp]:
        """Return operations to add to the transaction of outcomes; their replies are ignored."""
        ...

    def on_sending(self) -> None:
        """Called in the loop iteration before that in which a transaction normally leaves."""
        ...

    def on_settled(self, results: Sequence[Settlement]) -> None:
        """Called with the results of the outcomes of one transaction."""
        ...


class _Entry(msgspec.Struct, eq=False):
    """A job whose outcome is waiting to be stored."""

    held: HeldJob
    decision: Decision
    alone: bool = False
    """Whether to send it by itself, because a transaction with it and others was refused."""
    drafts: dict[bytes, int] | None = None
    """By prefix, how many of its pages are known to be written; None if none was sent."""
    is_fenced_out: bool = False
    """Whether it failed in a bulk operation, which gives no reason. It is then sent separately."""


@define(eq=False)
class _Batch:
    """The outcomes that are sent in one transaction."""

    entries: list[_Entry]
    refusals: int
    """The number of earlier refusals when it was sent."""


class Committer:
    """Sends outcomes in tasks of the group given to `open`, and ends with that group."""

    def __init__(
        self,
        client: JobClient,
        session: KeptLease,
        places: Places,
        worker: str,
        timer: Timer,
        owner: CommitterOwner,
        handover: Handover | None = None,
        *,
        wants_success: Callable[[str], bool] = lambda _: False,
        check_lease: Callable[[], Awaitable[None]] | None = None,
        on_no_space: Callable[[Iterable[HeldJob]], None] = lambda _: None,
        is_delayed: Callable[[], bool] = lambda: False,
    ) -> None:
        """Prepare; `check_lease` is awaited before an outcome is given up as stale.

        `on_no_space` is told the jobs whose outcomes must wait until the store has room. Nothing
        is sent while `is_delayed`; call `flush_soon` when that ends.
        """
        self._is_delayed = is_delayed
        self._on_no_space = on_no_space
        self._check_lease = check_lease
        self._wants_success = wants_success
        self._handover = handover
        self._client = client
        self._session = session
        self._places = places
        self._worker = worker
        self._timer = timer
        self._owner = owner
        self._leases = ExpiryLeases(client, timer)
        self._entries: list[_Entry] = []
        self._in_flight = 0
        self._paused = False
        self._scheduled = False
        self._group: asyncio.TaskGroup | None = None
        self._idle = asyncio.Event()
        self._idle.set()
        self._refusals = 0

    def open(self, group: asyncio.TaskGroup) -> None:
        """Start sending, in tasks of `group`; they raise `SessionLost` if the session ends."""
        self._group = group
        self.flush_soon()

    def close(self) -> None:
        """Send nothing more: the session is over."""
        self._group = None

    def settle(self, held: HeldJob, verdict: Decision) -> None:
        """Queue a job's outcome for the next transaction, after this loop iteration or later.

        `owner.on_settled` is called with the result.
        """
        self.settle_all([(held, verdict)])

    def settle_all(self, decisions: Iterable[tuple[HeldJob, Decision]]) -> None:
        """Queue the outcomes of several jobs; see `settle`."""
        for held, decision in decisions:
            if not held.is_plain:
                held.update_job(attempts.released(held.job))
            self._entries.append(_Entry(held, decision))
        self._idle.clear()
        self.flush_soon()

    def flush_soon(self) -> None:
        """Check at the end of this loop iteration whether there is anything to send."""
        if not self._scheduled and self._group is not None:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._send_due)

    async def wait_idle(self) -> None:
        """Wait until every outcome has been sent and answered."""
        await self._idle.wait()

    def _send_due(self) -> None:
        """Start transactions for the queued outcomes, up to the limit of those in flight."""
        self._scheduled = False
        if self._group is None:
            return
        while self._entries and not self._is_delayed() and self._can_send_more():
            count = 1 if self._entries[0].alone else SETTLEMENTS_MAX
            self._spawn(partial(self._send, _Batch(self._entries[:count], self._refusals)))
            del self._entries[:count]
            self._owner.on_sending()
        if not self._entries and not self._in_flight:
            self._idle.set()

    def _can_send_more(self) -> bool:
        in_flight_max = 1 if self._owner.is_busy else IN_FLIGHT_MAX
        if len(self._entries) >= SETTLEMENTS_MAX:
            in_flight_max = FULL_IN_FLIGHT_MAX
        return self._group is not None and self._in_flight < in_flight_max and not self._paused

    def _spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run `work` as a request in flight; close the committer if its task group has ended."""
        assert self._group is not None
        if join(self._group, self._run_in_flight(work)) is None:
            self.close()
        else:
            self._in_flight += 1

    async def _run_in_flight(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        try:
            await work()
        finally:
            self._in_flight -= 1
            self.flush_soon()

    async def _send(self, batch: _Batch) -> None:
        """Commit a batch; after an error, put its outcomes back at the front of the queue."""
        try:
            await self._commit(batch)
        except MaybeDone as error:
            log.warning(
                "answer lost; sending the outcomes again", worker=self._worker, error=str(error)
            )
            self._entries[:0] = batch.entries
        except Unavailable as error:
            self._entries[:0] = batch.entries
            self._check_session()
            if error.code is ErrorCode.NO_SPACE:
                self._on_no_space(entry.held for entry in batch.entries)
            self._pause("cluster unavailable", error)
        except CoordError as error:
            self._handle_refusal(batch, error)

    async def _commit(self, batch: _Batch) -> None:
        """Send a batch as one transaction, and report the results to the owner.

        Outcomes that do not fit, or that must see the effect of an earlier one, are queued again.
        """
        now_unix_ms = self._timer.now_unix_ms()
        # Plain successes become "rows" of bulk operations. Each other outcome is a "single", which
        # gets a nested transaction of its own.
        bulks = await self._build_bulk_ops(batch.entries)
        rows = {entry: record for _, bulk_rows in bulks for entry, record in bulk_rows.items()}
        singles = [entry for entry in batch.entries if entry not in rows]
        steps: list[TxnOp] = []
        size = sum(map(len, rows.values())) + expansion_bytes(op for op, _ in bulks)
        unique_keys: set[str] = set()
        for index, entry in enumerate(singles):
            for prefix, pages in list_draft_pages(self._places, entry.held, entry.decision):
                await self._write_draft_pages(entry, prefix, pages)
            is_contested = _mark_contested_keys(entry, unique_keys)
            step = await self._build_entry_txn(entry, now_unix_ms)
            size += size_bytes(step) + spawned_bytes(entry.held.job, entry.decision)
            # Only the next transaction can see which keys a later stage has got by this one.
            if (steps or rows) and (
                size > BATCH_BYTES_MAX or (is_contested and entry.held.job.feeds)
            ):
                self._entries[:0] = singles[index:]
                del singles[index:]
                batch.entries = [*singles, *rows]
                break
            if size > TWICE_BYTES_MAX:
                preceding_ops, step = split_oversized(self._places, entry.held, step)
                if preceding_ops:
                    await self._client.txn(step.compare, preceding_ops)
            steps.append(step)
        slot_handover = await self._build_slot_handover(batch, singles, steps, size)
        # The order matters: the replies are read below in this order. Those to the later operations
        # are not needed.
        steps += [op for op, _ in bulks]
        steps += self._owner.release_ops([entry.held for entry in batch.entries])
        steps += announce_left(self._places, _iter_left_jobs(singles))
        if ended_members := [*_iter_ended_members(batch.entries)]:
            steps += build_last_end_ops(self._places, ended_members)
        reply = await send(self._client, self._places, (), [*steps, *slot_handover.steps])
        self._refusals = 0
        slot_handover.process_replies(reply.replies)
        replies = iter(reply.replies)
        results = list(filter(None, map(self._on_reply, singles, replies, strict=False)))
        if self._check_lease and any(status is Settled.STALE for _, _, status in results):
            await self._check_lease()
        for op, bulk_rows in bulks:
            results += self._on_rows(bulk_rows, moved(op, next(replies)))
        if results:
            self._owner.on_settled(results)

    async def _build_bulk_ops(
        self, entries: list[_Entry]
    ) -> list[tuple[Bulk, dict[_Entry, bytes]]]:
        """Build operations that each complete many jobs; return them with their rows' records."""
        if len(entries) < ROWS_MIN:
            return []
        wants_success = cache(self._wants_success)
        rows_by_kind: defaultdict[tuple[str, bool, int, bool], dict[_Entry, bytes]] = defaultdict(
            dict
        )
        handover = self._handover if self._handover and self._handover.is_permitted else None
        for entry in entries:
            held = entry.held
            job = entry.held.job
            if entry.is_fenced_out or wants_success(job.name):
                continue
            if handover and job.limits and handover.has_permit(job.limits):
                continue
            if (record := bulk_record(held, entry.decision)) is not None:
                kind = held.id.queue, bool(job.limits), job.result_ttl_ms, bool(job._spawned_in)
                rows_by_kind[kind][entry] = record
        bulks = []
        for (queue, _, kept_ms, are_members), rows in rows_by_kind.items():
            if len(rows) >= ROWS_MIN:
                lease = await self._leases.lease_for(kept_ms, len(rows)) if kept_ms else 0
                kvs = [entry.held.kv for entry in rows]
                records = list(rows.values())
                limits = [entry.held.job.limits for entry in rows]
                families = [entry.held.job._spawned_in for entry in rows] if are_members else ()
                op = end_many(
                    self._places, queue, limits, self._worker, kvs, records, lease, families
                )
                if tags := {
                    each.held.id.item: each.held.job.tags for each in rows if each.held.job.tags
                }:
                    op = with_tag_entries(self._places, queue, op, tags, lease)
                bulks.append((unless_counted(self._places, queue, op), rows))
        return bulks

    def _on_rows(self, entries: Collection[_Entry], done: list[bool]) -> list[Settlement]:
        """Return the results of the rows that were carried out, and send the others again."""
        failed_entries = compress(entries, map(not_, done))
        self._entries += [replace(entry, is_fenced_out=True) for entry in failed_entries]
        status = Settled.DONE
        return [(entry.held, entry.decision, status) for entry in compress(entries, done)]

    def _on_reply(self, entry: _Entry, answer: Reply) -> Settlement | None:
        """Return an entry's result; None if a signal or cancellation made it queue a new one."""
        settlement = None
        status = settlement_result(answer, entry.held)
        if status is Settled.STALE and is_woken(answer, entry.held):
            self._entries.append(_Entry(entry.held, self._decide_after_wakeup(entry, answer)))
        elif status is Settled.STALE and (
            decision_with_signals := with_signals(self._places, answer, entry.held, entry.decision)
        ):
            self._entries.append(replace(entry, decision=decision_with_signals))
            return None
        else:
            settlement = entry.held, entry.decision, status
        for prefix in entry.drafts or ():
            if self._group is not None:
                self._spawn(partial(self._discard_drafts, entry.held, prefix))
        return settlement

    def _decide_after_wakeup(self, entry: _Entry, answer: Reply) -> Decision:
        """Return the `Decision` for a job that was cancelled or woken just before it could wait."""
        held = entry.held
        request = cancel_request(answer)
        if request is not None:
            held.note_cancel_request(request)
            output = entry.decision.attempt.log if isinstance(entry.decision, RetryLater) else ""
            return cancelled(held, self._worker, self._timer.now_unix_ms(), output)
        if isinstance(entry.decision, SnoozeUntil):
            held.reset_attempts()
        return PutBack()

    async def _write_draft_pages(
        self, entry: _Entry, prefix: bytes, pages: tuple[bytes, ...] | SpawnPages
    ) -> None:
        """Write the missing pages of a result or of a fan-out."""
        held = entry.held
        entry.drafts = drafts = entry.drafts or {}
        for number in range(drafts.setdefault(prefix, 0), len(pages)):
            step = build_write_page_txn(prefix, number, pages[number], held.kv, self._session.lease)
            if not (await self._client.txn(step.compare, step.success)).succeeded:
                return  # the claim has ended, so storing the outcome fails too
            drafts[prefix] = number + 1

    async def _discard_drafts(self, held: HeldJob, prefix: bytes) -> None:
        """Delete the draft pages under a prefix, unless the stored outcome has kept them."""
        step = build_discard_pages_txn(prefix, self._session.lease)
        try:
            await self._client.txn(step.compare, step.success)
        except CoordError as error:
            log.warning("unused pages may stay until the worker stops", job=held.id, why=str(error))

    async def _build_slot_handover(
        self, batch: _Batch, entries: list[_Entry], steps: list[TxnOp], size: int
    ) -> NestedAdmissions:
        """Build the operations that pass the limit slots of these jobs to waiting jobs."""
        if self._handover is None or not self._handover.is_permitted or size > BATCH_BYTES_MAX:
            return NestedAdmissions()
        freed = [
            FreedSlots(entry.held.id, entry.held.job, step.compare)
            for entry, step in zip(entries, steps, strict=True)
            if isinstance(step, Txn)
            and not (entry.alone or isinstance(entry.decision, PutBack | Leave))
        ]
        return await self._handover.prepare_handover(
            freed, {entry.held.id for entry in batch.entries}
        )

    async def _build_entry_txn(self, entry: _Entry, now_unix_ms: int) -> Txn:
        """Build one entry's transaction, replacing its `Decision` if that is too large to store."""
        held = entry.held
        lease = 0
        if (kept_ms := held.job.kept_ms) and not isinstance(entry.decision, PutBack):
            lease = await self._leases.lease_for(kept_ms)
        if isinstance(entry.decision, Leave):
            admission_lease = await self._lease_for_admission(held)
            entry.decision = evolve(entry.decision, admission_lease=admission_lease)
        entry.decision, step = build_storable_txn(
            self._places, self._worker, held, entry.decision, lease, now_unix_ms
        )
        if self._wants_success(held.job.name) and isinstance(entry.decision, End):
            outcome = entry.decision.ending
            if outcome.state is State.DONE:
                event = emit_job_end(self._places, held.id, held.job, outcome)
                return Txn(step.compare, (*step.success, event), step.failure)
        return step

    async def _lease_for_admission(self, held: HeldJob) -> int:
        """Return the lease under which a left job keeps its admission; 0 if it cannot."""
        # After a refusal, the cluster may be so slow that every such lease expires on the way.
        if not held.job.limits or held.needs_token or self._refusals:
            return 0
        return await self._leases.lease_for(KEPT_ADMISSION_MS, len(held.job.limits))

    def _handle_refusal(self, batch: _Batch, error: CoordError) -> None:
        """Queue a refused batch again: with new leases, or with each outcome on its own.

        If a single outcome is refused, its job is marked dead. Unexpected errors are raised.
        """
        self._entries[:0] = batch.entries
        if isinstance(error, Refused) and self._leases.forget_if_lost(error):
            self._check_session()
            # Either the session's lease has ended, or one of those under which results are kept.
            # The latter are replaced, and can end again on the way to a slow cluster. So only the
            # session's renewal can tell that it is lost.
            if batch.refusals < self._refusals:
                return  # sent before the leases were replaced
            self._refusals += 1
            if self._refusals > 1:
                self._pause("a lease has ended; sending the outcomes again", error)
            return
        if not isinstance(error, Misuse | Refused):
            raise error
        # A durable function and one of its children cannot end in the same transaction.
        if (
            error.code not in (ErrorCode.DUPLICATE_KEY, ErrorCode.REPLY_TOO_LARGE)
            or len(batch.entries) == 1
        ):
            log.error("refused", worker=self._worker, jobs=len(batch.entries), error=str(error))
        if len(batch.entries) == 1:
            entry = self._entries[0]
            cause = f"the store refused its outcome: {error}"
            entry.decision = dead_letter(entry.held, cause, self._worker, self._timer.now_unix_ms())
            if entry.alone:
                # Not even this can be written: the job stays claimed until the session ends.
                del self._entries[0]
                self._owner.on_settled([(entry.held, entry.decision, Settled.STALE)])
        for entry in batch.entries:
            entry.alone = True

    def _check_session(self) -> None:
        """Raise `SessionLost` if the session's lease has ended."""
        if self._session.lost.is_set():
            raise SessionLost

    def _pause(self, message: str, error: BaseException) -> None:
        """Log a warning, and stop sending until the retry delay has passed."""
        log.warning(message, worker=self._worker, error=str(error))
        self._paused = True
        asyncio.get_running_loop().call_later(pause_after(error, RETRY_S), self._resume)

    def _resume(self) -> None:
        """End a pause, and send the outcomes that have accumulated."""
        self._paused = False
        self.flush_soon()


def _mark_contested_keys(entry: _Entry, unique_keys: set[str]) -> bool:
    """Mark the entry's spawned unique keys that are already in `unique_keys`.

    Adds all of the entry's keys to that set, and returns whether any was marked.
    """
    if not (isinstance(entry.decision, End) and entry.decision.spawned):
        return False
    spawned_keys = {spawned.unique for spawned in entry.decision.spawned if spawned.unique}
    entry.decision = replace(entry.decision, contested=frozenset(spawned_keys & unique_keys))
    unique_keys |= spawned_keys
    return bool(entry.decision.contested)


def _iter_ended_members(entries: Iterable[_Entry]) -> Iterator[tuple[Job, JobOutcome]]:
    """Yield each job that ends and belongs to a family, with its outcome."""
    for entry in entries:
        if entry.held.job._spawned_in and isinstance(entry.decision, End):
            yield entry.held.job, entry.decision.ending


def _iter_left_jobs(entries: Iterable[_Entry]) -> Iterator[tuple[str, Wanted]]:
    """Yield the queue and requirements of each job that now waits for a worker that can run it."""
    for entry in entries:
        decision = entry.decision
        held = entry.held
        if isinstance(decision, Leave):
            yield held.id.queue, decision.wanted
