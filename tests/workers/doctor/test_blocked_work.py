"""From the fifth failure, coord names the work that waits, and the line that declares the error."""

import logging

import pytest

from coord.workers import App, Drained, Flow, Gate, Kit, Order, PipelineBuilder, Retry, Unique
from coord.workers.doctor import started_backlogs
from coord.workers.overview.blocked_work import BlockedWorkReader
from coord.workers.testing.kit_failures import UnnoticedFailure
from tests.workers.jobs import test_failing_jobs as programs
from tests.workers.jobs.test_failing_jobs import Shop, ShopWithParent
from tests.workers.pipelines.sales import doctor


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, "workers")


class Declined(Exception):
    pass


def find_failing(kit, queue="out"):
    findings = doctor(kit, f"queue {queue}")
    return next((finding for finding in findings if finding.scope.endswith("/failing")), None)


def close_gate(shop):
    shop.send.enqueue(-1)
    shop.app.gates.set(Gate("after-send", Drained("out"), queue="reports"))


def order_behind_parent(shop):
    for _ in range(2):
        shop.parent.options(order=Order("account")).enqueue(is_fan_out=False)


def stage_behind_grandparent(shop):
    @shop.app.job
    def grandparent(flow: Flow) -> None:
        shop.parent.enqueue(is_fan_out=False).result()

    builder = PipelineBuilder("night")
    builder.stage(grandparent)()
    shop.app.pipelines.start(builder.build())


def gate_behind_parent(shop):
    programs.catch_failure(shop)
    shop.app.gates.set(Gate("after-parent", Drained("default"), queue="reports"))


def schedule_parent(shop):
    shop.app.schedule("load", "31 * * * *", shop.parent.call(is_fan_out=False))


def schedule(overlap, *, is_pipeline=False):
    def start(shop):
        work = shop.send.call(-1)
        if is_pipeline:
            builder = PipelineBuilder("night")
            builder.stage(shop.send)(-1)
            work = builder.build()
        shop.app.schedule("load", "31 * * * *", work, overlap=overlap)

    return start


@pytest.mark.parametrize(
    ("start", "words"),
    [
        (programs.skip_if_dead, "holds up 1 job with order key account;"),
        (programs.wait_until_drained, "holds up the gate of stage report of pipeline report"),
        (close_gate, "holds up gate after-send;"),
        (programs.continue_after_stage, "holds up stage send of pipeline night"),
        (programs.fan_out, "holds up the parent job default:"),
        (programs.catch_failure, "holds up the parent job default:"),
        (order_behind_parent, "holds up 1 job with order key account, the parent job"),
        (stage_behind_grandparent, ", stage grandparent of pipeline night"),
        (gate_behind_parent, ", gate after-parent;"),
        (schedule_parent, ", later runs of schedule load;"),
        (schedule("queue_all"), "holds up later runs of schedule load;"),
        (schedule("skip", is_pipeline=True), ", later runs of schedule load;"),
    ],
)
def test_the_doctor_names_the_work_that_waits(start, words):
    shop = ShopWithParent()
    with shop as kit:
        start(shop)
        kit.advance(seconds=5)
        assert find_failing(kit) is None
        kit.advance(minutes=2)
        finding = find_failing(kit)
    assert words in finding.text
    assert "no_retry_for=[FileNotFoundError]" in finding.summary
    assert "coord job end-retries out:" in finding.text


@pytest.mark.parametrize("overlap", ["allow", "skip"])
def test_runs_that_do_not_wait_are_not_named(overlap):
    shop = Shop()
    with shop as kit:
        schedule(overlap)(shop)
        kit.advance(minutes=2)
        assert "holds up" not in find_failing(kit).text


def test_the_doctor_names_a_keep_call_that_waits():
    shop = Shop(unique=Unique(key="all", policy="keep"))
    with shop as kit:
        shop.send.enqueue(-1)
        kit.advance(minutes=1)
        assert "holds up" not in find_failing(kit).text
        shop.send.enqueue(1)
        kit.advance(minutes=1)
        assert "holds up 1 job with the same unique key;" in find_failing(kit).text


def test_no_time_is_estimated_if_only_failing_children_remain():
    shop = ShopWithParent()
    with shop as kit:
        parent = shop.parent.enqueue(is_fan_out=True)
        kit.advance(minutes=1)
        progress = parent.descendants()
    assert (progress.done, progress.retrying, progress.time_left) == (1, 1, None)


def test_an_alert_counts_the_jobs_without_naming_their_order_key():
    shop = Shop(order=Order("ann@example.org"))
    with shop as kit:
        for item in (-1, 1, 2):
            shop.send.enqueue(item)
        kit.advance(minutes=1)
        text = find_failing(kit).without_user_data().text
    assert "holds up 2 jobs with an order key" in text
    assert "no_retry_for=[FileNotFoundError]" in text
    assert "ann" not in text


@pytest.mark.parametrize(
    ("error", "declaration"),
    [
        (Declined("card 4: no"), f"no_retry_for=[{__name__}.Declined]"),
        (ConnectionRefusedError(), "raise NoRetry(...)"),
        (type("OperationalError", (Exception,), {})("connection failed"), "raise NoRetry(...)"),
        (Retry(), "raise NoRetry(...)"),
        (Exception("no"), "raise NoRetry(...)"),
    ],
)
def test_the_declaration_has_the_class_of_the_error(error, declaration):
    shop = Shop()
    shop.error = error
    with shop as kit:
        shop.send.enqueue(-1)
        kit.advance(minutes=1)
        assert find_failing(kit).summary.endswith(declaration)


def test_the_kit_reports_a_failing_step():
    app = App()

    def charge() -> None:
        raise Declined

    @app.job(order=Order("account"))
    def order(flow: Flow) -> None:
        flow.step(charge)

    def play():
        with Kit(app, check_failures=True) as kit:
            order.enqueue()
            order.enqueue()
            kit.advance(minutes=1)

    report = r"holds up 1 job with order key account; .*no_retry_for=\[Declined\]"
    with pytest.raises(UnnoticedFailure, match=report):
        play()


def test_only_a_sample_of_many_failing_jobs_is_examined(monkeypatch):
    monkeypatch.setattr(started_backlogs, "EXAMINED_MAX", 6)
    read = BlockedWorkReader.read
    sizes = []

    def count(reader, sample):
        sizes.append(len(sample))
        return read(reader, sample)

    shop = Shop(order=Order("item.{item}"))
    with shop as kit:
        for item in [*range(-20, 0)] * 2:
            shop.send.enqueue(item)
        kit.advance(seconds=20)
        monkeypatch.setattr(BlockedWorkReader, "read", count)
        summary = find_failing(kit).summary
        assert "examined 6 of them" in summary
        assert "at least 3 more order keys" in summary
        assert sizes == [6]
