"""No run for the past costs a due time; a schedule can owe every interval; holes can be listed."""

import json
import logging
from collections.abc import Iterator
from datetime import date, datetime, timedelta
from itertools import pairwise
from pathlib import Path

import pytest
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Refused
from coord.workers import App, Context, Flow, Kit, LifecycleEvent, NoRetry
from coord.workers.jobs.job import Job
from coord.workers.schedules.schedule import (
    Backfill,
    Cause,
    Every,
    Overlap,
    Owed,
    Schedule,
    ScheduleState,
    decode,
    encode,
)
from coord.workers.schedules.scheduler.pending_intervals import SPANS_MAX, waiting_times
from coord.workers.schedules.scheduler.plan import after_edit, plan
from coord.workers.schedules.scheduler.stored_form import (
    decode_backfill,
    decode_state,
    encode_backfill,
    encode_state,
)
from coord.workers.timetable.intervals import Interval

GOLDEN = Path(__file__).parents[3] / "golden"
app = App()
covered: list[tuple[datetime, datetime]] = []
loaded: list[tuple[int, str]] = []
broken: set[int] = set()
events: list[LifecycleEvent] = []


@app.job
def slow(flow: Flow, minutes: int) -> None:
    flow.sleep(minutes=minutes)

    def note() -> None:
        covered.append(flow.run.interval)

    flow.step(note)


@app.job
def load(ctx: Context) -> None:
    if ctx.run.day.day in broken:
        raise NoRetry("no file")
    loaded.append((ctx.run.day.day, ctx.run.params["region"]))


@app.on_event("schedule.skipped")
def alert(event: LifecycleEvent) -> None:
    events.append(event)


@pytest.fixture
def kit() -> Iterator[Kit]:
    for each in (covered, loaded, broken, events):
        each.clear()
    with Kit(app, check_flows=False) as kit:
        yield kit


def test_a_backfill_costs_no_scheduled_time_and_the_schedule_catches_up(kit: Kit) -> None:
    app.schedule("s", "@hourly", slow.call(40), overlap="skip")
    app.schedules.start_backfill("s", "2025-12-31T10:00", "2025-12-31T19:00")
    kit.advance(hours=23, minutes=50)
    assert [each.state for each in app.schedules.intervals("s", "2026-01-01T01:00")] == [
        "done"
    ] * 23
    state = app.schedules.find("s").state
    assert (state.skipped, state.buffered_unix_ms, state.holder, events) == (0, 0, None, [])


def test_a_schedule_that_is_too_slow_anyway_skips_again_after_a_backfill(kit: Kit) -> None:
    app.schedule("s", "@hourly", slow.call(100), overlap="skip")
    app.schedules.start_backfill("s", "2025-12-31T10:00", "2025-12-31T11:00")
    kit.advance(hours=24)
    state = app.schedules.find("s").state
    assert (state.buffered_unix_ms, state.owed, len(events)) == (0, (), state.skipped)
    holes = app.schedules.intervals("s", "2026-01-01T01:00", holes=True)
    assert [each.due for each in holes] == [each.due for each in events] != []
    assert events[0].cause == "due times: 1 skipped, as the previous run had not ended"


def test_running_a_past_day_does_not_skip_the_next_regular_run(kit: Kit) -> None:
    app.schedule("s", "0 1 * * *", slow.call(40))
    kit.advance(minutes=45)
    app.schedules.run("s", due=date(2025, 12, 20))
    kit.advance(hours=3)
    assert [str(due.date()) for _, due in covered] == ["2025-12-20", "2026-01-01"]


def test_every_interval_runs_in_order_across_pauses_and_edits(kit: Kit) -> None:
    app.schedule("s", "@hourly", slow.call(150), overlap="queue_all")
    kit.advance(hours=6, minutes=10)
    app.schedules.pause("s")
    kit.advance(hours=5)
    assert {each.state for each in app.schedules.intervals("s")} == {"done", "owed"}
    app.schedules.edit("s", cron="30 */4 * * *")
    kit.advance(hours=5)
    app.schedules.edit("s", cron="0 0 * * *")
    app.schedules.resume("s")
    kit.advance(days=3)
    assert [due.strftime("%H:%M") for _, due in covered[9:14]] == [
        *("10:00", "11:00", "12:30", "00:00", "00:00")
    ]
    assert all(earlier[1] == later[0] for earlier, later in pairwise(covered))
    assert [(it.start, it.due) for it in app.schedules.intervals("s")] == covered
    assert (app.schedules.intervals("s", holes=True), events) == ((), [])


def test_a_restored_rule_adds_no_runs_for_the_time_it_was_replaced(kit: Kit) -> None:
    app.schedule("s", "@hourly", slow.call(1), overlap="queue_all")
    app.schedules.pause("s")
    kit.advance(hours=2, minutes=10)
    app.schedules.edit("s", cron="0 12 * * *")
    kit.advance(hours=2)
    app.schedules.edit("s", cron="@hourly")
    kit.advance(hours=1)
    app.schedules.edit("s", cron="0 12 * * *")
    app.schedules.resume("s")
    kit.advance(hours=1)
    assert [(start.hour, due.hour) for start, due in covered] == [(0, 1), (1, 2), (2, 5)]


