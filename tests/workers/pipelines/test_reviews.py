"""A reviewer rejects a run, a replaced run stays unpublished, and no correction goes unnoticed."""

import asyncio

import pytest
from msgspec.structs import replace

from coord.errors import Misuse, Refused
from coord.workers import (
    AnyOf,
    Approval,
    NoRetry,
    PipelineBuilder,
    PipelineStore,
    ProblemStore,
    Retry,
    RunDone,
    RunState,
    RunTime,
    Signal,
    State,
    all_done,
)
from coord.workers.errors import PipelineEnded
from coord.workers.formatting.run_text import record_row
from tests.workers.pipelines.sales import doctor
from tests.workers.pipelines.versioned_sales import DAY, VersionedSales


def add_reactions(shop, night):
    night.stage(shop.other, name="tidy", after=shop.mailed, when="always")("tidy")
    night.stage(shop.app.job_type("report"), name="alert", after=shop.mailed, when="failure")()


@pytest.fixture
def shop():
    with VersionedSales(approval=True, extend=add_reactions) as application:
        yield application


def reject(shop):
    shop.app.pipelines.reject(shop.last_run.id, "release", "north is a typo", by="ann")
    shop.kit.advance(minutes=5)


def problem_store(shop):
    return ProblemStore(shop.app.wait(shop.app.store()))


async def newest_activity(shop):
    return await anext((await shop.app.store()).activity.newest())


def problems(shop):
    return shop.app.wait(problem_store(shop).list(with_approvals=True))


def warnings(shop, about=""):
    return [
        finding.text
        for finding in problems(shop)
        if finding.about.startswith(about) and not finding.acknowledged_by
    ]


# --- rejection ---


def test_a_rejected_run_only_cleans_up_and_asks_again_after_a_correction(shop):
    shop.send(north=500)
    reject(shop)
    rejected = shop.last_run
    assert shop.ran == ["scan", "draft", "other"]
    assert (rejected.is_rejected, rejected.error) == (True, "rejected by ann: north is a typo")
    assert record_row(rejected)[1] == "rejected"
    assert "because it was rejected by ann" in shop.explain()
    _, entry = shop.app.wait(newest_activity(shop))
    assert (entry.action, entry.by, entry.detail) == ("reject", "ann", "release; north is a typo")
    assert warnings(shop) == []
    assert "was rejected by ann" in doctor(shop.kit, "schedule nightly")[0].text
    assert shop.app.schedules.plan_backfill("nightly", DAY, DAY, failed=True) == ()
    shop.send(north=5)
    assert shop.approve()
    assert shop.sent == shop.reports == [3, 7]
    assert rejected in shop.app.schedules.runs("nightly")


@pytest.mark.parametrize("rejections", [0, 2])
def test_a_correction_that_is_reverted_before_its_approval_sends_nothing(shop, rejections):
    for north in (500, 600):
        shop.send(north=north)
        if rejections:
            reject(shop)
    shop.send(north=1)
    assert shop.last_run.unchanged_at == "draft"
    assert shop.sent == shop.reports == [3]
    assert list(shop.app.pipelines.results(shop.last_run.id, "mail")) == [3]
    assert warnings(shop) == []


@pytest.mark.parametrize("is_rejected", [False, True])
def test_a_run_that_used_the_unapproved_figures_sees_the_revert(is_rejected):
    with VersionedSales(approval=True, awaited_stage="draft") as shop:
        shop.send(north=500)
        if is_rejected:
            reject(shop)
        shop.send(north=1)
        assert (shop.sent, shop.reports) == ([3], [3, 502, 3])


def test_a_manual_repair_before_the_revert_runs_everything(shop):
    shop.send(north=500)
    shop.app.pipelines.retry(shop.last_run.id, "draft", again=True)
    shop.send(north=1)
    assert shop.approve()
    assert shop.sent == [3, 3]


def test_a_downstream_run_says_that_it_waits_for_a_rejected_day(shop):
    shop.send(north=500)
    reject(shop)
    shop.rerun("report")
    waiting = shop.app.pipelines.explain(shop.app.schedules.runs("report")[-1].id)
    assert "a new approval, as it was rejected by ann" in "".join(waiting.lines())
    shop.kit.advance(days=2)
    assert "nightly of 2026-03-01 23:30 UTC was rejected" in warnings(shop, "pipeline")[0]


