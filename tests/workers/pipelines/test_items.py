"""A correction repeats no effect: a stage runs only what has changed, or stops before its key."""

import shlex
from decimal import Decimal

import pytest

from coord.errors import Misuse, Refused
from coord.workers import (
    AnyOf,
    Context,
    Encryption,
    Pipeline,
    PipelineBuilder,
    ProblemStore,
    RunTime,
    Stage,
    State,
    all_done,
    command_job,
)
from coord.workers.pipelines.checks import check
from coord.workers.pipelines.items import comparison
from coord.workers.pipelines.spec import JobTemplate
from tests.workers.pipelines.payouts import BY_PAYEE, DAY, FINANCE, Payouts, Share

DUE = "2026-03-02"
ENCRYPTED = (Encryption({1: bytes(32)}),)


@pytest.fixture
def shop():
    with Payouts(item_key=BY_PAYEE) as application:
        application.pay(jazz=100, rock=200)
        yield application


@pytest.fixture
def undeclared():
    with Payouts() as application:
        application.pay(jazz=100, rock=200)
        yield application


def test_only_new_and_changed_items_run_and_the_others_keep_their_results(shop):
    shop.pay(opera=300, jazz=100, rock=250)
    assert shop.payments[2:] == [("opera", 300), ("rock", 50)]
    assert shop.totals[-1] == [300, 100, 250]
    new, changed = shop.contexts[2:]
    assert new.previous is None
    assert changed.previous.args == {"share": Share("rock", Decimal(200))}
    assert type(changed.previous.result) is Decimal
    assert changed.approvals == {"finance": "ann"}


def test_a_reverted_correction_gets_a_new_key_after_all_pipelines_were_deleted(shop):
    for amount in (250, 200, 250):
        shop.kit.advance(days=9)
        shop.pay(jazz=100, rock=amount)
    assert shop.payments[2:] == [("rock", 50), ("rock", -50), ("rock", 50)]


def test_a_rejected_correction_does_not_count(shop):
    shop.send(jazz=100, rock=9000)
    shop.app.pipelines.reject(shop.last_id, "finance", "a typo")
    shop.kit.advance(days=9)
    shop.send(jazz=100, rock=210)
    shop.kit.advance(days=9)
    shop.pay(jazz=100, rock=210, opera=1)
    assert shop.payments[2:] == [("rock", 10), ("opera", 1)]


@pytest.mark.parametrize(
    ("item_key", "counts"),
    [(BY_PAYEE, "1 unchanged, 1 changed"), ("", "1 unchanged, 1 new, 1 vanished")],
)
def test_the_review_of_a_correction_has_the_rejection_and_the_changes_since(item_key, counts):
    with Payouts(item_key=item_key) as shop:
        shop.send(jazz=100, rock=9000)
        shop.app.pipelines.reject(shop.last_id, "finance", "rock has a typo", by="ann")
        shop.kit.advance(minutes=1)
        shop.app.pipelines.retry(shop.last_id)
        shop.kit.advance(minutes=1)
        assert any("retried" in line and "rock has a typo" in line for line in shop.review())
        shop.app.pipelines.reject(shop.last_id, "finance", "it is still wrong", by="ann")
        shop.kit.advance(minutes=1)
        shop.send(jazz=100, rock=90)
        review = shop.review()
        assert any("ann" in line and "it is still wrong" in line for line in review)
        first_item = review.index(f"items of stage pay since the rejection: {counts}") + 1
        assert '"90"' in review[first_item]


def test_a_review_lists_all_items_on_request(shop, monkeypatch):
    monkeypatch.setattr(comparison, "ITEMS_LISTED", 1)
    shop.send(jazz=1, rock=2)
    assert shop.review()[-1] == "  and 1 more; --all-items lists them"
    assert sum(line.startswith("  changed") for line in shop.review(all_items=True)) == 2


