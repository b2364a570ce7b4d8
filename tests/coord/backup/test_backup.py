"""Continuous backups of a real node in virtual time."""

import contextlib
import json
import random
import time
from pathlib import Path
from unittest.mock import patch

import pytest

from coord.backup import follower, replay, scratch
from coord.backup.archive import Archive
from coord.backup.catalog import Kind, time_text
from coord.backup.entries import Entries
from coord.doctor.cluster_facts import ClusterFacts
from coord.doctor.cluster_findings import cluster_findings
from coord.doctor.members import Member
from coord.errors import Corruption, ErrorCode, Misuse, NotDone, Unavailable, error_from
from coord.protocol import limits
from coord.protocol import requests as op
from coord.protocol.model import KeyValue
from coord.wal.identity import IDENTITY_NAME
from coord.wal.spool import Spool
from simulation.cluster.harness import lone_node
from tests.coord.backup.one_node import DAY_MS, START_MS, Cluster, faults, objects

GOLDEN = Path(__file__).parents[2] / "golden/backup-1.json"
KEY = "ab" * 32


@pytest.fixture
def archive(tmp_path):
    made = Archive(str(tmp_path / "backup"))
    made.set_up()
    return made


@pytest.fixture
def cluster(archive):
    """A cluster whose backup has a snapshot and three objects of entries."""
    made = Cluster()
    following = made.follower(archive)
    for number in range(4):
        made.put(b"key/%d" % number, b"secret")
        following.step()
    return made


def test_every_revision_is_restored_although_writes_of_two_followers_fail(archive, monkeypatch):
    monkeypatch.setattr(follower, "_SNAPSHOT_LOG_BYTES", 0)
    monkeypatch.setattr(follower, "_PART_BYTES", 500)
    monkeypatch.setattr(limits, "LOG_READ_BYTES", 200)
    cluster, luck, write = Cluster(), random.Random(1), archive.write
    followers = [cluster.follower(archive), cluster.follower(archive)]
    followers[0].step()

    def unreliable(name, content):
        if (drawn := luck.random()) > 0.07:
            write(name, content)
        if drawn < 0.14:
            raise Unavailable("stored or not")

    archive.write = unreliable
    for number in range(1, 31):
        one, other = 2 * number, 2 * number + 1  # they expire in one entry
        cluster.write(
            *(op.LeaseGrant(100, lease) for lease in (one, other)),
            *(op.Put(b"ready/%d" % luck.randrange(9), luck.randbytes(9)) for _ in range(3)),
            op.Put(b"leased/%d" % number, lease=one),
            op.Claim(b"ready/", b"taken/", other),
            op.DeleteRange(b"ready/%d" % luck.randrange(9)),
        )
        cluster.lone.pass_ms(60)
        cluster.lone.clock.advance(limits.SNAPSHOT_FETCH_IDLE_MS)  # ends abandoned fetches
        with contextlib.suppress(Unavailable):
            luck.choice(followers).step()
    archive.write = write
    last = followers[0].step().revision
    assert last > 200
    assert len(objects(archive, Kind.SNAPSHOT)) > 2
    assert faults(archive) == []
    assert all(cluster.is_restored(archive, revision) for revision in range(1, last + 1))


def delete_during_an_outage(cluster, archive):
    """Return the time of a delete of all keys, the position included, that has left the log."""
    cluster.follower(archive).step()
    cluster.lone.pass_ms(1100)
    cluster.put(b"key", b"old")
    cluster.put(b"key", b"last")
    cluster.write(op.DeleteRange(b"\0", b"\0"))
    deleted_ms = cluster.unix_ms
    for _ in range(5):
        cluster.put(b"filler", bytes(3000))
    cluster.lone.node.backups.close()
    return deleted_ms


def test_a_delete_is_undone_to_the_millisecond_although_the_follower_was_down(archive, tmp_path):
    cluster = Cluster(log_bytes_in_memory=4500)
    use, folder = cluster.lone.node.backups.use, tmp_path / "spool"
    use(Spool(folder, 1, pytest.fail))
    deleted_ms = delete_during_an_outage(cluster, archive)
    use(spool := Spool(folder, 1, pytest.fail))
    for _ in range(3):
        cluster.follower(archive).step()
    found = [
        replay.restore(archive, until_unix_ms=deleted_ms - before_ms).store.current(b"key")
        for before_ms in (1001, 1000, 1, 0)
    ]
    assert [kv and kv.value for kv in found] == [b"old", b"last", b"last", None]
    cluster.lone.pass_ms(1100)
    spool.close()
    assert list(folder.iterdir()) == []


