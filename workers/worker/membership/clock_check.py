"""Compares the clock of a worker with those of the members once a minute.

Scheduled times, backoffs and schedules depend on wall clocks. A steward whose clock is hours ahead
would expire jobs and delete pipelines too early, so workers use the members' time instead.

The clocks in use:

- The enqueuing program's sets a delay, `at`, an expiry or a unique window. If it is wrong, those
  times shift. A temporary error of the other clocks has no effect.
- The worker's sets the time of a retry.
- The steward's decides due jobs, expiry, schedules, rate limits, `Time` gates and the retention of
  pipelines. If it moves back by more than a second, the chores restart.
- Soft and hard limits and the grace period use a monotonic clock.
- Leases, claims and the retention of results use cluster time.
"""

import asyncio
from collections.abc import Mapping
from typing import Protocol

from coord.client.capabilities import implements
from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.protocol.requests import StatusReply
from coord.recipes.parts.timer import SteadyTimer, Timer

CHECK_S = 60.0
ASK_MS = 500.0  # workers start after the first comparison: do not wait long for a lost member
_STEP_MS = 1_000  # rounded to whole seconds, so that the registry entry seldom changes

log = EventLog("workers")


class StatusClient(Protocol):
    """A client of a cluster that has members."""

    async def status(
        self, endpoint: str | None = None, *, timeout: float | None = None
    ) -> StatusReply:
        """Ask one member about itself."""
        ...


class ClusterStatusClient(StatusClient, Protocol):
    """A client that can ask all members."""

    async def statuses(
        self, *, timeout: float | None = None
    ) -> Mapping[str, StatusReply | CoordError]:
        """Ask every member about itself; the answers are by endpoint."""
        ...


class ClockCheck:
    """Compares the clock of this worker with those of the members."""

    def __init__(self, client: object, timer: Timer, steady: SteadyTimer | None = None) -> None:
        """Prepare; nothing is sent.

        Args:
            client: the client to ask with.
            timer: the clock to compare.
            steady: a timer that is corrected after each comparison.
        """
        self._client = client
        self._timer = timer
        self._steady = steady
        self.ahead_ms = 0
        """How far the clock is ahead for certain, in ms, but only whole seconds.

        Negative if it is behind; 0 also if no member reports its time.
        """
        self.compared = asyncio.Event()
        """Set after the first comparison, even if it failed."""

    async def run(self) -> None:
        """Compare clocks every minute until cancelled; return if the client has no `status`."""
        if not implements(self._client, StatusClient):
            self.compared.set()
            return
        while True:
            try:
                await self._compare(self._client)
            except CoordError as error:
                log.debug("cannot compare clocks", error=str(error))
            self.compared.set()
            await asyncio.sleep(CHECK_S)

    async def _compare(self, client: StatusClient) -> None:
        """Measure the offset from the members' clocks, and correct the steady timer."""
        asked_unix_ms = self._timer.now_unix_ms()
        if implements(client, ClusterStatusClient):
            answers = list((await client.statuses(timeout=ASK_MS / 1000)).values())
        else:
            answers = [await client.status()]
        answered_unix_ms = self._timer.now_unix_ms()
        offsets_ms: list[int] = []
        for answer in answers:
            if isinstance(answer, StatusReply) and answer.unix_ms:  # older versions report none
                # The member read its clock at an unknown moment between request and answer.
                ahead_ms = max(0, asked_unix_ms - answer.unix_ms)
                offsets_ms.append(ahead_ms or min(0, answered_unix_ms - answer.unix_ms))
        if not offsets_ms:
            return
        # A member's clock may be wrong, too: the median counts, and of two the closer one to this
        # clock.
        ahead_ms = sorted(offsets_ms, key=abs)[(len(offsets_ms) - 1) // 2]
        ahead_ms = int(ahead_ms / _STEP_MS) * _STEP_MS
        if ahead_ms and ahead_ms != self.ahead_ms:
            log.warning(
                "this clock differs from the cluster's; using the cluster's time", ahead_ms=ahead_ms
            )
        self.ahead_ms = ahead_ms
        if self._steady is not None:
            self._steady.put_right(ahead_ms)
