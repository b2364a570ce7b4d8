"""Elected build: folders as results, and what followers fetch and leave behind."""

import asyncio
import io
import os
import sqlite3
import tarfile
import threading
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from coord import ops
from coord.errors import Misuse
from coord.recipes import BlobStore, Build, Undecodable
from coord.recipes.builds import folders
from coord.recipes.builds.path_locks import PathLock
from coord.testing.local import LocalCluster, in_loop

GOLDEN = Path(__file__).parents[1] / "golden" / "build-folder-1.tar"


def made(folder: Path, files: dict[str, bytes]) -> Path:
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)
    return folder


def files_of(folder: Path) -> dict[str, bytes]:
    paths = (path for path in folder.rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_bytes() for path in paths}


class Site:
    """A build whose followers keep their copies in a folder of their own."""

    def __init__(self, root: Path) -> None:
        self.client, self.into = LocalCluster().client(), root / "follower" / "index"
        self.blobs = BlobStore(made(root / "blobs", {"coord-values": b""}))
        self.build = Build(self.client, "b/", blobs=self.blobs)
        self.into.parent.mkdir()

    async def publish(self, result: Path) -> None:
        await self.build.take_part(None, lambda _: result, after=await self.build.revision())


@pytest.mark.parametrize("can_exchange", [True, False])
@pytest.mark.parametrize("size", [10, 5_000_000])
@in_loop
async def test_a_folder_replaces_the_last_one_as_a_whole(
    size: int, can_exchange: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not can_exchange:
        monkeypatch.setattr(folders, "_exchange", lambda *_: False)
    site = Site(tmp_path)
    for version in "12":
        files = {f"deep/{'é' * 90}{version}": os.urandom(size), "empty": b"", version: b"x"}
        waiting = asyncio.create_task(
            site.build.wait(after=await site.build.revision(), into=site.into)
        )
        await site.publish(made(tmp_path / version, files))
        assert (await waiting).path == site.into
        assert files_of(site.into) == files
        assert os.listdir(site.into.parent) == ["index"]


@pytest.mark.parametrize("is_folder", [True, False])
@in_loop
async def test_a_version_is_fetched_once_and_old_drafts_are_removed(
    is_folder: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site, source = Site(tmp_path), made(tmp_path / "new", {"a": os.urandom(2_000_000)})
    await site.publish(source if is_folder else source / "a")
    fetched, chunks = list[Any](), site.blobs.chunks

    def counted(blob: Any) -> Any:
        fetched.append(blob)
        return chunks(blob)

    monkeypatch.setattr(site.blobs, "chunks", counted)
    made(site.into.parent, {".index.draft/half": b"", ".index.lock": b""})
    await asyncio.gather(*(site.build.wait(into=site.into) for _ in range(3)))
    assert (len(fetched), os.listdir(site.into.parent)) == (1, ["index"])
    copy = site.into / "a" if is_folder else site.into
    copy.write_bytes(bytes(2_000_000))
    await site.build.wait(into=site.into)
    assert copy.read_bytes() == (source / "a").read_bytes()


@in_loop
async def test_a_slow_follower_does_not_put_an_older_version_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site, slow, take = Site(tmp_path), asyncio.Event(), PathLock._take

    def refuse(_: PathLock) -> bool:
        slow.set()
        return False

    await site.publish(made(tmp_path / "1", {"a": b"1"}))
    monkeypatch.setattr(PathLock, "_take", refuse)
    late = asyncio.create_task(site.build.wait(into=site.into))
    await slow.wait()
    await site.publish(made(tmp_path / "2", {"a": b"2"}))
    monkeypatch.setattr(PathLock, "_take", take)
    await site.build.wait(into=site.into)
    assert ((await late).version, files_of(site.into)) == (2, {"a": b"2"})


@in_loop
async def test_nobody_replaces_a_folder_while_it_is_loaded(tmp_path: Path) -> None:
    site, begun, go_on = Site(tmp_path), threading.Event(), threading.Event()

    def load(path: Path) -> bytes:
        first = (path / "a").read_bytes()
        begun.set()
        assert go_on.wait(60)
        return first + (path / "b").read_bytes()

    await site.publish(made(tmp_path / "1", {"a": b"1", "b": b"1"}))
    first = asyncio.create_task(site.build.wait(into=site.into, load=load))
    await asyncio.to_thread(begun.wait, 60)
    await site.publish(made(tmp_path / "2", {"a": b"2", "b": b"2"}))
    # More than the loop has threads.
    others = [asyncio.create_task(site.build.wait(into=site.into, load=load)) for _ in range(40)]
    assert not PathLock(site.into)._take()
    go_on.set()
    assert (await first).loaded == b"11"
    assert {each.loaded for each in await asyncio.gather(*others)} == {b"22"}


@in_loop
async def test_a_load_that_fails_or_cannot_work_leaves_nothing_behind(tmp_path: Path) -> None:
    site, source = Site(tmp_path), made(tmp_path / "new", {"a": b""})
    with pytest.raises(Misuse, match="requires `into`"):
        await site.build.wait(load=files_of)
    with pytest.raises(Misuse, match="plain function"):
        await site.build.result(into=site.into, load=site.publish)
    with pytest.raises(IsADirectoryError):
        await site.build.take_part(None, lambda _: source, into=site.into, load=Path.read_bytes)
    assert os.listdir(site.into.parent) == ["index"]


@in_loop
async def test_a_thread_keeps_the_lock_of_its_cancelled_task(tmp_path: Path) -> None:
    async with PathLock(tmp_path / "index") as lock:
        (kept := lock.kept()).__enter__()
    assert not PathLock(lock.path)._take()
    kept.__exit__(None, None, None)
    assert not os.listdir(tmp_path)
    with pytest.raises(InterruptedError), lock.kept():
        pass


@in_loop
async def test_a_damaged_folder_replaces_nothing(tmp_path: Path) -> None:
    site = Site(tmp_path)
    await site.publish(made(tmp_path / "new", {"a": bytes(2_000_000)}))
    made(site.into, {"old": b"kept"})
    (blob,) = (tmp_path / "blobs").glob("build-*")
    with blob.open("r+b") as file:
        file.seek(100_000)
        file.write(b"x")
    with pytest.raises(Undecodable):
        await site.build.wait(into=site.into)
    assert files_of(site.into.parent) == {"index/old": b"kept"}


@pytest.mark.parametrize("name", ["../outside", "ABSOLUTE", "link"])
@in_loop
async def test_an_archive_cannot_write_elsewhere(name: str, tmp_path: Path) -> None:
    site, archive = Site(tmp_path), io.BytesIO()
    entry = tarfile.TarInfo(name.replace("ABSOLUTE", str(site.into.parent / "outside")))
    entry.type = tarfile.SYMTYPE if name == "link" else tarfile.REGTYPE
    with tarfile.open(fileobj=archive, mode="w") as tar:
        tar.addfile(entry)
    notice = ops.put("b/blob", "no reference")  # 0.5.0 writes one beside a folder
    await site.client.txn(
        [], [ops.put("b/result", archive.getvalue()), ops.put("b/folder"), notice]
    )
    with pytest.raises(Undecodable, match="not a valid file or folder"):
        await site.build.wait(into=site.into)
    assert not os.listdir(site.into.parent)


@pytest.mark.parametrize("size", [10, 2_000_000])
@in_loop
async def test_the_keys_of_a_folder_stay(size: int, tmp_path: Path) -> None:
    site = Site(tmp_path)
    await site.publish(made(tmp_path / "new", {"a": bytes(size)}))
    keys = {kv.key: kv.value for kv in (await site.client.get("b/", prefix=True)).kvs}
    assert keys.keys() == {b"b/result", b"b/result/published", b"b/folder"}
    assert keys[b"b/folder"][:15] == (b"" if size == 10 else b'{"name":"build-')


@in_loop
async def test_the_current_folder_is_not_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = Site(tmp_path)
    await site.publish(made(tmp_path / "new", {"a": b""}))
    monkeypatch.chdir(site.into.parent)
    with pytest.raises(Misuse, match="current folder"):
        await site.build.wait(into=".")


def test_the_stored_form_of_a_folder_stays(tmp_path: Path) -> None:
    folders.unpack(iter([GOLDEN.read_bytes()]), tmp_path / "it", None)
    assert files_of(tmp_path / "it") == {"meta.json": b"{}", "segments/1": b"one"}
    assert b"".join(folders.pack_folder(tmp_path / "it")) == GOLDEN.read_bytes()


@in_loop
async def test_a_follower_searches_each_version_of_an_index_of_tantivy(tmp_path: Path) -> None:
    tantivy, site = pytest.importorskip("tantivy"), Site(tmp_path)
    schema = tantivy.SchemaBuilder().add_text_field("body").build()
    for count in (1, 2):
        (folder := tmp_path / str(count)).mkdir()
        writer = tantivy.Index(schema, str(folder)).writer(num_threads=1)
        for _ in range(count):
            writer.add_document(tantivy.Document(body="word"))
        writer.commit()
        writer.wait_merging_threads()
        await site.publish(folder)
        index = tantivy.Index.open(str((await site.build.wait(into=site.into)).path))
        assert index.searcher().search(index.parse_query("word", ["body"])).count == count


@pytest.mark.parametrize("can_exchange", [True, False])
@pytest.mark.parametrize("size", [10, 2_000_000])
@in_loop
async def test_a_file_replaces_a_folder_only_if_that_is_a_kept_version(
    size: int, can_exchange: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not can_exchange:
        monkeypatch.setattr(folders, "_exchange", lambda *_: False)
    site, source = Site(tmp_path), made(tmp_path / "new", {"a": bytes(size)})
    await site.publish(source / "a")
    await site.publish(source)
    await site.build.wait(into=site.into)
    await site.build.roll_back(to=1)
    await site.build.wait(into=site.into)
    assert site.into.read_bytes() == bytes(size)
    assert sorted(os.listdir(site.into.parent)) == [".index.withdrawn", "index"]
    other = made(tmp_path / "other", {"of the user": b""})
    with pytest.raises(IsADirectoryError):
        await site.build.wait(into=other)
    assert files_of(other) == {"of the user": b""}


@pytest.mark.parametrize("size", [10, 2**20])
@in_loop
async def test_a_database_in_a_folder_arrives_with_all_that_is_committed(tmp_path, size):
    site, others = Site(tmp_path), {"deep/other": bytes(size), "deep/other-wal": b"of no database"}
    result = made(tmp_path / "new", others)
    with closing(sqlite3.connect(result / "deep/names")) as database:
        database.executescript(
            "CREATE TABLE names (name); PRAGMA journal_mode=WAL; INSERT INTO names VALUES ('Ann')"
        )
        await site.publish(result)
    await site.build.wait(into=site.into)
    with closing(sqlite3.connect(f"{site.into.as_uri()}/deep/names?immutable=1", uri=True)) as copy:
        assert copy.execute("SELECT name FROM names").fetchall() == [("Ann",)]
    assert set(files_of(site.into)) == {*others, "deep/names"}
