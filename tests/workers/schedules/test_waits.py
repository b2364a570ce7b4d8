"""A run waits for what belongs to it: its own night's jobs and signals, and all runs it covers."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from coord.errors import Misuse, Refused
from coord.workers import (
    AllOf,
    App,
    Arrived,
    Context,
    Gate,
    Kit,
    NoneDead,
    NoRetry,
    PipelineBuilder,
    QueueSize,
    RunDone,
    Signal,
    all_done,
)
from coord.workers.gates import counts
from coord.workers.gates.gate import GatePlaces
from coord.workers.gates.run_reads import RunHistory
from coord.workers.schedules.scheduler import chore

app = App()
broken: set[str] = set()
ran: list[str] = []


@app.job
def work(ctx: Context, name: str) -> None:
    label = f"{name} {ctx.run.due:%d %H}" if ctx.has_run else name
    if label in broken:
        raise NoRetry("broken")
    ran.append(label)


@app.job(queue="rows", result_ttl=0)
def prepare() -> None:
    ran.append("prepare")


upload = work.options(queue="uploads", result_ttl=0)


@pytest.fixture
def kit() -> Iterator[Kit]:
    broken.clear()
    ran.clear()
    with Kit(app, start="2026-01-01T00:00:30") as kit:
        yield kit


def schedule(name, line, overlap="queue_all", **options):
    night = PipelineBuilder(name)
    night.stage(work, **options)(name)
    app.schedule(name, line, night.build(), overlap=overlap, keep_runs=10)


def of(name):
    return [each.removeprefix(f"{name} ") for each in ran if each.startswith(name)]


def shown(name):
    return "\n".join(app.pipelines.explain(app.schedules.runs(name)[-1].id).lines())


def uploading(kit, count, name="upload"):
    for _ in range(count):
        upload.enqueue(name)
    kit.run()


@pytest.mark.parametrize("gate", [QueueSize("uploads", 2, "done"), all_done("uploads", 2)])
def test_each_night_counts_its_own_jobs_without_their_results(kit, gate, monkeypatch) -> None:
    monkeypatch.setattr(counts, "ENTRIES_KEPT", 2)
    schedule("load", "0 3 * * *", gate=gate)
    for night, early in enumerate((2, 1, 0, 5, 0), 1):
        uploading(kit, early)
        kit.advance(hours=4)
        assert len(of("load")) == night - (early < 2)
        uploading(kit, 2 - early)
        assert len(of("load")) == night
        kit.advance(hours=20)
    assert kit.client.get("coord/group/@count/done/", prefix=True).count <= 4
    app.schedules.run("load", due="2026-01-02", again=True)
    kit.run()
    assert of("load")[-1] == "02 03"


@pytest.mark.parametrize("is_edited", [False, True])
def test_the_first_night_counts_jobs_that_end_before_the_steward_looks(
    kit, monkeypatch, is_edited
) -> None:
    monkeypatch.setattr(chore, "awaiting", lambda places, pipeline: [])
    if is_edited:
        schedule("load", "0 3 * * *")
    schedule("load", "0 3 * * *", gate=QueueSize("uploads", 2, "done"))
    uploading(kit, 2)
    kit.advance(hours=4)
    assert of("load") == ["01 03"]


def test_a_night_that_has_waited_in_vain_keeps_its_count_for_its_repair(kit) -> None:
    schedule("load", "0 3 * * *", gate=QueueSize("uploads", 2, "done"), gate_timeout="1h")
    uploading(kit, 1)
    kit.advance(hours=27, minutes=30)
    assert "0 of 2" in shown("load")
    uploading(kit, 2)
    app.schedules.run("load", due="2026-01-01")
    kit.run()
    assert of("load") == ["02 03"]
    kit.advance(minutes=40)  # the count of the second night ends
    uploading(kit, 3)  # one is for the repair, and two are for the next night
    kit.advance(days=1)
    assert of("load") == ["02 03", "01 03", "03 03"]


def test_a_dead_job_holds_back_only_its_own_night(kit) -> None:
    broken.add("bad")
    uploading(kit, 1, "bad")
    kit.advance(minutes=1)
    schedule("load", "0 3 * * *", gate=NoneDead("uploads"), gate_timeout="1h")
    kit.advance(days=1)
    uploading(kit, 1, "bad")
    kit.advance(days=2)
    app.schedules.run("load", due="2026-01-02")
    kit.run()
    assert of("load") == ["01 03", "03 03"]


def test_a_gate_that_rearms_counts_since_its_last_opening(kit) -> None:
    app.gates.set(Gate("rows", all_done("uploads", 2), "rows", "empty"))
    for night in range(3):
        work.options(queue="rows").enqueue("row")
        for _ in range(2):
            assert ran.count("row") == night
            uploading(kit, 1)
    assert ran.count("row") == 3


@pytest.mark.parametrize("admit_late", [False, True])
def test_a_job_comes_first_on_every_night(kit, admit_late) -> None:
    app.gates.set(
        Gate("rows", Arrived("rows", prepare.name), "rows", "empty", admit_late=admit_late)
    )
    row = work.options(queue="rows")
    for order in ((row, prepare), (prepare, row), (row, row, prepare)):
        for job in order:
            job.enqueue(*(["row"] if job is row else []))
            kit.advance(hours=1)
    assert ran == ["prepare", "row", "prepare", "row", "prepare", "row", "row"]


def test_a_day_is_signalled_before_or_after_its_run_begins(kit) -> None:
    schedule("load", "0 3 * * MON-FRI", gate=Signal("north"))
    app.schedules.signal("load", "north", "2026-01-01")
    kit.advance(days=2)
    assert of("load") == ["01 03"]
    app.schedules.signal("load", "north", "2026-01-02T03:00")
    kit.run()
    assert of("load") == ["01 03", "02 03"]
    with pytest.raises(Misuse, match="not due at 2026-01-03"):
        app.schedules.signal("load", "north", "2026-01-03")
    with pytest.raises(Misuse, match="there are: north"):
        app.schedules.signal("load", "nort", "2026-01-05")


def test_a_refusal_names_what_to_write_instead(kit) -> None:
    with pytest.raises(Misuse, match="write PipelineDone"):
        app.gates.set(Gate("g", RunDone("etl")))
    with pytest.raises(Misuse, match="QueueSize"):
        schedule("load", "@daily", gate=Arrived("rows", "prepare"))


def test_a_run_waits_for_more_runs_than_a_history_usually_has(kit) -> None:
    app.schedule("etl", "0 */2 * * *", work.call("etl"), keep_runs=10)
    schedule("report", "0 0 * * *", gate=RunDone("etl"))
    broken.add("etl 01 02")
    kit.advance(hours=25)
    assert "11 of 12" in shown("report")
    assert "its run of 2026-01-01 02:00 UTC is failed" in shown("report")
    assert (
        len(app.schedules.mark_done("etl", "2026-01-01T02:00", reason="no orders", by="ann")) == 1
    )
    kit.run()
    assert of("report") == ["02 00"]
    assert app.schedules.intervals("etl")[0].error == "marked as done by ann: no orders"
    with pytest.raises(Refused, match="found: done"):
        app.schedules.mark_done("etl", "2026-01-01T02:00", reason="twice")


@pytest.mark.parametrize("hour", [1, 23])
def test_two_daily_schedules_mean_the_same_day(kit, hour) -> None:
    schedule("etl", f"0 {hour} * * *")
    schedule("report", "0 6 * * *", gate=RunDone("etl"))
    kit.advance(days=2)
    assert [each.split()[:2] for each in ran] == [
        [it, day] for day in ("01", "02") for it in ("etl", "report")
    ]


def test_a_run_does_not_wait_for_ever_for_a_time_before_the_other_schedule(kit) -> None:
    kit.advance(hours=3)
    schedule("etl", "0 1 * * *")
    schedule("report", "0 6 * * *", gate=RunDone("etl"))
    kit.advance(days=2)
    assert [each.state for each in app.schedules.runs("report")] == ["failed", "done"]


@pytest.mark.parametrize("way", ["retry", "run", "backfill"])
def test_a_day_waits_for_the_day_before_it(kit, way) -> None:
    schedule("balance", "0 3 * * *", gate=RunDone("balance"))
    broken.add("balance 02 03")
    kit.advance(days=4)
    assert of("balance") == ["01 03"]
    broken.clear()
    if way == "retry":
        app.pipelines.retry(app.schedules.runs("balance")[1].id)
    elif way == "run":
        app.schedules.run("balance", due="2026-01-02")
    else:
        app.schedules.start_backfill("balance", "2026-01-01", failed=True)
    kit.run()
    assert of("balance") == ["01 03", "02 03", "03 03", "04 03"]


@pytest.mark.parametrize("stage", ["", "work"])
def test_runs_that_have_used_a_repaired_day_are_listed_and_redone(kit, stage) -> None:
    schedule("etl", "0 1 * * *")
    schedule("balance", "0 3 * * *", gate=AllOf((RunDone("etl", stage), RunDone("balance"))))
    kit.advance(days=3)
    assert app.schedules.intervals("balance", outdated=True) == ()
    app.schedules.run("etl", due="2026-01-02", again=True)
    kit.advance(minutes=1)
    assert [each.due.day for each in app.schedules.intervals("balance", outdated=True)] == [2, 3]
    app.schedules.start_backfill("balance", "2026-01-01", outdated=True)
    kit.advance(minutes=1)
    assert of("balance")[3:] == ["02 03", "03 03"]
    assert app.schedules.intervals("balance", outdated=True) == ()


@app.job
def use(ctx: Context, given: None) -> None:
    ran.append(f"use {ctx.run.due:%d}")


def test_one_stage_is_backfilled_alone(kit) -> None:
    night = PipelineBuilder("etl")
    fetch = night.stage(work, "fetch")("fetch")
    night.stage(work, "mail", after=fetch)("mail")
    app.schedule("etl", "0 1 * * *", night.build())
    broken.add("fetch 03 01")
    kit.advance(days=3)
    app.pipelines.remove(app.schedules.runs("etl")[0].id)
    night.stage(use)(fetch.result())
    app.schedule("etl", "0 1 * * *", night.build())
    ran.clear()
    broken.clear()
    app.schedules.start_backfill("etl", "2026-01-01", stage="fetch")
    kit.run()
    app.schedules.run("etl", due="2026-01-02", stage="use")
    kit.run()
    assert ran == ["fetch 01 01", "fetch 02 01", "fetch 03 01", "use 02"]
    assert [each.state for each in app.schedules.intervals("etl")] == ["done", "done", "failed"]
    with pytest.raises(Refused, match="exchanges data"):
        app.schedules.run("etl", due="2026-01-01", stage="use")


def test_what_is_stored_for_counts_and_signals_stays_readable(kit) -> None:
    schedule("load", "0 3 * * *", gate=AllOf((all_done("uploads", 2), Signal("go"))))
    kit.run()
    golden = Path(__file__).parents[2] / "golden" / "openings-1.txt"
    for line in golden.read_text().splitlines():
        kit.client.put(*line.split(" ", 1))
    kit.advance(hours=4)
    assert "1 of 2" in shown("load")
    uploading(kit, 1)
    assert of("load") == ["01 03"]


def test_a_wait_that_began_without_marks_and_counts_is_finished(kit) -> None:
    schedule("load", "0 3 * * *", gate=QueueSize("uploads", 2, "done"))
    app.gates.set(Gate("rows", QueueSize("uploads", 2, "done"), "rows", "empty"))
    work.options(queue="rows").enqueue("row")
    work.options(queue="uploads").enqueue("upload")
    kit.advance(hours=4)
    mark = GatePlaces(app.places).mark("rows")
    for new in (b"coord/group/@opening/", b"coord/group/@count/done/", mark):
        assert kit.client.delete(new, prefix=True).deleted  # 0.5.0 wrote none of these
    uploading(kit, 1)
    assert (of("load"), ran.count("row")) == (["01 03"], 1)


def test_waiting_stages_are_not_read_for_other_pipelines(kit, monkeypatch) -> None:
    schedule("etl", "0 1 * * *", gate=Signal("never"))
    schedule("report", "0 2 * * *", gate=RunDone("etl", "work"))
    kit.advance(hours=3)
    reads, honest = [], RunHistory.awaited

    def counted(*args, **options):
        reads.append(1)
        return honest(*args, **options)

    monkeypatch.setattr(RunHistory, "awaited", counted)
    kit.run()
    when_idle, other = len(reads), PipelineBuilder("other")
    before: Any = ()
    for number in range(10):
        before = other.stage(work, f"s{number}", after=before)("other")
    app.pipelines.start(other.build())
    kit.run()
    assert (len(reads), len(ran)) == (2 * when_idle, 10)  # each run of the kit has a new steward
    app.schedules.signal("etl", "never", "2026-01-01")
    kit.run()
    assert of("report") == ["01 02"]


def test_only_another_schedule_that_is_missing_gets_a_warning(kit, caplog) -> None:
    schedule("balance", "0 3 * * *", gate=AllOf((RunDone("balance"), RunDone("lod"))))
    assert "no schedule 'lod'" in caplog.text
    assert "no schedule 'balance'" not in caplog.text


@pytest.mark.parametrize("queue", ["default", "shut"])
@pytest.mark.parametrize("by_backfill", [False, True])
def test_an_unfinished_run_with_a_failed_job_is_repaired(kit, queue, by_backfill) -> None:
    night = PipelineBuilder("night")
    night.calls("load", [work.call("load"), work.options(queue=queue).call("other")])
    night.stage(work, "pay", gate=Signal("go"))("pay")
    app.schedule("night", "0 3 * * *", night.build(), overlap="allow")
    app.jobs.pause("shut")
    broken.add("load 01 03")
    kit.advance(days=2)
    failed, healthy = app.schedules.runs("night")
    warnings: list[str] = []
    assert not app.schedules.start_backfill(
        "night", "2026-01-01", failed=True, again=True, warn=warnings.append
    )
    (warning,) = warnings
    assert f"`coord pipeline retry {failed.id}`" in warning
    assert healthy.id not in warning
    broken.clear()
    if by_backfill:
        planned = app.schedules.plan_backfill("night", "2026-01-01", failed=True)
        assert app.schedules.start_backfill("night", "2026-01-01", failed=True) == planned
        assert [each.day for each in planned] == [1]
    else:
        assert app.schedules.run("night", due="2026-01-01") == failed.id
    kit.run()
    assert of("load") == ["02 03", "01 03"]
    assert [each.id for each in app.schedules.runs("night")] == [failed.id, healthy.id]


def two_a_night() -> None:
    schedule("load", "0 3 * * *", gate=all_done("uploads", 2), gate_timeout="1h")


@pytest.mark.parametrize("again", [False, True])
def test_the_repair_of_last_night_leaves_the_next_one_its_jobs(kit, again) -> None:
    two_a_night()
    uploading(kit, 1)
    kit.advance(days=1)
    uploading(kit, 3)
    app.schedules.run("load", due="2026-01-01", again=again)
    kit.advance(days=2)
    assert of("load") == ["01 03", "02 03"]


@pytest.mark.parametrize("how", ["all late", "stuck", "soon"])
def test_a_repair_leaves_no_surplus_of_its_own_night(kit, how) -> None:
    two_a_night()
    uploading(kit, how != "all late")
    app.enqueue_many([upload.options(delay=23 * 3600).call("upload")] * 5 * (how == "stuck"))
    kit.advance(hours=6)
    uploading(kit, 5 * (how == "soon"))
    kit.advance(hours=18)
    uploading(kit, 5 * (how == "all late"))
    app.schedules.run("load", due="2026-01-01")
    kit.advance(days=1)
    assert of("load") == ["01 03"]


@pytest.mark.parametrize("count", [2, 5])
def test_the_nights_of_a_pause_each_count_their_own_jobs(kit, count) -> None:
    two_a_night()
    app.schedules.pause("load")
    for _ in range(3):
        uploading(kit, count)
        kit.advance(days=1)
    uploading(kit, count)
    app.schedules.resume("load")
    kit.advance(days=2)
    assert of("load") == ["01 03", "02 03", "03 03", "04 03"]


def test_a_run_delayed_by_a_pause_is_blocked_by_its_own_dead_job(kit) -> None:
    two_a_night()
    broken.add("bad")
    app.schedules.pause("load")
    uploading(kit, 2)
    kit.advance(days=1)
    uploading(kit, 1, "bad")
    uploading(kit, 2)
    app.schedules.resume("load")
    kit.advance(days=1)
    assert "02 03" not in of("load")
