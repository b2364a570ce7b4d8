"""Tells the claimer how many jobs a session can take.

- A worker claims as many jobs as it has free slots. It can serve up to 1,000 queues and patterns.
- Single jobs go to the waiting workers in turn, and a burst is divided evenly among them.
- If there is a backlog of short jobs, a worker prefetches about 20 ms of work per slot. A job that
  has waited in the worker for a quarter of a second is returned, so that another worker can run it.
- A worker prefetches only while its jobs and their results take less than 8 MiB, judging by the
  size of its recent jobs. An empty slot gets a job of any size. While more than 32 MiB of results
  wait to be stored, the worker gives its processes no further jobs.
- With several queues, the first one with jobs is served first; `--fair` serves all equally. A queue
  that is paused or closed by a gate is skipped.
- When a job under a limit or an order key ends, the worker may reserve its slot for the next such
  job, for up to half a second.
"""

from collections.abc import Callable, Collection, Mapping

from coord.protocol.model import KeyValue
from coord.workers.jobs.fleet.functions import KnownFunctions
from coord.workers.worker.claiming.circuit_breaker import CircuitBreaker
from coord.workers.worker.claiming.claimer import Fetched, JobClaimer
from coord.workers.worker.claiming.kept_slots import KeptSlots
from coord.workers.worker.held_job import (
    Claim,
    HeldJob,
    claim_of,
)
from coord.workers.worker.running.runner import Runner
from coord.workers.worker.session_context import SessionContext

AHEAD_OF_RECORDS = 4  # jobs per slot; one that waits for its record takes a round trip
REFILL_AT = 2  # such jobs per slot
# The maximum number of suspect jobs that wait without using a slot.
SUSPECTS_MAX = 1_000