def test_a_missed_deadline_names_the_rejection(shop):
    shop.release(finish_by="2h")
    shop.app.schedules.edit("nightly", cron="30 23 1,2 3 *")
    shop.kit.advance(hours=24)
    reject(shop)
    shop.kit.advance(hours=2)
    assert "it was rejected" in warnings(shop, "schedule nightly")[0]


def test_a_rejection_can_be_undone(shop):
    shop.send(north=5)
    reject(shop)
    with pytest.raises(PipelineEnded, match="already rejected by ann"):
        shop.app.pipelines.signal(shop.last_run.id, "release")
    shop.app.pipelines.retry(shop.last_run.id, removed=[])
    shop.kit.run()
    assert shop.approve()
    assert (shop.sent, shop.last_run.state) == ([3, 7], "done")


@pytest.mark.parametrize("fail_fast", [False, True])
def test_other_branches_continue_and_their_repair_does_not_overrule_the_reviewer(shop, fail_fast):
    job = shop.app.job_type
    builder = PipelineBuilder("regions")
    deadline = AnyOf((Approval("north"), RunTime("1h")))
    mailed = builder.stage(job("mail"), gate=deadline)("north")
    builder.stage(job("report"), after=mailed)()
    builder.stage(shop.other, gate=Approval("south"))()
    pipelines = shop.app.pipelines
    pipeline = pipelines.start(replace(builder.build(), fail_fast=fail_fast), params={"a": 1})
    pipelines.reject(pipeline, "north", "wrong")
    shop.errors["other"] = [NoRetry()]
    pipelines.signal(pipeline, "south")
    shop.kit.advance(hours=2)
    pipelines.retry(pipeline)
    shop.kit.advance(hours=2)
    assert shop.ran == ["other", "other"]
    assert shop.sent == shop.reports == [3]
    assert pipelines.status(pipeline).is_rejected


@pytest.mark.parametrize("first", ["signal", "reject"])
def test_of_an_approval_and_a_rejection_exactly_one_wins(shop, first, monkeypatch):
    shop.send(north=5)
    pipeline = shop.last_run.id
    client = shop.app.wait(shop.app.store()).client
    store = PipelineStore(client, shop.app.places)
    decisions = {
        "signal": lambda: store.signal(pipeline, "release"),
        "reject": lambda: store.reject(pipeline, "release", "wrong"),
    }
    interruptions = [decisions.pop(first)]
    (second,) = decisions.values()
    send = client.txn

    async def txn(compare=(), success=(), failure=()):
        if compare and interruptions and asyncio.current_task().get_name() == "second":
            await interruptions.pop()()  # after the second has read, and before it writes
        return await send(compare, success, failure)

    async def decide():
        await asyncio.create_task(second(), name="second")

    monkeypatch.setattr(client, "txn", txn)
    with pytest.raises(Refused):
        shop.app.wait(decide())
    shop.kit.advance(minutes=5)
    assert not interruptions
    assert shop.sent == ([3, 7] if first == "signal" else [3])
    assert shop.last_run.is_rejected == (first == "reject")


def test_invalid_rejections_change_nothing(shop):
    shop.errors["draft"] = [Retry(after="15m")]
    shop.send(north=5)
    pipelines = shop.app.pipelines
    pipeline = shop.last_run.id
    with pytest.raises(Refused, match="not ready"):
        pipelines.reject(pipeline, "release", "wrong")
    shop.kit.advance(minutes=15)
    with pytest.raises(Misuse, match="there are: release"):
        pipelines.reject(pipeline, "relaese", "wrong")
    with pytest.raises(Misuse, match="give a reason"):
        pipelines.reject(pipeline, "release", " ")
    with pytest.raises(Refused, match="retried since"):
        pipelines.reject(pipeline, "release", "wrong", if_retries=4)
    assert pipelines.explain(pipeline).stage("mail").signals == ("release",)


# --- replaced runs ---


def replace_waiting_run(shop):
    shop.send(north=5)
    old_id = shop.last_run.id
    shop.rerun(overlap=True)
    return old_id


