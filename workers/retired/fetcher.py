"""Claims jobs from named queues, by waiting in a line of keys for each."""

import asyncio
from collections.abc import Callable, Container, Iterable, Sequence
from functools import partial
from typing import Any

import structlog

from coord.client import ops
from coord.client.concurrency.tasks import join
from coord.client.retrying import RETRY_S as RETRY_S
from coord.client.retrying import pause_before_retry
from coord.errors import CoordError, MaybeDone, Unavailable
from coord.protocol.limits import KEY_BYTES_MAX, REPLY_BYTES_MIN
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import ClaimReply, RangeReply, Reply, Txn, TxnOp, TxnReply
from coord.recipes.parts.claims import Claimer
from coord.recipes.parts.idle import IdleLine
from coord.recipes.parts.interfaces import KeptLease, KeyStore, UntilCompacted, next_batch
from coord.workers.jobs.fleet.functions import KnownFunctions, Wanted
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.transitions import put_back
from coord.workers.retired.offers import Offers
from coord.workers.worker.claiming.claimer import Fetched
from coord.workers.worker.claiming.losses import trusts_records
from coord.workers.worker.claiming.unrunnable_jobs import LeftJobs
from coord.workers.worker.held_job import Claim, claim_of
from coord.workers.worker.settings import WorkerSettings

log = structlog.get_logger("workers")


CANCELS_READ = 64  # with each claim; the watch of cancellations delivers the rest
CLAIM_MAX = 256

FULL_S = 0.02  # a worker without a free slot for so long leaves the lines
WITHDRAW_S = 1.0


