"""When the body gets a step's error before its six hours have passed, and what follows."""

import asyncio
from contextlib import contextmanager, suppress

import pytest

from coord.workers import App, AsyncFlow, Flow, Kit, NoRetry, Retry, State, StepFailed
from coord.workers.flows.records import Kind, Record, Status


class Declined(Exception):
    pass


class Shop:
    """One order, whose carrier raises an error until it is repaired."""

    def __init__(self, body, error=ConnectionRefusedError, *, has_undo=False, **options):
        self.app = App()
        self.ledger = []
        self.error = error
        self.attempts = 0
        self.crashes = 0

        def book(line: str) -> None:
            self.ledger.append(line)

        def ship() -> None:
            self.attempts += 1
            if self.error:
                raise self.error()
            book("shipped")

        def begin(flow):
            if has_undo:
                flow.undo(book, "refunded")
            return body(flow, self)

        def order(flow: Flow) -> None:
            begin(flow)

        async def async_order(flow: AsyncFlow) -> None:
            await begin(flow)

        self.book = book
        self.ship = ship
        is_async = body.__name__.startswith("async_")
        self.order = self.app.job(result_ttl="9d", **options)(async_order if is_async else order)
        self.kit = Kit(self.app, check_flows=False, check_failures=False)

    def __enter__(self):
        self.kit.__enter__()
        self.handle = self.order.enqueue()
        return self

    def __exit__(self, *raised):
        return self.kit.__exit__(*raised)

    def after(self, **duration):
        self.kit.advance(**duration)
        return self.handle.status().state, self.ledger

    def after_outage(self, **duration):
        self.kit.advance(**duration)
        self.error = None
        return self.after(hours=2)


def report(error):
    raise error


def catching(classes):
    def body(flow, shop):
        try:
            flow.step(shop.ship)
        except classes:
            flow.step(shop.book, "fallback")

    return body


def uncaught(flow, shop):
    flow.step(shop.ship)


@pytest.mark.parametrize(
    ("classes", "minutes"),
    [
        (ConnectionRefusedError, 5),
        (ConnectionError, 5),
        ((Exception, ConnectionError), 5),
        (OSError, 360),
        (StepFailed, 360),
        (Exception, 360),
    ],
)
def test_only_a_specific_class_shortens_the_retries(classes, minutes):
    with Shop(catching(classes)) as shop:
        assert shop.after(seconds=minutes * 60 - 1) == (State.LATER, [])
        assert shop.after(seconds=2) == (State.DONE, ["fallback"])


@pytest.mark.parametrize(
    ("options", "seconds"),
    [({}, 21_600), ({"undo_for": [Declined]}, 21_600), ({"no_retry_for": [Declined]}, 0)],
)
def test_an_error_of_the_application_undoes_when_its_retries_have_ended(options, seconds):
    with Shop(uncaught, Declined, has_undo=True, **options) as shop:
        if seconds:
            assert shop.after(seconds=seconds - 1) == (State.LATER, [])
        assert shop.after(seconds=2) == (State.DEAD, ["refunded"])


@contextmanager
def or_fallback(flow, shop):
    try:
        yield
    except ConnectionError:
        flow.step(shop.book, "fallback")


def in_a_manager(flow, shop):
    with or_fallback(flow, shop):
        flow.step(shop.ship)


def in_suppress(flow, shop):
    with suppress(ConnectionError):
        return flow.step(shop.ship)
    return flow.step(shop.book, "fallback")


@pytest.mark.parametrize("body", [in_a_manager, in_suppress])
def test_a_context_manager_gets_the_error_as_early_as_a_clause(body):
    with Shop(body, has_undo=True) as shop:
        assert shop.after(seconds=299) == (State.LATER, [])
        assert shop.after(seconds=2) == (State.DONE, ["fallback"])


def through_a_helper(flow, shop):
    try:
        flow.step(shop.ship)
    except ConnectionError as error:
        report(error)


def as_another_error(flow, shop):
    try:
        flow.step(shop.ship)
    except ConnectionError:
        report(Declined())


def through_a_flag(flow, shop):
    is_shipped = True
    try:
        flow.step(shop.ship)
    except ConnectionError:
        is_shipped = False
    if not is_shipped:
        raise Declined


def into_finally(flow, shop):
    try:
        through_a_helper(flow, shop)
    finally:
        flow.step(shop.book, "released")