def test_a_replaced_run_is_neither_approved_nor_restarted_nor_reported(shop):
    old_id = replace_waiting_run(shop)
    new_id = shop.last_run.id
    assert [text for text in warnings(shop, "pipeline") if new_id not in text] == []
    assert shop.approve()  # by its day, which has two unfinished runs
    with pytest.raises(Refused, match=f"replaced by run {new_id}"):
        shop.app.pipelines.signal(old_id, "release")
    with pytest.raises(Refused, match=f"run again as {new_id}"):
        shop.app.pipelines.retry(old_id, "draft", again=True)
    shop.kit.advance(days=2)
    assert shop.sent == [3, 7]
    assert warnings(shop) == []
    assert shop.app.pipelines.explain(old_id).replaced_by == new_id
    assert f"coord pipeline cancel {old_id}" in doctor(shop.kit, f"pipeline {old_id}")[0].text


@pytest.mark.parametrize("gate", [Approval("go"), Signal("go")])
@pytest.mark.parametrize("is_replacement_done", [True, False])
def test_a_replaced_run_blocks_the_next_one_only_if_it_may_still_be_due(
    shop, gate, is_replacement_done
):
    builder = PipelineBuilder("hourly")
    builder.stage(shop.other, gate=gate)()
    schedules = shop.app.schedules
    shop.app.schedule("hourly", "30 * * * *", builder.build())
    shop.kit.advance(hours=1)
    (old,) = schedules.runs("hourly")
    schedules.run("hourly", due=old.due, again=True, overlap=True)
    shop.kit.run()
    new_id = schedules.runs("hourly")[-1].id
    if is_replacement_done:
        shop.app.pipelines.signal(new_id, "go")
    else:
        shop.app.pipelines.cancel(new_id)
    shop.kit.advance(hours=1)
    has_next_run = schedules.runs("hourly")[-1].due > old.due
    assert has_next_run == (is_replacement_done or isinstance(gate, Approval))
    assert bool(warnings(shop, f"pipeline {old.id}")) != is_replacement_done


def start_twice(shop, gate, params=None, new_defaults=None):
    """Return the IDs of two unfinished runs for one hour, which send a mail behind a gate."""
    builder = PipelineBuilder("hourly")
    builder.stage(shop.app.job_type("mail"), gate=gate)("north")
    schedules = shop.app.schedules
    shop.app.schedule("hourly", "30 * * * *", builder.build(), params={"region": "eu"})
    shop.kit.advance(hours=1)
    (old,) = schedules.runs("hourly")
    if new_defaults:
        schedules.edit("hourly", params=new_defaults)
    new_id = schedules.run("hourly", due=old.due, again=True, overlap=True, params=params)
    shop.kit.run()
    shop.ran.clear()
    return old.id, new_id


def test_a_run_for_other_parameters_replaces_nothing(shop):
    run_ids = start_twice(shop, Approval("go"), params={"region": "us"})
    assert len(warnings(shop, "pipeline")) == 2
    for pipeline in run_ids:
        shop.app.pipelines.signal(pipeline, "go")
        shop.kit.run()
    assert shop.ran == ["mail", "mail"]
    assert warnings(shop) == []


@pytest.mark.parametrize(
    "options", [{"params": {"region": "eu"}}, {"new_defaults": {"region": "us"}}]
)
def test_equal_parameters_or_a_new_default_still_replace_a_run(shop, options):
    old_id, new_id = start_twice(shop, Approval("go"), **options)
    assert shop.app.pipelines.explain(old_id).replaced_by == new_id


def test_after_a_run_for_other_parameters_only_a_restart_repeats_a_failed_run(shop):
    old_id, new_id = start_twice(shop, Approval("go"), params={"region": "us"})
    shop.errors["mail"] = [NoRetry()]
    shop.app.pipelines.signal(old_id, "go")
    shop.kit.run()
    with pytest.raises(Refused, match=f"run again as {new_id}"):
        shop.app.pipelines.retry(old_id)
    assert "retry" not in warnings(shop, f"pipeline {old_id}")[0]
    shop.app.pipelines.retry(old_id, "mail", again=True, overlap=True)
    shop.kit.run()
    shop.app.pipelines.signal(old_id, "go")
    shop.kit.run()
    assert shop.app.pipelines.status(old_id).state is RunState.DONE


