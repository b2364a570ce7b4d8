"""Functions that were waiting under 0.3.0 end as they would have there, with the same effects."""

import json
from pathlib import Path

import pytest

from coord.client import ops
from coord.workers import Kit
from tests.workers.flows.golden_app import app, finish

CASES = json.loads((Path(__file__).parents[2] / "golden/journals-0.3.json").read_text())


@pytest.mark.parametrize("name", CASES)
def test_a_journal_of_the_last_release_continues(name: str) -> None:
    case = CASES[name]
    with Kit(app, start="2026-01-01T00:01:00") as kit:
        for _ in range(case["revision"]):  # new jobs and signals must get later numbers
            kit.client.put("revision")
        kit.client.txn((), [ops.put(k, bytes.fromhex(v)) for k, v in case["keys"].items()])
        assert finish(kit, name, case["id"]) == case["end"]
