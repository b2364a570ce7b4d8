"""The state of a run keeps its invariants, and only its owners assign it."""

import re
from pathlib import Path

import pytest

from coord.workers import flows
from coord.workers.errors import WorkerStopping
from coord.workers.flows.errors import Suspended
from coord.workers.flows.messages import Sleep
from coord.workers.flows.replay.run_state import Outcome
from coord.workers.functions.context import Retry, Snooze, Suspension


def test_a_refusal_replaces_a_sleep_and_nothing_replaces_the_refusal() -> None:
    outcome = Outcome()
    outcome.sleep(Sleep(5), Snooze(after=0.005))
    outcome.refuse("first")
    refusal = outcome.halt
    outcome.refuse("second")
    outcome.decide(WorkerStopping())
    outcome.suspend(Suspension("a bug", after=1, is_new=True))
    outcome.revoke_sleep()
    assert isinstance(refusal, Retry)
    assert (outcome.halt, outcome.wake_on) == (refusal, None)


@pytest.mark.parametrize("fault", ["", "a bug"])
def test_a_sleep_is_revoked_unless_it_waits_for_a_fix(fault: str) -> None:
    outcome = Outcome()
    outcome.note_fault(fault)
    outcome.sleep(Sleep(5), Snooze(after=0.005))
    outcome.revoke_sleep()
    assert isinstance(outcome.halt, Snooze) == (outcome.wake_on is not None) == bool(fault)


@pytest.mark.parametrize("is_refused", [False, True])
def test_a_pause_ends_but_a_refusal_during_it_stays(is_refused: bool) -> None:
    outcome = Outcome()
    outcome.pause()
    halts = [outcome.halt]
    if is_refused:
        outcome.refuse("its claim was lost")
    outcome.resume()
    halts.append(outcome.halt)
    assert list(map(type, halts)) == [Suspended, Retry if is_refused else type(None)]


def test_no_module_assigns_the_state_of_a_run_from_outside() -> None:
    parts = "journal|outcome|cancellation|open_calls|trail|work"
    assignment = re.compile(rf"\b(_?run\.\w+|(_?run|self)\.({parts})\.\w+) [-+|&]?= ")
    paths = Path(flows.__file__).parent.rglob("*.py")
    assert [path.name for path in paths if assignment.search(path.read_text())] == []
