"""What a worker learns of its application, and says of it when it starts."""

import asyncio
from collections.abc import MutableMapping
from contextlib import nullcontext
from typing import Any

from structlog.testing import capture_logs

from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalCluster, in_loop
from coord.workers import App
from coord.workers.jobs.keys import Places
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker

Logs = list[MutableMapping[str, Any]]


async def run_once(cluster: LocalCluster, app: App, **settings: Any) -> Logs:
    """Have a worker run one job of the application, if it has any, and return what it logged."""
    crew = PoolSettings("inline:app")
    hands = InlineChildPool(crew, WallTimer(), app, None)
    worker = Worker(cluster.client(), WorkerSettings("w", crew, **settings), crew=hands)
    with capture_logs() as logs:
        running = asyncio.create_task(worker.run())
        if app.names:
            await (await app.job_type(app.names[0]).enqueue_async()).result(timeout=20)
        worker.shutdown.request(Urgency.DRAIN)
        await running
    return logs


def app_on(cluster: LocalCluster, **options: Any) -> App:
    return App(connect=lambda: nullcontext(cluster.client()), **options)


@in_loop
async def test_a_worker_uses_the_space_of_its_application_by_default() -> None:
    cluster = LocalCluster()
    app = app_on(cluster, space="shop/")

    @app.job
    async def one() -> None: ...

    logs = await run_once(cluster, app)
    assert {each["space"] for each in logs if each["event"] == "application loaded"} == {"shop/"}
    await run_once(cluster, app, places=Places(b"shop/"))


@in_loop
async def test_a_worker_names_its_functions_and_queues_that_nobody_runs() -> None:
    cluster = LocalCluster()
    app = app_on(cluster)

    @app.job
    async def one() -> None: ...

    @app.job(queue="mail")
    async def send() -> None: ...

    logs = {each["event"]: each for each in await run_once(cluster, app)}
    assert logs["application loaded"]["functions"] == "one, send"
    unserved = logs["no live worker serves this queue yet"]
    assert (unserved["queue"], unserved["jobs"]) == ("mail", "send")


@in_loop
async def test_a_worker_without_job_functions_warns() -> None:
    cluster = LocalCluster()
    logs = await run_once(cluster, app_on(cluster))
    (warning,) = [each for each in logs if each["log_level"] == "warning"]
    assert warning["event"] == "the application has no job function"
