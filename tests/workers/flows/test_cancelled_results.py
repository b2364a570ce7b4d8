"""A cancellation loses neither the results and signals that exist, nor the work that they began."""

import asyncio
from contextlib import suppress

import pytest

from coord.workers import App, AsyncFlow, Cancelled, Context, Flow, Kit, NoRetry, OnSignal, State

app = App(strict=True)
log = []
ids = {}


@pytest.fixture
def kit():
    log.clear()
    ids.clear()
    with Kit(app, check_failures=False) as kit:
        yield kit


def refund(payment: int) -> None:
    log.append(f"refunded {payment}")


@app.job(delay="1m")
def charge(payment: int) -> int:
    if payment < 0:
        raise NoRetry("declined")
    return payment


@app.job(queue="orders")
def order(flow: Flow, style: str, payments: list[int], returns: bool = False) -> None:
    try:
        if style == "fan-out":
            for result in flow.fan_out(map(charge.call, payments), concurrency=2):
                if result.error is None:
                    flow.undo(refund, result.result())
        elif style == "as ended":
            for result in app.results([*map(charge.enqueue, payments)], as_ended=True):
                flow.undo(refund, result.result())
        elif style == "first":
            flow.undo(refund, flow.first(paid=charge.enqueue(*payments), no=OnSignal("no")).value)
        elif style == "signals":
            for _ in payments:
                flow.undo(refund, flow.wait("paid", int))
        else:
            for handle in [*map(charge.enqueue, payments)]:
                flow.undo(refund, handle.result())
        if not returns:
            flow.step(log.append, "shipped")
    except Cancelled:
        flow.step(log.append, "handled")
        raise


@app.job(queue="orders")
async def parallel_order(flow: AsyncFlow, payments: list[int]) -> None:
    async def pay(payment: int) -> None:
        handle = await charge.options(delay="1m" if payment else "1d").enqueue_async(payment)
        flow.undo(refund, await handle.result())

    await asyncio.gather(*map(pay, payments))


def cancel_in_backlog(kit, job, signals=()):
    """Cancel a function whose children have ended while it was waiting for a worker."""
    kit.run()
    app.jobs.pause("orders")
    for value in signals:
        app.jobs.signal(job.id, "paid", value)
    kit.advance(minutes=5)
    job.cancel()
    app.jobs.resume("orders")
    kit.advance(minutes=5)
    assert job.status().state is State.CANCELLED
    return sorted(log)


@pytest.mark.parametrize("style", ["one by one", "fan-out", "as ended", "signals"])
def test_the_undos_of_existing_results_run(kit, style):
    job = order.enqueue(style, [1, 2])
    signals = [1, 2] if style == "signals" else []
    assert cancel_in_backlog(kit, job, signals) == ["handled", "refunded 1", "refunded 2"]


def test_a_function_that_then_returns_is_cancelled(kit):
    assert cancel_in_backlog(kit, order.enqueue("first", [1], returns=True)) == ["refunded 1"]


def test_each_task_gets_its_result(kit):
    job = parallel_order.enqueue([0, 1, 2])
    assert cancel_in_backlog(kit, job) == ["refunded 1", "refunded 2"]


@pytest.mark.parametrize("style", ["one by one", "fan-out", "as ended"])
def test_a_failure_does_not_replace_the_cancellation(kit, style):
    assert cancel_in_backlog(kit, order.enqueue(style, [1, -1])) == ["handled", "refunded 1"]


def test_an_unreadable_signal_does_not_prevent_a_cancellation(kit):
    assert cancel_in_backlog(kit, order.enqueue("signals", [1]), ["text"]) == ["handled"]


@app.job(delay="1h")
def post_to_ledger() -> None:
    log.append("posted")


@app.job
async def book(ctx: Context, cancels: str) -> None:
    ids["book"] = ctx.id
    if cancels:
        with suppress(asyncio.CancelledError):  # it succeeds although it is cancelled
            await (await app.handle_async(cancels)).cancel()
            await asyncio.Event().wait()
    ctx.spawn(post_to_ledger.call())


@app.job(tags="acme")
def booking(flow: Flow, has_undo: bool, is_slow: bool = False) -> None:
    if has_undo:
        flow.undo(refund, 1)
    book.enqueue(flow.id if is_slow else "").result()
    flow.wait("shipped")


@pytest.mark.parametrize("has_undo", [True, False])
@pytest.mark.parametrize("group", ["", "bookings"])
def test_undos_spare_what_successful_children_have_spawned(kit, has_undo, group):
    job = booking.options(**{"group": group} if group else {}).enqueue(has_undo)
    for _ in range(2):  # also at a second click
        kit.run()
        job.cancel()
    kit.advance(hours=2)
    assert log == (["refunded 1", "posted"] if has_undo else [])


@pytest.mark.parametrize("has_undo", [True, False])
def test_the_same_applies_to_a_child_that_succeeds_during_the_cancellation(kit, has_undo):
    job = booking.enqueue(has_undo, is_slow=True)
    kit.advance(hours=2)
    assert job.status().state is State.CANCELLED
    assert log == (["refunded 1", "posted"] if has_undo else [])


@pytest.mark.parametrize("how", ["by tag", "the child"])
def test_spared_jobs_can_be_stopped(kit, how):
    job = booking.enqueue(True)
    kit.run()
    if how == "by tag":
        app.jobs.cancel_tagged("acme")
    else:
        job.cancel()
        app.jobs.cancel(ids["book"])
    kit.advance(hours=2)
    assert log == ["refunded 1"]
