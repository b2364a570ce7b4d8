"""Whoever removes a durable function is told if its planned undos have not run."""

import itertools
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest

from coord.workers import App, Flow, Kit, NoRetry, State
from coord.workers.flows.records import Kind, Record, Status, encode_record
from coord.workers.jobs.operations.purge import CHUNK_JOBS
from coord.workers.jobs.queries.undos import is_pending_undo

app = App()
refunds: list[str] = []


@pytest.fixture(autouse=True)
def no_undo_runs() -> Iterator[None]:
    refunds.clear()
    yield
    assert refunds == []


def refund() -> None:
    refunds.append("refunded")


@app.job(total_limit=timedelta(hours=1))
def rent(flow: Flow, is_paid: bool) -> None:
    if is_paid:
        flow.undo(refund)
    flow.wait("returned")


def warning(handle: Any) -> str:
    return f"the planned undos of job {handle.id} have not run, and can no longer be run"


@pytest.mark.parametrize("is_dead", [False, True])
def test_a_purge_logs_each_job_whose_undos_it_skips(
    caplog: pytest.LogCaptureFixture, is_dead: bool
) -> None:
    with Kit(app) as kit:
        paid = [rent.enqueue(True) for _ in range(CHUNK_JOBS + 1)]
        rent.enqueue(False)
        rent.enqueue(True).signal("returned")
        kit.advance(hours=2 * is_dead)
        caplog.clear()
        gone = (
            app.jobs.purge("default", State.DEAD) if is_dead else app.jobs.purge_waiting("default")
        )
        kit.run()
        assert (gone, app.jobs.purge("default", State.DONE)) == (len(paid) + 1, 1)
        assert sorted(caplog.messages) == sorted(map(warning, paid))


def test_a_delete_passes_the_warning_to_its_caller(caplog: pytest.LogCaptureFixture) -> None:
    with Kit(app) as kit:
        paid, free = rent.enqueue(True), rent.enqueue(False)
        kit.run()
        warnings: list[str] = []
        for each in (paid, free):
            app.jobs.delete(each.id, warn=warnings.append)
        kit.run()
        assert (warnings, caplog.messages) == ([warning(paid)], [])


def test_the_stored_form_of_a_record_is_judged_like_the_record() -> None:
    for kind, status in itertools.product(Kind, Status):
        record = Record(kind, status, line="shop.py:7")
        assert is_pending_undo(encode_record(record)) == record.is_pending_undo
    assert not is_pending_undo(b"\xc1")


def test_a_failed_undo_is_not_said_not_to_have_run(caplog: pytest.LogCaptureFixture) -> None:
    shop = App()

    @shop.job
    def order(flow: Flow) -> None:
        flow.undo(refund)
        raise NoRetry("no such address")

    with Kit(shop) as kit:
        kit.fail_step("refund", NoRetry("the bank refuses"))
        handle = order.enqueue()
        assert handle.wait().state is State.DEAD
        shop.jobs.delete(handle.id)
    assert f"the planned undos of job {handle.id} have not all succeeded" in caplog.text
