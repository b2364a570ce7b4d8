"""Renews the leases of a client while its event loop is blocked.

The client's own loop renews them as a rule. The watchdog, on another thread, only checks that the
timer of that loop fires on time. If it does not, the watchdog opens a second connection and renews
the leases that are due, until the loop has recovered or has been blocked for longer than a session
allows.

The two threads share no lock. The watchdog reads the leases, and writes only `backup_ends_ms` and
`is_over` of each.
"""

import asyncio
import contextlib
import logging
import sys
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from coord.client.concurrency.greenlets import compute_aside, refuse_eventlet, thread_id
from coord.client.concurrency.loop_caller import LoopCaller
from coord.client.concurrency.spare_loop import start_on_spare_loop
from coord.client.sans_io.leases import RENEW_FRACTION, KeptLease
from coord.errors import CoordError, Misuse
from coord.protocol.requests import LeaseKeepAlive, WriteOp

CHECK_FRACTION = 12.0  # checks per time to live: it takes over with at least half of that left
CHECK_MS_MIN = 10.0
CHECK_MS_MAX = 5_000.0

log = logging.getLogger("coord")


class Connection(Protocol):
    """A second connection of a client; see `Driver`."""

    async def start(self) -> None:
        """Connect."""
        ...

    def write(self, request: WriteOp, timeout_ms: float | None) -> asyncio.Future[Any]:
        """Send a write."""
        ...

    async def close(self) -> None:
        """Disconnect."""
        ...


class Watched(Protocol):
    """The client, as far as another thread may use it; see `Driver`."""

    def now_ms(self) -> float:
        """Return the time of its leases."""
        ...

    def late_ms(self) -> float:
        """Return by how much the timer of its loop is overdue."""
        ...

    def kept_leases(self) -> list[KeptLease]:
        """Return the leases that it renews."""
        ...

    def second_connection(self) -> Connection:
        """Return a new connection to the same cluster, as the same user."""
        ...