def test_an_edit_before_the_first_run_leaves_no_time_uncovered(kit: Kit) -> None:
    app.schedule("s", "0 12 * * *", slow.call(1), overlap="queue_all")
    kit.advance(hours=2, minutes=10)
    app.schedules.edit("s", cron="@hourly")
    kit.advance(hours=2)
    assert [(start.hour, due.hour) for start, due in covered] == [(12, 3), (3, 4)]
    assert [(it.start, it.due) for it in app.schedules.intervals("s")] == covered


def test_skipping_the_first_run_leaves_no_time_uncovered(kit: Kit) -> None:
    app.schedule("s", "@hourly", slow.call(1), overlap="queue_all")
    app.schedules.skip("s")
    kit.advance(hours=2, minutes=10)
    assert [(start.hour, due.hour) for start, due in covered] == [(0, 2)]


@pytest.mark.parametrize(("removes", "count", "hour"), [(True, 3, 2), (False, 2, 3)])
def test_scheduled_times_that_an_edit_drops_are_an_event(
    kit: Kit, removes: bool, count: int, hour: int
) -> None:
    app.schedule("s", "@hourly", slow.call(600), overlap="queue_all")
    kit.advance(hours=4, minutes=10)
    app.schedules.edit("s", args={"minutes": 500})
    if removes:
        app.schedules.remove("s")
    else:
        app.schedules.edit("s", overlap="cancel_old")
    kit.run()
    cause = f"due times: {count} dropped, as the schedule was changed or removed"
    assert [(it.cause, it.due and it.due.hour) for it in events] == [(cause, hour)]


def test_the_stored_state_of_pending_runs_is_bounded() -> None:
    schedule = Schedule("s", Job("f"), Every(interval_ms=1_000), overlap=Overlap.QUEUE_ALL)
    step = plan(schedule, ScheduleState(1_000), "running", None, 10**9)
    assert step is not None
    first = Interval(2_000, Cause.BUFFERED, 0, 1_000)
    assert step.state == ScheduleState(10**9, owed=(Owed(first, 10**9, schedule.rule),))

    def edit_often(old: Schedule, state: ScheduleState) -> None:
        for number in range(1, SPANS_MAX + 2):
            new = Schedule(
                "s", Job("f"), Every(interval_ms=1_000 + number), overlap=Overlap.QUEUE_ALL
            )
            old, state = new, after_edit(old, state, new, 10**9 + number * 5_000)

    with pytest.raises(Refused, match="earlier rules are pending"):
        edit_often(schedule, step.state)


def test_all_scheduled_times_wait_behind_a_backfill() -> None:
    schedule, state = (
        Schedule("s", Job("f"), Every(interval_ms=1_000)),
        ScheduleState(1_000, holder=Interval(0, Cause.BACKFILL)),
    )
    step = plan(schedule, state, "running", None, 3_000)
    assert step is not None
    assert (list(waiting_times(step.state)), step.state.skipped) == ([2_000, 3_000], 0)


def _fail_for_other_regions(kit: Kit) -> None:
    app.schedule("s", "0 1 * * *", load.call(), params={"region": "eu"})
    broken.update((1, 2, 3))
    for day, params in ((1, {"region": "us"}), (2, {"region": "asia"}), (3, {})):
        app.schedules.start_backfill("s", date(2025, 12, day), date(2025, 12, day), params=params)
        kit.run()
    broken.clear()


def test_failed_days_are_repeated_with_their_parameters(kit: Kit) -> None:
    _fail_for_other_regions(kit)
    holes = app.schedules.intervals("s", last="2025-12-03", holes=True)
    assert [(each.params, each.error) for each in holes[:1]] == [({"region": "us"}, "no file")]
    app.schedules.run("s", due=date(2025, 12, 2))
    app.schedules.start_backfill("s", date(2025, 12, 1), failed=True)
    kit.run()
    assert sorted(loaded) == [(1, "us"), (2, "asia"), (3, "eu")]


def test_pending_backfill_runs_are_holes_only_while_it_is_paused(kit: Kit) -> None:
    app.schedule("s", "0 1 * * *", slow.call(60), params={"region": "eu"})
    app.schedules.start_backfill("s", "2025-12-01", "2025-12-03", params={"region": "us"})
    kit.advance(minutes=10)
    found = app.schedules.intervals("s", "2025-12-02", "2025-12-04")
    assert [(it.state, it.params) for it in found] == [
        *[("owed", {"region": "us"})] * 2,
        ("missing", {}),
    ]
    app.schedules.pause_backfill("s")
    assert len(app.schedules.intervals("s", "2025-12-01", "2025-12-03", holes=True)) == 2


