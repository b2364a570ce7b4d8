"""Connects the core to sockets and timers of an event loop.

Requests of one loop iteration are sent together: the first one schedules a flush for the end of the
iteration.
"""

import asyncio
import os
from collections.abc import Callable
from enum import Enum, auto
from functools import partial
from typing import Any

import attrs
import msgspec

from coord.client import ops
from coord.client.clock import boot_s
from coord.client.concurrency.event_loop import open_standard_files
from coord.client.concurrency.shield import outlasting
from coord.client.config.embedded import place_of, start_if_gone
from coord.client.config.settings import Settings, check_timeout
from coord.client.driver_parts.binding import Binding
from coord.client.driver_parts.connections import Connections
from coord.client.driver_parts.embedded_restarter import EmbeddedRestarter
from coord.client.driver_parts.lease_guard import LeaseGuard
from coord.client.driver_parts.password_hasher import PasswordHasher
from coord.client.driver_parts.timers import FlushSchedule, TickTimer
from coord.client.sans_io.claims import ClaimLane, ClaimSink
from coord.client.sans_io.core import TICK_MS, ClientCore
from coord.client.sans_io.leases import KeptLease
from coord.client.sans_io.watches import BatchReceipt, HeldWatch
from coord.client.waiting_claim import Carrier
from coord.client.watch import Watch, WatchFeed
from coord.errors import CoordError, ErrorCode, Misuse, error_from
from coord.process import forks as process
from coord.protocol.frames import WatchCreate
from coord.protocol.requests import CloseWriter, Range, ReadOp, Txn, WriteOp
from coord.protocol.waiting_claims import Demand
from coord.transport.base import LinkEvent, TransportError

MESSAGES_PER_TURN = 16  # then other callbacks of the event loop can run
CLOSE_TIMEOUT_MS = 250.0
_NEEDS_SELECTOR = (
    "this event loop cannot wait for sockets (the default loop on Windows cannot); use "
    "asyncio.Runner(loop_factory=asyncio.SelectorEventLoop)"
)
FORKED = "this client belongs to the parent process; create a new one"


class Phase(Enum):
    """The state of a driver. It passes these in order, and may skip any but the first."""

    NEW = auto()  #: it has not started, is starting, or has failed to start
    RUNNING = auto()
    FORKED = auto()  #: it was running in the parent of this process
    CLOSED = auto()


RUNNING = Phase.RUNNING  # every request checks this, and looking up a member of an enum is slow


class _LaneCarrier(msgspec.Struct, frozen=True):
    lane: ClaimLane
    changed: Callable[[ClaimLane], None]
    release: Callable[[], None]

    def ask(self, demand: Demand, *, wants_notice: bool) -> None:
        self.lane.ask(demand, wants_notice=wants_notice)
        self.changed(self.lane)

    def write(self, txn: Txn) -> None:
        self.lane.write(txn)
        self.changed(self.lane)