def into_a_broad_clause(flow, shop):
    try:
        try:
            flow.step(shop.ship)
        except ConnectionError as error:
            report(error)
    except Exception:  # noqa: BLE001
        flow.step(shop.book, "fallback")


async def async_through_a_helper(flow, shop):
    try:
        async with asyncio.timeout(86_400):
            await flow.step(shop.ship)
    except ConnectionError as error:
        report(error)


async def async_into_gather(flow, shop):
    await asyncio.gather(async_through_a_helper(flow, shop), return_exceptions=True)


async def async_beside_a_cleanup(flow, shop):
    async def hold():
        try:
            await flow.sleep(hours=1)
        finally:
            await flow.step(shop.book, "released")

    async with asyncio.TaskGroup() as group:
        group.create_task(hold())
        group.create_task(async_through_a_helper(flow, shop))


async def async_out_of_a_group(flow, shop):
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(flow.sleep(hours=1))
            group.create_task(flow.step(shop.ship))
    except* ConnectionError as errors:
        report(errors)


@pytest.mark.parametrize("has_undo", [False, True])
@pytest.mark.parametrize(
    ("body", "afterwards"),
    [
        (through_a_helper, []),
        (as_another_error, []),
        (through_a_flag, []),
        (into_finally, ["released"]),
        (into_a_broad_clause, []),
        (async_through_a_helper, []),
        (async_into_gather, []),
        (async_beside_a_cleanup, ["released"]),
        (async_out_of_a_group, []),
    ],
)
def test_the_retries_continue_if_the_error_escapes(body, afterwards, has_undo):
    with Shop(body, has_undo=has_undo) as shop:
        assert shop.after(minutes=20) == (State.LATER, [])
        assert shop.app.flows.view(shop.handle.id).suspension is None
        assert "ConnectionRefusedError" in shop.handle.status().job.failed_step.cause
        assert shop.after_outage(minutes=1) == (State.DONE, ["shipped", *afterwards])


def test_an_error_that_always_escapes_gets_six_hours_and_the_usual_attempts():
    with Shop(uncaught) as plain:
        plain.after(hours=7)
    with Shop(through_a_helper) as shop:
        assert shop.after(minutes=359) == (State.LATER, [])
        assert shop.after(minutes=2) == (State.DEAD, [])
        assert shop.attempts <= plain.attempts + 1


@pytest.mark.parametrize(("is_raised", "ledger"), [(True, ["shipped"]), (False, ["fallback"])])
def test_a_run_that_ends_with_the_error_in_its_hands_decides_nothing(is_raised, ledger):
    def body(flow, shop):
        try:
            flow.step(shop.ship)
        except ConnectionError as error:
            if not shop.crashes:
                shop.crashes += 1
                report(SystemExit())
            if is_raised:
                report(error)
            flow.step(shop.book, "fallback")

    with Shop(body) as shop:
        shop.after(minutes=5)
        assert shop.app.flows.view(shop.handle.id).records["0/ship#1"].status is Status.FAILED
        assert shop.after_outage(minutes=15) == (State.DONE, ledger)


def raises_after_a_step(flow, shop):
    try:
        flow.step(shop.ship)
    except ConnectionError as error:
        flow.step(shop.book, "fallback")
        report(error)


async def async_raises_after_a_step_in_a_task(flow, shop):
    try:
        await flow.step(shop.ship)
    except ConnectionError as error:
        await asyncio.gather(flow.step(shop.book, "fallback"))
        report(error)


def gives_up(flow, shop):
    try:
        flow.step(shop.ship)
    except ConnectionError:
        report(NoRetry())


@pytest.mark.parametrize(
    ("body", "state", "ledger"),
    [
        (raises_after_a_step, State.LATER, ["fallback"]),
        (async_raises_after_a_step_in_a_task, State.LATER, ["fallback"]),
        (gives_up, State.DEAD, []),
    ],
)
def test_the_step_stays_failed_once_the_function_has_acted_on_its_error(body, state, ledger):
    with Shop(body) as shop:
        assert shop.after_outage(minutes=6) == (state, ledger)


def test_a_person_can_retry_an_outage_that_a_handler_has_passed_on():
    with Shop(raises_after_a_step) as shop:
        shop.after_outage(minutes=6)
        assert "coord job retry" in shop.app.flows.view(shop.handle.id).suspension.note
        shop.app.jobs.replay(shop.handle.id)
        assert shop.after(seconds=1) == (State.DONE, ["fallback", "shipped"])


