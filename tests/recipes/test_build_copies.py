"""Each version has its own folder, so a bad one costs a server neither its index nor the next."""

import asyncio
import errno
import json
import os
import random
import shutil
import subprocess
import sys
import threading
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from coord.recipes import BlobStore, Build
from coord.recipes.builds import folders
from coord.recipes.builds import view as views
from coord.recipes.builds.copies import Copies
from coord.recipes.builds.load_records import LoadRecords
from coord.testing.local import in_loop, settle
from tests.recipes.test_build_loading import content, load
from tests.recipes.test_build_withdrawals import Away, Machine
from tests.waiting import TIMEOUT_S, until_async

pytestmark = pytest.mark.timeout(90)
GOLDEN = Path(__file__).parents[1] / "golden" / "build-copies-1.json"
# Each sync of a file waits until a greenlet of the program has run.
UNDER_GEVENT = """
from gevent import monkey
monkey.patch_all()
import _queue, sys, gevent
from coord.client.concurrency.portal import Portal
from coord.process import atomic_files, directory_sync
from coord.recipes import BlobStore, Build
from coord.testing.local import LocalCluster

def sync_file(_):
    served = _queue.SimpleQueue()
    hub.loop.run_callback_threadsafe(served.put, True)
    served.get(timeout=30)

async def main():
    for number, place in enumerate((sys.argv[1], "memory://blobs")):
        build = Build(LocalCluster().client(), "b/", blobs=BlobStore(place, create=True))
        await build.take_part(None, lambda _: bytes(9_000_000))
        async with build.follow(into=f"{sys.argv[1]}/{number}") as view:
            assert (await view.wait()).path.stat().st_size == 9_000_000

hub = gevent.get_hub()
atomic_files.sync_file = directory_sync.sync_file = sync_file
Portal().run(main())
"""


async def serves(view, expected):
    await until_async(lambda: view.current and view.current.loaded == expected, lambda: view.error)


@pytest.mark.parametrize("trouble", ["load hangs", "transfer hangs", "panic"])
@in_loop
async def test_a_bad_version_does_not_block_the_next(tmp_path, monkeypatch, trouble):
    def strike(step):
        if step == trouble and not begun.is_set():
            begun.set()
            if step == "panic":
                raise BaseException(step)
            release.wait()

    def chunks(store, blob):
        strike("transfer hangs")
        return original(store, blob)

    def fragile(path):
        strike("load hangs")
        strike("panic")
        return content(path)

    begun = threading.Event()
    release = threading.Event()
    original = BlobStore.chunks
    monkeypatch.setattr(BlobStore, "chunks", chunks)
    monkeypatch.setattr(views, "OVERTAKE_S", 0.0)
    machine = Machine(tmp_path, "large")
    await machine.publish(b"first")
    async with machine.build.follow(into=machine.into, load=fragile) as view:
        await until_async(begun.is_set)
        await machine.publish(b"next")
        await serves(view, b"next")
    release.set()


@pytest.mark.parametrize("has_good_version", [True, False])
@in_loop
async def test_a_version_is_skipped_after_three_crashes(tmp_path, monkeypatch, has_good_version):
    machine = Machine(tmp_path)
    await machine.publish(*[b"good"] * has_good_version, b"deadly")
    (tmp_path / "0").mkdir()
    for start in range(3):

        def die(_, start=start):  # the next start finds the disk as it is now
            shutil.copytree(tmp_path / str(start), tmp_path / str(start + 1))

        async with machine.build.follow(into=tmp_path / f"{start}/index", load=die) as view:
            assert (await view.wait()).version == 1 + has_good_version
    monkeypatch.setattr(views, "CRASHED_PAUSE_S", 0.0)
    async with machine.build.follow(into=tmp_path / "3/index", load=content) as view:
        assert (await view.wait()).loaded == (b"good" if has_good_version else b"deadly")
        assert ("3 processes died" in str(view.error)) == has_good_version


def test_killing_all_processes_of_a_server_counts_once_and_a_stop_does_not_count(tmp_path):
    (tmp_path / "live").mkdir()
    records = LoadRecords(tmp_path / "live")
    with records.recording("1"), records.recording("1"), records.recording("1"):
        killed = shutil.copytree(tmp_path / "live", tmp_path / "killed")
    assert (LoadRecords(killed).crashes("1"), records.crashes("1")) == (1, 0)


@in_loop
async def test_processes_that_start_together_load_together(tmp_path):
    machine = Machine(tmp_path)
    all_loading = threading.Barrier(4, timeout=TIMEOUT_S)
    await machine.publish(b"1")
    async with AsyncExitStack() as stack:
        started = [
            await stack.enter_async_context(
                machine.build.follow(into=machine.into, load=lambda _: all_loading.wait())
            )
            for _ in range(4)
        ]
        assert {(await view.wait()).loaded for view in started} == {0, 1, 2, 3}


