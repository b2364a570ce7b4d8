"""The judge finds each kind of fault when a small program has it."""

from functools import partial

import pytest
from attrs import evolve

from coord.workers import Backoff, Flow, NoRetry, State
from tests.scorecard.cells import PROGRAMS, find_faults
from tests.scorecard.judge import Fault, Judge, Verdict, give_verdict
from tests.scorecard.program import Program
from tests.scorecard.situations import DAY, HOUR, MINUTE, SITUATIONS, ServiceError
from tests.scorecard.world import Effect, Intent, World

# --- programs that run on real workers ---


def play_tick_0(declare, situation: str, **details) -> set[Fault]:
    """Play a program whose `declare` returns what to do at tick 0."""

    def declare_ticks(world):
        start = declare(world)
        return lambda tick: tick or start()

    return set(find_faults(Program(declare_ticks, HOUR, **details), SITUATIONS[situation]))


def send_one(world, **options):
    @world.app.job(**options)
    def send(item: str) -> None:
        world.call(item)

    return lambda: send.enqueue(*world.new_items(0))


@pytest.mark.parametrize(
    ("options", "situation", "faults"),
    [
        ({}, "4m", set()),
        ({"max_attempts": 2}, "4m", {Fault.LOST, Fault.LATE}),
        ({"delay": "10m"}, "calm", {Fault.NEEDLESS_WAIT}),
        ({"delay": "10m"}, "4m", {Fault.SILENT}),
        ({"max_attempts": 30, "backoff": Backoff(factor=1)}, "1m-own", set()),
        ({"max_attempts": 99, "backoff": Backoff(factor=1)}, "4m", {Fault.CALLS}),
    ],
)
def test_a_job_with_harmful_options_is_found(options, situation, faults):
    assert play_tick_0(partial(send_one, **options), situation) == faults


@pytest.mark.parametrize(("options", "faults"), [({"order": "ann"}, set()), ({}, {Fault.ORDER})])
def test_two_jobs_overlap_unless_they_have_an_order_key(options, faults):
    def declare(world):
        @world.app.job(**options)
        def post(item: str) -> None:
            world.call(item)

        return lambda: list(map(post.enqueue, world.new_keyed_items(0, ["ann"] * 2, "follows")))

    assert play_tick_0(declare, "calm") == faults


def test_both_workers_run_jobs():
    workers = set()

    def declare(world):
        @world.app.job
        def send(item: str) -> None:
            world.call(item)

        def note_workers():
            workers.update(
                status.worker for status in world.app.jobs.every("default", State.RUNNING)
            )

        world.fleet.at(0, note_workers)
        return lambda: list(map(send.enqueue, world.new_items(0, 6)))

    assert play_tick_0(declare, "calm") == set()
    assert len(workers) == 2


def test_a_dead_job_without_trouble_is_a_false_alarm():
    def declare(world):
        @world.app.job
        def crash() -> None:
            raise NoRetry

        return crash.enqueue

    assert play_tick_0(declare, "calm") == {Fault.FALSE_ALARM}


def test_work_that_is_never_enqueued_is_lost():
    assert Fault.LOST in play_tick_0(lambda world: partial(world.new_items, 0), "4m")


def test_an_undo_after_a_short_outage_is_found():
    def declare(world):
        @world.app.job(no_retry_for=[ServiceError])
        def sell(flow: Flow, item: str) -> None:
            flow.undo(world.record, "refund")
            flow.step(world.call, item)

        def start():
            sell.enqueue(*world.new_items(0))
            world.intend("refund", 0, reacts_to="0.0", reaction="undo")

        return start

    assert {Fault.UNDO, Fault.LOST} <= play_tick_0(declare, "1m-own")


# --- observations that are written out ---

CALL = Intent("0.0", 0, is_call=True)
FALLBACK = Intent("letter", 0, reacts_to="0.0", reaction="fallback")
END = 30 * HOUR


def judge(situation, intents, effects, *, failures=(), is_reported=True, repaired=(), **details):
    """Return the faults, given the effects as (name, start), and the times at which 0.0 failed."""
    world = World(evolve(PROGRAMS["plain_jobs"], **details), SITUATIONS[situation], END)
    world.intents = {intent.name: intent for intent in intents}
    world.effects = [Effect(name, start, start + 3) for name, start in effects]
    world.failure_times = {"0.0": list(failures)} if failures else {}
    world.problems = dict.fromkeys((5 * MINUTE, END), ["a problem"] * is_reported)
    world.repaired = set(repaired)
    return set(Judge(world).find_faults())


