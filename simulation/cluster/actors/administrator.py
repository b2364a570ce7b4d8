"""A simulated administrator, who changes users and log-in settings while faults occur.

Each client logs in as the user with its own name, by password or certificate. In the simulated
network, the name of the host is used as the certificate's name.
"""

import asyncio
from collections.abc import Sequence

from coord.auth.changes import change
from coord.auth.places import STAMP, password_key, role_key, user_key
from coord.auth.records import ROOT, Access, Permission, Role, Stamp, User, roles, users
from coord.client import ops
from coord.client.client import Client
from coord.client.config.settings import Settings
from coord.errors import CoordError
from coord.protocol.requests import DeleteRange, Put
from simulation.cluster.actors.process import Process
from simulation.cluster.actors.users import password_of, verifier_op
from simulation.cluster.checks.lease_checks import SessionRecord
from simulation.cluster.checks.watch_checks import WatchRecord
from simulation.cluster.faults import Swarm
from simulation.cluster.schedule import Schedule
from simulation.transport.memory import MemoryNetwork

_EVERYTHING = Permission(Access.READWRITE, b"", b"\0")
_PLACES = (b"r/", b"l/", b"q/", b"c/", b"m/")
_TIMEOUT_MS = 1_000.0


class Administrator:
    """The user root, making random changes."""

    restarts = forgeries = 0

    def __init__(
        self,
        schedule: Schedule,
        network: MemoryNetwork,
        addresses: Sequence[str],
        swarm: Swarm,
        names: Sequence[str],
        operators: Sequence[str],
    ) -> None:
        """Create it; start() begins the work.

        Args:
            schedule: time and random numbers.
            network: the simulated network.
            addresses: the addresses of the nodes.
            swarm: contains the rate of changes.
            names: the names of the clients, which are the other users.
            operators: users who also have all permissions.
        """
        self.name = ROOT
        self.watches: list[WatchRecord] = []
        self.sessions: list[SessionRecord] = []
        self.changes = 0
        """Number of answered requests."""
        self._schedule = schedule
        self._network = network
        self._addresses = tuple(addresses)
        self._pause_s = 1.0 / swarm.users
        self._names = names
        self._operators = operators
        self._rng = schedule.stream("administrator")
        self._stopping = False
        self._process: Process | None = None

    def start(self) -> None:
        """Begin to work."""
        settings = Settings(
            endpoints=self._addresses, timeout_ms=_TIMEOUT_MS, attempt_ms=300.0,
            heartbeat_ms=300.0, silence_ms=900.0, draw=self._rng.randint,
        )  # fmt: skip
        self._process = Process(self.name, self._schedule, self._network, settings, 1.0, self._work)

    def stop_asking(self) -> None:
        """Restore all permissions, and stop."""
        self._stopping = True

    def close(self) -> None:
        """Stop at once."""
        if self._process is not None:
            self._process.kill()

    @property
    def quiet(self) -> bool:
        """Whether it has stopped."""
        return self._process is not None and self._process.ended

    def watches_behind(self, _revision: int) -> list[WatchRecord]:
        """It has none."""
        return []

    async def _work(self, client: Client) -> None:
        while not self._stopping:
            await self._change(client, self._draw())
            await asyncio.sleep(min(self._rng.expovariate(1 / self._pause_s), 0.5))
        while not await self._change(client, self._restored()):
            pass

    async def _change(
        self, client: Client, planned_change: tuple[bool, list[Put | DeleteRange]]
    ) -> bool:
        is_on, changed = planned_change
        try:
            stamp_reply = await client.get(STAMP)
            seen = stamp_reply.kvs[0].mod_revision if stamp_reply.kvs else 0
            if not seen:
                changed = self._restored()[1]
            txn = change(seen, Stamp(is_on), *changed)
            reply = await client.txn(txn.compare, txn.success)
        except CoordError:
            return False
        self.changes += reply.succeeded
        return reply.succeeded

    def _draw(self) -> tuple[bool, list[Put | DeleteRange]]:
        """Grant or revoke something at random: a permission, all of them, or a user."""
        rng = self._rng
        name = self._rng.choice(self._names)
        some = [
            Permission(rng.choice(tuple(Access)), place, place[:-1] + b"0")
            for place in rng.sample(_PLACES, rng.randint(0, len(_PLACES)))
        ]
        choices: list[list[Put | DeleteRange]] = [
            _role(name, some),
            _role(name, some),
            _role(name, [_EVERYTHING]),
            [*_role(name, some), *_user(name, rng.getrandbits(32))],
            [ops.delete(user_key(name)), ops.delete(password_key(name))],
        ]
        return rng.random() < 0.9, rng.choice(choices)

    def _restored(self) -> tuple[bool, list[Put | DeleteRange]]:
        edits: list[Put | DeleteRange] = [
            Put(user_key(name), users.encode(User((ROOT,)))) for name in (ROOT, *self._operators)
        ]
        for name in self._names:
            edits += [*_role(name, [_EVERYTHING]), *_user(name, 0)]
        return True, edits


def _role(name: str, permissions: Sequence[Permission]) -> list[Put | DeleteRange]:
    return [Put(role_key(name), roles.encode(Role(tuple(permissions))))]


def _user(name: str, edition: int) -> list[Put | DeleteRange]:
    put_user = Put(user_key(name), users.encode(User((name,), edition)))
    return [put_user, verifier_op(name, password_of(name), edition.to_bytes(16))]
