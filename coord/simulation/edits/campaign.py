"""Plays a case on the replay and on the model, and shrinks one in which they differ."""

from random import Random
from typing import NamedTuple

from attrs import evolve

from coord.simulation.edits.model import Model
from coord.simulation.edits.programs import Case, copy_of, walk
from coord.simulation.edits.worker import MemoryWorker

OUTCOMES = ("right", "suspended", "suspended again", "wrong")
RUNS_MAX = 500


class Verdict(NamedTuple):
    """One of OUTCOMES, and the reason for the last two."""

    outcome: str
    reason: str = ""


def play(case: Case) -> Verdict:
    """Compare each run with the model. A suspended job gets its old code back."""
    worker, model, delays = MemoryWorker(case), Model(case), Random(str(case.signals))
    program, outcome, has_diverged = case.old, "right", False
    worker.deploy(program)
    for run in range(RUNS_MAX):
        if run == case.deploy_run and case.new != case.old:
            worker.deploy(program := case.new)
        state, calls = worker.run(), model.calls
        stop_at = worker.last_probe if state == "suspended" else None
        expected = model.run(program, worker.hour, stop_at)
        if difference := _difference(worker, model, state, expected):
            return Verdict("wrong", f"run {run}, hour {worker.hour}: {difference}")
        if program is case.new and case.edit != "NameError":
            has_diverged |= model.calls > calls
        if state == "crashed":
            continue
        if state == "waiting":
            worker.hour = worker.wake_hour() + delays.choice((0, 0, 0, 3))
        elif state != "suspended":
            return Verdict(outcome)
        elif program is case.new:
            worker.deploy(program := case.old)
            outcome = "suspended"
        else:  # once the new code has recorded calls, the way back is an edit as well
            return Verdict("suspended again" if has_diverged else "wrong", worker.fault)
    return Verdict("wrong", "it never ends")


def _difference(worker: MemoryWorker, model: Model, state: str, expected: str) -> str:
    if worker.effects != model.effects:
        return f"steps {worker.effects}, expected {model.effects}"
    for key, result in worker.results.items():
        if result != (right := model.results.get(key, "no return")):
            return f"call {key} returned {result}, expected {right}"
    return "" if state == expected else f"{state}, expected {expected}"


def shrink(case: Case) -> Case:
    """Remove statements from both releases as long as the case stays wrong."""
    for site in sorted({each.site for _, each in walk(case.old + case.new)}):
        old, new = copy_of(case.old, site), copy_of(case.new, site)
        for deploy_run in range(1, case.deploy_run + 1):
            smaller = evolve(case, old=old, new=new, deploy_run=deploy_run)
            if play(smaller).outcome == "wrong":
                return shrink(smaller)
    return case