def test_parameters_that_an_older_version_has_not_kept_are_not_guessed(kit: Kit) -> None:
    _fail_for_other_regions(kit)
    kv = kit.client.get("coord/schedule/fired/s/", prefix=True).kvs[0]
    kit.client.txn(success=[ops.put(kv.key, kv.value.partition(b',"params"')[0] + b"}")])
    with pytest.raises(Refused, match="its values for: region"):
        app.schedules.start_backfill("s", date(2025, 12, 1), failed=True)
    app.schedules.run("s", due=date(2025, 12, 1), params={"region": "us"})
    kit.run()
    assert loaded == [(1, "us")]


def test_a_run_for_now_says_that_it_is_no_repair(
    kit: Kit, caplog: pytest.LogCaptureFixture
) -> None:
    app.schedule("s", "0 1 * * *", load.call(), params={"region": "eu"})
    broken.add(1)
    kit.advance(timedelta(hours=9))
    app.schedules.run("s")
    assert "original interval as well, pass --due 2026-01-01T01:00" in caplog.text


@pytest.mark.parametrize(
    ("line", "working_days", "warning"),
    [
        ("0 6 1 * *", True, "not moved to the next working day"),
        ("0 0 8 ? * 2-6", False, "1 in Quartz"),
        ("0 16 */2 * sat", False, "in Airflow one is enough"),
        ("0 9 * * * 0", False, 'means "At minute 9 of every hour on Sunday"'),
        ("0 9 * * * 0", False, "write '0 0 9 * * *'"),
        ("*/10 * * * * *", False, ""),
        ("0 30 9 * * 1-5", False, ""),
        ("0 0 8 ? * MON#1", False, ""),
        ("0 6 1 * *", False, ""),
        ("0 6 * * 1-5", True, ""),
    ],
)
def test_days_that_may_be_meant_otherwise_get_a_warning(
    kit: Kit, caplog: pytest.LogCaptureFixture, line: str, working_days: bool, warning: str
) -> None:
    app.schedule("s", line, slow.call(1), working_days=working_days)
    said = "".join(each.getMessage() for each in caplog.records if each.levelno >= logging.WARNING)
    assert (warning in said, bool(said)) == (True, bool(warning))


RULE = Every(interval_ms=3)
STATE = ScheduleState(
    10,
    owed=(Owed(Interval(3, Cause.BUFFERED, 0, 1), 9, RULE),),
    holder=Interval(2, Cause.BACKFILL, 4, 1),
    coming=Interval(14, Cause.DUE, 0, 9),
)
FAILED = Interval(3, Cause.BACKFILL, 0, 1, {"region": "us"}, continues="0" * 20)
BACKFILL = Backfill(1, 9, only=(3,), interval_starts={3: 1}, intervals=(FAILED,))


def test_the_stored_forms_stay_readable() -> None:
    lines = (GOLDEN / "schedule-intervals-2.jsonl").read_bytes().splitlines()
    assert [encode_state(STATE), encode(FAILED)] == lines[:2]
    assert (decode_state(lines[0], RULE), decode(lines[1], Interval)) == (STATE, FAILED)
    assert decode_backfill(lines[2]) == BACKFILL


def test_repairs_and_dropped_scheduled_times_stay_readable() -> None:
    lines = (GOLDEN / "schedule-repairs-1.jsonl").read_bytes().splitlines()
    records = replace(FAILED, removed=()), Interval(6, Cause.BACKFILL, 0, 3, replaces="1" * 20)
    backfill = Backfill(1, 9, only=(3, 6), interval_starts={3: 1, 6: 3}, intervals=records)
    state = ScheduleState(10, missed=2, dropped=2, dropped_unix_ms=11)
    assert encode_state(state) == lines[1]
    assert decode_backfill(encode_backfill(backfill)) == backfill
    assert (decode_backfill(lines[0]), decode_state(lines[1], RULE)) == (backfill, state)


def test_the_previous_release_cannot_take_the_backfill_of_a_stage_for_a_whole_one() -> None:
    backfill = replace(BACKFILL, intervals=(Interval(3, Cause.BACKFILL, 0, 1, stage="load"),))
    stored = (GOLDEN / "backfill-level-2.json").read_bytes().strip()
    assert (encode_backfill(backfill), decode_backfill(stored)) == (stored, backfill)
    assert "until_unix_ms" not in json.loads(stored)  # it requires that
    assert "until_unix_ms" in json.loads(encode_backfill(BACKFILL))


def test_the_records_are_made_from_what_the_previous_release_keeps_of_them() -> None:
    def rewritten(value: bytes) -> bytes:
        fields, new = json.loads(value), {"owed", "holder", "coming", "intervals"}
        return json.dumps({name: fields[name] for name in fields.keys() - new}).encode()

    state = decode_state(rewritten(encode_state(STATE)), RULE)
    assert state is not None
    assert (state.owed, state.coming) == ((Owed(STATE.owed[0].first, 3),), STATE.coming)
    assert state.is_last_run_for_the_past
    plain = replace(BACKFILL, intervals=(Interval(3, Cause.BACKFILL, 0, 1, replaces="1" * 20),))
    backfill = decode_backfill(rewritten(encode_backfill(plain)))
    assert backfill is not None
    assert backfill.intervals == (Interval(3, Cause.BACKFILL, 0, 1),)
