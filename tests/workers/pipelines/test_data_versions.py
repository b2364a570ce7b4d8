"""`ctx.data_version` stops recomputations of unchanged data, and never hides a change."""

from datetime import date

import pytest
from structlog.testing import capture_logs

from coord.errors import Refused
from coord.workers import (
    AnyOf,
    App,
    Approval,
    Context,
    Encryption,
    Flow,
    Kit,
    NoRetry,
    PipelineBuilder,
    Retry,
    RunDone,
    RunTime,
    Skip,
    State,
    all_done,
)
from coord.workers.child.job_context import JobContext
from coord.workers.errors import UnknownPipeline
from coord.workers.formatting.pipeline_text import run_json
from coord.workers.formatting.run_text import record_row
from coord.workers.recovery.restore import uncancel
from simulation.jobs.combinations.mortal_kit import MortalKit
from tests.workers.pipelines.sales import doctor
from tests.workers.pipelines.versioned_sales import DAY, SETTINGS, VersionedSales


@pytest.fixture
def shop():
    with VersionedSales() as application:
        yield application


def add_cleanup(shop, night):
    night.stage(shop.other, after=shop.mailed, when="always", removes=())()


def add_archive(shop, night):
    night.stage(shop.other)(shop.mailed.result())


# --- unchanged data ---


def test_an_identical_upload_recomputes_nothing(shop):
    shop.send(north=1, south=2)
    shop.send(north=1)
    assert shop.ran == []
    assert doctor(shop.kit, "schedule") == []


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"awaited_stage": "draft"},  # the report has run before the approval
        {"awaited_stage": "mail", "keep": "1h"},
        {"codecs": [Encryption({1: bytes(32)})]},
    ],
)
def test_an_equal_total_causes_no_approval_mail_or_downstream_run(options):
    with VersionedSales(approval=True, **options) as shop:
        for _ in range(2):
            shop.swap()
            assert not shop.approve()
            shop.kit.advance(hours=2)
        assert shop.ran == ["scan", "draft"] * 2
        assert shop.sent == shop.reports == [3]
        assert doctor(shop.kit, ("schedule", "pipeline")) == []


def test_cleanup_runs_and_can_be_retried_without_the_skipped_stages():
    with VersionedSales(extend=add_cleanup) as shop:
        shop.errors["other"] = [NoRetry()]
        shop.swap()
        shop.app.pipelines.retry(shop.last_run.id)
        shop.kit.run()
        assert shop.ran == ["scan", "draft", "other", "other"]
        assert list(shop.app.pipelines.results(shop.last_run.id, "mail")) == [3]


def test_a_changed_earlier_version_outdates_downstream_runs_but_sends_no_mail(shop):
    shop.versioned.add("scan")
    shop.swap()
    assert (shop.sent, shop.reports) == ([3], [3, 3])


# --- changes ---


@pytest.mark.parametrize("is_versioned", [False, True])
def test_a_later_stage_that_takes_an_earlier_result_runs_if_that_has_changed(is_versioned):
    def add_list(shop, night):
        @shop.app.job
        def list_shops(names: list[str]) -> None:
            shop.ran.append(names)

        night.stage(list_shops, after=shop.drafted)(shop.scanned.result())

    shop = VersionedSales(extend=add_list)
    shop.versioned.add("scan" if is_versioned else "draft")
    with shop:
        shop.send(east=0)  # the total stays the same
        assert ["east", "north", "south"] in shop.ran
        shop.swap()  # and now the names too
        assert shop.last_run.unchanged_at == ("" if is_versioned else "draft")


def test_a_run_that_waits_for_an_earlier_stage_sees_its_change():
    with VersionedSales(awaited_stage="scan") as shop:
        shop.swap()
        assert (shop.sent, shop.reports) == ([3], [3, 3])


def test_a_reverted_correction_is_two_changes():
    with VersionedSales(approval=True) as shop:
        for north in (5, 1):  # `scan` returns the same file names each time
            shop.send(north=north)
            assert shop.approve()
        assert shop.sent == shop.reports == [3, 7, 3]


def test_a_run_that_was_recomputed_before_its_approval_records_the_approved_version():
    with VersionedSales(approval=True) as shop:
        shop.send(north=5)
        shop.send(north=6)
        assert shop.approve()
        shop.swap()
        assert not shop.approve()
        assert shop.sent == [3, 8]


