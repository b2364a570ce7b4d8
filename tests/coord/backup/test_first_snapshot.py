"""The first snapshot of a backup, while the members' log moves on."""

import threading

import pytest

from coord.backup import follower, replay
from coord.backup.archive import Archive
from coord.errors import Unavailable
from coord.protocol import limits
from coord.protocol.requests import ReadLog, SnapshotNext
from coord.wal.spool import Spool
from tests.coord.backup.one_node import Cluster, faults
from tests.waiting import TIMEOUT_S


@pytest.fixture
def archive(tmp_path):
    made = Archive(str(tmp_path / "backup"))
    made.set_up()
    return made


@pytest.fixture
def spool(tmp_path):
    made = Spool(tmp_path / "spool", 1, pytest.fail)
    yield made
    made.close()


@pytest.fixture
def cluster(spool, monkeypatch):
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 2_000)
    monkeypatch.setattr(follower, "_PART_BYTES", 2_000)
    made = Cluster(log_bytes_in_memory=4_500)
    made.lone.node.backups.use(spool)
    for number in range(8):
        made.put(b"report/%d" % number, bytes([number]) * 1_000)
    return made


def during_uploads(archive, monkeypatch, action):
    write = archive.write

    def slow_write(name, content):
        if isinstance(content, bytes):
            action()
        write(name, content)

    monkeypatch.setattr(archive, "write", slow_write)


def await_spool(spool):
    spool._writer.submit(int).result()


def test_it_finishes_although_the_log_moves_on_and_counts_only_then(
    cluster, archive, spool, monkeypatch
):
    reported = []

    def write_batch():
        for _ in range(6):
            cluster.put(b"result", bytes(2_000))
        await_spool(spool)
        reported.append(cluster.status().backups)

    during_uploads(archive, monkeypatch, write_batch)
    end = cluster.follower(archive).step()
    assert len(reported) > 1
    assert set(reported) == {()}
    assert cluster.is_restored(archive, end.revision)
    assert faults(archive) == []


def test_members_stop_spooling_for_a_follower_that_has_died(
    cluster, archive, spool, tmp_path, monkeypatch
):
    def die():
        for _ in range(6):
            cluster.put(b"result", bytes(2_000))
        raise Unavailable("the follower ends")

    monkeypatch.setattr("coord.node.clients.backup_feed._READER_MS", 1_000)
    during_uploads(archive, monkeypatch, die)
    with pytest.raises(Unavailable):
        cluster.follower(archive).step()
    await_spool(spool)
    assert list((tmp_path / "spool").iterdir())
    cluster.lone.pass_ms(2_500)
    await_spool(spool)
    assert not list((tmp_path / "spool").iterdir())


def test_it_continues_after_uploads_that_take_longer_than_members_wait(
    cluster, archive, spool, monkeypatch
):
    monkeypatch.setattr("coord.client.snapshot_parts._KEEP_ALIVE_S", 0.001)
    monkeypatch.setattr(limits, "SNAPSHOT_FETCH_IDLE_MS", 2_000)
    monkeypatch.setattr("coord.node.clients.backup_feed._READER_MS", 2_000)
    ask, node_is_free, asked = cluster.lone.ask, threading.Condition(), set()

    def ask_in_turn(frame):
        with node_is_free:
            asked.update(map(type, getattr(frame, "ops", ())))
            node_is_free.notify()
            return ask(frame)

    def slow_upload():
        with node_is_free:
            for _ in range(4):
                asked.clear()
                assert node_is_free.wait_for(lambda: {SnapshotNext, ReadLog} <= asked, TIMEOUT_S)
                cluster.put(b"result", bytes(2_000))
                cluster.lone.pass_ms(1_100)
                await_spool(spool)

    monkeypatch.setattr(cluster.lone, "ask", ask_in_turn)
    during_uploads(archive, monkeypatch, slow_upload)
    end = cluster.follower(archive).step()
    assert cluster.events == ["snapshot started", "snapshot saved"]
    assert cluster.is_restored(archive, end.revision)
    assert faults(archive) == []


def test_it_is_finished_although_the_members_have_dropped_the_next_entries(
    cluster, archive, monkeypatch
):
    monkeypatch.setattr(cluster.lone.node.backups, "_spool", None)
    revision = cluster.store.revision

    def write_batch():
        for _ in range(6):
            cluster.put(b"result", bytes(2_000))

    following = cluster.follower(archive)
    with monkeypatch.context() as slow:
        during_uploads(archive, slow, write_batch)
        following.step()
    assert cluster.events == ["snapshot started", "backup has a gap", "snapshot saved"]
    assert replay.restore(archive).store.revision == revision
    assert cluster.is_restored(archive, following.step().revision)
