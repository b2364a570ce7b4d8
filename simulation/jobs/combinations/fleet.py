"""The real workers of a run, each in a simulated process, and the faults that strike them."""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from typing import Protocol

from coord.workers.app.app import App
from coord.workers.jobs.keys import Places
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from simulation.cluster.actors.loop_process import LoopProcess
from simulation.jobs.combinations.application import Application
from simulation.jobs.combinations.links import LinkedClient
from simulation.jobs.combinations.plan import Fault, FaultAction
from simulation.jobs.combinations.record import Life, Record
from simulation.jobs.schedule_programs import LoopTimer
from simulation.jobs.workers import FixedPaceWorker

_URGENCIES = (Urgency.DRAIN, Urgency.STOP, Urgency.STOP, Urgency.NOW)


class Release(Protocol):
    """What a worker runs; see `Application`."""

    app: App
    busy_until_ms: float


class _Machine:
    """One worker with its process, link and application."""

    def __init__(
        self, record: Record, number: int, release: Callable[..., Release], *, is_old: bool
    ) -> None:
        name = f"w{number}.{len(record.lives)}"
        seat = record.plan.seats[number]
        rng = record.schedule.stream(name)
        timer = LoopTimer()
        self.process = LoopProcess(name, record.schedule)
        self.client = LinkedClient(record.cluster, record.schedule, self.process, rng)
        self.application = release(record, self.process, self.client, is_old=is_old)
        self.worker: FixedPaceWorker | None = None
        self._urgency = Urgency.NONE
        app = self.application.app
        record.lives[name] = Life(number, frozenset(app.names), is_old)
        crew = PoolSettings("inline:app", slots=seat.slots, cancel_grace_ms=150)
        settings = WorkerSettings(
            name, crew, seat.queues, seat.fair, ttl_ms=seat.ttl_ms,
            grace_s=0.1, places=Places(), hand_back_s=0.5, cleanup_s=0.1,
        )  # fmt: skip

        async def work() -> None:
            pool = InlineChildPool(crew, timer, app, None)
            self.worker = FixedPaceWorker(self.client, settings, pool, rng, seat.ahead)
            self.worker.shutdown.request(self._urgency)
            await self.worker.run()
            self.client.close()
            await asyncio.sleep(0)  # for the jobs that it has killed

        self.process.start(work())

    def stop(self, urgency: Urgency) -> None:
        """Tell the worker to stop."""
        self._urgency = urgency
        if self.worker is not None:
            self.process.call_soon(self.worker.shutdown.request, urgency)


class Fleet:
    """Starts a worker on each seat, and a successor for each one that a fault ends."""

    def __init__(self, record: Record, release: Callable[..., Release] = Application) -> None:
        self._release = release
        self._record = record
        self._rng = record.schedule.stream("faults")
        self._all: list[_Machine] = []
        self._seated: dict[int, _Machine] = {}
        self._is_old = [seat.is_old for seat in record.plan.seats]
        for number in range(len(record.plan.seats)):
            self._start(number)
        for fault in record.plan.faults:
            record.schedule.at(fault.at_ms, partial(self._strike, fault))

    @property
    def living(self) -> list[str]:
        """The names of the workers whose processes have not ended."""
        return [member.process.name for member in self._all if not member.process.ended]

    @property
    def lingering(self) -> list[str]:
        """The names of those among them that were told to stop."""
        seated = [member.process.name for member in self._seated.values()]
        return [name for name in self.living if name not in seated]

    def close(self) -> None:
        """Kill all processes."""
        with contextlib.ExitStack() as closing:
            for member in self._all:
                self._record.counts["messages lost"] += member.client.losses
                closing.callback(member.process.kill)

    def _start(self, number: int) -> None:
        self._seated[number] = _Machine(
            self._record, number, self._release, is_old=self._is_old[number]
        )
        self._all.append(self._seated[number])

    def _strike(self, fault: Fault) -> None:
        record = self._record
        schedule = self._record.schedule
        number = fault.seat
        stewards = [
            n for n, member in self._seated.items() if member.worker and member.worker.is_steward
        ]
        if number is None and stewards:
            number = stewards[0]
        if number is not None and fault.action is FaultAction.DEPLOY:
            self._is_old[number] = False
        if number not in self._seated:
            return
        machine = self._seated[number]
        until_ms = schedule.now_ms + fault.lasts_ms
        name = machine.process.name
        schedule.note(f"fault: {name} {fault.action.value}, {fault.lasts_ms} ms")
        record.counts[f"workers {fault.action.value}"] += 1
        match fault.action:
            case FaultAction.KILL | FaultAction.STOP | FaultAction.DEPLOY:
                del self._seated[number]
                schedule.at(until_ms, partial(self._start, number))
                if fault.action is FaultAction.KILL:
                    machine.process.kill()
                else:
                    machine.stop(self._rng.choice(_URGENCIES))
            case FaultAction.SUSPEND:
                record.suspensions[name].append((schedule.now_ms, until_ms))
                machine.process.pause()
                schedule.at(until_ms, machine.process.resume)
            case FaultAction.STALL:
                machine.client.stalled_until_ms = until_ms
            case FaultAction.LOSE:
                machine.client.lossy_until_ms = until_ms
                machine.client.loss = self._rng.choice((0.1, 0.3))
            case FaultAction.BUSY:
                machine.application.busy_until_ms = until_ms
