"""Runs a fault test: enqueues jobs while processes are killed, and checks the result."""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from random import Random

from attrs import field, frozen

from coord import aio
from coord.errors import CoordError, MaybeDone
from coord.recipes.parts.timer import WallTimer
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import ENDED
from coord.workers.jobs.store import JobStore
from coord.workers.limits.rule import QUEUE
from coord.workers.limits.store import LimitStore
from coord.workers.schedules.schedule import Every, Overlap, Schedule
from coord.workers.schedules.store import ScheduleStore
from simulation.chaos.cluster.campaign import Cluster
from simulation.chaos.jobs import jobs
from simulation.chaos.jobs.cancellations import start_and_stop
from simulation.chaos.jobs.checks import Enqueued, check_flows, read_effects, verify
from simulation.chaos.jobs.fleet import Fleet
from simulation.chaos.jobs.nemesis import Hit, Nemesis
from simulation.chaos.jobs.observer import Observer, check_pace
from simulation.chaos.jobs.plan import FEW, PACED, Kind, Plan, draw_kind, make_call
from simulation.jobs.job_rules import Gone

ENQUEUERS = 8
TICK_MS = 500
POLL_INTERVAL_S = 0.5  # interval of checks whether all jobs have ended, which are slow
STALLED_S = 25.0  # no revision for so long although jobs wait; longer than any lease here
PACED_LIMIT = QUEUE + jobs.PACED_QUEUE
REQUEST_TIMEOUT_MS = 15_000


@frozen
class Report:
    """The result of a campaign.

    Attributes:
        enqueued, hits: the numbers of jobs and of injected faults, by kind.
        counts: what the checks have seen.
        returns_s, hand_overs_s: how long lost jobs took to be requeued, and to be claimed again.
        settled_s: the wait for the remaining jobs after the faults had ended.
        violations: the guarantees that were broken.
    """

    enqueued: Counter[str]
    hits: Counter[Hit]
    counts: Counter[str]
    returns_s: tuple[float, ...]
    hand_overs_s: tuple[float, ...]
    settled_s: float
    violations: tuple[str, ...] = field(factory=tuple)


async def _nothing() -> None:
    """Do nothing."""


