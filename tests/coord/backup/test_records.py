"""What a cluster and its doctor know of each backup, with a real node in virtual time."""

import errno
import json
import os
import shutil
import sys
from pathlib import Path
from unittest.mock import patch

import msgspec
import pytest

from coord.backup.archive import Archive
from coord.backup.catalog import Kind
from coord.backup.check import check_with_cluster, publish_check
from coord.backup.cluster_record import declare
from coord.backup.follower import Follower
from coord.backup.keeper import OperatorRequests
from coord.doctor.renewal_findings import backup_findings
from coord.protocol.backup_position import BackupDeclaration, BackupPosition, Site
from tests.coord.backup.one_node import DAY_MS, Cluster, objects

GOLDEN = Path(__file__).parents[2] / "golden/backup-positions-2.json"


class Host:
    """A machine whose own disk is at the path that all have, while it is entered."""

    def __init__(self, cluster, folder, name, member=""):
        self.cluster, self.place, self.disk = cluster, folder / "backup", folder / name
        self.member, self.name = member, patch("socket.gethostname", lambda: name)
        self.disk.mkdir(exist_ok=True)
        self.archive = Archive(str(self.place))

    def __enter__(self):
        self.disk.rename(self.place)
        self.name.start()
        return self

    def __exit__(self, *_):
        self.name.stop()
        self.place.rename(self.disk)

    def saves(self):
        with self:
            self.archive.set_up()
            Follower(
                self.cluster, self.archive, OperatorRequests(), self.cluster.report, self.member
            ).step()

    def checks(self):
        with self:
            _, faults, key = check_with_cluster(self.archive, self.cluster)
            publish_check(self.cluster, key, faults)
            return faults


@pytest.fixture
def cluster():
    return Cluster()


@pytest.fixture
def hosts(cluster, tmp_path):
    return [Host(cluster, tmp_path, name) for name in ("one", "two", "three")]


def status(cluster):
    cluster.lone.pass_ms(1100)
    return cluster.status()


def told(cluster):
    return [f"{each.text} {each.detail}" for each in backup_findings([status(cluster)])]


def test_checks_raise_no_false_alarm_and_a_stopped_backup_is_named(cluster, hosts):
    for _ in range(3):
        cluster.unix_ms += DAY_MS
        for host in hosts:
            host.saves()
        assert [host.checks() for host in hosts] == [[], [], []]  # others have saved later
    assert told(cluster) == []
    cluster.unix_ms += 600_000
    for host in hosts[::2]:
        host.saves()
    (stopped,) = told(cluster)
    assert f"{hosts[1].place} on two is 10" in stopped
    (key,) = next(each.keys for each in cluster.status().backups if each.host == "two")
    assert f"coord del '{key.decode()}'" in stopped


def test_a_sound_backup_does_not_hide_a_damaged_or_unchecked_one(cluster, hosts):
    one, two, _ = hosts
    for host in hosts:
        host.saves()
    cluster.unix_ms += 2 * DAY_MS
    for host in hosts:
        host.saves()
    for file in two.disk.glob("*.part"):
        file.write_bytes(b"")
    assert (bool(two.checks()), one.checks()) == (True, [])
    damaged, unchecked = sorted(told(cluster), reverse=True)
    assert "on two has failed" in damaged
    assert "on three has not been verified for 2" in unchecked


def test_a_declared_backup_is_watched_before_it_has_saved(cluster, hosts):
    one, two, _ = hosts
    two.saves()
    with one:
        declare(cluster, str(one.place))
    assert told(cluster) == []
    cluster.unix_ms += 600_000
    with one:
        declare(cluster, str(one.place))  # a restart does not renew its patience
    assert any("on one has saved nothing in 10" in each for each in told(cluster))
    for host in (one, two):
        host.saves()
    assert (told(cluster), len(cluster.status().backups)) == ([], 2)


def test_the_advice_for_a_failing_follower_leads_to_its_error(cluster, hosts):
    one = hosts[0]
    one.saves()
    cluster.unix_ms += 600_000
    (stopped,) = backup_findings([status(cluster)])
    assert "start `coord backup follow" in stopped.text
    with one:
        declare(cluster, str(one.place), failure="the bucket does not answer")
    (failing,) = backup_findings([status(cluster)])
    assert "start `coord backup follow" not in failing.text
    assert "cannot save; for the error, see `coord doctor --with-values`" in failing.text
    assert (failing.detail, failing.scope) == ("the bucket does not answer", stopped.scope)


def test_a_follower_without_its_package_names_the_extra_also_to_the_doctor(cluster):
    with patch.dict(sys.modules, {"fsspec.core": None}):
        result = cluster.command("backup", "follow", "s3://key:secret@shop/coord")
    assert (result.exit_code, "the extra `s3`" in result.stderr) == (2, True)
    (text,) = told(cluster)
    assert ("has saved nothing" in text, "the extra `s3`" in text) == (True, True)
    assert "secret" not in text


