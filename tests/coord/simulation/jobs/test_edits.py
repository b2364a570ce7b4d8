"""A few edited durable functions; `make sim-edits` runs thousands."""

from typing import Any

import pytest

from coord.simulation.edits.campaign import Verdict, play, shrink
from coord.simulation.edits.programs import EDITS, Case, Statement, draw_case, walk
from coord.workers.flows.digests import Digester
from coord.workers.flows.replay import failures, matching, randomness
from coord.workers.flows.replay.compensation import Compensation
from coord.workers.flows.replay.matching import Matcher
from coord.workers.flows.replay.run import Run
from coord.workers.flows.steps import Step

TIMEOUT = Statement(1, "timeout", "x", 5)
LOOP = Statement(2, "loop", items="ab", body=[Statement(3, "wait", "x", 3)])


def seeds(edit: str, count: int) -> range:
    return range(EDITS.index(edit), count * len(EDITS), len(EDITS))


@pytest.mark.parametrize("edit", EDITS)
def test_each_case_is_right_or_suspended(edit: str) -> None:
    verdicts = {seed: play(draw_case(seed)) for seed in seeds(edit, 40)[20:]}
    assert not {seed: each for seed, each in verdicts.items() if each.outcome == "wrong"}
    assert (Verdict("suspended") in verdicts.values()) == (edit != "none")


@pytest.mark.parametrize(
    ("edit", "owner", "name", "planted"),
    [
        pytest.param("set order", Digester, "digest", lambda *_: b"same", id="no arguments"),
        pytest.param("arguments", Run, "resolve", lambda *_: False, id="doubt means new"),
        pytest.param("rename", Matcher, "_renamed", lambda *_: None, id="renames unseen"),
        pytest.param("NameError", failures, "BUGS", (), id="bugs fail"),
        pytest.param("move+args", Matcher, "_with_trait", lambda *_: (), id="moves unseen"),
        pytest.param("swap waits", matching, "are_swapped", lambda *_: False, id="swaps unseen"),
    ],
)
def test_a_planted_fault_is_found_and_shrunk(
    monkeypatch: pytest.MonkeyPatch, edit: str, owner: Any, name: str, planted: object
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(owner, name, planted)
        cases = map(draw_case, seeds(edit, 500))
        case = shrink(next(each for each in cases if play(each).outcome == "wrong"))
    assert len(list(walk(case.old))) <= 6
    assert play(case).outcome != "wrong"


@pytest.mark.parametrize(
    ("kind", "owner", "name", "planted"),
    [
        pytest.param("step", Step, "qualified_name", "", id="no function"),
        pytest.param("undo", Compensation, "check_complete", lambda *_: None, id="undo lost"),
        pytest.param("uuid", randomness, "_draw", lambda *given: given[4], id="draws shift"),
    ],
)
def test_the_model_sees_a_planted_fault_that_few_seeds_reach(
    monkeypatch: pytest.MonkeyPatch, kind: str, owner: Any, name: str, planted: object
) -> None:
    removed = Statement(4, kind, "Cars.book", 2 if kind == "uuid" else 1)
    kept = [Statement(5, kind, "Hotels.book", 1), TIMEOUT, Statement(0, "fail")]
    case = Case("remove", False, [removed, *kept], kept, 1, {}, None)
    assert play(case).outcome != "wrong"
    monkeypatch.setattr(owner, name, planted)
    assert play(case).outcome == "wrong"


@pytest.mark.parametrize(("signals", "cancel_hour"), [({}, None), ({6: "x"}, 6)])
def test_a_timeout_ends_a_wait_unless_the_job_is_cancelled(
    signals: dict[int, str], cancel_hour: int | None
) -> None:
    case = Case("none", True, [TIMEOUT], [TIMEOUT], 1, signals, cancel_hour)
    assert play(case) == Verdict("right")


@pytest.mark.parametrize(
    ("added", "old"),
    [(Statement(9, "timeout", "x", 9), TIMEOUT), (Statement(9, "loop", items="ab"), LOOP)],
)
def test_an_added_timeout_or_loop_is_not_taken_for_the_next(
    added: Statement, old: Statement
) -> None:
    assert play(Case("add", True, [old], [added, old], 1, {}, None)) == Verdict("suspended")


@pytest.mark.parametrize("is_async", [False, True])
def test_the_key_of_a_crashed_step_does_not_pass_to_an_added_one(
    monkeypatch: pytest.MonkeyPatch, is_async: bool
) -> None:
    hotel, car = Statement(1, "idempotent", "Hotels.book"), Statement(2, "idempotent", "Cars.book")
    case = Case("add", is_async, [hotel], [car, hotel], 1, {}, None, crashes=(1,))
    assert play(case) == Verdict("right")
    monkeypatch.setattr(Step, "may_read_key", lambda *_: False)
    assert play(case).outcome == "wrong"


def test_a_loop_never_runs_in_the_first_round_of_another() -> None:
    added = Statement(9, "loop", items="ab", body=[Statement(8, "sleep", "x", 8)])
    assert play(Case("add", False, [LOOP], [added, LOOP], 1, {}, None)) == Verdict("suspended")


@pytest.mark.parametrize("is_async", [False, True])
def test_a_cancelled_function_starts_no_child_that_a_release_has_added(is_async: bool) -> None:
    old = [Statement(4, "undo", "Cars.book", 2), Statement(5, "wait", "x", 5)]
    case = Case("add", is_async, old, [Statement(6, "child", "child", 6), *old], 1, {}, 3)
    assert play(case) == Verdict("suspended")
