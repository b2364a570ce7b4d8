"""A reload switches to the release on disk only if a child of that release starts."""

import asyncio
import json
import os
import re
import sys
from functools import partial
from importlib import resources
from pathlib import Path
from unittest.mock import AsyncMock

import click
import pytest

from coord.errors import NotDone, Unavailable
from coord.testing.local import LocalCluster, in_loop
from coord.workers import Job, JobStore
from coord.workers.child_protocol import LoadedCode
from coord.workers.service.new_release import Reloader, Result, request_reload
from coord.workers.service.release_check import ReleaseCheck
from coord.workers.testing.running_worker import ended, result, working
from coord.workers.worker.children import child_pool, reloads
from tests.waiting import until_async

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="this machine has no Linux")
LOCK = "lock = open('../lock', 'w'); fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)"
SOURCE = """
import fcntl, os, time
from contextlib import contextmanager
from coord.workers import App, Hooks
app = App()
class Model(Hooks):
    @contextmanager
    def around_process(self):
        {hook}
        yield
if {hook!r}:
    app.add_hooks(Model())
@app.job
{kind} release(): return {name!r}
"""
LONG_JOB = """
@app.job(run_in={run_in!r})
def long():
    open("../running", "w").close()
    while os.path.exists("../running"):
        time.sleep(0.01)
    return "finished"
"""


def deploy(link, name, hook, kind, more=""):
    link.with_name(name).mkdir()
    link.unlink(missing_ok=True)
    link.symlink_to(name)
    (link / "shop.py").write_text(SOURCE.format(name=name, hook=hook, kind=kind) + more)


def accepting_reloads(worker, link, prepare):
    pool = worker._pool
    check = ReleaseCheck(lambda: pool.application.code, str(link))
    return Reloader(str(link), partial(pool.reload, prepare), check).listening()


def without_code():
    return ReleaseCheck(LoadedCode, None)


async def reload():
    await asyncio.to_thread(request_reload, os.getpid())


@on_linux
@pytest.mark.integration
@pytest.mark.parametrize(
    ("preload", "hook", "kind"),
    [(True, "pass", "def"), (True, "pass", "async def"), (False, "", "def")],
)
@in_loop
async def test_old_children_work_until_a_new_one_is_ready(
    tmp_path, monkeypatch, preload, hook, kind
):
    link = tmp_path / "app"
    deploy(link, "one", hook, kind)
    monkeypatch.chdir(link)
    store = JobStore(LocalCluster().client())
    prepare = AsyncMock(side_effect=[Unavailable("no leader"), None])
    async with (
        working(
            store.client, "shop:app", crew={"preload": preload, "overlap_hooks": bool(hook)}
        ) as worker,
        accepting_reloads(worker, link, prepare),
    ):
        assert result(await ended(store, Job("release"))) == "one"
        pids = worker.pids
        deploy(link, "broken", "open('model.bin')", kind)
        with pytest.raises(click.UsageError, match=r"keeps.*model\.bin"):
            await reload()
        deploy(link, "two", hook, kind)
        with pytest.raises(NotDone, match="no leader"):
            await reload()
        assert (worker.pids, worker.fault) == (pids, "")
        worker._pool._children[0].kill("its successor must have the old release too")
        assert result(await ended(store, Job("release"))) == "one"
        await reload()
        assert result(await ended(store, Job("release"))) == "two"
        await until_async(lambda: [child.index for child in worker._pool._children] == [0])
        assert result(await ended(store, Job("release"))) == "two"


@on_linux
@pytest.mark.integration
@pytest.mark.parametrize(("preload", "kind"), [(True, "def"), (False, "async def")])
@in_loop
async def test_exclusive_hooks_take_turns_in_a_reload(tmp_path, monkeypatch, preload, kind):
    link = tmp_path / "app"
    deploy(link, "one", LOCK, kind)
    monkeypatch.chdir(link)
    store = JobStore(LocalCluster().client())
    crew = {"preload": preload}
    async with (
        working(store.client, "shop:app", crew=crew) as worker,
        accepting_reloads(worker, link, AsyncMock()),
    ):
        assert result(await ended(store, Job("release"))) == "one"
        deploy(link, "two", LOCK, kind)
        await reload()
        deploy(link, "typo", "(", kind)
        with pytest.raises(click.UsageError, match=r"keeps its release.*SyntaxError"):
            await reload()
        assert result(await ended(store, Job("release"))) == "two"
        deploy(link, "broken", "open('model.bin')", kind)
        with pytest.raises(click.UsageError, match=r"keeps its release.*model\.bin"):
            await reload()
        assert result(await ended(store, Job("release"))) == "two"
        deploy(link, "three", LOCK, kind)
        await reload()
        assert result(await ended(store, Job("release"))) == "three"
        assert [child.index for child in worker._pool._children] == [0]
        assert not worker._pool._starts


