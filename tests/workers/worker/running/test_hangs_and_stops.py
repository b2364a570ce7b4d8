"""Progress timeouts and the default grace period, on the virtual clock."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass
from unittest.mock import AsyncMock

import pytest

from coord.errors import Misuse
from coord.workers import App, AsyncFlow, Context, Job, JobStore, State
from coord.workers.child import job_context
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.worker.running.runner import Runner
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker
from simulation.jobs.schedule_programs import LoopTimer
from tests.virtual_time import on_virtual_clock
from tests.waiting import until_async

app = App()


async def take(seconds: float) -> None:
    await asyncio.sleep(seconds)


@app.job(progress_timeout=5)
async def convert(ctx: Context, how: str) -> None:
    for page in range(10):
        if how == "checkpoint":
            ctx.checkpoint(page)
        elif how != "silent":
            ctx.progress(0, message=how)
        await take(4)


@app.job(progress_timeout=5)
async def order(flow: AsyncFlow, hangs: bool) -> None:
    if hangs:
        await asyncio.gather(flow.step(take, 60), flow.wait("approved", bool))
    for _ in range(5):
        await flow.step(take, 4)


async def emit_tokens(flow: AsyncFlow, pause_s: float) -> None:
    for _ in range(10):
        flow.emit("token")
        await take(pause_s)


@app.job(progress_timeout=5)
async def answer(flow: AsyncFlow, pause_s: float) -> None:
    await flow.step(emit_tokens, flow, pause_s)


@dataclass
class Page:
    ctx: Context
    how: str


@app.batch(Page, size=1, wait=1, progress_timeout=5)
async def index(ctx: Context, pages: list[Page]) -> None:
    reporter = {"call": ctx, "item": pages[0].ctx}.get(pages[0].how)
    for done in range(10):
        if reporter is not None:
            reporter.progress(done)
        await take(4)


@app.job
async def part(seconds: float) -> None:
    await take(seconds)


@app.job(progress_timeout=5)
async def bundle(how: str, times: list[float]) -> None:
    handles = [await part.enqueue_async(seconds) for seconds in times]
    if how == "gather":
        await asyncio.gather(*(handle.result() for handle in handles))
    elif how == "one by one":
        for handle in handles:
            await handle.result()
    else:
        async for _ in app.results_async(handles):
            await take(0 if how == "results" else 10)


@app.job
async def import_rows() -> None:
    await take(60)


@asynccontextmanager
async def working(cluster, **settings):
    crew = PoolSettings("inline:app", slots=2)
    timer = LoopTimer()
    pool = InlineChildPool(crew, timer, app, None)
    worker = Worker(cluster.client(), WorkerSettings("w", crew, **settings), timer, crew=pool)
    running = asyncio.create_task(worker.run())
    try:
        async with asyncio.timeout(600):
            yield worker, JobStore(cluster.client(), timer=timer)
    finally:
        worker.shutdown.request(Urgency.NOW)
        await running


@pytest.mark.parametrize(
    ("name", "args", "hangs"),
    [
        ("convert", {"how": "silent"}, True),
        ("convert", {"how": "the same report"}, True),
        ("convert", {"how": "checkpoint"}, False),
        ("convert", {"how": "waits for job mail:1"}, True),  # a user's text is only text
        ("index", {"how": "silent"}, True),
        ("index", {"how": "call"}, False),
        ("index", {"how": "item"}, False),
        ("bundle", {"how": "results", "times": [20, 40]}, False),
        ("bundle", {"how": "gather", "times": [2, 40]}, False),
        ("bundle", {"how": "one by one", "times": [0.3] * 30}, False),
        ("bundle", {"how": "hang after a result", "times": [2, 40]}, True),
        ("order", {"hangs": True}, True),
        ("order", {"hangs": False}, False),
        ("answer", {"pause_s": 4}, False),
        ("answer", {"pause_s": 60}, True),
    ],
)
@on_virtual_clock
async def test_only_an_attempt_without_progress_is_stopped(cluster, monkeypatch, name, args, hangs):
    monkeypatch.setattr(job_context, "REPORTS_APART_S", 0)  # which is real time
    async with working(cluster) as (_, store):
        monkeypatch.setattr(app, "store", AsyncMock(return_value=store))
        outcome = await store.wait(await store.enqueue("default", Job(name, args, attempts_max=1)))
    assert outcome.cause == ("progress timeout of 5000 ms exceeded" if hangs else "")


@on_virtual_clock
async def test_an_outage_of_the_cluster_does_not_count(cluster, monkeypatch):
    monkeypatch.setattr(Runner, "_ask_cluster", lambda _: take(38))
    async with working(cluster) as (_, store):
        job_id = await store.enqueue("default", Job("convert", {"how": "silent"}, attempts_max=1))
        assert (await store.wait(job_id)).state is State.DONE


@pytest.mark.parametrize("timeout", [-1, "soon", True, float("inf")])
def test_an_invalid_progress_timeout_is_rejected(timeout):
    with pytest.raises(Misuse, match="progress_timeout"):
        App().job(progress_timeout=timeout)(convert.function)


@pytest.mark.parametrize(
    ("settings", "second_signal", "state"),
    [
        ({}, Urgency.NONE, State.DONE),
        ({}, Urgency.NOW, State.DEAD),
        ({"grace": 5}, Urgency.NONE, State.DONE),
    ],
)
@on_virtual_clock
async def test_a_stopping_worker_waits_for_jobs_that_cannot_run_again(
    cluster, settings, second_signal, state
):
    async with working(cluster, **settings) as (worker, store):
        once = await store.enqueue("default", Job("import_rows", attempts_max=1))
        repeatable = await store.enqueue("default", Job("import_rows"))
        await until_async(lambda: worker.running_count == 2)
        worker.shutdown.request(Urgency.STOP)
        await until_async(lambda: worker.tally.handed_back)
        worker.shutdown.request(second_signal)
        assert (await store.wait(once)).state is state
        assert list(worker.tally.handed_back) == [repeatable]