@pytest.mark.parametrize("fault", ["full", "damaged"])
def test_entries_that_no_member_has_are_a_named_gap(archive, tmp_path, fault):
    cluster, errors = Cluster(log_bytes_in_memory=1500), list[str]()
    use, folder = cluster.lone.node.backups.use, tmp_path / "spool"
    use(Spool(folder, 1, errors.append, 0 if fault == "full" else limits.MIB))
    deleted_ms = delete_during_an_outage(cluster, archive)
    for file in folder.glob("*"):
        file.write_bytes(file.read_bytes().replace(b"last", b"lost"))
    use(Spool(folder, 1, errors.append))
    assert cluster.is_restored(archive, cluster.follower(archive).step().revision)
    assert f"is {fault}" in errors[0]
    (gap,) = faults(archive)
    with pytest.raises(NotDone, match=gap):
        replay.restore(archive, until_unix_ms=deleted_ms - 1)


def test_entries_whose_spooling_was_interrupted_do_not_count_after_a_restart(tmp_path, monkeypatch):
    def fail(_):
        raise OSError("power lost")

    monkeypatch.setattr("coord.wal.spool.sync_data", fail)
    spool = Spool(tmp_path, 1, lambda why: None)
    spool.add(Cluster().lone.node.core.entries(1, 1, limits.MIB))
    spool.close()
    assert (spool.last_index, Spool(tmp_path, 1, pytest.fail).last_index) == (1, 0)
    assert list(tmp_path.iterdir()) == []


def test_a_missing_object_is_refused_and_fetched_again(cluster, archive):
    before, lost, after = objects(archive, Kind.LOG)
    archive.delete([lost])
    with pytest.raises(Corruption, match=f"missing between {before} and {after}"):
        replay.restore(archive)
    assert cluster.is_restored(archive, before.revision)
    cluster.follower(archive).step()
    assert faults(archive) == []


@pytest.mark.parametrize("kind", Kind)
@pytest.mark.parametrize("damage", [lambda data: b"", lambda data: data[:12] + b"?" + data[13:]])
def test_a_damaged_object_is_refused_by_name(cluster, archive, kind, damage):
    file = Path(archive.place, str(objects(archive, kind)[-1]))
    file.write_bytes(damage(file.read_bytes()))
    with pytest.raises(Corruption, match=f"{file.name} is damaged"):
        replay.restore(archive)
    result = cluster.command("backup", "verify", archive.place, "-w", "json")
    assert (result.exit_code, json.loads(result.stdout)["faults"]) == (1, [f"{file} is damaged"])


def test_the_refusal_for_a_cut_log_names_a_revision_that_can_be_restored(cluster, archive):
    *_, before, cut = objects(archive, Kind.LOG)
    Path(archive.place, str(cut)).write_bytes(b"")
    with pytest.raises(Corruption, match=f"--revision {before.revision} restores"):
        replay.restore(archive)
    assert cluster.is_restored(archive, before.revision)


def test_verify_compares_the_entries_with_the_next_snapshot(cluster, archive):
    cluster.unix_ms += DAY_MS
    cluster.follower(archive).step()
    name = objects(archive, Kind.LOG)[1]
    (payload,) = archive.read_entries(name).payloads
    archive.write(name, Entries(1, (payload.replace(b"secret", b"public"),)))
    with pytest.raises(Corruption, match="belongs to a different history"):
        replay.restore(archive, revision=objects(archive, Kind.LOG)[2].revision)
    for name in objects(archive, Kind.LOG):  # as 0.4.0 wrote them, without links
        archive.write(name, Entries(1, archive.read_entries(name).payloads))
    (fault,) = faults(archive)
    assert "differs from the result" in fault


@pytest.mark.parametrize(
    "point", [{"revision": 1}, {"revision": 99}, {"until_unix_ms": START_MS + DAY_MS}]
)
def test_a_point_outside_is_refused(cluster, archive, point):
    with pytest.raises(NotDone, match="revisions 2 to 6"):
        replay.restore(archive, **point)


