"""Children that are forked from a process which has imported the application."""

import os
import random
import sys
from typing import Any

import pytest
import structlog

from coord.testing.local import in_loop
from coord.workers.errors import AppNotLoaded
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.testing.running_worker import ended, result, working
from coord.workers.worker.children.child_pool import RunTimes
from tests import shifted_clock
from tests.processes import is_gone

pytestmark = [
    pytest.mark.real_start,
    pytest.mark.integration,
    pytest.mark.usefixtures("app"),
    pytest.mark.skipif(
        sys.platform != "linux", reason="this machine has no Linux, where workers fork"
    ),
]
APP, PRELOAD = "preload_app:app", {"preload": True}


@pytest.fixture(autouse=True)
def real_clock() -> None:
    shifted_clock.skip_if_shifted(shifted_clock.FORKS)


async def origin(store) -> Any:
    return result(await ended(store, Job("origin", attempts_max=1)))


@in_loop
async def test_forks_share_one_import_and_end_like_other_children(store):
    descriptors = len(os.listdir("/proc/self/fd"))
    async with working(store.client, APP, crew=PRELOAD | {"jobs_per_child_max": 1}):
        server, first, drawn = await origin(store)
        crashed = await ended(store, Job("crash", attempts_max=1))
        killed = await ended(store, Job("hang", hard_limit_ms=50, attempts_max=1))
        same, last, other = await origin(store)
    assert (crashed.cause, crashed.log) == ("child process exited with code 7", "last words")
    assert killed.cause == "hard limit of 50 ms exceeded"
    assert server == same
    assert drawn != other
    assert len({os.getpid(), server, first, last}) == 4
    assert all(map(is_gone, (server, first, last)))
    assert len(os.listdir("/proc/self/fd")) <= descriptors


@in_loop
async def test_a_restart_or_the_death_of_the_server_imports_again(store):
    async with working(store.client, APP, crew=PRELOAD) as worker:
        first = await origin(store)
        worker.restart_children()
        second = await origin(store)
        lost = await ended(store, Job("hang", {"kills_parent": True}, attempts_max=1))
        third = await origin(store)
    assert "SIGKILL" in lost.cause
    assert len({*first[:2], *second[:2], *third[:2]}) == 6


@in_loop
async def test_a_child_that_is_killed_in_its_import_after_a_restart_holds_up_no_other(
    store, monkeypatch, tmp_path
):
    monkeypatch.setenv("KILLED_ONCE_IF", str(mark := tmp_path / "mark"))
    monkeypatch.setattr("coord.workers.worker.children.edit_gate.AGAIN_S", 3600)
    async with working(store.client, APP) as worker:
        first = await origin(store)
        mark.touch()
        worker.restart_children()
        assert await origin(store) != first
    assert not mark.exists()


@in_loop
async def test_forks_have_their_own_file_positions_and_random_numbers(store):
    async with working(store.client, APP, crew=PRELOAD | {"jobs_per_child_max": 1}):
        first: Any = result(await ended(store, Job("inherited")))
        second: Any = result(await ended(store, Job("inherited")))
    assert first[0] != second[0]
    assert first[1:] == second[1:] == [random.Random(7).random(), "Jobs"]


@pytest.mark.parametrize(
    ("left", "named"),
    [
        ("thread", "exporter"),
        ("connection", "127.0.0.1"),
        ("database", "shop.db"),
        ("folder", "scratch"),
        ("frozen folder", "scratch"),
        ("native", "native thread"),
        ("index", "process index"),
        ("index variable", "process index"),
        ("loop", "an event loop"),
        ("pipe", "a pipe"),
        ("sockets", "a pair of sockets"),
        ("eventfd", "eventfd"),
        ("mapping", "shared memory"),
        ("lock", "shared memory"),
    ],
)
@in_loop
async def test_an_application_that_cannot_be_forked_is_imported(
    store, monkeypatch, tmp_path, left, named
):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setenv("AT_IMPORT", left)
    monkeypatch.setattr(
        "coord.workers.worker.children.fork_servers.log", log := structlog.testing.CapturingLogger()
    )
    async with working(store.client, APP, crew=PRELOAD):
        imported_in, ran_in, _ = await origin(store)
    assert imported_in == ran_in
    assert [named in call.kwargs["cause"] for call in log.calls] == [True]


@in_loop
async def test_what_an_import_has_closed_or_only_reads_does_not_prevent_forks(store, monkeypatch):
    monkeypatch.setenv("AT_IMPORT", "harmless")
    async with working(store.client, APP, crew=PRELOAD):
        imported_in, ran_in, _ = await origin(store)
    assert imported_in != ran_in


@in_loop
async def test_a_failed_import_is_reported(store):
    with pytest.raises(AppNotLoaded, match="No module named 'nowhere'"):
        async with working(store.client, "nowhere:app", crew=PRELOAD):
            pass


@pytest.mark.parametrize("preload", [True, False])
@in_loop
async def test_a_crash_amid_a_batch_fails_only_its_job(store, monkeypatch, preload):
    monkeypatch.setattr(RunTimes, "depth", lambda *_: 128)
    monkeypatch.setattr(RunTimes, "ahead", lambda *_: 128)
    jobs = [Job("crash_at", {"number": n, "fatal": 40}, attempts_max=1) for n in range(120)]
    ids = await store.enqueue_many(NewJob("default", job) for job in jobs)
    async with working(store.client, APP, crew={"preload": preload}) as worker:
        outcomes = [await store.wait(each) for each in ids]
    assert list(map(result, outcomes)) == [*range(40), None, *range(41, 120)]
    assert all(each.attempt == 1 and each.started_unix_ms for each in outcomes)
    assert (worker.tally.done, sum(worker.tally.run_times.counts)) == (119, 120)


@in_loop
async def test_thousands_of_async_jobs_wait_at_once_in_few_processes(store):
    count = 2_000
    ids = await store.enqueue_many([NewJob("default", Job("meet"))] * count)
    async with working(store.client, APP, slots=count, crew=PRELOAD | {"processes": 2}) as worker:
        for each in ids:
            await store.wait(each)
        assert len(worker.pids) == 3
    assert worker.tally.done == count


@pytest.mark.parametrize(("old", "new"), [("def", "async def"), ("async def", "def")])
@in_loop
async def test_a_release_may_add_the_first_job_of_another_kind(
    store, monkeypatch, tmp_path, old, new
):
    monkeypatch.chdir(tmp_path)
    code = f"from coord.workers import App\napp = App()\n@app.job\n{old} lend(): return 1\n"
    (tmp_path / "loans.py").write_text(code)
    async with working(store.client, "loans:app", crew=PRELOAD) as worker:
        assert result(await ended(store, Job("lend"))) == 1
        (tmp_path / "loans.py").write_text(f"{code}@app.job\n{new} remind(): return 2\n")
        worker.restart_children()
        assert result(await ended(store, Job("lend"))) == 1
        assert result(await ended(store, Job("remind"))) == 2


@in_loop
async def test_the_background_thread_of_jemalloc_does_not_prevent_forks(store, monkeypatch):
    monkeypatch.setenv("AT_IMPORT", "allocator")
    async with working(store.client, APP, crew=PRELOAD):
        importer, child, _ = await origin(store)
    assert importer != child
