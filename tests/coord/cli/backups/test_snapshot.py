"""`coord snapshot`: what is fetched, what the file is, what is refused."""

import json
import os
import threading
from contextlib import closing
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from coord.config import cluster_id
from coord.errors import ErrorCode, Misuse, error_from
from coord.node.data_folder.restore import begin_log
from coord.node.data_folder.startup import identity_of, take_folder
from coord.protocol.frames import Batch, WriteFrame
from coord.protocol.requests import LeaseGrant, MemberStatus, Put, SnapshotPartReply, StatusReply
from coord.raft.messages import Member
from coord.store.loading.restore import SnapshotLoader
from coord.store.snapshots.revision_clock import REVISION_BUMP
from coord.store.state_machine import Store
from coord.wal.disk import RealDisk
from coord.wal.origin import read_origin
from coord.wal.snapshot_files import open_chunks
from coord.wal.wal import Wal
from tests.waiting import TIMEOUT_S

MEMBERS = "n1=tcp://127.0.0.1:7411,n2=tcp://127.0.0.1:7421"
RESTORE = ("restore", "{file}", "--name")
STATUS = StatusReply(
    cluster=7,
    node=2,
    name="n2",
    role="follower",
    leader=1,
    term=3,
    commit_index=10,
    applied_index=9,
    revision=5,
    compact_revision=0,
    keys=4,
    leases=2,
    watches=1,
    cluster_time_ms=0,
    alarms=(),
    members=(
        MemberStatus(1, "n1", "tcp://p:1", "tcp://c:1", True),
        MemberStatus(2, "n2", "tcp://p:2", "tcp://c:2", True),
    ),
    version="0.1.0",
)


def parts() -> list[bytes]:
    store = Store()
    ops = tuple(Put(b"key/%d" % number, b"v" * 100) for number in range(50))
    store.apply(3, Batch(0, (WriteFrame(1, 0, 0, ops),)))
    return list(store.snapshot(chunk_bytes=1000))


def answers(chunks: list[bytes]) -> list[SnapshotPartReply]:
    last = len(chunks) - 1
    return [SnapshotPartReply(9, 3, 1, 51, chunk, at == last) for at, chunk in enumerate(chunks)]


def test_save_takes_every_part_from_one_node(coord_command: Any, tmp_path: Path) -> None:
    file = tmp_path / "backup.snap"
    chunks = parts()
    result = coord_command(
        "snapshot", "save", str(file), status=STATUS, snapshot_part=answers(chunks)
    )
    assert result.stdout == f"snapshot of revision 51 saved at {file}\n"
    assert file.read_bytes() == b"".join(chunks)
    asked = [args for name, args, _ in coord_command.client.calls if name == "snapshot_part"]
    later = [(9, count, "tcp://c:2") for count in range(1, len(chunks))]
    assert asked == [(0, 0, "tcp://c:2"), *later]
    assert os.listdir(tmp_path) == ["backup.snap"]


def test_a_lost_part_leaves_no_file_and_an_older_one_as_it_was(
    coord_command: Any, tmp_path: Path
) -> None:
    file = tmp_path / "backup.snap"
    file.write_text("older")
    chunks = parts()
    gapped = answers(chunks[:1] + chunks[2:])
    result = coord_command("snapshot", "save", str(file), status=STATUS, snapshot_part=gapped)
    assert result.exit_code == 1
    assert "was not saved, try again" in result.stderr
    assert result.stderr.count("\n") == 1
    assert file.read_text() == "older"
    assert os.listdir(tmp_path) == ["backup.snap"]


def test_a_failed_save_stops_keeping_its_snapshot_alive(coord_command, tmp_path, monkeypatch):
    def fail_after_a_part(_, chunks):
        next(chunks)
        raise OSError("no space left")

    monkeypatch.setattr("coord.cli.backups.snapshot.save_pieces", fail_after_a_part)
    earlier_threads = set(threading.enumerate())
    result = coord_command(
        "snapshot", "save", str(tmp_path / "a.snap"), status=STATUS, snapshot_part=answers(parts())
    )
    assert result.exit_code == 1
    for thread in set(threading.enumerate()) - earlier_threads:
        thread.join(TIMEOUT_S)
        assert not thread.is_alive()


