"""Pipelines written as calls, and the patterns that users of Airflow look for."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date, timedelta
from pathlib import Path
from typing import Any

import pytest

from coord.errors import Misuse
from coord.workers import (
    AllOf,
    App,
    BadArguments,
    Context,
    Failure,
    ForEach,
    Gate,
    Kit,
    LifecycleEvent,
    NoRetry,
    Output,
    Pipeline,
    PipelineBuilder,
    RunDone,
    RunTime,
    Signal,
    Skip,
    Snooze,
    Stage,
    Unique,
    WhenTaken,
    listed,
    template,
)

app = App()
ran: list[str] = []
broken: set[str] = set()


@app.job
def numbers(count: int) -> list[int]:
    return list(range(1, count + 1))


@app.job
def times(number: int, factor: int = 2) -> int:
    return number * factor


@app.job
def total(parts: list[int]) -> int:
    return sum(parts)


@app.job
def work(name: str) -> str:
    if name in broken:
        raise NoRetry(f"{name} is broken")
    ran.append(name)
    return name


@app.job
def only_if(chosen: str, own: str) -> None:
    if chosen != own:
        raise Skip(f"{chosen} was chosen")


@app.job
def alert(failed: list[Failure]) -> None:
    ran.append(f"alert {failed[0].stage}")


@app.job
def on_days(ctx: Context, weekdays: list[int]) -> None:
    if ctx.run.day.weekday() not in weekdays:
        raise Skip


@app.job
def sensor(name: str) -> None:
    if name not in ran:
        raise Snooze(after=60)


@app.job
def latest_only(ctx: Context) -> None:
    if ctx.run.cause == "backfill":
        raise Skip


@app.on_event("deadline.missed")
def overdue(event: LifecycleEvent) -> None:
    ran.append(f"late {event.name}")


@dataclass
class Greeting:
    names: tuple[str, ...] = ("ann", "bob")
    french: bool = False


@app.job
def guests(ctx: Context, french: bool) -> list[str]:
    params = ctx.run.params_as(Greeting)
    if french and not params.french:
        raise Skip
    return [f"{'salut' if french else 'hello'} {name}" for name in params.names]


@app.job(queue="both", unique=Unique(policy=WhenTaken.KEEP))
def consume() -> None:
    ran.append("consume")


@app.job
def produce(dataset: str) -> None:
    consume.enqueue()
    app.gates.signal("both", dataset)


@pytest.fixture
def kit() -> Iterator[Kit]:
    ran.clear()
    broken.clear()
    with Kit(app) as kit:
        yield kit


@pytest.fixture
def night() -> PipelineBuilder:
    return PipelineBuilder("night")


def run(kit: Kit, night: PipelineBuilder, **options: Any) -> dict[str, object]:
    """Return the results of each stage that is done, and the states of the others."""
    made = kit.pipelines.start(night.build(), **options)
    kit.advance(hours=2)
    return {
        name: list(kit.pipelines.results(made, name))
        if at.state.value == "done"
        else at.state.value
        for name, at in kit.pipelines.status(made).stages.items()
    }


def test_the_builder_produces_an_ordinary_definition(night: PipelineBuilder) -> None:
    found, factor = night.stage(numbers)(3), night.stage(times, "factor")(5)
    night.stage(times, gate=Signal("go"))(found.each(), factor=factor.result())
    each = ForEach("numbers", template(times), "number")
    stages = (
        Stage("numbers", listed(numbers.call(3))),
        Stage("factor", listed(times.call(5))),
        Stage("times", for_each=each, inputs={"factor": "factor"}, gate=Signal("go")),
    )
    assert night.build() == Pipeline("night", stages, fail_fast=False)


def test_mistakes_are_refused_where_they_are_written(night: PipelineBuilder) -> None:
    found = night.stage(numbers)(3)
    add: Any = night.stage(times)
    with pytest.raises(BadArguments, match="factr"):
        add(found.each(), factr=2)
    with pytest.raises(BadArguments, match="factor"):
        add(found.each(), factor="two")
    with pytest.raises(BadArguments, match="number is a stage; pass its"):
        add(found)
    with pytest.raises(BadArguments, match="nested"):
        night.stage(total, "times")([found.each()])
    with pytest.raises(Misuse, match="one of each"):
        add(found.each(), found.each())
    with pytest.raises(Misuse, match="is not a stage of pipeline 'other'"):
        PipelineBuilder("other").stage(total)(found.result())
    with pytest.raises(Misuse, match="has no value yet"):
        bool(found.result())
    with pytest.raises(Misuse, match="two stages are named 'numbers'"):
        night.stage(numbers)(4)
    with pytest.raises(Misuse, match="'times' was never given its arguments"):
        night.build()


def test_single_values_are_passed_on(kit: Kit, night: PipelineBuilder) -> None:
    summed = night.stage(total)(night.stage(numbers)(3).result())
    night.stage(times)(summed.result())
    assert run(kit, night)["times"] == [12]


def test_a_chain_of_stages_is_mapped(kit: Kit, night: PipelineBuilder) -> None:
    doubled = night.stage(times, "double")(night.stage(numbers)(3).each())
    tenfold = night.stage(times, "tenfold")(doubled.each_result(), 10)
    night.stage(total)(tenfold.results())
    assert run(kit, night)["total"] == [120]


def test_a_function_is_a_reusable_group_of_stages(kit: Kit, night: PipelineBuilder) -> None:
    def group(number: int) -> Output[int]:
        doubled = night.stage(times, f"double_{number}")(number)
        return night.stage(times, f"tenfold_{number}")(doubled.result(), 10)

    night.stage(work, after=[group(number) for number in range(3)])("end")
    found = run(kit, night)
    assert [found[name] for name in ("tenfold_1", "tenfold_2", "work")] == [[20], [40], ["end"]]


def test_only_the_latest_run_publishes(kit: Kit, night: PipelineBuilder) -> None:
    night.stage(work, after=night.stage(latest_only)())("publish")
    app.schedule("night", "0 1 * * *", night.build())
    app.schedules.start_backfill("night", "2025-12-30")
    kit.advance(hours=2)
    assert ([each.state for each in app.schedules.runs("night")], ran) == (
        ["done"] * 3,
        ["publish"],
    )


def test_a_slow_run_is_reported_and_continues(kit: Kit, night: PipelineBuilder) -> None:
    night.stage(work, gate=RunTime("30m"))("slow")
    app.schedule("night", "0 1 * * *", night.build(), finish_by="10m")
    kit.advance(hours=2)
    assert ran == ["late night", "slow"]


def test_a_sensor_gives_up_after_its_time(kit: Kit, night: PipelineBuilder) -> None:
    waited = night.calls("sensor", [sensor.options(total_limit=timedelta(hours=1)).call("file")])
    night.stage(work, after=waited)("load")
    assert run(kit, night) == {"sensor": "failed", "work": "cancelled"}


def test_branches_nest_and_join(kit: Kit, night: PipelineBuilder) -> None:
    outer = night.stage(work, "outer")("a")
    a, b = (night.stage(only_if, name)(outer.result(), name) for name in "ab")
    inner = night.stage(work, "inner", after=a)("y")
    x, y = (night.stage(only_if, name)(inner.result(), name) for name in "xy")
    joined = night.stage(work, "joined", after=(x, y), skip_if="all")("joined")
    night.stage(work, "end", after=(joined, b), skip_if="all")("end")
    found = run(kit, night)
    assert ([name for name in found if found[name] == "skipped"], ran[-2:]) == (
        ["b", "x"],
        ["joined", "end"],
    )


def test_a_skip_cuts_a_chain_short_unless_a_stage_ignores_it(
    kit: Kit, night: PipelineBuilder
) -> None:
    first = night.stage(work, "first", after=night.stage(only_if)("no", "yes"))("first")
    night.stage(work, "second", after=first)("second")
    night.stage(work, "anyway", after=first, skip_if="never")("anyway")
    assert (run(kit, night)["second"], ran) == ("skipped", ["anyway"])


def test_a_branch_depends_on_the_day_of_the_run(kit: Kit, night: PipelineBuilder) -> None:
    for name, days in (("week", [0, 1, 2, 3, 4]), ("weekend", [5, 6])):
        night.stage(work, name, after=night.stage(on_days, f"is_{name}")(days))(name)
    run(kit, night, due=date(2025, 12, 27))
    assert ran == ["weekend"]


def test_sensors_wait_fail_or_give_up_softly(kit: Kit, night: PipelineBuilder) -> None:
    night.stage(work, "late", gate=RunTime("30m"))("file")
    night.stage(work, "seen", after=night.stage(sensor)("file"))("seen")
    night.stage(work, "soft", gate=Signal("x"), gate_timeout="1h", on_timeout="skip")("soft")
    night.stage(work, "hard", gate=Signal("x"), gate_timeout="1h")("hard")
    found = run(kit, night, due=date(2026, 1, 1))
    assert (ran, found["soft"], found["hard"]) == (["file", "seen"], "skipped", "failed")


def test_a_retry_sets_up_again_what_was_torn_down(kit: Kit, night: PipelineBuilder) -> None:
    cluster = night.stage(work, "setup")("setup")
    query = night.stage(work, "query", after=cluster)("query")
    night.stage(alert, when="failure")(query.failures())
    night.stage(work, "teardown", after=query, when="always", removes=cluster)("teardown")
    broken.add("query")
    made = kit.pipelines.start(night.build())
    kit.run()
    assert sorted(ran) == ["alert query", "setup", "teardown"]
    broken.clear()
    kit.pipelines.retry(made)
    kit.run()
    assert ran[3:] == ["setup", "query", "teardown"]


@pytest.mark.parametrize(
    ("params", "said"),
    [
        ({}, ["hello ann", "hello bob"]),
        ({"names": ["eve"], "french": True}, ["hello eve", "salut eve"]),
    ],
)
def test_parameters_have_defaults_without_a_schedule(
    kit: Kit, night: PipelineBuilder, params: dict[str, object], said: list[str]
) -> None:
    for language in ("english", "french"):
        lines = night.stage(guests, language)(language == "french")
        night.stage(work, f"say_{language}")(lines.each())
    run(kit, night, params=params)
    assert sorted(ran) == said


def test_a_job_runs_whenever_two_datasets_are_both_new(kit: Kit) -> None:
    app.gates.set(Gate("both", AllOf((Signal("orders"), Signal("prices"))), "both", "empty"))
    counts = []
    for dataset in ("orders", "orders", "prices", "prices", "orders"):
        produce.enqueue(dataset)
        kit.run()
        counts.append(len(ran))
    assert counts == [0, 0, 1, 1, 2]


def test_a_stage_waits_for_one_stage_of_the_same_day(kit: Kit, night: PipelineBuilder) -> None:
    night.stage(work, "rest", after=night.stage(work, "load")("load"), gate=Signal("x"))("rest")
    child = PipelineBuilder("child")
    child.stage(work, gate=RunDone("night", "load", if_failed="fail"))("child")
    app.schedule("child", "0 1 * * *", child.build())
    app.schedule("night", "0 2 * * *", night.build())
    kit.advance(hours=3)
    assert ran == ["load", "child"]


def test_a_run_has_a_time_limit(kit: Kit) -> None:
    night = PipelineBuilder("night", timeout=timedelta(minutes=5))
    night.calls("sensors", [sensor.call("a"), sensor.call("b")])
    made = kit.pipelines.start(night.build())
    kit.advance(minutes=6)
    assert kit.pipelines.status(made).cause.endswith("exceeded; not ended: sensors")


def test_a_key_that_outlives_its_pipeline_gets_a_warning(
    kit: Kit, night: PipelineBuilder, caplog: pytest.LogCaptureFixture
) -> None:
    night.stage(work)("a")
    for _ in range(2):
        assert caplog.text == ""
        kit.pipelines.start(night.build(), once="january")
        kit.advance(days=1)
    assert "once='january' is forgotten at 2026-01-08" in caplog.text


@dataclass
class Config:
    input: object


@pytest.mark.parametrize(
    "argument",
    [
        lambda out: f"{out.result()}/sales.csv",
        lambda out: f"{out.result()!r}/sales.csv",
        lambda out: f"{out}/sales.csv",
        lambda out: str(out.result()),
        lambda out: out.result() + "/sales.csv",
        lambda out: Path(out.result()),
        lambda out: out.result()["path"],
        lambda out: out.result().path,
        lambda out: out.result() == "monday",
        lambda out: list(out.results()),
        lambda out: {"input": out.result()},
        lambda out: {"inputs": [(out,)]},
        lambda out: Config(out.each()),
    ],
)
def test_a_placeholder_is_never_passed_as_a_value(argument) -> None:
    own = App()

    @own.job
    def anything(value: Any = None, other: Any = None) -> Any: ...

    night = PipelineBuilder("nightly")
    folder = night.stage(anything, "folder")()
    for add in (
        lambda: night.stage(anything)(argument(folder)),
        lambda: night.stage(anything)(argument(folder), other=folder.result()),
        lambda: night.calls("listed", [anything.call(argument(folder))]),
    ):
        with pytest.raises(Misuse, match=r"folder|Placeholder|Output"):
            add()
