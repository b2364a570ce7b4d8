"""Jobs under the limit "api" that fail before they succeed."""

import asyncio
import time
from pathlib import Path

from coord.workers import App, AsyncFlow, Flow

app = App()
rated_job = app.job(limits="api")


def call_service(path: str) -> list[float]:
    """Fail twice, and then return the times of all calls."""
    with Path(path).open("a") as calls:
        print(time.time(), file=calls)
    times_s = [float(line) for line in Path(path).read_text().split()]
    if len(times_s) < 3:
        raise ConnectionError
    return times_s


@rated_job
def plain(path: str) -> list[float]:
    return call_service(path)


@rated_job
def step(flow: Flow, path: str) -> list[float]:
    return flow.step(call_service, path)


@rated_job
async def async_step(flow: AsyncFlow, path: str) -> list[float]:
    return await flow.step(call_service, path)


_answered = asyncio.Event()


async def wait_for_answer() -> None:
    await _answered.wait()


async def answer(flow: AsyncFlow) -> None:
    if flow.attempt == 1:
        raise ConnectionError
    _answered.set()


@rated_job
async def dependent_steps(flow: AsyncFlow) -> None:
    await asyncio.gather(flow.step(wait_for_answer), flow.step(answer, flow))
