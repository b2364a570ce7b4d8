"""Plays a scenario in virtual time, with real workers that reach a local store over links."""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, cast

import structlog

from coord.client.sans_io.leases import RENEW_FRACTION
from coord.client.session import LeaseClient, Session
from coord.protocol.requests import (
    LeaseKeepAlive,
    LeaseKeepAliveReply,
    LeaseRevoke,
    LeaseRevokeReply,
)
from coord.workers.app.app import App
from coord.workers.functions.context import Context, Retry
from coord.workers.jobs.job import PRIORITY_DEFAULT, Job, JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import transitions
from coord.workers.jobs.states import ENDED
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from simulation.cluster.actors.loop_process import LoopProcess
from simulation.cluster.schedule import Schedule
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.links import LinkedClient, TimedCluster
from simulation.jobs.costs.meter import BEAT, BEAT_S, BEGIN, END, FAIL, SAMPLE_S, Cost, Meter
from simulation.jobs.costs.scenarios import (
    BUSY_S,
    CUT_S,
    LATE_S,
    POISON_S,
    SICK,
    SLOTS,
    TTL_S,
    FaultAction,
    Scenario,
)
from simulation.jobs.job_rules import JobRules
from simulation.jobs.schedule_programs import START_UNIX_MS, LoopTimer
from simulation.jobs.workers import FixedPaceWorker

START_S = 1.0  # when the jobs are enqueued
PATIENCE_S = 600.0


class _PatientClient(LinkedClient):
    """Its sessions are lost only when the store says so, as those of real workers are."""

    _sure_until_ms = 0.0

    def session(self, *, ttl: float = 10) -> Any:
        """See Client.session."""
        return Session(cast(LeaseClient, self), round(ttl * 1000), 0, None, patient=True)

    async def revoke(self, lease: int, timeout: float | None = None) -> LeaseRevokeReply:
        """See Client.revoke."""
        return await self._write(LeaseRevoke(lease), LeaseRevokeReply)

    def _start_renewing(self, session: Session, sent_ms: float, lose: Callable[[], None]) -> None:
        async def renew(sent_ms: float) -> None:
            while True:
                self._sure_until_ms = sent_ms + session.ttl_ms
                await asyncio.sleep(session.ttl_ms / RENEW_FRACTION / 1000)
                sent_ms = self._now_ms()
                kept = await self._write(LeaseKeepAlive(session.lease), LeaseKeepAliveReply)
                if kept.ttl_ms <= 0:
                    return lose()

        self._sure_until_ms = sent_ms + session.ttl_ms
        self._renewing = asyncio.create_task(renew(sent_ms))

    def _release(self, session: Session) -> None:
        self._renewing.cancel()

    def _has_ended(self, lease: int) -> bool:
        return False

    def _sure_for_ms(self, lease: int) -> float:
        return max(0.0, self._sure_until_ms - self._now_ms())

    def _now_ms(self) -> float:
        return self._schedule.now_ms


class _Machine:
    """One worker with its process and link."""

    worker: FixedPaceWorker

    def __init__(self, name: str, run: _Run) -> None:
        schedule = run.schedule
        rng = run.schedule.stream(name)
        app = App()
        self.process = LoopProcess(name, schedule)
        self.client = _PatientClient(run.cluster, schedule, self.process, rng)
        self.is_sick = run.scenario.has_sick_worker and name == SICK

        def note(what: str, ctx: Context) -> None:
            run.meter.note(what, str(ctx.id), name, schedule.now_ms / 1000)

        async def take(seconds: float, ctx: Context) -> None:
            for _ in range(round(seconds / BEAT_S)):
                await asyncio.sleep(BEAT_S)
                note(BEAT, ctx)
            note(END, ctx)

        @app.job
        async def render(ctx: Context, is_poison: bool = False, is_bad: bool = False) -> None:
            note(BEGIN, ctx)
            if is_bad:
                run.bad_jobs.add(ctx.id)
            if self.is_sick or is_bad or run.is_unlucky(ctx):
                note(FAIL, ctx)
                after_s = run.scenario.retry_after_s
                raise Retry("later", after=after_s) if after_s else OSError("it has failed")
            if is_poison:
                schedule.at(
                    schedule.now_ms + 1000 * POISON_S, partial(run.strike, FaultAction.KILL, self)
                )
            await take(run.scenario.job_s, ctx)

        async def convert(ctx: Context) -> None:
            note(BEGIN, ctx)
            await take(BUSY_S, ctx)

        if run.scenario.failing_jobs and name == SICK:
            app.job(convert)

        async def work() -> None:
            crew = PoolSettings("inline:app", SLOTS)
            settings = WorkerSettings(name, crew, ttl_ms=int(1000 * TTL_S), places=run.places)
            pool = InlineChildPool(crew, LoopTimer(), app, None)
            self.worker = FixedPaceWorker(self.client, settings, pool, rng, 0)
            await self.worker.run()

        self.process.start(work())


