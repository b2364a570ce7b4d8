"""Gates that wait for a job to come or for none to be dead, that time out, or are doubtful."""

from collections.abc import Iterator
from datetime import date, timedelta
from pathlib import Path
from typing import Any

import msgspec
import pytest

from coord.errors import Misuse
from coord.workers import (
    AllOf,
    AnyOf,
    App,
    Arrived,
    Context,
    Drained,
    Flow,
    Gate,
    GateFailed,
    GateState,
    Kit,
    LifecycleEvent,
    NoneDead,
    NoRetry,
    Pipeline,
    PipelineDone,
    QueueSize,
    Quota,
    RunDone,
    Signal,
    Stage,
    Unique,
    arrival_of,
    listed,
)
from coord.workers.gates.gate import decode, encode
from coord.workers.worker_registry import WorkerEntry

GOLDEN = Path(__file__).parents[2] / "golden"
app = App()
ran: list[str] = []
broken: set[str] = set()


def act(name: str) -> None:
    if name in broken:
        raise NoRetry(f"{name} is broken")
    ran.append(name)


@app.job(queue="load")
def rows(name: str) -> None:
    act(name)


@app.job(queue="load", unique=Unique(key="{table}"))
def schema(flow: Flow, table: str, blob: bytes = b"") -> None:
    flow.sleep(minutes=1)
    flow.step(act, table)


@app.job
def daily(ctx: Context, name: str) -> None:
    act(f"{name} {ctx.run.day.day}")


@app.job
def ping() -> None:
    act("ping")


@app.on_event("gate.failed")
def alert(event: LifecycleEvent) -> None:
    ran.append(f"{event.name}: {event.cause}")


@pytest.fixture
def kit() -> Iterator[Kit]:
    ran.clear()
    broken.clear()
    with Kit(app, check_flows=False) as kit:
        yield kit


@pytest.mark.parametrize("more", [{}, {"blob": b"\xff"}], ids=["json", "msgpack"])
def test_the_awaited_job_succeeds_before_any_other_starts(kit: Kit, more: dict[str, Any]) -> None:
    app.gates.set(Gate("g", Arrived("load", "schema"), "load"))
    rows.enqueue("a")
    kit.advance(hours=1)
    assert ran == []
    schema.enqueue("users", **more)
    rows.options(priority=9).enqueue("b")
    kit.advance(minutes=2)
    assert ran == ["users", "b", "a"]


def test_an_awaited_job_passes_its_limits_too(kit: Kit) -> None:
    app.gates.set(Gate("g", Arrived("load", "schema"), "load"))
    rows.options(order="db").enqueue("a")
    schema.options(order="ddl").enqueue("users")
    kit.advance(minutes=2)
    assert ran == ["users", "a"]


def test_a_job_is_awaited_by_its_unique_key_and_must_not_be_dead(kit: Kit) -> None:
    app.gates.set(Gate("g", arrival_of(schema.call("users")), "load"))
    broken.add("users")
    schema.enqueue("other")
    awaited = schema.enqueue("users")
    kit.advance(hours=1)
    assert (ran, "is dead" in app.gates.explain("g").warnings[0]) == ([], True)
    broken.clear()
    app.jobs.replay(awaited.id)
    kit.advance(hours=1)
    assert ran == ["users", "other"]


def test_after_a_cancel_of_the_awaited_job_the_gate_waits_for_another(kit: Kit) -> None:
    app.gates.set(Gate("g", Arrived("load", "schema"), "load"))
    rows.enqueue("a")
    awaited = schema.enqueue("users")
    kit.run()
    awaited.cancel()
    kit.advance(hours=1)
    schema.enqueue("again")
    kit.advance(hours=1)
    assert ran == ["again", "a"]


def test_the_success_of_a_job_without_a_trace_is_not_guessed(kit: Kit) -> None:
    app.gates.set(Gate("g", Arrived("load", "schema"), "load"))
    rows.enqueue("a")
    schema.options(result_ttl=0).enqueue("users")
    kit.advance(hours=1)
    assert (len(ran), ran[-1].endswith("its outcome is unknown")) == (2, True)


@pytest.mark.parametrize(
    ("gate", "said"),
    [
        (Gate("g", Arrived("load"), "load"), "needs the function or the unique key"),
        (Gate("g", Arrived("load", "f"), "other"), "needs a gate of queue load"),
        (Gate("g", Signal("go"), "load", "empty", timeout=5), "timeout needs rearm 'never'"),
        (Gate("g", RunDone("etl")), "cannot be used here"),
    ],
)
def test_invalid_conditions_on_awaited_jobs_are_rejected(kit: Kit, gate: Gate, said: str) -> None:
    with pytest.raises(Misuse, match=said):
        app.gates.set(gate)


def test_a_dead_job_keeps_a_gate_shut_that_asks_for_none(kit: Kit) -> None:
    broken.add("a")
    dead = rows.enqueue("a")
    app.gates.set(Gate("g", AllOf((Drained("load"), NoneDead("load")))))
    kit.run()
    assert app.gates.explain("g").verdict.missing() == ("no job of queue load is dead",)
    broken.clear()
    app.jobs.replay(dead.id)
    kit.run()
    assert (ran, app.gates.explain("g").state.is_open) == (["a"], True)


