"""No way of running an interval again repeats a recorded step, unless it is asked to."""

from collections.abc import Callable, Iterator
from contextlib import nullcontext, suppress
from datetime import UTC, datetime
from itertools import permutations
from typing import Any

import pytest

from coord.errors import Refused
from coord.workers import (
    App,
    Context,
    Flow,
    Kit,
    LifecycleEvent,
    NoRetry,
    Pipeline,
    Signal,
    Stage,
    listed,
)
from coord.workers.errors import NotEnded
from coord.workers.schedules.scheduler.repairs import Repairs
from coord.workers.schedules.store import ScheduleStore

app = App()
effects: list[str] = []
broken: set[int] = set()
events: list[LifecycleEvent] = []


@app.job
def bill(flow: Flow, fails: bool = False) -> None:
    def charge() -> None:
        effects.append(f"charge {flow.run.day.day}")

    def check() -> None:
        if flow.run.day.day in broken:
            raise NoRetry("no file")

    flow.step(charge)
    if fails:
        flow.step(check)


@app.job
def bill_slowly(flow: Flow) -> None:
    def charge() -> None:
        effects.append(f"charge {flow.run.day.day}")

    flow.step(charge)
    flow.sleep(hours=1)


@app.job
def load(ctx: Context, table: str = "load") -> None:
    if ctx.run.day.day in broken and table == "load":
        raise NoRetry("no file")
    effects.append(f"{table} {ctx.run.day.day}")


@app.job
def hand_on(ctx: Context, is_slow: bool) -> None:
    for _ in range(3):
        ctx.spawn(bill_slowly.call() if is_slow else bill.call())


@app.job
def load_until_stopped(ctx: Context) -> None:
    if ctx.run.day.day in broken:
        app.jobs.cancel(ctx.id)
    else:
        effects.append(f"load {ctx.run.day.day}")


@app.on_event("schedule.skipped")
def alert(event: LifecycleEvent) -> None:
    events.append(event)


@pytest.fixture
def kit() -> Iterator[Kit]:
    for each in (effects, broken, events):
        each.clear()
    with Kit(app, check_flows=False) as kit:
        yield kit


def declare(*more: Stage, table: str = "load", **settings: Any) -> None:
    last = Stage("load", listed(load.call(table)), after=("bill",))
    pipeline = Pipeline("p", (Stage("bill", listed(bill.call())), last, *more))
    app.schedule("s", "0 1 * * *", pipeline, params={"region": "eu"}, **settings)


def fail(kit: Kit, nights: int = 1) -> None:
    broken.update(range(1, nights + 1))
    kit.advance(days=nights - 1, hours=2)
    assert effects == [f"charge {day}" for day in sorted(broken)]
    broken.clear()
    effects.clear()


def run_due(**options: Any) -> None:
    app.schedules.run("s", due="2026-01-01", **options)


def backfill(**options: Any) -> None:
    app.schedules.start_backfill("s", "2026-01-01", failed=True, **options)


def plain_backfill(**options: Any) -> None:
    app.schedules.start_backfill("s", "2026-01-01", **options)


def backfill_by_times(**options: Any) -> None:
    first = round(datetime(2026, 1, 1, tzinfo=UTC).timestamp() * 1000)
    app.schedules.backfill("s", first, first + 2 * 3_600_000, **options)


every_way = pytest.mark.parametrize("repair", [run_due, backfill, plain_backfill])
reruns = pytest.mark.parametrize("rerun", [run_due, plain_backfill, backfill_by_times])
Repair = Callable[..., None]


@every_way
@pytest.mark.parametrize(("again", "then"), [(False, ["load 1"]), (True, ["charge 1", "load 1"])])
def test_a_charge_is_repeated_only_on_request(
    kit: Kit, repair: Repair, again: bool, then: list[str]
) -> None:
    declare()
    fail(kit)
    repair(again=again)
    kit.run()
    assert effects == then
    first, second = app.schedules.runs("s")
    assert (first.state, second.state, first.id != second.id) == ("failed", "done", again)
    assert app.schedules.intervals("s", holes=True) == ()


