"""How long a failing step is retried, what follows, and when a suspended step is repeated."""

import asyncio
from urllib.error import URLError

import pytest

from coord.workers import App, AsyncFlow, Flow, Kit, State
from coord.workers.doctor.flow_findings import find_flow_findings
from coord.workers.flows.suspensions import build_replay_txns
from coord.workers.formatting.flow_text import waits


class Declined(Exception):
    pass


def caused_by(cause):
    error = Declined()
    error.__cause__ = cause
    return error


def uncaught(flow, ship, book):
    flow.step(ship, flow)


def falls_back(flow, ship, book):
    try:
        flow.step(ship, flow)
    except Exception:  # noqa: BLE001
        flow.step(book, "fallback")


def reraises(flow, ship, book):
    try:
        flow.step(ship, flow)
    except Exception:
        flow.log.warning("not shipped")
        raise


def translates(flow, ship, book):
    try:
        flow.step(ship, flow)
    except OSError as error:
        raise Declined from error


def raises_later(flow, ship, book):
    errors = []
    try:
        flow.step(ship, flow)
    except Exception as error:  # noqa: BLE001
        errors.append(error)
    if errors:
        raise errors[0]


def raises_after_a_step(flow, ship, book):
    errors = []
    try:
        flow.step(ship, flow)
    except Exception as error:  # noqa: BLE001
        errors.append(error)
    flow.step(book, "apologized")
    if errors:
        raise errors[0]


def translates_single_attempt(flow, ship, book):
    try:
        flow.options(max_attempts=1).step(ship, flow)
    except OSError as error:
        raise Declined from error


def single_attempt(flow, ship, book):
    try:
        flow.options(max_attempts=1).step(ship, flow)
    except Exception:  # noqa: BLE001
        flow.step(book, "fallback")


class Order:
    def __init__(self, body, make_error, *, reads_key=True):
        self.app = App()
        self.ledger = []
        self.attempts = 0

        def book(line: str) -> None:
            self.ledger.append(line)

        def ship(flow: Flow) -> None:
            assert not reads_key or flow.key
            self.attempts += 1
            if error := make_error():
                raise error

        @self.app.job
        def fulfil(flow: Flow) -> None:
            flow.undo(book, "refunded")
            body(flow, ship, book)

        self.fulfil = fulfil
        self.kit = Kit(self.app, check_flows=False, check_failures=False)


@pytest.mark.parametrize(
    ("body", "make_error", "minutes", "ledger"),
    [
        (uncaught, Declined, 360, ["refunded"]),
        (uncaught, lambda: caused_by(KeyError("sofa")), 360, ["refunded"]),
        (uncaught, lambda: caused_by(URLError("503")), 360, []),
        (uncaught, lambda: caused_by(TimeoutError()), 360, []),
        (falls_back, FileNotFoundError, 360, ["fallback"]),
        (falls_back, ConnectionError, 360, ["fallback"]),
        (falls_back, NameError, 0, []),
        (reraises, ConnectionError, 360, []),
        (translates, lambda: URLError("422"), 360, ["refunded"]),
        (translates, ConnectionError, 360, []),
        (single_attempt, TimeoutError, 0, []),
    ],
)
def test_what_follows_the_last_attempt_of_a_step(body, make_error, minutes, ledger):
    order = Order(body, make_error)
    with order.kit as kit:
        handle = order.fulfil.enqueue()
        if minutes:
            kit.advance(seconds=minutes * 60 - 1)
            assert (order.ledger, order.app.flows.view(handle.id).suspension) == ([], None)
        kit.advance(seconds=60 if minutes < 60 else 3600)
        assert order.ledger == ledger
        assert (handle.status().ending is None) == (not ledger)


def replay(order, job_id, *, is_reload):
    async def send():
        job_space = (await order.app.store()).job_space
        repeated = [job_id] if is_reload else []
        for txn in await build_replay_txns(job_space, job_id.queue, [job_id], repeated):
            await job_space.client.txn(txn.compare, txn.ops)

    order.app.wait(send())
    order.kit.run()


