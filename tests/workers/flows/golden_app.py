"""Durable functions that stop in each state of waiting.

Run as a script by a released version, it prints the keys of the named ones, or of all: the content
of a golden file.
"""

import asyncio
import json
import sys
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from coord.workers import (
    App,
    AsyncFlow,
    BackfillInProgress,
    Backoff,
    Done,
    Flow,
    JournalNotEditable,
    Kit,
    NoRetry,
    PipelineStillRunning,
    Snooze,
)

app = App()
effects: list[str] = []
outages: set[str] = set()
HOUR = Backoff(base_ms=3_600_000, max_ms=3_600_000, jitter=0.0)


@dataclass
class Payment:
    id: str
    cents: int


def charge(cents: int) -> Payment:
    effects.append(f"charge {cents}")
    return Payment("pay_1", cents)


def do(what: str) -> str:
    if what in outages:
        raise ConnectionError(what)
    effects.append(what)
    return what


def poll() -> str:
    if "poll" in outages:
        raise Snooze(after=3600)
    return do("poll")


def tell_key(flow: Flow) -> str:
    do("key")
    return flow.key


@app.job(delay=3600)
def double(number: int) -> int:
    effects.append(f"double {number}")
    return 2 * number


@app.job
def sleeping(flow: Flow) -> Any:
    payment, began = flow.step(charge, 5), flow.now()
    chance = flow.step(do, f"{flow.uuid()} {flow.random.random()}")
    flow.sleep(seconds=1)
    flow.sleep(hours=1)
    return [flow.step(do, payment.id), chance, str(flow.now() - began)]


@app.job
def awaiting_signal(flow: Flow) -> Any:
    early, late = flow.wait("early", int), flow.wait("go", str, seconds=1, default="timed out")
    return [early, late, flow.wait("go", str), flow.wait("early", int)]


@app.job
def awaiting_timeout(flow: Flow) -> Any:
    return [flow.wait("never", str, hours=1, default="timed out"), str(flow.now())]


@app.job(backoff=HOUR)
def retrying_step(flow: Flow) -> Any:
    return [flow.step(do, "first"), flow.options(key="named").step(tell_key, flow)]


@app.job
def snoozing_step(flow: Flow) -> Any:
    return [flow.step(do, "first"), flow.step(poll)]


@app.job(backoff=HOUR)
def retrying_body(flow: Flow) -> Any:
    flow.step(do, "first")
    if outages:
        raise ConnectionError
    return flow.step(do, "second")


@app.job
def awaiting_children(flow: Flow) -> Any:
    first = double.options(delay=0).enqueue(1).result()
    handles = app.enqueue_many([double.call(2), double.options(delay=0).call(3)])
    return [first, *(each.result() for each in app.results(handles))]


@app.job
def awaiting_any_child(flow: Flow) -> Any:
    handles = app.enqueue_many([double.call(2), double.options(delay=0).call(3)])
    return [flow.step(do, str(each.result())) for each in app.results(handles, as_ended=True)]


@app.job
def looping(flow: Flow) -> Any:
    """The recorded journals are those of a `while` loop with `flow.saved` and `flow.save`."""

    def one_month(flow: Flow, month: int, name: str) -> Any:
        if month == 3:
            return Done()
        flow.step(do, f"{name} {month}")
        flow.sleep(seconds=13)
        return month + 1

    flow.step(do, "before")
    for name in ("first", "second"):
        flow.repeat(one_month, 0, name)
    return flow.step(do, "after")


@app.job
def planned_undos(flow: Flow) -> None:
    for what in ("flight", "hotel"):
        flow.undo(do, f"cancel {flow.step(do, what)}")
    flow.wait("go")
    raise NoRetry("declined")


@app.job(backoff=HOUR)
def undoing(flow: Flow) -> None:
    for what in ("cancel flight", "flaky", "cancel hotel"):
        flow.undo(do, what)
    raise NoRetry("declined")


@app.job(backoff=HOUR)
def cancelling(flow: Flow) -> None:
    flow.undo(do, "flaky")
    try:
        flow.wait("never")
    finally:
        flow.step(do, "clean up")


@app.job(max_attempts=1)
def dead(flow: Flow) -> Any:
    return [flow.step(do, "first"), flow.step(do, "flaky")]