@pytest.mark.parametrize("overlap", ["skip", "allow"])
def test_failed_nights_are_continued_in_order_with_the_current_definition(
    kit: Kit, overlap: str
) -> None:
    declare(overlap=overlap)
    fail(kit, 3)
    declare(Stage("more", listed(load.call("more")), after=("load",)), table="new", overlap=overlap)
    backfill(max_running=1)
    kit.run()
    assert effects == [f"{table} {day}" for day in (1, 2, 3) for table in ("new", "more")]
    assert app.schedules.get_backfill("s") is None


@every_way
def test_other_parameters_are_refused(kit: Kit, repair: Repair) -> None:
    declare()
    fail(kit)
    with pytest.raises(Refused, match=r"had other parameters.*coord pipeline retry.*--again"):
        repair(params={"region": "us"})
    kit.run()
    assert effects == []


@every_way
def test_a_repair_is_rejected_if_a_cleanup_may_have_deleted_its_input(
    kit: Kit, repair: Repair
) -> None:
    declare(Stage("tidy", listed(load.call("tidy")), after=("load",), when="always"))
    broken.add(1)
    kit.advance(hours=2)
    with pytest.raises(Refused, match=r"stage tidy may have deleted.*--nothing-removed"):
        repair()


def test_a_refused_backfill_names_each_night_that_needs_a_decision(kit: Kit) -> None:
    declare(Stage("tidy", listed(load.call("tidy")), after=("load",), when="always"))
    broken.update((1, 3))
    kit.advance(days=2, hours=2)
    first, _, third = (each.id for each in app.schedules.runs("s"))
    with pytest.raises(Refused, match=rf"retry {first}.*Also refused: 2026-01-03\S+ \({third}\)$"):
        backfill()


@pytest.mark.parametrize("key", [None, "once"])
def test_a_continued_run_is_answered_with_its_id(kit: Kit, key: str | None) -> None:
    declare()
    fail(kit)
    failed = app.schedules.runs("s")[0].id
    for _ in range(2 if key else 1):
        assert app.schedules.run("s", due="2026-01-01", idempotency_key=key) == failed


@every_way
def test_a_journal_that_an_older_version_deleted_is_not_taken_for_an_empty_one(
    kit: Kit, repair: Repair, caplog: pytest.LogCaptureFixture
) -> None:
    stages = Stage("bill", listed(bill_slowly.call())), Stage("load", listed(load.call()))
    app.schedule("s", "0 1 * * *", Pipeline("p", stages))
    fail(kit)
    failed = app.schedules.runs("s")[0].id
    assert app.pipelines.plan_retry(failed)[0].action == "continue"
    assert kit.client.delete("coord/flow/", prefix=True).deleted  # as 0.4.0 does at a stop
    why = r"deleted the journals .* stage bill.*flow\.key.*without --stage"
    for attempt in (repair, lambda: app.pipelines.retry(failed)):
        with pytest.raises(Refused, match=why):
            attempt()
    anew = "1 of its jobs have lost their journals and restart, with new values of flow.key"
    assert app.pipelines.plan_retry(failed, again=True)[0].why == anew
    app.pipelines.retry(failed, again=True)
    assert anew in caplog.text
    kit.advance(hours=2)
    assert sorted(effects) == ["charge 1", "load 1"]


@every_way
def test_a_deleted_run_is_not_taken_for_one_without_steps(kit: Kit, repair: Repair) -> None:
    declare()
    fail(kit)
    app.pipelines.remove(app.schedules.runs("s")[0].id)
    with pytest.raises(Refused, match="was deleted"):
        repair()


@every_way
def test_a_single_durable_job_is_left_to_its_retry(kit: Kit, repair: Repair) -> None:
    app.schedule("s", "0 1 * * *", bill.call(fails=True))
    fail(kit)
    with pytest.raises(Refused, match="coord job retry"):
        repair()


def test_runs_that_change_while_the_backfill_waits_are_left_out(kit: Kit) -> None:
    declare()
    fail(kit, 4)
    _, retried, deleted, _ = app.schedules.runs("s")
    declare(Stage("hold", listed(load.call("hold")), after=("load",), gate=Signal("go")))
    backfill()
    kit.run()
    for refused in (app.pipelines.plan_retry, app.pipelines.retry):
        with pytest.raises(NotEnded):
            refused(retried.id)
    assert app.pipelines.plan_retry(retried.id, overlap=True)
    app.pipelines.retry(retried.id, overlap=True)
    app.pipelines.remove(deleted.id)
    for run in (0, 1, 3):
        kit.run()
        app.pipelines.signal(app.schedules.runs("s")[run].id, "go")
    kit.run()
    assert effects == ["load 1", "load 2", "hold 1", "hold 2", "load 4", "hold 4"]
    assert [it.due.day for it in app.schedules.intervals("s", holes=True)] == [3]
    assert [(it.subject, "cannot be continued" in it.cause) for it in events] == [
        (deleted.id, True)
    ]


