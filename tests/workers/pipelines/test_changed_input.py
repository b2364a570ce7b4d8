"""Outdated runs, approvals, and gates that an operator opens."""

import pytest

from coord.errors import Misuse, Refused
from coord.workers import (
    AllOf,
    AnyOf,
    App,
    Approval,
    Context,
    ForEach,
    Kit,
    Pipeline,
    PipelineBuilder,
    PipelineDone,
    ProblemStore,
    QueueSize,
    RunDone,
    ScheduleStore,
    Signal,
    Skip,
    Stage,
    State,
    all_done,
    listed,
    template,
)
from coord.workers.doctor import outdated_runs
from coord.workers.doctor.run_health import read_run_health
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.lifecycle.partition_records import record_end
from coord.workers.pipelines.gating.outdated import OutdatedSearch
from coord.workers.pipelines.run import StageRun, StageState
from tests.workers.pipelines.sales import BAD, march
from tests.workers.pipelines.shop import Shop


def problems_of(app, kind):
    found = app.wait(ProblemStore(app.wait(app.store())).list())
    return [finding for finding in found if finding.problem == kind]


@pytest.fixture
def bills(sales):
    """Add a bill for the first two days, and an archive that waits for it."""
    made = []

    @sales.app.job(name="bill")
    def bill(ctx: Context) -> None:
        made.append((ctx.run.schedule, sum(dict(sales.published).values())))

    for name, upstream in (("bill", "nightly"), ("archive", "bill")):
        builder = PipelineBuilder(name)
        builder.stage(bill, gate=RunDone(upstream, same_day=False))()
        sales.app.schedule(name, "0 8 3 * *", builder.build())
    sales.send(1, north=10, south=20)
    sales.send(2, north=10, south=20)
    return made


def test_staleness_reaches_the_whole_chain_and_one_backfill_repairs_it(sales, bills):
    sales.kit.advance(hours=37)
    sales.send(1, south=120)
    assert list(map(sales.outdated, ("nightly", "bill", "archive"))) == [[1], [3], [3]]
    problems = problems_of(sales.app, "outdated")
    fix = "backfill nightly --from 2026-03-01 --outdated --downstream"
    assert [found.text.endswith(fix) for found in problems] == [True] * 3
    assert list(sales.rerun()) == ["nightly", "bill", "archive"]
    assert bills == [("bill", 60), ("archive", 60), ("bill", 160), ("archive", 160)]
    assert not any(map(sales.outdated, ("nightly", "bill", "archive")))


@pytest.mark.parametrize("is_polled", [False, True])
def test_old_outdated_runs_are_reported_too(sales, monkeypatch, is_polled):
    monkeypatch.setattr(outdated_runs, "RUNS_PER_SLICE", 1)
    for day in (1, 2, 3):
        sales.send(day, north=10, south=20)
    sales.kit.advance(days=3)
    sales.send(1, south=120)
    if is_polled:
        job_space = sales.app.wait(sales.app.store()).job_space
        counts = [len(sales.app.wait(read_run_health(job_space)).outdated) for _ in range(3)]
        assert counts == [0, 1, 1]
    else:
        assert len(problems_of(sales.app, "outdated")) == 1


def test_a_regular_run_waits_for_an_upstream_backfill(sales, bills):
    sales.kit.advance(hours=30)
    sales.send(1, south=120)
    sales.app.schedules.start_backfill("nightly", march(1), outdated=True)
    sales.app.schedules.pause_backfill("nightly")
    sales.kit.advance(hours=7)
    assert bills == []
    sales.app.schedules.resume_backfill("nightly")
    sales.kit.run()
    assert bills[0] == ("bill", 160)


def test_an_upload_outdates_a_day_that_was_marked_as_done(sales):
    sales.kit.advance(hours=10)
    sales.app.schedules.mark_done("nightly", march(1), reason="closed")
    assert sales.outdated() == []
    sales.send(1, north=1)
    assert sales.outdated() == [1]


def test_an_approval_applies_only_to_the_results_that_were_approved(sales):
    def approve():
        sales.app.schedules.signal("nightly", "release", due=march(1))
        sales.kit.run()

    sales.release(approval=AllOf((Approval("release"), Signal("printer"))))
    with pytest.raises(Refused, match="no unfinished run"):
        approve()
    sales.kit.advance(hours=4)
    with pytest.raises(Refused, match="not ready"):
        approve()
    sales.send(1, north=10, south=20)
    approve()
    sales.send(1, south=120)
    assert sales.outdated() == [1]
    sales.rerun()
    sales.app.schedules.signal("nightly", "printer", due=march(1))
    sales.kit.run()
    assert (sales.published, sales.outdated()) == ([], [])
    approve()
    sales.send(1, south=220)
    sales.rerun()
    assert sales.published == [(1, 130)]
    approve()
    assert sales.published == [(1, 130), (1, 230)]


