"""Jobs that a worker cannot run are left to workers that can.

Left jobs are grouped by kind, which is what a worker needs to run them. Workers that can run a kind
wait for it in a line of its own, like for a queue: one job wakes one worker, and nobody gets a job
it cannot run. When no job of a kind is left, nobody waits for it any more.

Ready jobs that pass a closed gate are claimed in the same way, as a kind that every worker can run.

Mismatched arguments that the application never validated come from `coord job submit` without `-A`,
a pipeline file, `for_each` or `collect`. Such a job is left only if another live worker of the
queue accepts them. Otherwise it is dead.

A job with limits keeps its admission for about a second if a suitable worker is taking such jobs.
Otherwise it does not count against its limits until a worker has a free slot for it.

If the code changes on disk under a worker without `--preload`, later children import the new
release. An older child that cannot run a job of that release is replaced, and the job goes to
another child.

A worker also leaves a started durable job to others if its own function with that name is not
durable.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial

import msgspec

from coord.client import ops
from coord.client.concurrency.shield import outlasting
from coord.client.concurrency.tasks import join
from coord.client.retrying import pause_before_retry, until_answered
from coord.errors import MaybeDone, Unavailable
from coord.process.event_log import EventLog
from coord.protocol.limits import REPLY_BYTES_MIN
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, RangeReply, TxnOp
from coord.recipes.errors import SessionLost, session_ends
from coord.recipes.mirror import Mirror
from coord.recipes.parts.claims import Claimer
from coord.recipes.parts.idle import IdleLine, Listen
from coord.recipes.parts.interfaces import KeptLease, KeyStore, only
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import Timer
from coord.recipes.parts.waits import until_changed
from coord.workers.gates.released import EVERY_REVISION, PAGE_JOBS, Access, read_access
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fleet.functions import (
    RELEASED,
    KnownFunctions,
    Wanted,
    decode_wanted,
    wanted_by,
)
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import (
    LIMITED,
    PendingTxn,
    line_up,
    retract_left,
    unchanged_since,
    use_kept_admission,
)
from coord.workers.worker.held_job import Decision, HeldJob, Leave, dead_letter
from coord.workers.worker.outage_log import warn
from coord.workers.worker_registry import WorkerFunctions, read_worker_functions

QUIET_S = 60.0  # after so long without a job of a kind, its announcement is deleted
TAKEN_MAX = 64  # at once, unless they fill one call
Take = Callable[[KeyValue, Wanted, bytes], None]
"""Receives a claimed job, what it needs, and the key to delete when its claim ends."""

log = EventLog("workers")


# Decides about jobs that a worker cannot run: it lacks the function, or it has other parameters.
#
# While two releases of an application are running, another worker may be able to run the job. It is
# then left to that worker, and no attempt is counted. If there is no such worker yet, the job waits
# for one, as when a program is deployed before its workers. The job has failed permanently only if
# its arguments were never checked against the function, and no live worker accepts them.
class UnrunnableJobs:
    """Decides about the unrunnable jobs of one worker."""

    def __init__(self, client: KeyStore, places: Places, worker: str, timer: Timer) -> None:
        self._client = client
        self._places = places
        self._worker = worker
        self._timer = timer
        self._workers: list[WorkerFunctions] = []
        self._read_s = float("-inf")
        self._read_lock = asyncio.Lock()

    async def decide(
        self, held: HeldJob, known: KnownFunctions, why: str, refused: Collection[str] = ()
    ) -> Decision:
        """Decide whether to leave an unrunnable job to other workers or to fail it.

        Args:
            held: the job.
            known: the functions that this worker knows.
            why: the reason why it cannot run the job.
            refused: hashes of parameters that do not accept its arguments.
        """
        wanted = wanted_by(held.job, refused, why)
        may_be_mistake = held.job.name in known.functions and not held.job.checked
        if may_be_mistake and not await self._find_capable_workers(held.id.queue, wanted):
            now_unix_ms = self._timer.now_unix_ms()
            return dead_letter(held, why, self._worker, now_unix_ms, cause_codes.BAD_ARGUMENTS)
        return Leave(wanted)

    async def _find_capable_workers(self, queue: str, wanted: Wanted) -> list[WorkerFunctions]:
        """Return the other workers that may run such a job, from a new read of the registry."""
        clock = asyncio.get_running_loop().time
        since_s = clock()
        async with self._read_lock:  # one request serves all who were waiting for it
            if self._read_s < since_s:
                read_s = clock()
                read_workers = partial(read_worker_functions, self._client, self._places)
                self._workers = await until_answered(read_workers)
                self._read_s = read_s
        others = (candidate for candidate in self._workers if candidate.worker.name != self._worker)
        return [candidate for candidate in others if not candidate.fault(queue, wanted)]


class LeftJobs:
    """Claims jobs left by other workers, for one worker and queue in one session.

    Each kind of left job is "announced" by a key, and each job has an "entry" under its kind. A
    worker first claims the entry, and then the job that it names. "Released" jobs are those that
    may pass a closed gate; they have the special kind RELEASED.
    """

    def __init__(
        self,
        client: KeyStore,
        session: KeptLease,
        places: Places,
        queue: str,
        worker: str,
        *,
        known: Callable[[], KnownFunctions],
        room: Callable[[], int],
        expected: set[bytes],
        guards: Sequence[Compare] | None = None,
        opening: Listen | None = None,
        is_outranked: Callable[[], bool] = bool,
        on_drained: Callable[[], object] = int,
        wants: Callable[[str], bool] = lambda _: True,
        room_in_call: Callable[[], int] = int,
        is_held_without: Callable[[KeyValue, bytes], bool] = lambda _job, _entry: False,
    ) -> None:
        """Prepare; nothing is sent.

        Args:
            client: connection to the store.
            session: the session whose lease holds the claims.
            places: the keys of the space.
            queue: the name of the queue.
            worker: the name of the worker that claims.
            known: returns the job functions that the worker can run.
            room: returns how many jobs may be claimed.
            expected: the keys of jobs that are being claimed; kept up to date here.
            guards: conditions for every claim; by default, that the queue is open to such jobs.
            opening: waits until those conditions may hold.
            is_outranked: tells whether released jobs must wait for those of an earlier queue.
            on_drained: called when `has_released` has become false.
            wants: tells whether to claim the jobs of a function now, although it can run them.
            room_in_call: returns how many jobs would fill a call of a batch function; 0 for none.
            is_held_without: tells whether the worker has got a job, but not through this entry.
        """
        self._client = client
        self._session = session
        self._places = places
        self._at = queue_keys = places.queue(queue)
        self._queue = queue
        self._worker = worker
        self._own_opening = opening
        self._guards = (unchanged_since(queue_keys.shut, 0),) if guards is None else tuple(guards)
        """The conditions that the queue's gates are unchanged since it was last found open."""
        self._access = Access(0, EVERY_REVISION)
        """Which jobs may start for as long as the guards hold."""
        self._is_outranked = is_outranked
        self._on_drained = on_drained
        self._wants = wants
        self.has_released = False
        """Whether the last claim of released jobs has found some, so that there may be more."""
        self._known = known
        self._room = room
        self._room_in_call = room_in_call
        self._is_held_without = is_held_without
        self._expected = expected
        self._wanted = Mirror(client, queue_keys.wanted)
        self._claim_tasks: dict[bytes, asyncio.Task[None] | None] = {}
        self._group: asyncio.TaskGroup | None = None
        self._take: Take | None = None
        self.has_room = asyncio.Event()
        """To be set when there may be room again."""
        self._room_signs: dict[str, bytes] = {}
        self._taking: dict[str, asyncio.Future[None]] = {}

    async def follow(self, take: Take, since: int | None = None) -> None:
        """Claim jobs while there is room, until cancelled or `is_idle_since` a revision.

        Raises:
            SessionLost: the session ended.
        """
        self._take = take
        try:
            async with AsyncExitStack() as following, asyncio.TaskGroup() as self._group:
                await self._call_with_retries(lambda: following.enter_async_context(self._wanted))
                while True:
                    self.update_waits()
                    if since is not None and self.is_idle_since(since):
                        return
                    await self._call_with_retries(self._wanted.change)
        finally:
            self._group = None
            self._claim_tasks.clear()
            self._mark_drained(RELEASED)

    def is_idle_since(self, revision: int) -> bool:
        """Tell whether no kind is announced, as of a revision or later."""
        return self._wanted.revision >= revision and not self._wanted.keys

    async def quiet(self) -> None:
        """Wait until the jobs that were being claimed when `follow` ended are delivered."""
        if self._taking:
            await asyncio.wait(self._taking.values())

    def update_waits(self) -> None:
        """Start a claim task for each announced kind that can run here; cancel obsolete ones."""
        if self._group is None:
            return
        for key, kv in self._wanted.keys.items():
            if key in self._claim_tasks:
                continue
            if key == self._at.wanted + RELEASED.kind.encode():
                self._claim_tasks[key] = join(self._group, self._wait_for(RELEASED))
            elif (wanted := decode_wanted(kv.value)) and self._known().can_run(wanted):
                self._claim_tasks[key] = join(self._group, self._wait_for(wanted))
        for key in self._claim_tasks.keys() - self._wanted.keys.keys():
            if (claim_task := self._claim_tasks.pop(key)) is not None:
                claim_task.cancel()
            if key == self._at.wanted + RELEASED.kind.encode():
                self._mark_drained(RELEASED)

    def _mark_drained(self, wanted: Wanted) -> None:
        """Record that no released jobs are left; does nothing for other kinds."""
        if wanted is RELEASED and self.has_released:
            self.has_released = False
            self._on_drained()

    async def _wait_for(self, wanted: Wanted) -> None:
        """Claim jobs of one kind whenever there is room, until cancelled."""
        queue_keys = self._at
        kind = wanted.kind
        taken_prefix = queue_keys.taken(kind) + self._worker.encode() + b"/"
        claimer = Claimer(
            self._client,
            self._session,
            queue_keys.left(kind),
            taken_prefix,
            lambda: self._guards,
            give_back=self._give_back_unless_used,
        )

        def count_claimable() -> int:
            must_wait = self._is_outranked() if wanted is RELEASED else not self._wants(wanted.name)
            free_slots = 0 if must_wait else min(self._room(), TAKEN_MAX)
            # Whole calls, or idle workers would each get a part of a gate's batch.
            call_size = self._room_in_call() if free_slots > 0 and wanted is RELEASED else 0
            return (
                max(call_size, free_slots - free_slots % call_size) if call_size > 0 else free_slots
            )

        def on_going_idle() -> list[TxnOp]:
            self._mark_drained(wanted)
            return self._withdraw_room_sign(kind)

        line = IdleLine(
            self._client,
            claimer,
            queue_keys.idle_for(kind),
            self._worker.encode(),
            self._own_opening or self._opening,
            room=count_claimable,
            entering=on_going_idle,
        )
        while True:
            if count_claimable() <= 0 and (deletes := self._withdraw_room_sign(kind)):
                await self._call_with_retries(partial(self._client.txn, (), deletes))
            while count_claimable() <= 0:
                self.has_room.clear()
                await self.has_room.wait()
            try:
                async with asyncio.timeout(QUIET_S):
                    entries = await line.claim(PAGE_JOBS)
            except TimeoutError:
                await self._retract_announcement(kind)
            except (Unavailable, MaybeDone) as error:
                log.warning("cannot claim", worker=self._worker, error=str(error))
                await pause_before_retry(error)
            else:
                self.has_released |= wanted is RELEASED and bool(entries)
                # Jobs that are claimed now must be passed on, even if this task is cancelled.
                self._taking[kind] = asyncio.ensure_future(self._take_all(wanted, entries))
                await outlasting(self._taking[kind])
                for entry in entries:
                    claimer.let_go(entry.key)

    def _put_room_sign(self, kind: str) -> TxnOp:
        """Return the operation that shows that this worker has room, until it is idle or full.

        A job can be admitted and left again before this worker is back in the idle line. Without
        the sign, it could lose its admission every time.
        """
        key = self._at.room_for(kind) + self._worker.encode()
        self._room_signs[kind] = key
        return ops.put(key, lease=self._session.lease)

    def _withdraw_room_sign(self, kind: str) -> list[TxnOp]:
        key = self._room_signs.pop(kind, None)
        return [] if key is None else [ops.delete(key)]

    async def _opening(self) -> None:
        """Update the guards if released jobs may start; otherwise wait for a gate to change."""
        access = await read_access(self._client, self._places, self._queue)
        if access.enqueued_before:
            self._access = access
            self._guards = (unchanged_since(self._at.shut, access.revision),)
            return
        closed_prefix = self._at.shut
        await until_changed(self._client, closed_prefix, access.revision, prefix=True)

    async def _retract_announcement(self, kind: str) -> None:
        """Delete the announcement of a kind, unless there are jobs of it after all."""
        txn = retract_left(self._at, kind)
        await self._call_with_retries(lambda: self._client.txn(txn.compare, txn.ops))

    async def _take_all(self, wanted: Wanted, entries: Sequence[KeyValue]) -> None:
        """Claim the job of each claimed entry, or send it to wait for its limits."""
        with suppress(SessionLost):  # the next claim raises it, if there is one
            if wanted is RELEASED:
                await self._take_released(entries)
                return
            for entry in entries:
                if entry.value == LIMITED:
                    await self._take_limited(wanted, entry)
                else:
                    await self._claim(wanted, [entry], self._at.parked, self._guards)

    async def _take_released(self, entries: Sequence[KeyValue]) -> None:
        """Claim the jobs that are still released: an entry may be older than a gate's change."""
        access = self._access
        guards = self._guards
        ready_prefix = self._at.ready
        keys = [ready_prefix + _item_of(entry) for entry in entries]
        job_kvs = await self._call_with_retries(lambda: read_keys(self._client, keys))
        released = []
        stale_entries = []
        largest_bytes = 1
        for entry, kv in zip(entries, job_kvs, strict=True):
            if kv is not None and access.lets_start(kv, decode_job(kv.value) or Job("")):
                released.append((entry, ops.modified(kv.key, "==", kv.mod_revision)))
                largest_bytes = max(largest_bytes, len(kv.value))
            else:
                stale_entries.append(entry)
        batch_size = max(1, REPLY_BYTES_MIN // (4 * largest_bytes))  # the reply has each job twice
        # In an open queue, an entry would let its job overtake older and more urgent ones.
        closed_prefix = self._at.shut
        is_closed = msgspec.structs.replace(
            ops.exists(closed_prefix), range_end=ops.prefix_end(closed_prefix)
        )
        for offset in range(0, len(released), batch_size):
            batch, unchanged_conditions = zip(*released[offset : offset + batch_size], strict=True)
            await self._claim(
                RELEASED, batch, ready_prefix, (*guards, is_closed, *unchanged_conditions)
            )
        if stale_entries:
            await self._delete_if(guards, stale_entries)

    async def _claim(
        self,
        wanted: Wanted,
        entries: Sequence[KeyValue],
        source_prefix: bytes,
        guards: Sequence[Compare],
    ) -> None:
        """Claim the jobs that `entries` refer to; delete or give back the entries that miss."""
        missed_entries, did_guards_hold = await self._claim_jobs(
            wanted, entries, source_prefix, guards
        )
        if not missed_entries:
            return
        if did_guards_hold:
            await self._delete_if((), missed_entries)
        elif wanted is RELEASED:  # the steward writes them again when the queue closes
            await self._delete_if([ops.missing(self._at.shut, prefix=True)], missed_entries)
        else:  # the queue has changed in the meantime
            await self._give_back(missed_entries)

    async def _claim_jobs(
        self,
        wanted: Wanted,
        entries: Sequence[KeyValue],
        source_prefix: bytes,
        guards: Sequence[Compare],
        extra_ops: Sequence[TxnOp] = (),
    ) -> tuple[list[KeyValue], bool]:
        """Claim and deliver jobs; return the entries that missed, and whether the guards held."""
        assert self._take is not None
        held_prefix = self._at.held_by(self._worker)
        lease = self._session.lease
        held_keys = {item: held_prefix + item for item in map(_item_of, entries)}
        reads = [ops.get(key) for key in held_keys.values()]
        txn_ops: list[TxnOp] = [
            ops.claim(source_prefix + item, key, lease) for item, key in held_keys.items()
        ]
        # A new steward may have written an entry again, which this worker could not claim twice.
        left_prefix = self._at.left(wanted.kind)
        txn_ops += [ops.delete(left_prefix + item) for item in held_keys]
        missed_entries = []
        self._expected.update(held_keys.values())
        try:
            reply = await self._call_with_retries(
                lambda: self._client.txn(guards, [*txn_ops, *extra_ops, *reads], reads)
            )
            for entry, job_kv in zip(entries, map(only, reply.replies[-len(reads) :]), strict=True):
                if job_kv and self._is_held_through(job_kv, entry):
                    self._take(job_kv, wanted, entry.key)
                else:
                    missed_entries.append(entry)
        finally:
            self._expected.difference_update(held_keys.values())
        return missed_entries, reply.succeeded

    def _is_held_through(self, job_kv: KeyValue, entry: KeyValue) -> bool:
        """Tell whether a job was claimed through this entry, which its outcome then deletes."""
        return job_kv.lease == self._session.lease and not self._is_held_without(job_kv, entry.key)

    async def _give_back_unless_used(self, entry: KeyValue) -> None:
        """Give back an entry that is found after a failed claim, unless its job runs here.

        Another worker would miss that job and delete the entry. If this worker then died, nothing
        would lead to the parked job.
        """
        job_kv = only(await self._client.get(self._at.held_by(self._worker) + _item_of(entry)))
        if not (job_kv and self._is_held_through(job_kv, entry)):
            await self._client.give_back(entry.key, entry.create_revision)

    async def _delete_if(self, guards: Sequence[Compare], entries: Sequence[KeyValue]) -> None:
        """Delete claimed entries, or give them back if a guard does not hold."""
        deletes = [_build_delete_op(entry) for entry in entries]
        if not (await self._call_with_retries(lambda: self._client.txn(guards, deletes))).succeeded:
            await self._give_back(entries)

    async def _give_back(self, entries: Sequence[KeyValue]) -> None:
        for entry in entries:
            await self._call_with_retries(
                partial(self._client.give_back, entry.key, entry.create_revision)
            )

    async def _take_limited(self, wanted: Wanted, entry: KeyValue) -> None:
        """Claim a job that has kept its admission; let any other job wait for its limits."""
        item = _item_of(entry)
        job_id = JobId(self._queue, item.decode())
        reads = [ops.get(entry.key), ops.get(self._at.parked + item)]
        while True:
            reply = await self._call_with_retries(lambda: self._client.txn(success=reads))
            entry_kv, kv = (
                only(op_reply) for op_reply in reply.replies if isinstance(op_reply, RangeReply)
            )
            if entry_kv is None or entry_kv.create_revision != entry.create_revision:
                return
            if kv is None:  # it may run here: after a lost answer, its entry is reported again
                is_gone = ops.missing(self._at.parked + item)
                await self._claim(wanted, [entry], self._at.parked, [is_gone])
                return
            job = decode_job(kv.value)
            txn = PendingTxn((), (ops.delete(entry.key),))
            if job is not None:
                kept = use_kept_admission(self._places, job_id, kv, job, self._session.lease)
                guards = (_still_claimed(entry), *self._guards, *kept.compare)
                missed, _ = await self._claim_jobs(
                    wanted, [entry], self._at.parked, guards, kept.ops
                )
                if not missed:
                    return
                txn = line_up(self._places, job_id, entry.key, kv, job)
            guards = (_still_claimed(entry), *txn.compare)
            txn_ops = (*txn.ops, self._put_room_sign(wanted.kind))
            await self._call_with_retries(partial(self._client.txn, guards, txn_ops))

    async def _call_with_retries[T](self, request: Callable[[], Awaitable[T]]) -> T:
        """Return the result of `request`, retrying until the cluster answers.

        Raises:
            SessionLost: the session ended first.
        """

        async def request_in_session() -> T:
            if self._session.lost.is_set():
                raise SessionLost
            with session_ends():
                return await request()

        on_error = warn(
            "cannot read the jobs that other workers could not run", worker=self._worker
        )
        return await until_answered(request_in_session, on_error)


def release_entry(entry: bytes, held: KeyValue) -> TxnOp:
    """Return the operation that deletes the entry through which the job `held` was claimed.

    An outcome can be sent twice. If the first send returned the job, this worker may have claimed
    the job's new entry under the same key. The conditions keep the second send from deleting that
    entry, without which no worker would find the job again.
    """
    token = held.create_revision
    delete = [ops.delete(entry)]
    if_older = ops.txn([ops.created(entry, "<", token)], delete)
    return ops.txn([ops.created(held.key, "==", token)], delete, [if_older])


def _still_claimed(entry: KeyValue) -> Compare:
    """Return the condition that this claim still exists, which stops delayed requests."""
    return ops.created(entry.key, "==", entry.create_revision)


def _build_delete_op(entry: KeyValue) -> TxnOp:
    """Build the operation that deletes an entry only if this claim of it still exists."""
    return ops.txn([_still_claimed(entry)], [ops.delete(entry.key)])


def _item_of(entry: KeyValue) -> bytes:
    """Return the last segment of an entry's key, which names the job in its queue."""
    return entry.key.rpartition(b"/")[2]
