"""A job is not repeated by itself after its provider has forgotten its idempotency key."""

from contextlib import suppress
from dataclasses import dataclass
from email.message import Message
from urllib.error import HTTPError

import pytest

from coord.testing.local import in_loop
from coord.workers import App, AsyncKit, Context, Kit, Order, Snooze, State, Unique
from coord.workers.doctor.facts import quick_facts
from coord.workers.doctor.findings import findings
from coord.workers.flows.replay.failures import is_unanswered
from coord.workers.overview.reader import read_overview


class Shop:
    """A job that pays with its key, and raises the next of `errors` afterwards."""

    def __init__(self, *errors, **options):
        self.app = App()
        self.errors = list(errors)
        self.requests = 0

        def pay(ctx: Context, number: int = 0) -> None:
            with suppress(Exception):
                self.requests += bool(ctx.key)
            if self.errors:
                raise self.errors.pop(0)

        self.pay = self.app.job(queue="pay", **options)(pay)

    def pause_after_first_attempt(self, kit, hours=48):
        handle = self.pay.enqueue()
        kit.run()
        self.app.jobs.pause("pay")
        kit.advance(hours=hours)
        self.app.jobs.resume("pay")
        kit.advance(hours=1)
        return handle


@pytest.mark.parametrize(
    ("error", "hours", "options", "is_repeated"),
    [
        (TimeoutError(), 25, {}, False),
        (ConnectionResetError(), 48, {}, False),
        (TimeoutError(), 23, {}, True),
        (TimeoutError(), 48, {"max_attempts": 5}, True),
        (ConnectionRefusedError(), 48, {}, True),
        (ValueError("status 503"), 48, {}, True),
    ],
)
def test_when_a_request_is_repeated(error, hours, options, is_repeated):
    shop = Shop(error, **options)
    with Kit(shop.app) as kit:
        state = shop.pause_after_first_attempt(kit, hours).status().state
    assert (shop.requests, state) == ((2, State.DONE) if is_repeated else (1, State.LATER))


def test_later_jobs_wait_until_a_person_retries_it_for_six_more_hours():
    shop = Shop(TimeoutError(), order=Order("account", on_dead="skip"))
    with Kit(shop.app) as kit:
        handle = shop.pause_after_first_attempt(kit)
        following = shop.pay.enqueue(1)
        kit.advance(days=2)
        assert (shop.requests, following.status().state) == (1, State.PARKED)
        shop.errors = [TimeoutError() for _ in range(8)]
        shop.app.jobs.replay(handle.id)
        kit.advance(hours=1)
        assert handle.status().state is following.status().state is State.DONE


def test_a_new_call_does_not_replace_the_waiting_job():
    shop = Shop(*(TimeoutError() for _ in range(5)), unique=Unique(key="order", policy="keep"))
    with Kit(shop.app) as kit:
        handle = shop.pay.enqueue()
        kit.advance(seconds=20)
        shop.pause_after_first_attempt(kit)
        shop.pay.enqueue(1)
        kit.advance(hours=1)
        assert (shop.requests, handle.status().state) == (5, State.LATER)


def test_a_total_limit_still_ends_the_job():
    shop = Shop(TimeoutError(), total_limit="3d")
    with Kit(shop.app, check_failures=False) as kit:
        handle = shop.pause_after_first_attempt(kit)
        kit.advance(days=1)
        assert (shop.requests, handle.status().state) == (1, State.DEAD)


@pytest.mark.parametrize(
    ("errors", "requests", "state"), [([], 4, State.DONE), ([TimeoutError()], 3, State.LATER)]
)
def test_a_snooze_neither_starts_nor_clears_the_day(errors, requests, state):
    shop = Shop(*errors, *(Snooze(after="20h") for _ in range(3)))
    with Kit(shop.app, check_failures=False) as kit:
        handle = shop.pay.enqueue()
        kit.advance(days=3)
        assert (shop.requests, handle.status().state) == (requests, state)


def test_a_job_that_does_not_read_its_key_is_repeated():
    shop = Shop()

    @shop.app.job(queue="pay")
    def fetch(ctx: Context) -> None:
        if ctx.attempt == 1:
            raise TimeoutError

    shop.pay = fetch
    with Kit(shop.app) as kit:
        assert shop.pause_after_first_attempt(kit).status().state is State.DONE


def test_a_job_that_swallows_the_stop_does_not_succeed():
    shop = Shop()

    @shop.app.job(queue="pay")
    def careless(ctx: Context) -> None:
        if ctx.attempt == 1:
            raise TimeoutError(ctx.key)
        with suppress(BaseException):
            assert ctx.key

    shop.pay = careless
    with Kit(shop.app) as kit:
        assert shop.pause_after_first_attempt(kit).status().state is State.LATER


@dataclass
class Payment:
    ctx: Context
    number: int


def test_only_the_affected_job_of_a_batch_waits():
    app = App()
    calls = []

    @app.batch(Payment, size=10, wait="50ms", queue="pay")
    def pay(payments: list[Payment]) -> None:
        calls.append([payment.number for payment in payments if payment.ctx.key])
        if len(calls) == 1:
            raise TimeoutError

    with Kit(app) as kit:
        unanswered = pay.enqueue(1)
        while not calls:
            kit.advance(seconds=0.1)
        app.jobs.pause("pay")
        fresh = pay.enqueue(2)
        kit.advance(days=2)
        app.jobs.resume("pay")
        kit.advance(hours=1)
        assert (unanswered.status().state, fresh.status().state) == (State.LATER, State.DONE)
    assert calls == [[1], [2]]


@in_loop
async def test_the_doctor_reports_the_job_immediately():
    shop = Shop(TimeoutError())
    async with AsyncKit(shop.app) as kit:
        await shop.pay.enqueue_async()
        await kit.run()
        await kit.store.pause("pay")
        await kit.advance(days=2)
        await kit.store.resume("pay")
        await kit.run()
        facts = await quick_facts(kit.store, await read_overview(kit.store))
    (finding,) = (finding for finding in findings(facts) if finding.about == "queue pay")
    assert finding.summary.startswith("1 job of pay has waited for a person")


@pytest.mark.parametrize(("status", "is_unknown"), [(404, False), (503, False), (504, True)])
def test_the_status_of_a_response_shows_whether_its_result_is_unknown(status, is_unknown):
    wrapper = ValueError("the payment failed")
    wrapper.__cause__ = HTTPError("http://localhost/", status, "", Message(), None)
    with wrapper.__cause__:
        assert is_unanswered(wrapper) is is_unknown