@app.job
async def gathering(flow: AsyncFlow) -> Any:
    async def branch(name: str, seconds: int) -> str:
        await flow.step(do, f"begin {name}")
        await flow.sleep(seconds=seconds)
        return await flow.step(do, f"end {name}")

    child = await double.enqueue_async(4)
    return await asyncio.gather(branch("a", 1), branch("b", 600), flow.wait("go"), child.result())


@app.job
async def racing(flow: AsyncFlow) -> Any:
    winners = []
    for seconds in (1, 3_600):
        signal = asyncio.create_task(flow.wait("go"))
        timer = asyncio.create_task(flow.sleep(seconds=seconds))
        done, others = await asyncio.wait([signal, timer], return_when=asyncio.FIRST_COMPLETED)
        for each in others:
            each.cancel()
        winners.append(await flow.step(do, "signal" if signal in done else "timer"))
    return winners


@app.job
async def timing_out(flow: AsyncFlow) -> Any:
    for seconds in (1, 3_600):
        with suppress(TimeoutError):
            await asyncio.wait_for(flow.wait("never"), seconds)
        await flow.step(do, str(flow.now()))


@app.job
def beginning_loop(flow: Flow) -> Any:
    for month in flow.loop(range(2)):
        flow.step(do, f"{month} {flow.uuid()} {flow.random.sample(range(99), 3)}")
        flow.sleep(minutes=30)


@app.job
def comprehending(flow: Flow) -> Any:
    """Uses what Python compiles differently from one version to the next."""
    lines = [
        f"{flow.uuid()} {item} {flow.random.randrange(99)}"
        for item in ("tea", "cups")
    ]  # fmt: skip
    payment = flow.step(charge, cents=len(lines))

    def confirm() -> tuple[Payment, list[str]]:
        return payment, [do(f"{payment.id} {each}") for each in lines]

    confirmed = flow.step(confirm)
    step: Any = flow.options(key="name").step
    names = {each: step(lambda each=each: do(each)) for each in "ab"}
    flow.wait("go", str, days=3)
    return [confirmed[0].cents, confirmed[1], lines, names]


REFUSALS = (BackfillInProgress, JournalNotEditable, PipelineStillRunning, NoRetry)


def refuse(index: int) -> None:
    effects.append(f"refuse {index}")
    raise REFUSALS[index]("not now")


@app.job(name="caught_errors_of_coord")
def caught_errors_of_coord(flow: Flow) -> list[int]:
    """Up to 0.11.0, journals have other names for these classes."""
    caught = []
    for index, refusal in enumerate(REFUSALS):
        try:
            flow.options(max_attempts=1).step(refuse, index)
        except refusal:
            caught.append(index)
    flow.step(do, flow.wait("go"))
    return caught


def finish(kit: Kit, name: str, job_id: str) -> dict[str, Any]:
    """Let a function come to its end; return that, and the effects on the way."""
    outages.clear()
    effects.clear()
    handle = app.handle(job_id)
    handle.signal("go", "went")
    if name == "dead":
        app.jobs.replay(job_id)
    kit.advance(hours=2)
    outcome = dict(handle.wait())
    return {"state": outcome["state"], "result": outcome["result"], "effects": effects.copy()}


def _stopped(name: str) -> dict[str, Any]:
    outages.update(("flaky", "key", "poll"))
    with Kit(app) as kit:
        handle = app.job_type(name).enqueue()
        for number in (1, 2) if name == "awaiting_signal" else ():
            handle.signal("early", number, by="ann")
        kit.run()
        if name == "cancelling":
            app.jobs.cancel(handle.id, "not needed", by="ann")
        kit.advance(minutes=1)
        stored = kit.client.get("coord/", prefix=True)
        kvs = [kv for kv in stored.kvs if not kv.lease or b"/done/" in kv.key]
        return {
            "id": handle.id,
            "revision": stored.revision,
            "keys": {kv.key.decode(): kv.value.hex() for kv in kvs},
            "end": finish(kit, name, handle.id),
        }


if __name__ == "__main__":
    cases = {name: _stopped(name) for name in sys.argv[1:] or app.names if name != "double"}
    sys.stdout.write(json.dumps(cases, indent=1) + "\n")
