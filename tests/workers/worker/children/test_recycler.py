"""The shared child gets its full time for its jobs, and no plain child waits for that."""

import asyncio
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from coord.workers import Job, PoolSettings
from coord.workers.child_protocol import Failed, Loaded
from coord.workers.worker.attempt_stop import AttemptStop
from coord.workers.worker.children.failure_streaks import INTERVAL_S
from coord.workers.worker.children.recycler import Recycler
from simulation.cluster.virtual_loop import VirtualLoop, pause

IMPORT_S = 2.0
LEFTOVER_WAIT_S = 600


def held_job(*, may_restart=True):
    return SimpleNamespace(
        job=Job("work"), stop=AttemptStop(), cancel_reason=None, flow=None, may_restart=may_restart
    )


class Pool:
    """Has a plain child and a shared one, and records when they are recycled."""

    is_settled = True

    def __init__(self):
        self.plain, self.shared = (
            Mock(index=index, concurrent=bool(index), assigned={}, retiring=False)
            for index in range(2)
        )
        self.shared.application = Loaded({"work": "loop"})
        self.now_s = 0.0
        self.recycled_s = {}
        self.launcher = Mock(check_import=Mock(side_effect=lambda: pause(IMPORT_S)))
        settings = PoolSettings("app", leftover_wait=LEFTOVER_WAIT_S)
        self.recycler = Recycler(self, self.launcher, settings)

    def recycle(self, child):
        child.is_ready = False
        self.recycled_s[child] = self.now_s

    async def make_due(self, child):
        for pause_s in (0, 1, INTERVAL_S):
            await pause(pause_s)
            self.recycler.record(child, [(held_job(), Failed(1, 0, "broken"))])
        return self.now_s

    def run(self, scenario):
        async def run_and_cancel():
            try:
                await scenario
            finally:
                await self.recycler.cancel()

        with closing(VirtualLoop(lambda: self.now_s, lambda: None)) as loop:
            task = loop.create_task(run_and_cancel())
            while not task.done():
                self.now_s += loop.turn() or 0
            task.result()


@pytest.mark.parametrize("may_restart", [True, False])
def test_a_plain_child_does_not_wait_for_the_jobs_of_the_shared_child(may_restart):
    pool = Pool()

    async def scenario():
        pool.shared.assigned[1] = held_job(may_restart=may_restart)
        await pool.make_due(pool.shared)
        due_s = await pool.make_due(pool.plain)
        await pause(2 * IMPORT_S)
        assert pool.recycled_s == {pool.plain: pytest.approx(due_s + IMPORT_S)}
        await pause(LEFTOVER_WAIT_S)
        assert (pool.shared in pool.recycled_s) is may_restart
        assert ("cannot be interrupted" in pool.recycler.describe(pool.now_s)) is not may_restart

    pool.run(scenario())


@pytest.mark.parametrize("job_s", [5, 100, 10_000])
def test_a_job_that_starts_during_the_import_check_gets_the_leftover_wait(job_s):
    pool = Pool()

    async def scenario():
        due_s = await pool.make_due(pool.shared)
        await pause(IMPORT_S / 2)
        pool.shared.assigned[1] = held_job()
        asyncio.get_running_loop().call_later(job_s, pool.shared.assigned.clear)
        await pause(2 * LEFTOVER_WAIT_S)
        waited_s = pool.recycled_s[pool.shared] - due_s
        assert 0 <= waited_s - min(job_s, LEFTOVER_WAIT_S) <= 3 * IMPORT_S
        assert pool.launcher.check_import.call_count == (1 if job_s == 5 else 2)

    pool.run(scenario())