class FreeCapacity:
    """Computes the free capacity of one session; implements `ClaimerOwner`.

    "Room" is a number of jobs that may be claimed. A "record" stores the start of a job before it
    runs; see `claim_records`. A "call" is one call of a batch function, whose jobs share a slot.
    """

    def __init__(
        self,
        context: SessionContext,
        runner: Runner,
        breaker: CircuitBreaker,
        room_until_exit: Callable[[], int],
        on_fetched: Callable[[str, Fetched], None],
    ) -> None:
        self._context = context
        self._held = context.held
        self._pool = context.pool
        self._run_times = context.run_times
        self._runner = runner
        self._dispatcher = runner.dispatcher
        self._gatherer = runner.gatherer
        self._breaker = breaker
        self._room_until_exit = room_until_exit
        self._on_fetched = on_fetched
        self.is_recording = False
        """Whether the last job that was claimed needs a record before its start."""
        self.claimer = JobClaimer(context.client, context.lease, context.settings, self)
        self.kept = KeptSlots(
            context.client, context.places, self.claimer, context.spawn, self.claimer.update_soon
        )

    @property
    def claims(self) -> Collection[Claim]:
        """The claims of the held jobs."""
        return self._held.by_claim

    def is_held_without(self, job: KeyValue, entry: bytes) -> bool:
        """Tell whether the worker holds this claim of a job, but not through this entry."""
        held = self._held.by_claim.get(claim_of(job))
        return held is not None and (held.taken is None or held.taken[1] != entry)

    @property
    def known(self) -> KnownFunctions:
        """The job functions of the children."""
        return self._pool.known

    def may_linger(self, *, has_backlog: bool) -> bool:
        """Return whether an outcome is imminent, and no child would be idle until then."""
        ends_immediately = self._run_times.are_instant and not self.is_recording
        return ends_immediately and (bool(self._dispatcher.backlog) or not has_backlog)

    def room_to_claim(self, *, has_backlog: bool) -> int:
        """Return how many jobs to claim.

        A claim that waits takes only free slots: by the time it is answered, the running jobs may
        have turned out to be long.
        """
        if not self._may_claim:
            return 0
        prefetch_count = 0
        waiting_count = len(self._dispatcher.backlog)
        if has_backlog and not (self.kept.count or self._pool.is_stalled):
            prefetch_count = self._run_times.ahead(self._pool.slots)
            if self.is_recording:
                prefetch_count = min(prefetch_count, AHEAD_OF_RECORDS * self._pool.slots)
                is_stocked = waiting_count > REFILL_AT * self._pool.slots
                if is_stocked or self._runner.start_group.is_running():
                    return 0  # few large claims, which share their log entries, cost less
        free_slots = self._free_slots - self.kept.count
        is_behind = (waiting_count and not self._pool.has_few_processes) or self._gatherer.calls
        if is_behind and not prefetch_count:
            return 0
        room = self._limit_by_bytes(free_slots + prefetch_count, free_slots - self._held.settling)
        return min(self._pool.claimable(room, waiting_count), self._room_until_exit())

    def room_for_left(self) -> int:
        """Return how many jobs left by other workers may be claimed now.

        They do not have to wait until this worker is idle, because few workers may be able to run
        them.
        """
        if self._pool.is_stalled or not self._may_claim:
            return 0
        slots = self._pool.slots
        free_slots = slots - self._held.taken
        room = self._limit_by_bytes(free_slots + self._run_times.ahead(slots), free_slots)
        if self._pool.has_few_processes:
            waiting_count = 0
            if self._held.taken:
                waiting_count = sum(bool(held.taken) for held in self._dispatcher.backlog)
            room = self._pool.claimable(room, waiting_count)
        return min(room + self._gatherer.room_for_left, self._room_until_exit())

    def room_by_queue(self) -> Mapping[str, int]:
        """Return how many jobs fit into the queues that have their own slots, or are paused."""
        free_slots = self._held.queue_slots.free()
        room = {
            queue: self._gatherer.count_fitting(queue, free_slots[queue]) for queue in free_slots
        }
        return room | dict.fromkeys(self._breaker.resting_queues, 0)

    def room_in_calls(self) -> Mapping[str, int]:
        """Return how many jobs of some queues may be claimed for one free slot."""
        missing = {} if self._dispatcher.backlog else self._gatherer.missing_by_queue()
        return {queue: min(count, self._room_until_exit()) for queue, count in missing.items()}

    def wants_left(self, queue: str, name: str) -> bool:
        """Tell whether to claim the jobs of a function that other workers have left."""
        return self._breaker.wants(queue, name)

    def on_drained(self) -> None:
        """Start the batches that have waited for more jobs."""
        self._gatherer.recheck()

    def on_fetched(self, queue: str, fetched: Fetched) -> None:
        """Record the size of the claimed jobs, and pass them to the intake."""
        self._held.sizes.add_jobs(fetched.kvs)
        self._on_fetched(queue, fetched)

    def on_long_job(self, held: HeldJob) -> None:
        """Note that a long job is about to take a slot."""
        self.kept.on_long_job(held)
        if held.job.name not in self._pool.application.batches and self._free_slots <= 0:
            self._gatherer.start_due()  # before this job takes the last slot

    def _limit_by_bytes(self, wanted_count: int, empty_slots: int) -> int:
        """Return how many of the wanted jobs fit. An empty slot always gets a job of any size."""
        fitting_count = self._held.sizes.room(len(self._held.by_claim) - self._held.settling)
        return (
            wanted_count
            if fitting_count is None
            else min(wanted_count, max(fitting_count, empty_slots))
        )

    @property
    def _may_claim(self) -> bool:
        # A full store grants claims, but each further outcome would exist only in this process.
        is_held_up = self._runner.outages.is_in_doubt or self._held.awaiting_space
        if is_held_up or self._held.sizes.is_congested:
            return False
        return self._context.is_claiming and self._pool.is_ready

    @property
    def _free_slots(self) -> int:
        """The number of unused slots; negative if jobs were claimed ahead of time.

        Some held jobs need no slot: those whose outcomes are being stored, those that wait for a
        batch to fill, waiting suspects (see `isolation`), and all but one job of each call.
        """
        free_slots = (
            self._pool.slots
            - len(self._held.by_claim)
            + self._held.settling
            + self._gatherer.filling
        )
        free_slots += min(len(self._dispatcher.suspects.waiting), SUSPECTS_MAX)
        for call in self._pool.calls:
            free_slots += len(call.members) - 1
        return free_slots