def test_snapshot_never_overwrites_a_non_regular_file(coord_command: Any, tmp_path: Path) -> None:
    device = tmp_path / "device"
    device.symlink_to("/dev/zero")
    result = save(coord_command, device)
    assert result.exit_code == 1
    assert "it exists and is not a regular file" in result.stderr
    assert device.is_char_device()


def save(coord_command: Any, file: Path | str, *more: str) -> Any:
    replies = answers(parts())
    return coord_command("snapshot", "save", str(file), *more, status=STATUS, snapshot_part=replies)


def test_a_backup_is_private_whatever_was_there(coord_command: Any, tmp_path: Path) -> None:
    for name in ("backup.snap", "backup.snap.part"):
        (tmp_path / name).touch()
        (tmp_path / name).chmod(0o666)
    save(coord_command, tmp_path / "backup.snap")
    assert [file.stat().st_mode & 0o777 for file in tmp_path.iterdir()] == [0o600]


@pytest.mark.parametrize("form", ["simple", "json", "table"])
def test_the_standard_output_gets_nothing_but_the_backup(coord_command: Any, form: str) -> None:
    result = save(coord_command, "-", "-w", form)
    assert result.stdout_bytes == b"".join(parts())
    assert "51" in result.stderr


def test_a_backup_passes_through_a_pipe(coord_command: Any, tmp_path: Path) -> None:
    out, into = os.pipe()
    with open(out, "rb"):
        with open(into, "wb"):
            assert save(coord_command, f"/dev/fd/{into}").exit_code == 0
        restore(coord_command, Path(f"/dev/fd/{out}"), tmp_path / "n1")
    assert started(tmp_path / "n1").key_count == 50
    assert os.listdir(tmp_path) == ["n1"]


def test_a_node_that_refuses_leaves_no_file(coord_command: Any, tmp_path: Path) -> None:
    refused = error_from(ErrorCode.TOO_MANY_REQUESTS)
    file = tmp_path / "backup.snap"
    result = coord_command("snapshot", "save", str(file), status=STATUS, snapshot_part=refused)
    assert result.exit_code == 4
    assert os.listdir(tmp_path) == []


def test_status_describes_the_snapshot_file(coord_command: Any, tmp_path: Path) -> None:
    file = tmp_path / "backup.snap"
    file.write_bytes(b"".join(parts()))
    size = file.stat().st_size
    simple = coord_command("snapshot", "status", str(file)).stdout
    digest, revision, keys, size_bytes = simple.strip().split(", ")
    assert (revision, keys, size_bytes) == ("51", "50", str(size))
    found = json.loads(coord_command("snapshot", "status", str(file), "-w", "json").stdout)
    assert found == {
        "hash": digest,
        "revision": 51,
        "compactRevision": 0,
        "totalKey": 50,
        "totalLease": 0,
        "totalSize": size,
    }
    assert digest in coord_command("snapshot", "status", str(file), "-w", "table").stdout


def restore(coord_command: Any, file: Path, folder: Path, *more: str) -> Any:
    args = ["--name", "n1", "--data-dir", str(folder), "--initial-cluster", MEMBERS]
    return coord_command("snapshot", "restore", str(file), *args, *more)


def test_a_member_that_speaks_tls_is_restored_without_its_certificate(
    coord_command: Any, tmp_path: Path
) -> None:
    file, folder = tmp_path / "backup.snap", tmp_path / "n1"
    file.write_bytes(b"".join(parts()))
    secured = MEMBERS.replace("tcp://", "tls://")
    result = restore(coord_command, file, folder, "--initial-cluster", secured)
    assert result.exit_code == 0, result.stderr
    assert folder.is_dir()


