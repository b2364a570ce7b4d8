"""Monitor services as they start, stop, or fail to renew their leases."""

import asyncio

from coord import aio
from coord.recipes import Group, KeyChange, Monitor

PREFIX = "examples/nodes/"


async def main() -> None:
    async with aio.connect() as client:
        await client.delete(PREFIX, prefix=True)
        group = Group(client, PREFIX)
        sightings: asyncio.Queue[KeyChange] = asyncio.Queue()

        async with Monitor(client, PREFIX) as monitor:
            monitor.on(sightings.put_nowait)
            async with group.join("n1", "ready") as n1:
                await n1.update("busy")
            for _ in range(3):
                seen = await sightings.get()
                print(seen.name, seen.what.value, seen.value.decode())

            # A process that dies stops renewing its lease; this one never renews it at all.
            lease = (await client.grant(ttl=0.3)).lease
            await client.put(PREFIX + "n2", "doomed", lease=lease)
            for _ in range(2):
                seen = await sightings.get()
                print(seen.name, seen.what.value, seen.value.decode())
            print("left:", monitor.present)


asyncio.run(main())
