"""Follows all changes of jobs during a fault test, and checks each revision."""

import time
from collections.abc import Mapping
from itertools import groupby

from coord import aio
from coord.protocol.model import Cause, Event, EventKind
from coord.workers.jobs.job import JobId
from coord.workers.jobs.keys import Places
from coord.workers.limits.rule import Rule
from coord.workers.limits.token_log import bucket_in
from simulation.chaos.jobs.cancellations import StopLog
from simulation.cluster.violation import Violation
from simulation.jobs.flow_rules import FlowRules
from simulation.jobs.job_keys import JobKey, Kind, parse_job_key
from simulation.jobs.job_rules import JobRules
from simulation.jobs.loss_rules import LossRules


class Observer:
    """Follows the whole job space from the first revision."""

    def __init__(self, places: Places, paced_limit: str) -> None:
        self.rules = JobRules(places)
        self.flows = FlowRules(places)
        self.losses = LossRules(places)
        self.stops = StopLog(places)
        self.violations: list[str] = []
        self.returns_s: list[float] = []
        """For each job of a killed or stopped worker, the time until it was back in the queue."""
        self.hand_overs_s: list[float] = []
        """For each such job, the time until it was claimed again, including its wait in line."""
        self.paced: list[tuple[int, int]] = []
        """How many jobs the limit with a rate admitted, and when, by the steward's clock."""
        self.serving: set[str] = set()
        """The names of the live workers."""
        self._places = places
        self._token_log = places.spent(paced_limit)
        self._admitted = places.admitted(paced_limit)
        self._lost_s: dict[JobId, float] = {}
        self._return_revisions: dict[str, tuple[float, int]] = {}
        """By worker: the time of its last kill, and the revision that returned its jobs."""
        self._last_change_s = time.monotonic()

    async def follow(self, client: aio.Client, killed_s: Mapping[str, float]) -> None:
        """Check every revision until cancelled.

        Args:
            client: the client for the watch.
            killed_s: when workers were killed or stopped, by name; updated meanwhile.
        """
        first = (await client.status()).compact_revision + 1
        async with client.watch(self._places.space, prefix=True, start_revision=first) as watch:
            async for batch in watch:
                self._last_change_s = time.monotonic()
                for _, events in groupby(batch.events, key=lambda event: event.kv.mod_revision):
                    self._check_revision(list(events), killed_s)

    def is_stalled(self, after_s: float) -> bool:
        """Whether nothing has changed for `after_s` seconds."""
        return time.monotonic() - self._last_change_s > after_s

    def _check_revision(self, events: list[Event], killed_s: Mapping[str, float]) -> None:
        self.losses.feed(events)
        try:
            self.rules.feed(events)
            self.flows.feed(events)
        except Violation as error:
            self.violations.append(str(error))
        for event in events:
            self._note_worker(event)
            job_key = parse_job_key(self._places, event.kv.key)
            self.stops.take(event, job_key, time.time_ns() // 1_000_000)
            if job_key is not None:
                self._time_hand_over(event, job_key, killed_s)
        self._record_admissions(events)

    def _note_worker(self, event: Event) -> None:
        if event.kv.key.startswith(self._places.workers):
            name = event.kv.key.removeprefix(self._places.workers).decode()
            if event.kind is EventKind.PUT:
                self.serving.add(name)
            else:
                self.serving.discard(name)

    def _time_hand_over(self, event: Event, job_key: JobKey, killed_s: Mapping[str, float]) -> None:
        if job_key.kind is not Kind.HELD:
            return
        if event.cause is Cause.GIVEN_BACK and self._is_caused_by_kill(event, job_key, killed_s):
            self._lost_s[job_key.job] = killed_s[job_key.of]
            self.returns_s.append(time.monotonic() - killed_s[job_key.of])
        elif event.kind is EventKind.PUT and job_key.job in self._lost_s:
            self.hand_overs_s.append(time.monotonic() - self._lost_s.pop(job_key.job))

    def _is_caused_by_kill(
        self, event: Event, job_key: JobKey, killed_s: Mapping[str, float]
    ) -> bool:
        """Whether a job was returned because its worker was killed or stopped.

        All jobs of the worker are then returned in one revision.
        """
        kill_s = killed_s.get(job_key.of)
        if kill_s is None:
            return False
        recorded_kill_s, revision = self._return_revisions.get(job_key.of, (0.0, 0))
        if recorded_kill_s != kill_s:
            self._return_revisions[job_key.of] = (kill_s, event.kv.mod_revision)
            return True
        return revision == event.kv.mod_revision

    def _record_admissions(self, events: list[Event]) -> None:
        puts = [event.kv for event in events if event.kind is EventKind.PUT]
        bucket = next((bucket_in(kv.value) for kv in puts if kv.key == self._token_log), None)
        # A worker writes the entry again when it reports the start.
        count = sum(kv.version == 1 and kv.key.startswith(self._admitted) for kv in puts)
        if bucket is not None:
            self.paced.append((bucket.at_unix_ms, count))
        elif count and any(kv.key.startswith(self._token_log) for kv in puts):
            # A producer knows no time, so the tokens must have been there at the last balance.
            self.paced.append((self.paced[-1][0] if self.paced else 0, count))
        elif count:
            self.violations.append(f"revision {puts[0].mod_revision}: passed and not counted")


def check_pace(rule: Rule, paced: list[tuple[int, int]]) -> list[str]:
    """Replay admissions against an independent token bucket, and describe each excess."""
    tokens = float(rule.burst_max)
    previous_unix_ms = paced[0][0] if paced else 0
    violations = []
    for unix_ms, count in paced:
        tokens = min(
            rule.burst_max, tokens + max(0, unix_ms - previous_unix_ms) * rule.rate / rule.period_ms
        )
        tokens -= count
        previous_unix_ms = unix_ms
        if tokens < -1e-6:
            violations.append(f"{-tokens:.2f} too many passed at {unix_ms}")
            tokens = 0.0
    return violations
