"""Arguments that no request can hold: refused at once, and no request beside them is lost."""

import asyncio
import math
from collections.abc import Callable
from typing import Any

import pytest

from coord import aio
from coord.client import ops
from coord.client.client import Client
from coord.errors import Misuse
from coord.protocol.requests import Put, TxnOp
from simulation.cluster.harness.instant_node import InstantNode
from tests.coord.client.with_node import run

_TOO_LARGE = 2**64
_LONG_READ = ops.get(b"a" * 4096, range_end=b"b" * 4096)


def nested(op: TxnOp, depth: int, width: int = 1) -> list[TxnOp]:
    for _ in range(depth - 1):
        op = ops.txn(success=[op] * width)
    return [op]


BAD: dict[str, Callable[[Client], Any]] = {
    "compact": lambda client: client.compact(_TOO_LARGE),
    "revoke": lambda client: client.revoke(_TOO_LARGE),
    "keep_alive": lambda client: client.keep_alive(-1),
    "time_to_live": lambda client: client.time_to_live(_TOO_LARGE),
    "a text for a lease": lambda client: client.put("k", lease="7"),  # type: ignore[arg-type]
    "a fraction for a limit": lambda client: client.get("k", prefix=True, limit=1.5),  # type: ignore[arg-type]
    "resumed session": lambda client: client.session(lease=_TOO_LARGE, resume=True).__aenter__(),
    "snapshot_part": lambda client: client.snapshot_part(_TOO_LARGE),
    "transfer_leader": lambda client: client.transfer_leader(_TOO_LARGE),
    "half a character": lambda client: client.put("\ud800"),
    "a deep read": lambda client: client.txn(success=nested(ops.get("k"), 5000)),
    "a deep write": lambda client: client.txn(failure=nested(ops.put("k"), 9)),
    "a wide nest": lambda client: client.txn(success=nested(ops.get("k"), 8, 100)),
    "a long read": lambda client: client.txn(success=[_LONG_READ] * 1024),
    "a long subfolder": lambda client: client.watch("k", subfolder="s" * 5000),
    "no time": lambda client: client.put("k", timeout=0),
    "time that is none": lambda client: client.put("k", timeout=math.nan),
    "time as text": lambda client: client.get("k", timeout="5"),  # type: ignore[arg-type]
}


@pytest.mark.parametrize("call", BAD.values(), ids=BAD)
def test_bad_argument_does_not_affect_concurrent_requests(
    call: Callable[[Client], Any],
) -> None:
    async def script(client: Client, _: InstantNode) -> None:
        async def misused() -> None:
            with pytest.raises(Misuse):
                await call(client)

        await client.put("before")
        async with asyncio.timeout(5):
            await asyncio.gather(client.put("k1"), misused(), client.put("k2"), client.get("k1"))
            assert (await client.get("k", prefix=True)).count == 2

    run(script)


@pytest.mark.parametrize("number", [_TOO_LARGE, -1, 1.5, "7"])
def test_invalid_number_is_rejected_in_conditions_and_watch_starts(number: Any) -> None:
    if number != -1:  # which no version is: a condition that never holds
        with pytest.raises(Misuse):
            ops.version("k", "==", number)

    async def script(client: Client, _: InstantNode) -> None:
        with pytest.raises(Misuse):
            client.watch("k", start_revision=number)

    run(script)


def test_an_operation_built_by_hand_that_cannot_be_sent_is_refused() -> None:
    with pytest.raises(Misuse, match="cannot be sent"):
        ops.size_bytes(ops.txn(success=[Put(b"k", b"", _TOO_LARGE)]))


@pytest.mark.parametrize("endpoints", [b"h:1", [1], [b"h:1"]])
def test_addresses_that_are_no_text_are_refused(endpoints: Any) -> None:
    with pytest.raises(Misuse, match="addresses must be str"):
        aio.connect(endpoints)


@pytest.mark.parametrize("timeout", [0, -1, math.nan, "5"])
def test_invalid_client_timeout_is_rejected(timeout: Any) -> None:
    with pytest.raises(Misuse, match="timeout"):
        aio.connect("h:1", timeout=timeout)


def test_the_deepest_nesting_that_is_allowed_is_answered() -> None:
    async def script(client: Client, _: InstantNode) -> None:
        await client.txn(success=nested(ops.put("k"), 8))
        assert (await client.get("k")).count == 1

    run(script)
