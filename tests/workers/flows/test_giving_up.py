"""A person can end a suspended function, which repeats no step and runs no undo."""

import pytest

from coord.workers import App, Flow, Kit, Order, State
from coord.workers.doctor.flow_findings import find_flow_findings
from coord.workers.jobs.operations import last_attempts


class Shop:
    """Its first order is charged, and then suspended by the error of its shipment."""

    def __init__(self, error=NameError, step_options=None, **options):
        self.app = app = App()
        self.kit = Kit(app, check_flows=False, check_failures=False)
        self.error = error
        self.ledger = []
        self.attempts = 0

        def book(line: str) -> None:
            self.ledger.append(line)

        def ship(number: int) -> None:
            self.attempts += number == 1
            if number == 1 and self.error:
                raise self.error
            book(f"shipped {number}")

        @app.job(result_ttl="9d", **options)
        def fulfil(flow: Flow, number: int) -> None:
            flow.undo(book, f"refunded {number}")
            flow.options(**step_options or {"max_attempts": 2}).step(ship, number)

        self.book = book
        self.fulfil = fulfil

    def give_up(self):
        """End the only suspended function, and return its ID."""
        self.kit.advance(minutes=1)
        (finding,) = self.findings()
        command, _, job_id = finding.remedy[-1].rpartition(" ")
        assert command == "to give up: coord job end-retries"
        attempts = self.attempts
        self.app.jobs.end_retries(job_id)
        self.kit.advance(seconds=1)
        assert (self.app.jobs.find(job_id).state, self.attempts) == (State.DEAD, attempts)
        return job_id

    def findings(self):
        async def find():
            return await find_flow_findings(await self.app.store())

        return self.app.wait(find())


@pytest.mark.parametrize(
    ("error", "step_options"),
    [(NameError, None), (TimeoutError, None), (TimeoutError, {"max_attempts": 1})],
)
def test_its_order_key_continues(error, step_options):
    shop = Shop(error, step_options, order=Order("ann", on_dead="skip"))
    with shop.kit:
        shop.fulfil.enqueue(1)
        shop.fulfil.enqueue(2)
        job_id = shop.give_up()
        assert shop.ledger == ["shipped 2"]
        assert error.__name__ in shop.app.jobs.find(job_id).ending.cause


def test_its_fan_out_continues():
    shop = Shop()

    @shop.app.job
    def batch(flow: Flow) -> None:
        list(flow.fan_out([shop.fulfil.call(1), shop.fulfil.call(2)], concurrency=1))

    with shop.kit:
        handle = batch.enqueue()
        shop.give_up()
        assert (handle.status().state, shop.ledger) == (State.DONE, ["shipped 2"])


def test_its_parent_undoes_nothing():
    shop = Shop()

    @shop.app.job
    def parent(flow: Flow) -> None:
        flow.undo(shop.book, "parent undone")
        shop.fulfil.enqueue(1).result()

    with shop.kit:
        handle = parent.enqueue()
        shop.give_up()
        assert shop.app.flows.view(handle.id).suspension
        assert shop.ledger == []


@pytest.mark.parametrize(("undo", "line"), [(False, "shipped 1"), (True, "refunded 1")])
def test_it_can_be_continued_or_undone_later(undo, line):
    shop = Shop()
    with shop.kit as kit:
        shop.fulfil.enqueue(1)
        job_id = shop.give_up()
        assert "has not run 1 of its undos" in shop.findings()[0].summary
        shop.error = None
        shop.app.jobs.replay(job_id, undo=undo)
        kit.advance(seconds=1)
        assert shop.ledger == [line]


def test_a_step_in_doubt_still_needs_a_decision_after_a_retry():
    shop = Shop(TimeoutError, {"max_attempts": 1})
    with shop.kit as kit:
        shop.fulfil.enqueue(1)
        job_id = shop.give_up()
        shop.app.jobs.replay(job_id)
        kit.advance(seconds=1)
        assert (shop.app.flows.view(job_id).choices, shop.attempts) == (["again"], 1)


@pytest.mark.parametrize(("age_ms", "state"), [(0, State.DEAD), (3_600_000, State.LATER)])
def test_a_request_for_a_running_function_spares_a_later_suspension(age_ms, state):
    shop = Shop()

    async def request(job_id):
        store = await shop.app.store()
        status = await store.find(job_id)
        assert await last_attempts.can_end_retries(store.job_space, status)
        key = store.places.end_retries_request(job_id)
        await store.client.put(key, str(shop.kit.now_unix_ms - age_ms))

    with shop.kit as kit:
        handle = shop.fulfil.enqueue(1)
        kit.advance(minutes=1)
        shop.app.wait(request(handle.id))
        kit.advance(seconds=1)
        assert handle.status().state is state


def test_the_undos_that_a_total_limit_has_skipped_are_reported():
    shop = Shop(total_limit="1h")
    with shop.kit as kit:
        handle = shop.fulfil.enqueue(1)
        kit.advance(hours=2)
        (finding,) = shop.findings()
        assert finding.summary == "fulfil is dead, and has not run 1 of its undos"
        assert f"coord job retry --undo {handle.id}" in finding.detail
        assert shop.ledger == []
