"""The application of `site_costs`. It uses only what the manual shows, so older releases run it."""

import time

from coord.workers import App, AsyncFlow, Flow

app = App()


@app.job
def empty(number: int) -> int:
    """Do nothing."""
    return number


@app.job(max_attempts=1)
def once(number: int) -> int:
    """Do nothing, with the start recorded first."""
    return number


@app.job
def tool(number: int, seconds: float) -> int:
    """Take some time."""
    time.sleep(seconds)
    return number


@app.job
def parent(flow: Flow, count: int, seconds: float) -> int:
    """Wait for one child after another."""
    return sum(tool.enqueue(number, seconds).result() for number in range(count))


@app.job
async def async_parent(flow: AsyncFlow, count: int, seconds: float) -> int:
    """Await one child after another."""
    total = 0
    for number in range(count):
        total += await (await tool.enqueue_async(number, seconds)).result()
    return total