# --- days that have succeeded, or have not ended --------------------------------------------------


def load_then_bill(*more: Stage, **settings: Any) -> None:
    stages = Stage("load", listed(load.call())), Stage("bill", listed(bill.call()), after=("load",))
    app.schedule("s", "0 1 * * *", Pipeline("p", (*stages, *more), **settings))


def forget_notes(kit: Kit) -> None:
    """Make the runs look like those of 0.4.0."""
    notes = kit.client.get("coord/group/@run/s/", prefix=True).kvs
    assert [kit.client.delete(kv.key) for kv in notes if kv.key.endswith(b"/steps")]


@reruns
@pytest.mark.parametrize("is_old", [False, True])
@pytest.mark.parametrize("kind", ["pipeline", "job"])
def test_a_good_day_is_charged_again_only_on_request(
    kit: Kit, rerun: Repair, kind: str, is_old: bool
) -> None:
    if kind == "job":
        app.schedule("s", "0 1 * * *", bill.call())
    else:
        declare()
    kit.advance(hours=2)
    if is_old:
        forget_notes(kit)
    refusal = pytest.raises(Refused, match=r"2026-01-01.* would repeat .* has succeeded.*--again")
    with refusal if rerun is run_due else nullcontext():  # a backfill skips the day
        rerun()
    kit.run()
    assert effects.count("charge 1") == 1
    rerun(again=True)
    kit.run()
    assert effects.count("charge 1") == 2


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_a_day_without_steps_is_known_as_such_although_the_schedule_has_become_durable(
    kit: Kit, is_forgotten: bool
) -> None:
    stages = (Stage("load", listed(load.call())),)
    app.schedule("s", "0 1 * * *", Pipeline("p", stages, keep_ms=2 * 3_600_000))
    kit.advance(hours=4 if is_forgotten else 2)
    assert len(app.pipelines.list(ended=True)) == (not is_forgotten)
    load_then_bill()
    with pytest.raises(Refused, match=r"^nothing to repair"):
        run_due()
    run_due(again=True)
    kit.run()
    assert effects == ["load 1", "load 1", "charge 1"]


@pytest.mark.parametrize("is_old", [False, True])
def test_the_history_remembers_the_steps_of_a_forgotten_run(kit: Kit, is_old: bool) -> None:
    load_then_bill(keep_ms=2 * 3_600_000)
    kit.advance(hours=2)
    if is_old:
        forget_notes(kit)
    kit.advance(hours=2)
    assert app.pipelines.list(ended=True) == []
    assert kit.client.get(f"coord/group/@run/s/{1:016x}/steps").kvs[0].value == b"true"
    with pytest.raises(Refused, match="would repeat"):
        run_due()


def test_a_run_that_an_older_version_has_forgotten_may_have_had_steps(kit: Kit) -> None:
    declare()
    kit.advance(hours=2)
    app.pipelines.remove(app.schedules.runs("s")[0].id)
    forget_notes(kit)
    with pytest.raises(Refused, match=r"might repeat.*was deleted"):
        run_due()


@pytest.mark.parametrize("is_durable", [False, True])
def test_a_day_beyond_the_history_is_refused(kit: Kit, is_durable: bool) -> None:
    app.schedule("s", "0 1 * * *", bill.call() if is_durable else load.call(), keep_runs=10)
    kit.advance(days=11, hours=2)
    why = "history no longer shows" if is_durable else "may have succeeded"
    with pytest.raises(Refused, match=rf"{why}.*--again.*Also refused: 2026-01-02"):
        plain_backfill()
    kit.run()
    assert len(effects) == 12


@pytest.mark.parametrize("is_slow", [False, True])
def test_the_steps_of_a_spawned_function_count(kit: Kit, is_slow: bool) -> None:
    app.schedule("s", "0 1 * * *", hand_on.call(is_slow))
    kit.advance(minutes=70)
    if is_slow:
        assert app.schedules.runs("s")[0].state == "sending"
        with pytest.raises(Refused, match="has not ended"):
            run_due()
        kit.advance(hours=1)
    assert (effects, app.schedules.runs("s")[0].state) == (["charge 1"] * 3, "done")
    with pytest.raises(Refused, match="would repeat"):
        run_due()