def test_the_time_of_an_entry_is_never_guessed(cluster, archive):
    now_ms, cluster.unix_ms = cluster.unix_ms, 0  # as a leader of 0.3.0
    cluster.lone.write(op.DeleteRange(b"key/0"))
    cluster.unix_ms = now_ms + 2000
    cluster.follower(archive).step()
    with pytest.raises(NotDone, match="without timestamps"):
        replay.restore(archive, until_unix_ms=now_ms + 1000)


def test_retention_keeps_the_whole_period_and_other_files(cluster, archive):
    notes = Path(archive.place, "notes.snap")
    notes.touch()
    following = cluster.follower(archive, 2 * DAY_MS)
    for _ in range(12):
        cluster.unix_ms += DAY_MS // 2
        following.step()
        following.tidy()
    (span,) = replay.list_spans(archive)
    assert 2 * DAY_MS <= cluster.unix_ms - span.start.unix_ms <= 3.1 * DAY_MS
    assert min(name.unix_ms for name in archive.names()) == span.start.unix_ms
    assert (faults(archive), notes.exists()) == ([], True)


def test_another_cluster_or_one_that_was_set_back_is_refused(cluster, archive):
    before = set(archive.names())
    with pytest.raises(Misuse, match="is the backup of cluster"):
        Cluster(lineage=99).follower(archive).step()
    with pytest.raises(Misuse, match="rolled back"):
        Cluster().follower(archive).step()
    assert set(archive.names()) == before


def restored_copy(monkeypatch, unix_ms):
    lineage = lone_node.CLUSTER
    with monkeypatch.context() as patched:
        patched.setattr(lone_node, "CLUSTER", lineage + 1)
        copy = Cluster(lineage=lineage)
    copy.unix_ms = unix_ms
    return copy


def test_a_restored_cluster_is_never_mistaken_for_the_old_one(cluster, archive, monkeypatch):
    copy = restored_copy(monkeypatch, START_MS + 3000)
    with pytest.raises(Misuse, match="--take-over"):
        copy.follower(archive).step()
    copy.follower(archive, takes_over=True).step()
    with pytest.raises(Misuse, match="several clusters"):
        replay.restore(archive, until_unix_ms=START_MS + 3000)
    copy.unix_ms += 60_000
    copy.follower(archive).step()
    assert (replay.restore(archive).cluster, archive.listing().writer.parent) == (78, 77)
    archive.delete([name for name in objects(archive, Kind.SNAPSHOT) if name.cluster == 78])
    with pytest.raises(Corruption, match="which writes this backup, is missing"):
        replay.restore(archive)


def test_a_second_writer_is_reported_until_one_takes_over(cluster, archive, monkeypatch):
    once = ("backup", "follow", archive.place, "--once")
    drill = restored_copy(monkeypatch, cluster.unix_ms + 1000)
    assert drill.command(*once).exit_code == 0
    cluster.unix_ms += 60_000
    cluster.put(b"order", b"paid")
    assert "has a second writer" in cluster.command(*once).stderr
    assert cluster.command("backup", "verify", archive.place).exit_code == 1
    with pytest.raises(Misuse, match="--cluster"):
        replay.restore(archive)
    assert replay.restore(archive, cluster=77).store.current(b"order")
    assert cluster.command(*once, "--take-over").exit_code == 0
    assert (faults(archive), replay.restore(archive).cluster) == ([], 77)


def test_a_folder_that_was_set_back_is_refused_although_its_log_is_longer(cluster, archive):
    other = Cluster()
    for _ in range(20):
        other.put(b"other")
    with pytest.raises(Misuse, match="rolled back"):
        other.follower(archive).step()


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize("kind", Kind)
def test_saved_means_restorable_and_a_loss_is_reported_until_it_is_accepted(
    cluster, archive, kind, is_deleted
):
    file = Path(archive.place, str(objects(archive, kind)[0]))
    file.unlink() if is_deleted else file.write_bytes(b"")
    cluster.put(b"key/last")
    once, verify = (
        ("backup", "follow", archive.place, "--once"),
        ("backup", "verify", archive.place),
    )
    assert cluster.command(*once).exit_code == 0
    assert replay.restore(archive).store.current(b"key/last")
    is_fetched_again = is_deleted and kind is Kind.LOG
    assert ("--accept-loss" in cluster.command(*verify).stderr) != is_fetched_again
    assert cluster.command(*once, "--accept-loss").exit_code == 0
    assert cluster.command(*verify).exit_code == 0


