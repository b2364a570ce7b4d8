"""Runs one program through one situation, with the people who feed, watch and repair it."""

from collections.abc import Sequence
from contextlib import suppress
from datetime import timedelta
from functools import partial
from math import ceil, inf

from coord import Misuse, Refused
from coord.workers import ProblemStore, State
from tests.scorecard.judge import LONGEST_WAIT, ON_TIME
from tests.scorecard.program import OnTick, Program
from tests.scorecard.situations import EPOCH, HOUR, MINUTE, TROUBLE_BEGINS, Situation, Trouble
from tests.scorecard.world import Intent, World

INPUT_LEAD = 2  # the inputs of a tick arrive this long before it, so their jobs still run at it
CORRECTION_TIME = 10 * MINUTE
REPAIR_TIME = 3 * LONGEST_WAIT
EXAMINATION_DELAYS = (
    ON_TIME, 11 * MINUTE, 16 * MINUTE, 31 * MINUTE, 65 * MINUTE, 7 * HOUR, 25 * HOUR,
)  # fmt: skip
"""The doctor is asked when an effect has been awaited for so long."""


def play(program: Program, situation: Situation) -> World:
    """Return the world after the program has run until well after the trouble."""
    world = World(program, situation, _choose_end(program, situation))
    world.on_intent = partial(_plan_examination, world, EXAMINATION_DELAYS)
    on_tick = program.declare(world)
    _plan_inputs(world, on_tick)
    if situation.is_corrected:
        _plan_correction(world, on_tick)
    _plan_trouble(world)
    with world.fleet:
        world.fleet.advance_to(world.end)
        _ask_doctor(world)
        if situation.trouble in (Trouble.NO_WORKER, Trouble.NO_APPROVER, Trouble.PAUSE):
            _find_holes(world)
        elif _has_untried_work(world):
            _repair(world)
    return world


def _choose_end(program: Program, situation: Situation) -> float:
    """Return a time that is half past an hour, so that no run is just starting."""
    if situation.duration < inf:
        hours = (situation.ends + program.interval) // HOUR + 2
    elif not program.is_frequent:
        hours = 57
    else:  # the default retries have ended, or a daily repetition has shown
        hours = 33 if situation.fails_after_effect else 9
    return hours * HOUR + 30 * MINUTE


# --- inputs and trouble ---


def _choose_ticks(world: World) -> Sequence[int]:
    interval = world.program.interval
    ticks = range(-1, int(world.end // interval) + 1)
    if world.program.is_scheduled:
        return ticks
    if world.situation.is_corrected:  # a later input would hide a lost correction
        return (-1, 0)
    if world.situation.bad_interval:
        return ticks
    # To save CPU time, inputs arrive only around the beginning of the trouble, right after its end,
    # and so long before its end that they need most of their retries.
    ends = world.situation.ends
    late_times = (ends - 4 * HOUR, ends) if ends < inf else ()
    return sorted({-1, 0, 1, *(max(0, ceil(time / interval)) for time in late_times)})


def _plan_inputs(world: World, on_tick: OnTick) -> None:
    program = world.program
    for tick in _choose_ticks(world):
        if program.is_scheduled and not program.is_fed:
            time = world.start  # it only states its intents
        elif tick == -1 and world.situation.is_sudden and not program.is_scheduled:
            time = -2 * MINUTE
        else:
            time = tick * program.interval - INPUT_LEAD
        world.fleet.at(time, partial(on_tick, tick))


def _plan_correction(world: World, on_tick: OnTick) -> None:
    def correct() -> None:
        world.is_correcting = True
        on_tick(0)
        world.is_correcting = False

    def correct_during_call() -> None:
        if world.now >= CORRECTION_TIME:
            world.on_failing_call = lambda: None
            world.fleet.at(world.now + 1, correct)

    if world.situation.corrects_during_attempt:
        world.on_failing_call = correct_during_call
    else:
        world.fleet.at(CORRECTION_TIME, correct)


def _plan_trouble(world: World) -> None:
    def set_paused(*, is_paused: bool) -> None:
        schedules = world.app.schedules
        for snapshot in schedules.list():
            (schedules.pause if is_paused else schedules.resume)(snapshot.schedule.name)

    fleet = world.fleet
    if world.situation.trouble is Trouble.PAUSE:
        fleet.at(TROUBLE_BEGINS, partial(set_paused, is_paused=True))
        fleet.at(world.situation.ends, partial(set_paused, is_paused=False))
    elif world.situation.trouble is Trouble.NO_WORKER:
        fleet.at(TROUBLE_BEGINS, fleet.stop_workers)
        fleet.at(world.situation.ends, fleet.start_workers)


# --- the operator ---


def _ask_doctor(world: World) -> list[str]:
    if world.now not in world.problems:
        problems = world.fleet.run(ProblemStore(world.fleet.store).list())
        world.problems[world.now] = [f"{problem.about}: {problem.problem}" for problem in problems]
    return world.problems[world.now]


def _plan_examination(world: World, delays: Sequence[int], intent: Intent) -> None:
    """Ask the doctor after each delay, until the effect has happened or a problem is reported."""
    awaited_from = world.awaited_from(intent)

    def examine() -> None:
        if world.now > world.end or world.has_happened(intent.name):
            return
        is_reported = any(found for time, found in world.problems.items() if time > awaited_from)
        if not (is_reported or _ask_doctor(world)):
            _plan_examination(world, delays[1:], intent)

    if delays and not intent.reacts_to:
        world.fleet.at(awaited_from + delays[0], examine)


def _find_holes(world: World) -> None:
    schedules = world.app.schedules
    trouble_end = EPOCH + timedelta(seconds=world.situation.ends)
    for snapshot in schedules.list():
        name = snapshot.schedule.name
        moments = [interval.due for interval in schedules.intervals(name, holes=True)]
        with suppress(Misuse, Refused):  # then no backfill is possible
            moments += schedules.plan_backfill(name, EPOCH, trouble_end)
        world.holes.update((moment - EPOCH).total_seconds() for moment in moments)


def _has_untried_work(world: World) -> bool:
    tried = {effect.name for effect in world.effects} | world.failure_times.keys()
    return any(not intent.reacts_to and name not in tried for name, intent in world.intents.items())


def _repair(world: World) -> None:
    """Retry all dead jobs, to tell work that is still waiting from work that was dropped."""
    jobs = world.app.jobs
    world.fleet.advance_to(world.end + 1)  # the service works from now on
    for queue in jobs.queues():
        for status in list(jobs.every(queue, State.DEAD)):
            with suppress(Misuse, Refused):  # for example, a newer job has replaced it
                jobs.replay(status.id)
    world.fleet.advance_to(world.end + REPAIR_TIME)
