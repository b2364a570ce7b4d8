"""Runs a scenario with real workers, limits and store on a virtual clock, and measures it."""

import asyncio
import itertools
import math
import os
import random
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock, patch

from attrs import define

from coord.testing.local import LocalCluster
from coord.workers import Job, JobStore, Limit, PoolSettings, Worker, WorkerSettings
from coord.workers.jobs.keys import Places
from coord.workers.limits.ledger import units_in
from coord.workers.limits.store import LimitStore
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.children.run_times import RunTimes
from coord.workers.worker.shutdown import Urgency
from simulation.cluster.virtual_loop import VirtualLoop, pause
from simulation.jobs.schedule_programs import LoopTimer
from tests.models.children.children import Machine
from tests.models.children.scenarios import JOB_GAPS_S

FIRST_JOB_S = 30.0
FAULT_S = 40.0
LAST_JOB_S = 115.0
END_S = 230.0
OTHER_GAP_S = 8.0
BURST = 4  # jobs that arrive together soon after the fault, under a busy load
LEFTOVER_WAIT_S = 60
REPORT_WITHIN_S = 12.0
QUOTA = Limit(rate=1, period_ms=86_400_000, burst=100_000)


@define
class Measures:
    """What a run has cost.

    Attributes:
        dead: good jobs that have failed permanently.
        broken: those of them whose every attempt has failed only because of its child.
        waiting: good jobs that are unfinished at the end.
        killed: running attempts and background programs that have ended with their child.
        delay_s: the longest wait of a job that the fault does not concern.
        tokens: the tokens of the rate that were spent without a call.
        silent_s: for how long jobs have waited without a warning from any worker.
        processes: the most children that a worker has had at once.
        starts: how many children were launched after the fault.
    """

    dead: int = 0
    broken: int = 0
    waiting: int = 0
    killed: int = 0
    delay_s: int = 0
    tokens: int = 0
    silent_s: int = 0
    processes: int = 0
    starts: int = 0


@define
class _Fate:
    """What has happened to one job; `due_s` is infinite unless it waits for an attempt."""

    job: Job
    due_s: float
    failures: list[str]
    is_done: bool = False

    @property
    def is_dead(self):
        # An attempt that the old child has obstructed does not count, so one more may succeed.
        return not self.is_done and len(self.failures) >= self.job.attempts_max

    @property
    def is_open(self):
        return not (self.is_done or self.is_dead or self.job.args.get("is_endless"))