@pytest.mark.parametrize("has_own_stage", [False, True])
def test_repaired_items_need_a_new_approval_even_after_a_cancel(has_own_stage):
    shop = Shop()
    shop.broken = {"b"}
    items = ForEach("make", template(shop.step), "word")
    stages = [Stage("send", for_each=items, gate=Approval("ok"))]
    if has_own_stage:
        review = shop.stage("review", "make", gate=Approval("ok"))
        stages = [review, Stage("send", for_each=items, after=("review",))]
    with Kit(shop.app) as kit:
        pipelines = shop.app.pipelines
        make = Stage("make", listed(*map(shop.step.call, "ab")), on_failure="continue")
        made = shop.start(make, *stages)
        kit.run()
        pipelines.signal(made, "ok")
        kit.run()
        shop.broken.clear()
        pipelines.retry(made, "make")
        kit.run()
        pipelines.cancel(made)
        kit.run()
        pipelines.retry(made)
        kit.run()
        assert "B" not in shop.ran
        pipelines.signal(made, "ok")
        kit.run()
    assert [word for word in shop.ran if word.isupper()] == ["A", "B"]


@pytest.mark.parametrize("condition", [Approval, Signal])
def test_results_that_were_recomputed_after_the_review_are_not_approved(sales, condition):
    pipelines = sales.app.pipelines
    sales.release(approval=condition("release"))
    sales.send(1, north=10, south=20)
    sales.kit.advance(hours=4)
    run_id = sales.last_run.id
    seen = pipelines.status(run_id).retries
    sales.send(1, south=120)
    sales.rerun()
    with pytest.raises(Refused, match="retried since you looked"):
        pipelines.signal(run_id, "release", if_retries=seen)
    sales.kit.run()
    assert sales.published == []
    pipelines.signal(run_id, "release", if_retries=pipelines.status(run_id).retries)
    sales.kit.run()
    assert sales.published == [(1, 130)]


@pytest.mark.parametrize("given_to", ["day", "pipeline"])
@pytest.mark.parametrize("stage", ["scan", "renamed"])
@pytest.mark.parametrize(("decision", "total"), [("recompute", 130), ("allow", 30)])
def test_an_outdated_run_is_approved_only_on_request(sales, given_to, stage, decision, total):
    def approve(**options):
        if given_to == "day":
            sales.app.schedules.signal("nightly", "release", due=march(1), **options)
        else:
            sales.app.pipelines.signal(sales.last_run.id, "release", **options)

    sales.release(approval=Approval("release"))
    sales.send(1, north=10, south=20)
    sales.kit.advance(hours=4)
    sales.release(approval=Approval("release"), name=stage)
    sales.send(1, south=120)
    with pytest.raises(Refused, match="is outdated: partition 2026-03-01/south"):
        approve()
    if decision == "recompute":
        sales.rerun()
        with pytest.raises(Refused, match="retried since"):
            approve(if_retries=0, allow_outdated=True)
    approve(allow_outdated=decision == "allow")
    sales.kit.run()
    assert sales.published == [(1, total)]
    assert sales.outdated() == ([1] if decision == "allow" else [])


@pytest.mark.parametrize("late_input", ["upload", "signal"])
def test_upstream_input_that_arrives_during_an_approval_rejects_it(sales, monkeypatch, late_input):
    app = sales.app
    sales.release(AllOf((all_done("uploads", 2), Signal("rates"))))
    bill = PipelineBuilder("bill")
    total = bill.stage(app.job_type("count"), gate=RunDone("nightly", same_day=False))(1)
    bill.stage(app.job_type("publish"), gate=Approval("ok"))(total.results())
    app.schedule("bill", "0 8 3 * *", bill.build())
    for day in (1, 2):
        sales.send(day, north=10, south=20)
        app.schedules.signal("nightly", "rates", due=march(day))
    sales.kit.advance(hours=37)
    store = app.wait(app.store())
    check = OutdatedSearch.of_unfinished

    async def check_and_change(search, *run):
        stale = await check(search, *run)
        if late_input == "signal":
            schedules = ScheduleStore(store.client, store.places, store.job_space.timer)
            await schedules.signal("nightly", "rates", march(1))
        else:
            job = Job("upload", partition="2026-03-01/south")
            end = record_end(store.places, JobId("uploads", "5" * 21), job, State.DONE)
            await store.client.txn(success=[end])
        return stale

    monkeypatch.setattr(OutdatedSearch, "of_unfinished", check_and_change)
    with pytest.raises(Refused, match="backfill nightly --from 2026-03-01"):
        app.schedules.signal("bill", "ok", due=march(3))


