"""Claims jobs from the queues of a worker.

Queues that may have jobs are claimed from in the committer's transactions. When a queue is found
empty or closed, a task waits for it in line with other workers, until there is a job or this worker
has no free slot.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Container, Coroutine, Iterable, Sequence
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import Any

import structlog
from attrs import frozen

from coord.client import ops
from coord.client.tasks import join
from coord.errors import CoordError, MaybeDone, Unavailable
from coord.old_names.renamed import add_old_names
from coord.protocol.limits import KEY_BYTES_MAX, REPLY_BYTES_MIN
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import ClaimReply, RangeReply, Reply, Txn, TxnOp, TxnReply
from coord.recipes.errors import session_ends
from coord.recipes.parts.claims import Claimer
from coord.recipes.parts.idle import IdleLine
from coord.recipes.parts.interfaces import KeptLease, KeyStore, UntilCompacted, next_batch
from coord.workers.jobs.functions import KnownFunctions, Wanted
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.losses import after_losses, count_unstarted
from coord.workers.jobs.queue_patterns import is_pattern
from coord.workers.jobs.transitions import put_back
from coord.workers.worker.held_job import Claim, HeldJob, claim_of
from coord.workers.worker.offers import Offers
from coord.workers.worker.queue_finder import QueueFinder
from coord.workers.worker.settings import QUEUES_MAX, WorkerSettings
from coord.workers.worker.unrunnable_jobs import LeftJobs

RETRY_S = 0.2

log = structlog.get_logger("workers")


CANCELS_READ = 64  # with each claim; the watch of cancellations delivers the rest
CLAIM_MAX = 256

FULL_S = 0.02  # a worker without a free slot for so long leaves the lines
WITHDRAW_S = 1.0


# Claims from one queue: in the committer's transactions, or by waiting in line.
#
# Each claim requires that the queue is open. It also reads which jobs of the queue are to be
# cancelled, so that such a job is never started again.
@frozen
class Fetched:
    """The result of one claim.

    Attributes:
        kvs: the claimed keys, as they are now.
        cancels: reasons by job id, for jobs of this queue whose cancellation was requested.
        taken: for a job that other workers had left: what it needs, and the key to delete when its
            claim ends.
    """

    kvs: list[KeyValue]
    cancels: dict[str, str]
    taken: tuple[Wanted, bytes] | None = None


class QueueFetcher:
    """One queue of one worker in one session."""

    def __init__(
        self,
        client: KeyStore,
        session: KeptLease,
        places: KeyLayout,
        queue: str,
        worker: str,
        room: Callable[[], int],
        offered: Callable[[], int],
        known: Callable[[], KnownFunctions] = KnownFunctions,
        room_for_left: Callable[[], int] = int,
        is_outranked: Callable[[], bool] = bool,
        on_drained: Callable[[], object] = int,
    ) -> None:
        """Prepare; nothing is sent.

        Args:
            client: connection to the store.
            session: the session whose lease holds the claims.
            places: the keys of the space.
            queue: the name of the queue.
            worker: the name of the worker.
            room: returns the number of free slots.
            offered: returns how many slots to offer while waiting in line.
            known: returns the job functions that the worker can run.
            room_for_left: returns how many jobs left by other workers may be claimed.
            is_outranked: tells whether a queue that comes before this one may have jobs.
            on_drained: called when no more jobs that a gate has released are found.
        """
        self.queue = queue
        self.is_waiting = False
        """Whether the queue was empty or closed at the last claim, with no news since."""
        self.changed = asyncio.Event()
        """Set when `is_at_rest` may have changed."""
        self._under_way = 0
        self._is_doubtful = False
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
            is_outranked=is_outranked, on_drained=on_drained,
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

    @property
    def under_way(self) -> int:
        """Number of jobs requested by claims that are not yet answered."""
        return self._under_way

    @under_way.setter
    def under_way(self, count: int) -> None:
        self._under_way = count
        self.changed.set()

    @property
    def is_holding(self) -> bool:
        """Whether the worker holds a job of this queue."""
        return bool(self._claimer.holding)

    @property
    def holding(self) -> int:
        """How many jobs of this queue the worker holds."""
        return len(self._claimer.holding)

    @property
    def is_at_rest(self) -> bool:
        """Whether no job is held, and the committer has no claim open."""
        return not (self.is_holding or self._under_way or self._is_doubtful)

    async def _put_back(self, kv: KeyValue) -> None:
        """Return a job to the queue whose claim was cancelled; no attempt is counted."""
        job = decode_job(kv.value)
        if job is None:
            await self._client.give_back(kv.key, kv.create_revision)
            return
        job_id = JobId(self.queue, kv.key.removeprefix(self._at.held_by(self._worker)).decode())
        unstarted = await count_unstarted(self._client, self._places, job_id, kv, job)
        job = after_losses(job, kv.claims - 1, unstarted)
        attempt, token = job.tries + 1, kv.create_revision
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
        self.changed.set()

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
        self._is_doubtful = True

    async def recover(self) -> Fetched:
        """Return the jobs claimed by lost answers; no claim may be under way."""
        known = set(map(claim_of, self._claimer.holding.values()))
        held = await self._claimer.recover()
        self._is_doubtful = False
        self.changed.set()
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
    """All queues of one worker in one session."""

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
        for_call: Callable[[str], int] = lambda queue: 0,
        wake: Callable[[], object] = int,
    ) -> None:
        """Prepare; nothing is sent.

        Args:
            client: connection to the store.
            session: the session whose lease holds the claims.
            settings: the settings of the worker.
            known: the claims of all jobs that the worker knows it holds; always up to date.
            free: returns the number of free slots.
            take: called with jobs that were claimed by waiting in line.
            functions: returns the job functions that the worker can run.
            room_for_left: returns how many jobs left by other workers may be claimed.
            for_call: returns how many jobs of a queue fit into one slot, as a call of a batch
                function; 0 if each needs its own.
            wake: called when there are more queues to claim from.
        """
        self._for_call = for_call
        self._session = session
        self._settings = settings
        self._known = known
        self._free = free
        self._take = take
        self._wake = wake
        self._client = client
        self._functions = functions
        self._room_for_left = room_for_left
        self._group: asyncio.TaskGroup | None = None
        self._waits: dict[QueueFetcher, asyncio.Task[dict[str, str]]] = {}
        self._turns: Counter[int] = Counter()
        """By rank: with one count for all, claims of other ranks could always skip one queue."""
        self._following: dict[str, asyncio.Task[None]] = {}
        self._leaving: dict[str, asyncio.Task[None]] = {}
        """Tasks that claim jobs left by other workers; they end as soon as claiming stops."""
        self._closing: list[asyncio.Task[None]] = []
        self._full: asyncio.TimerHandle | None = None
        self._finders = {
            rank: QueueFinder(client, settings, entry, partial(self._found, rank))
            for rank, entry in enumerate(settings.queues)
            if is_pattern(entry)
        }
        self._finding: dict[str, asyncio.Task[None]] = {}
        self._ranks = {
            entry: rank for rank, entry in enumerate(settings.queues) if not is_pattern(entry)
        }
        """The queues that are served, each with the place of its name or pattern."""
        self._sources = {queue: self._source(queue) for queue in self._ranks}
        """The same queues, and those that are being given up."""
        self._retiring: dict[str, asyncio.Task[None]] = {}
        self._wanted_again: dict[str, int] = {}
        """The ranks of queues that have got jobs while their waits were still being ended."""

    @property
    def queues(self) -> tuple[str, ...]:
        """The queues that are served now, in order."""
        return tuple(sorted(self._ranks, key=lambda queue: (self._ranks[queue], queue)))

    @property
    def warnings(self) -> tuple[str, ...]:
        """A message for each pattern with more queues than can be served at a time."""
        return tuple(finder.warning for finder in self._finders.values() if finder.warning)

    def _source(self, queue: str) -> QueueFetcher:
        return QueueFetcher(
            client=self._client,
            session=self._session,
            places=self._settings.places,
            queue=queue,
            worker=self._settings.name,
            room=lambda: self._widened(queue, self._free()),
            offered=partial(self._offered, queue),
            known=self._functions,
            room_for_left=lambda: self._capped(queue, self._room_for_left()),
            is_outranked=partial(self._is_outranked, queue),
            on_drained=self._on_drained,
        )

    def _is_outranked(self, queue: str) -> bool:
        own = self._ranks.get(queue, 0)
        earlier = (self._sources[each] for each, rank in self._ranks.items() if rank < own)
        have_jobs = (
            (source.left.has_released or not source.is_waiting) and self._capped(source.queue, 1)
            for source in earlier
        )
        return not self._settings.fair and any(have_jobs)

    def _on_drained(self) -> None:
        self.on_capacity()
        self._wake()

    def open(self, group: asyncio.TaskGroup) -> None:
        """Start; all waiting is done in tasks of this group."""
        self._group = group
        for queue, rank in self._ranks.items():
            self._serve(queue, rank)
        for rank, finder in self._finders.items():
            self._start(self._finding, self._settings.queues[rank], finder.run())

    def _start(
        self, among: dict[str, asyncio.Task[None]], name: str, work: Coroutine[Any, Any, None]
    ) -> None:
        assert self._group is not None
        if (task := join(self._group, work)) is not None:
            among[name] = task

    # --- queues that come and go ---

    def _found(self, rank: int, added: Collection[str], dropped: Collection[str]) -> None:
        if self._group is None:
            return
        for queue in dropped:
            self._wanted_again.pop(queue, None)
            self._ranks.pop(queue, None)
            if queue not in self._retiring:
                self._start(self._retiring, queue, self._retire(self._sources[queue]))
        for queue in added:
            if queue in self._retiring:
                self._wanted_again[queue] = rank
                self._sources[queue].changed.set()
            else:
                self._serve(queue, rank)
        self._wake()

    def _serve(self, queue: str, rank: int) -> None:
        if queue not in self._sources:
            self._sources[queue] = self._source(queue)
        source = self._sources[queue]
        source.is_waiting = False
        self._ranks[queue] = rank
        if queue not in self._following:
            self._start(self._following, queue, source.offers.follow(partial(self._handed, source)))
        self._start(self._leaving, queue, source.left.follow(partial(self._taken, source)))

    async def _retire(self, source: QueueFetcher) -> None:
        """Stop claiming from a queue; forget it after its last job, unless it is wanted again."""
        queue = source.queue
        await _end(self._waits.get(source), self._leaving.get(queue))
        self._leaving.pop(queue, None)
        await source.left.quiet()
        await source.offers.close()
        is_clean = False
        while queue not in self._wanted_again and not (is_clean and source.is_at_rest):
            if source.is_at_rest:
                is_clean = await self._clean_up(source)
            else:
                source.changed.clear()
                await source.changed.wait()
        del self._retiring[queue]
        if self._group is None:
            return
        if queue in self._wanted_again:
            self._serve(queue, self._wanted_again.pop(queue))
            self._wake()
        else:
            # A job that was handed over unheard has left a note, for which the finder looks.
            del self._sources[queue]
            if (following := self._following.pop(queue, None)) is not None:
                following.cancel()

    async def _clean_up(self, source: QueueFetcher) -> bool:
        """Take what a cancelled wait may have claimed; return whether the cluster answered."""
        try:
            with session_ends(self._session):
                self._take(source, await source.recover())
        except (Unavailable, MaybeDone) as error:
            log.warning("cannot look up claims", worker=self._settings.name, error=str(error))
            await asyncio.sleep(RETRY_S)
            return False
        return True

    # --- claiming ---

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

    def release_ops(self, jobs: Iterable[HeldJob]) -> list[TxnOp]:
        """Return operations for the ends of claims: slots that were offered are offered again."""
        return [
            step
            for queue, some in groupby(jobs, attrgetter("id.queue"))
            if (offers := self._sources[queue].offers).is_in_use
            for held in some
            for step in offers.settling(claim_of(held.kv), self._offered(queue))
        ]

    @property
    def is_active(self) -> bool:
        """Whether any queue may have jobs and is not being waited for."""
        return any(map(self._may_have_jobs, self._sources.values()))

    def wanted(self, room: int, also: Container[str] = ()) -> list[tuple[QueueFetcher, int]]:
        """Divide free slots among the queues that may have jobs.

        Args:
            room: number of free slots; claims under way are not yet subtracted.
            also: queues that may have jobs although they were found empty.
        """
        room -= sum(source.under_way for source in self._sources.values())
        if room <= 0 or self._group is None:
            return []
        if not all(finder.has_searched for finder in self._finders.values()):
            return []  # its queues may come first
        active = [
            source
            for queue, source in self._sources.items()
            if (self._may_have_jobs(source) or (queue in also and queue in self._ranks))
            and self._capped(queue, 1)
        ]
        first = 0
        if not self._settings.fair:
            releasing = (queue for queue in self._ranks if self._sources[queue].left.has_released)
            with_room = (queue for queue in releasing if self._capped(queue, 1))
            queues = (*(source.queue for source in active), *with_room)
            first = min((self._ranks[queue] for queue in queues), default=0)
            active = [source for source in active if self._ranks[source.queue] == first]
        self._turns[first] += 1
        # Each queue with a share is an operation of the transaction.
        room = min(room, CLAIM_MAX if len(active) <= QUEUES_MAX else QUEUES_MAX)
        divided = shares(room, len(active), self._turns[first], fair=True)
        return [
            (source, self._widened(source.queue, share))
            for source, share in zip(active, divided, strict=True)
            if share
        ]

    def _widened(self, queue: str, slots: int) -> int:
        """Return how many jobs of a queue to claim for some free slots."""
        wanted = max(slots, min(CLAIM_MAX, self._for_call(queue))) if slots > 0 else slots
        return self._capped(queue, wanted)

    def _capped(self, queue: str, wanted: int) -> int:
        """Return how many of the wanted jobs the slots of their queue allow."""
        if (slots := self._settings.queue_slots.get(queue)) is None:
            return wanted
        source = self._sources[queue]
        return max(0, min(wanted, slots - source.holding - source.under_way))

    def rank(self, job: JobId) -> tuple[int, str]:
        """Return what sorts jobs in the order in which this worker prefers them."""
        return 0 if self._settings.fair else self._ranks.get(job.queue, 0), job.item[0]

    def expect(self, queue: str) -> None:
        """Note that a queue has just got a job, so that later queues do not get its slot."""
        if queue in self._ranks:
            self._sources[queue].is_waiting = False
            if (waiting := self._waits.get(self._sources[queue])) and not waiting.cancelling():
                waiting.cancel()

    def is_drained(self, queue: str) -> bool:
        """Tell whether a queue was empty or closed at its last claim, with no news since."""
        return queue not in self._ranks or self._sources[queue].is_waiting

    def _may_have_jobs(self, source: QueueFetcher) -> bool:
        return not source.is_waiting and source not in self._waits and source.queue in self._ranks

    def update_waits(self, source: QueueFetcher) -> None:
        """Wait in line for a queue if its last claim emptied it; for no queue if no slot is free.

        When `take` is called, the waiting task has already claimed.
        """
        rank = self._ranks.get(source.queue)
        if rank in self._finders:
            self._finders[rank].record_claim(
                source.queue, is_drained=source.is_waiting, is_used=source.is_holding
            )
        if not source.is_waiting:
            if source in self._waits and not self._waits[source].cancelling():
                # A newer reply says that there are jobs after all.
                self._waits[source].cancel()
        elif self._group is not None and source not in self._waits and rank is not None:
            waiting = join(self._group, self._wait_for(source))
            if waiting is not None:
                self._waits[source] = waiting
                self.on_capacity()  # it no longer outranks later queues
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
        for_patterns = (*self._finding.values(), *self._retiring.values())
        await _end(*self._waits.values(), *self._leaving.values(), *for_patterns)
        if group is not None:
            closing = (join(group, source.offers.close()) for source in self._sources.values())
            self._closing = [task for task in closing if task is not None]
        if self._closing:
            await asyncio.wait(self._closing, timeout=WITHDRAW_S)
        for source in self._sources.values():
            self._take(source, Fetched(source.unknown_to(self._known), {}))

    async def close(self) -> None:
        """Stop receiving; jobs handed over up to the last moment are passed to `take`."""
        await _end(*self._closing, *self._following.values())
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

    def _offered(self, queue: str) -> int:
        """Return how many slots to offer to one queue: the free ones, divided among all queues."""
        free = 0 if queue in self._settings.queue_slots else self._free()
        return max(1, free // max(1, len(self._ranks))) if free > 0 else 0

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
                await asyncio.sleep(RETRY_S)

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
    each, left = divmod(room, queues)
    return [each + ((place - turn) % queues < left) for place in range(queues)]


add_old_names(__name__)
