"""A stored journal of format 5 keeps its reading of a result, and finds its child by the hint."""

import json
import uuid
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated

import pydantic

from coord.client import ops
from coord.workers import App, Flow, Kit
from coord.workers.jobs.lifecycle.durable import mark_of

GOLDEN = Path(__file__).parents[2] / "golden/journal-objects-level-8.json"

app = App()


class Price(pydantic.BaseModel):
    cents: Annotated[int, pydantic.AfterValidator(lambda euros: euros * 100)]


@dataclass
class Charge:
    cents: int
    key: str = field(init=False)

    def __post_init__(self):
        self.key = uuid.uuid4().hex


@app.job(name="quote")
def quote() -> Price:
    return Price(cents=5)


@app.job(name="pay")
def pay(charge: Charge) -> str:
    return charge.key


@app.job(name="order")
def order(flow: Flow, charge: Charge) -> list[object]:
    """The stored job has read the quote, has enqueued the payment, and waits for the signal."""
    price = quote.enqueue().result()
    payment = pay.enqueue(charge)
    flow.wait("shipped")
    return [price.cents, charge.key, payment.result()]


def test_a_stored_journal_with_objects_continues():
    golden = json.loads(GOLDEN.read_text())
    with Kit(app, start="2026-01-01T00:01:00") as kit:
        for _ in range(golden["revision"]):  # new jobs and signals must get later numbers
            kit.client.put("revision")
        kit.client.txn((), [ops.put(k, bytes.fromhex(v)) for k, v in golden["keys"].items()])
        handle = app.handle(golden["id"])
        assert mark_of(handle.status().job).format == 5
        handle.signal("shipped")
        assert handle.result() == [500, golden["key"], golden["key"]]
        assert "pay" not in [status.name for status in kit.jobs()], "the child was enqueued again"