def test_again_and_a_new_stage_name_repeat_no_item(shop):
    shop.app.pipelines.retry(shop.last_id, "pay", again=True)
    shop.kit.advance(minutes=1)
    shop.approve()
    shop.release("transfer", item_key=BY_PAYEE)
    shop.app.schedules.run("payouts", due=DUE, again=True)
    shop.kit.advance(minutes=1)
    shop.approve()
    assert (shop.state, len(shop.contexts), len(shop.totals)) == ("done", 2, 3)


@pytest.mark.parametrize("days", [0, 10])  # after ten days, the earlier pipelines are deleted
def test_a_renamed_stage_runs_the_new_items_of_a_correction(shop, days):
    for name, payee in (("transfer", "opera"), ("settle", "folk")):
        shop.kit.advance(days=days)
        shop.release(name, item_key=BY_PAYEE)
        shop.pay(**shop.statement, **{payee: 300})
        assert shop.state == "done"
    assert shop.payments == [("jazz", 100), ("rock", 200), ("opera", 300), ("folk", 300)]


def test_a_stage_that_had_nothing_to_do_under_its_former_name_runs_new_items(shop):
    shop.release("transfer", item_key=BY_PAYEE)
    shop.pay(rock=200, jazz=100)
    shop.release("settle", item_key=BY_PAYEE)
    shop.pay(jazz=100, rock=200, opera=300)
    assert (shop.state, shop.payments[2:]) == ("done", [("opera", 300)])


def test_a_stage_with_another_name_and_function_pays_nobody_by_itself(shop):
    @shop.app.job(name="transfer")
    def transfer(ctx: Context, share: Share) -> None:
        shop.bank[ctx.key] = share.payee, share.amount

    night = PipelineBuilder("payouts")
    shares = night.stage(shop.app.job_type("shares"), gate=all_done("uploads", 1))()
    night.stage(transfer, gate=FINANCE, item_key=BY_PAYEE)(shares.each())
    shop.app.schedules.edit("payouts", pipeline=night.build())
    shop.pay(jazz=100, rock=200, opera=300)
    assert (shop.state, len(shop.payments)) == ("failed", 2)


def test_a_stage_with_one_job_runs_only_if_its_arguments_have_changed():
    with Payouts(item_key=BY_PAYEE, total_key="total") as shop:
        for amount in (1, 1, 2):
            shop.pay(jazz=amount)
        assert shop.totals == [[1], [2]]


@pytest.mark.parametrize(("left", "gone"), [({"jazz": 100}, "rock"), ({}, "jazz, rock")])
def test_vanished_items_are_reported_until_they_return(shop, left, gone):
    shop.send(**left)
    if left:
        shop.approve()
    (problem,) = shop.problems()
    assert (problem.problem, problem.detail) == ("vanished_items", gone)
    assert "for 2026-03-01 that" in problem.text
    shop.pay(jazz=100, rock=200)
    assert (shop.problems(), len(shop.payments)) == ([], 2)


def test_a_report_of_vanished_items_can_be_acknowledged(shop):
    shop.pay(jazz=100)
    shop.app.wait(ProblemStore(shop.store).acknowledge(shop.problems(), "refunded", by="ann"))
    shop.kit.advance(days=3)
    assert [problem.acknowledged_by for problem in shop.problems()] == ["ann"]


def test_two_jobs_for_one_item_fail_the_stage_before_any_runs(shop):
    shop.send(**{"opera": 1, "jazz": 100, "jazz+": 5})
    assert any("two jobs have the item 'jazz'" in line for line in shop.review())
    shop.approve()
    assert (shop.state, len(shop.payments)) == ("failed", 2)