class World:
    """The jobs, the faults and the workers of one run."""

    def __init__(self, scenario, **pool_options):
        self.scenario = scenario
        self.measures = Measures()
        self._pool_options = pool_options
        self._cluster = LocalCluster()
        self._fates = []
        self._metered_calls = 0
        self._now_s = 0.0
        self._is_over = False

    def run(self):
        refuse = Mock(side_effect=AssertionError("the model must not signal a real process"))
        with (
            patch.multiple(os, kill=refuse, killpg=refuse),
            closing(VirtualLoop(lambda: self._now_s, lambda: None)) as loop,
        ):
            task = loop.create_task(self._run())
            while not task.done():
                self._now_s += loop.turn() or 0
            task.result()
        return self.measures

    # --- asked by the children ---

    @property
    def _is_fault_acute(self):
        return FAULT_S <= self._now_s < FAULT_S + self.scenario.lasts_s

    @property
    def is_database_down(self):
        return self.scenario.fault in ("outage", "restart", "poison") and self._is_fault_acute

    @property
    def is_release_broken(self):
        return self.scenario.fault.startswith("release") and self._is_fault_acute

    def predates_fault(self, born_s):
        return born_s < FAULT_S <= self._now_s

    def is_unlucky(self, held):
        draw = random.Random(f"{self.scenario.name} {held.job.args['number']} {held.attempt}")
        return self._now_s >= FAULT_S and draw.random() < 0.2

    def on_launch(self, process_count):
        self.measures.processes = max(self.measures.processes, process_count)
        self.measures.starts += self._now_s >= FAULT_S

    def on_exit(self, killed_count):
        self.measures.killed += 0 if self._is_over else killed_count

    def on_call(self, held):
        fate = self._fates[held.job.args["number"]]
        self._metered_calls += held.job.metered
        self._note_delay(fate)
        fate.due_s = math.inf

    def on_answer(self, held, why):
        fate = self._fates[held.job.args["number"]]
        fate.is_done = not why
        if why:
            fate.failures.append(why)
            fate.due_s = self._now_s + 2 ** (held.attempt - 1)

    def _note_delay(self, fate):
        is_concerned = fate.job.name == "work" and not self.scenario.has_bad_job
        if not (is_concerned or fate.job.args.get("is_bad")):
            self.measures.delay_s = max(self.measures.delay_s, int(self._now_s - fate.due_s))

    # --- the run ---

    async def _run(self):
        client = self._cluster.client()
        await LimitStore(client).set("quota", QUOTA)
        workers = [self._build_worker(number) for number in range(self.scenario.workers)]
        tasks = [asyncio.create_task(worker.run()) for worker in workers]
        await self._enqueue_all(JobStore(client, timer=LoopTimer()), workers)
        while self._now_s < END_S and any(fate.is_open for fate in self._fates):
            await self._pass_time(1, workers)
        await self._pass_time(3, workers)  # in which the steward settles the ledger
        self._is_over = True
        ledger = await client.get(Places().ledger("quota"), prefix=True)
        self._count_results(sum(units_in(kv.value) for kv in ledger.kvs))
        for worker in workers:
            worker._pool.abandon("the run is over")  # a shutdown would signal busy children
            worker.shutdown.request(Urgency.NOW)
        await asyncio.gather(*tasks)

    def _build_worker(self, number):
        settings = PoolSettings(
            "model:app", self.scenario.slots, leftover_wait=LEFTOVER_WAIT_S, **self._pool_options
        )
        pool = ChildPool(settings, LoopTimer(), RunTimes())
        machine = Machine(self, pool)
        pool._launcher.start = machine.start_child
        pool._launcher.check_import = machine.check_import
        return Worker(
            self._cluster.client(),
            WorkerSettings(f"w{number}", settings),
            LoopTimer(),
            crew=pool,
            draw=random.Random(self.scenario.name).random,
        )

    async def _enqueue_all(self, store, workers):
        scenario = self.scenario
        for arrival in sorted(self._list_arrivals(), key=lambda arrival: arrival.at_s):
            while self._now_s < arrival.at_s:
                await self._pass_time(min(1, arrival.at_s - self._now_s + 1e-6), workers)
            is_work = arrival.function == "work"
            job = Job(
                arrival.function,
                {"number": len(self._fates), **arrival.args},
                attempts_max=scenario.attempts if is_work else 5,
                limits=("quota",) if is_work and scenario.has_rate else (),
            )
            self._fates.append(_Fate(job, self._now_s, []))
            await store.enqueue("default", job)

    def _list_arrivals(self):
        scenario = self.scenario
        draw = random.Random(scenario.name)

        def arrival(at_s, function, **args):
            return SimpleNamespace(at_s=at_s, function=function, args=args)

        for _ in range(2 * scenario.workers * min(scenario.slots, 3)):
            yield arrival(FIRST_JOB_S, "work")
        if scenario.kind == "busy-async":
            yield arrival(FIRST_JOB_S, "other", is_endless=True)
        yield arrival(FAULT_S + 0.1, "work", is_bad=scenario.has_bad_job)
        for _ in range(BURST if scenario.load == "busy" else 0):
            yield arrival(FAULT_S + 5, "work")
        for function, gap_s in (("work", JOB_GAPS_S[scenario.load]), ("other", OTHER_GAP_S)):
            gaps_s = (draw.expovariate(1 / gap_s) for _ in itertools.count()) if gap_s else ()
            times_s = itertools.accumulate(gaps_s, initial=FIRST_JOB_S + 1)
            for at_s in itertools.takewhile(lambda at_s: at_s < LAST_JOB_S, times_s):
                yield arrival(at_s, function)

    async def _pass_time(self, seconds, workers):
        second = int(self._now_s)
        await pause(seconds)
        overdue_s = self._now_s - REPORT_WITHIN_S
        is_waiting = any(fate.due_s < overdue_s and fate.is_open for fate in self._fates)
        if is_waiting and not any(worker.entry().warnings for worker in workers):
            self.measures.silent_s += int(self._now_s) - second

    def _count_results(self, spent_tokens):
        measures = self.measures
        assert spent_tokens >= self._metered_calls, "a refund has exceeded the rate"
        open_count = sum(fate.is_open and bool(fate.job.limits) for fate in self._fates)
        measures.tokens = max(0, spent_tokens - self._metered_calls - open_count)
        for fate in self._fates:
            if fate.is_open:
                self._note_delay(fate)
            if not fate.job.args.get("is_bad"):
                measures.waiting += fate.is_open
                measures.dead += fate.is_dead
                measures.broken += fate.is_dead and not {"outage", "chance", "input"} & {
                    *fate.failures
                }
