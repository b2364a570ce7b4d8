"""`run --due` and `backfill --failed` repeat no recorded step, unless they are asked to."""

from collections.abc import Callable, Iterator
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


both_ways = pytest.mark.parametrize("repair", [run_due, backfill])
Repair = Callable[..., None]


@both_ways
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


@both_ways
def test_other_parameters_are_refused(kit: Kit, repair: Repair) -> None:
    declare()
    fail(kit)
    with pytest.raises(Refused, match=r"had other parameters.*coord pipeline retry.*--again"):
        repair(params={"region": "us"})
    kit.run()
    assert effects == []


@both_ways
def test_what_a_retry_refuses_is_refused(kit: Kit, repair: Repair) -> None:
    declare(Stage("tidy", listed(load.call("tidy")), after=("load",), when="always"))
    broken.add(1)
    kit.advance(hours=2)
    with pytest.raises(Refused, match=r"stage tidy has run.*--nothing-removed"):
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


@both_ways
def test_a_journal_that_an_older_version_deleted_is_not_taken_for_an_empty_one(
    kit: Kit, repair: Repair
) -> None:
    stages = Stage("bill", listed(bill_slowly.call())), Stage("load", listed(load.call()))
    app.schedule("s", "0 1 * * *", Pipeline("p", stages))
    fail(kit)
    failed = app.schedules.runs("s")[0].id
    assert app.pipelines.plan_retry(failed)[0].action == "continue"
    assert kit.client.delete("coord/flow/", prefix=True).deleted  # as 0.4.0 does at a stop
    for attempt in (repair, lambda: app.pipelines.retry(failed)):
        with pytest.raises(Refused, match=r"deleted the journals .* stage bill.*without --stage"):
            attempt()
    app.pipelines.retry(failed, again=True)
    kit.advance(hours=2)
    assert sorted(effects) == ["charge 1", "load 1"]


@both_ways
def test_a_deleted_run_is_not_taken_for_one_without_steps(kit: Kit, repair: Repair) -> None:
    declare()
    fail(kit)
    app.pipelines.remove(app.schedules.runs("s")[0].id)
    with pytest.raises(Refused, match="was deleted"):
        repair()


@both_ways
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
    app.pipelines.retry(retried.id, overlap=True)
    app.pipelines.remove(deleted.id)
    for _ in range(2):
        kit.run()
        app.pipelines.signal(app.schedules.runs("s")[-1].id, "go")
    kit.run()
    assert effects == ["load 1", "load 2", "hold 1", "load 4", "hold 4"]
    assert [it.due.day for it in app.schedules.intervals("s", holes=True)] == [3]
    assert [(it.subject, "cannot be continued" in it.cause) for it in events] == [
        (deleted.id, True)
    ]