@on_linux
@pytest.mark.integration
@pytest.mark.parametrize("run_in", ["child", "thread"])
@in_loop
async def test_a_reload_with_a_hook_does_not_hang_behind_a_long_job(
    tmp_path, monkeypatch, capsys, run_in
):
    is_shared = run_in == "thread"
    monkeypatch.setattr(reloads, "SHARED_EXIT_S" if is_shared else "POSTPONE_S", 0)
    hook, kind = ("pass", "async def") if is_shared else (LOCK, "def")
    link = tmp_path / "app"
    deploy(link, "one", hook, kind, LONG_JOB.format(run_in=run_in))
    monkeypatch.chdir(link)
    store = JobStore(LocalCluster().client())
    async with (
        working(store.client, "shop:app") as worker,
        accepting_reloads(worker, link, AsyncMock()),
    ):
        long_job = await store.enqueue("default", Job("long", attempts_max=1))
        await until_async((tmp_path / "running").exists)
        deploy(link, "two", hook, kind)
        await reload()
        assert ("postponed" in capsys.readouterr().err) != is_shared
        (tmp_path / "running").unlink()
        assert result(await store.wait(long_job)) == "finished"
        assert result(await ended(store, Job("release"))) == "two"


@on_linux
@pytest.mark.integration
@in_loop
async def test_repeated_reloads_of_a_broken_hook_cost_only_one_child(tmp_path, monkeypatch):
    # Without this check, the second reload begins in the pause between two failing starts.
    monkeypatch.setattr(child_pool.Launcher, "check_import", AsyncMock())
    link = tmp_path / "app"
    deploy(link, "one", "pass", "def")
    monkeypatch.chdir(link)
    store = JobStore(LocalCluster().client())
    async with (
        working(store.client, "shop:app", slots=2) as worker,
        accepting_reloads(worker, link, AsyncMock()),
    ):
        assert result(await ended(store, Job("release"))) == "one"
        (link / "shop.py").write_text(SOURCE.format(name="two", hook="open('model')", kind="def"))
        for _ in range(2):
            with pytest.raises(click.UsageError, match=r"keeps its release.*model"):
                await reload()
            await until_async(lambda: worker._pool._has_start_error)
            assert worker._pool.is_ready
        assert result(await ended(store, Job("release"))) == "one"


@in_loop
async def test_children_stay_until_a_deleted_folder_is_replaced(tmp_path, monkeypatch):
    folder = tmp_path / "app"
    folder.mkdir()
    monkeypatch.chdir(folder)
    switch = AsyncMock()
    reloader = Reloader(str(folder), switch, without_code())
    folder.rmdir()
    assert "No such file" in (await reloader.start()).cause
    folder.mkdir()
    assert not (await reloader.start()).cause
    assert (switch.await_count, Path.cwd().name) == (1, "app")


@in_loop
async def test_a_later_reload_cancels_one_that_hangs():
    switches = [AsyncMock(), asyncio.Event().wait]
    reloader = Reloader(None, lambda _: switches.pop()(), without_code())
    hanging = reloader.start()
    await until_async(lambda: len(switches) == 1)
    assert not (await reloader.start()).cause
    assert hanging.cancelled()


def test_the_unit_tells_the_worker_the_path_of_its_folder():
    unit = (resources.files("coord.server_setup") / "units/coord-worker@.service").read_text()
    assert re.findall(r"(?m)^(?:WorkingDirectory|Environment=PWD)=(.*)", unit) == ["/srv/app"] * 2


