"""Connects the core to sockets and timers of an event loop.

Requests of one loop iteration are sent together: the first one schedules a flush for the end of the
iteration.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import attrs

from coord.auth import scram
from coord.client import ops
from coord.client.channel import LoopChannel, LoopDialer
from coord.client.clock import Alarm, boot_s
from coord.client.concurrency.event_loop import open_standard_files
from coord.client.concurrency.greenlets import compute_aside
from coord.client.concurrency.loop_caller import LoopCaller
from coord.client.concurrency.shield import outlasting
from coord.client.config.credentials import Credentials
from coord.client.config.embedded import EmbeddedPlace, place_of, start_if_gone
from coord.client.config.settings import Settings, check_timeout
from coord.client.sans_io.claims import ClaimLane, ClaimSink
from coord.client.sans_io.core import TICK_MS, ClientCore
from coord.client.sans_io.leases import RENEW_FRACTION, KeptLease
from coord.client.sans_io.packets import NEVER_MS
from coord.client.sans_io.watches import BatchReceipt, HeldWatch
from coord.client.waiting_claim import Carrier
from coord.client.watch import Watch, WatchFeed
from coord.client.watchdog import Watchdog
from coord.errors import CoordError, ErrorCode, Misuse, error_from
from coord.process import forks as process
from coord.protocol.frames import WatchCreate
from coord.protocol.requests import CloseWriter, Range, ReadOp, Txn, WriteOp
from coord.protocol.waiting_claims import Demand
from coord.transport.base import LinkEvent, TransportError
from coord.transport.beat import TIMER_ERROR_MS

MESSAGES_PER_TURN = 16  # then other callbacks of the event loop can run
CLOSE_TIMEOUT_MS = 250.0
_NEEDS_SELECTOR = (
    "this event loop cannot wait for sockets (the default loop on Windows cannot); use "
    "asyncio.Runner(loop_factory=asyncio.SelectorEventLoop)"
)
_RESTART_PAUSE_S = 0.1  # interval for checking whether the embedded store must be started
_RESTART_PAUSE_S_MAX = 10.0  # the same interval if it cannot start
_BLOCK_MS = 200.0  # a timer that is later than this shows a blocked loop
FORKED = "this client belongs to the parent process; create a new one"
_PASSWORD_POLL_S = 0.25


@attrs.frozen
class _LaneCarrier:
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
    """Runs a core on an event loop, and implements the core's Wire."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._clock_s = settings.clock_s
        self._core = ClientCore(settings, self)
        self._channels: dict[str, LoopChannel] = {}
        self._tending: dict[str, tuple[float, asyncio.TimerHandle]] = {}
        self._dialer: LoopDialer | None = None
        self._starting: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._embedded: EmbeddedPlace | None = None
        self._restarting: asyncio.Task[None] | None = None
        self._restart_fault = ""
        self._closed = False
        self._caller: LoopCaller | None = None
        self._password_poll: asyncio.TimerHandle | None = None
        self._flushing_pid = 0  # the process in which a flush is scheduled
        self._linger: asyncio.TimerHandle | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at_ms = NEVER_MS
        self._alarm: Alarm | None = None
        self._alarm_at_ms = NEVER_MS
        self._watchdog: Watchdog | None = None
        self._last_block_ms = (0.0, 0.0)  # from when to when a timer was last overdue for long
        self.is_running = False

    # --- life ---

    async def start(self) -> None:
        """Connect if necessary.

        Misuse: closed, used from another event loop, or an invalid address.
        """
        if self._closed:
            raise error_from(ErrorCode.STOPPING, "the client was closed")
        if self._starting is None:
            self._loop = asyncio.get_running_loop()
            self._pid = process.pid
            self._starting = self._loop.create_task(self._start())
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
        if type(self._loop).add_reader is asyncio.AbstractEventLoop.add_reader:
            raise error_from(ErrorCode.INVALID_OPTION, _NEEDS_SELECTOR)
        if not self._settings.endpoints:
            place = self._embedded = await asyncio.to_thread(place_of, os.environ)
            await asyncio.to_thread(start_if_gone, place)
            self._settings = attrs.evolve(self._settings, endpoints=(place.client_address,))
            self._core = ClientCore(self._settings, self)
        open_standard_files()
        self._dialer = self._settings.make_dialer()
        try:
            self._core.start(self.now_ms())
        except Misuse:
            self._release_channels()
            self._core = ClientCore(self._settings, self)
            raise
        self.is_running = True
        self._arm(self.now_ms())

    async def _restart_embedded(self, place: EmbeddedPlace) -> None:
        """Restart the embedded store, which may have stopped with the service that started it."""
        pause_s = _RESTART_PAUSE_S
        while self._core.is_stranded:
            try:
                await asyncio.to_thread(start_if_gone, place)
            except (CoordError, OSError) as error:
                self._restart_fault = str(error)  # waiting requests report it at their deadline
                pause_s = min(4 * pause_s, _RESTART_PAUSE_S_MAX)
            except RuntimeError as error:
                if "shutdown" not in str(error):
                    raise
                # This program is ending, and starts no threads any more.
                self._embedded = None
                return
            await asyncio.sleep(pause_s)

    def _check_loop(self) -> None:
        if asyncio._get_running_loop() not in (None, self._loop):
            self._check_process()
            raise Misuse(
                "a client belongs to the event loop on which it was first used; create "
                "one for each asyncio.run",
                ErrorCode.INVALID_OPTION,
            )

    def _check_process(self) -> None:
        if self._is_forked():
            raise Misuse(FORKED, ErrorCode.INVALID_OPTION)

    def _is_forked(self) -> bool:
        """Whether this process is a fork of the one that connected; then all requests end.

        Both processes share the connections and the event loop's descriptors. So the fork must not
        read, send or close anything.
        """
        if process.pid == self._pid:
            return False
        if self.is_running:
            self.is_running = False
            self._core.watches.close(Misuse(FORKED, ErrorCode.INVALID_OPTION))
            self._core.close()
        return True

    async def close(self) -> None:
        """End all requests and release everything; closing twice does nothing."""
        if self._closed:
            return
        if self._starting is not None and self._is_forked():
            self._closed = True
            return
        # Before anything is stopped, because this is a write like any other.
        if self.is_running and self._core.writes.may_close_writer:
            await self._close_writer()
        self._closed = True
        self.is_running = False
        if self._caller is not None:
            self._caller.close()
        for starting in (self._starting, self._restarting):
            if starting is not None:
                starting.cancel()
        for task in self._tasks:
            task.cancel()
        for timer in (self._timer, self._linger):
            if timer is not None:
                timer.cancel()
        if self._alarm is not None:
            self._alarm.close()
        if self._watchdog is not None:
            self._watchdog.close()
        self._core.close()
        self._release_channels()

    def _release_channels(self) -> None:
        for address in list(self._channels):
            self.close_channel(address)
        if self._dialer is not None:
            self._dialer.close()
            self._dialer = None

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
        if self._flushing_pid != process.pid or self._loop.is_closed():
            self._schedule_flush()
        future: asyncio.Future[Any] = self._loop.create_future()
        deadline_ms = self._deadline_ms(timeout_ms)
        self._core.writes.submit(request, ops.size_bytes(request), deadline_ms, future)
        return future

    def write_with_reserve(self, request: WriteOp, timeout_ms: float | None) -> asyncio.Future[Any]:
        """Send a write that may use the members' reserve of memory, unlike those beside it."""
        if self._flushing_pid != process.pid or self._loop.is_closed():
            self._schedule_flush()
        future: asyncio.Future[Any] = self._loop.create_future()
        deadline_ms = self._deadline_ms(timeout_ms)
        self._core.writes.reserved.add(request, ops.size_bytes(request), deadline_ms, future)
        return future

    def read(
        self, request: ReadOp, timeout_ms: float | None, serializable: bool, endpoint: str
    ) -> asyncio.Future[Any]:
        """Send a read together with the others of this loop iteration."""
        if type(request) is not Range:
            ops.check_read(request)
        if self._flushing_pid != process.pid or self._loop.is_closed():
            self._schedule_flush()
        future: asyncio.Future[Any] = self._loop.create_future()
        deadline_ms = self._deadline_ms(timeout_ms)
        self._core.read(request, serializable, endpoint, deadline_ms, future)
        return future

    def _schedule_flush(self) -> None:
        """Send the requests of this loop iteration at its end.

        The loop is only looked up here, because that is a system call on Python 3.11.
        """
        if asyncio.get_running_loop() is not self._loop:
            self._check_loop()
        self._check_process()
        self._flushing_pid = self._pid
        self._loop.call_soon(self._flush)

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
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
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
        if not self.is_running:
            lane.close()
        elif self._flushing_pid != process.pid:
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
        if self._clock_s is boot_s and sent_ms + ttl_ms < self._alarm_at_ms:
            self._set_alarm()
        if blocked_ms_max and self._clock_s is boot_s:  # a simulated time passes on one thread
            kept.blocked_ms_max = blocked_ms_max
            self._watchdog = self._watchdog or Watchdog(self)
            self._watchdog.expect(ttl_ms)
        return partial(self._explain_loss, kept)

    def _explain_loss(self, kept: KeptLease) -> str:
        now_ms = self.now_ms()
        for since_ms, until_ms in ((self._timer_at_ms, now_ms), self._last_block_ms):
            is_long = until_ms - since_ms >= kept.ttl_ms / RENEW_FRACTION
            if is_long and now_ms - until_ms < kept.ttl_ms:
                why = ", or its process was suspended"
                if self._watchdog is not None and kept.blocked_ms_max:
                    why = self._watchdog.why_not_renewed(kept, since_ms, until_ms)
                return (
                    f"the event loop was blocked for at least {(until_ms - since_ms) / 1000:.1f} s"
                    f"{why}; the time to live is {kept.ttl_ms / 1000:g} s"
                )
        return ""

    def late_ms(self) -> float:
        """Return by how much the loop's timer is overdue; one is set while leases are kept."""
        return max(self.now_ms() - self._timer_at_ms, 0.0)

    def kept_leases(self) -> list[KeptLease]:
        """Return the leases that are being renewed."""
        return self._core.leases.all()

    def sure_for_ms(self, lease: int) -> float:
        """Return for how long a lease surely stands."""
        return max(0.0, self._core.leases.held_until_ms(lease) - self.now_ms())

    def second_connection(self) -> "Driver":
        """Return a driver for another event loop, with the same cluster and user."""
        # The members that it was given may have left the cluster since.
        addresses = tuple(self._channels.copy()) or self._settings.endpoints
        second = Driver(attrs.evolve(self._settings, endpoints=addresses))
        second._core.inherit(self._core)
        return second

    def has_ended(self, lease: int) -> bool:
        """Return whether a lease has expired, even if its loss was not reported yet."""
        return self._core.leases.has_ended(lease, self.now_ms())

    def _set_alarm(self) -> None:
        """Set an alarm for the next lease expiry, as the loop's timers ignore suspensions."""
        self._alarm_at_ms = self._core.leases.ends_ms
        if self._alarm_at_ms < NEVER_MS:
            if self._alarm is None:
                self._alarm = Alarm(self._loop, self._rung)
            self._alarm.set(self._alarm_at_ms / 1000.0)

    def _rung(self) -> None:
        now_ms = self.now_ms()
        self._core.tick(now_ms)
        self._flush_now(now_ms)
        self._set_alarm()  # most leases were renewed meanwhile

    def release(self, lease: int) -> None:
        """Stop renewing a lease."""
        self._core.release(lease)

    def _call_soon(self, callback: Callable[[], None]) -> None:
        self._loop.call_soon(callback)

    # --- the core's wire ---

    def open(self, address: str) -> None:
        """Start connecting."""
        assert self._dialer is not None
        try:
            channel = self._dialer.dial(address)
        except TransportError as error:
            if address in self._settings.endpoints:
                raise Misuse(str(error), ErrorCode.INVALID_OPTION) from error
            return  # addresses reported by other members may not be valid on this machine
        self._channels[address] = channel
        for descriptor in channel.filenos():
            self._loop.add_reader(descriptor, self._drain, address)
        # Events before the descriptors were registered were not signalled.
        self._loop.call_soon(self._drain, address)

    def close_channel(self, address: str) -> None:
        """Drop a connection."""
        channel = self._channels.pop(address, None)
        if channel is not None:
            for descriptor in channel.filenos():
                self._loop.remove_reader(descriptor)
            channel.close()
            tending = self._tending.pop(address, None)
            if tending is not None:
                tending[1].cancel()

    def send(self, address: str, payload: bytes) -> bool:
        """Queue one message."""
        channel = self._channels.get(address)
        if channel is None:
            return False
        if not channel.send(payload):
            self._tend_in_time(address, channel)
            return False
        if channel.signals_once and channel.pending():
            self._loop.call_soon(self._drain, address)
        return True

    def fault(self, address: str) -> str:
        """Return why an address is not connected, if known."""
        channel = self._channels.get(address)
        return self._restart_fault or ("" if channel is None else channel.fault)

    def hash_password(self, salt: bytes, iterations: int) -> None:
        """Compute the hash on another thread, because it takes about 0.2 s."""
        credentials = self._settings.credentials.refreshed()
        loop = self._loop
        if token := credentials.token:
            loop.call_soon(self._hashed, salt, iterations, token.secret)
            return
        caller = self._caller = self._caller or LoopCaller(loop)

        def compute() -> None:
            salted = scram.salted(credentials.password, salt, iterations)
            with contextlib.suppress(RuntimeError):  # the loop was closed, but not the client
                caller.call_soon(self._hashed, salt, iterations, salted)
                if credentials.password_file:
                    caller.call_soon(self._follow_password, credentials, salt, iterations)

        compute_aside(compute)

    def _hashed(self, salt: bytes, iterations: int, salted: bytes) -> None:
        if self.is_running:
            now_ms = self.now_ms()
            self._core.hashed(salt, iterations, salted, now_ms)
            self._flush_now(now_ms)

    def _follow_password(self, tried: Credentials, salt: bytes, iterations: int) -> None:
        """Poll the password's file until a node accepts it: the cluster may get a new one first."""
        if self._password_poll is not None:
            self._password_poll.cancel()
        if not self.is_running or self._core.authenticator.has_proved(salt, iterations):
            return
        if tried.refreshed() == tried:
            self._password_poll = self._loop.call_later(
                _PASSWORD_POLL_S, self._follow_password, tried, salt, iterations
            )
        else:
            now_ms = self.now_ms()
            self._core.authenticator.retry(now_ms)
            self._flush_now(now_ms)

    # --- turns ---

    def _drain(self, address: str) -> None:
        channel = self._channels.get(address)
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
            self._loop.call_soon(self._drain, address)
        self._tend_in_time(address, channel)
        self._flush_now(now_ms)

    def _tend_in_time(self, address: str, channel: LoopChannel) -> None:
        """Follow `due_ms` after a call that may have found news; see `LoopChannel`."""
        tending = self._tending.get(address)
        if tending is None or channel.due_ms < tending[0]:
            self._tend_later(address, channel)

    def _tend_later(self, address: str, channel: LoopChannel) -> None:
        """Schedule the next check of a connection."""
        tending = self._tending.pop(address, None)
        if tending is not None:
            tending[1].cancel()
        if self._channels.get(address) is channel and channel.due_ms < NEVER_MS:
            in_s = _delay_s(channel.due_ms - 1000.0 * time.monotonic())
            timer = self._loop.call_later(in_s, self._tend, address)
            self._tending[address] = (channel.due_ms, timer)

    def _tend(self, address: str) -> None:
        self._tending.pop(address, None)
        self._drain(address)

    def _flush(self) -> None:
        self._flushing_pid = 0
        if not self._is_forked():
            self._flush_now(self.now_ms())

    def _flush_now(self, now_ms: float) -> None:
        if not self.is_running:
            return
        # A node that reads a claim together with the writes before it needs only one log entry.
        corked = list(self._channels.items()) if self._core.has_claim_due(now_ms) else ()
        for _, channel in corked:
            channel.cork(is_on=True)
        try:
            due_ms = self._core.flush(now_ms)
        finally:
            for address, channel in corked:
                channel.cork(is_on=False)
                self._tend_in_time(address, channel)
        if due_ms and self._linger is None:
            self._linger = self._loop.call_later((due_ms - now_ms) / 1000.0, self._lingered)
        self._arm(now_ms)

    def _lingered(self) -> None:
        self._linger = None
        if not self._is_forked():
            self._flush_now(self.now_ms())

    def _arm(self, now_ms: float) -> None:
        if self._timer_at_ms <= now_ms + TICK_MS:
            return
        at_ms = self._core.next_wake_ms(now_ms)
        if at_ms < self._timer_at_ms:
            if self._timer is not None:
                self._timer.cancel()
            # What was overdue before the timer was set does not show a blocked loop.
            self._timer_at_ms = max(at_ms, now_ms)
            self._timer = self._loop.call_later(_delay_s(at_ms - now_ms), self._ticked)

    def _ticked(self) -> None:
        now_ms = self.now_ms()
        if now_ms - self._timer_at_ms > _BLOCK_MS:
            self._last_block_ms = (self._timer_at_ms, now_ms)
        self._timer = None
        self._timer_at_ms = NEVER_MS
        if self._is_forked():
            return
        for address, channel in self._channels.items():
            if channel.is_transferring:  # on a slow link, the node is not silent meanwhile
                self._core.routes.mark_active(address)
        self._core.tick(now_ms)
        self._flush_now(now_ms)
        if self._embedded is not None and self._restarting is None and self._core.is_stranded:
            self._restarting = self._loop.create_task(self._restart_embedded(self._embedded))
            self._restarting.add_done_callback(self._restarted)

    def _restarted(self, _restarting: asyncio.Task[None]) -> None:
        self._restarting = None
        self._restart_fault = ""


def _delay_s(due_in_ms: float) -> float:
    """Return the delay for a timer. An idle client would wake twice if its timer fired early."""
    margin_ms = TIMER_ERROR_MS if due_in_ms > 2 * TICK_MS else 0.0
    return max(due_in_ms + margin_ms, 0.0) / 1000.0
