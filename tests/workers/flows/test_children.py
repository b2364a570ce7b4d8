"""Children stop and undo before their parent does, except those that report the trouble."""

from typing import Any

import pytest

from coord.workers import App, Cancelled, Done, Encryption, Flow, Kit, NoRetry, State, StepFailed
from tests.workers.flows.both import Shop, do, repeat


def decline() -> None:
    raise NoRetry("declined")


@pytest.mark.parametrize("end", [State.DEAD, State.CANCELLED])
def test_children_of_all_rounds_are_undone_first(shop: Shop, kit: Kit, end: State) -> None:
    @shop.app.job
    def ship(flow: Flow) -> None:
        flow.undo(shop.note, "unpacked")
        try:
            flow.sleep(days=1)
        finally:
            flow.sleep(minutes=1)
        flow.step(shop.note, "shipped")

    async def ship_once(flow: Any, number: int) -> Any:
        if number == 2:
            return Done()
        await shop.enqueue(ship)
        return number + 1

    async def order(flow: Any) -> None:
        flow.undo(shop.note, "refunded")
        await repeat(flow, ship_once, 0)
        await do(flow.wait("paid", hours=1))

    handle = shop.durable(order).enqueue()
    kit.run()
    if end is State.CANCELLED:
        handle.cancel()
    kit.advance(hours=2)
    assert (handle.wait().state, shop.effects) == (end, ["unpacked", "unpacked", "refunded"])


@pytest.mark.parametrize("trouble", ["cancel", "step", "raise"])
def test_a_job_enqueued_by_a_failing_or_cancelled_function_still_runs(
    shop: Shop, kit: Kit, trouble: str
) -> None:
    mail = shop.app.job(name="mail", delay=60)(lambda text: shop.note(text))

    async def order(flow: Any) -> None:
        flow.undo(shop.note, "refunded")
        try:
            await do(flow.step(decline))
        except StepFailed:
            await shop.enqueue(mail, "an invoice instead")
        try:
            if await do(flow.wait("trouble")) == "step":
                await do(flow.step(decline))
        except Cancelled, StepFailed:
            await shop.enqueue(mail, "sorry")
            await do(flow.sleep(1))
            raise
        await shop.enqueue(mail, "sorry")
        raise NoRetry("sold out")

    handle = shop.durable(order).enqueue()
    kit.run()
    handle.cancel() if trouble == "cancel" else handle.signal("trouble", trouble)
    kit.advance(minutes=5)
    assert shop.effects == ["refunded", "sorry"]


def test_encrypted_children_are_distinguished_by_their_arguments() -> None:
    app, names = App(codecs=[Encryption({1: b"k" * 32})]), ["ann", "bob"]
    greet = app.job(name="greet")(lambda name: name)

    @app.job
    def parent(flow: Flow) -> dict[str, str]:
        handles = {name: greet.enqueue(name) for name in names}
        flow.wait("go")
        return {name: each.result() for name, each in handles.items()}

    with Kit(app) as kit:
        handle = parent.enqueue()
        kit.run()
        names.reverse()
        handle.signal("go")
        assert handle.result() == {"ann": "ann", "bob": "bob"}


def test_an_inner_loop_keeps_the_endings_of_outer_children() -> None:
    app = App()
    child = app.job(name="child", result_ttl=1)(lambda: 3)

    @app.job
    def parent(flow: Flow) -> None:
        for _ in flow.loop(range(2)):
            handle = child.enqueue()
            for _ in flow.loop(range(2)):
                child.enqueue()
                flow.sleep(hours=1)
            assert handle.result() == 3

    with Kit(app) as kit:
        handle = parent.enqueue()
        kit.advance(hours=4)
        assert handle.result() is None