@on_linux
@pytest.mark.integration
@in_loop
async def test_a_worker_that_would_stay_in_another_folder_is_not_reloaded(tmp_path, monkeypatch):
    with pytest.raises(click.UsageError, match="does not accept reloads"):
        await reload()
    async with Reloader(None, AsyncMock(), without_code()).listening():
        await reload()
        monkeypatch.setattr(os, "getcwd", lambda: str(tmp_path))
        with pytest.raises(click.UsageError, match="runs in another folder"):
            await reload()


@pytest.mark.integration
@pytest.mark.parametrize("preload", [False, True])
@in_loop
async def test_without_pwd_only_changed_code_counts_as_reloaded(tmp_path, monkeypatch, preload):
    link = tmp_path / "app"
    deploy(link, "one", "", "def")
    monkeypatch.chdir(link)
    store = JobStore(LocalCluster().client())
    async with working(store.client, "shop:app", crew={"preload": preload}) as worker:
        assert result(await ended(store, Job("release"))) == "one"
        pool = worker._pool
        check = ReleaseCheck(lambda: pool.application.code, None)
        reloader = Reloader(None, partial(pool.reload, AsyncMock()), check)
        assert re.search(r"unchanged code from \S+/one,.* PWD", (await reloader.start()).cause)
        (tmp_path / "one/shop.py").write_text(SOURCE.format(name="edited", hook="", kind="def"))
        assert await reloader.start() == Result(loaded=str(tmp_path.resolve() / "one"))
        assert result(await ended(store, Job("release"))) == "edited"
        deploy(link, "two", "", "def")
        assert re.search(r"/one again, .*/app now leads to \S+/two", (await reloader.start()).cause)


@pytest.mark.parametrize(
    ("knows_path", "is_confirmed", "now_in", "imported_from", "problem"),
    [
        (True, False, "new", "new/src", ""),
        (True, False, "old", "old", ""),
        (True, False, "new", "old/.venv", "Make PYTHONPATH or the virtual environment follow"),
        (False, False, "old", "old", "Set the environment variable PWD"),
        (False, True, "old", "old", ""),
        (False, False, "old", "elsewhere", ""),
    ],
)
def test_unchanged_code_is_accepted_only_where_no_link_can_hide_a_release(
    tmp_path, monkeypatch, knows_path, is_confirmed, now_in, imported_from, problem
):
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "old")
    folder = tmp_path.resolve() / imported_from
    path = os.getcwd() if knows_path else None
    check = ReleaseCheck(lambda: LoadedCode(bytes(folder), b"same"), path)
    monkeypatch.chdir(tmp_path / now_in)
    reloaded = check.judge(is_folder_confirmed=is_confirmed)
    assert reloaded.description == f"{folder}; no imported file there has changed"
    assert problem in reloaded.problem
    assert bool(problem) == bool(reloaded.problem)


@pytest.mark.parametrize("path", [None, "releases/old/src", "pinned/src"])
def test_a_moved_link_is_noticed_unless_the_worker_follows_another(tmp_path, monkeypatch, path):
    root = tmp_path.resolve()
    for name in ("old", "new"):
        (root / "releases" / name / "src").mkdir(parents=True)
    for name in ("current", "pinned"):
        (root / name).symlink_to("releases/old")
    monkeypatch.chdir(root / "current/src")
    check = ReleaseCheck(lambda: LoadedCode(os.getcwdb()), path and str(root / path))
    assert not check.judge(is_folder_confirmed=True).problem
    (root / "current").unlink()
    assert not check.judge(is_folder_confirmed=True).problem
    (root / "current").symlink_to("releases/new")
    problem = check.judge(is_folder_confirmed=True).problem
    if path == "pinned/src":
        assert not problem
    else:
        assert f"the link {root}/current now leads to {root}/releases/new" in problem


@pytest.mark.parametrize(
    "sent", [Result(), Result("why", True), Result(is_postponed=True), Result(loaded="/srv/2")]
)
def test_a_result_keeps_the_three_items_that_the_previous_release_reads(sent):
    cause, _, is_postponed = json.loads(sent.encode())
    assert (cause, is_postponed) == (sent.cause, sent.is_postponed)
    assert Result.decode(sent.encode()) == sent