class Driver:
    """Runs a core on an event loop, and implements the core's Wire.

    Invariant: the settings and the core are replaced only by a start, in the phase NEW. The objects
    from `driver_parts` own the sockets, timers and threads.
    """

    def __init__(self, settings: Settings) -> None:
        self.phase = Phase.NEW
        self._settings = settings
        self._core = ClientCore(settings, self)
        self._starting: asyncio.Task[None] | None = None
        # The following are never assigned again.
        self._clock_s = settings.clock_s
        self._attaching: set[asyncio.Task[None]] = set()
        """The tasks of the watches that wait for the start."""
        self._binding = Binding()
        self._connections = Connections(self._binding, self._drain)
        self._flushes = FlushSchedule(self._binding, self._flush)
        self._tick_timer = TickTimer(self._binding, self._ticked)
        self._lease_guard = LeaseGuard(self._binding, self, self._tick_timer, self._rung)
        self._restarter = EmbeddedRestarter(self._binding, lambda: self._core.is_stranded)
        self._hasher = PasswordHasher(
            self._binding,
            on_hashed=self._hashed,
            needs_login=self._needs_login,
            on_new_password=self._retry_login,
        )

    # --- life ---

    async def start(self) -> None:
        """Connect if necessary.

        Misuse: closed, used from another event loop, or an invalid address.
        """
        if self.phase is Phase.CLOSED:
            raise error_from(ErrorCode.STOPPING, "the client was closed")
        if self._starting is None:
            self._binding.bind()
            self._starting = self._binding.loop.create_task(self._start())
        self._check_loop()
        self._check_process()
        starting = self._starting
        try:
            # The start is shared by all first requests, and must go on if one of them is cancelled.
            await outlasting(starting)
        except Exception:
            if self._starting is starting:
                self._starting = None  # the next request tries again
            raise

    async def _start(self) -> None:
        if type(self._binding.loop).add_reader is asyncio.AbstractEventLoop.add_reader:
            raise error_from(ErrorCode.INVALID_OPTION, _NEEDS_SELECTOR)
        if not self._settings.endpoints:
            place = await asyncio.to_thread(place_of, os.environ)
            self._restarter.enable(place)
            await asyncio.to_thread(start_if_gone, place)
            self._replace_core(attrs.evolve(self._settings, endpoints=(place.client_address,)))
        open_standard_files()
        self._connections.start(self._settings.make_dialer())
        try:
            self._core.start(self.now_ms())
        except Misuse:
            self._connections.close()
            self._replace_core(self._settings)
            raise
        self.phase = RUNNING
        self._arm(self.now_ms())

    def _replace_core(self, settings: Settings) -> None:
        self._settings = settings
        self._core = ClientCore(settings, self)

    def _check_loop(self) -> None:
        if asyncio._get_running_loop() not in (None, self._binding.loop):
            self._check_process()
            raise Misuse(
                "a client belongs to the event loop on which it was first used; create "
                "one for each asyncio.run"
            )

    def _check_process(self) -> None:
        if self._is_forked():
            raise Misuse(FORKED)

    def _is_forked(self) -> bool:
        """Whether this process is a fork of the one that connected; then all requests end.

        Both processes share the connections and the event loop's descriptors. So the fork must not
        read, send or close anything.
        """
        if process.pid == self._binding.pid:
            return False
        if self.is_running:
            self.phase = Phase.FORKED
            self._core.watches.close(Misuse(FORKED))
            self._core.close()
        return True

    async def close(self) -> None:
        """End all requests and release everything; closing twice does nothing."""
        if self.phase is Phase.CLOSED:
            return
        if self._starting is not None and self._is_forked():
            self.phase = Phase.CLOSED
            return
        # Before anything is stopped, because this is a write like any other.
        if self.is_running and self._core.writes.may_close_writer:
            await self._close_writer()
        self.phase = Phase.CLOSED
        self._hasher.close()
        if self._starting is not None:
            self._starting.cancel()
        self._restarter.close()
        for task in self._attaching:
            task.cancel()
        self._tick_timer.close()
        self._flushes.close()
        self._lease_guard.close()
        self._core.close()
        self._connections.close()

    async def _close_writer(self) -> None:
        try:
            await self.write(CloseWriter(), CLOSE_TIMEOUT_MS)
        except CoordError:
            # No node is connected; the cluster deletes a silent writer by itself.
            return

    def now_ms(self) -> float:
        """Return the time for the core."""
        return self._clock_s() * 1000.0

    @property
    def is_running(self) -> bool:
        """Whether it has started in this process, and is not closed."""
        return self.phase is RUNNING

    @property
    def settings(self) -> Settings:
        """The settings of the client, with the address of the embedded store once it is known."""
        return self._settings

    @property
    def is_greeted(self) -> bool:
        """Whether a node has answered, so that `user` is known."""
        return self._core.routes.cluster != 0

    @property
    def has_begun_login(self) -> bool:
        """Whether any node has asked this client to log in."""
        return self.is_running and self._core.authenticator.has_begun

    @property
    def user(self) -> str:
        """The user name of this client; "" before an answer."""
        return self._core.routes.user

    @property
    def leader(self) -> str:
        """The name of the leader, if known; else ""."""
        greeting = self._core.greeting
        if greeting is None:
            return ""
        leader = self._core.routes.leader or greeting.leader
        return next((name for node, name, _ in greeting.members if node == leader), "")

    def token(self, ttl_ms: float, lease: int = 0) -> str:
        """Return a token of this client's user; see `Client.token`."""
        check_timeout(ttl_ms)
        return self._core.authenticator.token(ttl_ms, self.now_ms(), lease).text

    def endpoints(self) -> list[str]:
        """Return every known address."""
        return self._core.routes.addresses()

    # --- requests ---

    def write(self, request: WriteOp, timeout_ms: float | None) -> asyncio.Future[Any]:
        """Send a write together with the others of this loop iteration."""
        if self._flushes.scheduled_pid != process.pid or self._binding.loop.is_closed():
            self._schedule_flush()
        future: asyncio.Future[Any] = self._binding.loop.create_future()
        deadline_ms = self._deadline_ms(timeout_ms)
        self._core.writes.submit(request, ops.size_bytes(request), deadline_ms, future)
        return future

    def write_with_reserve(self, request: WriteOp, timeout_ms: float | None) -> asyncio.Future[Any]:
        """Send a write that may use the members' reserve of memory, unlike those beside it."""
        if self._flushes.scheduled_pid != process.pid or self._binding.loop.is_closed():
            self._schedule_flush()
        future: asyncio.Future[Any] = self._binding.loop.create_future()
        deadline_ms = self._deadline_ms(timeout_ms)
        self._core.writes.reserved.add(request, ops.size_bytes(request), deadline_ms, future)
        return future

    def read(
        self, request: ReadOp, timeout_ms: float | None, serializable: bool, endpoint: str
    ) -> asyncio.Future[Any]:
        """Send a read together with the others of this loop iteration."""
        if type(request) is not Range:
            ops.check_read(request)
        if self._flushes.scheduled_pid != process.pid or self._binding.loop.is_closed():
            self._schedule_flush()
        future: asyncio.Future[Any] = self._binding.loop.create_future()
        deadline_ms = self._deadline_ms(timeout_ms)
        self._core.read(request, serializable, endpoint, deadline_ms, future)
        return future

    def _schedule_flush(self) -> None:
        """Send the requests of this loop iteration at its end."""
        if asyncio.get_running_loop() is not self._binding.loop:
            self._check_loop()
        self._check_process()
        self._flushes.flush_soon()

    def _deadline_ms(self, timeout_ms: float | None) -> float:
        if timeout_ms is None:
            timeout_ms = self._settings.timeout_ms
        else:
            check_timeout(timeout_ms)
        return self._clock_s() * 1000.0 + timeout_ms

    def watch(self, wish: WatchCreate) -> Watch:
        """Create a watch; if the client has not started yet, as soon as it has."""
        feed = WatchFeed(self._settings.timeout_ms, self._why_not)
        if self.is_running:
            self._check_loop()  # without one it may still be read on the right one
            self._check_process()
            self._attach(feed, wish)
        else:
            task = asyncio.get_running_loop().create_task(self._attach_later(feed, wish))
            self._attaching.add(task)
            task.add_done_callback(self._attaching.discard)
        return Watch(feed)

    def _why_not(self) -> str:
        _, why = self._core.routes.explain(None, self.now_ms()) or (0, "")
        return why

    async def _attach_later(self, feed: WatchFeed, request: WatchCreate) -> None:
        try:
            await self.start()
        except CoordError as error:
            feed.end(error)
            return
        if not feed.ended:
            self._attach(feed, request)

    def _attach(self, feed: WatchFeed, request: WatchCreate) -> None:
        held = self._core.watch(request, feed, self.now_ms())
        feed.attach(lambda: self._cancel(held), self._consumed)
        feed.silent_ms = lambda: self.now_ms() - held.heard_ms
        feed.request_progress = lambda revision: self._request_progress(held, revision)
        self._arm(self.now_ms())

    def _cancel(self, held: HeldWatch) -> None:
        self._core.cancel(held)
        self._arm(self.now_ms())

    def _request_progress(self, held: HeldWatch, revision: int) -> None:
        self._check_process()
        self._core.watches.request_progress(held, revision)

    def _consumed(self, receipt: BatchReceipt) -> None:
        if self._is_forked():
            return
        self._core.consumed(receipt)
        self._arm(self.now_ms())

    def open_claims(self, sources: bytes, lease: int, target: bytes, sink: ClaimSink) -> Carrier:
        """Return the carrier for the claims of one claimer; the client must be running."""
        lane = self._core.open_claims(sources, lease, target, sink)
        return _LaneCarrier(lane, self._claim_changed, partial(self._core.claims.remove, lane))

    def _claim_changed(self, lane: ClaimLane) -> None:
        if self.phase is not RUNNING:
            lane.close()
        elif self._flushes.scheduled_pid != process.pid:
            self._schedule_flush()

    # --- leases ---

    def start_renewing(
        self,
        lease: int,
        ttl_ms: float,
        sent_ms: float,
        lose: Callable[[], None],
        blocked_ms_max: float = 0.0,
        is_patient: bool = False,
    ) -> Callable[[], str]:
        """Renew a lease regularly; `lose` is called on the event loop if it is lost.

        Returns:
            A function that describes the block of the loop that has just cost the lease, if any.
        """
        # Called later, so that the program's code cannot enter the core in the middle of a step.
        kept = self._core.start_renewing(lease, ttl_ms, sent_ms, lambda: self._call_soon(lose))
        kept.is_patient = is_patient
        self._arm(self.now_ms())
        if self._clock_s is boot_s:  # a simulated time passes on one thread, and is never suspended
            if sent_ms + ttl_ms < self._lease_guard.alarm_at_ms:
                self._lease_guard.set_alarm(self._core.leases.ends_ms)
            if blocked_ms_max:
                self._lease_guard.renew_while_blocked(kept, ttl_ms, blocked_ms_max)
        return partial(self._lease_guard.explain_loss, kept)

    def late_ms(self) -> float:
        """Return by how much the loop's timer is overdue; one is set while leases are kept."""
        return max(self.now_ms() - self._tick_timer.due_ms, 0.0)

    def kept_leases(self) -> list[KeptLease]:
        """Return the leases that are being renewed."""
        return self._core.leases.all()

    def sure_for_ms(self, lease: int) -> float:
        """Return for how long a lease surely stands."""
        return max(0.0, self._core.leases.held_until_ms(lease) - self.now_ms())

    def second_connection(self) -> Driver:
        """Return a driver for another event loop, with the same cluster and user."""
        # The members that it was given may have left the cluster since.
        addresses = tuple(self._connections.channels.copy()) or self._settings.endpoints
        second = Driver(attrs.evolve(self._settings, endpoints=addresses))
        second._core.inherit(self._core)
        return second

    def has_ended(self, lease: int) -> bool:
        """Return whether a lease has expired, even if its loss was not reported yet."""
        return self._core.leases.has_ended(lease, self.now_ms())

    def _rung(self) -> None:
        now_ms = self.now_ms()
        self._core.tick(now_ms)
        self._flush_now(now_ms)
        self._lease_guard.set_alarm(self._core.leases.ends_ms)  # most were renewed meanwhile

    def release(self, lease: int) -> None:
        """Stop renewing a lease."""
        self._core.release(lease)

    def _call_soon(self, callback: Callable[[], None]) -> None:
        self._binding.loop.call_soon(callback)

    # --- the core's wire ---

    def open(self, address: str) -> None:
        """Start connecting."""
        try:
            self._connections.open(address)
        except TransportError as error:
            # Addresses reported by other members may not be valid on this machine.
            if address in self._settings.endpoints:
                raise Misuse(str(error)) from error

    def close_channel(self, address: str) -> None:
        """Drop a connection."""
        self._connections.close_channel(address)

    def send(self, address: str, payload: bytes) -> bool:
        """Queue one message."""
        return self._connections.send(address, payload)

    def fault(self, address: str) -> str:
        """Return why an address is not connected, if known."""
        channel = self._connections.channels.get(address)
        return self._restarter.fault or ("" if channel is None else channel.fault)

    def hash_password(self, salt: bytes, iterations: int) -> None:
        """Compute the hash in the background, and pass it to the core."""
        self._hasher.start_hashing(self._settings.credentials.refreshed(), salt, iterations)

    def _hashed(self, salt: bytes, iterations: int, salted: bytes) -> None:
        if self.is_running:
            now_ms = self.now_ms()
            self._core.hashed(salt, iterations, salted, now_ms)
            self._flush_now(now_ms)

    def _needs_login(self, salt: bytes, iterations: int) -> bool:
        return self.is_running and not self._core.authenticator.has_proved(salt, iterations)

    def _retry_login(self) -> None:
        now_ms = self.now_ms()
        self._core.authenticator.retry(now_ms)
        self._flush_now(now_ms)

    # --- turns ---

    def _drain(self, address: str) -> None:
        channel = self._connections.channels.get(address)
        if channel is None or self._is_forked():
            return
        now_ms = self.now_ms()
        for event in channel.link_events():
            if event is LinkEvent.UP:
                self._core.linked(address, now_ms)
            else:
                self._core.unlinked(address, now_ms)
        payloads = channel.receive(MESSAGES_PER_TURN)
        for payload in payloads:
            self._core.received(address, payload, now_ms)
        # More may wait in the channel's own inbox, for which no descriptor becomes readable.
        if len(payloads) == MESSAGES_PER_TURN:
            self._binding.loop.call_soon(self._drain, address)
        self._connections.tend_in_time(address, channel)
        self._flush_now(now_ms)

    def _flush(self) -> None:
        if not self._is_forked():
            self._flush_now(self.now_ms())

    def _flush_now(self, now_ms: float) -> None:
        if self.phase is not RUNNING:
            return
        # A node that reads a claim together with the writes before it needs only one log entry.
        corked = (
            list(self._connections.channels.items()) if self._core.has_claim_due(now_ms) else ()
        )
        for _, channel in corked:
            channel.cork(is_on=True)
        try:
            due_ms = self._core.flush(now_ms)
        finally:
            for address, channel in corked:
                channel.cork(is_on=False)
                self._connections.tend_in_time(address, channel)
        if due_ms:
            self._flushes.flush_after(due_ms - now_ms)
        self._arm(now_ms)

    def _arm(self, now_ms: float) -> None:
        if self._tick_timer.due_ms > now_ms + TICK_MS:
            self._tick_timer.fire_by(self._core.next_wake_ms(now_ms), now_ms)

    def _ticked(self) -> None:
        now_ms = self.now_ms()
        self._tick_timer.note_fired(now_ms)
        if self._is_forked():
            return
        for address, channel in self._connections.channels.items():
            if channel.is_transferring:  # on a slow link, the node is not silent meanwhile
                self._core.routes.mark_active(address)
        self._core.tick(now_ms)
        self._flush_now(now_ms)
        self._restarter.restart_if_stranded()
