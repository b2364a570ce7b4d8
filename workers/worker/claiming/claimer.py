"""Claims the jobs of a worker: one claim over all its queues, which waits in a member.

The worker only says how much room it has. The member knows which queues have jobs, chooses among
them by the worker's order, and answers when it has claimed some (`store/claim_waits.py`). So an
empty queue costs a worker nothing, and a waiting worker costs the cluster no write.
"""

import asyncio
from collections.abc import Collection, Mapping
from functools import partial
from itertools import islice
from typing import Protocol

from coord.client.retrying import RETRY_S, pause_before_retry
from coord.client.waiting_claim import open_claim
from coord.errors import ErrorCode, MaybeDone, Refused, Unavailable
from coord.process.event_log import EventLog
from coord.protocol.limits import CLAIM_SOURCES_MAX
from coord.protocol.model import KeyValue
from coord.protocol.requests import Txn, TxnReply
from coord.protocol.waiting_claims import Demand, Sources, results_by_folder
from coord.recipes.errors import session_ends
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeptLease, KeyStore
from coord.workers.jobs.fleet.functions import KnownFunctions, Wanted
from coord.workers.jobs.job import JobId
from coord.workers.jobs.queries.queue_patterns import best_match, is_pattern, queues_with
from coord.workers.worker.claiming.announcements import Announcements
from coord.workers.worker.claiming.unrunnable_jobs import LeftJobs
from coord.workers.worker.held_job import Claim, claim_of
from coord.workers.worker.held_job import Fetched as Fetched
from coord.workers.worker.settings import WorkerSettings

CLAIM_MAX = 512
LINGER_S = 0.01  # how long a claim after very short jobs waits to be sent with their outcomes
SETTLE_S = 1.0  # how long a stopping worker waits to learn what its last claim has taken
RECENT_MAX = 64  # queues of patterns that the registry names

log = EventLog("workers")


class ClaimerOwner(Protocol):
    """Says what a worker can take, and receives it."""

    @property
    def claims(self) -> Collection[Claim]:
        """The claims of all jobs that the worker knows it holds."""
        ...

    @property
    def known(self) -> KnownFunctions:
        """The job functions that the worker can run."""
        ...

    def is_held_without(self, job: KeyValue, entry: bytes) -> bool:
        """Tell whether the worker holds this claim of a job, but not through this entry."""
        ...

    def may_linger(self, *, has_backlog: bool) -> bool:
        """Return whether the next claim can wait for an outcome without leaving a slot idle."""
        ...

    def room_to_claim(self, *, has_backlog: bool) -> int:
        """Return how many jobs to claim; ahead of free slots only from a backlog."""
        ...

    def room_for_left(self) -> int:
        """Return how many jobs left by other workers may be claimed."""
        ...

    def wants_left(self, queue: str, name: str) -> bool:
        """Tell whether to claim the jobs of a function that other workers have left."""
        ...

    def room_by_queue(self) -> Mapping[str, int]:
        """Return how many more jobs fit into the queues that have their own slots."""
        ...

    def room_in_calls(self) -> Mapping[str, int]:
        """Return how many jobs of some queues fit into one slot, as a call of a batch function."""
        ...

    def on_fetched(self, queue: str, fetched: Fetched) -> None:
        """Receive claimed jobs."""
        ...

    def on_drained(self) -> None:
        """Called when queues that may have had jobs were found empty."""
        ...


