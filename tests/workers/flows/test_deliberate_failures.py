"""Without options, only a deliberate failure undoes the work of a durable function."""

import asyncio
import json

import pytest

from coord.workers import App, AsyncFlow, Flow, Kit, NoRetry, State, StepFailed


class OutOfStock(Exception):
    pass


def refuse_connection():
    raise ConnectionRefusedError("the carrier is down")


def time_out():
    raise TimeoutError("the carrier does not answer")


def read_bad_setting():
    json.loads("")


def wrap_outage():
    raise OutOfStock from ConnectionRefusedError()


class CarrierDown(ConnectionError):
    pass


def raise_own_connection_error():
    raise CarrierDown


def wrap_outage_without_from():
    try:
        refuse_connection()
    except OSError:
        raise OutOfStock  # noqa: B904


def run_out_of_stock():
    raise OutOfStock


def give_up():
    raise NoRetry("the address does not exist") from ConnectionRefusedError()


def catch_and_reraise(flow, step):
    try:
        flow.step(step)
    except StepFailed:
        flow.log.warning("the step has failed")
        raise


class Shop:
    """Charges an order, and ships it in the way that `where` names. `problem` is called first."""

    def __init__(self, problem, where="step", *, has_undo=True):
        self.app = app = App()
        self.problem = problem
        self.ledger = []

        def book(line: str) -> None:
            self.ledger.append(line)

        def ship() -> None:
            self.problem()

        child = app.job(ship)

        @app.job
        def fulfil(flow: Flow) -> None:
            flow.step(book, "charged")
            if has_undo:
                flow.undo(book, "refunded")
            if where == "step":
                flow.step(ship)
            elif where == "body":
                ship()
            elif where == "child":
                child.enqueue().result()
            elif where == "wait":
                flow.wait("collected", timeout="1m")
            else:
                catch_and_reraise(flow, ship)
            flow.step(book, "shipped")

        self.fulfil = fulfil


@pytest.mark.parametrize("where", ["step", "body"])
@pytest.mark.parametrize(
    "problem",
    [
        *(refuse_connection, time_out, read_bad_setting),
        *(wrap_outage, wrap_outage_without_from, raise_own_connection_error),
    ],
)
def test_an_outage_suspends_the_function_until_it_is_over(problem, where):
    shop = Shop(problem, where)
    with Kit(shop.app, check_flows=False) as kit:
        handle = shop.fulfil.enqueue()
        kit.advance(hours=8)
        assert shop.ledger == ["charged"]
        shop.problem = lambda: None
        kit.advance(days=1)
        assert handle.status().state is State.DONE
    assert shop.ledger == ["charged", "shipped"]


@pytest.mark.parametrize(
    ("caught", "outcome"),
    [
        (Exception, "shipped"),
        (StepFailed, "shipped"),
        (None, "shipped"),
        (OSError, "shipped"),
        (ConnectionError, "cancelled"),
    ],
)
def test_only_a_clause_that_names_an_outage_shortens_the_retries(caught, outcome):
    app = App()
    ledger = []
    outage = [True]

    async def book(line: str) -> None:
        if outage and line == "shipped":
            refuse_connection()
        ledger.append(line)

    @app.job
    async def fulfil(flow: AsyncFlow) -> None:
        if caught is None:
            await asyncio.gather(flow.step(book, "shipped"), return_exceptions=True)
            return
        try:
            await flow.step(book, "shipped")
        except caught:
            await flow.step(book, "cancelled")

    with Kit(app, check_flows=False) as kit:
        fulfil.enqueue()
        kit.advance(minutes=30)
        outage.clear()
        kit.advance(hours=1)
    assert ledger == [outcome]


@pytest.mark.parametrize("where", ["child", "reraised"])
@pytest.mark.parametrize("problem", [refuse_connection, wrap_outage])
def test_a_recorded_outage_undoes_nothing(problem, where):
    shop = Shop(problem, where)
    with Kit(shop.app, check_flows=False) as kit:
        handle = shop.fulfil.enqueue()
        kit.advance(hours=8)
        assert handle.status().state is State.LATER
    assert shop.ledger == ["charged"]


@pytest.mark.parametrize(
    ("problem", "where", "minutes"),
    [
        *((run_out_of_stock, where, 361) for where in ("step", "reraised")),
        (run_out_of_stock, "body", 6),
        *((give_up, where, 6) for where in ("step", "body", "child")),
        (None, "wait", 6),
    ],
)
def test_a_deliberate_failure_undoes_the_work_when_its_retries_end(problem, where, minutes):
    shop = Shop(problem, where)
    with Kit(shop.app, check_flows=False) as kit:
        handle = shop.fulfil.enqueue()
        kit.advance(minutes=minutes)
        assert handle.status().state is State.DEAD
    assert shop.ledger == ["charged", "refunded"]


def test_a_function_without_undos_is_dead_after_six_hours_of_outage():
    shop = Shop(refuse_connection, has_undo=False)
    with Kit(shop.app, check_flows=False) as kit:
        handle = shop.fulfil.enqueue()
        kit.advance(hours=5, minutes=59)
        assert handle.status().state is State.LATER
        kit.advance(hours=2)
        assert handle.status().state is State.DEAD


@pytest.mark.parametrize("is_undo", [False, True])
def test_an_own_error_that_nothing_acts_on_is_retried_like_that_of_a_job(is_undo):
    app = App()
    transfers = []
    outage = [True]

    def transfer() -> None:
        if outage:
            raise OutOfStock
        transfers.append("sent")

    @app.job
    def pay(flow: Flow) -> None:
        if is_undo:
            flow.undo(transfer)
            raise NoRetry("declined")
        flow.step(transfer)

    with Kit(app, check_flows=False) as kit:
        handle = pay.enqueue()
        kit.advance(hours=1)
        outage.clear()
        kit.advance(hours=2)
        assert handle.status().state is (State.DEAD if is_undo else State.DONE)
    assert transfers == ["sent"]


def test_a_function_can_give_up_deliberately_after_it_has_caught_an_outage():
    app = App()
    ledger = []

    def refund() -> None:
        ledger.append("refunded")

    @app.job(max_attempts=2)
    def fulfil(flow: Flow) -> None:
        flow.undo(refund)
        try:
            flow.step(refuse_connection)
        except ConnectionError:
            raise OutOfStock  # noqa: B904

    with Kit(app) as kit:
        handle = fulfil.enqueue()
        kit.advance(minutes=2)
        assert handle.status().state is State.DEAD
    assert ledger == ["refunded"]


@pytest.mark.parametrize(("error", "ledger"), [(ConnectionError, []), (NoRetry, ["refunded"])])
def test_a_durable_child_passes_on_whether_the_failure_of_its_step_was_deliberate(error, ledger):
    app = App()
    booked = []

    def book(line: str) -> None:
        booked.append(line)

    def ship() -> None:
        raise error

    @app.job(max_attempts=2)
    def deliver(flow: Flow) -> None:
        flow.step(ship)

    @app.job
    def fulfil(flow: Flow) -> None:
        flow.undo(book, "refunded")
        deliver.enqueue().result()

    with Kit(app, check_flows=False, check_failures=False) as kit:
        fulfil.enqueue()
        kit.advance(seconds=10)
    assert booked == ledger
