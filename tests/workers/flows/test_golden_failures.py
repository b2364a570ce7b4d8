"""A step that 0.13.0 has failed stays failed, although this release would still retry it."""

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest

from coord.client import ops
from coord.workers import Kit
from tests.workers.flows.golden_failures_app import app, effects

CASES = json.loads((Path(__file__).parents[2] / "golden" / "failures-0.13.json").read_text())


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("before its last attempt", ["shipped", "invoiced"]),
        ("fallen back", ["apologized"]),
        ("about to undo", ["refunded"]),
    ],
)
def test_the_function_continues_on_its_recorded_path(name, expected):
    case = CASES[name]
    effects.clear()
    start = datetime.fromtimestamp(case["now_unix_ms"] / 1000, UTC)
    with Kit(app, start=start, check_flows=False, check_failures=False) as kit:
        for _ in range(case["revision"]):  # the keys must get later revisions than they name
            kit.client.put("revision")
        kit.client.txn((), [ops.put(k, bytes.fromhex(v)) for k, v in case["keys"].items()])
        kit.advance(hours=2)
        assert app.handle(case["id"]).status().ending
    assert effects == expected
