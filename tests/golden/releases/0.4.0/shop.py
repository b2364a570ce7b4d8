"""An application of 0.4.0 that leaves every kind of work waiting, for a later version to finish.

    python shop.py begin     # needs a worker; writes what it has left to waiting.json
    python shop.py fill      # adds 3,000 numbered keys of 1 kB under k/
    python shop.py finish    # needs a worker; prints the results as JSON
    python shop.py users     # works as each ready-made role

Every effect is a line in the file `effects` of the current folder. Journals were recorded with
this file, so only its spellings may change.
"""

import asyncio
import json
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import coord
from coord.testing.local_cluster import wait_for
from coord.workers import (
    App,
    AsyncFlow,
    Collect,
    Flow,
    ForEach,
    Gate,
    JobFailed,
    Limit,
    NoRetry,
    Pipeline,
    QueueSize,
    Signal,
    Stage,
    StageState,
    State,
    Unique,
    listed,
    template,
)

WAIT_S = 100
USERS = ("root", "viewer", "enqueuer", "signaller", "operator", "web")
DECADE = timedelta(days=3660)
app = App()


@dataclass
class Payment:
    order: int
    cents: int


def effect(text: str) -> str:
    with open("effects", "a") as file:
        file.write(f"{text}\n")
    return text


def charge(order: int) -> Payment:
    effect(f"charge {order}")
    return Payment(order, 100 * order)


def refund(payment: Payment) -> None:
    effect(f"refund {payment.order}")


@app.job
def note(text: str) -> str:
    return effect(text)


@app.job(queue="mail")
def add(n: int) -> int:
    return n + 1


@app.job(queue="mail")
def ask(flow: Flow) -> int:
    return flow.wait("go", int)


@app.job(max_attempts=1)
def broken() -> str:
    if not Path("repaired").exists():
        raise NoRetry("not repaired")
    return effect("repaired")


@app.job
def fulfil(flow: Flow, order: int) -> str:
    payment = flow.step(charge, order)
    flow.undo(refund, payment)
    flow.set_state("waits", True)
    parcel = flow.wait("go", str)
    return flow.step(effect, f"ship {parcel} for {payment.cents}")


@app.job
def subscription(flow: Flow) -> int:
    months = flow.loop(range(4), state=0)
    for month in months:
        if month == 2:
            flow.set_state("waits", True)
            flow.wait("go", str)
        months.state += flow.step(charge, 10 + month).cents
    return months.state


@app.job
def parent(flow: Flow) -> list[str]:
    first = note.enqueue("child 1").result()
    token = str(flow.uuid())
    kept = flow.step(str.upper, token)
    flow.set_state("waits", True)
    flow.wait("go", str)
    return [first, note.enqueue("child 2").result(), str(kept == token.upper())]


@app.job
async def approve(flow: AsyncFlow) -> list[str]:
    asked = await asyncio.gather(flow.step(effect, "ask legal"), flow.step(effect, "ask finance"))
    flow.set_state("waits", True)
    return [*asked, await flow.wait("go", str)]


@app.job
def find() -> list[str]:
    return ["ann", "bob", effect("find")]


@app.job
def count(name: str) -> int:
    return len(effect(f"count {name}"))


@app.job
def publish(counts: list[int]) -> str:
    return effect(f"publish {sum(counts)}")


NIGHT = Pipeline(
    "night",
    (
        Stage("find", listed(find.call())),
        Stage("count", for_each=ForEach("find", template(count), "name")),
        Stage(
            "publish", collect=Collect(("count",), template(publish), "counts"), gate=Signal("go")
        ),
    ),
)


