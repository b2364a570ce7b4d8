"""A copy out of a snapshot keeps jobs and the order of revisions consistent."""

from typing import Any
from unittest.mock import Mock, patch

import pytest

from coord.backup.prefix_copy import copy_prefix
from coord.client import ops
from coord.errors import ErrorCode, NotDone, Unavailable, error_from
from coord.protocol.requests import Claim, LeaseGrant, LeaseRevoke, LeaseTimeToLive
from coord.testing.local import LocalCluster, in_loop
from coord.workers.jobs.fleet.data_epoch import read_data_epoch
from coord.workers.jobs.job import Job, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.jobs.store import JobStore


class Cluster(LocalCluster):
    """A store with the blocking calls that a copy makes."""

    def get(self, key, **options):
        return self.store.read(ops.get(key, **options))

    def txn(self, compare=(), success=()):
        return self.write(ops.txn(compare, success))

    def revoke(self, lease):
        return self.write(LeaseRevoke(lease))

    def time_to_live(self, lease):
        return self.store.read(LeaseTimeToLive(lease))

    def values(self):
        return {kv.key: kv.value for kv in self.get(b"", prefix=True).kvs}

    def copy(self: Any, snapshot, prefix=b"coord/", rewind=False, **options):
        options = {"overwrite": False, "dry_run": False, "is_same_cluster": True} | options
        return copy_prefix(snapshot, self, prefix, rewind=rewind, **options)


async def one_of_two_cancelled():
    cluster = Cluster()
    jobs = JobStore(cluster.client())
    first, _ = [await jobs.enqueue("mail", Job("f", limits=("provider",))) for _ in range(2)]
    snapshot, before = list(cluster.store.snapshot()), cluster.values()
    await jobs.cancel(first)
    return cluster, snapshot, before


@in_loop
async def test_a_rewind_leaves_no_trace_of_a_cancel_and_touches_nothing_else():
    cluster, snapshot, before = await one_of_two_cancelled()
    cluster.write(ops.put("other", "kept"))
    copied = cluster.copy(snapshot, rewind=True)
    assert cluster.values() == before | {b"other": b"kept"}
    assert copied.written == copied.existing == len(before) // 2


@in_loop
async def test_a_copy_that_fills_the_cluster_says_what_it_leaves_behind():
    cluster, snapshot, before = await one_of_two_cancelled()
    with (
        patch("coord.backup.prefix_copy._write", side_effect=error_from(ErrorCode.NO_SPACE)),
        pytest.raises(Unavailable, match=r"space exceeded.*incomplete.*no worker runs.*'coord/'"),
    ):
        cluster.copy(snapshot, rewind=True)
    cluster.copy(snapshot, rewind=True)
    assert cluster.values() == before


@pytest.mark.parametrize(
    ("prefix", "rewind", "cause"),
    [
        (b"coord/", False, "two states"),
        (b"coord/queue/mail/", True, "outside their queue"),
        (b"", True, "stop all workers"),
        (b"coord/limit/", False, "stop all workers"),
    ],
)
@in_loop
async def test_a_copy_that_would_mix_two_times_is_refused(prefix, rewind, cause):
    cluster, snapshot, _ = await one_of_two_cancelled()
    cluster.write(ops.put("coord/worker/w1"))
    revision = cluster.store.revision
    with pytest.raises(NotDone, match=cause):
        cluster.copy(snapshot, prefix, rewind)
    assert cluster.store.revision == revision


@in_loop
async def test_a_deleted_queue_returns_without_the_jobs_that_have_ended():
    cluster, snapshot, _ = await one_of_two_cancelled()
    before, parked = cluster.values(), b"coord/queue/mail/parked/"
    cluster.write(ops.delete(parked, prefix=True))
    copied = cluster.copy(snapshot, parked)
    assert (copied.written, copied.moved, cluster.values()) == (1, 1, before)


@in_loop
async def test_a_killed_copy_leaves_the_space_held_until_it_is_repeated(monkeypatch):
    cluster, snapshot, before = await one_of_two_cancelled()
    cluster.write(ops.delete(b"coord/", prefix=True))
    with monkeypatch.context() as patched:
        patched.setattr("coord.backup.prefix_copy._write", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            cluster.copy(snapshot)
    assert list(cluster.values()) == [b"coord/hold/copy/coord/"]
    cluster.copy(snapshot, rewind=True)
    assert cluster.values() == before


@in_loop
async def test_a_running_job_returns_with_its_attempt_counted():
    cluster = Cluster()
    job = await JobStore(cluster.client()).enqueue("mail", Job("f", attempts_max=1))
    keys = Places().queue("mail")
    cluster.write(LeaseGrant(60_000, 1))
    cluster.write(Claim(keys.ready, keys.held_by("w"), 1))
    snapshot = list(cluster.store.snapshot())
    cluster.write(ops.delete(b"coord/", prefix=True))
    cluster.copy(snapshot, rewind=True)
    found = decode_job(cluster.values()[keys.ready + job.item.encode()])
    assert found is not None
    assert (found.tries, found.lost) == (1, 1)


@pytest.mark.parametrize(("deleted", "rewind"), [("abcd", False), ("abc", True)])
def test_revisions_keep_their_order_and_equality(deleted, rewind):
    cluster = Cluster()
    for keys in ("c", "ad", "b"):
        cluster.txn(success=[ops.put(key) for key in keys])
    snapshot = list(cluster.store.snapshot())
    cluster.txn(success=[ops.delete(key) for key in deleted])
    cluster.copy(snapshot, b"", rewind)
    a, b, c, d = (kv.mod_revision for kv in cluster.get(b"", prefix=True).kvs)
    assert c < a == d < b


@in_loop
async def test_a_rewind_invalidates_data_versions():
    cluster, _, _ = await one_of_two_cancelled()
    epoch = await read_data_epoch(cluster.client(), Places())
    cluster.copy(list(cluster.store.snapshot()), rewind=True)
    assert await read_data_epoch(cluster.client(), Places()) != epoch


@pytest.mark.parametrize("dry_run", [False, True])
@in_loop
async def test_a_copy_without_a_hold_cannot_revive_a_deleted_data_version(dry_run):
    cluster, _, _ = await one_of_two_cancelled()
    epoch = await read_data_epoch(cluster.client(), Places())
    version_key = PartitionKeys.of(Places(), "uploads").version("2026-03-01/north")
    cluster.write(ops.put(version_key))
    snapshot = list(cluster.store.snapshot())
    cluster.write(ops.delete(version_key))  # as after an attempt that wrote data and failed
    cluster.copy(snapshot, holds_spaces=False, dry_run=dry_run)
    assert (await read_data_epoch(cluster.client(), Places()) == epoch) == dry_run
