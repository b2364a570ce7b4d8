"""A member moves large values to disk with its snapshots."""

from coord.protocol.requests import Put
from coord.store.snapshots.blocks import LARGE_MAGIC, LEAN_MAGIC
from tests.coord.node.state.test_packing_pace import _saving_leader, _write

SIZE = 20_000


def _puts(prefix: bytes) -> list[Put]:
    return [Put(b"%s%d" % (prefix, number), bytes([number]) * SIZE) for number in range(10)]


def test_a_snapshot_moves_large_values_to_disk() -> None:
    leader = _saving_leader()
    store = leader.node.store
    _write(leader, *_puts(b"a"))
    _write(leader, *_puts(b"b"))
    assert leader.storage.saved[0].startswith(LARGE_MAGIC)
    assert store.footprint.held_bytes < SIZE
    assert store.packed_count == 20
    assert store.current(b"a7").value == bytes([7]) * SIZE


def test_a_store_without_large_values_keeps_the_previous_format() -> None:
    leader = _saving_leader()
    _write(leader, Put(b"key", bytes(16_384)))
    assert leader.storage.saved[0].startswith(LEAN_MAGIC)