def test_a_plain_backfill_repairs_only_the_bad_day(kit: Kit) -> None:
    load_then_bill()
    broken.add(2)
    kit.advance(days=2, hours=2)
    broken.clear()
    effects.clear()
    plain_backfill()
    kit.run()
    assert effects == ["load 2", "charge 2"]


def test_a_backfill_by_another_rule_does_not_charge_the_same_time_again(kit: Kit) -> None:
    declare()
    kit.advance(hours=12)
    app.schedules.edit("s", cron="0 3 * * *")
    assert app.schedules.start_backfill("s", "2026-01-01") == ()
    assert len(app.schedules.start_backfill("s", "2025-12-28", "2025-12-30")) == 3


def test_a_day_that_has_yet_to_charge_gets_no_second_run(kit: Kit) -> None:
    pipeline = Pipeline("p", (Stage("bill", listed(bill.call()), gate=Signal("go")),))
    app.schedule("s", "0 1 * * *", pipeline, overlap="queue_all")
    kit.advance(days=1, hours=2)
    with pytest.raises(NotEnded):
        run_due()
    warnings: list[str] = []
    assert app.schedules.start_backfill("s", "2026-01-01", warn=warnings.append) == ()
    assert warnings[0].startswith("2 due times are skipped")
    with pytest.raises(Refused, match="has yet to start its own run"):
        app.schedules.run("s", due="2026-01-02", overlap=True)
    app.schedules.start_backfill("s", "2025-12-30", "2025-12-31")
    with pytest.raises(Refused, match="backfill of the schedule has yet to start its"):
        app.schedules.run("s", due="2025-12-31", overlap=True)


def test_a_failed_run_is_not_retried_after_another_has_charged_its_day(kit: Kit) -> None:
    load_then_bill()
    broken.add(1)
    kit.advance(hours=2)
    broken.clear()
    run_due(again=True)
    kit.run()
    failed, good = (each.id for each in app.schedules.runs("s"))
    with pytest.raises(Refused, match=rf"another run since, {good}.*--stage load --again"):
        app.pipelines.retry(failed)
    app.pipelines.retry(failed, "load", again=True, allow_outdated=True)
    kit.run()
    assert effects == ["load 1", "charge 1"] * 2


def test_a_failed_run_is_not_retried_alongside_another_that_has_yet_to_charge(kit: Kit) -> None:
    load_then_bill()
    broken.add(1)
    kit.advance(hours=2)
    broken.clear()
    (failed,) = app.schedules.runs("s")
    run_due(again=True)
    with pytest.raises(Refused, match="was run again as"):
        app.pipelines.retry(failed.id, overlap=True)
    kit.run()
    assert effects == ["load 1", "charge 1"]


def _run_of_day(schedules: Any) -> Any:
    return schedules.run("s", due="2025-12-30")


def _backfill_of_day(schedules: Any) -> Any:
    return schedules.start_backfill("s", "2025-12-30", "2025-12-30")


@pytest.mark.parametrize(("slow", "quick"), [*permutations((_run_of_day, _backfill_of_day))])
def test_a_run_and_a_backfill_that_are_asked_for_at_once_charge_once(
    kit: Kit, monkeypatch: pytest.MonkeyPatch, slow: Callable[..., Any], quick: Callable[..., Any]
) -> None:
    declare(overlap="allow")
    kit.run()
    check = Repairs.next_run

    async def overtaken(self: Repairs, *args: Any) -> Any:
        found = await check(self, *args)
        monkeypatch.undo()
        await quick(
            ScheduleStore(self._job_space.client, self._job_space.places, self._job_space.timer)
        )
        return found

    monkeypatch.setattr(Repairs, "next_run", overtaken)
    with suppress(Refused):
        assert slow(app.schedules) == ()
    kit.run()
    assert effects == ["charge 30", "load 30"]


