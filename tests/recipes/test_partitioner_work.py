"""The work on a partitioner's items: failures, changed values, slow stops, and threads."""

import asyncio
import queue
import random
import signal
import threading
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest

from coord import aio, ops
from coord.client.blocking import Client
from coord.client.config.settings import Settings
from coord.errors import Unavailable
from coord.recipes import Partitioner, Share, blocking
from coord.recipes.division import Division
from coord.recipes.partitions.keys import Failure
from coord.recipes.partitions.status import read_partition_status
from coord.testing.local import LocalClient, LocalCluster
from simulation.cluster.harness.instant_node import InstantDialer, InstantNode
from simulation.cluster.virtual_loop import pause
from tests.virtual_time import on_virtual_clock
from tests.waiting import TIMEOUT_S, until

GOLDEN = Path(__file__).parents[1] / "golden" / "partition-failure-1.json"


def now_s() -> float:
    return asyncio.get_running_loop().time()


async def forever(_: object = None) -> None:
    await asyncio.Event().wait()


async def refused(_: object) -> None:
    raise ConnectionRefusedError("down")


async def with_items(*items: str) -> LocalClient:
    client = LocalCluster().client()
    for item in items:
        await client.put(f"p/items/{item}", "old")
    return client


@asynccontextmanager
async def member(client: LocalClient, name: str, work: Any) -> AsyncIterator[asyncio.Task[None]]:
    running = asyncio.create_task(Partitioner(client, "p/", name).run(work))
    await pause(0.1)
    try:
        yield running
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


@on_virtual_clock
async def test_a_failing_item_is_retried_alone_under_its_claim_and_reported_until_it_works() -> (
    None
):
    client = await with_items("bad", "good")
    starts: dict[str, list[tuple[float, int]]] = {"bad": [], "good": []}

    async def work(share: Share) -> None:
        starts[share.item].append((now_s(), share.token))
        if share.item == "bad" and len(starts["bad"]) <= 8:
            raise ValueError("line 7")
        await forever()

    async with member(client, "a", work):
        await pause(100)
        status = await read_partition_status(client, b"p/")
        assert (status.holders, status.unheld) == ({"bad": "a", "good": "a"}, [])
        (failure,) = status.failures.values()
        assert (failure.member, failure.error, failure.attempts) == ("a", "ValueError: line 7", 7)
        await pause(100)
        assert (await read_partition_status(client, b"p/")).failures == {}
    assert [at for at, _ in starts["bad"]] == [0, 1, 3, 7, 15, 31, 63, 123, 183]
    assert len({token for _, token in starts["bad"]}) == len(starts["good"]) == 1
    assert (await read_partition_status(client, b"p/")).unheld == ["bad", "good"]


@on_virtual_clock
async def test_an_item_that_fails_only_after_a_long_timeout_stays_reported() -> None:
    client = await with_items("slow")

    async def work(_: Share) -> None:
        await pause(30)
        raise TimeoutError

    async with member(client, "a", work):
        await pause(31)
        for _ in range(30):
            assert list((await read_partition_status(client, b"p/")).failures) == ["slow"]
            await pause(7)


@on_virtual_clock
async def test_the_record_of_a_failure_goes_with_its_item() -> None:
    client = await with_items("bad")
    async with member(client, "a", refused):
        await client.delete("p/items/bad")
        await pause(0.1)
        assert [kv.key[:9] for kv in (await client.get("p/", prefix=True)).kvs] == [b"p/members"]


@on_virtual_clock
async def test_a_member_on_which_alone_everything_fails_leaves_its_items_to_the_others() -> None:
    client = await with_items(*"wxyz")
    async with member(client, "healthy", forever), member(client, "sick", refused) as sick:
        await pause(29)
        assert not sick.done()
        await pause(5)
        assert isinstance(sick.exception(), ConnectionRefusedError)
        status = await read_partition_status(client, b"p/")
        assert (status.holders, status.failures) == (dict.fromkeys("wxyz", "healthy"), {})


@on_virtual_clock
async def test_no_member_leaves_if_the_work_fails_everywhere_or_on_its_only_item() -> None:
    for items, work in ("wxyz", refused), ("yz", forever):
        client = await with_items(*items)
        async with member(client, "a", work) as first, member(client, "b", refused) as second:
            await pause(600)
            assert not first.done()
            assert not second.done()


@pytest.mark.parametrize("work_ends", ["never", "returns", "raises"])
@on_virtual_clock
async def test_a_value_that_somebody_else_changes_restarts_the_work(work_ends: str) -> None:
    client = await with_items("i")
    starts: list[tuple[bytes, int]] = []

    async def work(share: Share) -> None:
        starts.append((share.value, share.token))
        if work_ends != "returns":
            await (forever if work_ends == "never" else refused)(share)

    async with member(client, "a", work):
        for value in "old", "new", "new", "old":
            await Partitioner(client, "p/", "console").add("i", value)
            await pause(0.1)
    token = starts[0][1]
    assert starts == [(b"old", token), (b"new", token), (b"old", token)]


@pytest.mark.parametrize("way", ["add", "put", "txn"])
@on_virtual_clock
async def test_work_that_saves_its_own_cursor_is_not_restarted_but_resumes_there(way: str) -> None:
    client = await with_items("i")
    starts: list[bytes] = []

    async def work(share: Share) -> None:
        starts.append(share.value)
        for cursor in "123" if len(starts) == 1 else "":
            if way == "add":
                await Partitioner(client, "p/", "a").add("i", cursor)
            elif way == "put":
                await client.put("p/items/i", cursor)
            else:
                await client.txn([share.guard()], [ops.put("p/items/i", cursor)])
            await pause(1)
        await (refused if len(starts) == 1 else forever)(share)

    async with member(client, "a", work):
        await pause(10)
        await client.put("p/items/i", "1")  # a person rewinds it
        await pause(1)
    assert starts == [b"old", b"3", b"1"]