@pytest.mark.parametrize("is_approved", [False, True])
def test_the_deadline_of_an_approval_does_not_publish_a_replaced_run(shop, is_approved):
    old_id, new_id = start_twice(shop, AnyOf((Approval("go"), RunTime("100m"))))
    shop.app.schedules.pause("hourly")
    if is_approved:
        shop.app.pipelines.signal(new_id, "go")
    shop.kit.advance(hours=3)
    assert shop.ran == ["mail"]
    assert shop.app.pipelines.status(new_id).state is RunState.DONE
    assert warnings(shop) == []
    shop.app.pipelines.signal(old_id, "go", allow_outdated=True)
    shop.kit.run()
    assert shop.ran == ["mail", "mail"]


def test_a_repaired_day_ends_the_failure_of_a_later_run_of_one_stage(shop):
    builder = PipelineBuilder("hourly")
    builder.stage(shop.other)()
    shop.errors["other"] = [NoRetry(), NoRetry()]
    shop.app.schedule("hourly", "30 * * * *", builder.build())
    shop.kit.advance(hours=1)
    (failed,) = shop.app.schedules.runs("hourly")
    shop.app.schedules.run("hourly", due=failed.due, stage="other")
    shop.kit.run()
    assert len(warnings(shop, "pipeline")) == 2
    shop.app.schedules.run("hourly", due=failed.due)
    shop.kit.run()
    assert warnings(shop) == []


def test_the_forced_repair_of_a_replaced_run_does_not_hide_a_later_failure(shop):
    old_id, new_id = start_twice(shop, Signal("go"))
    shop.errors["mail"] = [NoRetry(), NoRetry()]
    for pipeline in (old_id, new_id):
        shop.app.pipelines.signal(pipeline, "go", allow_outdated=True)
        shop.kit.run()
    shop.app.pipelines.retry(old_id, allow_outdated=True)
    shop.kit.run()
    assert shop.app.pipelines.status(old_id).state is RunState.DONE
    assert warnings(shop, f"pipeline {new_id}")


def test_the_advice_for_a_run_whose_replacement_was_cancelled_finishes_the_day(shop):
    old_id = replace_waiting_run(shop)
    shop.app.pipelines.cancel(shop.last_run.id, hard=True)
    shop.kit.run()
    with pytest.raises(Refused, match="Continue it with `coord schedule run nightly --due"):
        shop.app.pipelines.signal(old_id, "release")
    shop.app.schedules.run("nightly", due=DAY, overlap=True)
    shop.app.pipelines.cancel(old_id)
    shop.kit.advance(minutes=5)
    assert shop.approve()
    assert (shop.sent, warnings(shop)) == ([3, 7], [])


def test_the_doctor_does_not_advise_the_retry_of_a_replaced_run(shop):
    shop.errors["draft"] = [NoRetry()]
    old_id = replace_waiting_run(shop)
    (text,) = warnings(shop, f"pipeline {old_id}")
    assert f"replaced by run {shop.last_run.id}" in text
    assert "retry" not in text


def test_a_run_that_is_replaced_during_its_approval_is_not_approved(shop, monkeypatch):
    shop.send(north=5)
    client = shop.app.wait(shop.app.store()).client
    history = shop.app.places.fired_runs("nightly")
    send = client.txn
    last_kv = shop.kit.client.get(history, prefix=True).kvs[-1]

    async def txn(compare=(), success=(), failure=()):
        if any(condition.key == history for condition in compare):
            await client.put(shop.app.places.fired_run("nightly", 99) + b"1" * 20, last_kv.value)
        return await send(compare, success, failure)

    pipeline = shop.last_run.id
    monkeypatch.setattr(client, "txn", txn)
    with pytest.raises(Refused, match="replaced by run 1111"):
        shop.app.wait(PipelineStore(client, shop.app.places).signal(pipeline, "release"))


@pytest.mark.parametrize("way", ["forced", "slow"])
def test_a_replaced_run_that_publishes_last_makes_its_day_outdated(shop, way):
    shop.send(north=5)
    old_id = shop.last_run.id
    if way == "slow":
        shop.errors["mail"] = [Retry(after="1h")]
        shop.app.pipelines.signal(old_id, "release")
        shop.kit.run()
    shop.rerun(overlap=True)
    shop.approve()
    if way == "forced":
        shop.app.pipelines.signal(old_id, "release", allow_outdated=True)
    shop.kit.advance(hours=1)
    assert f"the replaced run {old_id} has run jobs" in warnings(shop, "schedule nightly")[0]
    shop.app.schedules.backfill_outdated("nightly", DAY)
    shop.kit.advance(minutes=5)
    shop.approve()
    assert warnings(shop) == []


