"""The application of a fault test: each of its jobs records its start and its end.

These records are the side effects of the jobs. They are whole lines appended to one file, so that a
kill loses none already written. They are later compared with the store.

Two releases run side by side. Each has a function that the other lacks, and one function has an
additional argument in the new release.
"""

import asyncio
import os
import signal
import subprocess
import time
from pathlib import Path

from coord.workers.app.app import App
from coord.workers.flows.async_flow import AsyncFlow
from coord.workers.flows.flow import Flow
from coord.workers.flows.repeat import Done
from coord.workers.functions.context import Context
from coord.workers.jobs.job import Backoff
from simulation.jobs.costs import meter

EFFECTS = "COORD_CHAOS_EFFECTS"
WORKER = "COORD_CHAOS_WORKER"
QUEUE = "chaos"
PACED_QUEUE = "paced"
LIMIT = "few"
NO_NUMBER = -1  # of jobs that the enqueuers do not count
# The steps, child jobs and signal timeout of each durable function. The signal may never be sent.
STEPS = 4
PARTS = 2
SIGNAL_S = 10
QUICKLY = Backoff(base_ms=50, factor=1.5, max_ms=500)

app = App()


@app.job(queue=QUEUE, max_attempts=100, backoff=QUICKLY)
def work(ctx: Context, number: int, sleep_ms: int = 0, failures: int = 0) -> int:
    """Run for `sleep_ms`, fail in the first `failures` attempts, and return the number."""
    _note("begin", number, ctx)
    time.sleep(sleep_ms / 1000)
    if ctx.attempt <= failures:
        raise RuntimeError(f"attempt {ctx.attempt} of {failures} that fail")
    _note("end", number, ctx)
    return number


@app.job(queue=QUEUE, max_attempts=3, backoff=QUICKLY)
def hopeless(ctx: Context, number: int) -> None:
    """Fail in every attempt."""
    _note("begin", number, ctx)
    raise RuntimeError("this job never succeeds")


@app.job(queue=QUEUE, max_attempts=100, backoff=QUICKLY)
def crashing(ctx: Context, number: int) -> int:
    """Kill its own process in the first attempt."""
    _note("begin", number, ctx)
    if ctx.attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    _note("end", number, ctx)
    return number


@app.job(queue=QUEUE, max_attempts=3, backoff=QUICKLY)
def poison(ctx: Context, number: int) -> None:
    """Kill the whole worker, as at the memory limit of a container."""
    _note("begin", number, ctx)
    time.sleep(0.1)
    ancestor = os.getppid()
    while not _is_worker(ancestor):  # a fork server
        ancestor = int(_ps("ppid", ancestor))
    os.kill(ancestor, signal.SIGKILL)
    signal.pause()


@app.job(queue=QUEUE)
def render(ctx: Context, seconds: float, sick: str, reports: str) -> None:
    """Run for some time, or fail on the worker `sick`; see `costs.meter` for the reports."""
    worker = os.environ[WORKER]

    def note(what: str) -> None:
        with Path(reports).open("a") as file:
            file.write(f"{what} {ctx.id} {worker} {time.time()}\n")

    note(meter.BEGIN)
    if worker == sick:
        note(meter.FAIL)
        raise OSError("the disk is full")
    for _ in range(round(seconds / meter.BEAT_S)):
        time.sleep(meter.BEAT_S)
        note(meter.BEAT)
    note(meter.END)


def _is_worker(pid: int) -> bool:
    return "coord.workers.child" not in _ps("command", pid)


def _ps(column: str, pid: int) -> str:
    return subprocess.check_output(["ps", "-ww", "-o", f"{column}=", "-p", str(pid)], text=True)


@app.job(queue=QUEUE, max_attempts=100, backoff=QUICKLY, result_ttl=600)
def tick(ctx: Context) -> None:
    """The job of the schedule."""
    _note("begin", NO_NUMBER, ctx)
    _note("end", NO_NUMBER, ctx)


@app.job
def added(ctx: Context, number: int) -> int:
    """Return the number; the old release does not have this function."""
    return _done(number, ctx)


@app.job
def grown(ctx: Context, number: int, more: int) -> int:
    """Return a sum; the old release does not have the argument `more`."""
    return _done(number, ctx) + more


old_app = App()
"""The old release."""

for _job in (work, hopeless, crashing, poison, render, tick):
    old_app.job(_job.function)


@old_app.job
def dropped(ctx: Context, number: int) -> int:
    """Return the number; the new release does not have this function."""
    return _done(number, ctx)


@old_app.job(name="grown")
def not_grown(ctx: Context, number: int) -> int:
    """Return the number."""
    return _done(number, ctx)


durable_app = App()
"""The new release, with durable functions."""

for _new in (work, hopeless, crashing, tick, added, grown):
    durable_app.job(_new.function)


def act(flow: Context, number: int) -> str:
    """A step, whose result is another one each time it runs."""
    _note("begin", number, flow)
    time.sleep(0.02)
    return os.urandom(8).hex()


def settle() -> None:
    """A last step: it starts only when all results are recorded. A sleep that is over would not."""


@durable_app.job(queue=QUEUE, max_attempts=100, backoff=QUICKLY)
def part(parent: str, index: int) -> int:
    """A child of a durable function."""
    return index


@durable_app.job(queue=QUEUE, max_attempts=100, backoff=QUICKLY)
def durable(flow: Flow, number: int) -> tuple[int, list[str]]:
    """Return the number, by way of a signal and children, and the results of four steps."""
    results = [flow.step(act, flow, number), flow.step(act, flow, number)]
    signalled_number = flow.wait("number", int, seconds=SIGNAL_S, default=number)
    handles = durable_app.enqueue_many(part.call(flow.id, index) for index in range(PARTS))
    parts = [outcome.result() for outcome in durable_app.results(handles)]
    signalled_number += parts != list(range(PARTS))

    def add_result(flow: Flow, results: list[str]) -> list[str] | Done[list[str]]:
        return [*results, flow.step(act, flow, number)] if len(results) < STEPS else Done(results)

    results = flow.repeat(add_result, results)
    flow.sleep(ms=200)
    flow.step(settle)
    return signalled_number, results


@durable_app.job(queue=QUEUE, max_attempts=100, backoff=QUICKLY)
async def durable_tasks(flow: AsyncFlow, number: int) -> tuple[int, list[str]]:
    """Like `durable`, with all of it at the same time."""

    async def steps() -> list[str]:
        first = await flow.step(act, flow, number)
        await flow.sleep(ms=200)
        return [first, await flow.step(act, flow, number)]

    async def child(index: int) -> int:
        return await (await part.enqueue_async(flow.id, index)).result() - index

    signal = flow.wait("number", int, seconds=SIGNAL_S, default=number)
    children = asyncio.gather(*map(child, range(PARTS)))
    first_results, second_results, signalled_number, offsets = await asyncio.gather(
        steps(), steps(), signal, children
    )
    await flow.step(settle)
    return signalled_number + sum(offsets), [*first_results, *second_results]


def _done(number: int, ctx: Context) -> int:
    _note("begin", number, ctx)
    _note("end", number, ctx)
    return number


def _note(what: str, number: int, ctx: Context) -> None:
    line = f"{what} {number} {ctx.id} {ctx.attempt} {time.time_ns() // 1_000_000}\n"
    target = os.open(Path(os.environ[EFFECTS]), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    try:
        os.write(target, line.encode())
    finally:
        os.close(target)
