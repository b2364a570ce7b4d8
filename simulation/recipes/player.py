"""One machine of the campaign: a process with some programs, paused, killed and restarted."""

import asyncio
from collections.abc import Callable, Sequence
from random import Random

import attrs

from coord.client.client import Client
from coord.client.config.settings import Settings
from simulation.cluster.actors.process import Process
from simulation.cluster.checks.lease_checks import SessionRecord
from simulation.cluster.checks.watch_checks import WatchRecord
from simulation.cluster.schedule import Schedule
from simulation.cluster.violation import Violation
from simulation.recipes.actor import Actor, Oracle, Program
from simulation.recipes.journal import Journal

_TIMEOUTS_MS = (300.0, 1_000.0, 2_500.0)


@attrs.frozen(kw_only=True)
class ProcessBehaviour:
    """How the processes of a run behave. Rates are for each process, per second of simulated time.

    Attributes:
        players: the number of processes.
        ttl_ms: time to live of every session, in milliseconds.
        think_ms: mean pause of a program, in milliseconds.
        kills: how often a process is killed. Another one replaces it later.
        pauses: how often it is paused, for up to twice its time to live.
        pace: largest relative error of its clock.
    """

    players: int = 3
    ttl_ms: int = 1_000
    think_ms: float = 20.0
    kills: float = 0.0
    pauses: float = 0.0
    pace: float = 0.0


class Player:
    """See simulation.cluster.world.Application.

    Args:
        name: the name of its host in the network.
        schedule: simulated time and random numbers.
        make_process: starts a process, given the name of its random stream, settings, pace and main
            function.
        addresses: the addresses of the nodes.
        manners: how it behaves.
        programs: the programs that it runs, with their names.
        journal: the journal of the run.
        oracle: see Actor.
    """

    def __init__(
        self,
        name: str,
        schedule: Schedule,
        make_process: Callable[..., Process],
        addresses: Sequence[str],
        manners: ProcessBehaviour,
        programs: Sequence[tuple[str, Program]],
        journal: Journal,
        oracle: Oracle,
    ) -> None:
        self.name = name
        self.watches: list[WatchRecord] = []
        self.restarts = self.forgeries = self.pauses = 0
        self._schedule = schedule
        self._make_process = make_process
        self._behaviour = manners
        self._programs = programs
        self._journal = journal
        self._oracle = oracle
        self._rng: Random = schedule.stream(f"player {name}")
        self._pace = self._rng.uniform(1 - manners.pace, 1 + manners.pace)
        self._addresses = list(addresses)
        self._processes: list[Process] = []
        self._stopping = False

    # --- as the world sees it ---------------------------------------------------------------

    @property
    def sessions(self) -> list[SessionRecord]:
        """Every session of its processes."""
        return [*process.sessions for process in self._processes]

    def start(self) -> None:
        """Start the process, and schedule its faults."""
        self._begin()
        self._later(self._behaviour.kills, self._kill)
        self._later(self._behaviour.pauses, self._pause)

    def stop_asking(self) -> None:
        """Tell its programs to end."""
        self._stopping = True
        self._processes[-1].resume()
        if self._processes[-1].ended:
            self._begin()

    @property
    def quiet(self) -> bool:
        """Whether all its programs have ended."""
        return self._stopping and self._processes[-1].ended

    def watches_behind(self, revision: int) -> list[WatchRecord]:
        """Return nothing: the checks cover what programs do with their watches."""
        return []

    @property
    def at_work(self) -> list[str]:
        """The programs that have not ended."""
        return [] if self._processes[-1].ended else self._processes[-1].tasks

    def kill(self) -> None:
        """End the program permanently."""
        self._stopping = True
        for process in self._processes:
            process.kill()

    # --- its process ------------------------------------------------------------------------

    def _begin(self) -> None:
        rng = self._rng
        settings = Settings(
            endpoints=tuple(rng.sample(self._addresses, len(self._addresses))),
            timeout_ms=rng.choice(_TIMEOUTS_MS),
            read_from="leader" if rng.random() < 0.25 else "any",
            attempt_ms=300.0,
            heartbeat_ms=300.0,
            silence_ms=900.0,
            draw=rng.randint,
        )
        number = len(self._processes) + 1

        async def main(client: Client) -> None:
            tasks = []
            for name, program in self._programs:
                actor = self._actor(client, f"{self.name}.{number}.{name}")
                tasks.append(asyncio.create_task(_act(program, actor), name=actor.name))
            await asyncio.gather(*tasks)

        self._processes.append(self._make_process(self.name, settings, self._pace, main))

    def _actor(self, client: Client, name: str) -> Actor:
        process = self._processes[-1]
        return Actor(
            name,
            client,
            process,
            self._schedule.stream(f"actor {name}"),
            self._journal,
            self._behaviour.think_ms,
            self._behaviour.ttl_ms,
            lambda: self._stopping,
            self._oracle,
        )

    def _later(self, rate: float, action: Callable[[], None]) -> None:
        if not rate:
            return

        def strike() -> None:
            if not self._stopping:
                action()
                self._later(rate, action)

        self._schedule.after(self._rng.expovariate(rate / 1_000.0), strike)

    def _kill(self) -> None:
        process = self._processes[-1]
        if process.ended:
            return
        process.kill()
        if process.left:
            raise Violation(f"{self.name} does not end after its cancellation: {process.left}")
        self.restarts += 1
        down_ms = self._rng.choice((1.0, 200.0, 2.0 * self._behaviour.ttl_ms))
        self._schedule.after(down_ms, lambda: None if self._stopping else self._begin())

    def _pause(self) -> None:
        process = self._processes[-1]
        if process.ended or process.paused:
            return
        self.pauses += 1
        process.pause()
        last_ms = self._rng.choice((0.05, 0.3, 1.2, 2.0)) * self._behaviour.ttl_ms
        self._schedule.after(last_ms, process.resume)


async def _act(program: Program, actor: Actor) -> None:
    await program(actor)
