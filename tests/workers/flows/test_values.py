"""Results and exceptions of steps keep their classes, and codecs cover them."""

import base64
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import pydantic
import pytest

from coord.workers import App, Encryption, Flow, Kit, LargeValues, NotDeterministic, StepFailed
from tests.workers.flows.both import Shop, do
from tests.workers.flows.releases import Releases

T = TypeVar("T")


@dataclass(frozen=True)
class Paid:
    text: str


@dataclass(frozen=True)
class Declined:
    text: str


@dataclass(frozen=True)
class PaidLate(Paid):
    day: date


class Order(msgspec.Struct, rename="upper"):
    payments: list[Paid]


class Cat(pydantic.BaseModel):
    name: str


class Dog(pydantic.BaseModel):
    name: str


class CardDeclined(ValueError):
    def __init__(self, code: int, *, day: date) -> None:
        super().__init__(f"code {code}")
        self.code, self.day, self.kind, self.connection = code, day, "visa", object()


LATE = PaidLate("x", date(2026, 3, 1))


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Paid | Declined, Declined("no funds")),
        (dict[int, Paid | Declined | None], {1: Declined("x"), 2: LATE, 3: None}),
        (T, (LATE, {LATE}, {LATE.day: b"x"})),
        (Paid, LATE),
        (Order, Order([Paid("x"), LATE])),
        (Cat | Dog, Dog(name="rex")),
        (str | date, LATE.day),
    ],
)
def test_a_result_keeps_its_classes(kind: Any, value: object) -> None:
    app, seen = App(), []

    def produce() -> Any:
        return value

    produce.__annotations__["return"] = kind

    @app.job
    def order(flow: Flow) -> None:
        seen.append(flow.step(produce))
        flow.sleep(seconds=1)

    with Kit(app, check_flows=False) as kit:
        order.enqueue()
        kit.advance(seconds=1)
    assert seen == [value, value]


def test_a_result_that_cannot_be_kept_is_refused_before_the_step(releases: Releases) -> None:
    step = "class Receipt: pass\ndef charge() -> Receipt: did('charged')"
    releases.deploy("flow.step(charge)", step, max_attempts=1)
    assert "a Receipt cannot be kept" in releases.handle.wait().cause
    assert releases.effects == []


def test_a_failure_has_the_class_and_fields_of_the_exception(shop: Shop, kit: Kit) -> None:
    seen: set[object] = set()

    def charge() -> None:
        raise CardDeclined(51, day=LATE.day)

    async def order(flow: Any) -> None:
        try:
            await do(flow.step(charge))
        except CardDeclined as error:
            details = error.details if isinstance(error, StepFailed) else {}
            seen.add((error.code, error.day, error.kind, details["kind"]))
        try:
            await do(flow.step(Path("/no/such/file").read_text))
        except FileNotFoundError as error:
            seen.add((error.errno, error.filename))
        await do(flow.sleep(seconds=1))

    handle = shop.durable(order, max_attempts=1).enqueue()
    kit.advance(seconds=1)
    assert handle.result() is None
    assert seen == {(51, LATE.day, "CardDeclined", "visa"), (2, "/no/such/file")}


def test_a_release_without_the_class_of_a_failure_waits(releases: Releases) -> None:
    for name in ("Declined", "Refused"):
        step = f"class {name}(NoRetry): pass\ndef charge(): raise {name}"
        releases.deploy(f"try: flow.step(charge)\nexcept {name}: flow.wait('go')", step)
    assert "released_shop:Declined does not exist" in releases.records["0/charge#1"].note


def test_codecs_cover_the_journal(tmp_path: Path) -> None:
    key = base64.b64encode(bytes(range(32))).decode()
    app, secret = (
        App(codecs=[Encryption({1: key}, covers_output=True), LargeValues(tmp_path, create=True)]),
        "IBAN-DE00",
    )

    def load(text: str, times: int) -> str:
        return text * times

    def refuse(text: str) -> None:
        raise ValueError(text)

    @app.job(max_attempts=1)
    def order(flow: Flow) -> list[object]:
        large, error = flow.step(load, secret, 200_000), ""
        try:
            flow.step(refuse, flow.step(load, secret, 1))
        except ValueError as failed:
            error = failed.args[0]
        for _ in flow.loop(range(2), state=secret):
            pass
        flow.sleep(seconds=1)
        return [len(large), error]

    with Kit(app) as kit:
        handle = order.enqueue()
        kit.run()
        stored = kit.client.get(app.places.flows, prefix=True).kvs
        assert len(stored) >= 5
        assert not [kv.key for kv in stored if secret.encode() in kv.value]
        kit.advance(seconds=1)
        assert handle.result() == [1_800_000, secret]


def test_a_time_keeps_its_zone(releases: Releases) -> None:
    step = """
        import datetime as dt, zoneinfo
        def due() -> list[dt.datetime]:
            return [dt.datetime(2026, 3, 1, tzinfo=zoneinfo.ZoneInfo('Europe/Berlin'))]
    """
    releases.deploy("return str(flow.step(due)[0] + dt.timedelta(days=31))", step)
    assert releases.handle.result() == "2026-04-01 00:00:00+02:00"


def test_a_step_that_changes_its_arguments_is_named(shop: Shop, kit: Kit) -> None:
    async def chat(flow: Any) -> None:
        await do(flow.step(list.append, [], "answer"))

    shop.durable(chat).enqueue()
    with pytest.raises(NotDeterministic, match=r"test_values.py:\d+ changes its arguments"):
        kit.run()
