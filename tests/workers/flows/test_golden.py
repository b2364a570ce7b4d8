"""Functions that were waiting under a release end as they would have, with the same effects.

The journals of 0.5 were written by the oldest supported Python. CI runs this on the newest too.
"""

import json
from pathlib import Path

import pytest

from coord.client import ops
from coord.workers import Kit
from tests.workers.flows.golden_app import app, finish

GOLDEN = Path(__file__).parents[2] / "golden"
CASES = {
    (release, name): case
    for release in ("0.3", "0.4", "0.4-timeouts-loops", "0.4-draws", "0.5", "0.11-class-names")
    for name, case in json.loads((GOLDEN / f"journals-{release}.json").read_text()).items()
}


@pytest.mark.parametrize(("release", "name"), CASES)
def test_a_journal_of_a_release_continues(release: str, name: str) -> None:
    case = CASES[release, name]
    with Kit(app, start="2026-01-01T00:01:00") as kit:
        for _ in range(case["revision"]):  # new jobs and signals must get later numbers
            kit.client.put("revision")
        kit.client.txn((), [ops.put(k, bytes.fromhex(v)) for k, v in case["keys"].items()])
        assert finish(kit, name, case["id"]) == case["end"]