class Campaign:
    """One campaign on a running cluster (started with --restart) and its workers."""

    def __init__(
        self,
        plan: Plan,
        cluster: Cluster,
        fleet: Fleet,
        say: Callable[[str], None],
        beside: Callable[[], Awaitable[None]] = _nothing,
    ) -> None:
        """Prepare a campaign; `beside` runs while jobs are enqueued and processes are killed."""
        self._beside = beside
        self._plan = plan
        self._cluster = cluster
        self._fleet = fleet
        self._say = say
        self._places = Places()
        self._observer = Observer(self._places, PACED_LIMIT)
        self._enqueued: list[Enqueued] = []
        self._unknown = self._refused = 0
        self._fired: list[int] = []
        self._numbers = iter(range(1 << 60))

    async def run(self) -> Report:
        """Enqueue jobs and kill processes for the planned time, wait for the jobs, and check."""
        endpoints = self._cluster.endpoints
        async with (
            aio.connect(endpoints, timeout=REQUEST_TIMEOUT_MS / 1000) as client,
            aio.connect(endpoints, timeout=REQUEST_TIMEOUT_MS / 1000) as watch_client,
        ):
            serving = self._observer.serving
            nemesis = Nemesis(self._plan, self._cluster, self._fleet, client, serving, self._say)
            background = [
                asyncio.create_task(self._observer.follow(watch_client, nemesis.killed_s)),
                asyncio.create_task(self._record_firings(watch_client)),
            ]
            await self._set_up(client)
            until_s = time.monotonic() + self._plan.seconds
            enqueuers = (self._enqueue(client, until_s, number) for number in range(ENQUEUERS))
            stopping = start_and_stop(client, self._observer.stops, self._plan.seed, until_s)
            injecting_faults = nemesis.run(self._enqueued)
            deploying = nemesis.deploy(until_s)
            await asyncio.gather(injecting_faults, deploying, stopping, self._beside(), *enqueuers)
            await self._retry(lambda: ScheduleStore(client).remove("tick"))
            settled_s = await self._wait_for_jobs(background)
            revision = (await client.get(self._places.space)).revision
            if revision > self._observer.rules.revision + 1_000:
                lag_error = (
                    f"the store is at {revision}, judged were {self._observer.rules.revision}"
                )
                self._observer.violations.append(lag_error)
            for task in background:
                task.cancel()
            ended = await asyncio.gather(*background, return_exceptions=True)
        task_errors = [repr(outcome) for outcome in ended if isinstance(outcome, Exception)]
        return self._report(nemesis, settled_s, task_errors)

    async def _set_up(self, client: aio.Client) -> None:
        limits = LimitStore(client)
        await limits.set(jobs.LIMIT, FEW)
        await limits.set(PACED_LIMIT, PACED)
        job = Job("tick", attempts_max=100, backoff=jobs.QUICKLY)
        tick = Schedule(
            "tick", job, Every(interval_ms=TICK_MS), queue=jobs.QUEUE, overlap=Overlap.ALLOW
        )
        await ScheduleStore(client).set(tick)
        for _ in range(self._plan.workers):
            self._fleet.start()
        # On a busy machine, the workers start slowly, and killing them earlier would test nothing.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._plan.settle_s):
                while not self._has_fleet_started():  # noqa: ASYNC110 - waits for other processes
                    await asyncio.sleep(POLL_INTERVAL_S)

    def _has_fleet_started(self) -> bool:
        return len(self._observer.serving) >= self._plan.workers and bool(self._fired)

    async def _enqueue(self, client: aio.Client, until_s: float, enqueuer_index: int) -> None:
        rng = Random(f"{self._plan.seed} {enqueuer_index}")
        store = JobStore(client)
        timer = WallTimer()
        pace_s = ENQUEUERS / self._plan.rate
        next_s = time.monotonic()
        while max(next_s, time.monotonic()) < until_s + self._overtime_s():
            await asyncio.sleep(max(0.0, next_s - time.monotonic()))
            next_s += pace_s
            number = next(self._numbers)
            kind = draw_kind(rng, self._plan.durable)
            new = make_call(kind, number, rng).new_job(timer.now_unix_ms())
            try:
                job_id = await store.enqueue(new.queue, new.job, new.priority)
            except MaybeDone:
                self._unknown += 1
            except CoordError:
                self._refused += 1
            else:
                self._enqueued.append(Enqueued(number, kind, job_id, new.job.due_unix_ms))
                if kind is Kind.DURABLE:
                    with contextlib.suppress(CoordError):  # it then waits until its time limit
                        await store.signal(job_id, "number", number)

    def _overtime_s(self) -> float:
        """Return the extra time for enqueuing while there are fewer jobs than planned."""
        return self._plan.settle_s if len(self._enqueued) < self._plan.jobs_min else 0.0

    async def _record_firings(self, client: aio.Client) -> None:
        async for fired in ScheduleStore(client).new_firings("tick"):
            self._fired.append(fired.firing.due_unix_ms)

    async def _wait_for_jobs(self, background: Sequence[asyncio.Task[None]]) -> float:
        """Wait until every job has ended, or a background task has failed.

        Returns:
            How long that took, in seconds.
        """
        began_s = time.monotonic()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._plan.settle_s):
                while not self._observer.is_stalled(STALLED_S):
                    if self._have_all_jobs_ended() or any(task.done() for task in background):
                        break
                    await asyncio.sleep(POLL_INTERVAL_S)
        return time.monotonic() - began_s

    def _have_all_jobs_ended(self) -> bool:
        entries = self._observer.rules.jobs
        over = (entry.state in ENDED or entry.state is Gone.GONE for entry in entries.values())
        are_known = all(job.job_id in entries for job in self._enqueued)
        return are_known and all(over) and not self._observer.stops.live

    async def _retry(self, request: Callable[[], object]) -> None:
        """Repeat a call until it succeeds, because the cluster may still be recovering."""
        for _ in range(10):
            try:
                await request()  # type: ignore[misc]
            except CoordError as error:
                self._say(f"again: {error}")
                await asyncio.sleep(0.5)
            else:
                return

    def _report(self, nemesis: Nemesis, settled_s: float, task_errors: list[str]) -> Report:
        observer = self._observer
        effects = read_effects(self._fleet.effects)
        counts, errors = verify(self._enqueued, observer.rules.jobs, effects)
        stops, unstopped = observer.stops.verify(observer.rules.jobs, effects, nemesis.killed_s)
        counts.update(stops)
        flows, unrecorded = check_flows(observer.rules.jobs, observer.flows, effects)
        counts.update(flows)
        errors += observer.losses.verify(observer.rules.jobs, effects.starts)
        counts.update(observer.losses.counts)
        kinds = Counter(job.kind.value for job in self._enqueued)
        kinds["unknown"] = self._unknown
        kinds["refused"] = self._refused
        counts["ticks fired"] = len(self._fired)
        counts["jobs on record"] = len(observer.rules.jobs)
        counts["revisions judged"] = observer.rules.revision
        violations = [*task_errors, *observer.violations, *check_pace(PACED, observer.paced)]
        errors = [*violations, *_check_firings(self._fired), *errors, *unstopped, *unrecorded]
        leftovers = observer.rules.leftovers()
        if leftovers:
            errors.append(f"{len(leftovers)} entries were left behind, as {leftovers[0]!r}")
        return Report(
            kinds,
            nemesis.hits,
            counts,
            tuple(observer.returns_s),
            tuple(observer.hand_overs_s),
            settled_s,
            tuple(errors),
        )


def _check_firings(fired: list[int]) -> list[str]:
    """Return an error if any scheduled time has run twice or not at all."""
    if not fired:
        return ["the schedule was never fired"]
    expected = list(range(min(fired), max(fired) + 1, TICK_MS))
    if sorted(fired) == expected:
        return []
    missed = sorted(set(expected) - set(fired))
    counts = Counter(fired)
    twice = [due for due, count in counts.items() if count > 1]
    return [f"due times: {len(missed)} missed {missed[:3]}, {len(twice)} fired twice {twice[:3]}"]