@pytest.mark.parametrize("end", ["dead", "purged", "cancelled", "superseded"])
def test_old_data_is_a_change_after_a_failed_write_that_a_run_has_read(shop, end):
    shop.errors["upload"] = [NoRetry() if end in ("dead", "purged") else Retry(after="25m")]
    failed = shop.upload.enqueue(DAY, "north", 5)
    shop.kit.run()
    if end == "purged":
        shop.app.jobs.purge("uploads", State.DEAD)
    elif end == "cancelled":
        failed.cancel()
    shop.rerun()
    shop.send(minutes=30, north=1)
    assert shop.sent == shop.reports == [3, 7, 3]


def test_old_data_is_a_change_after_a_killed_upload_that_is_cancelled(monkeypatch):
    shop = VersionedSales()
    doomed_ids = []

    def has_written(_has_jobs=True):
        return bool(doomed_ids) and shop.files["north"] == 5

    shop.kit = MortalKit(shop.app, "2026-03-01T23:00:00Z", dies=has_written, cut_off=[])
    with shop:
        world = shop.kit._world
        start_worker = world._start_worker

        async def cancel_and_start_worker():
            if has_written():
                assert await world.store.cancel(doomed_ids.pop(), "mistake") is State.CANCELLED
            await start_worker()

        monkeypatch.setattr(world, "_start_worker", cancel_and_start_worker)
        doomed_ids.append(shop.upload.enqueue(DAY, "north", 5).id)
        shop.kit.run()
        assert not doomed_ids
        shop.rerun()
        shop.send(north=1)
        assert shop.sent == shop.reports == [3, 7, 3]
        shop.ran.clear()
        shop.send(north=1)
        assert shop.ran == []


def test_a_version_that_0_10_has_marked_as_being_written_does_not_count(shop):
    (stored,) = [
        kv
        for kv in shop.kit.client.get("coord/", prefix=True).kvs
        if kv.key.endswith(b"north") and b"claim_revision" in kv.value
    ]
    shop.kit.client.put(stored.key, stored.value[:-1] + b',"started_number":"1"}')
    for _ in range(2):
        shop.send(north=1)
        assert shop.ran.count("scan") == 1


@pytest.mark.parametrize("sold", [1, 5])
def test_an_interrupted_upload_is_a_change(shop, sold):
    shop.kit.stop_next("upload")
    shop.send(north=sold)
    assert shop.ran.count("scan") == 1
    assert shop.sent[-1] == sold + 2


def test_a_retried_upload_is_a_change_and_its_duplicate_is_not(shop):
    shop.kit.fail_next("upload", OSError())
    for _ in range(2):
        shop.send(north=1)
        assert shop.ran.count("scan") == 1


def test_the_rows_after_a_checkpoint_do_not_stand_for_the_whole_partition(shop, caplog):
    @shop.app.job(name="load", queue="uploads", partition="{day}/north", latest_wins=True)
    def load(ctx: Context, day: date, rows: list[int]) -> None:
        for index in range(ctx.position or 0, len(rows)):
            shop.files["north"] = sum(rows[: index + 1])
            ctx.data_version(str(rows[index]))
            ctx.checkpoint(index + 1)

    shop.kit.stop_next("load")
    for rows in ([10, 20, 30], [20, 30], [20, 30]):
        load.enqueue(DAY, rows)
        shop.kit.advance(minutes=10)
    assert shop.sent == [3, 62, 52]
    assert shop.ran.count("scan") == 2
    assert caplog.text.count("continues from a checkpoint") == 1


def test_a_duplicate_repairs_a_partition_whose_newest_job_has_expired(shop):
    shop.upload.options(delay="5m").enqueue(DAY, "north", 5)
    shop.upload.options(expires_after="1m").enqueue(DAY, "north", 6)
    shop.kit.advance(minutes=10)
    assert "incomplete" in shop.explain()
    shop.send(north=5)
    assert "incomplete" not in shop.explain()


def test_a_duplicate_supersedes_an_older_job_that_is_uncancelled(shop):
    shop.upload.enqueue(DAY, "north", 5)
    mistake = shop.upload.enqueue(DAY, "north", 6)
    mistake.cancel()
    shop.send(north=5)
    shop.kit._wait_for(uncancel(shop.kit._world.store.job_space, mistake.id))
    shop.kit.advance(minutes=10)
    assert shop.sent == [3, 7]


def test_a_success_without_a_version_separates_two_equal_versions(shop):
    shop.versioned.clear()
    shop.send(north=5)
    shop.versioned.update(("upload", "draft"))
    shop.send(north=1)
    assert shop.sent == shop.reports == [3, 7, 3]


