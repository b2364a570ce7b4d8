"""Withdrawn content comes back neither from a computation nor from the copy of a machine."""

import asyncio
import hashlib
from pathlib import Path

import pytest

from coord.errors import Misuse, Refused
from coord.recipes import BlobStore, Build, BuildView, Built, Contended, StorageUnavailable
from coord.recipes.builds.path_locks import PathLock
from coord.testing.local import LocalClient, LocalCluster, in_loop

pytestmark = pytest.mark.timeout(60)


class Away(LocalClient):
    async def get(self, key, **options):
        raise Refused("permission denied")


class Machine:
    """Follows a build into a file or folder."""

    def __init__(self, root: Path, kind: str = "small") -> None:
        self.root, self.kind, self.into = root, kind, root / "index"
        self.cluster = LocalCluster()
        self.build = Build(self.cluster.client(), "b/", blobs=BlobStore(root, create=True))

    async def publish(self, *contents: bytes) -> None:
        (folder := self.root / "new").mkdir(exist_ok=True)
        result = folder if self.kind == "folder" else folder / "file"
        for content in contents:
            (folder / "file").write_bytes(content + bytes(2**20 * (self.kind == "large")))
            await self.build.take_part(None, lambda _: result, after=await self.build.revision())

    async def start_alone(self) -> Built | None:
        """Return what a view has when it has looked at the copy, without the cluster."""

        async def look(view) -> None:
            await original(view)
            looked.set()

        original = BuildView._start_with_older
        looked = asyncio.Event()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(BuildView, "_start_with_older", look)
            async with Build(Away(self.cluster), "b/").follow(into=self.into) as view:
                await looked.wait()
                assert view.error is not None
                return view.current


@pytest.mark.parametrize("kind", ["small", "large", "folder"])
@in_loop
async def test_a_view_that_only_saw_the_rollback_bars_the_copy(tmp_path, kind, caplog) -> None:
    machine = Machine(tmp_path, kind)
    await machine.publish(b"good", b"bad")
    await machine.build.wait(into=machine.into)
    async with PathLock(machine.into), machine.build.follow(into=machine.into) as view:
        revision = await machine.build.roll_back(to=1)
        await view.until(lambda: view.revision >= revision)
    assert await machine.start_alone() is None
    assert "was withdrawn" in caplog.text
    await machine.build.wait(into=machine.into)
    assert await machine.start_alone() is not None


@in_loop
async def test_a_call_that_fails_some_versions_later_bars_it_too(tmp_path, monkeypatch) -> None:
    def away(*_: object) -> None:
        raise StorageUnavailable

    machine = Machine(tmp_path, "large")
    await machine.publish(b"good", b"bad")
    await machine.build.wait(into=machine.into)
    await machine.build.roll_back(to=1)
    await machine.publish(b"better", b"best")
    monkeypatch.setattr(BlobStore, "chunks", away)
    with pytest.raises(StorageUnavailable):
        await machine.build.wait(into=machine.into)
    assert await machine.start_alone() is None


@in_loop
async def test_content_that_is_published_again_is_no_longer_barred(tmp_path) -> None:
    machine = Machine(tmp_path)
    await machine.publish(b"1", b"2")
    for good, withdrawn in ((1, b"2"), (4, b"1")):
        await machine.build.roll_back(to=good)
        await machine.build.wait(into=machine.into)
        marks = [each.name for each in (tmp_path / ".index.withdrawn").iterdir()]
        assert marks == [hashlib.sha256(withdrawn).hexdigest()]  # their stored form
        assert await machine.start_alone() is not None
        await machine.cluster.client().delete("b/result/published")
        await machine.publish(withdrawn, b"1")


@in_loop
async def test_a_mark_that_cannot_be_written_holds_up_no_version(tmp_path, caplog) -> None:
    machine = Machine(tmp_path)
    (tmp_path / ".index.withdrawn").touch()
    await machine.publish(b"good", b"bad")
    await machine.build.roll_back(to=1)
    await machine.build.wait(into=machine.into)
    assert (machine.into.read_bytes(), "cannot record" in caplog.text) == (b"good", True)


@pytest.mark.parametrize("kind", ["small", "large", "folder"])
@in_loop
async def test_a_withdrawn_result_is_refused_until_that_is_lifted(tmp_path, kind) -> None:
    machine = Machine(tmp_path, kind)
    await machine.publish(b"good", b"bad")
    await machine.build.roll_back(to=1)
    await machine.publish(b"better")
    revision, blobs = await machine.build.revision(), set(tmp_path.glob("build-*"))
    with pytest.raises(Misuse, match="coord del b/result/published"):
        await machine.publish(b"bad")
    assert (await machine.build.revision(), set(tmp_path.glob("build-*"))) == (revision, blobs)
    await machine.cluster.client().delete("b/result/published")
    await machine.publish(b"bad")
    assert await machine.build.revision() > revision


@in_loop
async def test_a_rebuild_fails_until_the_input_is_fixed(tmp_path) -> None:
    machine, source = Machine(tmp_path), [b"bad"]
    await machine.publish(b"good", b"bad")
    await machine.build.roll_back(to=1)
    async with machine.build.follow(lambda _: source[-1]) as view:
        good = await view.change()
        await machine.build.rebuild()
        await view.until(lambda: view.current is not good or "withdrawn" in str(view.error))
        assert view.current is good
        source.append(b"mended")
        await machine.build.rebuild()
        assert (await view.change()).value == b"mended"


@in_loop
async def test_a_rollback_that_a_reverted_input_overtakes_says_so(tmp_path, monkeypatch) -> None:
    async def overtaken(*arguments):
        monkeypatch.undo()
        await machine.publish(b"good")
        return await machine.build._versions._publish(*arguments)

    machine = Machine(tmp_path)
    await machine.publish(b"good", b"bad")
    monkeypatch.setattr(machine.build._versions, "_publish", overtaken)
    with pytest.raises(Contended):
        await machine.build.roll_back(to=1)