@pytest.mark.parametrize("cause", ["items move", "the member leaves"])
@on_virtual_clock
async def test_work_that_does_not_stop_keeps_only_its_own_item_and_is_reported(cause: str) -> None:
    client = await with_items(*"stuvwxyz")
    (stuck, *_) = Division().divide("stuvwxyz", {"a": "a", "b": "b"})["b"]
    may_end = asyncio.Event()

    async def work(share: Share) -> None:
        try:
            await forever()
        finally:
            if share.item == stuck:
                await may_end.wait()

    async with member(client, "a", work) as first, member(client, "b", forever):
        if cause == "the member leaves":
            first.cancel()
        await pause(25)
        status = await read_partition_status(client, b"p/")
        assert [each.held for each in status.members] == ([5, 3] if cause == "items move" else [7])
        assert (status.holders[stuck], status.failures[stuck].is_stuck) == ("a", True)
        may_end.set()
        await pause(1)
        status = await read_partition_status(client, b"p/")
        assert (status.holders[stuck], status.failures) == ("b", {})


@on_virtual_clock
async def test_adding_items_one_by_one_takes_linear_work(monkeypatch: pytest.MonkeyPatch) -> None:
    client = await with_items()
    divided: list[int] = []
    divide = Division.divide

    def counted(self: Division, items: Iterable[str], members: Mapping[str, str]) -> Any:
        divided.append(len(list(items)))
        return divide(self, items, members)

    monkeypatch.setattr(Division, "divide", counted)
    async with member(client, "a", forever):
        for number in range(1000):
            await client.put(f"p/items/{number}")
            await pause(0.001)
        await pause(1)
        assert len((await read_partition_status(client, b"p/")).holders) == 1000
    assert sum(divided) < 50 * 1000  # a division for each item would go through 500,000


def test_the_record_of_a_failure_is_stored_as_before() -> None:
    failure = Failure("a", "ValueError: line 7", 1500, 3, is_stuck=True)
    assert msgspec.json.encode(failure) == GOLDEN.read_bytes().strip()


@pytest.fixture
def settings() -> Settings:
    node = InstantNode(lambda: time.monotonic() * 1000.0)
    return Settings(
        endpoints=("tcp://node:1",),
        make_dialer=lambda: InstantDialer({"tcp://node:1": node}),
        draw=random.Random(7).randint,
    )


@pytest.fixture
def client(settings: Settings) -> Iterator[Client]:
    with Client(lambda: aio.Client(settings)) as made:
        yield made


def test_a_blocking_member_keeps_the_claim_until_its_thread_returns(client: Client) -> None:
    part = blocking.Partitioner(client, "p/", "a")
    started: queue.Queue[Share] = queue.Queue()
    may_return = threading.Event()

    def work(share: Share) -> None:
        part.add("i", "cursor")
        started.put(share)
        assert share.cancelled.wait(TIMEOUT_S)
        assert may_return.wait(TIMEOUT_S)

    part.add("i")
    running = threading.Thread(target=part.run, args=[work])
    running.start()
    share = started.get(timeout=TIMEOUT_S)
    part.add("j")  # once this is held, the member has seen the cursor
    other = started.get(timeout=TIMEOUT_S)
    assert (other.item, share.cancelled.is_set()) == ("j", False)
    part.remove("i")
    assert share.cancelled.wait(TIMEOUT_S)
    assert client.txn([share.guard()]).succeeded
    may_return.set()
    until(lambda: not client.txn([share.guard()]).succeeded)
    part.stop()
    running.join(TIMEOUT_S)
    assert client.get("p/claims/", prefix=True).count == 0


def test_after_ctrl_c_a_blocking_member_waits_for_its_threads(client: Client) -> None:
    part = blocking.Partitioner(client, "p/", "a")
    was_held: list[bool] = []

    def work(share: Share) -> None:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
        share.cancelled.wait(TIMEOUT_S)
        was_held.append(client.txn([share.guard()]).succeeded)

    part.add("i")
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            part.run(work)
    finally:
        signal.signal(signal.SIGINT, handler)
    assert was_held == [True]
    assert client.get("p/claims/", prefix=True).count == 0


def test_closing_the_client_keeps_claims_and_locks_until_the_threads_return(
    settings: Settings, client: Client
) -> None:
    closing = Client(lambda: aio.Client(settings))
    part = blocking.Partitioner(closing, "p/", "a")
    has_started = threading.Event()
    was_held: list[bool] = []

    def work(share: Share) -> None:
        with closing.lock("lock") as hold:
            has_started.set()
            share.cancelled.wait(TIMEOUT_S)
            was_held.append(client.txn([share.guard(), hold.guard()]).succeeded)

    part.add("i")
    with ThreadPoolExecutor() as pool:
        running = pool.submit(part.run, work)
        assert has_started.wait(TIMEOUT_S)
        closing.close()
        assert was_held == [True]
        with pytest.raises(Unavailable, match="closed"):
            running.result(TIMEOUT_S)
    assert client.get("p/claims/", prefix=True).count == 0


def test_work_that_closes_the_client_leaves_its_claim_to_expire(
    settings: Settings, client: Client
) -> None:
    closing = Client(lambda: aio.Client(settings))
    was_held: queue.Queue[bool] = queue.Queue()

    def work(share: Share) -> None:
        closing.close()
        was_held.put(client.txn([share.guard()]).succeeded)

    client.put("p/items/i")
    with pytest.raises(Unavailable, match="closed"):
        blocking.Partitioner(closing, "p/", "a").run(work)
    assert was_held.get(timeout=TIMEOUT_S)
