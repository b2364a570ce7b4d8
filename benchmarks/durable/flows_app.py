"""The functions of `benchmarks.durable.flows`."""

import os
import time
from datetime import UTC, datetime
from typing import Any

from coord.workers import App, AsyncFlow, Backoff, Done, Flow

app = App()


def same(number: int) -> int:
    return number


async def same_async(number: int) -> int:
    return number


@app.job
def plain(number: int) -> int:
    return number


@app.job
def steps(flow: Flow, count: int) -> None:
    for number in range(count):
        flow.step(same, number)


@app.job(queue="loop")
async def steps_async(flow: AsyncFlow, count: int) -> None:
    for number in range(count):
        await flow.step(same_async, number)


@app.job(queue="loop")
async def sleeper(flow: AsyncFlow, until_s: float) -> None:
    await flow.sleep_until(datetime.fromtimestamp(until_s, UTC))


@app.job
def listener(flow: Flow) -> float:
    """Return how long after its sending a signal has reached the next step, in seconds."""
    return flow.step(since, flow.wait("now", float, seconds=60))


def since(sent_s: float) -> float:
    return time.time() - sent_s


def now() -> float:
    return time.time()


@app.job(backoff=Backoff(base_ms=0))
def dying(flow: Flow, count: int) -> float:
    """Die at the last step; return when the replay has passed all records."""
    for number in range(count):
        flow.step(same, number)
    flow.wait("die")
    if flow.attempt == 1:
        os._exit(9)
    return time.time()


@app.job
def rounds(flow: Flow, count: int) -> list[float]:
    """Return when each tenth of the rounds was over."""

    def one_round(flow: Flow, state: tuple[int, list[float]]) -> Any:
        done, times_s = state
        if done == count:
            return Done(times_s)
        done = flow.step(same, done + 1)
        return done, times_s + [time.time()] * (done % (count // 10) == 0)

    times_s: list[float] = flow.repeat(one_round, (0, [time.time()]))
    return times_s


@app.job
def parent(flow: Flow, count: int) -> tuple[float, bool]:
    """Return how long enqueuing has taken, and whether the results are complete and in order."""
    start_s = flow.step(now)
    handles = app.enqueue_many(plain.call(number) for number in range(count))
    took_s = flow.step(since, start_s)
    return took_s, [each.result() for each in app.results(handles)] == list(range(count))


@app.job
def fan_out(flow: Flow, count: int) -> int:
    results = flow.fan_out(map(plain.call, range(count)), concurrency=5)
    return sum(each.result() for each in results)


@app.job
def talker(flow: Flow, count: int) -> None:
    flow.step(talk, flow, count)


def talk(flow: Flow, count: int) -> None:
    for _ in range(count):
        flow.emit("token ")


@app.job(queue="loop")
async def order(flow: AsyncFlow, number: int) -> None:
    await flow.step(same_async, number)
    await flow.wait("packed")


loop_app = App()
"""Only the coroutines, so that its worker starts no process per slot."""
loop_app.job(steps_async.function)
loop_app.job(sleeper.function)
loop_app.job(order.function)

kit_app = App()


@kit_app.job
def reminder(flow: Flow, user: int) -> int:
    flow.sleep(days=3)
    return flow.step(same, flow.step(same, user))
