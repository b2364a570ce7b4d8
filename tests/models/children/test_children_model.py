"""The rules for failing jobs and broken children, checked in the model on a virtual clock.

Each run must keep the rules, and cost no more than the same run on 0.10.0, except as `EXTRA_COSTS`
lists. `0.10.0.txt` has those costs, as `python -m tests.models.children` printed them there.
"""

import logging
from collections import ChainMap
from pathlib import Path

import pytest
import structlog
from attrs import asdict

from coord.workers.worker.children import effort, trial_rules
from coord.workers.worker.children.failure_streaks import Streak
from coord.workers.worker.children.replacements import Replacements
from coord.workers.worker.committing import settlement
from tests.models.children import children, world
from tests.models.children.scenarios import EXCLUSIVE_HOOKS, JOB_GAPS_S, Scenario
from tests.models.children.world import Measures, World

pytestmark = pytest.mark.quick

SAMPLE = (
    "plain model bad-job 0",
    "siblings gpu release+expired 0",
    "plain lazy-lock expired 0",
    "batch none bad-job 0",
    "async model release+bad-job 0",
    "busy-async lock bad-job 0",
    "plain gpu release+bad-job 0",
    "plain none poison 1",
)


def needs_room(scenario):
    return scenario.hook in (*EXCLUSIVE_HOOKS, "gpu")


# Every run that costs more than on 0.10.0, with the reason and the exact difference.
EXTRA_COSTS = {
    "a child ends, or jobs wait for a busy one, to save a job that used to die": {
        "plain gpu release+expired 0": {"killed": 2},
        "siblings gpu poison 0": {"killed": 1},
        "siblings model release+expired 1": {"killed": 2},
        "async lock restart 0": {"killed": 2},
        "busy-async lock poison 0": {"killed": 1},
        "busy-async licence expired 1": {"killed": 1},
        "busy-async lock expired 0": {"waiting": 1},
        "busy-async lock expired 1": {"waiting": 1},
        "busy-async licence poison 0": {"waiting": 1},
    },
    "a child makes room for a last attempt, although it turns out not to be the cause": {
        "plain lock flaky 0": {"killed": 1},
        "plain lock flaky 1": {"killed": 1},
        "plain lazy-lock restart 0": {"killed": 1},
    },
    "an outage ends during the trial, which looks like a cure, so a slow hook runs again": {
        "plain model outage 0": {"delay_s": 7},
        "batch model outage 0": {"delay_s": 9},
    },
    "both releases end children, but now at a moment with one more background program": {
        "plain lazy-lock bad-job 1": {"killed": 1},
        "busy-async lazy-lock release+bad-job 0": {"killed": 1},
        "siblings model expired 1": {"killed": 1},
        "siblings gpu expired 1": {"killed": 1},
        "async scratch poison 1": {"killed": 1},
    },
    "a restart pauses jobs four seconds later, so two more spend all attempts in the outage": {
        "plain model restart 0": {"dead": 2},
    },
}
# A postponed job returns after a second, and the model looks once a second.
RESOLUTION = {"delay_s": 2, "silent_s": 2}
TRIAL_CHILD = {"processes": 1}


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


def find_extra_costs(scenario, measures):
    """Return by how much each measure of a run exceeds that on 0.10.0."""
    before = asdict(BASELINE[scenario.name])
    costs = asdict(measures, filter=lambda field, _: field.name != "starts")
    differences = {name: cost - before[name] for name, cost in costs.items()}
    tolerances = RESOLUTION | TRIAL_CHILD
    return {name: extra for name, extra in differences.items() if extra > tolerances.get(name, 0)}


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=() if name in SAMPLE else pytest.mark.campaign) for name in BASELINE],
)
def test_a_run_keeps_the_rules_and_is_no_worse_than_before(name):
    scenario = draw(name)
    measures = World(scenario).run()
    assert find_broken_rules(scenario, measures) == []
    assert find_extra_costs(scenario, measures) == ChainMap(*EXTRA_COSTS.values()).get(name, {})


def test_retries_wait_for_the_successor_if_a_new_child_fails_several_jobs():
    # Only the job that meets the outage of 50 seconds first dies, as on 0.10.0.
    assert World(draw("siblings model poison 41")).run().dead == 1


def test_single_attempts_wait_while_a_broken_release_keeps_the_child_with_the_device():
    measures = World(draw("plain gpu release+expired 43")).run()
    assert (measures.dead, measures.waiting, measures.delay_s) == (3, 0, 0)


def test_the_wait_of_a_last_attempt_is_reported_after_the_replacement_has_ended():
    assert World(draw("siblings gpu restart 41")).run().silent_s <= RESOLUTION["silent_s"]


@pytest.mark.parametrize("kind", ["siblings", "async"])
def test_without_trial_children_a_worker_has_no_extra_process(kind):
    scenario = Scenario(kind, "model", "expired", 0, "quiet", 5, False, 1, 0)
    measures = World(scenario, no_trial_child=True).run()
    assert (measures.processes, measures.dead) == (3 if kind == "siblings" else 1, 0)


@pytest.mark.parametrize(("hook", "seed"), [("none", 1), ("database", 0)])
def test_last_attempts_avoid_the_siblings_of_a_replaced_child(hook, seed, monkeypatch):
    # The jobs are so slow and frequent that the successor is busy when the waiting ones return.
    monkeypatch.setattr(children, "JOB_S", 0.5)
    monkeypatch.setitem(JOB_GAPS_S, "busy", 1.0)
    monkeypatch.setattr(world, "LAST_JOB_S", 75.0)
    measures = World(Scenario("siblings", hook, "expired", seed, "busy", 3, False, 1, 8)).run()
    assert (measures.dead, measures.waiting) == (0, 0)


@pytest.mark.parametrize(("fault", "seed"), [("expired", 3), ("restart", 8)])
def test_last_attempts_avoid_siblings_if_another_function_condemns_the_child(
    fault, seed, monkeypatch
):
    # Both functions use the same token of an HTTP service.
    find_failure = children.ModelChild._find_failure
    monkeypatch.setattr(
        children.ModelChild,
        "_find_failure",
        lambda child, _, members: find_failure(child, "work", members),
    )
    unavailable = "HTTPError: HTTP Error 503: Service Unavailable"
    monkeypatch.setattr(children, "DATABASE_DOWN", unavailable)
    monkeypatch.setitem(children.ERRORS, "outage", unavailable)
    monkeypatch.setattr(children, "JOB_S", 0.2)
    monkeypatch.setitem(JOB_GAPS_S, "busy", 1.0)
    monkeypatch.setattr(world, "OTHER_GAP_S", 0.5)
    monkeypatch.setattr(world, "LAST_JOB_S", 55.0)
    measures = World(Scenario("siblings", "database", fault, seed, "busy", 3, False, 1, 8)).run()
    assert (measures.dead, measures.waiting) == (0, 0)


def always(*_, **__):
    return True


def never(*_, **__):
    return False


PLANTED_BUGS = {
    "one job condemns a child": (Streak, "has_several_jobs", True, "bad-job"),
    "no job is at risk": (trial_rules, "_is_at_risk", never, "expired"),
    "every child counts as working": (trial_rules, "_has_worked", always, "expired"),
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
