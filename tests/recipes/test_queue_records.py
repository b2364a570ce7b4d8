"""What is left of completed items, and for how long."""

from collections.abc import Sequence

import pytest

from coord.errors import Misuse
from coord.recipes.consumer import CAUSES_KEPT, Consumer
from coord.recipes.id_queue import IdQueue
from coord.recipes.queue import Queue, QueueSettings
from coord.testing.local import LocalClient, LocalCluster, in_loop

HOUR_MS = 3_600_000


async def _complete(consumer: Consumer, failures: int = 0) -> None:
    """Take an item, fail at it some times, complete it."""
    for number in range(failures):
        (item,) = await consumer.take()
        assert await consumer.fail(item, f"cause {number}")
    (item,) = await consumer.take()
    await consumer.complete(item)


async def _places(client: LocalClient) -> Sequence[str]:
    found = await client.get("q/", prefix=True)
    return [kv.key.decode().split("/")[1] for kv in found.kvs]


@in_loop
async def test_a_record_goes_by_itself_and_the_causes_of_earlier_attempts_with_it() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    queue = Queue(client, "q/", QueueSettings(done_ttl_ms=HOUR_MS))
    await queue.put_all(["a", "b"])
    async with client.session() as session:
        consumer = Consumer(queue, session, "w")
        await _complete(consumer, failures=2)
        await _complete(consumer)
    cluster.advance(by=HOUR_MS / 1000)
    assert await _places(client) == ["done", "done", "tries", "tries"]
    cluster.advance(by=HOUR_MS / 1000)
    assert await _places(client) == []
    assert cluster.store.lease_count == 1  # of the declaration


@in_loop
async def test_of_very_many_failed_attempts_the_last_ones_are_kept_with_the_record() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    queue = Queue(client, "q/", QueueSettings(attempts_max=100))
    await queue.put("a")
    async with client.session() as session:
        await _complete(Consumer(queue, session, "w"), failures=CAUSES_KEPT + 3)
    causes = (await client.get("q/tries/", prefix=True)).kvs
    assert [kv.value for kv in causes] == [b"cause %d" % (n + 3) for n in range(CAUSES_KEPT)]


@in_loop
async def test_records_are_kept_for_ever_where_that_is_wanted() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    queue = Queue(client, "q/", QueueSettings(done_ttl_ms=None))
    await queue.put("a")
    async with client.session() as session:
        await _complete(Consumer(queue, session, "w"), failures=1)
    cluster.advance(by=365 * 24 * HOUR_MS / 1000)
    assert await _places(client) == ["done", "tries"]


@in_loop
async def test_a_consumer_whose_lease_for_records_has_ended_takes_another() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    queue = IdQueue(client, "q/", QueueSettings(done_ttl_ms=1_000))
    for name in ("a", "b"):
        await queue.put(name, name=name)
    async with client.session() as session:
        consumer = Consumer(queue, session, "w")
        await _complete(consumer)
        cluster.advance(
            by=HOUR_MS / 1000
        )  # as after the process stood still: its own clock has not moved
        await _complete(consumer)
    assert await _places(client) == ["done"]


@pytest.mark.parametrize("ttl_ms", [0, -1, 999])
def test_a_too_short_record_ttl_raises_misuse(ttl_ms: int) -> None:
    with pytest.raises(Misuse):
        QueueSettings(done_ttl_ms=ttl_ms)
