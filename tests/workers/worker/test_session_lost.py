"""A worker that loses its session while the cluster still keeps the lease, as after an outage."""

import asyncio

from structlog.testing import capture_logs

from coord.testing.local import LocalClient, LocalCluster, LocalSession, in_loop, settle
from coord.workers.app.app import App
from coord.workers.functions.context import Context
from coord.workers.jobs.job import Job
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.kit_functions import KitFunctions
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker


class _Kept(LocalSession):
    """Its lease stays in the cluster if it is lost, as that of a real session does."""

    async def close(self) -> None:
        if self.lost.is_set():
            self._cluster.leave(self)
        else:
            await super().close()


class _Client(LocalClient):
    def session(self, *, ttl: float = 10, **options: object) -> LocalSession:
        return _Kept(self.cluster, round(ttl * 1000))


@in_loop
async def test_a_worker_regains_its_jobs_and_name_before_the_old_lease_expires() -> None:
    app, may_end = App(), asyncio.Event()
    started: asyncio.Queue[int] = asyncio.Queue()

    @app.job
    async def stay(context: Context) -> None:
        started.put_nowait(context.attempt)
        await may_end.wait()

    cluster, timer, crew = LocalCluster(), HandTimer(), PoolSettings("inline:app", slots=1)
    pool = InlineChildPool(crew, timer, KitFunctions(app, timer), None)
    worker = Worker(_Client(cluster), WorkerSettings("w", crew), timer, crew=pool)
    store = JobStore(cluster.client(), timer=timer)
    with capture_logs() as logs:
        running = asyncio.create_task(worker.run())
        job = await store.enqueue("default", Job("stay"))
        async with asyncio.timeout(30.0):
            assert await started.get() == 1
            for session in cluster.sessions:
                session.lost.set()
            # No time passes in the cluster, so the old lease does not expire.
            await settle(400)
            may_end.set()
            assert (await store.wait(job)).state is State.DONE
            assert (started.empty(), worker.tally.sessions_lost) == (True, 1)
            worker.shutdown.request(Urgency.STOP)
            await running
    assert "another worker has this name; waiting for it to exit" not in {
        at["event"] for at in logs
    }
