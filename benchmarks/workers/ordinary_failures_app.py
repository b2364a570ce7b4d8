"""The application of `ordinary_failures.py`. It uses only what release 0.7.0 already had."""

import asyncio
import os
import random
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from importlib import import_module
from pathlib import Path
from typing import Any

from coord.workers import App, Context, Hooks

SCENARIO = os.environ.get("SCENARIO", "model")
SCALE = float(os.environ.get("SCALE", "1"))
MODEL_BYTES = 100 << 20
LOAD_S = 3 * SCALE
REQUEST_S = 7 * SCALE
ARRIVALS = 3 if SCENARIO == "quiet" else round(300 * SCALE)
ARRIVALS_APART_S = 60 * SCALE if SCENARIO == "quiet" else 0.2
resources: dict[str, Any] = {}


class Resources(Hooks):
    """Logs in, and opens a connection pool or loads a model."""

    @asynccontextmanager
    async def around_process(self) -> AsyncIterator[None]:
        """See Hooks."""
        record("process")
        resources["token"] = current_token()
        if SCENARIO == "ssh":
            address = ("127.0.0.1", int(os.environ["SSH_PORT"]))
            resources["ssh"] = import_module("paramiko").Transport(address)
            resources["ssh"].start_client()
            resources["ssh"].auth_none("shop")
        if SCENARIO == "database":
            asyncpg = import_module("asyncpg")
            resources["pool"] = await asyncpg.create_pool(os.environ["DATABASE_URL"])
        else:
            resources["model"] = b"x" * MODEL_BYTES
            await asyncio.sleep(LOAD_S)
        yield


app = App(hooks=[Resources()])


def record(event: str, value: float = 0) -> None:
    """Append an event to the file that the benchmark reads."""
    with Path("events").open("a") as events:
        events.write(f"{event} {value}\n")


def is_unlucky(ctx: Context, number: int, share: float) -> bool:
    """Return whether an attempt fails. Every release gets the same failures."""
    return ctx.attempt <= 3 and random.Random(f"{number} {ctx.attempt}").random() < share


def predict(ctx: Context, number: int) -> None:
    """Use the model, and fail in 20% of the attempts."""
    time.sleep(0.2)
    if is_unlucky(ctx, number, 0.2):
        raise ValueError("the prediction has failed")


async def summarise(ctx: Context, number: int) -> None:
    """Make two slow requests; in 10% of the attempts, one is rejected."""

    async def request(*, is_rejected: bool) -> None:
        if is_rejected:
            raise ConnectionError("429 Too Many Requests")
        await asyncio.sleep(REQUEST_S)

    await asyncio.gather(
        request(is_rejected=False), request(is_rejected=is_unlucky(ctx, number, 0.1))
    )


async def save(number: int) -> None:
    """Query the database."""
    await resources["pool"].fetchval("SELECT $1::int", number)


def current_token() -> str:
    """Return the token that the provider accepts now."""
    return "second" if Path("token expired").exists() else "first"


def call_provider(number: int) -> None:
    """Use the token that the process got when it started."""
    if resources["token"] != current_token():
        raise RuntimeError("401 Unauthorized")


def upload(number: int) -> None:
    """Use the SSH connection of the process."""
    resources["ssh"].open_session().close()


def innocent(enqueued_unix_s: float) -> None:
    """Record the wait of a job that never fails."""
    record("wait", time.time() - enqueued_unix_s)


async def innocent_async(enqueued_unix_s: float) -> None:
    """Do the same, and stay in the shared child for a while."""
    innocent(enqueued_unix_s)
    await asyncio.sleep(REQUEST_S)


FUNCTIONS: dict[str, tuple[Any, Any]] = {
    "model": (predict, innocent),
    "gather": (summarise, innocent_async),
    "database": (save, innocent_async),
    "token": (call_provider, innocent),
    "quiet": (call_provider, innocent),
    "ssh": (upload, innocent),
}
# A broken process must be replaced before the default retries end.
declare: Any = app.job if SCENARIO in ("token", "quiet", "ssh") else app.job(retry_for=600)
failing_job, innocent_job = map(declare, FUNCTIONS[SCENARIO])


def produce() -> None:
    """Enqueue both kinds of jobs at a steady rate, and wait for all of them."""
    failing_job.enqueue(-1).result(timeout=120)
    record("begun")
    started_s = time.monotonic()
    handles = []
    for number in range(ARRIVALS):
        time.sleep(max(0, started_s + number * ARRIVALS_APART_S - time.monotonic()))
        handles += [failing_job.enqueue(number), innocent_job.enqueue(time.time())]
    record("dead", sum(outcome.error is not None for outcome in app.results(handles, timeout=3600)))
    record("seconds", time.monotonic() - started_s)
    record("arrivals", ARRIVALS)