def begin() -> None:
    app.limits.set("printer", Limit(concurrency=1))
    app.gates.set(Gate("three", QueueSize("batch", 3), queue="batch", rearm="empty"))
    app.schedule("new-year", "0 0 1 1 *", note.call("new-year"), zone="Europe/Berlin", paused=True)
    durable = {
        "fulfil": fulfil.enqueue(1),
        "cancelled": fulfil.enqueue(2),
        "subscription": subscription.enqueue(),
        "parent": parent.enqueue(),
        "approve": approve.enqueue(),
    }
    plain = {
        "done": note.options(result_ttl=DECADE).enqueue("done"),
        "dead": broken.enqueue(),
        "delayed": note.options(delay=DECADE, order="account", unique=Unique()).enqueue("older"),
        "ordered": note.options(order="account", limits="printer").enqueue("younger"),
        "gated 1": note.options(queue="batch").enqueue("gated 1"),
        "gated 2": note.options(queue="batch").enqueue("gated 2"),
    }
    pipeline = app.pipelines.start(NIGHT)
    plain["done"].result(timeout=WAIT_S)
    assert plain["dead"].wait(timeout=WAIT_S).state is State.DEAD
    for handle in durable.values():
        handle.wait_for_state("waits", timeout=WAIT_S)

    def all_wait() -> bool:
        counted = app.pipelines.status(pipeline).stages["count"].state is StageState.DONE
        return counted and all(each.status().state is State.LATER for each in durable.values())

    wait_for(all_wait, WAIT_S, lambda: "the work does not come to wait")
    waiting = {name: str(handle.id) for name, handle in (durable | plain).items()}
    Path("waiting.json").write_text(json.dumps(waiting | {"pipeline": str(pipeline)}, indent=1))


def fill() -> None:
    with coord.connect(timeout=WAIT_S) as client:
        first = client.get("k/", prefix=True, count_only=True).count
        for start in range(first, first + 3000, 100):
            numbers = range(start, start + 100)
            client.txn(success=[coord.ops.put(f"k/{n:06}", str(n).ljust(1000)) for n in numbers])


def finish() -> dict[str, object]:
    waiting = json.loads(Path("waiting.json").read_text())
    pipeline = waiting.pop("pipeline")
    handles = {name: app.handle(job_id) for name, job_id in waiting.items()}
    kept = note.options(unique=Unique(policy="keep")).enqueue("older")
    assert kept.id == handles["delayed"].id
    Path("repaired").touch()
    app.jobs.replay(handles["dead"].id)
    handles["cancelled"].cancel()
    for name in ("fulfil", "subscription", "parent", "approve"):
        handles[name].signal("go", "A7")
    app.jobs.wake(handles["delayed"].id)
    handles["gated 3"] = note.options(queue="batch").enqueue("gated 3")
    app.pipelines.signal(pipeline, "go")
    results: dict[str, object] = {}
    for name, handle in handles.items():
        try:
            results[name] = handle.result(timeout=WAIT_S)
        except JobFailed:
            results[name] = handle.status().state.value
    results["pipeline"] = app.pipelines.wait(pipeline, timeout=WAIT_S).state.value
    schedule = app.schedules.get("new-year").schedule
    results["schedule"] = [schedule.rule.line, schedule.rule.zone, schedule.paused]
    return results


def work_as_users() -> None:
    with ExitStack() as stack:
        users = {it: stack.enter_context(App(user=it, password=f"pw-{it}")) for it in USERS}
        delayed = add.options(delay=900, group="news").call(1)
        for name in ("enqueuer", "web", "operator"):
            now, later = users[name].enqueue_many([add.call(1), delayed])
            assert now.result(WAIT_S) == users["viewer"].handle(now.id).result(WAIT_S) == 2
            assert later.cancel() is State.CANCELLED
        (asking,) = users["web"].enqueue_many([ask.call()])
        users["signaller"].handle(asking.id).signal("go", 7)
        assert asking.result(WAIT_S) == 7


if __name__ == "__main__":
    steps = {"begin": begin, "fill": fill, "finish": finish, "users": work_as_users}
    print(json.dumps(steps[sys.argv[1]]()))