def test_an_item_that_may_have_been_paid_waits_for_a_person_and_keeps_its_key(shop):
    shop.lost_replies.add("opera")
    shop.pay(jazz=100, rock=200, opera=300)
    shop.lost_replies.clear()
    shop.send(jazz=110, rock=200, opera=300)
    assert any(line.startswith("  uncertain 'opera'") for line in shop.review())
    shop.approve()
    (failure,) = shop.failures
    assert "item 'opera' did not run" in failure.cause
    assert len(shop.contexts) == 4
    shop.app.pipelines.retry(shop.last_id)
    shop.kit.advance(minutes=1)
    assert (shop.state, len(shop.contexts)) == ("done", 5)
    assert shop.payments[2:] == [("opera", 300), ("jazz", 10)]


def test_a_period_whose_records_were_deleted_pays_nobody_by_itself(shop):
    shop.kit.advance(days=30)
    shop.app.schedules.run("payouts", due=DUE, again=True)
    shop.kit.advance(minutes=1)
    shop.approve()
    shop.kit.advance(days=8)
    assert not shop.kit.client.get(shop.app.places.items("payouts"), prefix=True).kvs
    shop.app.schedules.run("payouts", due=DUE, again=True)
    shop.kit.advance(minutes=1)
    shop.approve()
    assert ["has no record of its items" in each.cause for each in shop.failures] == [True] * 2
    assert len(shop.payments) == 2


@pytest.mark.parametrize("codecs", [(), ENCRYPTED])
def test_runs_with_other_parameters_have_their_own_items_but_do_not_repeat_one(codecs):
    with Payouts(codecs, item_key=BY_PAYEE, params={"region": "eu"}) as shop:
        shop.pay(jazz=100, rock=200)
        shop.statement = {"blues": 7, "jazz": 100}
        shop.app.schedules.run("payouts", due=DUE, again=True, params={"region": "us"})
        shop.kit.advance(minutes=1)
        shop.approve()
        assert shop.payments[2:] == [("blues", 7)]
        (failure,) = shop.failures
        assert ("encrypted" if codecs else "a run with other parameters") in failure.cause
        assert "vanished_items" not in [problem.problem for problem in shop.problems()]


@pytest.mark.parametrize("codecs", [(), ENCRYPTED])
@pytest.mark.parametrize("days", [0, 9])
def test_a_correction_for_an_earlier_region_is_reported_until_it_has_run(codecs, days):
    options = {"item_key": BY_PAYEE, "params": {"region": "eu"}}
    with Payouts(codecs, **options) as shop:

        def run(region, **amounts):
            shop.statement = amounts
            shop.app.schedules.run("payouts", due=DUE, again=True, params={"region": region})
            shop.kit.advance(minutes=1)
            shop.approve()

        shop.pay(jazz=100, rock=200)
        run("us", blues=7)
        shop.kit.advance(days=days)
        assert not shop.problems()
        shop.pay(blues=8)
        (problem,) = shop.problems()
        command = shlex.split(problem.remedy[0])
        assert command[-3:] == ["--again", "--param", "region=VALUE" if codecs else "region=eu"]
        assert "region=" not in problem.without_user_data().text
        run("eu", jazz=110, rock=200)
        shop.release(**options)
        run("us", blues=8)
        run("eu", jazz=110, rock=200)
        assert (shop.state, shop.problems()) == ("done", [])
        assert shop.payments[2:] == [("blues", 7), ("blues", 1), ("jazz", 10)]


def test_a_correction_for_an_earlier_rejected_region_is_reported():
    with Payouts(item_key=BY_PAYEE, params={"region": "eu"}) as shop:
        shop.send(jazz=9000)
        shop.app.pipelines.reject(shop.last_id, "finance", "a typo")
        shop.kit.advance(minutes=1)
        shop.app.schedules.run("payouts", due=DUE, again=True, params={"region": "us"})
        shop.kit.advance(minutes=1)
        shop.pay(jazz=90)
        assert [problem.problem for problem in shop.problems()] == ["missed_correction"]


def test_an_additional_run_is_refused_because_it_would_repeat_the_items(shop):
    with pytest.raises(Refused, match=r"items of stage pay.*--due"):
        shop.app.schedules.run("payouts")


