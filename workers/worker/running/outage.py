"""Protects exclusive jobs while a worker cannot confirm that its lease is still valid.

Leases do not age while the cluster is down, but they do if only this worker is cut off. So running
jobs continue, and no new job starts. An exclusive job must not overlap its next attempt on another
worker: it is interrupted shortly before the lease may end, and killed if it does not stop in time.

It is interrupted `--cleanup` seconds early, or a quarter of `--ttl` if that is less. The attempt
counts only if another worker claims the job first.

The worker then replaces the job's process, which ends its programs and open transactions. Async and
thread jobs that share the process normally finish first. But if the exclusive job does not stop in
time, or leaves a program running, the process is killed immediately. The other jobs then run again,
and their attempts are not counted.
"""

import asyncio
import math
from collections.abc import Callable
from itertools import count

from coord.client.concurrency.beat import next_beat
from coord.client.retrying import until_answered
from coord.client.session import Session
from coord.process.event_log import EventLog
from coord.recipes.parts.interfaces import KeptLease
from coord.workers.jobs.fields.names import BUILT_IN_LIMITS
from coord.workers.jobs.interfaces import JobClient
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.settings import WorkerSettings
lazy from coord.workers.limits.store import read_rules

TICK_S = 0.001  # a shorter sleep may not advance the clock
CHECK_S = 0.1  # interval of checks whether the cluster has answered
CLOCK_CHECK_S = 1.0  # timers of the event loop do not advance while the machine is suspended
KILL_AHEAD_S = 0.25  # before the lease may end
RULES_S = 1.0  # interval of the search for limits whose rules are not known
RULES_KEPT = 10  # cached rules are read again after this many intervals
IN_DOUBT = "the cluster did not answer its worker"

log = EventLog("workers")


class OutageGuard:
    """Ends the exclusive jobs of one session before its lease can end."""

    def __init__(
        self,
        client: JobClient,
        session: KeptLease,
        settings: WorkerSettings,
        pool: ChildPool,
    ) -> None:
        self._client = client
        self._settings = settings
        self._pool = pool
        # Any other session ends by its own clock, and is never in doubt.
        self._patient_session = (
            session if isinstance(session, Session) and session.patient else None
        )
        ttl_s = settings.ttl_ms / 1000
        self._kill_s = min(KILL_AHEAD_S, ttl_s / 20)
        # A healthy lease is sure for two thirds of its time to live.
        self._doubt_s = self._kill_s + min(settings.cleanup_s, ttl_s / 4)
        self._is_exclusive_by_limit: dict[str, bool] = {}
        pool.stopper.leftovers.is_exclusive = self.is_exclusive

    @property
    def is_in_doubt(self) -> bool:
        """Whether the lease may have ended, or may before a new job could be stopped."""
        return self._sure_for_s() <= self._doubt_s

    def is_exclusive(self, held: HeldJob) -> bool:
        """Return whether a job must not overlap its next attempt; True for unknown limits."""
        return held.job.name in self._pool.application.exclusive or any(
            self._is_exclusive_by_limit.get(limit, True) for limit in held.job.limits
        )

    async def run(self, on_confirmed: Callable[[], None]) -> None:
        """Interrupt and then kill exclusive jobs whenever the lease is in doubt.

        Calls `on_confirmed` each time the lease is confirmed again. Runs until cancelled, or
        returns immediately if the session is not patient.
        """
        if self._patient_session is None:
            return
        while True:
            while self._sure_for_s() > self._doubt_s:  # renewals move the deadline
                await self._sleep_towards(self._doubt_s, CLOCK_CHECK_S)
            interrupted_count = self._pool.stopper.interrupt_matching(self.is_exclusive, IN_DOUBT)
            event = "lease in doubt; no job starts, and exclusive jobs are interrupted"
            log.warning(event, worker=self._settings.name, interrupted=interrupted_count)
            while self._kill_s < self._sure_for_s() <= self._doubt_s:
                await self._sleep_towards(self._kill_s, CHECK_S)
            if self._sure_for_s() <= self._kill_s:
                self._pool.stopper.kill_interrupted()
            while self.is_in_doubt:  # noqa: ASYNC110 - the client renews without telling
                await asyncio.sleep(CHECK_S)
            log.info("lease confirmed; all claims are still valid", worker=self._settings.name)
            on_confirmed()

    async def follow_rules(self) -> None:
        """Learn which limits of the running jobs only have a rate, until cancelled."""
        if self._patient_session is None:
            return
        for turn in count(1):
            await next_beat(RULES_S)
            names = {*held.job.limits for held in self._pool.assigned}
            cached_rules = self._is_exclusive_by_limit if turn % RULES_KEPT else {}
            unknown_limits = sorted(
                name for name in names - cached_rules.keys() if not name.startswith(BUILT_IN_LIMITS)
            )
            self._is_exclusive_by_limit = cached_rules | await self._read_rules(unknown_limits)

    async def _read_rules(self, limits: list[str]) -> dict[str, bool]:
        """Read limits, and return for each whether it restricts concurrency."""
        if not limits:  # plain jobs must not import the code for limits
            return {}
        places = self._settings.places
        rules = await until_answered(lambda: read_rules(self._client, places, limits))
        return {name: bool(rule and rule.concurrency) for name, rule in rules.items()}

    def _sure_for_s(self) -> float:
        """Return for how many more seconds the lease is certain to be valid."""
        return (
            math.inf if self._patient_session is None else self._patient_session.sure_for_ms / 1000
        )

    async def _sleep_towards(self, sure_for_s: float, sleep_s_max: float) -> None:
        """Sleep until `sure_for_s` of the lease remains, but at most `sleep_s_max`."""
        left_s = self._sure_for_s() - sure_for_s
        if left_s > 2 * sleep_s_max:
            await next_beat(sleep_s_max)
        else:
            await asyncio.sleep(min(max(left_s, TICK_S), sleep_s_max))
