"""Mistakes in the packing of keys, which the simulator must notice."""

from typing import Any

import pytest

from coord.store.mvcc.packer import PackingSettings
from coord.store.packed.table import PackedKeys
from simulation.cluster.faults import Crash, Fault, Swarm
from simulation.cluster.violation import Violation
from simulation.cluster.world import World

_FORGETFUL = Swarm(
    fault_ms=2_500.0, history_revisions=8, snapshot_log_bytes=6 * 1024, think_ms=8.0, packs=True
)
_CRASHES = tuple(Fault(700.0 + 400 * turn, Crash(turn % 3, 0, 100.0)) for turn in range(4))


def _run_worlds() -> None:
    for seed in range(10):
        World(seed, _FORGETFUL).run(_CRASHES)


def test_these_worlds_pack_and_pass_without_a_mistake() -> None:
    world = World(0, _FORGETFUL)
    world.run(_CRASHES)
    assert world.store_checks.packing["keys unpacked"] > 0


def test_a_write_that_leaves_its_key_packed_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(PackedKeys, "take", PackedKeys.get)
    with pytest.raises(Violation, match="store"):
        _run_worlds()


def test_a_lease_that_ends_without_its_packed_keys_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(PackedKeys, "count_leased", lambda *_: 0)
    with pytest.raises((Violation, KeyError)):
        _run_worlds()


def test_ranges_without_packed_keys_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(PackedKeys, "count_of", lambda *_: 0)
    with pytest.raises(Violation):
        _run_worlds()


def test_a_snapshot_that_forgets_packed_keys_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(PackedKeys, "of_pages", lambda _pages, _counts, cache: PackedKeys(cache))
    with pytest.raises(Violation, match="store"):
        _run_worlds()


def test_packing_keys_of_the_history_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    test = PackingSettings.test

    def hasty(self: PackingSettings, leases: Any, claimed: Any, *numbers: int) -> Any:
        return test(self, leases, claimed, 1 << 60, 1 << 60, numbers[-1])

    monkeypatch.setattr(PackingSettings, "test", hasty)
    with pytest.raises(Violation, match="is in its history"):
        _run_worlds()