@pytest.mark.parametrize(("again", "count"), [(False, 2), (True, 4)])
def test_an_additional_run_gets_new_keys_for_its_period_only_with_again(undeclared, again, count):
    undeclared.app.schedules.run("payouts", again=again)
    undeclared.kit.advance(minutes=1)
    undeclared.approve()
    assert (undeclared.state, len(undeclared.payments)) == ("done" if again else "failed", count)


def test_item_key_is_refused_if_several_runs_cover_one_period(shop):
    pipeline = shop.app.pipelines.spec(shop.last_id)
    with pytest.raises(Misuse, match=r"stage pay has item_key, but the runs of .* both cover"):
        shop.app.schedule("payouts", "0 3,15 * * *", pipeline, covers="previous day")


def test_a_period_that_has_run_at_another_time_pays_nobody_by_itself(shop):
    pipeline = shop.app.pipelines.spec(shop.last_id)
    shop.app.schedule("payouts", "0 1 2 3 *", pipeline, covers="previous day", recompute="9d")
    shop.app.schedules.run("payouts", due="2026-03-02T01:00:00Z", again=True)
    shop.kit.advance(minutes=1)
    shop.approve()
    assert ["has no record" in failure.cause for failure in shop.failures] == [True] * 2
    assert len(shop.payments) == 2
    shop.send(jazz=100, rock=200, opera=300)
    last_runs = {run.due_unix_ms: run.id for run in shop.app.schedules.runs("payouts")}
    for pipeline_id in last_runs.values():
        shop.approve(pipeline_id)
    assert shop.payments[2:] == [("opera", 300)]


def test_an_additional_run_pays_nobody_when_item_key_is_deployed_for_it(undeclared):
    shop = undeclared
    additional = shop.app.schedules.run("payouts")
    shop.kit.advance(minutes=1)
    shop.approve()
    shop.release(item_key=BY_PAYEE)
    shop.app.pipelines.retry(additional, "pay", again=True)
    shop.kit.advance(minutes=1)
    shop.approve()
    assert ["has no record" in failure.cause for failure in shop.failures] == [True] * 2
    assert len(shop.payments) == 2


def test_a_time_that_was_merged_into_a_later_run_pays_nobody_by_itself():
    with Payouts() as shop:
        app = shop.app
        shop.statement = {"jazz": 1}
        night = PipelineBuilder("hourly")
        shares = night.stage(app.job_type("shares"))()
        night.stage(app.job_type("pay"), item_key=BY_PAYEE)(shares.each())
        app.schedule("hourly", "30 * * * *", night.build())
        app.jobs.pause("default")
        shop.kit.advance(hours=3)  # the second and third time wait for the first
        app.jobs.resume("default")
        shop.kit.advance(minutes=5)
        assert len(shop.payments) == 2
        rerun = app.schedules.run("hourly", due="2026-03-02T03:30:00Z", again=True)
        shop.kit.advance(minutes=1)
        (failure,) = app.pipelines.failures(rerun, "pay")
        assert ("has no record" in failure.cause, len(shop.payments)) == (True, 2)


def test_a_stage_waits_while_a_replaced_run_is_processing_its_items(shop):
    shop.send(jazz=100, rock=250)
    shop.slow_replies.add("rock")
    shop.approve()
    shop.app.schedules.run("payouts", due=DUE, again=True, overlap=True)
    shop.kit.advance(minutes=1)
    shop.approve()
    assert shop.state == "running"
    shop.kit.advance(minutes=10)
    assert (shop.state, shop.payments[2:]) == ("done", [("rock", 50)])


