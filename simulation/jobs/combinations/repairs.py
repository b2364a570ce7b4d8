"""Runs one seed of a story while workers die: `nights`, `intervals` or `gated_nights`."""

import asyncio
import contextlib
import logging
import time
import traceback
from collections.abc import Callable
from functools import partial
from random import Random

import attrs
from structlog.testing import capture_logs

from coord.protocol.model import Event
from coord.workers.app.app import App
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.store import ScheduleStore
from simulation.cluster.actors.loop_process import LoopProcess
from simulation.cluster.campaign import Outcome
from simulation.cluster.schedule import Schedule, Trace
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.fleet import Fleet
from simulation.jobs.combinations.gated_nights import GatedNights
from simulation.jobs.combinations.history import PLACES, History
from simulation.jobs.combinations.intervals import Intervals
from simulation.jobs.combinations.links import LinkedClient, TimedCluster
from simulation.jobs.combinations.nights import Nights
from simulation.jobs.combinations.plan import Fault, FaultAction, Plan, Seat, draw_plan
from simulation.jobs.combinations.record import Record
from simulation.jobs.doctor_rules import Expectation
from simulation.jobs.schedule_programs import LoopTimer
from simulation.jobs.schedule_rules import check_books

_BAD_NIGHT_MS = 2_500  # until then, no fault strikes
_RUN_MS_MAX = 90_000
_GATED_MS_MAX = 25_000  # its schedules go on firing while it waits
_Story = Nights | Intervals | GatedNights


@attrs.define
class _Release:
    """What a worker of the fleet runs."""

    app: App
    busy_until_ms: float = 0.0


def run_repairs(seed: int, show: Callable[[str], None] | None = None) -> Outcome:
    """Run one seed: pipelines if it is even, and schedules if it is odd; see `run.run_seed`."""
    story = Intervals if seed % 2 else partial(Nights, bad_night_ms=_BAD_NIGHT_MS)
    return _run(_draw(seed, is_early=bool(seed % 2)), story, show)


def run_gated(seed: int, show: Callable[[str], None] | None = None) -> Outcome:
    """Run one seed of `gated_nights`; see `run.run_seed`."""
    plan = _draw(seed, is_early=True)
    seats = tuple(attrs.evolve(seat, queues=("default", "uploads", "rows")) for seat in plan.seats)
    return _run(attrs.evolve(plan, seats=seats), GatedNights, show)


def _run(
    plan: Plan, story: Callable[[Record], _Story], show: Callable[[str], None] | None
) -> Outcome:
    seed = plan.seed
    started = time.monotonic()
    schedule = Schedule(seed, Trace(show))
    failure = ""

    def note(events: tuple[Event, ...]) -> None:
        for event in events:
            schedule.note(f"{event.kv.mod_revision}: {event.kind.name.lower()} {event.kv.key!r}")

    record = Record(plan, schedule, TimedCluster(schedule, note), History())
    logging.disable(logging.ERROR)  # jobs die on purpose
    try:
        with capture_logs():
            _play(record, story(record))
    except Violation as violation:
        failure = f"Violation: {violation}"
    except Exception, asyncio.CancelledError:  # noqa: BLE001 - it has ended a process: a finding
        failure = traceback.format_exc()
    finally:
        logging.disable(logging.NOTSET)
    digest = schedule.trace.digest()
    return Outcome(seed, failure, dict(record.counts), digest, time.monotonic() - started)


def _draw(seed: int, *, is_early: bool) -> Plan:
    rng = Random(f"{seed}/repairs")
    seat = Seat(("default",), slots=6, ahead=0, fair=True, ttl_ms=900, is_old=False)
    seats = (seat,) * rng.choice((1, 1, 2))
    first_ms, span_ms = (0, 3_000) if is_early else (_BAD_NIGHT_MS, 900)
    faults = tuple(
        Fault(
            first_ms + rng.randrange(span_ms),
            rng.choice((FaultAction.KILL, FaultAction.KILL, FaultAction.STOP)),
            rng.choice((None, 0)),
            lasts_ms=rng.choice((30, 300, 2_000)),
        )
        for _ in range(rng.choice((0, 0, 1, 2, 3)))
    )
    return attrs.evolve(draw_plan(seed), seats=seats, faults=faults)


def _play(record: Record, story: _Story) -> None:
    schedule = record.schedule
    user = LoopProcess("user", record.schedule)
    schedule.note(f"{story}\n{record.plan.faults}")
    store_args = (
        LinkedClient(record.cluster, schedule, user, schedule.stream("user")),
        PLACES,
        LoopTimer(),
    )

    def release(_: Record, __: LoopProcess, client: JobClient, *, is_old: bool) -> _Release:
        app = App(timer=LoopTimer(), connect=lambda: contextlib.nullcontext(client))
        story.declare(app)
        return _Release(app)

    with contextlib.closing(Fleet(record, release)), contextlib.ExitStack() as closing:
        closing.callback(user.kill)
        if isinstance(story, Nights):
            user.start(story.live(PipelineStore(*store_args)))
        elif isinstance(story, GatedNights):
            user.start(story.live(JobStore(*store_args)))
        else:
            user.start(story.live(ScheduleStore(*store_args)))
        while not user.ended:
            if not schedule.step(_GATED_MS_MAX if isinstance(story, GatedNights) else _RUN_MS_MAX):
                raise Violation(f"the user still waits: {user.tasks}")
            while record.expectations:
                _ask_doctor(record, record.expectations.pop(0))
    check_books(record.cluster.log, PLACES.space)


def _ask_doctor(record: Record, expected: Expectation) -> None:
    async def ask() -> None:
        record.counts[await expected.check(record.cluster.client(), PLACES, LoopTimer())] += 1

    # With a schedule of its own, so that nothing else moves meanwhile.
    still = Schedule(0)
    still.now_ms = record.schedule.now_ms
    LoopProcess("doctor", still).start(ask())
    while still.step(record.schedule.now_ms + 1):
        pass