def test_a_duplicate_completes_a_run_that_has_continued_without_it(shop):
    shop.upload.options(delay="15m").enqueue(DAY, "north", 1)
    shop.rerun()
    assert "incomplete" in shop.explain()
    shop.kit.advance(minutes=20)
    assert "incomplete" not in shop.explain()


@pytest.mark.parametrize("stage", ["scan", "draft"])
def test_a_retry_in_a_recomputation_is_a_change_only_once(shop, stage):
    shop.errors[stage] = [OSError()]
    shop.swap()
    shop.swap()
    assert shop.sent == shop.reports == [3, 3]


def test_a_mail_that_was_sent_and_then_failed_is_corrected(shop):
    shop.errors["mail"] = [NoRetry()]
    shop.send(north=5)
    shop.send(north=1)
    assert shop.sent == [3, 7, 3]


def test_a_version_that_later_stages_have_not_seen_is_not_recorded(shop):
    shop.errors["draft"] = [Skip()]
    shop.send(north=5)
    shop.swap()
    assert shop.sent == [3, 7]


def test_a_backfill_runs_everything(shop):
    shop.swap()
    shop.factor = 10
    shop.app.schedules.start_backfill("nightly", DAY, DAY, again=True)
    shop.kit.advance(minutes=10)
    assert shop.sent == shop.reports == [3, 30]


@pytest.mark.parametrize("edit", [{"to": "board"}, {"params": {"currency": "EUR"}}])
def test_new_arguments_of_later_stages_are_a_change(shop, edit):
    shop.release(**edit)
    shop.swap()
    assert shop.sent == [3, 3]


@pytest.mark.parametrize("way", ["stage alone", "older run"])
def test_a_manual_rerun_invalidates_the_version(shop, way):
    first_id = shop.last_run.id
    shop.send(north=5)
    shop.factor = 10
    if way == "stage alone":
        shop.rerun(stage="mail")
    else:
        shop.app.pipelines.retry(first_id, "mail", again=True, allow_outdated=True)
        shop.kit.run()
    shop.factor = 1
    shop.swap()
    assert shop.sent == [3, 7, 70, 7]


@pytest.mark.parametrize("way", ["new run", "older run"])
def test_a_manual_rerun_during_a_recomputation_invalidates_the_version(shop, way):
    def approve(pipeline):
        shop.app.pipelines.signal(pipeline, "start", allow_outdated=True)
        shop.kit.advance(minutes=10)

    job = shop.app.job_type
    night = PipelineBuilder("nightly")
    prepared = night.stage(shop.other, gate=Approval("start"))()
    scanned = night.stage(job("scan"), after=prepared, gate=all_done("uploads", 2))()
    drafted = night.stage(job("draft"))(scanned.result())
    night.stage(job("mail"), after=drafted)("office")
    shop.app.schedule("nightly", "30 23 1 3 *", night.build(), **SETTINGS)
    shop.rerun()
    first_id = shop.last_run.id
    approve(first_id)
    shop.send(north=5)
    recomputation_id = shop.last_run.id
    if way == "new run":
        shop.rerun(overlap=True)
        approve(shop.last_run.id)
    else:
        shop.app.pipelines.retry(first_id, "scan", again=True, overlap=True, allow_outdated=True)
        shop.kit.run()
    shop.send(minutes=0, north=1)
    approve(recomputation_id)
    assert shop.sent == [3, 3, 7, 3]


def test_a_downstream_run_that_started_during_the_check_is_recomputed():
    with VersionedSales(extend=add_cleanup) as shop:
        shop.release_report(AnyOf((RunDone("nightly"), RunTime("23:50"))))
        shop.errors["other"] = [Retry(after="30m")]
        shop.swap()
        shop.rerun("report")
        shop.kit.advance(hours=1)
        assert shop.last_run.unchanged_at == "draft"
        assert shop.reports == [3, 3, 3]


@pytest.mark.parametrize("event", ["restore", "older worker"])
def test_versions_from_an_earlier_epoch_are_never_equal(shop, event):
    if event == "restore":
        shop.kit._world.cluster.number = -1
    else:
        shop.kit.client.delete(shop.app.places.tombstones, prefix=True)
    shop.send(north=1)
    shop.send(north=1)
    assert shop.ran == ["scan", "draft", "mail"]


# --- calls without an effect ---


def warnings_in(logs):
    return {entry["reason"] for entry in logs if "has no effect" in entry["event"]}


