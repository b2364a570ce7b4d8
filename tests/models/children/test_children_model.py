"""The rules for failing jobs and broken children, checked in the model on a virtual clock.

Each run must keep the rules, and cost no more than the same run on 0.10.0. `model/0.10.0.txt` has
those costs, as `python -m tests.models.children` printed them there.
"""

import logging
from collections import Counter
from pathlib import Path

import pytest
import structlog
from attrs import asdict

from coord.workers.worker.children import effort, trial_rules
from coord.workers.worker.children.failure_streaks import Streak
from coord.workers.worker.children.replacements import Replacements
from coord.workers.worker.committing import settlement
from tests.models.children.scenarios import EXCLUSIVE_HOOKS, Scenario
from tests.models.children.world import Measures, World

pytestmark = pytest.mark.quick

OUTAGES = ("outage", "restart", "poison")
SAMPLE = (
    "plain model bad-job 0",
    "siblings gpu release+expired 0",
    "plain lazy-lock expired 0",
    "batch none bad-job 0",
    "async model release+bad-job 0",
    "busy-async lock bad-job 0",
)


def needs_room(scenario):
    return scenario.hook in (*EXCLUSIVE_HOOKS, "gpu")


# Where the rules conflict: the runs, and by how much they may exceed their cost on 0.10.0.
CONFLICTS = {
    "the old child serves while a trial child runs": (lambda _: True, {"processes": 1}),
    "a child makes room to save a last attempt": (needs_room, {"killed": 2, "delay_s": 2}),
    "a child with a device makes room for one that cannot import the release": (
        lambda scenario: scenario.hook == "gpu" and "release" in scenario.fault,
        {"delay_s": 65},
    ),
    "a temporary error ends during the trial, which looks like a cure": (
        lambda scenario: scenario.fault in (*OUTAGES, "flaky"),
        {"killed": 2, "delay_s": 13},
    ),
    "up to three broken children end at other moments, with other background programs": (
        lambda scenario: "expired" in scenario.fault,
        {"killed": 3},
    ),
    "jobs that have waited less use up their attempts before the outage ends": (
        lambda scenario: scenario.fault in OUTAGES,
        {"dead": 2},
    ),
    "jobs that used to die wait for a busy shared child that is in the way": (
        lambda scenario: scenario.kind == "busy-async" and needs_room(scenario),
        {"waiting": 2},
    ),
}
# A postponed job returns after a second, and the model looks once a second.
RESOLUTION = {"delay_s": 2, "silent_s": 2}


@pytest.fixture(autouse=True)
def quiet_log():
    """Formatting the log would take longer than the runs."""
    before = structlog.get_config()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    yield
    structlog.configure(**before)


def read_baseline():
    _, *lines = (Path(__file__).parent / "0.10.0.txt").read_text().splitlines()
    rows = (line.split() for line in lines)
    return {" ".join(row[:4]): Measures(*map(int, row[4:])) for row in rows}


BASELINE = read_baseline()


def draw(name):
    *cell, seed = name.split()
    return Scenario.draw(*cell, int(seed))


def find_broken_rules(scenario, measures):
    is_isolated = scenario.has_bad_job and not needs_room(scenario)
    # The jobs in one call with a bad job fail with it, and wait for a trial child with it.
    is_delayed = measures.delay_s > RESOLUTION["delay_s"] and scenario.kind != "batch"
    disturbs = measures.dead or measures.killed or is_delayed
    # No other child can run the function while the endless job lasts, as in 0.10.0.
    has_way_out = (scenario.kind, scenario.hook) != ("busy-async", "lazy-lock")
    rules = {
        "one bad job affects others": is_isolated and disturbs,
        "a job dies of its child": scenario.attempts >= 3 and has_way_out and measures.broken,
        "waiting spends tokens": measures.tokens,
        "a wait is not reported": measures.silent_s > RESOLUTION["silent_s"],
    }
    return [rule for rule, is_broken in rules.items() if is_broken]


def find_regressions(scenario, measures):
    """Return the measures in which a run is worse than on 0.10.0, beyond the listed conflicts."""
    allowed = Counter(asdict(BASELINE[scenario.name])) + Counter(RESOLUTION)
    for applies, costs in CONFLICTS.values():
        allowed.update(costs if applies(scenario) else {})
    costs = asdict(measures, filter=lambda field, _: field.name != "starts")
    return [name for name, cost in costs.items() if cost > allowed[name]]


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=() if name in SAMPLE else pytest.mark.campaign) for name in BASELINE],
)
def test_a_run_keeps_the_rules_and_is_no_worse_than_before(name):
    scenario = draw(name)
    measures = World(scenario).run()
    assert find_broken_rules(scenario, measures) + find_regressions(scenario, measures) == []


@pytest.mark.parametrize("kind", ["siblings", "async"])
def test_without_trial_children_a_worker_has_no_extra_process(kind):
    scenario = Scenario(kind, "model", "expired", 0, "quiet", 5, False, 1, 0)
    measures = World(scenario, no_trial_child=True).run()
    assert (measures.processes, measures.dead) == (3 if kind == "siblings" else 1, 0)


def always(*_, **__):
    return True


def never(*_, **__):
    return False


PLANTED_BUGS = {
    "one job condemns a child": (Streak, "has_several_jobs", True, "bad-job"),
    "no job is at risk": (trial_rules, "_is_at_risk", never, "expired"),
    "every child counts as new": (trial_rules, "_is_new", always, "expired"),
    "no refund": (settlement, "_build_refund_ops", lambda *_: [], "bad-job"),
    "no warning": (effort.Effort, "describe_wait", never, "release+bad-job"),
    "the old child never stays": (Replacements, "_must_make_room", always, "release+bad-job"),
}


@pytest.mark.long
@pytest.mark.parametrize("bug", PLANTED_BUGS)
def test_the_model_finds_a_planted_bug(bug, monkeypatch):
    *planted, fault = PLANTED_BUGS[bug]
    scenario = Scenario("plain", "model", fault, 0, "lone", 5, True, 1, 25)
    assert not find_broken_rules(scenario, World(scenario).run())
    monkeypatch.setattr(*planted)
    assert find_broken_rules(scenario, World(scenario).run())
