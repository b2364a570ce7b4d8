"""A new worker drains a backlog, although the cluster has used up even its reserve of memory."""

import asyncio
from pathlib import Path

import pytest

from coord.errors import ErrorCode
from coord.node.clients.growth import GrowthFilter
from coord.node.memory_plan import MemoryAlarm
from coord.protocol.requests import ErrorReply, Reply, WriteOp
from coord.testing.local import LocalCluster, in_loop
from coord.workers.jobs.job import Job
from coord.workers.jobs.store import JobStore
from coord.workers.testing.running_worker import result, working

APP = """
from coord.workers import App
app = App()
@app.job(name="one", max_attempts=2)
def one(): return 1
"""


class Exhausted(LocalCluster):
    """Refuses what a leader would."""

    has_alarm = False

    def write(self, op: WriteOp) -> Reply:
        growth = GrowthFilter(self.store, MemoryAlarm.EXHAUSTED, 0)
        if self.has_alarm and not growth.allows(op, use_reserve=True):
            return ErrorReply(ErrorCode.NO_SPACE)
        return super().write(op)


@pytest.mark.integration
@in_loop
async def test_a_new_worker_completes_jobs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "alarm_app.py").write_text(APP)
    monkeypatch.chdir(tmp_path)
    cluster = Exhausted()
    store = JobStore(cluster.client())
    jobs = [await store.enqueue("default", Job("one")) for _ in range(3)]
    cluster.has_alarm = True
    async with working(store.client, "alarm_app:app"), asyncio.timeout(60):
        assert [result(await store.wait(job)) for job in jobs] == [1, 1, 1]
