"""Journals that 0.12.0 left in an outage finish, and what level 9 adds keeps its stored form."""

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest

from coord.client import ops
from coord.workers import Kit, State, StepFailed
from coord.workers.flows.records import Kind, Record, Status, decode_record
from coord.workers.flows.values import Values
from coord.workers.jobs.fields.headers import LENT_KEY
from coord.workers.jobs.fields.stored_fields import level_of
from coord.workers.jobs.job import Job, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import KEPT_KEY
from tests.workers.flows.golden_orders_app import app, effects, outages

GOLDEN = Path(__file__).parents[2] / "golden"
ORDERS = json.loads((GOLDEN / "orders-0.12.json").read_text())


@pytest.mark.parametrize("name", ORDERS)
def test_an_order_of_the_previous_release_has_each_effect_once(name):
    case = ORDERS[name]
    outages.clear()
    effects[:] = case["effects"]
    start = datetime.fromtimestamp(case["now_unix_ms"] / 1000, UTC)
    with Kit(app, start=start, check_flows=False, check_failures=False) as kit:
        for _ in range(case["revision"]):  # new jobs must get later numbers
            kit.client.put("revision")
        kit.client.txn((), [ops.put(k, bytes.fromhex(v)) for k, v in case["keys"].items()])
        for child in kit.jobs(state=State.DEAD):
            app.jobs.replay(child.id)
        kit.advance(hours=3)
        assert app.handle(case["id"]).status().ending
    ending = ["unpacked", "refunded"] if name == "half undone" else ["labelled", "shipped"]
    assert effects == ["charged", "packed", *ending]


def test_the_forms_of_level_9_stay_readable():
    golden = json.loads((GOLDEN / "durable-level-9.json").read_text())
    job = decode_job(golden["job"].encode())
    assert (job, level_of(job)) == (Job("sync", _declared_key="hash"), 9)
    assert decode_record(bytes.fromhex(golden["record"])) == Record(
        Kind.STEP, Status.FAILED, was_answered=True, failing_since_unix_ms=5, action_count=2
    )
    group = Values(None, "").decode_error(bytes.fromhex(golden["group"]), StepFailed("failed"))
    assert group.subgroup(KeyError).exceptions[0].args == ("sofa",)
    assert golden["awaited_retries"].encode() == Places().awaited_retries
    assert golden["awaited_copies"].encode() == Places().awaited_copies
    assert golden["group_copies"].encode() == Places().group_copies("family")
    assert golden["unique_request"].encode() == Places().unique_request("hash")
    assert golden["lent_key"] == LENT_KEY
    assert golden["kept_key"].encode() == KEPT_KEY