def test_restore_makes_a_folder_whose_log_begins_with_the_snapshot(
    coord_command: Any, tmp_path: Path
) -> None:
    file, folder = tmp_path / "backup.snap", tmp_path / "new" / "n1"
    file.write_bytes(b"".join(parts()))
    result = restore(coord_command, file, folder, "--cluster-token", "t")
    lowest = int(result.stdout.split()[4])
    assert result.stdout == f"n1 starts at revision {lowest} or above in {folder}\n"
    disk = RealDisk(str(folder))
    drawn = read_origin(disk)
    assert drawn is not None
    assert (drawn.name, drawn.token, drawn.cluster) == ("n1", "t", 0)
    assert drawn.lineage == cluster_id({"n1": "", "n2": ""}, "t"), "clients of 0.1.0 go on"
    members = (Member(drawn.node, "n1", "a"), Member(5, "n2", "b"))
    origin = replace(drawn, cluster=7, is_founder=True, members=members)
    begin_log(disk, origin)
    wal = Wal.open(disk, identity_of(origin))
    try:
        found = wal.recovered
        assert found.snapshot is not None
        assert (found.hard_state.term, found.entries) == (1, ())
        assert found.snapshot.index >= 3
        assert found.snapshot.membership.voters == tuple(sorted((drawn.node, 5)))
        assert found.snapshot.membership.directory == members
        assert wal.log.mark is not None
        loader = SnapshotLoader()
        for chunk in open_chunks(wal.disk, wal.log.mark):
            loader.feed(chunk)
        store = loader.finish()
        assert store.revision >= lowest >= 51 + REVISION_BUMP
        assert store.key_count == 50
    finally:
        wal.close()
    assert os.listdir(folder.parent) == ["n1"]


def started(folder: Path, cluster: int = 7) -> Store:
    """Return the store with which a restored member begins."""
    disk = RealDisk(str(folder))
    drawn = take_folder(disk, "n1", "coord", None, {})
    origin = replace(drawn, cluster=cluster, members=(Member(drawn.node, "n1", "a"),))
    begin_log(disk, origin)
    with closing(Wal.open(disk, identity_of(origin))) as wal:
        assert wal.log.mark is not None
        loader = SnapshotLoader()
        for chunk in open_chunks(disk, wal.log.mark):
            loader.feed(chunk)
        return loader.finish()


def test_no_order_of_restores_repeats_a_revision_or_a_lease(
    coord_command: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "coord.cli.backups.snapshot.unix_ms", count(1_800_000_000_000, 1_000).__next__
    )
    backups, reached, leases = [b"".join(parts())], 51, set()
    for number, source in enumerate([0, 0, 2, 1, 0]):
        (tmp_path / "backup").write_bytes(backups[source])
        result = restore(coord_command, tmp_path / "backup", tmp_path / str(number))
        assert (result.exit_code, "warning" in result.stderr) == (0, False)
        store = started(tmp_path / str(number), cluster=1_000 * (number + 1))
        assert reached < store.compact_revision < 2**53, "every watch is told"
        frame = WriteFrame(1, 0, 0, (LeaseGrant(ttl_ms=1_000), Put(b"a", b"")))
        leases.add(store.apply(store.applied_index + 1, Batch(0, (frame,))).replies[0][0])
        reached = store.revision
        backups.append(b"".join(store.snapshot()))
    assert len(leases) == 5


