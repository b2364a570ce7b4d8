"""A function that returns or publishes a refused object succeeds. Its reader gets the error."""

import itertools
from dataclasses import dataclass
from datetime import date
from typing import Any

import pytest

from coord.workers import (
    App,
    Context,
    Encryption,
    Flow,
    Kit,
    NotKept,
    PipelineBuilder,
    State,
    UnnoticedFailure,
    all_done,
)
from tests.workers.values.sending import annotated

NUMBERS = itertools.count()
REFUSAL = r"Receipt\._number is private.*ordinary field.*cached_property"
with_and_without_codecs = pytest.mark.parametrize(
    "codecs", [(), (Encryption({1: b"k" * 32}),)], ids=["plain", "sealed"]
)


@dataclass
class Receipt:
    cents: int = 0

    def __post_init__(self):
        self._number = next(NUMBERS)


@with_and_without_codecs
@pytest.mark.parametrize("is_async", [False, True])
def test_the_job_succeeds_once_and_its_spawned_job_runs(codecs, is_async, caplog):
    app = App(codecs=codecs)
    effects = []

    @app.job
    def mail() -> None:
        effects.append("mail")

    def charge(ctx: Context) -> Receipt:
        effects.append("charge")
        ctx.spawn(mail.call())
        return Receipt(5)

    async def charge_async(ctx: Context) -> Receipt:
        return charge(ctx)

    job = app.job(charge_async if is_async else charge)
    with Kit(app, check_failures=False) as kit:
        handle = job.enqueue()
        kit.advance(hours=7)
        assert (handle.status().state, effects) == (State.DONE, ["charge", "mail"])
        assert "Receipt._number" in caplog.text
        for reader in (handle, app.handle(handle.id)):
            with pytest.raises(NotKept, match=f"has succeeded.*{REFUSAL}"):
                reader.result()


@with_and_without_codecs
def test_the_kit_reports_a_refused_result_that_nobody_reads(codecs):
    app = App(codecs=codecs)
    charge = app.job(name="charge")(annotated(lambda: Receipt(5), **{"return": Receipt}))
    with pytest.raises(UnnoticedFailure, match=REFUSAL), Kit(app, check_failures=True):
        assert charge.enqueue().wait().state is State.DONE


def test_an_earlier_release_cannot_build_an_object_from_the_stored_result():
    app = App()
    charge = app.job(name="charge")(annotated(lambda: Receipt(5), **{"return": Receipt}))
    echo = app.job(name="echo")(annotated(lambda text: text, **{"return": Receipt | str}))
    with Kit(app, check_failures=False):
        stored = dict(charge.enqueue().wait())["result"]
        assert "its result is not kept: Receipt._number" in stored
        assert echo.enqueue(stored).result() == stored  # a user's text is no refusal


@pytest.mark.parametrize("options", [{}, {"undo_for": (Exception,)}])
@pytest.mark.parametrize(("method", "state"), [("result", State.LATER), ("wait", State.DONE)])
def test_a_parent_is_suspended_only_if_it_reads_the_result_and_undoes_nothing(
    options, method, state
):
    app = App()
    effects = []

    @app.job
    def charge() -> Receipt:
        effects.append("charge")
        return Receipt(5)

    def release() -> None:
        effects.append("release")

    @app.job(**options)
    def order(flow: Flow) -> None:
        flow.undo(release)
        getattr(charge.enqueue(), method)()

    with Kit(app, check_flows=False, check_failures=False) as kit:
        handle = order.enqueue()
        kit.advance(hours=7)
        assert (handle.status().state, effects) == (state, ["charge"])


@pytest.mark.parametrize("way", ["result", "results", "each"])
@pytest.mark.parametrize("hint", [Receipt, Any])
def test_a_stage_that_takes_the_result_fails_with_the_refusal(way, hint):
    app = App()
    received = []

    @app.job
    def charge() -> Receipt | list[Receipt]:
        return [Receipt(5)] if way == "each" else Receipt(5)

    hint = list[hint] if way == "results" else hint
    book = app.job(name="book")(annotated(lambda given: received.append(given), given=hint))
    builder = PipelineBuilder("line")
    builder.stage(book)(getattr(builder.stage(charge)(), way)())
    with Kit(app, check_failures=False) as kit:
        pipeline = app.pipelines.start(builder.build())
        kit.run()
        (dead,) = kit.jobs(state=State.DEAD)
        assert (dead.name, received) == ("book", [])
        with pytest.raises(NotKept, match=REFUSAL) as caught:
            list(app.pipelines.results(pipeline, "charge"))
        assert str(caught.value) in app.handle(dead.id).wait().cause


def test_a_changed_item_gets_the_error_only_when_it_reads_its_previous_result():
    app = App()
    amounts = []
    previous = []

    @app.job(queue="statements", partition="{day}/bank", latest_wins=True)
    def upload(day: date, cents: int) -> None:
        amounts.append(cents)

    @app.job
    def owed() -> int:
        return amounts[-1]

    @app.job
    def pay(ctx: Context, cents: int) -> Receipt:
        assert ctx.key
        previous.append(ctx.previous)
        return Receipt(cents)

    night = PipelineBuilder("payouts")
    night.stage(pay, item_key="only")(night.stage(owed, gate=all_done("statements", 1))().result())
    app.periodic("0 3 * * *", night.build(), covers="previous day", recompute="3d")
    with Kit(app, start="2026-03-02T02:50:00Z", check_failures=False) as kit:
        for cents in (5, 7):
            upload.enqueue(date(2026, 3, 1), cents)
            kit.advance(minutes=20)
    _, item = previous
    assert "'cents': 5" in repr(item)
    with pytest.raises(NotKept, match=REFUSAL):
        _ = item.result


@with_and_without_codecs
def test_publishing_neither_fails_nor_repeats_a_step(codecs, caplog):
    app = App(codecs=codecs)
    charges = []

    @app.job
    def order(flow: Flow) -> None:
        def charge() -> None:
            charges.append(5)
            flow.emit(Receipt(5))

        flow.step(charge)
        flow.set_state("receipt", Receipt(5))

    with Kit(app, check_flows=False):
        handle = order.enqueue()
        assert (handle.result(), charges) == (None, [5])
        assert "Receipt._number" in caplog.text
        assert handle.get_state("receipt") == next(handle.stream()).value == {"cents": 5}
        with pytest.raises(NotKept, match=REFUSAL):
            handle.get_state("receipt", Receipt)
        with pytest.raises(NotKept, match=REFUSAL):
            next(handle.stream(kind=Receipt))
