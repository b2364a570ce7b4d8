"""What runs, backfills and deadlines store, and that older data and roles go on working."""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from coord.errors import ErrorCode, Misuse, error_from
from coord.workers import Calendar, Cron, Job, Overlap, RunInfo, RunTime, Schedule
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fleet.functions import KnownFunctions, Parameters
from coord.workers.jobs.run_info import RunOutcome
from coord.workers.schedules.schedule import (
    Backfill,
    Cause,
    Deadline,
    MissedDeadline,
    ScheduleState,
)
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.intervals import Interval
from simulation.jobs.harness.schedule_world import (
    MINUTE_MS,
    START_UNIX_MS,
    ScheduleWorld,
    in_world,
    minutely,
)

GOLDEN = Path(__file__).parents[3] / "golden" / "runs-1.json"
DEADLINE = Deadline("s", "finish_by", 9, 5, 1)
VALUES = (
    RunInfo(5, 4, "Europe/Berlin", {"region": "eu"}, "s", 2, "backfill"),
    RunOutcome("failed", 7, "KeyError"),
    RunTime("06:00"),
    Backfill(1, 9, "ann", "ops", Cron("0 3 * * *"), (5, 7), 2, {"region": "us"}, True, 3, 1),
    ScheduleState(9, skipped_in_a_row=1, last_skipped_unix_ms=5, backfilled=2, is_backfilling=True),
    DEADLINE,
    MissedDeadline(DEADLINE, "late", 3),
)


@pytest.mark.parametrize("value", VALUES, ids=lambda value: type(value).__name__)
def test_stored_values_are_read_as_they_were_written(value: object) -> None:
    stored = json.loads(GOLDEN.read_text())[type(value).__name__]
    assert msgspec.convert(stored, type(value)) == value


def test_the_starts_of_intervals_are_read_as_they_were_written() -> None:
    stored = GOLDEN.with_name("runs-2.json").read_bytes()
    assert msgspec.json.decode(stored, type=tuple[ScheduleState, Interval, Backfill]) == (
        ScheduleState(9, interval_starts=((12, 5),)),
        Interval(12, Cause.DUE, 13, 5),
        Backfill(1, 20, only=(12,), interval_starts={12: 5}),
    )


def test_titles_gaps_and_schemas_are_read_as_they_were_written() -> None:
    stored = json.loads(GOLDEN.with_name("pushes-1.json").read_bytes())
    days = Calendar(gaps=(Gap("skip", 5, 9), Gap("pause", 10, 20)))
    texts: Any = {"title": "早安", "description": "a\nb", "forget_after_ms": 7}
    schedule = Schedule("s", Job("f"), Cron("0 12 * * *", calendar=days), **texts)
    assert msgspec.convert(stored["schedule"], Schedule) == schedule
    known = KnownFunctions(functions={"f": msgspec.convert(stored["parameters"], Parameters)})
    with pytest.raises(Misuse, match="at most 9"):
        Catalog(None, [known]).call("f", {"n": 10}, {})


@in_world
async def test_a_backfill_stored_by_0_3_0_starts_all_at_once(world: ScheduleWorld) -> None:
    await world.schedules.set(minutely(overlap=Overlap.SKIP))
    stored = {"after_unix_ms": START_UNIX_MS - 3 * MINUTE_MS, "until_unix_ms": START_UNIX_MS}
    await world.client.put("coord/schedule/backfill/s", json.dumps(stored))
    await world.steward()
    assert len(await world.dues()) == 3


@in_world
async def test_a_role_that_may_not_store_outcomes_still_cancels(world: ScheduleWorld) -> None:
    await world.schedules.set(minutely())
    job_id, send = await world.schedules.run("s"), world.client.txn

    async def restricted(compare: Any = (), success: Any = (), failure: Any = ()) -> Any:
        if "group/@run/" in repr(success):
            raise error_from(ErrorCode.PERMISSION_DENIED)
        return await send(compare, success, failure)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(world.client, "txn", restricted)
        await world.jobs.cancel(job_id)
    assert [run.state for run in await world.schedules.runs("s")] == ["cancelled"]
