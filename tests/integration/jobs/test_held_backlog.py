"""The program whose backlog has raised the memory alarm can still release that backlog."""

import asyncio
from pathlib import Path

import pytest

from coord import aio
from coord.errors import ErrorCode, Unavailable
from coord.protocol.limits import MIB
from coord.testing.local_cluster import started_cluster
from coord.workers import App, Gate, GateStore, Limit, Pipeline, Signal, Stage, listed
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.testing.running_worker import working

pytestmark = pytest.mark.integration

APP = """
from coord.workers import App
app = App()
@app.job(name="size")
def size(text: str) -> int: return len(text)
"""


def test_a_producer_releases_its_backlog(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "held_app.py").write_text(APP)
    monkeypatch.chdir(tmp_path)
    # Without packing, arguments of up to 16 KiB stay in memory, and so raise the alarm.
    options = ("--memory-bytes", str(200 * MIB), "--unpacked-keys", "0")
    with (
        started_cluster(tmp_path, nodes=1, options=options) as cluster,
        App(cluster.endpoints) as app,
    ):

        @app.job(name="size", queue="signalled")
        def size(text: str) -> int:
            return len(text)

        def fill() -> None:
            for _ in range(10_000):
                size.enqueue("x" * 16_000)

        async def signal_beside_puts() -> None:
            async with aio.connect(cluster.endpoints) as client:
                signal = asyncio.create_task(GateStore(client).signal("signalled", "go"))
                while not signal.done():
                    with pytest.raises(Unavailable):
                        await client.put("more", "data")
                await signal

        async def drain() -> list[State]:
            async with (
                aio.connect(cluster.endpoints, use_reserve=True) as client,
                working(client, "held_app:app", queues=queues[::-1]),  # the backlog last
                asyncio.timeout(60),
            ):
                return [(await JobStore(client).wait(job.id)).state for job in jobs]

        queues = ("signalled", "opened", "paused", "limited")
        for name in queues[:2]:
            app.gates.set(Gate(name, Signal("go"), queue=name))
        app.limits.set("queue.limited", Limit(1))
        stages = (Stage("only", listed(size.call("")), gate=Signal("go")),)
        signalled, cancelled = (app.pipelines.start(Pipeline(name, stages)) for name in "ab")
        jobs = [size.options(queue=name).enqueue("") for name in queues]
        with pytest.raises(Unavailable) as refused:
            fill()
        assert refused.value.code is ErrorCode.NO_SPACE

        app.gates.signal("signalled", "go")
        asyncio.run(signal_beside_puts())
        app.gates.open("opened")
        app.jobs.pause("paused")
        assert app.jobs.resume("paused")
        app.limits.set("queue.limited", Limit(1000))
        app.pipelines.signal(signalled, "go")
        app.pipelines.cancel(cancelled)
        with pytest.raises(Unavailable):
            size.enqueue("")
        assert asyncio.run(drain()) == [State.DONE] * len(queues)
