"""A simulated operator, who changes members and follows the instructions of members that exit.

It uses the real client (coord.client) and repeats requests until they are answered. It only knows
the last messages of the members, which of them are learners, and which machines should run one.
"""

import re
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence

import attrs

from coord.client.client import Client
from coord.client.config.settings import Settings
from coord.errors import CoordError, ErrorCode
from coord.node.membership.bootstrap import JoinOptions
from simulation.cluster.actors.losses import Losses
from simulation.cluster.actors.process import Process
from simulation.cluster.faults import ChangeWish, MemberAction
from simulation.cluster.machines.host import client_address, peer_address
from simulation.cluster.machines.member_host import SECOND_CLUSTER, MemberHost
from simulation.cluster.schedule import Schedule
from simulation.cluster.violation import Violation
from simulation.cluster.virtual_loop import pause
from simulation.transport.memory import MemoryNetwork

TOKEN = "sim"
_ASK_MS = 1_000.0
_AGAIN_S = 0.1
_PATIENCE_S = 3.0  # maximum time for changes that the cluster does not need
_GOES_S = 1.0  # maximum time until a removed member notices it
_ADVICE = re.compile(r"`coord member (replace|add) ([\w.-]+)(?: ([^\s`]+))?`")
_LATER_MS = 300.0
_FINAL = (ErrorCode.MEMBER_NOT_FOUND, ErrorCode.MEMBER_EXISTS, ErrorCode.ADDRESS_EXISTS)

Ask = Callable[[], Awaitable[object]]


def operator_name(machine: int) -> str:
    """Return the name of the operator's client for a machine."""
    return f"o{machine}"


