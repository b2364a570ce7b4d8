"""A detached snapshot has the same bytes, while its store packs, compacts and saves."""

from contextlib import nullcontext

import pytest

from simulation.cluster.scenarios.large_values import scaled_large_values
from tests.coord.store.mvcc.test_packing_twin import live, small_parts  # noqa: F401
from tests.coord.store.on_disk import scale_down
from tests.coord.store.snapshots.test_parts_twin import Saved


class Fetched(Saved):
    def __init__(self, random):
        super().__init__(random)
        self._fetch = None
        self._expected = b""

    def pack(self):
        super().pack()
        if self._fetch is None:
            self._expected = b"".join(self.unpacked.store.snapshot(60))
            self._fetch = self.feed.store.snapshot(60)
        for _ in range(self.random.choice((0, 1, 30))):
            self.seen["detached"] += not self._fetch.detach_step(lambda data: lambda: data)
        for _ in range(self.random.choice((0, 1, 3))):
            chunk = next(self._fetch, None)
            if chunk is None:
                assert self._expected == b""
                self.seen["fetched"] += 1
                self._fetch = None
                return
            assert self._expected.startswith(chunk)
            self._expected = self._expected[len(chunk) :]


@pytest.mark.parametrize("seed", range(4))
def test_detaching_does_not_change_a_snapshot(seed, monkeypatch):
    scale_down(monkeypatch)
    monkeypatch.setattr("coord.store.snapshots.snapshot._SLICE_ROWS", 3)
    monkeypatch.setattr("coord.store.snapshots.snapshot._LINKED_CHUNKS", 2)
    with scaled_large_values(1) if seed % 2 else nullcontext():
        seen = live(seed, 250, monkeypatch, Fetched)
    assert seen["fetched"] > 3
    assert seen["detached"] > 100
    assert seen["packed"] > 100