def test_the_reviewer_sees_the_cause_and_the_items(shop):
    shop.send(rock=250, opera=300)
    assert shop.review() == [
        "This is a recomputation, because partition 2026-03-01/bank of queue uploads succeeded.",
        "These stages have already run for this period: shares, pay, total.",
        "Stage pay runs only its new and changed items.",
        "Stage total runs all its jobs again, but a job that asks for an idempotency key fails.",
        "items of stage pay: 1 changed, 1 new, 1 vanished",
        '  changed \'rock\': {"share": {"payee": "rock", "amount": "200"}} -> '
        '{"share": {"payee": "rock", "amount": "250"}}',
        '  new \'opera\': {"share": {"payee": "opera", "amount": "300"}}',
        '  vanished \'jazz\': {"share": {"payee": "jazz", "amount": "100"}}',
    ]
    assert "for the data of 2026-03-01" in shop.app.pipelines.explain(shop.last_id).lines()


@pytest.mark.parametrize("days", [0, 9])
def test_an_undeclared_stage_stops_and_continues_when_item_key_is_deployed(undeclared, days):
    shop = undeclared
    shop.kit.advance(days=days)
    shop.pay(jazz=100, rock=250, opera=300)
    assert (shop.state, len(shop.payments)) == ("failed", 2)
    assert all(name in shop.failures[0].cause for name in ("item_key=", "repeat=True", "deploy"))
    shop.app.pipelines.retry(shop.last_id)
    shop.kit.advance(minutes=10)
    assert (shop.state, len(shop.payments)) == ("failed", 2)
    shop.release(item_key=BY_PAYEE)
    shop.kit.advance(minutes=10)
    shop.approve()
    assert (shop.state, shop.payments[2:]) == ("done", [("rock", 50), ("opera", 300)])


def test_an_undeclared_stage_continues_when_repeat_is_deployed(undeclared):
    undeclared.pay(jazz=100, rock=250)
    undeclared.release(repeat=True)
    undeclared.kit.advance(minutes=10)
    undeclared.approve()
    assert undeclared.payments[2:] == [("jazz", 100), ("rock", 250)]


@pytest.mark.parametrize(
    "request_rerun",
    [
        lambda shop: shop.app.schedules.run("payouts", due=DUE, again=True),
        lambda shop: shop.app.schedules.start_backfill("payouts", DUE, DUE, again=True),
        lambda shop: shop.app.pipelines.retry(shop.last_id, "pay", again=True),
    ],
)
def test_again_gives_an_undeclared_stage_new_keys(undeclared, request_rerun):
    request_rerun(undeclared)
    undeclared.kit.advance(minutes=1)
    undeclared.approve()
    assert len(undeclared.payments) == 4


def test_a_backfill_of_outdated_runs_gives_an_undeclared_stage_no_new_keys(undeclared):
    shop = undeclared
    shop.kit.advance(days=36)  # too old for recompute
    shop.send(jazz=100, rock=250)
    shop.app.schedules.start_backfill("payouts", DUE, DUE, outdated=True)
    shop.kit.advance(minutes=1)
    shop.approve()
    assert (shop.state, len(shop.payments)) == ("failed", 2)


def test_spawned_jobs_and_commands_get_no_new_key_either():
    with Payouts() as shop:
        app = shop.app
        command = command_job(app, allow="true")

        @app.job
        def spawn_payment(ctx: Context) -> None:
            ctx.spawn(app.job_type("pay").call(Share("jazz", Decimal(1))))

        night = PipelineBuilder("payouts")
        first = night.stage(spawn_payment, gate=all_done("uploads", 1))()
        night.stage(command, "script", after=first, when="ended")("true")
        night.stage(command, "declared", after=first, when="ended", repeat=True)("true")
        app.schedule("payouts", "0 3 2 3 *", night.build(), covers="previous day", recompute="9d")
        shop.send(jazz=1)
        shop.send(jazz=2)
        assert app.pipelines.status(shop.last_id).causes.keys() == {"spawn_payment", "script"}
        (failure,) = app.pipelines.failures(shop.last_id, "script")
        assert "repeat=True" in failure.cause
        assert "COORD_JOB_KEY" in failure.cause
        assert len(shop.payments) == 1


