"""A backup on the disk of a member leaves the member its reserve, and stays restorable."""

import json
import random
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from coord.backup import shared_disk
from coord.backup.archive import Archive
from coord.backup.catalog import Kind
from coord.doctor.renewal_findings import backup_findings
from coord.errors import Unavailable
from coord.process.disk_identity import disk_id
from coord.protocol.backup_position import BackupPosition, Site
from coord.protocol.requests import MachineStatus
from tests.coord.backup.one_node import Cluster, faults, objects

RESERVE_BYTES = 400_000


class Server:
    def __init__(self, folder):
        self.folder = folder
        self.capacity_bytes = 4.5 * RESERVE_BYTES
        self.disk = disk_id(folder)
        self.archive = Archive(str(folder))
        self.archive.set_up()
        self.cluster = Cluster(disk_reserve_bytes=RESERVE_BYTES, history_bytes=30_000)
        self.cluster.lone.node.parts.host_stats.machine = lambda: MachineStatus(disk_id=self.disk)
        self.follower = self.cluster.follower(self.archive)
        self.random = random.Random(1)

    @property
    def free(self):
        return self.capacity_bytes - sum(file.stat().st_size for file in self.folder.iterdir())

    def write(self, count=1):
        for _ in range(count):
            revision = self.cluster.put(b"upload", self.random.randbytes(20_000)).revision
            self.cluster.lone.pass_ms(1_000)
        self.follower.step()
        return revision

    def problems(self):
        self.cluster.lone.pass_ms(6_000)
        return [finding.problem for finding in backup_findings([self.cluster.status()])]


@pytest.fixture
def server(tmp_path, monkeypatch):
    server = Server(tmp_path)
    monkeypatch.setattr(shared_disk, "shutil", SimpleNamespace(disk_usage=lambda _: server))
    return server


def test_the_oldest_points_are_deleted_before_the_reserve_is_reached(server):
    for _ in range(30):
        revision = server.write(3)
        assert server.free > 2 * RESERVE_BYTES
        assert server.cluster.is_restored(server.archive, revision)
    assert faults(server.archive) == []
    assert "backup has a gap" not in server.cluster.events
    server.capacity_bytes *= 10
    server.cluster.follow(server.archive)  # a restart does not forget it
    assert server.problems() == ["shortened"]
    server.cluster.unix_ms += 700_000
    server.cluster.follow(server.archive, retention_ms=600_000)
    assert server.problems() == []


def test_the_last_complete_point_stays_when_others_fill_the_disk(server):
    server.capacity_bytes *= 10
    server.write()
    server.write(8)
    before = set(server.archive.names())
    server.capacity_bytes = RESERVE_BYTES // 2
    with pytest.raises(Unavailable, match="saving is paused"):
        server.write()
    assert set(server.archive.names()) == before
    server.capacity_bytes = 10 * RESERVE_BYTES
    assert server.cluster.is_restored(server.archive, server.write())
    assert faults(server.archive) == []


def test_a_paused_backup_replaces_its_logs_with_a_snapshot(server):
    server.capacity_bytes *= 10
    server.write()
    server.write(15)
    server.capacity_bytes -= server.free - RESERVE_BYTES
    assert server.cluster.is_restored(server.archive, server.write())
    assert server.free > 1.25 * RESERVE_BYTES
    assert faults(server.archive) == []


def test_a_backup_on_another_disk_keeps_all_points(server):
    server.disk = "another"
    server.write()
    first = objects(server.archive, Kind.SNAPSHOT)
    server.capacity_bytes = RESERVE_BYTES
    server.write(10)
    assert objects(server.archive, Kind.SNAPSHOT) == first
    assert server.problems() == []


def test_the_stored_forms_of_a_pruned_position_and_a_disk_id_stay_readable():
    golden = json.loads(
        (Path(__file__).parents[2] / "golden/backup-shared-disk-1.json").read_text()
    )
    position = BackupPosition(77, 5, 2000, 1000, Site("alpha", "n1"), pruned_unix_ms=1500)
    assert msgspec.convert(golden["position"], BackupPosition) == position
    machine = MachineStatus("/data/n1", disk_id="disk")
    assert msgspec.convert(golden["machine"], MachineStatus) == machine