class JobClaimer:
    """Claims jobs from all queues of one worker, during one session.

    The "demand" is the number of jobs that the claim asks for. A queue's "rank" is its position in
    the worker's order of preference. To "linger" is to delay the next claim briefly, so that it is
    sent together with outcomes. "Left" jobs are those that other workers could not run; see
    `unrunnable_jobs`.
    """

    def __init__(
        self, client: KeyStore, session: KeptLease, settings: WorkerSettings, owner: ClaimerOwner
    ) -> None:
        self._client = client
        self._session = session
        self._settings = settings
        self._places = settings.places
        self._owner = owner
        self._ranks = {queue: position for position, queue in enumerate(settings.queues)}
        self._patterns = tuple(filter(is_pattern, settings.queues))
        self._sources = _sources_of(settings)
        self._target = f"held/{settings.name}/".encode()
        self._claim = open_claim(client, self._sources, session.lease, self._target)
        self._has_new_queues = False
        """Whether the claim must be replaced after its next answer, when it can take no job."""
        self._backlogs: Collection[str] | None = None
        """The queues that still had jobs after the last claim; None before the first answer."""
        self._recent_queues: dict[str, None] = {}
        self._claim_max = CLAIM_MAX
        self._is_open = self._is_scheduled = False
        self._is_reading = False
        """Whether `run` waits for an answer, so that there may be a demand."""
        self._linger_timer: asyncio.TimerHandle | None = None
        self._settled: asyncio.Future[None] | None = None
        self._expected: set[bytes] = set()  # keys of left jobs that are being claimed
        self._seen: set[Claim] | None = None  # all claims since `_recover_lost_claim` began
        self._announcements = Announcements(
            client,
            session,
            settings,
            self._create_left_jobs,
            self._on_left_job_claimed,
            self.update_soon,
        )
        self._announcements_task: asyncio.Task[None] | None = None

    @property
    def queues(self) -> tuple[str, ...]:
        """The named queues, and those of patterns that had the last jobs, in order."""
        named_queues = (queue for queue in self._ranks if queue not in self._patterns)
        return tuple(
            sorted(
                (*named_queues, *self._recent_queues),
                key=lambda queue: (self._position_of(queue), queue),
            )
        )

    def rank(self, job: JobId) -> tuple[int, str]:
        """Return a sort key by this worker's preference: queue rank, then job priority."""
        return self._rank(job.queue), job.item[0]

    def is_drained(self, queue: str) -> bool:
        """Return whether the last claim left no jobs in `queue`; False before the first one."""
        return self._backlogs is not None and queue not in self._backlogs

    def open(self, group: asyncio.TaskGroup) -> None:
        """Start to claim; `run` must be running."""
        self._is_open = True
        if self._ranks:
            self._announcements_task = group.create_task(self._announcements.run())

    def add_queues(self, settings: WorkerSettings) -> None:
        """Adopt settings with more queues. The old and new queues must all have one rank."""
        self._settings = settings
        self._ranks = {queue: position for position, queue in enumerate(settings.queues)}
        self._patterns = tuple(filter(is_pattern, settings.queues))
        self._announcements.add_queues(settings)
        self._has_new_queues = True
        self.update_soon()

    def update_soon(self) -> None:
        """Tell the member at the end of this loop iteration how much room there is."""
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._update)

    def stop_lingering(self) -> None:
        """Send the claim that was delayed to share a message and a log entry with outcomes."""
        if self._linger_timer is not None:
            self._linger_timer.cancel()
            self._linger_timer = None
            self.update_soon()

    def recheck_left(self) -> None:
        """Check the jobs left by other workers again: this worker's functions may have changed."""
        for left_jobs in self._announcements.left.values():
            left_jobs.update_waits()

    async def run(self) -> None:
        """Pass claimed jobs to the owner, until cancelled.

        Raises:
            SessionLost: the session's lease has ended.
        """
        is_in_doubt = False
        try:
            while True:
                try:
                    with session_ends(self._session):
                        if is_in_doubt:
                            await self._recover_lost_claim()
                            is_in_doubt = False
                        await self._read_answer()
                except (Unavailable, MaybeDone) as error:
                    log.warning("cannot claim", worker=self._settings.name, error=str(error))
                    is_in_doubt |= isinstance(error, MaybeDone)
                    await pause_before_retry(error)
                except Refused as error:
                    if error.code is not ErrorCode.REPLY_TOO_LARGE or self._claim_max == 1:
                        raise
                    self._claim_max //= 2
        finally:
            self._is_reading = False
            self._claim.close()

    async def stop(self) -> None:
        """Stop claiming; jobs that were just claimed are passed on, if the cluster answers soon."""
        self._is_open = False
        if self._announcements_task:
            self._announcements_task.cancel()
            self._settled = asyncio.get_running_loop().create_future()
            self._update()
            await asyncio.wait((self._settled,), timeout=SETTLE_S)
            await asyncio.wait((self._announcements_task,))
        if not self.is_settled:  # a job claimed at the last moment returns when the session ends
            reason = f"no answer for {SETTLE_S:g} s"
            log.warning("cluster unavailable", worker=self._settings.name, error=reason)

    @property
    def is_settled(self) -> bool:
        """Whether claiming has stopped, and the owner knows of all claimed jobs."""
        return not self._announcements_task or (self._settled is not None and self._settled.done())

    # --- asking ---

    def _update(self) -> None:
        """Send the current demand to the member, or end the waiting claim if it is obsolete."""
        self._is_scheduled = False
        if self._is_open and not self._has_new_queues:
            if self._linger_timer is not None:
                return
            demand = self._build_demand()
            self._announcements.on_room(self._is_next if demand.room else None)
            if self._is_reading:
                self._claim.ask(demand, wants_notice=self._has_backlog)
        elif self._is_reading and not self.is_settled:
            self._claim.write(Txn())

    @property
    def _has_backlog(self) -> bool:
        return self._backlogs is None or bool(self._backlogs)

    def _build_demand(self) -> Demand:
        """Return how many jobs to claim, from which ranks, and with which limits per queue."""
        room = min(self._owner.room_to_claim(has_backlog=self._has_backlog), self._claim_max)
        if room <= 0 or not self._ranks:
            return Demand()
        room_by_queue = self._owner.room_by_queue()
        room_in_calls = self._owner.room_in_calls()
        ranks = self._count_claimable_ranks(room_by_queue)
        if self._settings.excluded_queues:  # they are the last rank, which is never asked for
            ranks = ranks or len(self._sources.ranks) - 1
        if not (room_by_queue or room_in_calls):
            return Demand(room, ranks)
        bounds = [
            (
                f"{queue}/".encode(),
                min(room_in_calls.get(queue, 0), self._claim_max),
                self._claim_max_for(queue, room_by_queue),
            )
            for queue in {**room_by_queue, **room_in_calls}
        ]
        return Demand(room, ranks, tuple(bounds[:CLAIM_SOURCES_MAX]))

    def _count_claimable_ranks(self, room_by_queue: Mapping[str, int]) -> int:
        """Return how many ranks of queues the claim may cover; 0 for all.

        Jobs that a gate has released are claimed separately, and queues of later ranks must wait
        for them. They also wait for a queue whose announcements have not been read yet.
        """
        left_by_queue = self._announcements.left
        unread = self._announcements.unread
        if not (left_by_queue or unread):
            return 0
        releasing_queues = (
            queue
            for queue, left_jobs in left_by_queue.items()
            if left_jobs.has_released and room_by_queue.get(queue, 1) > 0
        )
        return min(
            (self._rank(queue) + 1 for queue in (*releasing_queues, *islice(unread, 1))), default=0
        )

    def _claim_max_for(self, queue: str, room_by_queue: Mapping[str, int]) -> int:
        """Return the maximum number of jobs that one claim may take from `queue`."""
        return max(0, min(room_by_queue.get(queue, CLAIM_MAX), self._claim_max))

    def _is_next(self, queue: str) -> bool:
        """Tell whether a job of a queue would be claimed, as far as the other queues decide."""
        return self._owner.room_by_queue().get(queue, 1) > 0 and not self._is_outranked(queue)

    def _is_outranked(self, queue: str) -> bool:
        """Return whether a queue of an earlier rank has, or may have, jobs to claim first."""
        own_rank = self._rank(queue)
        room_by_queue = self._owner.room_by_queue()
        if own_rank and self._backlogs is None:
            return True
        releasing_queues = (
            other_queue
            for other_queue, left_jobs in self._announcements.left.items()
            if left_jobs.has_released
        )
        queues_with_jobs = (*(self._backlogs or ()), *releasing_queues)
        return any(
            self._rank(other_queue) < own_rank and room_by_queue.get(other_queue, 1) > 0
            for other_queue in queues_with_jobs
        )

    def _rank(self, queue: str) -> int:
        """Return the rank of a queue, lowest first; all queues have rank 0 in a fair worker."""
        return 0 if self._settings.fair else self._position_of(queue)

    def _position_of(self, queue: str) -> int:
        """Return the position of a queue, or of its best pattern, in the worker's list."""
        if queue not in self._ranks:
            queue = best_match(self._patterns, queue) or queue
        return self._ranks.get(queue, 0)

    # --- receiving ---

    async def _read_answer(self) -> None:
        """Wait for the member's next answer to the claim, and handle it."""
        self._is_reading = True
        self.update_soon()
        try:
            answer = await self._claim.next()
        finally:
            self._is_reading = False
        if isinstance(answer, TxnReply):
            if self._has_new_queues:
                self._replace_claim()
            if not self._receive(answer):
                await asyncio.sleep(RETRY_S)
            self._claim_max = (
                min(CLAIM_MAX, 2 * self._claim_max) if answer.replies else self._claim_max
            )
            if not self._is_open and self._settled is not None and not self._settled.done():
                self._settled.set_result(None)
        else:
            self._on_drained()

    def _replace_claim(self) -> None:
        self._has_new_queues = False
        self._claim.close()
        self._sources = _sources_of(self._settings)
        self._claim = open_claim(self._client, self._sources, self._session.lease, self._target)

    def _receive(self, reply: TxnReply) -> bool:
        """Give a reply's jobs to the owner; return False if jobs exist but none was claimed."""
        claim_results = list(results_by_folder(reply))
        results_by_queue = {
            self._queue_of(claim_result.kvs[0]): claim_result
            for claim_result in claim_results
            if claim_result.kvs
        }
        had_backlog = self._has_backlog
        if results_by_queue:
            self._backlogs = [
                queue for queue, claim_result in results_by_queue.items() if claim_result.left
            ]
        cancels_prefix = self._places.cancels
        for queue, claim_result in results_by_queue.items():
            cancel_reasons = {
                kv.key.removeprefix(cancels_prefix).decode(): kv.value.decode(errors="replace")
                for kv in claim_result.notes
            }
            self._deliver_jobs(queue, Fetched(list(claim_result.kvs), cancel_reasons))
        if had_backlog and results_by_queue:
            self._owner.on_drained()
        has_backlog = self._has_backlog
        if (
            results_by_queue
            and not self._linger_timer
            and self._owner.may_linger(has_backlog=has_backlog)
        ):
            self._linger_timer = asyncio.get_running_loop().call_later(
                LINGER_S, self.stop_lingering
            )
        return bool(results_by_queue) or not any(
            claim_result.left for claim_result in claim_results
        )

    def _on_drained(self) -> None:
        if self._has_backlog:
            self._backlogs = ()
            self._owner.on_drained()

    def _deliver_jobs(self, queue: str, fetched: Fetched) -> None:
        """Give claimed jobs to the owner, and remember their queue if a pattern matched it."""
        if queue not in self._ranks:
            self._recent_queues[queue] = self._recent_queues.pop(queue, None)
            if len(self._recent_queues) > RECENT_MAX:
                del self._recent_queues[next(iter(self._recent_queues))]
        if self._seen is not None:
            self._seen.update(map(claim_of, fetched.kvs))
        self._owner.on_fetched(queue, fetched)

    def _queue_of(self, kv: KeyValue) -> str:
        start = len(self._sources.root)
        return kv.key[start : kv.key.index(b"/", start)].decode(errors="replace")

    async def _recover_lost_claim(self) -> None:
        """Find the jobs of a claim whose answer was lost, and give them to the owner."""
        self._claim.write(Txn())  # after its answer, the lost one can no longer take effect
        while not isinstance(answer := await self._claim.next(), TxnReply):
            pass
        self._receive(answer)
        # Use a copy that only grows. A job that is settled during the reads below would otherwise
        # look new, and run twice.
        self._seen = known_claims = set(self._owner.claims)
        try:
            queue_patterns = self._settings.queues
            for queue in await queues_with(
                self._client, self._places, queue_patterns, (self._target,)
            ):
                held_prefix = self._places.queue(queue).held_by(self._settings.name)
                kvs, _ = await read_all(self._client, held_prefix, prefix=True)
                # An earlier session of the same name may still hold jobs here.
                session_kvs = (kv for kv in kvs.values() if kv.lease == self._session.lease)
                unknown_kvs = [
                    kv
                    for kv in session_kvs
                    if claim_of(kv) not in known_claims and kv.key not in self._expected
                ]
                if unknown_kvs:
                    self._deliver_jobs(queue, Fetched(unknown_kvs, {}))
        finally:
            self._seen = None

    # --- jobs that others have left, or that pass a closed gate ---

    def _create_left_jobs(self, queue: str) -> LeftJobs:
        """Create the claimer for the left and gate-released jobs of one queue."""

        def room() -> int:
            free_slots = self._owner.room_for_left()
            return min(free_slots, self._owner.room_by_queue().get(queue, free_slots))

        def room_in_call() -> int:
            call_room = self._owner.room_in_calls().get(queue, 0)
            if not call_room or self._owner.room_to_claim(has_backlog=False) <= 0:
                return 0
            return min(call_room, self._owner.room_by_queue().get(queue, call_room))

        return LeftJobs(
            self._client, self._session, self._places, queue, self._settings.name,
            known=lambda: self._owner.known, room=room, expected=self._expected,
            is_outranked=lambda: self._is_outranked(queue), on_drained=self.update_soon,
            wants=partial(self._owner.wants_left, queue), room_in_call=room_in_call,
            is_held_without=self._owner.is_held_without,
        )  # fmt: skip

    def _on_left_job_claimed(self, kv: KeyValue, wanted: Wanted, entry: bytes) -> None:
        """Give the owner a left job that was claimed through the key `entry`."""
        self._deliver_jobs(self._queue_of(kv), Fetched([kv], {}, (wanted, entry)))


def _queue_prefixes(queue_patterns: Collection[str]) -> tuple[bytes, ...]:
    """Return the key prefix of each queue name or pattern, relative to the queues' root."""
    return tuple(
        (name[:-1] if is_pattern(name) else f"{name}/").encode() for name in queue_patterns
    )


def _sources_of(settings: WorkerSettings) -> Sources:
    """Return the queues to claim from, by rank; excluded queues form the last rank."""
    prefixes = _queue_prefixes(settings.queues)
    excluded_prefixes = _queue_prefixes(settings.excluded_queues)
    served_ranks = [prefixes] if settings.fair else [(prefix,) for prefix in prefixes]
    ranks = (*served_ranks, excluded_prefixes) if excluded_prefixes else tuple(served_ranks)
    return Sources(settings.places.queues, ranks, b"ready/", b"shut/", settings.places.cancels)