def describe(order, job_id):
    async def find():
        return await find_flow_findings(await order.app.store())

    (finding,) = order.app.wait(find())
    return finding.detail, list(waits(order.app.flows.view(job_id)))[1]


@pytest.mark.parametrize("body", [uncaught, raises_later])
def test_after_the_first_day_only_a_person_or_a_reload_repeats_a_step(body):
    order = Order(body, lambda: URLError("503"), reads_key=False)
    with order.kit as kit:
        job_id = order.fulfil.enqueue().id
        kit.advance(hours=8)
        assert all("next attempt" in text for text in describe(order, job_id))
        retries = order.attempts
        kit.advance(hours=16)
        repeats = order.attempts
        assert repeats > retries
        assert all("for a person" in text for text in describe(order, job_id))
        kit.advance(days=30)
        replay(order, job_id, is_reload=False)  # as after the restart of a worker
        assert order.attempts == repeats
        replay(order, job_id, is_reload=True)
        assert order.attempts == repeats + 1
        order.app.jobs.wake(job_id)
        kit.advance(days=30)
        replay(order, job_id, is_reload=False)
        assert (order.attempts, order.ledger) == (repeats + 2, [])
        order.app.jobs.cancel(job_id)
        kit.run()
        assert (order.attempts, order.ledger) == (repeats + 2, ["refunded"])


def test_a_bug_is_tried_daily():
    order = Order(uncaught, NameError, reads_key=False)
    with order.kit as kit:
        order.fulfil.enqueue()
        kit.advance(days=3)
        attempts = order.attempts
        kit.advance(days=2)
        assert order.attempts == attempts + 2


@pytest.mark.parametrize(
    ("body", "outage_minutes", "state"),
    [
        (raises_later, 480, State.DONE),
        (translates, 480, State.DONE),
        (raises_after_a_step, 480, State.LATER),
        (translates_single_attempt, 20, State.LATER),
    ],
)
def test_a_step_is_repeated_after_an_outage_if_its_handler_has_only_passed_the_error_on(
    body, outage_minutes, state
):
    errors = [ConnectionError()]
    order = Order(body, lambda: errors[0])
    with order.kit as kit:
        handle = order.fulfil.enqueue()
        kit.advance(minutes=outage_minutes)
        errors[0] = None
        attempts = order.attempts
        kit.advance(hours=8)
        assert handle.status().state is state
        assert order.attempts == attempts + (state is State.DONE)
        assert "refunded" not in order.ledger


async def in_task_group(flow, ship):
    async with asyncio.TaskGroup() as group:
        group.create_task(flow.step(ship))
        group.create_task(flow.sleep(600))


async def in_gather(flow, ship):
    await asyncio.gather(flow.step(ship))


@pytest.mark.parametrize("start", [in_task_group, in_gather])
@pytest.mark.parametrize(
    ("error", "has_fallback", "minutes", "expected"),
    [
        (FileNotFoundError, True, 361, ["fallback"]),
        (FileNotFoundError, False, 361, ["shipped"]),
        (ConnectionError, True, 20, ["shipped"]),
        (NameError, True, 20, ["shipped"]),
    ],
)
def test_a_broad_clause_catches_the_failed_step_of_another_task(
    start, error, has_fallback, minutes, expected
):
    app = App()
    ledger = []
    is_broken = True

    def book(line: str) -> None:
        ledger.append(line)

    def ship() -> None:
        if is_broken:
            raise error
        book("shipped")

    @app.job
    async def fulfil(flow: AsyncFlow) -> None:
        flow.undo(book, "refunded")
        try:
            await start(flow, ship)
        except Exception as caught:  # noqa: BLE001
            failure = caught
        else:
            return
        if not has_fallback:
            raise failure
        await flow.step(book, "fallback")

    with Kit(app, check_flows=False, check_failures=False) as kit:
        handle = fulfil.enqueue()
        kit.advance(minutes=minutes)
        is_broken = False
        kit.advance(hours=1)
        assert (handle.status().state, ledger) == (State.DONE, expected)