@pytest.mark.parametrize("has_counted_before", [False, True])
@pytest.mark.parametrize("dies_after_opening", [False, True])
@pytest.mark.parametrize("leaf", [QueueSize("load", 1, "dead"), NoneDead("load")], ids=repr)
def test_a_new_condition_counts_dead_jobs_since_the_last_opening(
    kit: Kit, leaf: QueueSize | NoneDead, dies_after_opening: bool, has_counted_before: bool
) -> None:
    def define(condition: Any) -> None:
        app.gates.set(Gate("g", condition, "default", rearm="empty"))
        kit.advance(minutes=1)

    def open_once() -> None:
        app.gates.signal("g", "go")
        ping.enqueue()
        kit.advance(minutes=1)

    def let_a_job_die() -> None:
        broken.add("a")
        rows.enqueue("a")
        kit.advance(minutes=1)

    if has_counted_before:
        define(AllOf((Signal("go"), NoneDead("load"))))
    define(Signal("go"))
    for step in (open_once, let_a_job_die) if dies_after_opening else (let_a_job_die, open_once):
        step()
    ping.enqueue()
    define(leaf)
    should_open = dies_after_opening == isinstance(leaf, QueueSize)
    assert ran == ["ping"] * (1 + should_open)


def test_a_gate_fails_at_its_timeout_until_somebody_decides(kit: Kit) -> None:
    app.gates.set(Gate("g", Signal("go"), "load", timeout="1h"))
    rows.enqueue("a")
    kit.advance(minutes=61)
    app.gates.signal("g", "go")
    kit.run()
    assert ran == ["g: it timed out after 3600 s, waiting until signal go was given"]
    with pytest.raises(GateFailed, match="timed out"):
        app.gates.wait("g")
    app.gates.shut("g")
    kit.run()
    assert ran[1:] == ["a"]


def test_doubtful_conditions_are_reported(kit: Kit, caplog: pytest.LogCaptureFixture) -> None:
    app.quotas.set("queue.load", Quota(max_jobs=5))
    numbers = {it.name: 0 for it in msgspec.structs.fields(WorkerEntry) if it.required}
    worker = numbers | {"name": "w", "host": "h", "version": "0.5.0", "queues": ["load"]}
    kit.client.put(app.places.workers + b"w", msgspec.json.encode(worker))
    app.gates.set(Gate("fine", AnyOf((QueueSize("load", 10), Signal("go")))))
    assert caplog.text == ""
    app.gates.set(Gate("g", AllOf((QueueSize("load", 10), Drained("laod")))))
    unknown, beyond = app.gates.explain("g").warnings
    assert unknown.startswith("queue 'laod' has no job and no live worker; similar names: load")
    assert beyond.endswith("but quota queue.load allows 5")
    assert (unknown in caplog.text, beyond in caplog.text) == (True, True)
    kit.client.put(
        app.places.workers + b"w", msgspec.json.encode(worker | {"queue_patterns": ["*"]})
    )
    app.gates.set(Gate("any", AllOf((Drained("mail"), Drained("laod")))))
    assert app.gates.explain("any").warnings == ("queue 'laod' has no job; similar names: load",)


@pytest.mark.parametrize("admit_late", [False, True])
def test_a_stage_is_one_batch_however_many_transactions_it_takes(
    kit: Kit, admit_late: bool
) -> None:
    app.gates.set(Gate("g", QueueSize("load", 100), "load", "empty", admit_late=admit_late))
    calls = listed(*(rows.call(str(number)) for number in range(500)))
    made = app.pipelines.start(Pipeline("p", (Stage("load", calls),)))
    kit.run()
    assert (app.pipelines.status(made).state.value, len(ran)) == ("done", 500)
    assert not kit.client.get("coord/group/@filling/", prefix=True).kvs


def _nightly(name: str, hour: int, **options: Any) -> None:
    stage = Stage(name, listed(daily.call(name)), **options)
    app.schedule(name, f"0 {hour} * * *", Pipeline(name, (stage,)), overlap="allow")


@pytest.mark.parametrize(
    "gate", [RunDone("etl"), RunDone("etl", "etl"), PipelineDone("etl", within=timedelta(hours=12))]
)
@pytest.mark.parametrize("hour", [0, 2])
def test_a_report_waits_for_the_load_of_its_own_day(kit: Kit, gate: Any, hour: int) -> None:
    _nightly("etl", 1)
    _nightly("report", hour, gate=gate)
    broken.add("etl 2")
    kit.advance(days=2, hours=12)
    assert ran[-2:] == ["etl 3", "report 3"]
    assert "report 2" not in ran
    broken.clear()
    app.schedules.run("etl", due=date(2026, 1, 2))
    kit.run()
    assert ran[-2:] == ["etl 2", "report 2"]


def test_a_stage_can_fail_with_the_run_that_it_waits_for(kit: Kit) -> None:
    _nightly("etl", 1)
    _nightly("report", 2, gate=RunDone("etl", if_failed="fail"))
    broken.add("etl 1")
    kit.advance(hours=3)
    (run,) = app.schedules.runs("report")
    assert (run.state, "its run of 2026-01-01 01:00 UTC is failed" in run.error) == ("failed", True)


def test_of_an_hourly_schedule_the_runs_count_that_are_within_the_interval(kit: Kit) -> None:
    app.schedule("etl", "30 * * * *", daily.call("etl"))
    _nightly("report", 2, gate=RunDone("etl"))
    kit.advance(hours=3)
    assert ran == ["etl 1", "etl 1", "report 1", "etl 1"]


def test_the_stored_forms_stay_readable() -> None:
    gate = Gate(
        "g", AllOf((Arrived("q", "f", "k"), NoneDead("r"), RunDone("s", "t", "fail"))), timeout=9
    )
    state = GateState(False, 1, first=("q:5",), has_failed=True)
    lines = (GOLDEN / "gate-awaited-1.jsonl").read_bytes().splitlines()
    assert [encode(gate), encode(state)] == lines
    assert (decode(lines[0], Gate), decode(lines[1], GateState)) == (gate, state)