def test_a_published_check_finds_a_missing_end_and_reaches_the_metrics(cluster, archive):
    def checked_faults():
        code = cluster.command("backup", "verify", archive.place, "--publish").exit_code
        cluster.lone.pass_ms(1100)
        return code, [each.faults for each in cluster.lone.node.parts.host_stats.backups]

    cluster.follower(archive).step()
    assert checked_faults() == (0, [0])
    archive.delete(objects(archive, Kind.LOG)[-2:])
    assert checked_faults() == (1, [1])
    cluster.follower(archive).step()
    assert checked_faults() == (0, [0])


def test_a_full_cluster_does_not_hide_the_verdict_of_a_check(cluster, archive):
    verify = ("backup", "verify", archive.place, "--publish")
    cluster.follower(archive).step()
    with patch.object(cluster, "put", side_effect=error_from(ErrorCode.NO_SPACE)):
        sound = cluster.command(*verify)
        archive.delete(objects(archive, Kind.LOG)[-2:])
        damaged = cluster.command(*verify)
    assert (sound.exit_code, "verified: no gap" in sound.stdout) == (4, True)
    assert (damaged.exit_code, "cannot be restored" in damaged.stderr) == (1, True)
    assert "has not stored the result" in damaged.stderr


def test_a_copy_that_finds_nothing_missing_at_the_end_asks_for_a_point(cluster, archive):
    copy = ("backup", "copy", archive.place, "--prefix", "key/", "--dry-run")
    assert "choose a point before the loss" in cluster.command(*copy).stdout


@pytest.mark.parametrize("is_recorded", [True, False])
def test_only_an_explicit_option_shortens_the_retention(cluster, archive, is_recorded):
    for _ in range(3):
        cluster.follower(archive, 30 * DAY_MS).step()
        cluster.unix_ms += 9 * DAY_MS
    if not is_recorded:  # as after 0.4.0
        archive.delete_records(archive.listing().stored)
    before = objects(archive, Kind.SNAPSHOT)
    cluster.follow(archive)
    (span,) = replay.list_spans(archive)
    assert span.snapshots[:-1] == before
    assert ("retention is not recorded" in cluster.events) != is_recorded
    cluster.follow(archive, DAY_MS)
    assert "deleting expired objects" in cluster.events
    cluster.follow(archive, 60 * DAY_MS)
    assert (len(objects(archive, Kind.SNAPSHOT)), faults(archive)) == (2, [])


def test_a_replay_keeps_its_keys_on_disk(archive, monkeypatch):
    monkeypatch.setattr(scratch, "SPILL_BYTES", 100_000)
    monkeypatch.setattr(limits, "LOG_READ_BYTES", 50_000)
    cluster, luck = Cluster(), random.Random(1)
    for number in range(100):
        keys = luck.sample(range(2000), 10)
        cluster.txn([op.Put(b"%04d" % key, luck.randbytes(4000)) for key in keys])
        if number in (10, 99):
            cluster.follower(archive).step()
    store = replay.restore(archive).store
    assert store.footprint.memory_bytes * 4 < store.footprint.live_bytes
    assert cluster.is_restored(archive, store.revision)


def test_a_write_that_reads_the_history_of_the_snapshot_is_replayed(archive):
    cluster = Cluster()
    for _ in range(3):
        cluster.put(b"key")
    cluster.follower(archive).step()
    cluster.txn([op.Range(b"key", revision=2), op.Put(b"seen")])
    assert cluster.is_restored(archive, cluster.follower(archive).step().revision)


