"""Stored markers, owners of a child and the line of a debounce key keep their meaning."""

import asyncio
import json
from pathlib import Path

from coord.client import ops
from coord.workers import App, AsyncFlow, Flow, Kit, State, Unique

GOLDEN = Path(__file__).parents[2] / "golden/patches-level-4.json"

app = App()


@app.job(name="index", unique=Unique(policy="keep"), delay=3_600)
def index() -> None: ...


@app.job(name="chat")
def chat(flow: Flow) -> None:
    index.enqueue()
    flow.wait("question")


@app.job(name="bill", unique=Unique(policy="debounce"))
async def bill(flow: AsyncFlow) -> list[bool]:
    """The stored job has passed one month without the patch, and one with it."""
    fees = []
    for _ in range(3):
        await asyncio.gather(flow.wait("month"))
        fees.append(flow.patch("fee"))
    return fees


def test_stored_patches_and_owners_are_honoured():
    golden = json.loads(GOLDEN.read_text())
    with Kit(app, start="2026-01-01T00:01:00") as kit:
        for _ in range(golden["revision"]):  # new jobs and signals must get later numbers
            kit.client.put("revision")
        kit.client.txn((), [ops.put(k, bytes.fromhex(v)) for k, v in golden["keys"].items()])
        successor = bill.enqueue()
        app.handle(golden["chat"]).cancel()
        kit.run()
        assert successor.status().state is State.PARKED
        assert app.handle(golden["index"]).status().state is State.LATER
        billing = app.handle(golden["bill"])
        billing.signal("month")
        assert billing.result() == [False, True, True]