class Operator:
    """Changes the members of a simulated cluster; each machine has at most one task ("errand")."""

    def __init__(
        self,
        schedule: Schedule,
        network: MemoryNetwork,
        hosts: Sequence[MemberHost],
        losses: Losses,
    ) -> None:
        self.refusals = 0
        """Number of members that exited by themselves."""
        self.second_clusters = 0
        self._schedule = schedule
        self._network = network
        self._hosts = hosts
        self._losses = losses
        self._rng = schedule.stream("operator")
        self._errands: dict[int, Process] = {}
        self._unwanted: set[int] = set()
        self._moves: Counter[int] = Counter()
        self._moving = False
        self._over = False

    # --- the beginning and the end ----------------------------------------------------------

    def found(self, founders: int) -> None:
        """Let the first machines create a cluster."""
        first = {host.name: host.address for host in self._hosts[:founders]}
        for host in self._hosts[:founders]:
            host.options = JoinOptions(
                name=host.name, address=host.address, token=TOKEN, first_members=first
            )

    def finish(self) -> None:
        """Start no new changes, and complete those the cluster needs."""
        self._over = True

    def close(self) -> None:
        """Stop at once."""
        for errand in self._errands.values():
            errand.kill()

    @property
    def is_idle(self) -> bool:
        """Whether no change is in progress."""
        return all(errand.ended for errand in self._errands.values())

    # --- what a member says when it ends ----------------------------------------------------

    def heed(self, host: MemberHost, reason: str) -> None:
        """Follow the last message of a member."""
        self.refusals += 1
        advice = _ADVICE.search(reason)
        is_removed = "was removed from this cluster" in reason
        if reason == SECOND_CLUSTER:
            self.second_clusters += 1
            self._update(host)
            host.start()
        elif host.id in self._unwanted and (is_removed or (advice and advice[1] == "add")):
            self._retire(host)
        elif self._is_busy(host):
            self._schedule.after(_LATER_MS, host.start)  # it will report that again
        elif is_removed:
            # Unwanted now: a late copy of an older request to remove or replace it.
            self._run(
                host, lambda client: self._join(client, host, ChangeWish(MemberAction.JOIN, 0))
            )
        elif advice is None:
            raise Violation(f"{host.name} ended and does not say what helps: {reason}")
        elif advice[1] == "add":
            self._run(host, lambda client: self._add(client, host))
        elif not host.has_lost:
            raise Violation(f"{host.name} has all its data and ended: {reason}")
        else:
            self._run(
                host, lambda client: self._replace(client, host, "empty the folder" in reason)
            )

    def direct(self, host: MemberHost) -> None:
        """Make room for a waiting member, or restart it if nobody is where it asks to join."""
        options = host.started_with
        members = self._addresses(host)
        if options is None or not host.up or self._is_busy(host):
            return
        if "too many learner" in host.waits_for:
            self._remove_a_learner()
        asked = {*options.join, *options.first_members.values()}
        if members and asked.isdisjoint(members):
            host.crash()
            self._update(host)
            host.start()

    def _remove_a_learner(self) -> None:
        for host in self._hosts:
            if host.process and host.node in host.process.core.membership.learners:
                self.strike(ChangeWish(MemberAction.REMOVE, 0), host)
                return

    async def _replace(self, client: Client, host: MemberHost, is_to_be_emptied: bool) -> None:
        await self._insist(
            lambda: client.replace_member(host.name, timeout=_ASK_MS / 1000),
            enough=lambda: host.process is not None,  # it has returned: only the answer was lost
        )
        if is_to_be_emptied and host.has_lost:  # not if it has already rejoined with a new disk
            host.wipe()
        self._update(host)
        host.start()

    async def _add(self, client: Client, host: MemberHost) -> None:
        options = host.options
        assert options is not None
        await self._insist(
            lambda: client.add_member(options.name, options.address, timeout=_ASK_MS / 1000)
        )
        host.start()

    # --- what is wished for -----------------------------------------------------------------

    def strike(self, blow: ChangeWish, host: MemberHost) -> None:
        """Start to change the members."""
        if blow.wish is MemberAction.JOIN:
            free = [
                other_host
                for other_host in self._hosts
                if other_host.options is None and not self._is_busy(other_host)
            ]
            if free:
                host = free[blow.target % len(free)]
                self._run(host, lambda client: self._join(client, host, blow))
        elif host.options is None or not host.clusters:
            return  # only existing members can be moved or removed
        elif blow.wish is MemberAction.REMOVE:
            self._run(host, lambda client: self._remove(client, host))
        elif blow.wish is MemberAction.PROMOTE:
            self._run(host, lambda client: self._promote(client, host))
        elif not self._moving:  # two members that move at the same time may not find each other
            self._run(host, lambda client: self._move(client, host, blow.announced))

    async def _join(self, client: Client, host: MemberHost, action: ChangeWish) -> None:
        host.wipe()  # data of an earlier member
        self._unwanted.discard(host.id)
        address = peer_address(host.id, self._moves[host.id])
        if action.announced:
            await self._insist(
                lambda: client.add_member(
                    host.name, address, learner=action.observer, timeout=_ASK_MS / 1000
                )
            )
        host.options = JoinOptions(
            name=host.name,
            address=address,
            token=TOKEN,
            join=self._addresses(host),
            is_observer=action.observer,
        )
        host.start()

    async def _remove(self, client: Client, host: MemberHost) -> None:
        """Remove a member while the others have their disks, and wait until it exits."""
        while not self._losses.is_whole:
            if self._over:
                return
            await pause(_AGAIN_S)
        if host.has_lost:
            return  # it is about to be replaced
        removed_node = host.holds
        self._losses.leaving.add(removed_node)
        self._unwanted.add(host.id)
        ask = lambda: client.remove_member(host.name, timeout=_ASK_MS / 1000)  # noqa: E731
        if not await self._insist(ask, _PATIENCE_S):
            # If it was removed after all, the member will report it.
            self._unwanted.discard(host.id)
            return
        await pause(_GOES_S)
        if host.holds != removed_node:
            self._unwanted.discard(host.id)  # with a new disk, it has returned as another member
        elif host.options is not None:
            host.crash()  # it cannot reach anybody who knows of the removal
            self._retire(host)

    async def _promote(self, client: Client, host: MemberHost) -> None:
        await self._insist(
            lambda: client.promote_member(host.name, timeout=_ASK_MS / 1000), _PATIENCE_S
        )

    async def _move(self, client: Client, host: MemberHost, is_announced: bool) -> None:
        """Stop a member and start it elsewhere; announce this meanwhile, or afterwards."""
        self._moving = True
        self._moves[host.id] += 1
        address = peer_address(host.id, self._moves[host.id])
        host.crash()
        ask = lambda: client.move_member(host.name, address, timeout=_ASK_MS / 1000)  # noqa: E731
        if is_announced:
            await self._insist(ask, _GOES_S)  # fails if too few members are left without it
        if host.options is not None:
            host.options = attrs.evolve(host.options, address=address)
            host.crash()  # it may have been started meanwhile
            host.start()
            await self._insist(ask)
        self._moving = False

    def _retire(self, host: MemberHost) -> None:
        host.options = None

    # --- errands ----------------------------------------------------------------------------

    def _is_busy(self, host: MemberHost) -> bool:
        errand = self._errands.get(host.id)
        return errand is not None and not errand.ended

    def _run(self, host: MemberHost, errand: Callable[[Client], Awaitable[None]]) -> None:
        """Run a task, unless there is already one for that machine."""
        if self._is_busy(host):
            return
        addresses = [client_address(other_host.id) for other_host in self._hosts]
        settings = Settings(
            endpoints=tuple(self._rng.sample(addresses, len(addresses))),
            timeout_ms=_ASK_MS,
            attempt_ms=300.0,
            draw=self._rng.randint,
        )
        self._errands[host.id] = Process(
            operator_name(host.id), self._schedule, self._network, settings, 1.0, errand
        )

    async def _insist(
        self,
        ask: Ask,
        patience_s: float | None = None,
        enough: Callable[[], bool] = lambda: False,
    ) -> bool:
        """Repeat a request until it succeeds, or until `enough`.

        Returns:
            False if it will not succeed, or (with `patience_s`) not soon.
        """
        waited_s = 0.0
        while not enough():
            began_ms = self._schedule.now_ms
            try:
                await ask()
                return True
            except CoordError as error:
                self._schedule.note(f"operator: {error}")
                if error.code in _FINAL:
                    return False
            waited_s += (self._schedule.now_ms - began_ms) / 1_000.0
            if patience_s is not None and (self._over or waited_s >= patience_s):
                return False
            await pause(_AGAIN_S)
            waited_s += _AGAIN_S
        return True

    def _addresses(self, host: MemberHost) -> tuple[str, ...]:
        """Current addresses of the other members."""
        others = [other_host for other_host in self._hosts if other_host is not host]
        return tuple(
            other_host.options.address for other_host in others if other_host.options is not None
        )

    def _update(self, host: MemberHost) -> None:
        """Start a member from now on with the options to join the current members."""
        if host.options is not None:
            host.options = attrs.evolve(host.options, first_members={}, join=self._addresses(host))