class Watchdog:
    """The watchdog of one client. Create and call it on the client's event loop."""

    def __init__(self, client: Watched) -> None:
        self._client = client
        self._loop = asyncio.get_running_loop()
        self._thread_id = thread_id()
        self._caller: LoopCaller | None = None
        self._woken = asyncio.Event()
        self._check_ms = CHECK_MS_MAX
        self._is_closed = False
        self._connection: Connection | None = None
        self._needed_until_ms = 0.0
        self._renewing: set[KeptLease] = set()
        self._has_warned = False
        self._seen_ms = 0.0  # when it last saw the loop blocked
        self._seen_early_ms = 0.0  # likewise, but in time to renew; never in a suspended process
        self._places = Counter[str]()  # where it has found the loop during that blockage
        self._place = ""  # the most frequent of them: the last look may find it running again
        self._fault = ""

    def expect(self, ttl_ms: float) -> None:
        """Check often enough for a lease that the client has begun to keep."""
        if self._caller is None:
            try:
                refuse_eventlet()
                self._caller = start_on_spare_loop(self._run)
            except (Misuse, RuntimeError, OSError) as error:
                self._fault = f"the thread could not be started: {error}"
        elif ttl_ms / CHECK_FRACTION < self._check_ms:
            self._caller.call_soon(self._woken.set)

    def close(self) -> None:
        """Stop; the second connection is closed in the background."""
        self._is_closed = True
        if self._caller is not None:
            self._caller.call_soon(self._woken.set)

    def why_not_renewed(self, kept: KeptLease, since_ms: float, until_ms: float) -> str:
        """Return why a lease has ended although the watchdog was there, for a blocked loop."""
        place = self._place if self._seen_ms >= since_ms else ""
        if until_ms - since_ms > kept.blocked_ms_max and self._seen_early_ms >= since_ms:
            return f"{place}, longer than max_blocked={kept.blocked_ms_max / 1000:g} allows"
        if self._fault:
            return f"{place}, and renewing from another thread failed: {self._fault}"
        return (
            f"{place}, and no other thread could renew the lease: native code held the interpreter"
            " lock, the process was suspended, or the loop was not running"
        )

    # --- on the spare loop ---

    async def _run(self) -> None:
        try:
            while not self._is_closed and not self._loop.is_closed():
                self._woken.clear()
                # Before the leases are read, so that `expect` reports any that this check misses.
                self._check_ms = CHECK_MS_MAX
                leases = [kept for kept in self._client.kept_leases() if kept.blocked_ms_max]
                shortest_ms = min((kept.ttl_ms for kept in leases), default=float("inf"))
                self._check_ms = min(max(shortest_ms / CHECK_FRACTION, CHECK_MS_MIN), CHECK_MS_MAX)
                await self._check(leases, shortest_ms)
                # At multiples of the interval, so that many clients share one wake-up.
                pause_ms = self._check_ms - self._client.now_ms() % self._check_ms
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(max(pause_ms, 1.0) / 1000.0):
                        await self._woken.wait()
        finally:
            await self._disconnect()

    async def _check(self, leases: list[KeptLease], shortest_ms: float) -> None:
        now_ms = self._client.now_ms()
        late_ms = self._client.late_ms()
        # A loop that was stopped may never run again, so its leases must end.
        is_wanted = bool(leases) and self._loop.is_running()
        if is_wanted and late_ms > self._check_ms:
            # A loop that has recovered may have to connect again before it can renew.
            self._needed_until_ms = now_ms + shortest_ms
            self._note_place(now_ms, late_ms)
            if late_ms <= shortest_ms:
                self._seen_early_ms = now_ms
            elif not self._has_warned:
                self._warn(late_ms)
        if not is_wanted or now_ms >= self._needed_until_ms:
            await self._disconnect()
            return
        due = [kept for kept in leases if self._is_due(kept, now_ms, late_ms)]
        try:
            if due:
                await self._renew(due, now_ms)
        except (CoordError, OSError) as error:
            self._fault = str(error)  # the next check tries again

    def _note_place(self, now_ms: float, late_ms: float) -> None:
        if self._seen_ms < now_ms - late_ms:
            self._places.clear()
        self._places[_place_of(self._thread_id)] += 1
        self._seen_ms, self._place = now_ms, self._places.most_common(1)[0][0]

    def _is_due(self, kept: KeptLease, now_ms: float, late_ms: float) -> bool:
        left_ms = kept.held_until_ms - now_ms
        return (
            0 < left_ms < kept.ttl_ms - kept.ttl_ms / RENEW_FRACTION
            and late_ms <= kept.blocked_ms_max
            and not kept.is_over
            and kept not in self._renewing
        )

    async def _renew(self, due: list[KeptLease], now_ms: float) -> None:
        if self._connection is None:
            self._connection = self._client.second_connection()
        await self._connection.start()
        for kept in due:
            answer = self._connection.write(LeaseKeepAlive(kept.lease), kept.ttl_ms)
            self._renewing.add(kept)
            answer.add_done_callback(partial(self._answered, kept, now_ms))
        self._fault = self._fault or "the cluster has not answered"

    def _answered(self, kept: KeptLease, sent_ms: float, answer: asyncio.Future[Any]) -> None:
        self._renewing.discard(kept)
        if (error := answer.exception()) is not None:
            self._fault = str(error)
        elif (ttl_ms := answer.result().ttl_ms) > 0:
            self._fault = ""
            kept.backup_ends_ms = sent_ms + ttl_ms
        else:
            self._fault = "the cluster had already ended the lease"
            kept.is_over = True

    async def _disconnect(self) -> None:
        connection = self._connection
        self._connection = None
        if connection is not None:
            await connection.close()
            await asyncio.sleep(0)  # delivers the errors of the renewals that this has ended
            self._fault = ""

    def _warn(self, late_ms: float) -> None:
        self._has_warned = True
        warn: Callable[[], None] = partial(
            log.warning,
            "the event loop has been blocked for %.1f s%s; another thread renews its sessions, for"
            " at most their max_blocked",
            late_ms / 1000.0,
            self._place,
        )
        # Not on this thread: the loop may be blocked inside a handler of the log, with its lock.
        with contextlib.suppress(RuntimeError):  # without a thread, renewing matters more
            compute_aside(warn)


def _place_of(thread: int) -> str:
    """Return " in compute (app.py:12)" for the code that a thread runs; "" if it has ended."""
    frame = sys._current_frames().get(thread)
    if frame is None:
        return ""
    return f" in {frame.f_code.co_name} ({frame.f_code.co_filename}:{frame.f_lineno})"