class _Run:
    def __init__(self, scenario: Scenario, seed: int) -> None:
        self.scenario = scenario
        self.schedule = Schedule(seed)
        self.places = Places()
        self.meter = Meter()
        self.rules = JobRules(self.places)
        self.cluster = TimedCluster(self.schedule, self.rules.feed)
        self.bad_jobs: set[str] = set()
        """Those that have shown that they fail everywhere; their waits cost nothing."""
        self.machines: list[_Machine] = []
        self._serving = [self._start() for _ in range(scenario.workers)]

    def play(self) -> Cost:
        """Run until all jobs have ended."""
        schedule = self.schedule
        jobs = self.rules.jobs
        for at_s, some in self._arrivals():
            schedule.at(1000 * at_s, partial(self._enqueue, some))
        for at_s, action in self.scenario.faults:
            schedule.at(1000 * (START_S + at_s), partial(self.strike, action))
        while not jobs or any(entry.state not in ENDED for entry in jobs.values()):
            until_ms = schedule.now_ms + 1000 * SAMPLE_S
            if until_ms > 1000 * PATIENCE_S:
                raise Violation(f"{self.scenario.name}: not all jobs have ended")
            while schedule.step(until_ms):
                pass
            healthy = (
                machine.process.name
                for machine in self._serving
                if not machine.is_sick and machine.client.stalled_until_ms < until_ms
            )
            good = {job: entry for job, entry in jobs.items() if job not in self.bad_jobs}
            self.meter.sample(good, dict.fromkeys(healthy, SLOTS), until_ms / 1000)
        return self.meter.cost(jobs)

    def _start(self) -> _Machine:
        self.machines.append(_Machine(f"w{len(self.machines) + 1}", self))
        return self.machines[-1]

    def is_unlucky(self, ctx: Context) -> bool:
        """Tell whether an attempt fails on any worker; the same ones do under any rule."""
        if not self.scenario.failure_rate:
            return False
        number = list(self.rules.jobs).index(JobId.parse(ctx.id))
        return Random(f"{number}/{ctx.attempt}").random() < self.scenario.failure_rate

    def _arrivals(self) -> list[tuple[float, list[Job]]]:
        scenario = self.scenario
        if not scenario.failing_jobs:
            jobs = [Job("render", {"is_poison": True})] * scenario.has_poison
            jobs += [Job("render", attempts_max=scenario.attempts_max)] * scenario.jobs
            return [(START_S, jobs)]
        # With other argument names, the good jobs would be of another kind, and could overtake.
        good = Job("render", {"is_bad": False}, attempts_max=scenario.attempts_max)
        bad = Job("render", {"is_bad": True}, attempts_max=scenario.attempts_max)
        return [
            (START_S, [Job("convert")] * SLOTS),
            (2 * START_S, [bad] * scenario.failing_jobs),
            (2 * START_S + LATE_S, [good] * scenario.jobs),
        ]

    def _enqueue(self, jobs: list[Job]) -> None:
        for job in jobs:
            move = transitions.enqueue(self.places, "default", PRIORITY_DEFAULT, job, START_UNIX_MS)
            self.cluster.write(move.nested())

    def strike(self, action: FaultAction, machine: _Machine | None = None) -> None:
        """Let a fault hit a worker; by default, the oldest."""
        hit = machine or self._serving[0]
        if action is FaultAction.CUT:
            hit.client.stalled_until_ms = self.schedule.now_ms + 1000 * CUT_S
            return
        self._serving = [
            *(machine for machine in self._serving if machine is not hit),
            self._start(),
        ]
        if action is FaultAction.KILL:
            hit.process.kill()
        else:
            hit.process.call_soon(hit.worker.shutdown.request, Urgency.STOP)


def simulate(scenario: Scenario, seed: int = 1) -> Cost:
    """Return the cost of a scenario.

    Raises:
        Violation: a rule of jobs does not hold.
    """
    with contextlib.ExitStack() as closing:
        structlog.configure(logger_factory=structlog.ReturnLoggerFactory())
        closing.callback(structlog.reset_defaults)
        run = _Run(scenario, seed)
        try:
            return run.play()
        finally:
            for machine in run.machines:
                closing.callback(machine.process.kill)
