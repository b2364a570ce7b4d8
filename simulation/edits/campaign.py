"""Plays a case on the replay and on the model, and shrinks one in which they differ."""

from random import Random
from typing import NamedTuple

from attrs import evolve

from simulation.edits.model import Model
from simulation.edits.programs import HARMLESS, MISTAKES, Case, copy_of, walk
from simulation.edits.worker import MemoryWorker

OUTCOMES = ("right", "suspended", "wrong")
RUNS_MAX = 500
_FAULTS = ("NameError", *MISTAKES, "signal class")


class CaseResult(NamedTuple):
    """One of OUTCOMES, and the reason for the last."""

    outcome: str
    reason: str = ""


def play(case: Case) -> CaseResult:
    """Compare each run with the model, and with the check of its release.

    A suspended job must have done nothing, and must go on when it gets its old release back.

    The "check" is the dry run that predicts whether a release would suspend the job. A run is one
    replay of the durable function.
    """
    worker = MemoryWorker(case)
    model = Model(case)
    delays = Random(str(case.signals))
    (old, new) = case.releases
    outcome = "right"
    worker.deploy(release := old)
    for run in range(RUNS_MAX):
        if run == case.deploy_run:
            worker.deploy(release := new)
        forecast = worker.check()
        state = worker.run()
        is_stopped = state == "suspended" and not worker.has_begun
        expected = "suspended" if is_stopped else model.run(release, worker.hour)
        reason = _difference(worker, model, state, expected)
        if state == "suspended" and (release is old or case.edit in HARMLESS):
            reason = reason or f"needlessly suspended: {worker.fault}"
        # The dry run cannot find a bug in code that the job has not reached yet.
        is_unseen = worker.has_begun and case.edit in _FAULTS
        is_foreseen = "drop" in forecast.choices and case.edit == "signal class"
        is_predicted = forecast.outcome == "suspended"
        if is_predicted != (state == "suspended" and not is_unseen) and not is_foreseen:
            reason = reason or f"{state} {worker.fault}, but the check says {forecast}"
        if reason:
            return CaseResult("wrong", f"run {run}, hour {worker.hour}: {reason}")
        if state == "waiting":
            worker.hour = worker.wake_hour() + delays.choice((0, 0, 0, 3))
        elif state == "suspended":
            worker.deploy(release := old)
            outcome = "suspended"
        elif state != "crashed":
            return CaseResult(outcome)
    return CaseResult("wrong", "it never ends")


def _difference(worker: MemoryWorker, model: Model, state: str, expected: str) -> str:
    if worker.effects != model.effects:
        return f"steps {worker.effects}, expected {model.effects}"
    if worker.signals != sorted(model.signals):
        return f"signals {worker.signals} are left, expected {sorted(model.signals)}"
    for key, result in worker.results.items() if state != "suspended" else ():
        if result != (right := model.results.get(key, "no return")):
            return f"call {key} returned {result}, expected {right}"
    return "" if state == expected else f"{state} {worker.fault}, expected {expected}"


def shrink(case: Case) -> Case:
    """Remove statements from both releases as long as the case stays wrong."""
    for site in sorted({statement.site for _, statement in walk(case.old + case.new)}):
        old = copy_of(case.old, site)
        new = copy_of(case.new, site)
        for deploy_run in range(1, case.deploy_run + 1):
            smaller = evolve(case, old=old, new=new, deploy_run=deploy_run)
            if play(smaller).outcome == "wrong":
                return shrink(smaller)
    return case
