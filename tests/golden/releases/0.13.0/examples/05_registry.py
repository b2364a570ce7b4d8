"""Service discovery: find instances by name, and balance calls over the live ones."""

import asyncio

from coord import aio
from coord.recipes import Balancer, Instance, Policy, Registry

PREFIX = "examples/services/"


async def main() -> None:
    async with aio.connect() as client:
        registry = Registry(client, PREFIX)
        big = Instance("10.0.0.1:80", weight=2, metadata={"zone": "north"})
        small = Instance("10.0.0.2:80")

        async with registry.follow("search") as instances:
            async with registry.register("search", small, ttl=5):
                async with registry.register("search", big, ttl=5):
                    await instances.until(lambda: len(instances.living) == 2)
                    for instance in await registry.lookup("search"):
                        print(instance.address, dict(instance.metadata))
                    balancer = Balancer(instances, Policy.WEIGHTED)
                    print("picked", *(balancer.pick().address for _ in range(3)))
                # The big instance has stopped, which removes it from the list immediately.
                await instances.until(lambda: len(instances.living) == 1)
                print("picked", *(balancer.pick().address for _ in range(3)))
            await instances.until(lambda: not instances.living)
            print("nobody is left")


asyncio.run(main())
