"""Runs a scenario with real workers, limits and store on a virtual clock, and measures it."""

import asyncio
import itertools
import os
import random
from collections import Counter
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock, patch

from attrs import Factory, define

from coord.testing.local import LocalCluster
from coord.workers import Backoff, Job, JobStore, Limit, PoolSettings, State, Worker, WorkerSettings
from coord.workers.jobs.calls.checks import DEFAULT_BACKOFF
from coord.workers.limits.store import LimitStore
from coord.workers.worker.children import demand
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.children.run_times import RunTimes
from coord.workers.worker.running import dispatcher
from coord.workers.worker.shutdown import Urgency
from simulation.cluster.virtual_loop import VirtualLoop, pause
from simulation.jobs.schedule_programs import LoopTimer
from tests.models.children.children import BACKGROUND_S, Machine
from tests.models.children.scenarios import JOB_GAPS_S

FIRST_JOB_S = 30.0
FAULT_S = 40.0
LAST_JOB_S = 500.0
BAD_JOB_END_S = 2600.0  # long enough for two recyclings that do not help
END_S = 7 * 3600.0
OTHER_GAP_S = 60.0
BURST = 4  # jobs that arrive together soon after the fault, under a busy load
LEFTOVER_WAIT_S = 60
QUIET_S = 600.0  # after which no extra child may be left
STEP_S = 10.0
SWEEP_S = 2.0  # instead of ten times a second, which would make hours of a running job slow
QUOTA = Limit(rate=1, period_ms=86_400_000, burst=100_000)


@define
class Measures:
    """What has happened in a run.

    Attributes:
        dead, waiting: good jobs that have failed permanently, and that are unfinished at the end.
        held_back: how often a worker has kept a job from a ready child that had room for it.
        misplaced: how often a job was given to another child than the first one with room.
        processes: the most children that a worker has had at once.
        recycling: the most places of a worker that were being recycled at once.
        starts: how many children have become ready after the first ones.
        skipped_cleanups: children that have ended without leaving their hook.
        interrupted: jobs with one attempt that were interrupted.
        childless_s: for how long a worker has had no ready child while the release was broken.
        idle_children: how many extra children are left long after the last job.
        cut_work: children that were ended for being idle, although they had background work.
        warnings: the kinds of the workers' warnings.
        calls: the time, job, attempt and process index of each call.
    """

    dead: int = 0
    waiting: int = 0
    held_back: int = 0
    misplaced: int = 0
    processes: int = 0
    recycling: int = 0
    starts: int = 0
    skipped_cleanups: int = 0
    interrupted: int = 0
    childless_s: float = 0
    idle_children: int = 0
    cut_work: int = 0
    warnings: set[str] = Factory(set)
    calls: list[tuple[float, int, int, int]] = Factory(list)


class ObservedPool(ChildPool):
    """Compares each placement with one that knows nothing of failures."""

    measures: Measures

    def _room_for(self, held, depths):
        with_room = [
            child
            for child in sorted(self._children, key=lambda child: child.index)
            if child.is_ready
            and (child.concurrent or not child.assigned)
            and child.concurrent is not self.needs_process(held.job)
            # A child of another release may be passed over, once it has rejected a job.
            and (held.job.name in child.functions or not child.refused_functions)
        ]
        room = super()._room_for(held, depths)
        if with_room and self.running < self.slots:
            chosen = next(room, None)
            self.measures.held_back += chosen is None
            self.measures.misplaced += chosen not in (None, with_room[0])
            return itertools.chain([chosen] if chosen else [], room)
        return room

    def on_idle(self, child):
        super().on_idle(child)
        self.measures.cut_work += child.retiring and child.loop.time() < child.works_until_s

    def recycle(self, child):
        super().recycle(child)
        group = self._group_of(child)
        self.measures.recycling = max(self.measures.recycling, group.size - len(group.ready))