@pytest.mark.parametrize("asks_again", [False, True])
def test_after_a_rejection_no_deadline_releases_the_period(asks_again):
    with Payouts(item_key=BY_PAYEE, gate=AnyOf((FINANCE, RunTime("06:00")))) as shop:
        shop.send(jazz=9000)
        shop.app.pipelines.reject(shop.last_id, "finance", "a typo")
        shop.kit.advance(hours=5)
        if asks_again:
            shop.app.pipelines.retry(shop.last_id)
        shop.send(jazz=9000, rock=1)
        shop.kit.advance(days=9)
        shop.app.schedules.run("payouts", due=DUE, again=True, overlap=True)
        shop.kit.advance(hours=1)
        assert not shop.payments
        assert "finance" in shop.app.pipelines.explain(shop.last_id).waits_for
        shop.pay(jazz=90)
        shop.send(jazz=95)  # the last decision was an approval, so the deadline applies again
        assert shop.payments == [("jazz", 90), ("jazz", 5)]
        assert shop.contexts[-1].approvals == {}


def test_a_replaced_run_starts_no_further_stage_until_a_person_says_so():
    with Payouts(repeat=True, gate=RunTime("06:00")) as shop:
        shop.send(jazz=1)
        replaced = shop.last_id
        shop.app.schedules.run("payouts", due=DUE, again=True, overlap=True)
        shop.kit.advance(hours=5)
        assert (len(shop.payments), shop.state) == (1, "done")
        assert not shop.kit.client.get(shop.app.places.schedule_unique("payouts"), prefix=True).kvs
        shop.app.pipelines.retry(replaced, "shares", again=True, allow_outdated=True)
        shop.kit.advance(minutes=1)
        assert len(shop.payments) == 2


def test_each_region_is_outdated_by_its_own_opening_and_can_be_recomputed():
    with Payouts(repeat=True, params={"region": "eu"}) as shop:
        shop.send(jazz=1)
        europe = shop.last_id
        us = {"region": "us"}
        shop.app.schedules.run("payouts", due=DUE, again=True, overlap=True, params=us)
        shop.kit.advance(minutes=1)
        shop.send(jazz=2)
        with pytest.raises(Refused, match=f"pipeline retry {europe} --allow-outdated"):
            shop.approve(europe)
        shop.approve()
        shop.app.pipelines.retry(europe, allow_outdated=True)
        shop.kit.advance(minutes=1)
        shop.approve(europe)
        assert (shop.payments, shop.problems()) == ([("jazz", 2)] * 2, [])


def test_a_retry_of_a_deleted_job_is_refused_with_a_way_that_works():
    with Payouts() as shop:
        shop.lost_replies.add("jazz")
        shop.pay(jazz=1)
        shop.lost_replies.clear()
        shop.app.jobs.purge("default", State.DEAD)
        with pytest.raises(Refused, match=r"was deleted.*--stage pay --again"):
            shop.app.pipelines.plan_retry(shop.last_id)
        shop.app.pipelines.retry(shop.last_id, "pay", again=True)
        shop.kit.advance(minutes=1)
        shop.approve()
        assert shop.state == "done"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"item_key": "{payee}", "repeat": True}, "contradict"),
        ({"item_key": "{payee}", "on_failure": "retry", "retries": 1}, "on_failure"),
        ({"item_key": "{name}"}, "cannot use 'name'; the arguments are: payee"),
        ({"item_key": "{run}", "id_arg": "run"}, "cannot use 'run'"),
    ],
)
def test_an_item_key_that_cannot_work_is_refused(options, message):
    stage = Stage("pay", (JobTemplate("pay", {"payee": str(DAY)}),), **options)
    with pytest.raises(Misuse, match=message):
        check(Pipeline("payouts", (stage,)))
