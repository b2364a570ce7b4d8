"""DBOS's side of `benchmarks.durable.flows`, for an interpreter that has DBOS: `python FILE URL`.

Each line on standard input is a number of functions and one of steps; the answer is the time they
took, in seconds. The functions are called directly, which is faster than the queues of DBOS.
"""

import asyncio
import importlib
import sys
import time
from typing import Any

DBOS: Any = importlib.import_module("dbos").DBOS
AT_ONCE = 100


def same(number: int) -> int:
    return number


async def same_async(number: int) -> int:
    return number


def steps(count: int) -> None:
    for number in range(count):
        step(number)


async def steps_async(count: int) -> None:
    for number in range(count):
        await step_async(number)


step, step_async = DBOS.step()(same), DBOS.step()(same_async)
function, function_async = DBOS.workflow()(steps), DBOS.workflow()(steps_async)


async def many(functions: int, count: int) -> None:
    slots = asyncio.Semaphore(AT_ONCE)

    async def one() -> None:
        async with slots:
            await function_async(count)

    await asyncio.gather(*(one() for _ in range(functions)))


def main() -> None:
    DBOS(config={"name": "bench", "system_database_url": sys.argv[1], "log_level": "ERROR"})
    DBOS.launch()
    with asyncio.Runner() as runner:
        for line in sys.stdin:
            functions, count = map(int, line.split())
            start_s = time.perf_counter()
            function(count) if functions == 1 else runner.run(many(functions, count))
            sys.stdout.write(f"{time.perf_counter() - start_s}\n")
            sys.stdout.flush()
        DBOS.destroy()


if __name__ == "__main__":
    main()
