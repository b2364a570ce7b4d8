"""Jobs that 0.11.0 began with a form that no longer exists finish after the documented edit."""

import json
from pathlib import Path

import pytest

from coord.client import ops
from coord.workers import JournalNotEditable, State
from tests.workers.flows.removed_forms import CASES, LOOP, STEPS

GOLDEN = json.loads((Path(__file__).parents[2] / "golden/journals-0.11-forms.json").read_text())


def load(releases, name):
    recorded = GOLDEN[name]
    client = releases.kit.client
    for _ in range(recorded["revision"]):  # new signals must get later numbers
        client.put("revision")
    client.txn((), [ops.put(key, bytes.fromhex(value)) for key, value in recorded["keys"].items()])
    releases.handle = releases.app.handle(recorded["id"])
    releases.effects += recorded["effects"]


def finish(releases):
    releases.kit.advance(hours=1)
    while releases.state is State.LATER:
        assert not releases.suspension
        releases.go()
    assert releases.state is State.DONE
    return ", ".join(releases.effects)


@pytest.mark.parametrize("name", [name for name in CASES if name != "added, not caught up"])
def test_a_job_finishes_with_each_effect_once(releases, name):
    load(releases, name)
    releases.deploy(CASES[name].new, STEPS)
    assert finish(releases) == CASES[name].effects


def test_a_job_that_has_missed_an_added_call_waits_for_a_decision(releases):
    case = CASES["added, not caught up"]
    load(releases, "added, not caught up")
    releases.deploy(case.new, STEPS)
    assert "fee at" in releases.suspension
    assert releases.effects == ["bill 0", "bill 1"]
    releases.resolve("new")
    assert finish(releases) == case.effects


@pytest.mark.parametrize("is_recorded_now", [False, True])
def test_no_decision_lets_repeat_begin_a_flow_loop_again(releases, is_recorded_now):
    if is_recorded_now:
        releases.deploy(LOOP, STEPS)
        releases.go()
    else:
        load(releases, "loop")
    releases.deploy("flow.repeat(months, 0)", STEPS)
    assert "could repeat those rounds" in releases.suspension
    for choice in ("same", "new"):
        with pytest.raises(JournalNotEditable, match="could repeat those rounds"):
            releases.resolve(choice)
    patched = f"if flow.patch('repeat'): return flow.repeat(months, 0)\n{LOOP}"
    releases.deploy(patched, STEPS)
    assert finish(releases) == CASES["loop"].effects


def test_a_round_function_can_be_renamed_once_this_release_has_saved_a_round(releases):
    renamed = "def renamed(flow, month): return months(flow, month)\nflow.repeat(renamed, 0)"
    load(releases, "repeat")
    releases.deploy(renamed, STEPS)
    assert releases.app.flows.view(releases.handle.id).choices == []
    releases.deploy(CASES["repeat"].new, STEPS)
    releases.go()
    releases.deploy(renamed, STEPS)
    releases.resolve("same")
    assert finish(releases) == CASES["repeat"].effects
