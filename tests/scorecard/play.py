"""Runs one program through one situation in the test kit."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import timedelta
from functools import partial

from coord import Misuse, Refused
from coord.workers import Kit, ProblemStore
from tests.scorecard.programs import OnTick, Program
from tests.scorecard.situations import EPOCH, HOUR, MINUTE, TROUBLE_BEGINS, Situation, Trouble
from tests.scorecard.world import World

INPUT_LEAD = 5  # the inputs of a tick arrive this long before it
CORRECTION_TIME = 10 * MINUTE
FIRST_EXAMINATION = 20 * HOUR + 30 * MINUTE

type Event = tuple[float, Callable[[], object]]


def play(program: Program, situation: Situation) -> World:
    """Return the world after the program has run until long after the trouble."""
    world = World(situation, program.interval, program.traits)
    world.end = _choose_end(world)
    start = -program.interval - 30 * MINUTE
    events = [
        *_plan_inputs(world, program.declare(world), start),
        *_plan_examinations(world),
        *_plan_trouble(world),
    ]
    start_time = EPOCH + timedelta(seconds=start)
    with Kit(world.app, start=start_time, check_failures=False, check_flows=False) as world.kit:
        for time, act in sorted(events, key=lambda event: event[0]):
            is_in_trouble = TROUBLE_BEGINS <= world.now < situation.ends
            has_workers = not (is_in_trouble and situation.trouble is Trouble.NO_WORKER)
            if ms := round((time - world.now) * 1000):
                world.kit.advance(ms=ms, workers=has_workers)
            act()
        if situation.trouble in (Trouble.NO_WORKER, Trouble.PAUSE):
            _find_holes(world)
    return world


def _choose_end(world: World) -> int:
    """Return a time that is half past an hour, so that no run is just starting."""
    if world.situation.trouble is not Trouble.BAD_INPUT:
        observed = world.interval + 9 * HOUR
    elif "scheduled" in world.traits and world.interval == HOUR:  # each hour is expensive
        observed = 13 * HOUR if world.situation.bad_interval else 33 * HOUR
    else:
        observed = 57 * HOUR  # long enough to see a daily repetition twice
    return (world.situation.ends + observed) // HOUR * HOUR + 30 * MINUTE


def _choose_ticks(world: World) -> list[int]:
    ticks = list(range(-1, world.end // world.interval + 1))
    if "scheduled" in world.traits:
        return ticks
    if world.situation.trait == "corrections":  # a later input would hide a lost correction
        return [-1, 0]
    # To save time, inputs arrive only near the beginning and the end of the trouble.
    first_hours = 9 if world.situation.trouble is Trouble.BAD_INPUT else 2
    return [
        tick
        for tick in ticks
        if tick * world.interval <= first_hours * HOUR
        or abs(tick * world.interval - world.situation.ends) <= 2.5 * HOUR
    ]


def _plan_inputs(world: World, on_tick: OnTick, start: int) -> Iterator[Event]:
    def correct() -> None:
        world.is_correcting = True
        on_tick(0)
        world.is_correcting = False

    has_inputs = "fed" in world.traits or "scheduled" not in world.traits
    for tick in _choose_ticks(world):
        yield tick * world.interval - INPUT_LEAD if has_inputs else start, partial(on_tick, tick)
    if world.situation.trait == "corrections":
        yield CORRECTION_TIME, correct


def _plan_examinations(world: World) -> Iterator[Event]:
    @world.app.job(queue="doctor")
    async def ask_doctor() -> None:
        problems = await ProblemStore(await world.app.store()).list()
        world.problems[world.now] = [f"{problem.about}: {problem.text}" for problem in problems]

    def examine() -> None:
        ask_doctor.enqueue()
        world.kit.run()

    for time in sorted({min(FIRST_EXAMINATION, world.end), world.end}):
        if world.situation.trouble is not Trouble.NO_WORKER or time > world.situation.ends:
            yield time, examine


def _plan_trouble(world: World) -> Iterator[Event]:
    def set_paused(*, is_paused: bool) -> None:
        schedules = world.app.schedules
        for snapshot in schedules.list():
            (schedules.pause if is_paused else schedules.resume)(snapshot.schedule.name)

    if world.situation.trouble is Trouble.PAUSE:
        yield TROUBLE_BEGINS, partial(set_paused, is_paused=True)
        yield world.situation.ends, partial(set_paused, is_paused=False)
    elif world.situation.trouble is Trouble.NO_WORKER:  # the clock has to stop at both times
        yield TROUBLE_BEGINS, lambda: None
        yield world.situation.ends, lambda: None


def _find_holes(world: World) -> None:
    schedules = world.app.schedules
    trouble_end = EPOCH + timedelta(seconds=world.situation.ends)
    for snapshot in schedules.list():
        name = snapshot.schedule.name
        moments = [interval.due for interval in schedules.intervals(name, holes=True)]
        with suppress(Misuse, Refused):  # then no backfill is possible
            moments += schedules.plan_backfill(name, EPOCH, trouble_end)
        world.holes.update((moment - EPOCH).total_seconds() for moment in moments)