def test_schedules_that_are_declared_together_may_wait_for_each_other(caplog):
    app = App()

    @app.job(name="step")
    def step() -> None: ...

    for name, upstream in (("report", "load"), ("load", "misspelt")):
        stage = Stage("only", listed(step.call()), gate=RunDone(upstream))
        app.periodic("0 3 * * *", Pipeline(name, (stage,)))
    with Kit(app):
        assert "no schedule 'misspelt'" in caplog.text
        assert "no schedule 'load'" not in caplog.text


def test_a_chain_that_is_created_exactly_at_a_scheduled_time_starts():
    shop = Shop()
    with Kit(shop.app, start="2026-03-01T00:00:00Z") as kit:
        chain = Pipeline("chain", (shop.stage("add", gate=RunDone("chain")),))
        shop.app.schedule("chain", "0 * * * *", chain, overlap="queue_all")
        kit.advance(hours=2)
    assert shop.ran == ["add", "add"]


def test_an_approval_needs_its_own_name(sales):
    with pytest.raises(Misuse, match="its own name"):
        sales.release(Signal("go"), Approval("go"))


@pytest.mark.parametrize(("hours", "on_timeout"), [(4, "fail"), (10, "fail"), (10, "skip")])
def test_an_opened_gate_runs_on_what_has_arrived_and_stays_accepted(sales, hours, on_timeout):
    sales.release(on_timeout=on_timeout)
    sales.send(1, north=10, south=BAD)
    sales.kit.advance(hours=hours)
    sales.app.pipelines.open_gate(sales.last_run.id, "scan", "south was closed", by="ann")
    sales.kit.run()
    assert sales.last_run.error == "stage scan: gate opened by ann: south was closed"
    with pytest.raises(Refused, match="already started"):
        sales.app.pipelines.open_gate(sales.last_run.id, "scan", "again")
    sales.release(all_done("uploads", 3))
    sales.send(1, north=15)
    sales.rerun()
    assert sales.published == [(1, 10), (1, 15)]


@pytest.mark.parametrize(("shops", "totals"), [(2, [10, 15]), (3, [10])])
def test_a_renamed_stage_keeps_its_accepted_input_if_its_gate_is_the_same(sales, shops, totals):
    sales.send(1, north=10)
    sales.kit.advance(hours=4)
    sales.app.pipelines.open_gate(sales.last_run.id, "scan", "south was closed")
    sales.kit.run()
    sales.release(all_done("uploads", shops), name="renamed")
    sales.send(1, north=15)
    sales.rerun()
    assert [total for _, total in sales.published] == totals
    assert sales.outdated() == []


@pytest.mark.parametrize("last_name", ["scan", "third"])
@pytest.mark.parametrize("shops", [1, 2])
def test_renaming_a_stage_does_not_outdate_a_repaired_run(sales, last_name, shops):
    sales.send(1, north=10, south=20)
    sales.kit.advance(hours=4)
    sales.release(all_done("uploads", shops), name="second")
    sales.send(1, north=15)
    sales.rerun()
    sales.release(name=last_name)
    sales.rerun()
    assert sales.published == [(1, 30), (1, 35)]
    sales.send(1, north=16)
    assert sales.outdated() == [1]


def test_a_reverted_rename_does_not_let_outdated_results_be_approved(sales):
    sales.send(1, north=10, south=20)
    sales.kit.advance(hours=4)
    sales.release(approval=Approval("ok"), name="second")
    sales.send(1, north=15)
    sales.rerun()
    sales.release(approval=Approval("ok"))
    sales.send(1, north=16)
    with pytest.raises(Refused, match="outdated"):
        sales.app.schedules.signal("nightly", "ok", march(1))


def test_stages_that_are_renamed_together_keep_their_own_openings(sales):
    def release(first, second):
        night = PipelineBuilder("nightly")
        scan = sales.app.job_type("scan")
        night.stage(scan, first, gate=all_done("uploads", 2))()
        night.stage(scan, second, gate=Signal("export"))()
        sales.app.schedule("nightly", "30 23 * * *", night.build())

    release("a", "b")
    sales.send(1, north=10, south=20)
    sales.kit.advance(hours=4)
    sales.app.schedules.signal("nightly", "export", march(1))
    sales.kit.run()
    release("c", "d")
    assert sales.outdated() == []
    sales.send(1, north=15)
    assert sales.outdated() == [1]