class QueueFetcher:
    """Claims jobs from one queue, for one worker in one session.

    A job arrives in one of three ways: the worker claims it, perhaps after waiting in the line of
    idle workers; it is handed over to a slot that the worker has offered (`offers`); or another
    worker could not run it, and has left it (`left`).
    """

    def __init__(
        self,
        client: KeyStore,
        session: KeptLease,
        places: Places,
        queue: str,
        worker: str,
        room: Callable[[], int],
        offered: Callable[[], int],
        known: Callable[[], KnownFunctions] = KnownFunctions,
        room_for_left: Callable[[], int] = int,
    ) -> None:
        self.queue = queue
        self.is_waiting = False
        """Whether the queue was empty or closed at the last claim, with no news since."""
        self.under_way = 0
        self._client = client
        self._at = at = places.queue(queue)
        self._cancels = places.cancels
        self._places = places
        self._worker = worker
        self._expected: set[bytes] = set()
        guards = (ops.missing(at.shut, prefix=True),)
        self._seen_empty = False
        self._fetched: list[bytes] = []
        self._claimer = Claimer(
            client, session, at.ready, at.held_by(worker), lambda: guards,
            notes=at.handed_to(worker), expected=self._expected, give_back=self._put_back,
        )  # fmt: skip
        self._guards = guards
        self.offers = Offers(client, session, at, worker, known)
        self.left = LeftJobs(
            client, session, places, queue, worker,
            known=known, room=room_for_left, expected=self._expected,
        )  # fmt: skip
        self._line = IdleLine(
            client,
            self._claimer,
            at.idle,
            worker.encode(),
            self._opening,
            room=room,
            entering=lambda: self.offers.making(offered()),
        )

    async def _put_back(self, kv: KeyValue) -> None:
        """Requeue a job that a cancelled call has claimed; no attempt is counted."""
        job = decode_job(kv.value)
        if job is None:
            await self._client.give_back(kv.key, kv.create_revision)
            return
        job_id = JobId(self.queue, kv.key.removeprefix(self._at.held_by(self._worker)).decode())
        is_trusted = await trusts_records(self._client, self._places, job_id, kv, job)
        claimed = attempts.claimed(job, kv.claims, trusts_records=is_trusted)
        job, attempt, token = claimed.job, claimed.attempt, kv.create_revision
        readmit = job.metered and kv.claims > 1
        move = put_back(self._places, job_id, job, self._worker, token, attempt, readmit=readmit)
        await self._client.txn(move.compare, move.ops)

    def on_claim_ended(self, *claims: KeyValue) -> None:
        """Record that claims have ended. The same jobs may have been claimed again since."""
        self.offers.on_claim_ended(*map(claim_of, claims))
        holding = self._claimer.holding
        for claim in claims:
            held = holding.get(claim.key)
            if held is not None and held.create_revision == claim.create_revision:
                self._claimer.let_go(claim.key)

    def claiming(self, limit: int) -> Txn:
        """Return the claim of up to `limit` jobs, to be nested in a transaction."""
        return Txn(
            self._guards,
            (self._claimer.claiming(limit), self._reading_cancels()),
            (),
        )

    def claimed(self, reply: Reply, limit: int, *, hides: bool) -> Fetched:
        """Return the result of `claiming` from its reply.

        Args:
            reply: the reply.
            limit: the limit given to `claiming`.
            hides: whether the same transaction may have put jobs into the queue, which its claim
                does not return.
        """
        assert isinstance(reply, TxnReply)
        if not reply.succeeded:
            self.is_waiting, self._seen_empty = True, False
            return Fetched([], {})
        claim, cancels = reply.replies
        assert isinstance(claim, ClaimReply)
        self.is_waiting = self._seen_empty = not hides and _is_all(claim.kvs, limit)
        return Fetched(self._claimer.taken(claim), self._read_cancels((cancels,)))

    def doubt(self) -> None:
        """Record that the answer to a claim was lost."""
        self._claimer.doubt()

    async def recover(self) -> Fetched:
        """Return the jobs claimed by lost answers; no claim may be under way."""
        known = set(map(claim_of, self._claimer.holding.values()))
        held = await self._claimer.recover()
        return Fetched([kv for kv in held if claim_of(kv) not in known], {})

    def unknown_to(self, known: Container[Claim]) -> list[KeyValue]:
        """Return the claimed jobs that are not in `known`."""
        return [kv for kv in self._claimer.holding.values() if claim_of(kv) not in known]

    def last_fetched(self, known: Container[Claim]) -> list[KeyValue]:
        """Like `unknown_to` after `fetch` has returned, without a scan of all held jobs."""
        held = map(self._claimer.holding.get, self._fetched)
        return [kv for kv in held if kv is not None and claim_of(kv) not in known]

    def handed(self, kv: KeyValue) -> Fetched:
        """Record a job that was handed over; the result is empty if it was known already."""
        return Fetched([kv] if self._claimer.note(kv) else [], {})

    async def fetch(self, limit: int) -> dict[str, str]:
        """Wait in line until there are jobs, and claim up to `limit` of them.

        The claimed jobs are those that `unknown_to` returns. This includes jobs that were claimed
        just before the call was cancelled.

        Returns:
            Reasons by job id, for jobs of this queue whose cancellation was requested.

        Raises:
            SessionLost: the session ended.
        """
        seen_empty, self._seen_empty = self._seen_empty, False
        reading = (self._reading_cancels(),)
        after = (*reading, self.offers.taking_away())
        self.offers.is_published = True
        try:
            kvs = await self._line.claim(limit, after=after, seen_empty=seen_empty)
        except asyncio.CancelledError:
            # The worker has left the line, so its slots must not be offered any more.
            await self.offers.take_back()
            raise
        finally:
            self.offers.is_published = False
        self._fetched = list(dict.fromkeys(kv.key for kv in kvs))
        if not kvs:
            # There is no free slot: the next worker in line has the turn, and this one claims again
            # when it has a free slot.
            await self.offers.take_back()
            self.is_waiting = False
            return {}
        self.offers.taken_away()
        self.is_waiting = self._seen_empty = _is_all(kvs, self._line.limit)
        return self._read_cancels(self._claimer.answers)

    def _reading_cancels(self) -> TxnOp:
        prefix = self._cancels + self.queue.encode() + b":"
        return ops.get(prefix, prefix=True, limit=CANCELS_READ)

    def _read_cancels(self, replies: Iterable[Reply]) -> dict[str, str]:
        return {
            kv.key.removeprefix(self._cancels).decode(): kv.value.decode(errors="replace")
            for reply in replies
            if isinstance(reply, RangeReply)
            for kv in reply.kvs
        }

    async def _opening(self) -> None:
        """Return when the queue is open, or may have been opened."""
        reply = await self._client.get(self._at.shut, prefix=True, limit=1)
        if not reply.kvs:
            return
        start = reply.revision + 1
        with UntilCompacted():
            async with self._client.watch(
                self._at.shut, prefix=True, start_revision=start
            ) as watch:
                while True:
                    batch = await next_batch(watch)
                    if any(event.kind is EventKind.DELETE for event in batch.events):
                        return


