"""Simulates schedules with real workers: operators edit them, and remove them at the end."""

from collections import Counter

from coord.errors import CoordError
from coord.workers.errors import UnknownSchedule
from coord.workers.jobs.job import Job
from coord.workers.schedules.store import ScheduleStore
from simulation.jobs import schedule_programs
from simulation.jobs.checks import check_jobs
from simulation.jobs.play import PlannedJob, Play
from simulation.jobs.schedule_programs import LoopTimer
from simulation.jobs.schedule_rules import check_books
from simulation.recipes.actor import Actor, Program
from simulation.recipes.hold_checks import Observations

SCHEDULED = schedule_programs.JOB.name


def none(actor: Actor, body: str, now_unix_ms: int) -> PlannedJob:
    """Return a job; unused, as only schedules enqueue jobs in this play."""
    return PlannedJob("default", Job(SCHEDULED, {"body": body}, created_unix_ms=now_unix_ms))


PLAY = Play("schedules", none, schedule_programs.SPACE)


def editing() -> Program:
    """Return a console program that removes all schedules at its end."""

    async def edit(actor: Actor) -> None:
        with actor.at_work(PLAY.busy):
            await schedule_programs.console(actor)
            await actor.think(20.0)
            store = ScheduleStore(actor.client, PLAY.places, LoopTimer())
            for name in schedule_programs.NAMES:
                await _remove(actor, store, name)

    return edit


async def _remove(actor: Actor, store: ScheduleStore, name: str) -> None:
    while True:
        try:
            await store.remove(name)
            return
        except UnknownSchedule:
            return
        except CoordError as error:
            actor.failed(error)
            await actor.think()


def check_schedules(told: Observations, play: Play) -> Counter[str]:
    """Check the jobs and scheduled times of all schedules."""
    counts = check_jobs(told, play)
    counts.update(check_books(told.events, play.space))
    # These jobs enqueue no others and hardly ever use up their attempts, so these counters may be
    # 0.
    return Counter({name: number for name, number in counts.items() if number})