def test_copy_brings_back_what_is_missing(cluster, archive):
    cluster.write(
        *(op.LeaseGrant(60_000, lease) for lease in (1, 2)),
        op.Put(b"key/alive", lease=1),
        op.Put(b"key/ended", lease=2),
        *(op.Put(b"key/large/%d" % number, bytes(limits.VALUE_BYTES_MAX)) for number in range(2)),
        *(op.Put(b"key/ready/%03d" % number) for number in range(300)),
        op.Claim(b"key/ready/", b"key/taken/", 1),
        op.Put(b"other"),
    )
    copy = ("backup", "copy", archive.place, "--until", time_text(cluster.unix_ms), "-wjson")
    cluster.write(op.DeleteRange(b"key/", b"\0"), op.LeaseRevoke(2), op.Put(b"key/0", b"new"))
    assert cluster.command("backup", "follow", archive.place, "--once").exit_code == 0

    def counts(*options):
        found = json.loads(cluster.command(*copy, "--prefix=key/", *options).stdout)
        return found["written"], found["existing"], found["expired"]

    assert [counts("--dry-run"), counts(), counts()] == [(306, 1, 1), (306, 1, 1), (0, 307, 1)]
    get = cluster.store.current
    assert (get(b"key/0").value, get(b"key/alive").lease, get(b"key/ready/000").lease) == (
        b"new",
        1,
        0,
    )
    assert get(b"other") is get(b"key/taken/000") is None
    counts("--overwrite")
    assert get(b"key/0").value == b"secret"
    cluster.put(b"key/newer")
    for options, is_kept in ((["--dry-run"], True), ([], False)):
        counts("--rewind", *options)
        assert (get(b"key/newer") is not None) == is_kept
    assert "no key with this prefix" in cluster.command(*copy, "--prefix=kye/").stderr


def test_a_copy_says_how_many_jobs_and_locks_it_revives(cluster, archive):
    queue = b"coord/queue/mail/"
    cluster.write(
        op.LeaseGrant(60_000, 1),
        op.Put(b"coord/lock/1", lease=1),
        op.Put(queue + b"done/" + b"0" * 21, lease=1),
        *(op.Put(queue + b"ready/" + digit * 21) for digit in (b"1", b"2")),
    )
    copy = ("backup", "copy", archive.place, "--until", time_text(cluster.unix_ms), "--no-hold")
    cluster.write(op.DeleteRange(b"coord/", b"coord0"))
    assert cluster.command("backup", "follow", archive.place, "--once").exit_code == 0
    for options in (["--dry-run"], []):
        notes = cluster.command(*copy, "--prefix=coord/", *options).stderr
        assert "2 of these keys are unfinished jobs" in notes
        assert "1 of these keys have a lease" in notes
    assert "note" not in cluster.command(*copy, "--prefix=coord/").stderr


def test_a_copy_into_another_cluster_is_confirmed_and_uses_no_lease(cluster, archive, monkeypatch):
    cluster.write(op.LeaseGrant(60_000, 1), op.Put(b"key/leased", lease=1))
    cluster.follower(archive).step()
    monkeypatch.setattr(lone_node, "CLUSTER", lone_node.CLUSTER + 1)
    other, copy = Cluster(), ("backup", "copy", archive.place, "--prefix=")
    other.write(op.LeaseGrant(60_000, 1))
    assert (other.command(*copy).exit_code, other.store.key_count) == (2, 0)
    assert (other.command(*copy, "--other-cluster").exit_code, other.store.key_count) == (0, 4)


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("follow . --once", "data folder of a member"),
        ("follow backup --once --retention=30", "write 30d"),
        ("verify backup --until=9999-12-31T23:59-05:00", "too far"),
        ("verify backup --until=2026-01-01 --revision=2", "not both"),
        (f"verify backup --encryption-key-file={IDENTITY_NAME}", "must be 32 bytes"),
        ("copy backup --prefix=key/ --rewind", "needs --until"),
        ("status bakcup", "not a folder"),
    ],
)
def test_usage_errors_are_reported(cluster, tmp_path, monkeypatch, line, cause):
    monkeypatch.chdir(tmp_path)
    Path(IDENTITY_NAME).touch()
    result = cluster.command("backup", *line.split())
    assert result.exit_code == 2
    assert cause in result.stderr


@pytest.mark.parametrize(
    ("until", "printed"),
    [
        ("2023-11-14 23:13:22", "revision 3 (2023-11-14T23:13:22.000+01:00)"),
        ("9:05", "T09:05:00.000+0"),
        ("2023-10-29 02:30", "T02:30:00+02:00 or 2023-10-29T02:30:00+01:00"),
    ],
)
def test_times_are_read_and_printed_as_local(cluster, archive, request, until, printed):
    request.addfinalizer(time.tzset)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        result = cluster.command("backup", "verify", archive.place, "--until", until)
    assert printed in result.output


def test_a_restore_starts_above_the_whole_backup_if_the_clock_is_behind(
    cluster, archive, tmp_path, monkeypatch
):
    monkeypatch.setattr("coord.cli.backups.snapshot.unix_ms", lambda: 0)
    restore = ["snapshot", "restore", archive.place, "--revision=3", "--data-dir", tmp_path / "n1"]
    restore += ("--name=n1", "--initial-cluster=n1=tcp://127.0.0.1:7411")
    assert "starts at revision 1000000006 or above" in cluster.command(*restore).stdout