def _is_all(kvs: Sequence[KeyValue], limit: int) -> bool:
    """Tell whether a claim emptied the queue: it was cut off neither by its limit nor by size."""
    if len(kvs) >= limit:
        return False
    return sum(len(kv.value) + 2 * KEY_BYTES_MAX for kv in kvs) < REPLY_BYTES_MIN // 2


class Fetcher:
    """Claims jobs from all queues of one worker in one session, with a `QueueFetcher` for each."""

    def __init__(
        self,
        client: KeyStore,
        session: KeptLease,
        settings: WorkerSettings,
        *,
        known: Container[Claim],
        free: Callable[[], int],
        take: Callable[[QueueFetcher, Fetched], None],
        functions: Callable[[], KnownFunctions] = KnownFunctions,
        room_for_left: Callable[[], int] = int,
    ) -> None:
        self._session = session
        self._settings = settings
        self._known = known
        self._free = free
        self._take = take
        self._group: asyncio.TaskGroup | None = None
        self._waits: dict[QueueFetcher, asyncio.Task[dict[str, str]]] = {}
        self._turn = 0
        self._following: list[asyncio.Task[None]] = []
        self._leaving: list[asyncio.Task[None]] = []
        self._closing: list[asyncio.Task[None]] = []
        self._full: asyncio.TimerHandle | None = None
        self._sources = {
            queue: QueueFetcher(
                client, session, settings.places, queue, settings.name, free, self._offered,
                functions, room_for_left,
            )
            for queue in settings.queues
        }  # fmt: skip

    def open(self, group: asyncio.TaskGroup) -> None:
        """Start; all waiting is done in tasks of this group."""
        self._group = group
        for source in self._sources.values():
            offers, left = source.offers, source.left
            self._following.append(group.create_task(offers.follow(partial(self._handed, source))))
            self._leaving.append(group.create_task(left.follow(partial(self._taken, source))))

    def recheck_left(self) -> None:
        """Check the jobs left by other workers again: this worker's functions may have changed."""
        for source in self._sources.values():
            source.left.update_waits()

    def on_capacity(self) -> None:
        """Called when there may be room again for jobs left by other workers."""
        for source in self._sources.values():
            source.left.has_room.set()

    def on_claim_ended(self, queue: str, *claims: KeyValue) -> None:
        """Record that claims in a queue have ended."""
        self._sources[queue].on_claim_ended(*claims)

    def freed(self, queue: str, claim: Claim) -> list[TxnOp]:
        """Return operations for the end of a claim: a slot that was offered is offered again."""
        return self._sources[queue].offers.settling(claim, self._offered())

    @property
    def is_active(self) -> bool:
        """Whether any queue may have jobs and is not being waited for."""
        return any(map(self._may_have_jobs, self._sources.values()))

    def wanted(self, room: int) -> list[tuple[QueueFetcher, int]]:
        """Divide free slots among the queues that may have jobs."""
        room -= sum(source.under_way for source in self._sources.values())
        if room <= 0 or self._group is None:
            return []
        active = list(filter(self._may_have_jobs, self._sources.values()))
        self._turn += 1
        divided = shares(min(room, CLAIM_MAX), len(active), self._turn, fair=self._settings.fair)
        return [(source, share) for source, share in zip(active, divided, strict=True) if share]

    def _may_have_jobs(self, source: QueueFetcher) -> bool:
        return not source.is_waiting and source not in self._waits

    def update_waits(self, source: QueueFetcher) -> None:
        """Wait in line for a queue if its last claim emptied it; for no queue if no slot is free.

        When `take` is called, the waiting task has already claimed.
        """
        if not source.is_waiting:
            if source in self._waits and not self._waits[source].cancelling():
                # A newer reply says that there are jobs after all.
                self._waits[source].cancel()
        elif self._group is not None and source not in self._waits:
            waiting = join(self._group, self._wait_for(source))
            if waiting is not None:
                self._waits[source] = waiting
                waiting.add_done_callback(partial(self._over, source))
        if self._free() <= 0 and self._full is None:
            # Most jobs end soon. Leaving the line at once would then cost transactions for nothing.
            self._full = asyncio.get_running_loop().call_later(FULL_S, self._leave_if_full)

    def _leave_if_full(self) -> None:
        self._full = None
        if self._free() <= 0:
            for each, waiting in self._waits.items():
                each.is_waiting = False  # claimed from again when there is a free slot
                waiting.cancel()

    async def stop(self) -> None:
        """Stop waiting and offering; jobs that were just claimed are passed to `take`.

        Jobs handed over in spite of this are received until `close`.
        """
        group, self._group = self._group, None
        if self._full is not None:
            self._full.cancel()
        await _end(*self._waits.values(), *self._leaving)
        if group is not None:
            closing = (join(group, source.offers.close()) for source in self._sources.values())
            self._closing = [task for task in closing if task is not None]
        if self._closing:
            await asyncio.wait(self._closing, timeout=WITHDRAW_S)
        for source in self._sources.values():
            self._take(source, Fetched(source.unknown_to(self._known), {}))

    async def close(self) -> None:
        """Stop receiving; jobs handed over up to the last moment are passed to `take`."""
        await _end(*self._closing, *self._following)
        withdrawn = (self._withdraw(source) for source in self._sources.values())
        failures = [error for error in await asyncio.gather(*withdrawn) if error]
        if failures:
            # A job handed over at the last moment returns to the queue when the session ends.
            log.warning("cluster unavailable", worker=self._settings.name, error=failures[0])

    async def _withdraw(self, source: QueueFetcher) -> str:
        """Withdraw the offers in one queue; return why that failed, or ""."""
        try:
            async with asyncio.timeout(WITHDRAW_S):
                await source.offers.withdraw(partial(self._handed, source))
        except (CoordError, TimeoutError) as error:
            return str(error) or f"no answer for {WITHDRAW_S:g} s"
        return ""

    def _offered(self) -> int:
        """Return how many slots to offer to one queue: the free ones, divided among all queues."""
        free = self._free()
        return max(1, free // max(1, len(self._sources))) if free > 0 else 0

    def _handed(self, source: QueueFetcher, kv: KeyValue) -> None:
        fetched = source.handed(kv)
        if fetched.kvs:
            self._take(source, fetched)

    def _taken(self, source: QueueFetcher, kv: KeyValue, wanted: Wanted, entry: bytes) -> None:
        source.handed(kv)
        self._take(source, Fetched([kv], {}, (wanted, entry)))

    async def _wait_for(self, source: QueueFetcher) -> dict[str, str]:
        while True:
            try:
                return await source.fetch(CLAIM_MAX)
            except (Unavailable, MaybeDone) as error:
                log.warning("cannot claim", worker=self._settings.name, error=str(error))
                await pause_before_retry(error)

    def _over(self, source: QueueFetcher, waiting: asyncio.Task[dict[str, str]]) -> None:
        """Take the claimed jobs, also if the wait was cancelled: it may just have succeeded."""
        del self._waits[source]
        if self._session.lost.is_set() or (not waiting.cancelled() and waiting.exception()):
            return
        if waiting.cancelled():
            self._take(source, Fetched(source.unknown_to(self._known), {}))
        else:
            self._take(source, Fetched(source.last_fetched(self._known), waiting.result()))


async def _end(*tasks: asyncio.Task[Any] | None) -> None:
    """Cancel tasks, and wait for their end; their group hears of their errors."""
    ending = [task for task in tasks if task is not None]
    for task in ending:
        task.cancel()
    if ending:
        await asyncio.wait(ending)


def shares(room: int, queues: int, turn: int, *, fair: bool) -> list[int]:
    """Return how many jobs to claim from each queue, in the order of the queues.

    Args:
        room: how many jobs to claim in all, 1 or more.
        queues: how many queues may have jobs.
        turn: a counter; each turn, the remainder goes to other queues.
        fair: whether to divide evenly; if not, all are claimed from the first queue.
    """
    if not queues:
        return []
    if not fair:
        return [room] + [0] * (queues - 1)
    share, remainder = divmod(room, queues)
    return [share + ((index - turn) % queues < remainder) for index in range(queues)]
