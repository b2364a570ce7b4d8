"""Faults of memory, time, bandwidth, restores and versions, which drawn seeds must find."""

import re

import pytest

from coord.store.loading.restore import SnapshotLoader
from coord.store.mvcc.keyspace import Keyspace
from coord.store.operations.compares import holds
from coord.store.selection import Selection
from simulation.cluster.campaign import run_seed
from tests.seeds import find_seed
from tests.tiers import sampled

_undo_run = Keyspace._undo_run
_add = Selection.add
_finish = SnapshotLoader.finish


def _undo_and_unpack(space, run):
    _undo_run(space, run)
    space.unpack(run.least, run.greatest + b"\0")


def _load_and_unpack(loader):
    store = _finish(loader)
    store._space.unpack(b"", None)
    return store


def _compare_without_pause(holds):
    def planted(space, compare):
        pause, space.meter.pause = space.meter.pause, lambda: None
        try:
            return holds(space, compare)
        finally:
            space.meter.pause = pause

    return planted


def _gather_all(selection, kvs):
    selection.__dict__.setdefault("gathered", []).append(kvs)
    _add(selection, kvs)


PLANTED = {
    "a read keeps all that it unpacks": (
        "ranges", "memory: .* unpacks", "store.selection.Selection.add", _gather_all,
    ),
    "a failed transaction unpacks what it deleted": (
        "ranges", "memory: .* unpacks", "store.mvcc.keyspace.Keyspace._undo_run", _undo_and_unpack,
    ),
    "a compare never pauses": (
        "ranges", "without a heartbeat", "store.operations.txn.holds",
        _compare_without_pause(holds),
    ),
    "a start unpacks all keys": (
        "ranges", "a start takes", "store.loading.restore.SnapshotLoader.finish", _load_and_unpack,
    ),
    "growth is never refused": (
        "backlog", "is killed", "node.clients.growth.GrowthFilter.allows", lambda *_: True,
    ),
    "a full disk refuses nothing": (
        "filling", "disk: ", "node.clients.growth.GrowthFilter.allows", lambda *_: True,
    ),
    "deletes call for no snapshot": (
        "filling", "do not return", "node.state.snapshotter.Snapshotter._frees_much",
        lambda *_: False,
    ),
    "a restore counts on from its file": (
        "restore", "revision went back", "store.snapshots.revision_clock.start_revision",
        lambda *_: 0,
    ),
    "a snapshot is removed while it is sent": (
        "transfer", "caught up", "wal.snapshot_files.SnapshotServer._is_pinned", lambda *_: False,
    ),
    "part files are not synced": (
        "disks", "has all its data|DamagedPart", "wal.part_files.NewPartFiles._sync",
        lambda _: None,
    ),
    "a read of the past ignores the archive": (
        "disks", "Range", "store.mvcc.archive.Archive.value_at", lambda *args: args[-1],
    ),
    "founders ignore later members": (
        "founders", "second cluster", "node.membership.bootstrap.Bootstrap._may_have_grown",
        lambda _: False,
    ),
}  # fmt: skip


def test_each_fault_replaces_code_that_exists(monkeypatch):
    """CI runs only a sample of the faults, and would miss that the code of another has moved."""
    for _, _, target, planted in PLANTED.values():
        monkeypatch.setattr(f"coord.{target}", planted, raising=True)


@pytest.mark.parametrize("fault", sampled(PLANTED))
def test_a_planted_fault_is_found_by_a_seed_that_passes_without_it(monkeypatch, fault):
    kind, message, target, planted = PLANTED[fault]
    with monkeypatch.context() as patches:
        patches.setattr(f"coord.{target}", planted)
        found = find_seed(range(40), lambda n: re.search(message, run_seed(n, kind=kind).failure))
    assert run_seed(found, kind=kind).failure == ""