def test_accepted_input_does_not_satisfy_a_count_of_failures(sales):
    sales.release(AnyOf((all_done("uploads", 2), QueueSize("uploads", 1, "dead"))))
    sales.send(1, north=10, south=20)
    sales.kit.advance(hours=4)
    sales.send(1, north=11)
    sales.upload.options(delay=60).enqueue(march(1), "south", 22)
    sales.rerun()
    sales.kit.advance(minutes=2)
    assert sales.published == [(1, 30), (1, 33)]


def test_opening_a_gate_does_not_approve(sales):
    sales.release(AllOf((all_done("uploads"), Approval("ok"))))
    sales.kit.advance(hours=4)
    sales.app.pipelines.open_gate(sales.last_run.id, "scan", "closed")
    sales.kit.run()
    assert sales.app.pipelines.explain(sales.last_run.id).waits_for.endswith("when ok is approved")


def test_a_skipped_stage_has_accepted_nothing(sales):
    sales.release(on_timeout="skip")
    sales.kit.advance(hours=10)
    sales.send(1, north=10)
    sales.rerun()
    sales.send(1, south=20)
    assert sales.published == [(1, 30)]


@pytest.mark.parametrize(("given_to", "runs"), [("day", 2), ("pipeline", 1)])
def test_only_signals_to_the_day_are_accepted_for_later_runs(sales, given_to, runs):
    sales.release(Signal("north"))
    sales.kit.advance(hours=4)
    if given_to == "day":
        sales.app.schedules.signal("nightly", "north", due=march(1))
    else:
        sales.app.pipelines.signal(sales.last_run.id, "north")
    sales.kit.run()
    sales.release(AllOf((Signal("north"), Signal("west"))))
    sales.app.schedules.run("nightly", due=march(1), again=True)
    sales.kit.run()
    assert len(sales.published) == runs


def test_marking_as_done_never_passes_on_an_empty_list(sales):
    sales.kit.advance(hours=10)
    for stage, advice in (("scan", "open-gate"), ("count", "mark publish as done first")):
        with pytest.raises(Refused, match=f"empty list.*{advice}"):
            sales.app.pipelines.mark_done(sales.last_run.id, stage, "closed")
    for stage in ("publish", "count", "scan"):
        sales.app.pipelines.mark_done(sales.last_run.id, stage, "closed")
        sales.kit.advance(hours=1)
    assert (sales.last_run.state, sales.published) == ("done", [])


@pytest.mark.parametrize("fix", ["retry", "remove", "acknowledge", "wait"])
def test_pipeline_done_waits_until_an_earlier_failure_is_dealt_with(fix):
    shop = Shop()
    shop.broken = {"second"}
    app = shop.app
    with Kit(app) as kit:
        loads = []
        for name in ("first", "second", "third"):
            loads.append(app.pipelines.start(Pipeline("load", (shop.stage(name),))))
            kit.advance(hours=1)
        shop.start(shop.stage("report", gate=PipelineDone("load", within=3 * 3600)))
        kit.run()
        assert "report" not in shop.ran
        shop.broken.clear()
        if fix == "acknowledge":
            app.wait(ProblemStore(app.wait(app.store())).acknowledge(problems_of(app, "failed")))
        elif fix != "wait":
            getattr(app.pipelines, fix)(loads[1])
        kit.advance(minutes=61 if fix == "wait" else 0)
        assert shop.ran[-1] == "report"


def test_pipeline_done_without_within_only_warns_of_an_earlier_failure(caplog):
    shop = Shop()
    shop.broken = {"first"}
    with Kit(shop.app) as kit:
        for name in ("first", "second"):
            shop.app.pipelines.start(Pipeline("refresh", (shop.stage(name),)))
            kit.advance(hours=1)
        shop.start(shop.stage("report", gate=PipelineDone("refresh")))
        kit.run()
    assert shop.ran[-1] == "report"
    assert caplog.text.count("set `within` if earlier failures") == 1


def test_pipeline_done_sees_a_pipeline_that_gave_up_a_job():
    shop = Shop()
    shop.broken = {"load"}
    with Kit(shop.app) as kit:
        load = shop.start(shop.stage("load"))
        report = shop.start(shop.stage("report", gate=PipelineDone(load)))
        kit.run()
        shop.app.pipelines.give_up(next(shop.app.pipelines.failures(load, "load")).job, "gone")
        assert shop.states(report) == "done done"


def test_the_wording_of_a_cause_matters_only_in_old_records():
    shop = Shop()
    text = "it has waited 1h in vain until signal go was given"

    @shop.app.job
    def idle() -> None:
        raise Skip(text)

    with Kit(shop.app):
        assert shop.app.pipelines.wait(shop.start(Stage("idle", listed(idle.call())))).lacks == ()
    assert StageRun(StageState.SKIPPED, cause=text).lacks == (text,)
