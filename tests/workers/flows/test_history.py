"""The history of a function is kept with its result, and it can run again from a step."""

from datetime import timedelta
from typing import Any

import pytest

from coord.workers import App, DuplicateJob, Encryption, Flow, JournalNotEditable, Kit, Unique
from tests.workers.flows.both import Shop, do
from tests.workers.flows.test_steps import keys


def ordering(shop: Shop, **options: Any) -> Any:
    def charge(cents: int) -> str:
        shop.note("charge")
        return "pay_8431"

    def ship(payment: str) -> int:
        shop.note("ship")
        return len(shop.effects)

    async def order(flow: Any) -> Any:
        payment = await do(flow.step(charge, 500))
        flow.set_state("stage", "paid")
        await do(flow.sleep(60))
        parcel = await do(flow.options(lazy=True).step(ship, payment))
        flow.set_state("stage", "shipped")
        return parcel

    return shop.durable(order, **options)


def test_all_calls_are_kept_until_the_result_expires(shop: Shop, kit: Kit) -> None:
    handle = ordering(shop).enqueue()
    kit.advance(hours=24)
    history = shop.app.flows.history(handle.id)
    assert [(each.name, each.arguments, each.result) for each in history] == [
        ("charge#1", {"cents": 500}, "pay_8431"),
        ("@state.stage#1", None, "paid"),
        ("@sleep#1", None, None),
        ("ship#1", {"payment": "pay_8431"}, 2),
        ("@state.stage#2", None, "shipped"),
    ]
    assert history[2].duration == timedelta(minutes=1)
    waiting = shop.app.job_type("order").enqueue()
    kit.run()
    assert list(shop.app.flows.ids(1)) == [waiting.id]
    assert keys(kit) == []


def test_nothing_is_kept_without_a_result(shop: Shop, kit: Kit) -> None:
    ordering(shop, result_ttl=0).enqueue()
    kit.advance(minutes=1)
    assert shop.effects == ["charge", "ship"]
    assert not kit.client.get("coord/flow/", prefix=True).kvs


def test_a_finished_function_runs_again_from_a_step(shop: Shop, kit: Kit) -> None:
    job = ordering(shop, unique=Unique())
    handle = job.enqueue()
    kit.advance(hours=23)
    shop.app.jobs.pause("default")
    assert shop.app.flows.redo(handle.id, "ship") == 2
    kit.advance(days=3)  # beyond the life of its first ending
    assert handle.get_state("stage") == "paid"
    with pytest.raises(DuplicateJob):
        job.enqueue()
    shop.app.jobs.resume("default")
    assert (handle.result(), shop.effects) == (3, ["charge", "ship", "ship"])
    other = job.enqueue()
    with pytest.raises(JournalNotEditable, match=f"taken by job {other.id}"):
        shop.app.flows.redo(handle.id, "ship")
    assert (handle.get_state("stage"), keys(kit)) == ("shipped", [])


def test_codecs_cover_signals_state_streams_and_answers() -> None:
    app = App(codecs=[Encryption({1: b"k" * 32})])

    @app.job(unique=Unique())
    def kyc(flow: Flow, name: str) -> list[str]:
        said = [flow.wait("passport", str) for _ in range(4)]
        flow.set_state("last", said[-1])
        flow.step(flow.emit, said[0])
        return said

    with Kit(app) as kit:
        handle = app.signal_or_start(kyc.call("SECRET"), "passport", "SECRET 0")
        handle.signal("passport", "SECRET 1")
        app.jobs.signal(handle.id, "passport", "SECRET 2")
        kit.run()
        app.flows.answer(handle.id, "passport", "SECRET 3")
        assert handle.result() == [f"SECRET {number}" for number in range(4)]
        assert handle.get_state("last") == "SECRET 3"
        assert [item.value for item in handle.stream()] == ["SECRET 0"]
        assert app.flows.history(handle.id)[0].result == "SECRET 0"
        assert kyc.find(name="SECRET") is not None
        assert not [kv for kv in kit.client.get("coord/", prefix=True).kvs if b"SECRET" in kv.value]