@pytest.mark.parametrize(
    "line",
    [
        "backup copy --prefix=key/",
        "snapshot restore --data-dir=n1 --name=n1 --initial-cluster=n1=tcp://127.0.0.1:7411",
    ],
)
def test_the_backup_is_listed_and_its_snapshot_read_once(cluster, archive, tmp_path, line):
    def spy(name):
        return patch.object(Archive, name, autospec=True, side_effect=getattr(Archive, name))

    with contextlib.chdir(tmp_path), spy("listing") as listing, spy("read_snapshot") as reading:
        assert cluster.command(*line.split(), archive.place).exit_code == 0
    assert (listing.call_count, reading.call_count) == (1, 1)


def test_clients_keep_their_cluster_id_only_with_the_same_token(cluster, archive):
    settings, point = cluster.lone.node.parts.settings, replay.restore(archive)
    assert point.lineage(settings.token) == settings.client_cluster != 0
    assert point.lineage("another") == 0


def test_the_status_of_a_restored_folder_does_not_call_it_empty(cluster, archive, tmp_path):
    member = (
        "--name=n1",
        f"--data-dir={tmp_path / 'n1'}",
        "--initial-cluster=n1=tcp://127.0.0.1:1",
    )
    assert cluster.command("snapshot", "restore", archive.place, *member).exit_code == 0
    assert "was restored" in cluster.command("snapshot", "status", tmp_path / "n1").stderr


def test_doctor_knows_the_age(cluster):
    def findings():
        members = [Member.of("tcp://h:1", cluster.status())]
        return [f.text for f in cluster_findings(members, ClusterFacts()) if f.about == "backup"]

    cluster.put(b"coord-backup/foreign", b"\xff")
    cluster.lone.pass_ms(1100)
    assert findings() == []
    cluster.unix_ms += 600_000
    assert "is 10" in findings()[0]


@pytest.mark.parametrize(
    "saved", [b"\xab" * 32, f"{KEY}\r\n".encode("utf-16"), f"{KEY}\n".encode()]
)
def test_an_encrypted_backup_needs_its_key(archive, tmp_path, saved):
    cluster, file = Cluster(), tmp_path / "key"
    file.write_bytes(saved)
    cluster.command("backup", "follow", archive.place, "--once", "--encryption-key-file", file)
    assert faults(Archive(archive.place, KEY)) == []
    for key, cause in ((None, "is encrypted"), ("cd" * 32, "another key")):
        with pytest.raises(Misuse, match=cause):
            cluster.follower(Archive(archive.place, key)).step()


@pytest.mark.parametrize(("form", "key"), [("plain", None), ("encrypted", KEY)])
def test_format_1_is_restored(tmp_path, form, key):
    for name, data in json.loads(GOLDEN.read_text())[form].items():
        (tmp_path / name).write_bytes(bytes.fromhex(data))
    archive = Archive(str(tmp_path), key)
    assert faults(archive) == []
    store = replay.restore(archive, until_unix_ms=START_MS + 3999).store
    assert store.current(b"key") == KeyValue(b"key", b"second", 2, 4, 2)
    assert replay.restore(archive).store.current(b"key") is None


def test_a_backup_with_records_and_links_is_read(tmp_path):
    for name, data in json.loads(GOLDEN.with_name("backup-1-records.json").read_text()).items():
        (tmp_path / name).write_bytes(bytes.fromhex(data))
    archive = Archive(str(tmp_path))
    listing = archive.listing()
    assert (listing.settings.retention_ms, listing.writer.cluster) == (30 * DAY_MS, 77)
    assert all(archive.read_entries(log).link for log in objects(archive, Kind.LOG))
    restored = replay.restore(archive).store.current(b"key")
    assert (faults(archive), restored and restored.value) == ([], b"second")


def test_a_spool_of_format_1_is_read_only_by_its_cluster(tmp_path):
    (tmp_path / "7-5-6").write_bytes(bytes.fromhex(json.loads(GOLDEN.read_text())["spool"]))
    assert [entry.payload for entry in Spool(tmp_path, 7, pytest.fail).read(6)] == [b"six"]
    assert Spool(tmp_path, 8, pytest.fail).read(6) == []
