"""The rules for failing jobs and broken children, checked in the model on a virtual clock."""

import logging

import pytest
import structlog

from coord.workers.child_protocol import AskIdle
from coord.workers.worker.children import demand, failure_streaks, recycler
from coord.workers.worker.children.child_group import ChildGroup
from coord.workers.worker.children.child_pool import ChildPool
from tests.models.children.children import ModelChild
from tests.models.children.scenarios import CELLS, NEW_CODE, Scenario
from tests.models.children.world import World
from tests.tiers import sampled


@pytest.fixture(autouse=True)
def quiet_log():
    """Formatting the log would take longer than the runs."""
    before = structlog.get_config()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    yield
    structlog.configure(**before)


def lone_job(kind, hook, fault, lasts_s=25):
    """Return a scenario in which one job with default retries meets the fault."""
    return Scenario(kind, hook, fault, 0, "lone", None, False, 1, lasts_s)


def find_broken_rules(scenario, measures):
    rules = {
        "a job is held back": measures.held_back,
        "failures choose a process": measures.misplaced,
        "more children than places": measures.processes > scenario.places,
        "several children are recycled at once": measures.recycling > 1,
        "a hook is not left": measures.skipped_cleanups,
        "a single attempt is interrupted": measures.interrupted,
        "a broken release ends the last child": measures.childless_s,
        "a job with default retries dies": scenario.attempts is None and measures.dead,
        "a job does not end": measures.waiting,
        "an idle child stays": measures.idle_children,
        "background work is cut short": measures.cut_work,
    }
    return [rule for rule, is_broken in rules.items() if is_broken]


@pytest.mark.parametrize("cell", sampled([" ".join(cell) for cell in CELLS]))
def test_a_run_keeps_the_rules(cell):
    scenario = Scenario.draw(*cell.split(), 0)
    assert find_broken_rules(scenario, World(scenario).run()) == []


def test_a_broken_child_is_recycled_once_after_five_minutes():
    scenario = lone_job("plain", "lock", "expired")
    measures = World(scenario).run()
    assert find_broken_rules(scenario, measures) == []
    assert (measures.starts, measures.warnings) == (1, set())


@pytest.mark.parametrize("kind", ["plain", "siblings", "busy-async"])
@pytest.mark.parametrize("fault", ["restart", "poison"])
def test_no_job_dies_of_an_outage_of_an_hour_that_breaks_its_child(kind, fault):
    scenario = lone_job(kind, "none", fault, lasts_s=3600)
    assert find_broken_rules(scenario, World(scenario).run()) == []


@pytest.mark.parametrize("fault", ["restart", "release+expired"])
def test_the_text_of_errors_changes_nothing(fault):
    scenario = Scenario("plain", "lock", fault, 0, "quiet", None, False, 1, 600)
    assert World(scenario, disguise=lambda _: "Error").run() == World(scenario).run()


@pytest.mark.parametrize(
    ("hook", "fault", "kind"),
    [("none", "release+expired", "recycling"), ("database", "outage", "child_wait")],
)
def test_a_child_that_cannot_be_replaced_is_reported(hook, fault, kind):
    assert kind in World(lone_job("siblings", hook, fault, lasts_s=900)).run().warnings


@pytest.mark.parametrize(("fault", "processes"), [("bad-job", 4), (NEW_CODE, 3)])
def test_children_start_for_a_burst_and_end_after_it(fault, processes):
    scenario = lone_job("mixed", "none", fault)
    measures = World(scenario).run()
    assert find_broken_rules(scenario, measures) == []
    assert measures.processes == processes


def test_recyclings_that_do_not_help_are_reported(monkeypatch):
    monkeypatch.setattr("tests.models.children.world.LAST_JOB_S", 2500.0)
    measures = World(Scenario("plain", "none", "outage", 0, "quiet", 5, False, 1, 3600)).run()
    assert (measures.starts, measures.warnings) == (3, {"recycling"})


async def can_import(*_):
    return True


def kill_first(pool, child):
    child.kill("planted")


def start_alongside(pool, child):
    pool._spawn_child(pool._group_of(child))
    child.retire()


def end_without_asking(child, messages, send=ModelChild.send):
    if any(isinstance(message, AskIdle) for message in messages):
        child.machine.pool.on_idle(child)
    send(child, messages)


def announce_every_release(_, child):
    child.machine.pool._announce(child.application)


NEWEST_FIRST = property(lambda group: [each for each in group.children if each.is_ready][::-1])
PLANTED_BUGS = {
    "a job with default retries dies": (failure_streaks, "FAILURES_MIN", 1000),
    "a hook is not left": (ChildPool, "recycle", kill_first),
    "more children than places": (ChildPool, "recycle", start_alongside),
    "a broken release ends the last child": (recycler.Recycler, "_can_import", can_import),
    "failures choose a process": (ChildGroup, "ready", NEWEST_FIRST),
}


@pytest.mark.parametrize("rule", PLANTED_BUGS)
def test_the_model_finds_a_planted_bug(rule, monkeypatch):
    monkeypatch.setattr(*PLANTED_BUGS[rule])
    kind = "siblings" if rule == "failures choose a process" else "plain"
    scenario = lone_job(kind, "none", "release+expired", lasts_s=900)
    assert rule in find_broken_rules(scenario, World(scenario).run())


PLANTED_BUGS_OF_DEMAND = {
    "an idle child stays": ("flaky", demand, "IDLE_S", 1e9),
    "background work is cut short": ("flaky", ModelChild, "send", end_without_asking),
    "a job does not end": (NEW_CODE, demand.Demand, "add_extra", announce_every_release),
}


@pytest.mark.parametrize("rule", PLANTED_BUGS_OF_DEMAND)
def test_the_model_finds_a_planted_bug_in_children_on_demand(rule, monkeypatch):
    fault, *planted = PLANTED_BUGS_OF_DEMAND[rule]
    monkeypatch.setattr(*planted)
    monkeypatch.setattr("tests.models.children.world.END_S", 1000.0)
    scenario = lone_job("mixed", "none", fault)
    assert rule in find_broken_rules(scenario, World(scenario).run())
