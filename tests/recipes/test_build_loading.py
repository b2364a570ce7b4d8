"""A `load` that fails costs a machine nothing that it needs to go on serving."""

import asyncio
import os
import shutil
import threading
import weakref
from contextlib import AsyncExitStack
from typing import Any

import pytest

from coord.errors import Refused
from coord.recipes import BlobStore, Build, Undecodable
from coord.recipes.builds import folders, status
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from tests.recipes.test_build_withdrawals import Away, Machine
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.timeout(60)


def content(path):
    return (path / "file" if path.is_dir() else path).read_bytes().rstrip(b"\0")


def load(path):
    if (found := content(path)).startswith(b"bad"):
        raise LookupError(found)
    return found


@pytest.mark.parametrize("can_exchange", [True, False])
@pytest.mark.parametrize("kind", ["small", "large", "folder"])
@in_loop
async def test_the_last_copy_that_loads_stays_for_a_restart(
    tmp_path, monkeypatch, kind, can_exchange
):
    monkeypatch.setattr(status, "PAUSE_S", 60.0)
    if not can_exchange:
        monkeypatch.setattr(folders, "_exchange", lambda *_: False)
    machine = Machine(tmp_path, kind)
    await machine.publish(b"good")
    async with machine.build.follow(into=machine.into, load=load) as view:
        await view.wait()
        machine.into.chmod(0o750)
        await machine.publish(b"bad 1")
        await view.until(lambda: "bad 1" in str(view.error))
        assert content(machine.into) == b"good"
    await machine.publish(b"bad 2")
    async with Build(Away(machine.cluster), "b/").follow(into=machine.into, load=load) as view:
        assert (await view.wait()).loaded == b"good"
    async with machine.build.follow(into=machine.into, load=load) as view:
        assert (await view.change()).loaded == b"good"
        await machine.publish(b"better")
        assert (await view.change()).loaded == b"better"
    assert machine.into.stat().st_mode & 0o777 == 0o750
    assert not list(tmp_path.glob(".index.draft*"))


@in_loop
async def test_a_stop_during_load_leaves_the_earlier_copy(tmp_path):
    def slowly(_):
        begun.set()
        let.wait()

    machine, begun, let = Machine(tmp_path), threading.Event(), threading.Event()
    await machine.publish(b"untried")
    machine.into.write_bytes(b"good")
    async with machine.build.follow(into=machine.into, load=slowly):
        await asyncio.to_thread(begun.wait, TIMEOUT_S)
    let.set()
    assert content(machine.into) == b"good"


@in_loop
async def test_another_try_fetches_nothing(tmp_path, monkeypatch):
    def at_second_try(path):
        seen.append(content(path))
        if len(seen) == 2:
            monkeypatch.delattr(BlobStore, "chunks")
            raise MemoryError

    monkeypatch.setattr(status, "PAUSE_S", 0.0)
    machine, seen = Machine(tmp_path, "large"), list[Any]()
    await machine.publish(b"1")
    async with machine.build.follow(into=machine.into, load=at_second_try) as view:
        await view.change()
        async with machine.build.follow(lambda _: b"2" + bytes(2**20)):
            await machine.build.rebuild()
            await view.change()
    assert (seen, content(machine.into)) == ([b"1", b"2", b"2"], b"2")


@in_loop
async def test_a_withdrawn_copy_is_not_put_back(tmp_path):
    machine = Machine(tmp_path)
    await machine.publish(b"bad", b"wrong")
    await machine.build.wait(into=machine.into)
    await machine.build.roll_back(to=1)
    async with machine.build.follow(into=machine.into, load=load) as view:
        await view.until(lambda: "LookupError" in str(view.error))
        assert content(machine.into) == b"bad"


