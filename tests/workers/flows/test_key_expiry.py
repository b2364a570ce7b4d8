"""A step does not use `flow.key` by itself more than a day after an attempt that may have paid."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from coord.workers import App, AsyncFlow, Flow, Kit, Retry, Snooze, State
from coord.workers.flows.journal import putting
from coord.workers.flows.records import Kind, Record, Status, decode_record, encode_record
from coord.workers.flows.suspensions import build_replay_txns
from coord.workers.jobs.lifecycle.durable import FlowKeys

GOLDEN = Path(__file__).parents[2] / "golden" / "step-key-level-10.json"
EXPIRED = "may have forgotten flow.key"
FILE = SimpleNamespace(key="a.csv")


class Shop:
    """An order whose step sends a request with its key, and then raises the next of `errors`."""

    def __init__(self, *errors, is_async=False, **options):
        self.app = App()
        self.kit = Kit(self.app, check_flows=False, check_failures=False)
        self.errors = list(errors)
        self.requests = 0
        self.starts = 0

        def pay(flow) -> None:
            self.starts += 1
            self.send(flow)
            if self.errors:
                raise self.errors.pop(0)

        def order(flow: Flow) -> None:
            flow.undo(print)
            flow.options(**options).step(pay, flow)

        async def order_async(flow: AsyncFlow) -> None:
            await flow.options(**options).step(pay, flow)

        self.order = self.app.job(queue="pay", result_ttl="30d")(order_async if is_async else order)

    def send(self, flow):
        self.requests += bool(flow.key)

    def start(self):
        self.handle = self.order.enqueue()
        self.kit.run()

    def pause(self, hours):
        self.app.jobs.pause("pay")
        self.kit.advance(hours=hours)
        self.app.jobs.resume("pay")
        self.kit.advance(minutes=5)

    def change_step(self, **fields):
        """Rewrite the stored record of the step."""
        ((name, record),) = self.app.flows.view(self.handle.id).waiting()
        change = putting(name, replace(record, **fields))

        async def write():
            store = await self.app.store()
            key = FlowKeys(store.places, self.handle.id).prefix + change.name.encode()
            await store.client.put(key, change.value)

        self.app.wait(write())

    def reload(self):
        async def wake():
            job_space = (await self.app.store()).job_space
            jobs = [self.handle.id]
            for txn in await build_replay_txns(job_space, "pay", jobs, jobs):
                await job_space.client.txn(txn.compare, txn.ops)

        self.app.wait(wake())
        self.kit.run()

    @property
    def outcome(self):
        suspension = self.app.flows.view(self.handle.id).suspension
        if suspension and suspension.needs_person and EXPIRED in suspension.note:
            return self.requests, "waits for a person"
        return self.requests, self.handle.status().state


@pytest.mark.parametrize("error", [TimeoutError(), ConnectionRefusedError()])
@pytest.mark.parametrize(
    ("hours", "expected"), [(23, (2, State.DONE)), (25, (1, "waits for a person"))]
)
def test_a_pause_of_over_a_day_stops_the_step(error, hours, expected):
    shop = Shop(error)
    with shop.kit:
        shop.start()
        shop.pause(hours)
        assert shop.outcome == expected
        assert shop.starts == shop.requests


@pytest.mark.parametrize("action", ["wake", "replay"])
def test_only_a_person_lets_the_step_continue(action):
    shop = Shop(TimeoutError())
    with shop.kit as kit:
        shop.start()
        shop.app.jobs.pause("pay")
        shop.app.jobs.wake(shop.handle.id)  # too early to know of the expiry
        shop.pause(25)
        shop.reload()
        kit.advance(days=3)
        assert shop.outcome == (1, "waits for a person")
        getattr(shop.app.jobs, action)(shop.handle.id)
        kit.run()
        assert shop.outcome == (2, State.DONE)


def test_a_person_can_say_that_the_step_has_taken_effect():
    shop = Shop(TimeoutError())
    with shop.kit as kit:
        shop.start()
        shop.pause(25)
        shop.app.flows.answer(shop.handle.id, "pay", None)
        kit.run()
        assert shop.outcome == (1, State.DONE)


@pytest.mark.parametrize("options", [{}, {"max_attempts": 3}])
def test_a_step_that_pays_and_then_meets_a_bug_is_repeated_for_one_day(options):
    shop = Shop(*[NameError()] * 100, **options)
    with shop.kit as kit:
        shop.start()
        kit.advance(hours=24, minutes=1)
        requests = shop.requests
        kit.advance(days=5)
        assert shop.outcome == (requests, "waits for a person")


def test_stated_retries_treat_the_key_as_permanent():
    shop = Shop(TimeoutError(), max_attempts=3)
    with shop.kit:
        shop.start()
        shop.pause(25)
        assert shop.outcome == (2, State.DONE)


@pytest.mark.parametrize(
    ("errors", "expected"),
    [([], (2, State.DONE)), ([TimeoutError()], (2, "waits for a person"))],
)
def test_a_snooze_neither_starts_nor_clears_the_day(errors, expected):
    shop = Shop(*errors, Snooze(after="25h"))
    with shop.kit as kit:
        shop.start()
        kit.advance(hours=26)
        assert shop.outcome == expected


@pytest.mark.parametrize(("cause", "expected"), [(None, 2), (TimeoutError(), 1)])
def test_a_step_can_plan_a_retry_for_another_day_unless_it_got_no_answer(cause, expected):
    retry = Retry("insufficient funds", after="1d")
    retry.__context__ = cause
    shop = Shop(retry)
    with shop.kit:
        shop.start()
        shop.pause(hours=25)
    assert shop.requests == expected


def test_a_checkpoint_starts_the_day_again():
    class Exporter(Shop):
        def send(self, flow):
            super().send(flow)
            flow.checkpoint(self.requests)

    shop = Exporter(TimeoutError(), *[Snooze(after="20h")] * 2)
    with shop.kit as kit:
        shop.start()
        kit.advance(days=2)
        assert shop.outcome == (4, State.DONE)


def test_a_running_step_is_recorded_with_the_time_of_its_start():
    class Watched(Shop):
        def send(self, flow):
            self.stored = flow._replay.run.journal.records["0/pay#1"]

    shop = Watched()
    with shop.kit as kit:
        shop.start()
        assert shop.stored.status is Status.RUNNING
        assert shop.stored.key_used_unix_ms == kit.now_unix_ms


class Careless(Shop):
    def send(self, flow):
        try:
            super().send(flow)
        except BaseException:  # noqa: BLE001
            self.errors.clear()


class Keyless(Shop):
    def send(self, flow):
        self.requests += bool(FILE.key)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("kind", "expected"),
    [
        (Shop, (1, "waits for a person")),
        (Careless, (1, "waits for a person")),
        (Keyless, (2, State.DONE)),
    ],
)
def test_after_an_attempt_whose_end_nobody_saw_the_step_stops_at_its_key(kind, expected, is_async):
    shop = kind(TimeoutError(), is_async=is_async)
    with shop.kit as kit:
        shop.start()
        shop.change_step(
            status=Status.CRASHED, has_read_key=None, attempts=0, key_used_unix_ms=kit.now_unix_ms
        )
        shop.pause(25)
        assert shop.outcome == expected
        if kind is not Keyless:
            shop.reload()
        assert shop.starts == 2


@pytest.mark.parametrize(("is_older", "state"), [(False, State.DONE), (True, State.LATER)])
def test_only_an_older_record_guesses_whether_the_key_was_read(is_older, state):
    shop = Keyless(*[ConnectionRefusedError()] * 1000)
    with shop.kit as kit:
        shop.start()
        if is_older:
            shop.change_step(has_read_key=None)
        kit.advance(days=2)
        shop.errors.clear()
        kit.advance(days=2)
        assert shop.outcome[1] is state


def test_the_stored_form_is_stable():
    step = Record(Kind.STEP, Status.WAITING, attempts=1, has_read_key=True, key_used_unix_ms=1000)
    stored = bytes.fromhex(json.loads(GOLDEN.read_text())["step"])
    assert (encode_record(step), decode_record(stored)) == (stored, step)
