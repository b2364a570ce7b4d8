"""The default retries of children end before the `total_limit` of a parent that can react."""

import asyncio
from contextlib import suppress

import pytest

from coord.errors import Misuse
from coord.workers import App, AsyncFlow, Flow, JobFailed, Kit, State, Unique
from coord.workers.flows import child_retries


class Declined(Exception):
    pass


class Shop:
    """A parent with a total limit of 100 minutes, whose children fail until they are repaired."""

    def __init__(self, body, *, is_child_durable=False, **child_options):
        self.app = App()
        self.ledger = []
        self.is_down = True

        def book(line: str) -> None:
            self.ledger.append(line)

        def reserve(number: int = 0) -> None:
            if self.is_down:
                raise Declined
            book("reserved")

        def reserve_in_step(flow: Flow, number: int = 0) -> None:
            flow.step(reserve, number)

        def delegate(flow: Flow) -> None:
            self.child.enqueue().result()

        def order(flow: Flow) -> None:
            body(flow, self)

        async def async_order(flow: AsyncFlow) -> None:
            await body(flow, self)

        self.book = book
        self.child = self.app.job(**child_options)(reserve_in_step if is_child_durable else reserve)
        self.delegate = self.app.job(delegate)
        self.timed_delegate = self.app.job(name="timed_delegate", retry_for="3h")(delegate)
        is_async = body.__name__.startswith("async_")
        self.order = self.app.job(total_limit="100m")(async_order if is_async else order)

    def after_outage(self):
        """Return the parent's state and the ledger, after an outage that outlasts the limit."""
        with Kit(self.app, check_failures=False) as kit:
            handle = self.order.enqueue()
            kit.advance(minutes=89)
            assert self.ledger == []
            kit.advance(minutes=12)
            self.is_down = False
            kit.advance(hours=2)
            return handle.status().state, self.ledger


def catches(flow, shop):
    try:
        shop.child.enqueue().result()
    except JobFailed:
        flow.step(shop.book, "fallback")


def catches_and_raises(flow, shop):
    try:
        shop.child.enqueue().result()
    except JobFailed:
        flow.step(shop.book, "fallback")
        raise


def catches_the_first(flow, shop):
    try:
        flow.first(reserved=shop.child.enqueue())
    except Exception:  # noqa: BLE001
        flow.step(shop.book, "fallback")


def reads_the_outcome(flow, shop):
    shop.child.enqueue().wait()
    flow.step(shop.book, "fallback")


def fans_out_in_order(flow, shop):
    flow.fan_out([shop.child.call(number) for number in range(12)], concurrency=1)
    flow.step(shop.book, "fallback")


def undoes(flow, shop):
    flow.undo(shop.book, "fallback")
    shop.child.enqueue().result()


def catches_through_a_child(flow, shop):
    try:
        shop.delegate.enqueue().result()
    except JobFailed:
        flow.step(shop.book, "fallback")


def catches_through_a_child_with_retry_options(flow, shop):
    try:
        shop.timed_delegate.enqueue().result()
    except JobFailed:
        flow.step(shop.book, "fallback")


async def async_gathers(flow, shop):
    handle = await shop.child.enqueue_async()
    await asyncio.gather(handle.result(), return_exceptions=True)
    await flow.step(shop.book, "fallback")


@pytest.mark.parametrize(
    ("body", "is_child_durable", "state"),
    [
        (catches, False, State.DONE),
        (catches, True, State.DONE),
        (catches_through_a_child, False, State.DONE),
        (catches_through_a_child, True, State.DONE),
        (catches_through_a_child_with_retry_options, False, State.DONE),
        (catches_and_raises, False, State.DEAD),
        (catches_the_first, False, State.DONE),
        (reads_the_outcome, False, State.DONE),
        (fans_out_in_order, False, State.DONE),
        (undoes, False, State.DEAD),
        (async_gathers, False, State.DONE),
    ],
)
def test_the_fallback_runs_in_time(body, is_child_durable, state):
    assert Shop(body, is_child_durable=is_child_durable).after_outage() == (state, ["fallback"])


def has_no_fallback(flow, shop):
    shop.child.enqueue().result()


def does_not_wait(flow, shop):
    with suppress(JobFailed):
        shop.child.enqueue()


@pytest.mark.parametrize(
    ("body", "options", "state"),
    [
        (has_no_fallback, {}, State.DEAD),
        (does_not_wait, {}, State.DONE),
        (catches, {"retry_for": "1d"}, State.DEAD),
        (catches, {"unique": Unique(key="stock", policy="keep")}, State.DEAD),
    ],
)
def test_other_children_keep_their_retries(body, options, state):
    assert Shop(body, **options).after_outage() == (state, ["reserved"])


@pytest.mark.parametrize("is_child_durable", [False, True])
def test_a_child_that_is_retried_afterwards_gets_its_six_hours(is_child_durable):
    shop = Shop(reads_the_outcome, is_child_durable=is_child_durable)
    with Kit(shop.app, check_failures=False) as kit:
        shop.order.enqueue()
        kit.advance(minutes=101)
        (child,) = kit.jobs("default", State.DEAD)
        shop.app.jobs.replay(child.id)
        kit.advance(minutes=5)
        shop.is_down = False
        kit.advance(minutes=10)
    assert shop.ledger == ["fallback", "reserved"]


def test_the_next_run_of_a_schedule_does_not_end_the_retries_of_a_child():
    shop = Shop(has_no_fallback)
    shop.app.periodic("*/20 * * * *", shop.delegate)
    with Kit(shop.app, check_failures=False) as kit:
        kit.advance(minutes=50)
        assert kit.counts("default")[State.DEAD] == 0
        assert kit.counts("default")[State.LATER] == 2


def test_a_child_that_is_too_large_to_change_keeps_its_retries(monkeypatch):
    async def refuse(*arguments):
        raise Misuse("the job is too large")

    monkeypatch.setattr(child_retries, "build_update_txn", refuse)
    shop = Shop(catches)
    with Kit(shop.app) as kit:
        handle = shop.order.enqueue()
        kit.advance(minutes=91)
        shop.is_down = False
        shop.app.jobs.wake(next(job.id for job in kit.jobs() if job.name == "reserve"))
        kit.advance(seconds=1)
        assert (handle.status().state, shop.ledger) == (State.DONE, ["reserved"])
