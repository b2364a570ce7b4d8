"""A gate waits for the name of an item that has not come yet, and that item is taken first."""

import asyncio

from coord.recipes.consumer import Consumer
from coord.recipes.gates.conditions import Present
from coord.recipes.gates.gate import Gate
from coord.recipes.id_queue import IdQueue
from coord.testing.local import LocalCluster, in_loop, settle


@in_loop
async def test_a_waiting_consumer_takes_the_named_item_first() -> None:
    client = LocalCluster().client()
    async with client.session(ttl=30) as session:
        queue, gate = IdQueue(client, "load/"), Gate(client, "gate", Present("load/", "schema"))
        await queue.put("", name="schema-old")
        taking = asyncio.create_task(Consumer(queue, session, "c", gate).take())
        await settle()
        assert not taking.done()
        await queue.put("", name="schema")
        assert [item.name for item in await taking] == ["schema"]


@in_loop
async def test_a_consumer_at_an_open_gate_takes_the_named_item_first() -> None:
    client = LocalCluster().client()
    for way in ("take", "try_take"):
        async with client.session(ttl=30) as session:
            queue, awaited = IdQueue(client, f"{way}/"), Present(f"{way}/", "schema")
            for name in ("rows", "schema"):
                await queue.put("", name=name)
            assert await Gate(client, f"gates/{way}", awaited).passed()
            consumer = Consumer(queue, session, "c", Gate(client, f"gates/{way}", awaited))
            for name in ("schema", "rows"):
                (item,) = await getattr(consumer, way)()
                assert item.name == name
                await consumer.complete(item)
