"""A few edited durable functions; `make sim-edits` runs thousands."""

from typing import Any

import pytest
from attrs import evolve

from coord.workers.flows import identity
from coord.workers.flows.check import DryRun, Forecast
from coord.workers.flows.journal import Journal
from coord.workers.flows.records import Kind, Record, Status
from coord.workers.flows.replay import failures, matching
from coord.workers.flows.replay.divergence import Rule
from coord.workers.flows.replay.lifecycle import Replay
from coord.workers.flows.replay.patches import Patches
from coord.workers.flows.replay.run import Run
from coord.workers.flows.steps import Step
from simulation.edits.campaign import CaseResult, play, shrink
from simulation.edits.patches.campaign import play_patches
from simulation.edits.programs import EDITS, HARMLESS, Case, Statement, draw_case, walk

DROP = Record(Kind.RESOLUTION, Status.DONE)
TIMEOUT = Statement(1, "timeout", "x", 5)
LOOP = Statement(2, "loop", items="ab", body=[Statement(3, "wait", "x", 3)])


def seeds(edit: str, count: int) -> range:
    return range(EDITS.index(edit), count * len(EDITS), len(EDITS))


@pytest.mark.parametrize("edit", EDITS)
def test_each_case_is_right_or_suspended(edit: str) -> None:
    decisions = {seed: play(draw_case(seed)) for seed in seeds(edit, 14)}
    assert not {seed: each for seed, each in decisions.items() if each.outcome == "wrong"}
    assert (CaseResult("suspended") in decisions.values()) == (edit not in HARMLESS)


@pytest.mark.parametrize(
    ("edit", "owner", "name", "planted"),
    [
        pytest.param("data", identity.Hasher, "parts", lambda *_, **__: {}, id="no arguments"),
        pytest.param("setting", Rule, "check", lambda *_: None, id="no rule"),
        pytest.param("return", Replay, "_follow_journal", lambda *_: None, id="returns early"),
        pytest.param("NameError", failures, "BUGS", (), id="bugs fail"),
        pytest.param("step key", failures, "BUGS_UNLESS_RAISED", (), id="steps undo"),
        pytest.param("signal class", Run, "decision", lambda *_: DROP, id="signals dropped"),
        pytest.param("module", matching, "is_same_function", str.__eq__, id="modules count"),
        pytest.param("add", DryRun, "forecast", lambda *_: Forecast("continues"), id="blind check"),
    ],
)
def test_a_planted_fault_is_found_and_shrunk(
    monkeypatch: pytest.MonkeyPatch, edit: str, owner: Any, name: str, planted: object
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(owner, name, planted)
        cases = map(draw_case, seeds(edit, 500))
        case = shrink(next(each for each in cases if play(each).outcome == "wrong"))
    assert len(list(walk(case.old))) <= 8
    assert play(case).outcome != "wrong"


@pytest.mark.parametrize(("signals", "cancel_hour"), [({}, None), ({6: "x"}, 6)])
def test_a_timeout_ends_a_wait_unless_the_job_is_cancelled(
    signals: dict[int, str], cancel_hour: int | None
) -> None:
    case = Case("none", True, [TIMEOUT], [TIMEOUT], 1, signals, cancel_hour)
    assert play(case) == CaseResult("right")


def test_an_added_timeout_is_not_taken_for_the_next() -> None:
    added = Statement(9, "timeout", "y", 9)
    assert play(Case("add", True, [TIMEOUT], [added, TIMEOUT], 1, {}, None)) == CaseResult(
        "suspended"
    )


@pytest.mark.parametrize("is_async", [False, True])
def test_the_key_of_a_crashed_step_does_not_pass_to_an_added_one(
    monkeypatch: pytest.MonkeyPatch, is_async: bool
) -> None:
    hotel, car = Statement(1, "idempotent", "Hotels.book"), Statement(2, "idempotent", "Cars.book")
    case = Case("add", is_async, [hotel], [car, hotel], 1, {}, None, crashes=(1,))
    assert play(case) == CaseResult("suspended")
    monkeypatch.setattr(Step, "may_read_key", lambda *_: False)
    assert play(case).outcome == "wrong"


def test_a_loop_never_runs_in_the_first_round_of_another() -> None:
    added = Statement(9, "loop", items="ab", body=[Statement(8, "sleep", "x", 8)])
    assert play(Case("add", False, [LOOP], [added, LOOP], 1, {}, None)) == CaseResult("suspended")


@pytest.mark.parametrize("is_async", [False, True])
def test_a_cancelled_function_starts_no_child_that_a_release_has_added(is_async: bool) -> None:
    old = [Statement(4, "undo", "Cars.book", 2), Statement(5, "wait", "x", 5)]
    case = Case("add", is_async, old, [Statement(6, "child", "child", 6), *old], 1, {}, 3)
    assert play(case) == CaseResult("suspended")


def test_a_wait_is_not_ended_by_the_timeout_of_the_one_that_it_has_replaced() -> None:
    first, second = Statement(2, "timeout", "x", 2), Statement(3, "timeout", "y", 3)
    case = Case("swap waits", True, [first, second], [second, first], 2, {}, None)
    assert play(case) == CaseResult("suspended")


@pytest.mark.parametrize("is_swapped", [False, True])
def test_a_timeout_that_has_fired_does_not_end_another_wait(is_swapped: bool) -> None:
    sleep, other = Statement(2, "sleep", "x", 9), Statement(3, "timeout", "y", 6)
    new = [other, sleep, TIMEOUT if is_swapped else evolve(other, site=4)]
    case = Case("swap waits", True, [TIMEOUT, sleep, other], new, 2, {2: "y"}, None)
    assert play(case) == CaseResult("suspended")


@pytest.mark.parametrize("signals", [{}, {10: "x"}])
def test_a_limit_that_replaces_a_timeout_keeps_its_end(signals: dict[int, str]) -> None:
    later = evolve(TIMEOUT, site=2)
    new = [evolve(TIMEOUT, kind="wait", number=50), later]
    case = Case("longer wait", True, [TIMEOUT, later], new, 1, signals, None)
    assert play(case) == CaseResult("right")


def test_identical_waits_keep_their_results_when_a_step_is_moved_past_them() -> None:
    wait, step = Statement(2, "first", "x", 2), Statement(3, "step", "Mail.send", 1)
    last = Statement(4, "sleep", "x", 9)
    old, new = (
        [Statement(1, "set", items="abc", body=e), last] for e in ([wait, step], [step, wait])
    )
    assert play(Case("move", False, old, new, 4, {6: "x"}, None)) == CaseResult("right")


def test_patched_functions_do_what_the_model_does():
    assert set(map(play_patches, range(25))) == {CaseResult("right"), CaseResult("suspended")}


@pytest.mark.parametrize(
    ("owner", "name", "planted"),
    [
        pytest.param(Patches, "_was_passed_before", lambda *_: False, id="retroactive"),
        pytest.param(Patches, "deprecate", Patches.is_applied, id="deprecation ignored"),
        pytest.param(Journal, "note_idle", lambda _: None, id="ended branches"),
    ],
)
@pytest.mark.campaign
def test_a_planted_bug_in_patches_is_found(monkeypatch, owner, name, planted):
    monkeypatch.setattr(owner, name, planted)
    assert any(play_patches(seed).outcome == "wrong" for seed in range(300))
