"""One job never harms the others of its worker; real child processes."""

import asyncio
from pathlib import Path

import pytest

from coord.testing.local import in_loop
from coord.workers import Job, JobStore, State
from coord.workers.testing.running_worker import ended, result, shows, working
from tests.waiting import until_async

pytestmark = [
    pytest.mark.integration,
    pytest.mark.usefixtures("app"),
]
APP = "crash_app:app"


@in_loop
async def test_imports_stay_and_programs_write_into_the_log(
    store: JobStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "crash_settings.py").write_text("import os; os.environ['SET_BY_IMPORT'] = 'yes'")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    async with working(store.client, APP, slots=2, crew={"processes": 1, "preload": True}):
        assert [result(await ended(store, Job("lazy"))) for _ in range(2)] == [["yes", "x"]] * 2
        talked = await ended(store, Job("talk"))
        assert (talked.log.split(), result(talked)) == (
            ["before", "out", "err", "system", "after"],
            3,
        )
        both = await asyncio.gather(*(ended(store, Job("talk_async", {"word": w})) for w in "ab"))
        assert [each.log for each in both] == ["a\n", "b\n"]


@in_loop
async def test_a_kill_waits_for_neighbours_and_lets_programs_clean_up(
    store: JobStore, tmp_path: Path
) -> None:
    log, end, cleaned = (tmp_path / name for name in ("log", "end", "cleaned"))
    crew = {"cancel_grace_ms": 0, "processes": 1, "preload": True}
    async with working(store.client, APP, slots=3, crew=crew) as worker:
        args: dict[str, object] = {"log": str(log), "until": str(end)}
        healthy = await store.enqueue("default", Job("neighbour", args, attempts_max=1))
        blocked = await store.enqueue("default", Job("block"))
        for message in ("waiting", "blocking"):
            await shows(store, message)
        await store.cancel(blocked, "no")
        await until_async(lambda: len(worker.pids) == 3)  # the shared child has a replacement
        end.touch()
        assert (await store.wait(healthy)).state is State.DONE
        assert (await store.wait(blocked)).state is State.CANCELLED
        assert log.read_text() == "started\n"

        job = await store.enqueue("default", Job("supervise", {"log": str(cleaned)}))
        await shows(store, "supervising")
        await store.cancel(job, "no")
        assert (await store.wait(job)).state is State.CANCELLED
        assert cleaned.read_text() == "cleaned\n"


@in_loop
async def test_children_are_replaced_while_busy_and_keep_their_index(
    store: JobStore, tmp_path: Path
) -> None:
    crew = {
        "jobs_per_child_max": 3, "processes": 1, "preload": True,
        "child_memory_bytes_kill": 150 << 20,
    }  # fmt: skip
    async with working(store.client, APP, slots=3, crew=crew):
        args: dict[str, object] = {"log": str(tmp_path / "log"), "until": str(tmp_path / "never")}
        await store.enqueue("default", Job("neighbour", args))
        await shows(store, "waiting")
        assert len({result(await ended(store, Job("pid"))) for _ in range(5)}) == 2
        assert "limit: 150 MiB" in (await ended(store, Job("grow", attempts_max=1))).cause
        assert {result(await ended(store, Job("index"))) for _ in range(4)} == {0}


@in_loop
async def test_a_worker_whose_children_cannot_start_says_so(
    store: JobStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    model = tmp_path / "model"
    model.touch()
    (tmp_path / "fragile.py").write_text(
        f"open({str(model)!r}).close()\nimport coord.workers\napp = coord.workers.App()"
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    async with working(store.client, "fragile:app") as worker:
        await until_async(lambda: worker.has_session)
        assert not worker.fault
        model.unlink()
        worker.restart_children()
        await until_async(lambda: worker.fault)
        assert "FileNotFoundError" in worker.entry().warnings[0]
        model.touch()
        await until_async(lambda: not worker.fault)
