"""The view of a build: it has the newest version, builds when one is needed, and can go back."""

import asyncio
import json
import os
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from coord import ops
from coord.errors import Misuse, Refused
from coord.recipes import BlobStore, Build, Built, Contended, Undecodable
from coord.recipes.builds import status, targets
from coord.recipes.builds.path_locks import PathLock
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from coord.workers.testing.hand_timer import HandTimer

pytestmark = pytest.mark.timeout(60)
PADDING = bytes(2**20)
GOLDEN = Path(__file__).parents[1] / "golden"


class Site:
    """A build whose computations return 1, 2 and so on, each followed by `padding`."""

    def __init__(self, root: Path, padding: bytes = b"") -> None:
        self.root, self.padding = root, padding
        self.client = LocalCluster().client()
        self.build = Build(self.client, "b/", blobs=BlobStore(root, create=True))
        self.begun, self.let = asyncio.Event(), asyncio.Event()
        self.let.set()
        self.computed = 0

    async def compute(self, _: object) -> bytes:
        self.computed += 1
        result = b"%d" % self.computed + self.padding
        self.begun.set()
        await self.let.wait()
        return result

    async def publish(self) -> None:
        await self.build.take_part(None, self.compute, after=await self.build.revision())

    def lose_blobs(self) -> None:
        for blob in self.root.glob("build-*"):
            blob.unlink()


async def reaches(view, version: int) -> bytes:
    """Wait for a version, and return the first byte of its value."""
    await view.until(lambda: view.error is None and view.current.version == version)
    return bytes(view.current.value[:1])


@in_loop
async def test_views_build_the_first_version_once_and_another_on_request(tmp_path) -> None:
    site = Site(tmp_path)
    async with site.build.follow() as follower:
        assert (follower.current, str(follower.error)) == (None, "no version has been received yet")
        async with site.build.follow(site.compute) as one, site.build.follow(site.compute) as two:
            assert (await follower.change()).value == b"1"
            await site.build.rebuild()
            assert (await follower.change()).value == b"2"
            assert [await reaches(each, 2) for each in (one, two)] == [b"2", b"2"]
            await settle(300)
    assert site.computed == 2


@in_loop
async def test_rebuild_requests_during_a_computation_cause_one_more(tmp_path) -> None:
    site = Site(tmp_path)
    await site.publish()
    site.let.clear()
    site.begun.clear()
    async with site.build.follow(site.compute) as view:
        await site.build.rebuild()
        await site.begun.wait()
        await site.build.rebuild()
        await site.build.rebuild()
        site.let.set()
        assert await reaches(view, 3) == b"3"
    assert not (await site.client.get("b/result/wanted")).kvs


@in_loop
async def test_a_failed_computation_or_load_is_reported_and_the_old_version_stays(
    tmp_path, monkeypatch
) -> None:
    monkeypatch.setattr(status, "PAUSE_S", 0.001)
    site, failing = Site(tmp_path), set[str]()

    async def compute(leadership):
        return None if "compute" in failing else await site.compute(leadership)

    def load(path):
        if "load" in failing:
            raise LookupError("no such table")
        return path.read_bytes()

    async with site.build.follow(compute, into=tmp_path / "index", load=load) as view:
        first = await view.wait()
        failing |= {"compute", "load"}
        await site.build.rebuild()
        await view.until(lambda: "compute returned NoneType" in str(view.error))
        failing.remove("compute")
        await view.until(lambda: "no such table" in str(view.error))
        assert view.current is first
        assert str(view.error).startswith("loading the newest version has failed")
        failing.remove("load")
        await reaches(view, 2)
        assert (await view.wait()).loaded == b"2"


@in_loop
async def test_a_version_whose_data_are_gone_is_built_again(tmp_path) -> None:
    site = Site(tmp_path, PADDING)
    await site.publish()
    site.lose_blobs()
    assert (await site.build.take_part(None, site.compute)).value[:1] == b"2"
    async with site.build.follow(site.compute) as builder:
        await builder.wait()
        site.lose_blobs()
        async with site.build.follow() as follower:
            assert await reaches(follower, 3) == b"3"


