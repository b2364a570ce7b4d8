"""A simulated cluster whose applications are programs that use recipes.

The nodes, the network, the faults and the checks of the log come from `World`. This module
adds the processes, their faults, and the checks of the recipes' guarantees after the end of the
run.
"""

import math
from collections import Counter
from collections.abc import Sequence
from typing import Any

from coord.client import ops
from coord.client.config.settings import Settings
from coord.protocol.requests import RangeReply
from simulation.cluster.actors.clients import SimClient
from simulation.cluster.actors.process import Main, Process
from simulation.cluster.faults import Fault, Swarm
from simulation.cluster.schedule import Trace
from simulation.cluster.violation import Violation
from simulation.cluster.world import Application, World
from simulation.recipes.followed_builds import reproducible_reports, shorten_pauses
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import Journal
from simulation.recipes.player import Player, ProcessBehaviour
from simulation.recipes.random_source import seeded
from simulation.recipes.workloads import Part


class RecipeWorld(World):
    """One cluster, processes that run some of the recipes, and faults.

    Args:
        seed: the seed of all random numbers.
        swarm: the properties of the cluster and its faults. Its `clients` is the number of extra
            clients that send random requests.
        manners: how the processes behave.
        parts: the recipes that they run.
        trace: receives what happens.
    """

    FINISH_MS = 30_000.0
    APPLY_MS = 100.0  # allowed for applying a request that has arrived

    def __init__(
        self,
        seed: int,
        swarm: Swarm,
        manners: ProcessBehaviour,
        parts: Sequence[Part],
        trace: Trace | None = None,
    ) -> None:
        self.journal = Journal()
        self.players: list[Player] = []
        self.parts = parts
        self._behaviour = manners
        self._late_requests_end_ms = math.inf
        super().__init__(seed, swarm, trace)

    def run(self, plan: tuple[Fault, ...]) -> None:
        """Run with faults, end them, wait until everything is at rest, and check; see World."""
        try:
            with seeded(self.schedule), shorten_pauses(), reproducible_reports():
                super().run(plan)
        except Violation as violation:
            raise Violation(f"{violation}{self._unfinished()}") from violation
        finally:
            for player in self.players:
                player.kill()

    def heal(self) -> None:
        """See World."""
        self._late_requests_end_ms = self.network.last_arrival_ms + self.APPLY_MS
        super().heal()

    def verify(self) -> None:
        """Check the cluster, then the recipes."""
        super().verify()
        sessions = {
            session.lease: session for player in self.players for session in player.sessions
        }
        observations = Observations(
            self.replay.events, self.store_checks.seen_ms, sessions, self.journal
        )
        for part in self.parts:
            self.journal.counts.update(Counter(part.check(observations)))

    # --- the programs' Oracle ---------------------------------------------------------------

    @property
    def revision(self) -> int:
        """The newest revision of any node."""
        return max((int(store.revision) for store in self._stores()), default=0)

    @property
    def has_late_requests(self) -> bool:
        """Whether a request that the faults have delayed may still be applied."""
        return self.schedule.now_ms < self._late_requests_end_ms

    def keys(self, prefix: bytes) -> int | None:
        """Return the number of keys under a prefix in the newest store, or None without a node."""
        stores = self._stores()
        if not stores:
            return None
        newest = max(stores, key=lambda store: store.revision)
        reply = newest.read(ops.get(prefix, prefix=True, count_only=True))
        assert isinstance(reply, RangeReply)
        return reply.count

    def _stores(self) -> list[Any]:
        nodes = [host.process for host in self.hosts]
        return [node.store for node in nodes if node is not None]

    # --- applications -----------------------------------------------------------------------

    def _applications(self, addresses: list[str]) -> Sequence[Application]:
        clients: list[Application] = [
            SimClient(
                f"c{client_number}",
                self.schedule,
                self.network,
                addresses,
                self.swarm,
                self.history,
            )
            for client_number in range(1, self.swarm.clients + 1)
        ]
        rng = self.schedule.stream("cast")
        for number in range(1, self._behaviour.players + 1):
            player = Player(
                f"p{number}",
                self.schedule,
                self._process,
                addresses,
                self._behaviour,
                [*part.draw(rng, is_first=number == 1) for part in self.parts],
                self.journal,
                self,
            )
            self.players.append(player)
        return [*clients, *self.players]

    def _process(self, name: str, settings: Settings, pace: float, main: Main) -> Process:
        return Process(name, self.schedule, self.network, settings, pace, main)

    def _unfinished(self) -> str:
        waiting = [f"{player.name}: {player.at_work}" for player in self.players if player.at_work]
        return "; at work: " + ", ".join(waiting) if waiting else ""