@in_loop
async def test_disk_use_is_bounded_and_a_version_in_use_stays(tmp_path, monkeypatch):
    def copies():
        return len(list(tmp_path.glob(".index.versions/*/index")))

    monkeypatch.setattr(views, "CLEANUP_S", 0.1)
    machine = Machine(tmp_path, "large")
    await machine.publish(b"first")
    async with machine.build.follow(into=machine.into, load=lambda path: path) as view:
        first = await view.change()
        for number in range(50):
            await machine.publish(b"%d" % number)
            assert content((await view.change()).loaded) == content(machine.into) == b"%d" % number
            assert copies() <= 4
            assert len(list(tmp_path.glob("build-*"))) <= 5
        assert content(first.loaded) == b"first"
        del first
        # A version's files are deleted before its folder and its lock.
        await until_async(lambda: len(os.listdir(tmp_path / ".index.versions")) == 3)
        assert copies() == 1


@in_loop
async def test_a_view_that_was_idle_deletes_the_copy_of_a_replaced_version(tmp_path, monkeypatch):
    def remove_unused(copies, newest):
        counts.append(usual_remove_unused(copies, newest))
        return counts[-1]

    counts = []
    usual_remove_unused = Copies.remove_unused
    monkeypatch.setattr(Copies, "remove_unused", remove_unused)
    monkeypatch.setattr(views, "CLEANUP_S", 0.05)
    machine = Machine(tmp_path)
    await machine.publish(b"first")
    async with machine.build.follow(into=machine.into, load=load) as view:
        await view.change()
        await until_async(lambda: 1 in counts)
        await machine.publish(b"second")
        await view.change()
        await until_async(lambda: len(list(tmp_path.glob(".index.versions/*/index"))) == 1)


@in_loop
async def test_many_bad_versions_do_not_displace_the_one_that_servers_use(tmp_path):
    machine = Machine(tmp_path)
    await machine.publish(b"good")
    async with machine.build.follow(into=machine.into, load=load) as view:
        await view.wait()
        await machine.publish(*(b"bad %d" % number for number in range(12)))
        async with machine.build.follow(into=tmp_path / "new machine", load=load) as other:
            await serves(other, b"good")
        await machine.build.roll_back(to=1)


@pytest.mark.parametrize("seed", range(4))
@in_loop
async def test_a_server_uses_the_newest_version_that_loads_and_is_not_withdrawn(tmp_path, seed):
    luck = random.Random(seed)
    machine = Machine(tmp_path, luck.choice(["small", "folder"]))
    await machine.publish(b"good")
    for start in range(4):
        async with machine.build.follow(into=machine.into, load=load) as view:
            for step in range(4):
                history = await machine.build._versions.history()
                if history.alternatives and luck.random() < 0.3:
                    await machine.build.roll_back(to=luck.choice(history.alternatives).version)
                else:
                    await machine.publish(luck.choice([b"good", b"bad"]) + b"%d%d" % (start, step))
                kept = (await machine.build._versions.history()).versions
                values = [version.content.value for version in kept if not version.is_withdrawn]
                if good := [value for value in values if b"good" in value]:
                    expected = good[0][good[0].index(b"good") :].rstrip(b"\0")
                    await serves(view, expected)


@in_loop
async def test_a_rollback_cancels_the_running_computation_and_its_request(tmp_path):
    async def compute(leadership):
        leaderships.append(leadership)
        await asyncio.Event().wait()

    machine = Machine(tmp_path)
    leaderships = []
    await machine.publish(b"good", b"bad 1", b"bad 2")
    async with machine.build.follow(compute) as view:
        await machine.build.rebuild()
        await until_async(lambda: leaderships)
        await machine.build.roll_back(to=2)
        revision = await machine.build.roll_back(to=1)
        await machine.build._versions.report_lost(revision)
        await until_async(leaderships[0].has_ended)
        await settle(300)
        assert not (await machine.cluster.client().get("b/result/wanted")).kvs
        assert (view.current.value, view.error, len(leaderships)) == (b"good", None, 1)


@in_loop
async def test_into_has_the_version_during_load_even_in_a_container_image(tmp_path, monkeypatch):
    def rename(path, to):
        if path == machine.into:
            raise OSError(errno.EXDEV, "a folder of a lower layer")
        return original(path, to)

    original = Path.rename
    monkeypatch.setattr(Path, "rename", rename)
    monkeypatch.setattr(folders, "_exchange", lambda *_: False)
    machine = Machine(tmp_path, "folder")
    machine.into.mkdir()
    async with machine.build.follow(
        into=machine.into, load=lambda _: content(machine.into)
    ) as view:
        for text in (b"1", b"2"):
            await machine.publish(text)
            assert (await view.change()).loaded == text


@pytest.mark.parametrize("release", ["0.7.0", "0.8.0"])
@in_loop
async def test_files_left_by_a_killed_server_can_still_be_opened(tmp_path, release):
    for name, text in json.loads(GOLDEN.read_text())[release].items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    machine = Machine(tmp_path)
    async with Build(Away(machine.cluster), "b/").follow(into=machine.into, load=load) as view:
        assert (await view.wait()).loaded == content(machine.into) == b"good"


@pytest.mark.integration
def test_a_transfer_does_not_block_greenlets(tmp_path):
    pytest.importorskip("gevent")
    pytest.importorskip("fsspec")
    subprocess.run([sys.executable, "-c", UNDER_GEVENT, tmp_path], check=True, timeout=TIMEOUT_S)
