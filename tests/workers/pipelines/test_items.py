"""A correction repeats no effect: a stage runs only what has changed, or stops before its key."""

from decimal import Decimal

import pytest

from coord.errors import Misuse, Refused
from coord.workers import (
    AnyOf,
    Context,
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
from coord.workers.pipelines.spec import JobTemplate
from tests.workers.pipelines.payouts import BY_PAYEE, DAY, FINANCE, Payouts, Share

pytestmark = pytest.mark.long

DUE = "2026-03-02"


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


def test_again_and_a_new_stage_name_repeat_no_item(shop):
    shop.app.pipelines.retry(shop.last_id, "pay", again=True)
    shop.kit.advance(minutes=1)
    shop.approve()
    shop.release("transfer", item_key=BY_PAYEE)
    shop.app.schedules.run("payouts", due=DUE, again=True)
    shop.kit.advance(minutes=1)
    shop.approve()
    assert (shop.state, len(shop.contexts), len(shop.totals)) == ("done", 2, 3)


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


def test_runs_with_other_parameters_have_their_own_items_but_do_not_repeat_one():
    with Payouts(item_key=BY_PAYEE, params={"region": "eu"}) as shop:
        shop.pay(jazz=100, rock=200)
        shop.statement = {"blues": 7, "jazz": 100}
        shop.app.schedules.run("payouts", due=DUE, again=True, params={"region": "us"})
        shop.kit.advance(minutes=1)
        shop.approve()
        assert shop.payments[2:] == [("blues", 7)]
        assert "a run with other parameters" in shop.failures[0].cause
        assert "vanished_items" not in [problem.problem for problem in shop.problems()]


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
    ("request_rerun", "count"),
    [
        (lambda shop: shop.app.schedules.run("payouts", due=DUE, again=True), 4),
        (lambda shop: shop.app.schedules.start_backfill("payouts", DUE, DUE, again=True), 4),
        (lambda shop: shop.app.pipelines.retry(shop.last_id, "pay", again=True), 4),
        (lambda shop: shop.app.schedules.run("payouts", due=DUE), 2),
        (lambda shop: shop.app.schedules.start_backfill("payouts", DUE, DUE), 2),
    ],
)
def test_only_again_gives_an_undeclared_stage_new_keys(undeclared, request_rerun, count):
    request_rerun(undeclared)
    undeclared.kit.advance(minutes=1)
    undeclared.approve()
    assert len(undeclared.payments) == count


def test_spawned_jobs_and_commands_get_no_new_key_either():
    with Payouts() as shop:
        app = shop.app
        command = command_job(app, allow=("sh", "true"))

        @app.job
        def spawn_payment(ctx: Context) -> None:
            ctx.spawn(app.job_type("pay").call(Share("jazz", Decimal(1))))

        night = PipelineBuilder("payouts")
        first = night.stage(spawn_payment, gate=all_done("uploads", 1))()
        night.stage(command, "keyed", after=first, when="ended")("sh -c 'echo $COORD_JOB_KEY'")
        night.stage(command, "plain", after=first, when="ended")("true")
        app.schedule("payouts", "0 3 2 3 *", night.build(), covers="previous day", recompute="9d")
        shop.send(jazz=1)
        shop.send(jazz=2)
        assert app.pipelines.status(shop.last_id).causes.keys() == {"spawn_payment", "keyed"}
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
        assert not shop.kit.client.get(shop.app.places.standing("payouts"), prefix=True).kvs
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