def test_a_schedule_without_recompute_is_reported(shop):
    shop.release(recompute=0)
    with capture_logs() as logs:
        shop.rerun()
    assert warnings_in(logs) == {"the schedule of its pipeline does not have `recompute`"}


@pytest.mark.parametrize(
    ("extend", "reason"),
    [
        (
            lambda shop, night: night.stage(shop.other, after=shop.scanned)(),
            "stage other runs neither before nor after this stage",
        ),
        (
            lambda shop, night: night.stage(
                shop.other, after=shop.mailed, gate=all_done("uploads", 1)
            )(),
            "the later stage other waits for input of its own",
        ),
        (
            lambda shop, night: night.stage(shop.other, when="always")(shop.mailed.result()),
            "the cleanup stage other needs the results of a later stage",
        ),
    ],
)
def test_a_run_with_other_work_or_input_continues_and_says_why(extend, reason):
    with VersionedSales(extend=extend) as shop, capture_logs() as logs:
        shop.swap()
        assert shop.sent == shop.reports == [3, 3]
        assert f"ctx.data_version has no effect, because {reason}" in shop.explain()
        assert warnings_in(logs) == {reason}


def test_a_stage_with_several_jobs_has_no_version():
    def add_fan_out(shop, night):
        shop.versioned = {"other"}
        night.stage(shop.other, after=shop.mailed)(shop.scanned.each())

    with VersionedSales(extend=add_fan_out) as shop:
        shop.swap()
        assert shop.reports == [3, 3]
        assert "because the stage can have several jobs" in shop.explain()


def test_other_jobs_warn_and_other_types_fail(caplog):
    app = App()

    @app.job
    def plain(ctx: Context, day: date, version: str | int = "1") -> None:
        ctx.data_version(version)

    @app.job(partition="{day}", latest_wins=True)
    def durable(flow: Flow, day: date) -> None:
        flow.data_version("1")

    with Kit(app) as kit:
        for job, reason in (
            (plain, "neither a single job with a partition nor"),
            (plain.options(partition="{day}", latest_wins=False), "needs latest_wins=True"),
            (durable, "a durable function can be replayed"),
        ):
            job.enqueue(DAY).result()
            assert reason in caplog.text
        plain.enqueue(DAY, 1)
        kit.run()
        (dead,) = kit.jobs(state=State.DEAD)
        assert "takes str or bytes" in dead.job.history[-1].cause


# --- what people see ---


def test_a_version_depends_on_the_encryption_key_and_the_partition(monkeypatch):
    fingerprints = []
    monkeypatch.setattr(JobContext, "add_data_version", lambda _, part: fingerprints.append(part))
    for key in (b"a" * 32, b"b" * 32):
        with VersionedSales(codecs=[Encryption({1: key})]) as shop:
            shop.send(minutes=0, west=1)
    assert len(set(fingerprints)) == len(fingerprints) == 8


def test_an_unchanged_run_says_so_and_has_the_last_real_results(shop):
    real_id = shop.last_run.id
    for _ in range(2):
        shop.kit.advance(days=16)
        shop.swap()
    run = shop.last_run
    assert (run.state, run.error, record_row(run)[1]) == ("done", "", "done (unchanged)")
    assert f"unchanged at stage draft; the results of pipeline {real_id} still" in shop.explain()
    shown = run_json(run.id, shop.app.pipelines.status(run.id))
    assert (shown["unchanged_at"], shown["results_in"]) == ("draft", real_id)
    assert "_versions" not in shown
    shop.kit.advance(days=6)
    assert list(shop.app.pipelines.results(run.id, "mail")) == [3]
    shop.kit.advance(days=3)
    assert shop.app.pipelines.list(ended=True) == []


def test_deleted_results_raise_an_error():
    with VersionedSales(keep="1h") as shop:
        shop.kit.advance(hours=1)
        shop.swap()
        with pytest.raises(UnknownPipeline, match="with its last results was deleted"):
            list(shop.app.pipelines.results(shop.last_run.id, "mail"))


def test_a_skipped_stage_can_be_rerun_unless_it_needs_skipped_results():
    with VersionedSales(extend=add_archive) as shop:
        shop.swap()
        with pytest.raises(Refused, match="stage other needs the results of mail"):
            shop.rerun(stage="other")
        shop.app.pipelines.retry(shop.last_run.id, "mail", again=True)
        shop.kit.run()
        assert shop.ran == ["scan", "draft", "mail", "other"]
        assert shop.last_run.unchanged_at == ""