def cleans_up_before_the_clause(flow, shop):
    try:
        try:
            flow.step(shop.ship)
        finally:
            flow.step(shop.book, "released")
    except ConnectionError:
        flow.step(shop.book, "fallback")


async def async_catches_in_a_group(flow, shop):
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(flow.step(shop.ship))
    except* ConnectionError:
        await flow.step(shop.book, "released")
        await flow.step(shop.book, "fallback")


@pytest.mark.parametrize("body", [cleans_up_before_the_clause, async_catches_in_a_group])
def test_the_error_may_pass_other_code_on_its_way_to_the_clause(body):
    with Shop(body, has_undo=True) as shop:
        assert shop.after(minutes=6) == (State.DONE, ["released", "fallback"])


def test_the_step_of_another_task_finishes_when_an_error_escapes():
    has_escaped = asyncio.Event()

    async def async_body(flow, shop):
        async def wire():
            shop.book("began")
            await has_escaped.wait()
            for _ in range(100):  # longer than the run takes to end
                await asyncio.sleep(0)
            shop.book("ended")

        async def pay():
            await flow.sleep(minutes=5)
            await flow.options(max_attempts=1).step(wire)

        async def ship():
            try:
                await flow.step(shop.ship)
            except ConnectionError as error:
                has_escaped.set()
                report(error)

        await asyncio.gather(pay(), ship())

    with Shop(async_body) as shop:
        assert shop.after_outage(minutes=6) == (State.DONE, ["began", "ended", "shipped"])


def test_the_failures_of_earlier_releases_are_final():
    of_0_4 = Record(Kind.STEP, Status.FAILED, due_unix_ms=9)
    of_0_13 = Record(Kind.STEP, Status.FAILED, failing_since_unix_ms=1, retry_until_unix_ms=9)
    assert not of_0_4.has_failed_early
    assert not of_0_13.has_failed_early


# --- total_limit ---


def notes_and_raises(flow, shop):
    try:
        flow.step(shop.ship)
    except Exception:
        flow.step(shop.book, "fallback")
        raise


async def async_gathers(flow, shop):
    await asyncio.gather(flow.step(shop.ship), return_exceptions=True)
    await flow.step(shop.book, "fallback")


@pytest.mark.parametrize(
    ("body", "error", "state", "line"),
    [
        (catching(Exception), ConnectionError, State.DONE, "fallback"),
        (async_gathers, ConnectionError, State.DONE, "fallback"),
        (notes_and_raises, ConnectionError, State.DEAD, "fallback"),
        (into_finally, TimeoutError, State.DEAD, "released"),
        (uncaught, Declined, State.DEAD, "refunded"),
    ],
)
def test_a_fallback_or_undo_runs_before_the_total_limit(body, error, state, line):
    with Shop(body, error, has_undo=line == "refunded", total_limit="100m") as shop:
        assert shop.after(minutes=89) == (State.LATER, [])
        assert shop.after(minutes=2) == (state, [line])


@pytest.mark.parametrize("has_undo", [False, True])
def test_a_function_without_a_fallback_uses_all_of_its_total_limit(has_undo):
    def wait():
        return Retry(after=1.7)  # so that the sixth attempt is in the last tenth

    with Shop(uncaught, wait, has_undo=has_undo, total_limit="9s") as shop:
        assert shop.after_outage(seconds=8) == (State.DONE, ["shipped"])


def test_a_step_that_begins_late_gets_nine_tenths_of_the_rest():
    def body(flow, shop):
        flow.sleep(minutes=950)
        catching(Exception)(flow, shop)

    with Shop(body, total_limit="1000m") as shop:
        assert shop.after(minutes=994) == (State.LATER, [])
        assert shop.after(minutes=2) == (State.DONE, ["fallback"])


def test_a_requested_wait_beyond_the_total_limit_starts_the_fallback():
    with Shop(catching(Exception), lambda: Retry(after="2h"), total_limit="1h") as shop:
        assert (shop.after(minutes=1), shop.attempts) == ((State.DONE, ["fallback"]), 1)


def test_stated_retries_are_not_shortened():
    with Shop(catching(Exception), retry_for="1d", total_limit="100m") as shop:
        assert shop.after(hours=3) == (State.DEAD, [])