def test_an_empty_snapshot_starts_a_store_above_one_of_0_12_0(
    coord_command: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coord.cli.backups.snapshot.unix_ms", lambda: 1_800_000_000_000)
    assert coord_command("snapshot", "empty", str(tmp_path / "empty")).exit_code == 0
    assert "already exists" in coord_command("snapshot", "empty", str(tmp_path / "empty")).stderr
    assert restore(coord_command, tmp_path / "empty", tmp_path / "n1").exit_code == 0
    assert started(tmp_path / "n1").revision == 1_800_000_000_000_000


def test_a_clock_behind_the_backup_is_not_trusted(
    coord_command: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coord.cli.backups.snapshot.unix_ms", lambda: 0)
    save(coord_command, tmp_path / "backup")
    assert "clock is behind" in restore(coord_command, tmp_path / "backup", tmp_path / "n1").stderr
    assert started(tmp_path / "n1").revision == 1_000_000_051


def test_a_volume_is_restored_in_place_also_after_a_crash(
    coord_command: Any, tmp_path: Path
) -> None:
    volume = tmp_path / "volume"
    (volume / "lost+found").mkdir(parents=True)
    (volume / "seed").write_bytes(b"half")
    inode = volume.stat().st_ino
    with closing(RealDisk(str(volume))) as disk, pytest.raises(Misuse, match="did not finish"):
        take_folder(disk, "n1", "coord", None, {})
    save(coord_command, tmp_path / "backup")
    restore(coord_command, tmp_path / "backup", volume)
    assert (started(volume).key_count, volume.stat().st_ino) == (50, inode)


def test_restore_never_touches_a_folder_in_use(coord_command: Any, tmp_path: Path) -> None:
    file, folder = tmp_path / "backup.snap", tmp_path / "n1"
    file.write_bytes(b"".join(parts()))
    folder.mkdir()
    (folder / "precious").write_text("data")
    result = restore(coord_command, file, folder)
    assert result.exit_code == 2
    assert "is not empty" in result.stderr
    assert os.listdir(folder) == ["precious"]


def test_restore_of_a_damaged_file_makes_nothing(coord_command: Any, tmp_path: Path) -> None:
    file, folder = tmp_path / "backup.snap", tmp_path / "n1"
    whole = bytearray(b"".join(parts()))
    whole[len(whole) // 2] ^= 1
    file.write_bytes(whole)
    result = restore(coord_command, file, folder)
    assert result.exit_code == 1
    assert "damaged snapshot" in result.stderr
    assert os.listdir(tmp_path) == ["backup.snap"]


@pytest.mark.parametrize(
    ("args", "said"),
    [
        (["save"], "Missing argument 'FILE'"),
        (["save", "{folder}"], "is a directory"),
        (["status", "{folder}/none"], "does not exist"),
        (["restore", "{file}"], "Missing option"),
        (["restore", "{folder}/none"], "does not exist"),
        (
            [*RESTORE, "n9", "--data-dir", "{folder}/n9", "--initial-cluster", MEMBERS],
            "'n9' is not in the initial cluster",
        ),
        (
            [*RESTORE, "n1", "--data-dir", "{folder}/n1", "--initial-cluster", "n1"],
            "is not name=tcp://host:port",
        ),
    ],
)
def test_bad_input_is_a_one_line_usage_error(
    coord_command: Any, tmp_path: Path, args: list[str], said: str
) -> None:
    file = tmp_path / "file"
    file.write_bytes(b"".join(parts()))
    filled = [arg.format(file=file, folder=tmp_path) for arg in args]
    result = coord_command("snapshot", *filled)
    assert result.exit_code == 2
    assert said in result.stderr
    assert result.stderr.count("\n") == 1
    assert os.listdir(tmp_path) == ["file"]


def test_a_file_that_is_no_snapshot_is_damaged(coord_command: Any, tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("hello, this is something else")
    result = coord_command("snapshot", "status", str(file))
    assert result.exit_code == 1
    assert "it has no snapshot header" in result.stderr


def test_a_snapshot_of_etcd_is_recognized(coord_command: Any, tmp_path: Path) -> None:
    file, folder = tmp_path / "etcd.db", tmp_path / "n1"
    start = bytes.fromhex("00000000 00000000 04000000 00000000 edda0ced 02000000 00100000")
    file.write_bytes(start.ljust(4096, b"\0"))
    result = restore(coord_command, file, folder)
    assert result.exit_code == 2
    assert "is a snapshot of etcd" in result.stderr
    assert "make-mirror" in result.stderr
    assert not folder.exists()


@pytest.mark.parametrize(
    ("options", "when"), [(("--no-hold",), "immediately"), ((), "after `coord backup release`")]
)
def test_a_restore_says_what_runs_again_and_what_is_valid_again(
    coord_command: Any, tmp_path: Path, options: tuple[str, ...], when: str
) -> None:
    (file := tmp_path / "backup.snap").write_bytes(b"".join(parts()))
    told = restore(coord_command, file, tmp_path / "n1", *options).stderr
    assert f"since this backup run again {when}" in told
    assert "get a new ID and `flow.key`" in told
    assert "revoked or changed after the backup are valid again" in told