def test_a_replaced_run_that_reads_a_correction_does_not_hide_it_from_the_newer_run(shop):
    old_id = replace_waiting_run(shop)
    new_id = shop.last_run.id
    shop.release(recompute=0)
    shop.send(north=9)
    shop.app.pipelines.retry(old_id, "scan", again=True, overlap=True, allow_outdated=True)
    shop.kit.advance(minutes=5)
    with pytest.raises(Refused, match=r"is outdated: partition .*north"):
        shop.app.pipelines.signal(new_id, "release")
    assert shop.sent == [3]


def test_a_run_whose_results_still_apply_can_be_restarted():
    with VersionedSales() as shop:
        first_id = shop.last_run.id
        shop.swap()
        shop.app.pipelines.retry(first_id, "mail", again=True)
        shop.kit.advance(minutes=5)
        assert shop.sent == [3, 3]
        assert warnings(shop) == []


# --- corrections that are not recomputed ---


def test_a_cancelled_recomputation_is_reported_until_it_is_acknowledged(shop):
    shop.send(north=5)
    shop.app.pipelines.cancel(shop.last_run.id)
    shop.send(north=6)
    (finding,) = [found for found in problems(shop) if found.about == "schedule nightly"]
    assert "was cancelled, so a correction has not been processed" in finding.text
    assert shop.ran == ["scan", "draft", "other"]
    shop.app.wait(problem_store(shop).acknowledge([finding]))
    assert warnings(shop, "schedule nightly") == []


def test_a_cancelled_rerun_is_reported_only_after_a_correction(shop):
    shop.rerun()
    shop.app.pipelines.cancel(shop.last_run.id)
    shop.kit.advance(minutes=5)
    assert warnings(shop, "schedule nightly") == []
    shop.send(north=5)
    assert "coord schedule run nightly --due" in warnings(shop, "schedule nightly")[0]
    shop.app.schedules.run("nightly", due=DAY, overlap=True, removed=[])
    shop.kit.advance(minutes=5)
    shop.approve()
    assert (shop.sent, warnings(shop)) == ([3, 7], [])


@pytest.mark.parametrize("gate", [all_done("uploads", 2), RunDone("nightly")])
@pytest.mark.parametrize("is_unfinished", [False, True])
def test_a_correction_for_a_run_from_before_its_gate_is_reported(gate, is_unfinished):
    def release(gate):
        builder = PipelineBuilder("late")
        copied = builder.stage(shop.other, gate=gate)()
        if is_unfinished:
            builder.stage(shop.other, name="last", after=copied, gate=Approval("go"))()
        shop.app.schedule("late", "30 23 1 3 *", builder.build(), covers="same day")

    with VersionedSales() as shop:
        release(None)
        shop.rerun("late")
        release(gate)
        assert warnings(shop, "schedule") == []
        shop.send(north=5)
        assert "the run predates that gate" in warnings(shop, "schedule late")[0]
        shop.app.schedules.backfill_outdated("late", DAY)
        shop.kit.advance(minutes=5)
        assert shop.ran.count("other") == 2
        assert warnings(shop, "schedule") == []


def test_a_chain_that_starts_between_its_times_names_the_missing_run():
    with VersionedSales() as shop:
        shop.kit.advance(minutes=5)
        for name, line, gate in (("up", "0 0 * * *", None), ("down", "0 1 * * *", RunDone("up"))):
            builder = PipelineBuilder(name)
            builder.stage(shop.other, gate=gate)()
            shop.app.schedule(
                name, line, builder.build(), covers="previous day", recompute="35d" if gate else 0
            )
        shop.kit.advance(hours=2)
        (text,) = warnings(shop, "pipeline")
        assert "`coord schedule run up --due 2026-03-02T00:00:00+00:00 --overlap`" in text
        shop.app.schedules.run("up", due="2026-03-02T00:00:00+00:00", overlap=True)
        shop.kit.advance(minutes=10)
        assert warnings(shop) == []
        assert not shop.kit.jobs(state=State.DEAD)
