"""A decision as a transaction: what it is guarded by, and how large it may get."""

import pytest

from coord.client import ops
from coord.protocol.limits import REQUEST_BYTES_MAX
from coord.protocol.requests import Txn
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.schedules.checks import JOB_BYTES_MAX, check_schedule
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import (
    Backfill,
    Every,
    Overlap,
    Schedule,
    ScheduleState,
    encode,
)
from coord.workers.schedules.scheduler.plan import DUE_TIMES_MAX, plan
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot, take
from coord.workers.steward.chore import TXNS_BYTES

PLACES = SchedulePlaces(Places())


@pytest.mark.parametrize("backfill", [None, Backfill(0, 10**9)])
def test_the_largest_step_fits_into_one_request_with_others(
    backfill: Backfill | None,
) -> None:
    job = Job("f", {"text": "x" * (JOB_BYTES_MAX - 100)}, limits=("l",))
    schedule = Schedule(
        "s" * 100, job, Every(interval_ms=1_000), overlap=Overlap.ALLOW, expires_ms=1
    )
    check_schedule(schedule)
    state = ScheduleState(0)
    known = ScheduleSnapshot(schedule, 1, state, encode(state), None, backfill)
    made = plan(schedule, state, None, backfill, 10**6)
    assert made is not None
    assert len(made.starts) == DUE_TIMES_MAX
    move, _ = take(PLACES, known, made, 10**6)
    size_bytes = ops.size_bytes(Txn(move.compare, move.ops))  # raises where it is too large
    assert size_bytes + TXNS_BYTES < REQUEST_BYTES_MAX


def test_a_step_is_guarded_by_all_it_was_decided_from() -> None:
    schedule = Schedule("s", Job("f"), Every(interval_ms=1_000))
    state = ScheduleState(0)
    known = ScheduleSnapshot(schedule, 7, state, encode(state))
    made = plan(schedule, state, None, None, 1_000)
    assert made is not None
    move, after = take(PLACES, known, made, 1_000)
    assert after == ScheduleState(1_000, firings=1)
    assert set(move.compare) == {
        ops.modified(PLACES.spec("s"), "==", 7),
        ops.value(PLACES.state("s"), "==", encode(state)),
        ops.missing(PLACES.schedule_unique("s"), prefix=True),
        ops.missing(PLACES.space.queue("default").limit),
    }
