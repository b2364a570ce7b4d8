"""A simulated application process: an event loop with a real client and coroutines.

Its clock may be fast or slow. It can be paused and continued, as by a signal, and killed; a killed
process has no further effects. All sessions of its client are recorded, with the time until which
the process could rely on them.
"""

import math
from collections.abc import Awaitable, Callable

import attrs

from coord.client.client import Client
from coord.client.config.settings import Settings
from coord.client.sans_io.leases import KeptLease
from coord.client.session import Session
from coord.transport.base import LinkEvent
from simulation.cluster.actors.loop_process import LoopProcess
from simulation.cluster.checks.lease_checks import SessionRecord
from simulation.cluster.schedule import Schedule
from simulation.transport.memory import MemoryChannel, MemoryDialer, MemoryNetwork

Main = Callable[[Client], Awaitable[None]]


class Process(LoopProcess):
    """Create it and run `main` with its client, which is closed afterwards.

    Args:
        name: name of its host in the network and in the trace.
        schedule: the virtual time.
        network: the simulated network.
        settings: settings of its client; transport and clock are replaced.
        pace: rate of its clock; 1.0 is true time.
        main: the program.
    """

    def __init__(
        self,
        name: str,
        schedule: Schedule,
        network: MemoryNetwork,
        settings: Settings,
        pace: float,
        main: Main,
    ) -> None:
        super().__init__(name, schedule, pace)
        self.sessions: list[SessionRecord] = []
        self.patient: dict[int, KeptLease] = {}
        self._network = network
        self._dialers: list[MemoryDialer] = []
        self._channels_made = 0
        settings = attrs.evolve(settings, make_dialer=lambda: self, clock_s=self._loop.time)
        self.client: Client = _RecordingClient(settings, self)
        self.start(self._live(main))

    async def _live(self, main: Main) -> None:
        try:
            await main(self.client)
        finally:
            await self.client.close()

    def _end(self) -> None:
        for session in self.sessions:
            self.lost(session.lease)
        super()._end()
        self.close()

    # --- the client's transport -------------------------------------------------------------

    def dial(self, address: str) -> _Channel:
        """See LoopDialer."""
        self._channels_made += 1
        number = self._channels_made
        dialer = self._network.dialer(self.name, lambda: self._loop.readable(number))
        self._dialers.append(dialer)
        channel = _Channel(self, number, address, dialer.dial(address))
        if self.ended:
            self.close()  # a killed process cannot send
        return channel

    def close(self) -> None:
        """See LoopDialer."""
        for dialer in self._dialers:
            dialer.close()
        self._dialers.clear()

    def sent(self, address: str, payload: bytes) -> None:
        """Note what left."""
        self._schedule.note(f"{self.name}>{address}", payload)

    # --- sessions ---------------------------------------------------------------------------

    def kept(self, lease: int, ttl_ms: int) -> None:
        """Record that the client keeps a lease from now on."""
        self.sessions.append(SessionRecord(lease, ttl_ms, pace=self._pace))

    def lost(self, lease: int) -> None:
        """Record that it no longer does."""
        for session in self.sessions:
            if session.lease == lease and session.believed_until_ms is None:
                session.believed_until_ms = min(self.believed_ms(), self._sure_until_ms(lease))

    def _sure_until_ms(self, lease: int) -> float:
        """Return when a patient session came into doubt; from then on, nothing relies on it."""
        if (kept := self.patient.get(lease)) is None:
            return float("inf")
        return self._schedule.now_ms + (kept.held_until_ms - self.client._now_ms()) / self._pace


class _Channel:
    """A connection of the in-memory network, with a descriptor for the event loop."""

    signals_once = True
    is_transferring = False
    fault = ""
    due_ms = math.inf

    def __init__(self, process: Process, number: int, address: str, channel: MemoryChannel) -> None:
        self._process = process
        self._number = number
        self._address = address
        self._channel = channel

    def cork(self, *, is_on: bool) -> None:
        """See LoopChannel; here, each message has a delay of its own."""

    def filenos(self) -> tuple[int, ...]:
        """See LoopChannel."""
        return (self._number,)

    def send(self, payload: bytes) -> bool:
        """See ClientChannel."""
        if not self._channel.send(payload):
            return False
        self._process.sent(self._address, payload)
        return True

    def receive(self, max_messages: int) -> list[bytes]:
        """See ClientChannel."""
        return self._channel.receive(max_messages)

    def pending(self) -> bool:
        """See ClientChannel."""
        return self._channel.pending()

    def link_events(self) -> list[LinkEvent]:
        """See ClientChannel."""
        return self._channel.link_events()

    def close(self) -> None:
        """See ClientChannel."""
        self._channel.close()


class _RecordingClient(Client):
    """A client that reports its leases to its process."""

    def __init__(self, settings: Settings, process: Process) -> None:
        super().__init__(settings)
        self._process = process

    def _start_renewing(self, session: Session, sent_ms: float, lose: Callable[[], None]) -> None:
        self._process.kept(session.lease, session.ttl_ms)
        super()._start_renewing(session, sent_ms, lose)
        patient = (kept for kept in self._driver.kept_leases() if kept.is_patient)
        self._process.patient.update((kept.lease, kept) for kept in patient)

    def _release(self, session: Session) -> None:
        self._process.lost(session.lease)
        super()._release(session)
