"""The steward: the one worker that does the cluster-wide background work, as long as it lives.

Its chores are work that must be done by exactly one process: due jobs, limits, schedules, pipelines
and gates. Any worker can become the steward. The store elects it, and when its session ends, the
next worker in line takes over and continues from the data in the store.

The caller provides the session, and starts another steward when that is lost.
"""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Literal

from coord.client.concurrency.beat import next_beat
from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.recipes.election import Election, Leadership
from coord.recipes.errors import NotLeader, SessionLost
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.parts.timer import RECHECK_S, Timer
from coord.recipes.parts.waits import while_kept
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.steward.chore import Chore, Tenure

PAUSE_MS_MIN = 100  # before a failed chore is run again
PAUSE_MS_MAX = 5_000
STEADY_MS = 30_000  # after this time without a failure, pauses are short again
SET_BACK_MS = 1_000  # a larger backward step of the clock restarts the chores
RESIGN_TIMEOUT_S = 1.0  # after that, the leadership ends with the session

log = EventLog("steward")


class Steward:
    """Takes part in the steward election, and runs the chores while it is elected."""

    def __init__(
        self,
        client: JobClient | JobSpace,
        session: KeptLease,
        places: Places,
        timer: Timer,
        chores: Sequence[Chore],
        name: str = "",
        *,
        office: Literal["steward", "waker"] = "steward",
    ) -> None:
        """Create the candidate. This does not contact the cluster.

        Args:
            client: connection to the store.
            session: the session that holds the leadership.
            places: the keys of the space.
            timer: the clock for pauses.
            chores: the background tasks to run while elected.
            name: the display name of this process.
            office: the role for which it is a candidate.
        """
        self._job_space = JobSpace.of(client, places, timer)
        self._session = session
        self._timer = timer
        self._chores = tuple(chores)
        self._name = name
        key = places.steward if office == "steward" else places.waker
        self._election = Election(self._job_space.client, key)
        self._role = office
        self.is_in_office = False
        """Whether it was elected and is doing the chores."""

    async def run(self) -> None:
        """Take part in elections and do the chores of each term, until the session is lost.

        If cancelled, it ends the chores and resigns, so that the next worker takes over
        immediately.
        """
        backoff = _Backoff(self._timer)
        while not self._session.lost.is_set():
            try:
                leadership = await self._election.campaign(self._session, self._name)
                await self._serve_tenure(leadership)
            except CoordError as error:
                # If only the place in the election was deleted, this looks like a lost session but
                # is not one.
                if not self._session.lost.is_set():
                    log.warning(
                        "cannot take part in the election",
                        error=str(error),
                        pause_ms=backoff.next_ms,
                    )
                    with contextlib.suppress(SessionLost):
                        await while_kept(self._session, backoff.wait())

    async def _serve_tenure(self, leadership: Leadership) -> None:
        """Run the chores until the leadership ends, and then stop them and resign."""
        log.info(f"became {self._role}", worker=self._name, token=leadership.token)
        tenure = Tenure(self._job_space, leadership)
        chores_task = asyncio.create_task(self._run_chores(tenure))
        self.is_in_office = True
        try:
            await self._wait_for_tenure_end(leadership)
        finally:
            self.is_in_office = False
            tenure.lost.set()
            chores_task.cancel()
            await asyncio.gather(chores_task, return_exceptions=True)
            log.info(f"is no longer {self._role}", worker=self._name, token=leadership.token)
            # Resign only after the chores have stopped, so that they never overlap with the
            # successor's.
            with contextlib.suppress(CoordError, TimeoutError):
                async with asyncio.timeout(RESIGN_TIMEOUT_S):
                    await leadership.resign()

    async def _wait_for_tenure_end(self, leadership: Leadership) -> None:
        """Wait until the leadership ends with its lease; a short outage does not end it."""
        backoff = _Backoff(self._timer)
        while True:
            try:
                return await leadership.ended()
            except CoordError as error:
                log.warning("cannot watch the election", error=str(error), pause_ms=backoff.next_ms)
                await backoff.wait()

    async def _run_chores(self, tenure: Tenure) -> None:
        """Do the chores; restart them if the clock was set back, as they wait for the old time."""
        while True:
            tasks = [asyncio.create_task(self._supervise(chore, tenure)) for chore in self._chores]
            try:
                await self._wait_for_clock_reversal()
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)
            log.warning("the clock was set back; restarting the chores", worker=self._name)

    async def _wait_for_clock_reversal(self) -> None:
        """Return when the clock was set back by more than SET_BACK_MS."""
        previous_unix_ms = self._timer.now_unix_ms()
        while True:
            await next_beat(RECHECK_S)
            now_unix_ms = self._timer.now_unix_ms()
            if now_unix_ms < previous_unix_ms - SET_BACK_MS:
                return
            previous_unix_ms = now_unix_ms

    async def _supervise(self, chore: Chore, tenure: Tenure) -> None:
        """Run a chore, and restart it whenever it fails."""
        backoff = _Backoff(self._timer)
        while True:
            # The store may have lost a lease, or the clock that tells when it expires was set back.
            tenure.job_space.leases.forget()
            try:
                return await chore.run(tenure)
            except* NotLeader:  # a chore with several tasks raises its errors in a group
                # No restart: the guard of this term can never hold again.
                await tenure.lost.wait()
            except* CoordError as errors:
                error = str(errors.exceptions[0])
                log.warning("chore failed", chore=chore.name, error=error, pause_ms=backoff.next_ms)
            except* Exception:
                log.exception("chore failed", chore=chore.name, pause_ms=backoff.next_ms)
            await backoff.wait()


class _Backoff:
    """A pause that doubles each time, until there was no failure for a while."""

    def __init__(self, timer: Timer) -> None:
        self._timer = timer
        self._ms = PAUSE_MS_MIN
        self._since_unix_ms = timer.now_unix_ms()

    @property
    def next_ms(self) -> int:
        """Length of the next pause."""
        is_steady = self._timer.now_unix_ms() - self._since_unix_ms > STEADY_MS
        return PAUSE_MS_MIN if is_steady else self._ms

    async def wait(self) -> None:
        """Wait for the length of the pause."""
        pause_ms = self.next_ms
        self._ms = min(2 * pause_ms, PAUSE_MS_MAX)
        await self._timer.until(self._timer.now_unix_ms() + pause_ms)
        self._since_unix_ms = self._timer.now_unix_ms()
