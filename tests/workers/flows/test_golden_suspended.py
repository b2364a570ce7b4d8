"""The stored form of a suspended job and of its entry in the index."""

import json
from pathlib import Path

from coord.client import ops
from coord.workers import App, Flow, Kit
from coord.workers.flows.records import Kind, Record, Status, decode_record
from coord.workers.flows.suspensions import SuspendedGroup

GOLDEN = Path(__file__).parents[2] / "golden/suspended-1.json"

app = App()


def charge(cents: int) -> int:
    return cents


@app.job(name="refund")
def refund(flow: Flow) -> int:
    charged = flow.step(charge, 7)  # the record has 5
    flow.wait("approval")
    return charged


def test_a_stored_suspension_is_counted_and_decided() -> None:
    golden = json.loads(GOLDEN.read_text())
    index = "coord/queue/default/suspended/"
    assert index + golden["id"].partition(":")[2] in golden["keys"]
    with Kit(app, start="2026-01-01T00:00:10", check_flows=False) as kit:
        for _ in range(golden["revision"]):  # the signal must get a later number
            kit.client.put("revision")
        kit.client.txn((), [ops.put(k, bytes.fromhex(v)) for k, v in golden["keys"].items()])
        group = golden["group"] | {"choices": ("same", "new"), "needing_person": 1}
        assert app.flows.suspended() == [SuspendedGroup(**group)]
        assert app.flows.resolve_all(golden["id"], "same") == 1
        kit.run()  # a decision is for one line, and this release has the call on another
        suspension = app.flows.view(golden["id"]).suspension
        assert suspension is not None
        assert suspension.diverged_step == "charge#1"
        assert app.flows.resolve_all(golden["id"], "same") == 1
        handle = app.handle(golden["id"])
        handle.signal("approval")
        assert handle.result() == 5
        assert not kit.client.get(index, prefix=True).kvs


def test_a_suspension_of_level_6_names_its_step() -> None:
    record = decode_record(bytes.fromhex(GOLDEN.with_name("suspension-6.hex").read_text()))
    assert record == Record(Kind.SUSPENSION, Status.WAITING, diverged_step="charge#1")
