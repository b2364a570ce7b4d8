"""The jobs of `benchmarks.jobs.limits`."""

import asyncio
import time

from coord.workers import App

app = App()


@app.job(name="fetch", limits=("all", "tenant.{tenant}"))
async def fetch(tenant: int, seconds: float) -> tuple[float, float]:
    """Take some time; return when it began and ended."""
    began_s = time.time()
    await asyncio.sleep(seconds)
    return began_s, time.time()


@app.job(name="nothing")
def nothing(number: int) -> None:
    """Do nothing."""


@app.job(name="sleep")
def sleep(number: int, seconds: float) -> None:
    """Take some time."""
    time.sleep(seconds)