@in_loop
async def test_a_follower_with_another_blob_store_asks_only_once(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(status, "PAUSE_S", 0.001)
    site, other = Site(tmp_path, PADDING), tmp_path / "other"
    other.mkdir()
    (other / "coord-values").touch()
    async with (
        site.build.follow(site.compute),
        Build(site.client, "b/", blobs=BlobStore(other)).follow() as astray,
    ):
        await astray.until(lambda: "version 2 of the build is lost" in str(astray.error))
        assert not (await site.client.get("b/result/wanted")).kvs
    assert site.computed == 2


@pytest.mark.parametrize("padding", [b"", PADDING[1:], PADDING], ids=["small", "full", "large"])
@in_loop
async def test_a_rollback_keeps_the_withdrawn_version_and_happens_once(tmp_path, padding) -> None:
    site = Site(tmp_path, padding)
    for _ in range(2):
        with pytest.raises(Refused, match="no previous version"):
            await site.build.roll_back(to=1)
        await site.publish()
    await site.publish()
    async with site.build.follow(site.compute) as view:
        site.client.lose_answers()
        revision = await site.build.roll_back(to=2)
        assert await reaches(view, 4) == b"2"
        assert await site.build.roll_back(to=2) == revision
    kept = {kv.key for kv in (await site.client.get("b/previous/", prefix=True)).kvs}
    names = [b"result", b"stamp", *[b"blob"] * (padding == PADDING)]
    assert kept == {b"b/previous/%d/%s" % (slot, name) for slot in (1, 2, 3) for name in names}
    for write in site.client.cluster.applied:
        ops.size_bytes(write)  # refuses what is too large for a request


@in_loop
async def test_going_back_to_lost_data_or_past_another_publication_changes_nothing(
    tmp_path, monkeypatch
) -> None:
    site = Site(tmp_path, PADDING)
    await site.publish()
    await site.publish()
    txn = site.client.txn

    async def overtaken(compare=(), success=(), failure=()):
        if compare:
            await site.client.put("b/result", "of another")
        return await txn(compare, success, failure)

    revision = await site.build.revision()
    with monkeypatch.context() as patch:
        patch.setattr(BlobStore, "chunks", lambda *_: (_ for _ in ()).throw(Undecodable()))
        with pytest.raises(Undecodable):
            await site.build.roll_back(to=1)
    assert await site.build.revision() == revision
    monkeypatch.setattr(site.client, "txn", overtaken)
    with pytest.raises(Contended):
        await site.build.roll_back(to=1)
    with pytest.raises(Refused, match="no previous version"):  # the other has kept none
        await site.build.roll_back(to=1)


@pytest.mark.parametrize("file", ["build-previous-1.json", "build-withdrawn-1.json"])
@in_loop
async def test_the_stored_form_of_a_previous_version_stays(tmp_path, file) -> None:
    site, stored = Site(tmp_path), json.loads((GOLDEN / file).read_text())
    await site.publish()
    await site.publish()
    if "withdrawn" in file:
        await site.build.roll_back(to=1)
    await site.build.rebuild()
    kvs = (await site.client.get("b/", prefix=True)).kvs
    found = {kv.key.decode(): kv.value.decode() for kv in kvs}
    stamp = json.loads(found.pop("b/result/published"))  # see test_build_status.py
    if "withdrawn" in file:
        found["b/result/published"] = json.dumps(stamp | {"unix_ms": 1, "took_ms": 1})
    assert found.items() >= stored.items()  # tests/workers/builds has the keys added since


@in_loop
async def test_without_the_cluster_a_view_starts_with_its_copy_on_disk(tmp_path) -> None:
    class Away(LocalClient):
        is_away = True

        async def get(self, key, **options):
            if self.is_away:
                raise Refused("permission denied")
            return await super().get(key, **options)

    site, into = Site(tmp_path), tmp_path / "index"
    await site.publish()
    into.write_bytes(b"of the last run")
    client = Away(site.client.cluster)
    async with Build(client, "b/").follow(site.compute, into=into, load=Path.read_bytes) as view:
        copy = await view.wait()
        assert (copy.version, copy.loaded, view.error is None) == (0, b"of the last run", False)
        client.is_away = False
        await reaches(view, 1)
        assert ((await view.wait()).loaded, site.computed) == (b"1", 1)


@in_loop
async def test_a_deleted_version_stays_in_use_and_is_an_error(tmp_path, caplog) -> None:
    site = Site(tmp_path)
    await site.publish()
    async with site.build.follow() as view:
        await view.wait()
        await site.client.delete("b/", prefix=True)
        await view.until(lambda: view.error is not None)
        assert ((await view.wait()).value, "version was deleted" in caplog.text) == (b"1", True)


@in_loop
async def test_a_target_that_cannot_be_replaced_is_refused_before_the_computation(
    tmp_path, monkeypatch
) -> None:
    site = Site(tmp_path)
    (tmp_path / "file").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(targets, "_is_mount_point", lambda path: path.name == "file")
    for into in ("missing/index", "file/index", ".", "file"):
        with pytest.raises((OSError, Misuse), match=into):
            await site.build.take_part(None, site.compute, into=into)
        with pytest.raises((OSError, Misuse), match=into):
            site.build.follow(site.compute, into=into)
    assert site.computed == 0


@pytest.fixture
def volume(tmp_path):
    """Mount a folder on itself, which `os.path.ismount` does not notice."""
    (folder := tmp_path / "a volume").mkdir()
    if subprocess.run(["mount", "--bind", folder, folder], capture_output=True).returncode:
        pytest.skip("this machine does not let the tests mount")
    yield folder
    subprocess.run(["umount", folder], check=True)


@pytest.mark.integration
@in_loop
async def test_a_mounted_volume_gets_each_version_inside(tmp_path, volume) -> None:
    build, source = Site(tmp_path).build, tmp_path / "new"
    source.mkdir()
    for name in "ab":
        (source / name).touch()
        built = await build.take_part(
            None, lambda _: source, after=await build.revision(), into=volume
        )
    assert (built.path, sorted(os.listdir(built.path))) == (volume / "current", ["a", "b"])


@in_loop
async def test_an_open_database_is_published_with_all_that_is_committed(tmp_path) -> None:
    build, source = Site(tmp_path).build, tmp_path / "new.db"
    with closing(sqlite3.connect(source, isolation_level=None)) as database:
        database.execute("PRAGMA journal_mode=WAL")
        database.execute("CREATE TABLE words(word)")
        built = await build.take_part(None, lambda _: source, into=tmp_path / "copy.db")
        with closing(sqlite3.connect(tmp_path / "copy.db")) as copy:
            assert copy.execute("SELECT count(*) FROM words").fetchone() == (0,)
        with closing(sqlite3.connect(source, isolation_level=None)) as reader:
            reader.execute("BEGIN")
            reader.execute("SELECT * FROM words").fetchall()
            database.execute("INSERT INTO words VALUES (1)")
            with pytest.raises(Misuse, match=r"still in new\.db-wal"):
                await build.take_part(None, lambda _: source, after=built.revision)


@pytest.mark.parametrize("padding", [b"", PADDING], ids=["small", "large"])
@in_loop
async def test_a_view_that_cannot_load_the_newest_version_starts_with_the_previous(
    tmp_path, padding
) -> None:
    def load(path):
        if (first := path.read_bytes()[:1]) in b"13":
            raise LookupError("no such table")
        return first

    site = Site(tmp_path, padding)
    await site.publish()
    async with site.build.follow(into=tmp_path / "index", load=load) as view:
        await view.until(lambda: "no such table" in str(view.error))
        assert view.current is None  # there is no previous one
    await site.publish()
    await site.publish()
    async with site.build.follow(into=tmp_path / "index", load=load) as view:
        await view.until(lambda: "no such table" in str(view.error))
        await view.wait()
        assert view.current is not None
        assert (view.current.version, view.current.loaded) == (2, b"2")
        await site.publish()
        await reaches(view, 4)
        assert view.current.loaded == b"4"


@in_loop
async def test_the_error_of_a_computation_says_that_it_is_one(tmp_path) -> None:
    async with Site(tmp_path).build.follow(lambda _: str(1 / 0)) as view:
        await view.until(lambda: "ZeroDivisionError" in str(view.error))
        assert str(view.error).startswith("computing a new version has failed")


@in_loop
async def test_a_view_never_starts_with_a_withdrawn_version(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(status, "PAUSE_S", 0.001)
    site, into, seen = Site(tmp_path), tmp_path / "index", list[bytes]()

    def load(path):
        seen.append(path.read_bytes())
        if len(seen) == 1:
            raise OSError("too many open files")

    await site.publish()
    await site.publish()
    await site.build.roll_back(to=1)
    async with site.build.follow(into=into, load=load) as view:
        await reaches(view, 3)
    assert set(seen) == {b"1"}


@in_loop
async def test_a_failing_computation_is_no_reason_to_start_with_the_old_copy(
    tmp_path, monkeypatch
) -> None:
    site, into = Site(tmp_path), tmp_path / "index"
    await site.publish()
    await site.build.rebuild()
    with pytest.raises(ZeroDivisionError):
        await site.build.take_part(None, lambda _: str(1 / 0), after=await site.build.revision())
    into.write_bytes(b"withdrawn long ago")
    seen, txn = list[bytes](), site.client.txn

    async def far_away(*args, **options):
        await settle()
        return await txn(*args, **options)

    monkeypatch.setattr(site.client, "txn", far_away)
    async with site.build.follow(into=into, load=lambda at: seen.append(at.read_bytes())) as view:
        assert (await view.wait()).version == 1
    assert seen == [b"1"]


@in_loop
async def test_a_rollback_refuses_versions_that_it_cannot_restore(tmp_path) -> None:
    site = Site(tmp_path)
    await site.publish()
    await site.publish()
    revision = await site.build.roll_back(to=1)
    assert await site.build.roll_back(to=1) == revision
    with pytest.raises(Refused, match="version 2: it was withdrawn"):
        await site.build.roll_back(to=2)
    assert await site.build.result() == Built(b"1", revision, 3)
    await site.publish()
    revision = await site.build.revision()
    for version in (0, 2, 4, 5):
        with pytest.raises(Refused, match=f"cannot roll back to version {version}"):
            await site.build.roll_back(to=version)
    with pytest.raises(Misuse, match=r"to must be .* got -1"):
        await site.build.roll_back(to=-1)
    with pytest.raises(TypeError, match="'to'"):
        await site.build.roll_back()
    assert await site.build.revision() == revision


@pytest.mark.parametrize("padding", [b"", PADDING], ids=["small", "large"])
@in_loop
async def test_a_rollback_to_identical_content_is_rejected(tmp_path, padding) -> None:
    build = Site(tmp_path).build
    for _ in range(2):
        built = await build.take_part(None, lambda _: b"x" + padding, after=await build.revision())
    with pytest.raises(Refused, match="its content is current"):
        await build.roll_back(to=1)
    assert await build.revision() == built.revision


@in_loop
async def test_a_view_tells_when_a_version_does_not_arrive(tmp_path) -> None:
    site, into, timer = Site(tmp_path), tmp_path / "index", HandTimer()
    site.build._versions.timer = timer
    await site.publish()
    async with site.build.follow(into=into, load=Path.read_bytes) as view:
        await view.wait()
        timer.advance(600_000)
        async with PathLock(into):  # of a follower that is suspended
            await site.publish()
            await settle(300)
            timer.advance(60_000)
            assert not view.error
            timer.advance(1_000)
            assert "loading the newest version seems to hang" in str(view.error)
        await reaches(view, 2)