def test_a_backfill_skips_a_day_that_a_retry_has_charged_meanwhile(kit: Kit) -> None:
    load_then_bill()
    broken.add(1)
    kit.advance(hours=2)
    broken.clear()
    failed = app.schedules.runs("s")[0].id
    load_then_bill(Stage("hold", listed(load.call("hold")), gate=Signal("go")))
    holding = app.schedules.run("s", due="2025-12-31")
    app.schedules.start_backfill("s", "2026-01-01", "2026-01-01")
    app.pipelines.retry(failed, overlap=True)
    kit.run()
    for waiting in (failed, holding):
        app.pipelines.signal(waiting, "go")
        kit.run()
    assert app.schedules.get_backfill("s") is None
    assert effects.count("charge 1") == 1


@every_way
def test_a_stopped_run_is_repaired_although_its_job_has_returned(kit: Kit, repair: Repair) -> None:
    app.schedule("s", "0 1 * * *", load_until_stopped.call())
    broken.add(1)
    kit.advance(hours=2)
    broken.clear()
    assert [job.state.value for job in kit.jobs()] == ["done"]
    assert [run.state for run in app.schedules.runs("s")] == ["cancelled"]
    repair()
    kit.run()
    assert effects == ["load 1"]


@pytest.mark.parametrize("result_ttl", [0, 3600])
def test_a_backfill_skips_a_retried_job_also_without_its_ending(kit: Kit, result_ttl) -> None:
    app.schedule("s", "0 1 * * *", load.options(result_ttl=result_ttl).call())
    broken.add(1)
    kit.advance(hours=2)
    broken.clear()
    backfill()
    app.schedules.pause_backfill("s")
    app.jobs.replay(app.schedules.runs("s")[0].id)
    kit.run()
    app.schedules.resume_backfill("s")
    kit.run()
    assert app.schedules.get_backfill("s") is None
    assert effects == ["load 1"]


@every_way
def test_a_repair_can_say_that_a_cleanup_has_removed_nothing(kit: Kit, repair: Repair) -> None:
    declare(Stage("tidy", listed(load.call("tidy")), after=("load",), when="always"))
    broken.add(1)
    kit.advance(hours=2)
    broken.clear()
    repair(removed=[])
    kit.run()
    assert effects == ["charge 1", "tidy 1", "load 1", "tidy 1"]


# --- days with several runs -----------------------------------------------------------------------


def fail_twice_before_the_charge(kit: Kit) -> list[str]:
    load_then_bill()
    broken.add(1)
    kit.advance(hours=2)
    run_due(again=True)
    kit.run()
    broken.clear()
    return [each.id for each in app.schedules.runs("s")]


def test_only_the_last_of_two_failed_runs_is_retried(kit: Kit) -> None:
    older, newer = fail_twice_before_the_charge(kit)
    with pytest.raises(Refused, match=rf"was run again as {newer}.*run s --due"):
        app.pipelines.retry(older)
    app.pipelines.retry(newer)
    kit.run()
    assert effects == ["load 1", "charge 1"]
    assert app.schedules.intervals("s", holes=True) == ()


def test_the_last_run_is_not_retried_after_an_earlier_one_has_charged(kit: Kit) -> None:
    older, newer = fail_twice_before_the_charge(kit)
    app.pipelines.retry(older, "load", again=True, allow_outdated=True)
    kit.run()
    with pytest.raises(Refused, match=rf"another run since, {older}.*--again"):
        app.pipelines.retry(newer)
    kit.run()
    assert effects.count("charge 1") == 1


def test_a_run_that_was_meant_to_charge_again_can_be_retried(kit: Kit) -> None:
    load_then_bill()
    kit.advance(hours=2)
    broken.add(1)
    run_due(again=True)
    kit.run()
    broken.clear()
    app.pipelines.retry(app.schedules.runs("s")[-1].id)
    kit.run()
    assert effects.count("charge 1") == 2


@every_way
@pytest.mark.parametrize("is_old", [False, True])
def test_the_steps_of_an_earlier_run_count_if_the_last_has_none(
    kit: Kit, repair: Repair, is_old: bool
) -> None:
    older, _ = fail_twice_before_the_charge(kit)
    app.pipelines.retry(older, "load", again=True, allow_outdated=True)
    kit.run()
    if is_old:
        forget_notes(kit)
    with pytest.raises(Refused, match=rf"would repeat.*earlier run {older}.*--again"):
        repair()
    kit.run()
    assert effects.count("charge 1") == 1
    repair(again=True)
    kit.run()
    assert effects.count("charge 1") == 2