@pytest.mark.parametrize(
    ("start", "is_reported", "faults"),
    [
        (21 * MINUTE, True, set()),
        (21 * MINUTE, False, {Fault.SILENT}),
        (34 * MINUTE, True, {Fault.LATE}),
        (34 * MINUTE, False, {Fault.SILENT}),
    ],
)
def test_a_wait_must_be_reported_and_end_with_the_outage(start, is_reported, faults):
    assert judge("20m", [CALL], [("0.0", start)], is_reported=is_reported) == faults


def test_unintended_and_repeated_effects_are_harm():
    assert judge("1m-own", [CALL], [("0.0", 60), ("other", 60)]) == {Fault.WRONG}
    assert judge("1m-own", [CALL], [("0.0", 60), ("0.0", 70)]) == {Fault.REPEATED}
    assert judge("after", [CALL], [], failures=[0, DAY + 1]) == {Fault.REPEATED}


def test_a_job_may_be_given_up_only_after_a_long_failure():
    assert Fault.LOST in judge("4h", [CALL], [], failures=[0])
    assert judge("9h", [CALL], [], failures=[0]) == {Fault.LATE}
    assert judge("404", [CALL], [], failures=[0]) == set()


def test_work_that_waits_for_a_person_must_be_reported():
    intents = [Intent("0.1", 0, is_call=True)]
    assert judge("404", intents, [], repaired=["0.1"]) == {Fault.LATE}
    assert Fault.UNTOLD in judge("404", intents, [], repaired=["0.1"], is_reported=False)
    assert Fault.LOST in judge("404", intents, [])


@pytest.mark.parametrize(
    ("dependence", "situation", "is_partial"),
    [("needs", "404", True), ("uses", "404", False), ("uses", "slow", True)],
)
def test_a_result_may_lack_only_a_tolerated_bad_input(dependence, situation, is_partial):
    intents = [CALL, Intent("report", 0, **{dependence: ("0.0",)})]
    assert (Fault.PARTIAL in judge(situation, intents, [("report", 60)])) == is_partial


@pytest.mark.parametrize(
    ("situation", "newer_due", "is_lost"),
    [("20m", HOUR, False), ("20m", DAY, True), ("4m", HOUR, True)],
)
def test_only_a_timely_run_replaces_a_failed_one(situation, newer_due, is_lost):
    older = evolve(CALL, key="feed", relation="replaces")
    newer = evolve(older, name="1.0", due=newer_due)
    faults = judge(situation, [older, newer], [("1.0", newer_due)], failures=[0])
    assert (Fault.LOST in faults) == is_lost


@pytest.mark.parametrize(
    ("situation", "gives_up_on", "faults"),
    [
        ("20m", (ConnectionRefusedError,), set()),
        ("20m", (ConnectionError,), set()),
        ("20m", (ServiceError,), {Fault.FALLBACK}),
        ("20m", (), {Fault.FALLBACK}),
        ("4m", (ConnectionError,), {Fault.FALLBACK}),
        ("404", (), set()),
    ],
)
def test_an_early_fallback_needs_a_named_class_and_five_minutes(situation, gives_up_on, faults):
    effects = [("letter", 3 * MINUTE)]
    found = judge(situation, [CALL, FALLBACK], effects, failures=[0], gives_up_on=gives_up_on)
    assert found == faults


def test_a_correction_is_merged_only_into_a_job_that_succeeds():
    older = evolve(CALL, key="ann", relation="merges")
    intents = [older, evolve(older, name="0.0+", due=10 * MINUTE)]
    assert judge("slow", intents, [("0.0", 12 * MINUTE)], failures=[0]) == set()
    assert Fault.LOST in judge("fixed", intents, [], failures=[0], repaired=["0.0"])


def test_a_fallback_must_run_in_the_end():
    assert Fault.LOST in judge("404", [CALL, FALLBACK], [], failures=[0])


@pytest.mark.parametrize(("situation", "is_lost"), [("own", True), ("from", False), ("404", False)])
def test_an_undo_may_wait_for_a_person_only_after_the_error_of_a_library(situation, is_lost):
    intents = [CALL, evolve(FALLBACK, reaction="undo")]
    assert (Fault.LOST in judge(situation, intents, [], failures=[0])) == is_lost


def test_a_paused_run_must_become_a_hole_and_not_run_later():
    intents = [evolve(CALL, is_scheduled=True)]
    assert judge("pause", intents, []) == {Fault.LOST}
    assert judge("pause", intents, [("0.0", 4 * DAY)]) == {Fault.WRONG}


def test_a_cell_gets_the_worst_verdict_of_its_faults():
    assert give_verdict([]) is Verdict.HOLDS
    assert give_verdict([Fault.LATE]) is Verdict.LATE
    assert give_verdict([Fault.LATE, Fault.SILENT]) is Verdict.SILENT
    assert give_verdict([Fault.SILENT, Fault.ORDER, Fault.LATE]) is Verdict.HARM
