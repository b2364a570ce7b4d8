"""Keeps a worker on which a function fails from taking the jobs that others could run.

Failing is quick, so such a worker would get most of them, and use up their attempts. After some
failures in a row it leaves the jobs of that function to other workers (`unrunnable_jobs`), as long
as there is one that does not report the same. Now and then it tries one, and a success ends this.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence

import structlog
from attrs import Factory, define

from coord.client.concurrency.tasks import first_of
from coord.client.retrying import until_answered
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.fleet.functions import Wanted, wanted_by
from coord.workers.jobs.keys import Places
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker_registry import WorkerFunctions, knowing_workers

FAILURES = 5  # of different jobs in a row; doubled after each false alarm
FAILURES_MAX = 320
TICK_S = 1.0
PROBE_S_MAX = 30.0  # between two tries
CHECK_S_MAX = 5.0  # between two looks at the other workers, while they fail too
CHECK_S_PER_WORKER = 0.05  # each look reads the whole registry
LEFT_MAX = 100  # jobs of a queue in a row; then it is not claimed from until the next tick
CIRCUITS_MAX = 1_000

log = structlog.get_logger("workers")


@define
class _Circuit:
    """One function in one queue, since its last success here.

    Attributes:
        wanted: what a worker needs to run the job that failed last.
        failed: the jobs that have failed, as many as are needed to trip it.
        is_tripped: whether enough have.
        is_open: whether its jobs are left to other workers.
        may_probe: whether one may start all the same.
        checks: how often the other workers were looked at.
        check_s: when they are looked at next, on the clock of the event loop.
    """

    wanted: Wanted
    failed: set[str] = Factory(set)
    is_tripped: bool = False
    is_open: bool = False
    may_probe: bool = False
    checks: int = 0
    check_s: float = 0.0


class CircuitBreaker:
    """The functions that fail in one session."""

    def __init__(
        self, client: KeyStore, places: Places, worker: str, on_change: Callable[[], None]
    ) -> None:
        """Prepare; `on_change` is called when other jobs may be wanted than before."""
        self.circuits: dict[tuple[str, str], _Circuit] = {}
        """By queue and function. Most of the time it is empty, which callers may check first."""
        self._client = client
        self._places = places
        self._worker = worker
        self._on_change = on_change
        self._patience: dict[str, int] = {}
        self._left: Counter[str] = Counter()
        self._tripped = asyncio.Event()

    @property
    def failing(self) -> tuple[str, ...]:
        """The functions whose jobs keep failing here."""
        return self._names(lambda circuit: circuit.is_tripped)

    @property
    def warnings(self) -> tuple[str, ...]:
        """What is wrong, for people."""
        return tuple(map(_trouble, self._names(lambda circuit: circuit.is_open)))

    @property
    def resting_queues(self) -> list[str]:
        """The queues that have lately had nothing but jobs to leave."""
        return [queue for queue, count in self._left.items() if count >= LEFT_MAX]

    def on_failure(self, held: HeldJob) -> None:
        """Note a failed attempt that another worker might have finished."""
        key, wanted = (held.id.queue, held.job.name), wanted_by(held.job)
        if key not in self.circuits and len(self.circuits) >= CIRCUITS_MAX:
            del self.circuits[next(iter(self.circuits))]
        circuit = self.circuits.setdefault(key, _Circuit(wanted))
        circuit.wanted = wanted
        if not circuit.is_tripped:
            circuit.failed.add(held.id)
            if len(circuit.failed) >= self._patience.get(held.job.name, FAILURES):
                circuit.is_tripped = True
                self._tripped.set()

    def on_success(self, held: HeldJob) -> None:
        """Note that a function works here."""
        name = held.job.name
        circuit = self.circuits.pop((held.id.queue, name), None)
        if circuit is not None and circuit.is_open:
            log.info("a function works again", worker=self._worker, name=name)
            if circuit.checks <= 2:  # by its first try: the jobs were at fault, and will be again
                self._patience[name] = min(2 * self._patience.get(name, FAILURES), FAILURES_MAX)
            self._left.clear()
            self._on_change()

    def wants(self, queue: str, name: str) -> bool:
        """Tell whether a job of a function would be admitted."""
        circuit = self.circuits.get((queue, name))
        return circuit is None or not circuit.is_open or circuit.may_probe

    def refusal(self, held: HeldJob) -> str:
        """Return why a claimed job is left to other workers; "" if it may start."""
        circuit = self.circuits.get((held.id.queue, held.job.name))
        if circuit is not None and circuit.is_open:
            may_probe, circuit.may_probe = circuit.may_probe, False
            # A last attempt is not risked, unless jobs have no other.
            if not may_probe or (held.is_last_attempt and held.attempt > 1):
                self._left[held.id.queue] += 1
                return f"{held.job.name} keeps failing on {self._worker}"
            held.is_probe = True
        self._left.pop(held.id.queue, None)
        return ""

    async def run(self) -> None:
        """Open and close the tripped circuits, until cancelled."""
        clock = asyncio.get_running_loop().time
        while True:
            self._tripped.clear()
            if not self.failing:
                await self._tripped.wait()
            if any(it.is_tripped and it.check_s <= clock() for it in self.circuits.values()):
                living = await until_answered(lambda: knowing_workers(self._client, self._places))
                for (queue, _), circuit in self.circuits.items():
                    if circuit.is_tripped and circuit.check_s <= clock():
                        self._check(queue, circuit, living, clock())
            self._left.clear()
            self._on_change()
            self._tripped.clear()
            await first_of(self._tripped.wait(), asyncio.sleep(TICK_S))

    def _check(
        self, queue: str, circuit: _Circuit, living: Sequence[WorkerFunctions], now_s: float
    ) -> None:
        name, was_open = circuit.wanted.name, circuit.is_open
        circuit.is_open = any(
            each.worker.name != self._worker
            and name not in each.worker.failing
            and not each.fault(queue, circuit.wanted)
            for each in living
        )
        if circuit.is_open and not was_open:
            log.warning(_trouble(name), worker=self._worker)
        circuit.may_probe = was_open
        most_s = PROBE_S_MAX if circuit.is_open else CHECK_S_MAX
        wait_s = min(TICK_S * 2 ** min(circuit.checks, 16), most_s)
        circuit.check_s = now_s + max(wait_s, CHECK_S_PER_WORKER * len(living))
        circuit.checks += 1

    def _names(self, is_wanted: Callable[[_Circuit], bool]) -> tuple[str, ...]:
        # A copy, because other threads ask for the registry entry.
        return tuple(sorted({key[1] for key, it in self.circuits.copy().items() if is_wanted(it)}))


def _trouble(name: str) -> str:
    return (
        f"jobs of {name} keep failing here, but not on all other workers; "
        "it leaves them to those, and tries one now and then"
    )