@pytest.mark.parametrize("number", [errno.EACCES, errno.ENOSPC, errno.EROFS])
def test_a_follower_waits_out_an_outage_but_ends_if_it_cannot_save(cluster, tmp_path, number):
    failures = [OSError(each, os.strerror(each)) for each in (errno.EIO, number)]
    with patch("os.scandir", side_effect=failures), patch("coord.cli.backups.backup._RETRY_MS", 0):
        result = cluster.command("backup", "follow", tmp_path / "backup", "--interval=0.001")
    assert (result.exit_code, os.strerror(number) in result.stderr) == (4, True)
    assert os.strerror(number) in told(cluster)[0]


@pytest.mark.parametrize("options", [(), ("--once",)])
@pytest.mark.parametrize("place", ["archive.Archive.set_up", "follower.Follower.step"])
@pytest.mark.parametrize(
    ("ending", "code", "said"),
    [
        (BrokenPipeError(errno.EPIPE, "Broken pipe"), 4, "Broken pipe"),
        (EOFError(), 4, "EOFError"),
        (KeyboardInterrupt(), 130, "stopped by Ctrl-C"),
        (SystemExit(143), 143, "stopped by TERM"),
    ],
)
def test_a_follower_says_why_it_ends(cluster, tmp_path, options, place, ending, code, said):
    with patch(f"coord.backup.{place}", side_effect=ending):
        result = cluster.command("backup", "follow", tmp_path / "backup", *options)
    assert (result.exit_code, said in result.stderr) == (code, True), result.stderr


def test_a_backup_takes_the_place_of_an_emptied_one_and_of_a_shared_record(cluster, hosts):
    one, two, _ = hosts
    two.saves()
    shared = b"coord-backup/" + os.fsencode(one.place)
    cluster.put(shared, b'{"cluster":77,"index":1,"unix_ms":1}')
    cluster.put(shared + b"#check", b'{"checked_unix_ms":1,"faults":1}')
    assert len(told(cluster)) == 2
    for _ in range(2):
        shutil.rmtree(one.disk)
        one.disk.mkdir()
        one.saves()
    assert sorted(each.host for each in status(cluster).backups) == ["one", "two"]
    assert told(cluster) == []


def test_a_backup_without_an_id_is_checked_by_its_shared_record(cluster, hosts):
    hosts[0].saves()
    next(hosts[0].disk.glob("*.id")).unlink()
    late = msgspec.json.encode({"cluster": 77, "index": 99, "unix_ms": cluster.unix_ms + 1000})
    cluster.put(b"coord-backup/" + os.fsencode(hosts[0].place), late)
    assert "its newest objects are missing" in hosts[0].checks()[0]


@pytest.mark.parametrize(("is_moved", "expected"), [(True, ["two"]), (False, ["one", "two"])])
def test_a_moved_folder_keeps_its_record_and_a_copy_gets_one(cluster, hosts, is_moved, expected):
    one, two, _ = hosts
    one.saves()
    shutil.copytree(one.disk, two.disk, dirs_exist_ok=True)
    if not is_moved:
        one.saves()
    two.saves()
    assert sorted(each.host for each in status(cluster).backups) == expected


def test_the_backup_of_a_server_counts_while_that_is_a_member(cluster, tmp_path):
    name = cluster.status().name
    for host, member in (("lost", name), ("new", name), ("removed", "n9")):
        Host(cluster, tmp_path, host, member).saves()
    (backup,) = status(cluster).backups
    assert backup.host == name
    assert next((tmp_path / "new").glob("*.id")).stem.encode() in backup.keys[0]


@pytest.mark.skipif(os.geteuid() != 0, reason="this machine does not run the tests as root")
def test_files_that_root_writes_belong_to_the_owner_of_the_folder(cluster, tmp_path):
    os.chown(tmp_path, 65534, 65533)
    assert cluster.command("backup", "follow", tmp_path, "--once").exit_code == 0
    assert objects(Archive(str(tmp_path)), Kind.SNAPSHOT)
    owners = {(file.stat().st_uid, file.stat().st_gid) for file in tmp_path.iterdir()}
    assert owners == {(65534, 65533)}


def test_the_records_are_stored_as_they_were(tmp_path):
    golden, site = json.loads(GOLDEN.read_text()), Site("alpha", "n1")
    values = {
        "position": BackupPosition(77, 5, 2000, 1000, site),
        "declaration": BackupDeclaration(1000, site, "no space"),
    }
    for name, value in values.items():
        assert msgspec.convert(golden[name], type(value)) == value
    (tmp_path / golden["id"]).touch()
    assert Archive(str(tmp_path)).listing().backup_id == "0123456789abcdef"