class World:
    """The jobs, the faults and the workers of one run. `disguise` changes the text of errors."""

    def __init__(self, scenario, disguise=str):
        self.scenario = scenario
        self.disguise = disguise
        self.measures = Measures()
        self._cluster = LocalCluster()
        self._job_ids = {}
        self._open_jobs = set()
        self._now_s = 0.0
        self._is_over = False

    def run(self):
        refuse = Mock(side_effect=AssertionError("the model must not signal a real process"))
        with (
            patch.multiple(os, kill=refuse, killpg=refuse),
            patch.object(dispatcher, "SWEEP_S", SWEEP_S),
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

    def follows_fault(self, born_s):
        return born_s >= FAULT_S

    def is_unlucky(self, held):
        draw = random.Random(f"{self.scenario.name} {held.job.args['number']} {held.attempt}")
        return self._now_s >= FAULT_S and draw.random() < 0.2

    def on_launch(self, process_count):
        self.measures.processes = max(self.measures.processes, process_count)

    def on_ready(self):
        self.measures.starts += self._now_s >= FAULT_S

    def on_exit(self, *, has_skipped_cleanup):
        self.measures.skipped_cleanups += has_skipped_cleanup and not self._is_over

    def on_interruption(self, held):
        self.measures.interrupted += held.job.attempts_max == 1

    def on_call(self, held, index):
        self.measures.calls.append((self._now_s, held.job.args["number"], held.attempt, index))

    def on_answer(self, held, why):
        if not why or held.attempt == self.scenario.attempts:
            self._open_jobs.discard(held.job.args["number"])

    # --- the run ---

    async def _run(self):
        client = self._cluster.client()
        await LimitStore(client).set("quota", QUOTA)
        workers = [self._build_worker(number) for number in range(self.scenario.workers)]
        tasks = [asyncio.create_task(worker.run()) for worker in workers]
        store = JobStore(client, timer=LoopTimer())
        await self._enqueue_all(store, workers)
        is_patient_bad_job = self.scenario.has_bad_job and self.scenario.attempts is None
        while self._now_s < END_S and (
            self._open_jobs or (is_patient_bad_job and self._now_s < BAD_JOB_END_S)
        ):
            await self._pass_time(STEP_S, workers)
        await self._pass_time(1, workers)
        if self.scenario.kind == "mixed":
            await self._count_idle_children(workers)
        self._is_over = True
        states = Counter([(await store.find(job_id)).state for job_id in self._job_ids.values()])
        self.measures.dead = states[State.DEAD]
        self.measures.waiting = states.total() - states[State.DEAD] - states[State.DONE]
        for worker in workers:
            worker._pool.abandon("the run is over")  # a shutdown would signal busy children
            worker.shutdown.request(Urgency.NOW)
        await asyncio.gather(*tasks)

    async def _count_idle_children(self, workers):
        end_s = max(self._now_s + BACKGROUND_S, FAULT_S + self.scenario.lasts_s) + QUIET_S
        while self._now_s < end_s:
            await self._pass_time(demand.IDLE_CHECK_S, workers)
        self.measures.idle_children = sum(len(worker.pids) - 2 for worker in workers)

    def _build_worker(self, number):
        settings = PoolSettings("model:app", self.scenario.slots, leftover_wait=LEFTOVER_WAIT_S)
        pool = ObservedPool(settings, LoopTimer(), RunTimes())
        pool.measures = self.measures
        machine = Machine(self, pool)
        pool.launcher.start = machine.start_child
        pool.launcher.check_import = machine.check_import
        return Worker(
            self._cluster.client(),
            WorkerSettings(f"w{number}", settings, ttl=600),
            LoopTimer(),
            crew=pool,
            draw=random.Random(self.scenario.name).random,
        )

    async def _enqueue_all(self, store, workers):
        scenario = self.scenario
        arrivals = sorted(self._list_arrivals(), key=lambda arrival: arrival.at_s)
        for number, arrival in enumerate(arrivals):
            while self._now_s < arrival.at_s:
                await self._pass_time(min(STEP_S, arrival.at_s - self._now_s + 1e-6), workers)
            is_work = arrival.function == "work"
            attempts = scenario.attempts if is_work else None
            job = Job(
                arrival.function,
                {"number": number, **arrival.args},
                attempts_max=attempts or 5,
                backoff=Backoff() if attempts else DEFAULT_BACKOFF,
                limits=("quota",) if is_work and scenario.has_rate else (),
            )
            job_id = await store.enqueue("default", job)
            if not (arrival.args.get("is_bad") or arrival.args.get("is_endless")):
                self._job_ids[number] = job_id
                self._open_jobs.add(number)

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
        for number in range(2 * scenario.slots if scenario.kind == "mixed" else 0):
            yield arrival(FAULT_S + 10, "work", is_slow=True, leaves_work=number % 3 == 1)
        for function, gap_s in (("work", JOB_GAPS_S[scenario.load]), ("other", OTHER_GAP_S)):
            gaps_s = (draw.expovariate(1 / gap_s) for _ in itertools.count()) if gap_s else ()
            times_s = itertools.accumulate(gaps_s, initial=FIRST_JOB_S + 1)
            for at_s in itertools.takewhile(lambda at_s: at_s < LAST_JOB_S, times_s):
                yield arrival(at_s, function)

    async def _pass_time(self, seconds, workers):
        await pause(seconds)
        for worker in workers:
            self.measures.warnings.update(worker._pool.warnings.values())
            if self.is_release_broken and not worker._pool.is_ready:
                self.measures.childless_s += seconds
