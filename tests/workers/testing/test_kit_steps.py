"""`fail_step` makes a step of a plain or async durable function fail."""

import asyncio
from contextlib import contextmanager
from typing import Any

import pytest

from coord.errors import Misuse
from coord.workers import AsyncKit, Hooks, Kit, State, StepFailed, UnnoticedFailure
from tests.workers.flows.both import Shop, do


class Declined(Exception):
    pass


@pytest.fixture(params=["def", "async def"])
def shop(request: pytest.FixtureRequest) -> Shop:
    return Shop(is_async=request.param != "def")


def declare_order(shop: Shop, **options: Any) -> Any:
    def release() -> None:
        shop.note("released")

    async def charge() -> None:
        shop.note("charged")

    async def order(flow: Any) -> None:
        await do(flow.options(key="reserve").step(shop.note, "reserved"))
        flow.undo(release)
        await do(flow.step(charge))

    return shop.durable(order, max_attempts=3, **options)


@pytest.mark.parametrize("check_flows", [True, False])
def test_a_step_fails_a_number_of_times_and_is_retried(shop: Shop, check_flows: bool) -> None:
    with Kit(shop.app, check_flows=check_flows) as kit:
        kit.fail_step("charge", OSError("down"), times=2)
        handle = declare_order(shop).enqueue()
        kit.advance(seconds=1)
        assert shop.effects == ["reserved"]
        kit.advance(seconds=1)
        assert shop.effects == ["reserved", "charged"]
        assert handle.status().state is State.DONE


def test_a_step_that_always_fails_starts_the_undos_which_can_fail_too(shop: Shop) -> None:
    with Kit(shop.app) as kit:
        kit.fail_step("charge", Declined("no funds"))
        kit.fail_step("release", OSError("down"), times=1)
        handle = declare_order(shop, undo_for=[Declined]).enqueue()
        kit.advance(seconds=2)
        assert shop.effects == ["reserved"]
        kit.advance(seconds=1)
        assert shop.effects == ["reserved", "released"]
        assert handle.status().state is State.DEAD


def test_a_handler_catches_the_error_also_in_a_replay(shop: Shop) -> None:
    async def order(flow: Any) -> Any:
        try:
            return await do(flow.options(key="charge", no_retry_for=[Declined]).step(shop.note, 1))
        except Declined as error:
            await do(flow.sleep(seconds=1))
            return isinstance(error, StepFailed), error.args

    with Kit(shop.app) as kit:
        kit.fail_step("charge", Declined("no funds"), times=1)
        handle = shop.durable(order, undo_for=[]).enqueue()
        kit.advance(seconds=1)
        assert handle.result() == [True, ["no funds"]]
        assert shop.effects == []


def test_a_later_call_ends_the_failures(shop: Shop) -> None:
    async def script() -> None:
        async with AsyncKit(shop.app) as kit:
            kit.fail_step("reserve", OSError("down"))
            await declare_order(shop).enqueue_async()
            await kit.advance(seconds=1)
            assert shop.effects == []
            kit.fail_step("reserve", OSError("down"), times=0)
            await kit.advance(seconds=1)
            assert shop.effects == ["reserved", "charged"]

    asyncio.run(script())


def test_the_hooks_of_the_application_see_the_error(shop: Shop) -> None:
    class Observer(Hooks):
        @contextmanager
        def around_step(self, context: Any, step: Any) -> Any:
            try:
                yield
            except OSError as error:
                shop.note((step.label, str(error)))
                raise

    shop.app.add_hooks(Observer())
    with Kit(shop.app) as kit:
        kit.fail_step("reserve", OSError("down"))
        declare_order(shop).enqueue()
        kit.run()
        assert shop.effects == [("reserve", "down")]


@pytest.mark.parametrize("seconds", [0, 10], ids=["awaiting a retry", "dead"])
def test_an_injected_error_is_not_reported_as_unnoticed(shop: Shop, seconds: int) -> None:
    with Kit(shop.app, check_failures=True) as kit:
        kit.fail_step("charge", Declined())
        declare_order(shop).enqueue()
        kit.advance(seconds=seconds)
    assert shop.effects == (["reserved", "released"] if seconds else ["reserved"])


def test_another_error_after_an_injected_one_is_reported(shop: Shop) -> None:
    async def order(flow: Any) -> None:
        await do(flow.step(shop.note, 1))
        raise Declined("by the body")

    def leave_it_unchecked() -> None:
        with Kit(shop.app, check_failures=True) as kit:
            kit.fail_step("note", OSError("down"), times=1)
            shop.durable(order).enqueue()
            kit.advance(seconds=1)

    with pytest.raises(UnnoticedFailure, match="by the body"):
        leave_it_unchecked()


def test_a_misspelt_name_is_logged_once(shop: Shop, caplog: pytest.LogCaptureFixture) -> None:
    with Kit(shop.app) as kit:
        kit.fail_step("chrage", OSError("down"))
        kit.fail_step("reserve", OSError("down"))
        declare_order(shop).enqueue()
        kit.run()
        kit._check()  # as the pytest plugin does before the kit exits
    (warning,) = (message for message in caplog.messages if "fail_step" in message)
    assert warning.startswith("fail_step('chrage') had no effect")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ((print, OSError()), "pass the name"),
        (("charge", OSError), "pass an instance"),
        (("charge", OSError(), -1), "times=-1"),
        (("charge", OSError(), 1.5), "times=1.5"),
    ],
)
def test_invalid_arguments_are_refused(arguments: Any, message: str) -> None:
    with Kit(Shop(is_async=False).app) as kit, pytest.raises(Misuse, match=message):
        kit.fail_step(*arguments)
