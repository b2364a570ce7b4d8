"""Many steps at once, and many reads: parted, whole, refused together."""

from collections.abc import Iterable

import pytest

from coord.client import ops
from coord.errors import ErrorCode, error_from
from coord.protocol.requests import Compare, TxnOp, TxnReply
from coord.recipes.errors import NotLeader
from coord.recipes.parts.paging import READS_MAX, read_keys
from coord.testing.local import LocalClient, LocalCluster, in_loop
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.steward import chore as moving
from coord.workers.steward.chore import commit_txns
from simulation.jobs.harness.steward_term import new_term


class _Counting(LocalClient):
    """Counts transactions; refuses to answer more than `most` operations in one."""

    def __init__(self, cluster: LocalCluster, most: int = 1_000) -> None:
        super().__init__(cluster)
        self.sizes: list[int] = []
        self._most = most

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        steps = tuple(success)
        self.sizes.append(len(steps))
        if len(steps) > self._most:
            raise error_from(ErrorCode.REPLY_TOO_LARGE)
        return await super().txn(compare, steps, failure)


def _move(number: int, value: bytes = b"") -> PendingTxn:
    key = f"made/{number:04}"
    return PendingTxn((ops.missing(key),), (ops.put(key, value),))


@in_loop
async def test_moves_succeed_independently_and_results_come_in_order() -> None:
    client = _Counting(LocalCluster())
    tenure = await new_term(client, Places())
    await client.put("made/0003")
    taken = await commit_txns(tenure, [_move(number) for number in range(100)])
    assert [number for number, each in enumerate(taken) if not each] == [3]
    assert (await client.get("made/", prefix=True)).count == 100


@in_loop
async def test_moves_are_parted_by_number_and_by_size() -> None:
    client = _Counting(LocalCluster())
    tenure = await new_term(client, Places())
    client.sizes.clear()
    await commit_txns(tenure, [_move(number) for number in range(moving.TXNS_MAX * 2 + 1)])
    assert client.sizes == [moving.TXNS_MAX, moving.TXNS_MAX, 1]
    client.sizes.clear()
    large = b"x" * (moving.TXNS_BYTES // 2 + 1)
    await commit_txns(tenure, [_move(1_000 + number, large) for number in range(5)])
    assert client.sizes == [2, 2, 1]


@in_loop
async def test_an_extra_operation_is_written_once_even_without_moves() -> None:
    client = _Counting(LocalCluster())
    tenure = await new_term(client, Places())
    assert await commit_txns(tenure, [], ops.put("beside")) == []
    await commit_txns(tenure, [_move(number) for number in range(100)], ops.put("beside"))
    assert (await client.get("beside")).kvs[0].version == 2
    client.sizes.clear()
    assert await commit_txns(tenure, []) == []
    assert client.sizes == []


@in_loop
async def test_a_replaced_steward_moves_nothing() -> None:
    client = LocalCluster().client()
    tenure = await new_term(client, Places())
    await new_term(client, Places())
    with pytest.raises(NotLeader):
        await commit_txns(tenure, [_move(1)], ops.put("beside"))
    assert (await client.get("made/", prefix=True)).count == 0
    assert (await client.get("beside")).count == 0


@in_loop
async def test_keys_are_read_in_order_and_in_halves_where_they_are_too_large_together() -> None:
    client = _Counting(LocalCluster(), most=60)
    for number in range(0, 200, 2):
        await client.put(f"k/{number:03}", str(number))
    found = await read_keys(client, [f"k/{number:03}".encode() for number in range(200)])
    assert [kv.value if kv else None for kv in found[:4]] == [b"0", None, b"2", None]
    assert len(found) == 200
    assert client.sizes[0] == 200 < READS_MAX


@in_loop
async def test_one_key_too_large_by_itself_is_an_error() -> None:
    client = _Counting(LocalCluster(), most=0)
    with pytest.raises(Exception, match="too large"):
        await read_keys(client, [b"a", b"b"])
