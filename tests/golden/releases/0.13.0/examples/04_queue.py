"""A reliable queue: a worker dies while it holds an item, and another worker completes it."""

import asyncio

from coord import aio
from coord.recipes import Consumer, Queue, StaleClaim


async def main() -> None:
    async with aio.connect() as client:
        await client.delete("examples/queue/", prefix=True)
        queue = Queue(client, "examples/queue/")
        for body in ("one", "two", "three"):
            await queue.put(body)

        careless_session = await client.session(ttl=5)
        careless = Consumer(queue, careless_session, "careless")
        (lost,) = await careless.take()
        print("careless holds", lost.body.decode())
        await careless_session.close()  # simulates a crash: the item returns to the queue

        async with client.session(ttl=5) as session:
            careful = Consumer(queue, session, "careful")
            for item in await careful.take(10):
                await careful.complete(item, {"length": len(item.body)})
                print("careful completed", item.body.decode(), "attempt", item.attempt)

        try:
            await careless.complete(lost, "late")
        except StaleClaim:
            print("the late completion was refused")
        counts = await queue.counts()
        print(counts.done, "done,", counts.ready, "waiting")


asyncio.run(main())