@in_loop
async def test_a_file_is_replaced_without_hard_links_too(tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError

    machine = Machine(tmp_path)
    await machine.publish(b"new")
    machine.into.write_bytes(b"old")
    monkeypatch.setattr(os, "link", refuse)
    async with machine.build.follow(into=machine.into, load=load) as view:
        await view.until(lambda: view.current is not None and view.current.version == 1)
    assert content(machine.into) == b"new"


@pytest.mark.parametrize("kind", ["small", "large", "folder"])
@in_loop
async def test_an_unchanged_result_does_not_displace_the_previous_version(tmp_path, kind):
    machine = Machine(tmp_path, kind)
    await machine.publish(b"old", b"good", b"bad", b"bad", b"bad")
    assert len(list(tmp_path.glob("build-*"))) == 3 * (kind == "large")
    async with machine.build.follow(into=machine.into, load=load) as view:
        await view.until(lambda: "LookupError" in str(view.error))
        built = await view.wait()
        assert (built.version, built.loaded) == (2, b"good")
    revision = await machine.build.roll_back(to=2)
    assert await machine.build.roll_back(to=2) == revision
    built = await machine.build.wait(into=tmp_path / "other", load=load)
    assert (built.version, built.loaded) == (6, b"good")


@in_loop
async def test_the_copy_is_tried_again_during_an_outage(tmp_path, monkeypatch):
    def once_it_can(path):
        if failures:
            raise failures.pop()
        return content(path)

    monkeypatch.setattr(status, "PAUSE_S", 0.0)
    machine, failures = Machine(tmp_path), [ConnectionError(), MemoryError()]
    machine.into.write_bytes(b"good")
    build = Build(Away(machine.cluster), "b/")
    async with build.follow(into=machine.into, load=once_it_can) as view:
        assert (await view.wait()).loaded == b"good"


@in_loop
async def test_data_read_by_a_failed_load_is_freed(tmp_path):
    def parse(path):
        half = {content(path)}
        made.append(weakref.ref(half))
        raise KeyError

    def fail(path):
        try:
            parse(path)
        except KeyError as error:
            raise LookupError from error

    machine, made = Machine(tmp_path), list[Any]()
    await machine.publish(b"1")
    async with machine.build.follow(into=machine.into, load=fail) as view:
        await view.until(lambda: "LookupError" in str(view.error))
        assert made[0]() is None


@pytest.mark.parametrize("slow", ["transfer", "load"])
@in_loop
async def test_a_version_that_is_withdrawn_on_its_way_is_never_used(tmp_path, monkeypatch, slow):
    def pause(step):
        if step == slow and not begun.is_set():
            begun.set()
            let.wait()

    def chunks(store, blob):
        fetched.append(blob)
        pause("transfer")
        yield from original(store, blob)

    def slowly(path):
        if content(path) == b"wrong":
            pause("load")
        return content(path)

    machine, begun, let = Machine(tmp_path, "large"), threading.Event(), threading.Event()
    original, fetched = BlobStore.chunks, list[Any]()
    await machine.publish(b"good")
    async with machine.build.follow(into=machine.into, load=slowly) as view:
        await view.change()
        monkeypatch.setattr(BlobStore, "chunks", chunks)
        await machine.publish(b"wrong")
        try:
            await asyncio.to_thread(begun.wait, TIMEOUT_S)
            revision = await machine.build.roll_back(to=1)
            await view.until(lambda: view.revision >= revision)
            fetched.clear()
        finally:
            let.set()
        built = await view.change()
    assert (built.version, built.loaded, fetched) == (3, b"good", [])


@pytest.mark.parametrize("then", ["outage", "same version", "next version"])
@pytest.mark.parametrize("kind", ["small", "large", "folder"])
@in_loop
async def test_a_kill_during_load_leaves_the_earlier_copy(tmp_path, kind, then):
    machine, live, killed = Machine(tmp_path, kind), tmp_path / "live", tmp_path / "killed"
    live.mkdir()
    await machine.publish(b"good")
    await machine.build.wait(into=live / "index")
    await machine.publish(b"bad 1", b"bad 2")
    dying = machine.build.follow(into=live / "index", load=lambda _: shutil.copytree(live, killed))
    async with dying:
        await dying.wait()
    if then == "next version":
        await machine.publish(b"bad 3")
    build = Build(Away(machine.cluster), "b/") if then == "outage" else machine.build
    async with build.follow(into=killed / "index", load=load) as view:
        assert (await view.wait()).loaded == b"good"


@in_loop
async def test_views_start_with_their_copy_while_a_transfer_hangs(tmp_path, monkeypatch):
    def chunks(store, blob):
        begun.set()
        let.wait()
        yield from original(store, blob)

    machine, begun, let = Machine(tmp_path, "large"), threading.Event(), threading.Event()
    original = BlobStore.chunks
    monkeypatch.setattr("coord.recipes.builds.view.START_S", 0.0)
    await machine.publish(b"new")
    machine.into.write_bytes(b"good")
    monkeypatch.setattr(BlobStore, "chunks", chunks)
    one, two = views = [machine.build.follow(into=machine.into, load=load) for _ in range(2)]
    async with one, two:
        try:
            await asyncio.to_thread(begun.wait, TIMEOUT_S)
            for view in views:
                copy = await view.change()
                assert (copy.version, copy.loaded, view.error is None) == (0, b"good", False)
        finally:
            let.set()
        for view in views:
            assert ((await view.change()).loaded, view.error) == (b"new", None)
    assert [path.name for path in tmp_path.glob(".index.*")] == [".index.versions"]


@pytest.mark.parametrize("is_shared", [True, False])
@pytest.mark.parametrize("kind", ["small", "large", "folder"])
@in_loop
async def test_a_start_with_the_previous_version_leaves_others_the_newest(
    tmp_path, monkeypatch, kind, is_shared
):
    monkeypatch.setattr(status, "PAUSE_S", 60.0)
    machine = Machine(tmp_path, kind)
    await machine.publish(b"good", b"bad for one")
    if is_shared:
        async with machine.build.follow(into=machine.into, load=content) as other:
            await other.wait()
    async with machine.build.follow(into=machine.into, load=load) as view:
        built = await view.wait()
        assert (built.version, built.loaded) == (1, b"good")
        assert content(machine.into) == (b"bad for one" if is_shared else b"good")


@in_loop
async def test_the_builds_of_a_client_wait_for_a_silent_cluster_only_once(tmp_path, monkeypatch):
    class Silent(LocalClient):
        async def get(self, key, **options):
            await is_back.wait()
            return await super().get(key, **options)

    async def enter(name):
        (tmp_path / name).write_bytes(b"copy")
        view = Build(client, f"{name}/").follow(into=tmp_path / name, load=load)
        return await opened.enter_async_context(view)

    client, is_back = Silent(LocalCluster()), asyncio.Event()
    revision = (await client.put("other")).revision
    async with AsyncExitStack() as opened:
        monkeypatch.setattr("coord.recipes.view.FIRST_READ_S", 0.01)
        views = [await enter("de"), await enter("fr")]
        assert [(await view.wait()).loaded for view in views] == [b"copy"] * 2
        monkeypatch.setattr("coord.recipes.view.FIRST_READ_S", 600)
        late = await asyncio.wait_for(enter("pt"), 10)
        assert late.error is not None
        is_back.set()
        await settle()
        assert (await enter("sv")).revision >= revision


@in_loop
async def test_a_view_that_may_not_ask_for_lost_data_says_what_helps(tmp_path, monkeypatch):
    async def refuse(_):
        raise Refused("permission denied")

    machine = Machine(tmp_path, "large")
    await machine.publish(b"good")
    next(tmp_path.glob("build-*")).unlink()
    monkeypatch.setattr(machine.build._versions, "report_lost", refuse)
    async with machine.build.follow() as view:
        await view.until(lambda: "is lost" in str(view.error))
        assert isinstance(view.error, Undecodable)
        assert str(view.error).endswith("coord put b/result/wanted ''")
