"""Results and exceptions of steps keep their classes, and codecs cover them."""

import base64
import itertools
import zlib
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, TypedDict, TypeVar

import msgspec
import pydantic
import pytest

from coord.workers import App, Encryption, Flow, Kit, LargeValues, NotDeterministic, StepFailed
from coord.workers.flows.values import Values
from coord.workers.functions.arguments import Signature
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


class Account(pydantic.BaseModel):
    token: Any = pydantic.Field(default="", exclude=True)
    extra: Any = None
    limit: int = 5


class Session(pydantic.BaseModel):
    token: str = pydantic.Field(exclude=True)
    _length: int = 0

    @pydantic.model_validator(mode="after")
    def measure(self) -> "Session":
        self._length = len(self.token)
        return self


class Prices(pydantic.RootModel[list[Any]]):
    pass


class Price(pydantic.BaseModel):
    cents: Annotated[int, pydantic.AfterValidator(lambda euros: euros * 100)]


@dataclass
class Link:
    path: str

    def __post_init__(self) -> None:
        self.path = f"/shop/{self.path}"


class Ticket(pydantic.BaseModel):
    _serial: int = pydantic.PrivateAttr(default_factory=itertools.count().__next__)


class Row(TypedDict):
    price: Any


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
        (Account, Account(token="secret")),
        (list[Session], [Session(token="secret")]),
        (Account | None, Account(extra={"price": Decimal("1.10")})),
        (dict[str, Any], {"price": Decimal("1.10"), "days": [(LATE.day,)]}),
        (Row, {"price": Decimal(1)}),
        (list, [LATE]),
        (Account, Account()),
        (list[Price], [Price(cents=2)]),
        (Link, Link("cart")),
        (Ticket, Ticket()),
        (Prices, Prices([Decimal(1)])),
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
    if isinstance(value, Account):
        assert seen[1].model_fields_set == value.model_fields_set


def test_a_value_that_cannot_be_recorded_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    values = Values(None, "order")
    stored, shape = values.encode_as(Account(token=object(), limit=7), Account)
    assert values.decode(stored, Account, shape).limit == 7
    values.encode_error(CardDeclined(51, day=LATE.day))
    values.encode_error(ValueError("x" * 70_000))
    assert "Account is stored without its class" in caplog.text
    assert "CardDeclined.connection is not recorded: it cannot be serialized" in caplog.text
    assert "ValueError.args is not recorded: it takes 700" in caplog.text


CHILD = """
from dataclasses import make_dataclass as data
from typing import Any
Paid, Declined = data('Paid', [('id', int)]), data('Declined', [('why', int)])
Late, Twin = data('Late', [('days', int)], bases=(Paid,)), data('Twin', [('id', int)])
@app.job
def charge() -> {}: return {}
"""


@pytest.mark.parametrize(
    ("kind", "value", "call"),
    [
        ("Paid | Declined", "Declined(why=1)", "charge.enqueue().result()"),
        ("Paid | Declined", "Paid(id=1)", "await (await charge.enqueue_async()).result()"),
        ("Paid | Declined | None", "None", "charge.enqueue().result()"),
        ("Paid | Declined", "Late(id=1, days=2)", "flow.first(job=charge.enqueue()).value"),
        ("Paid", "Late(id=1, days=2)", "flow.fan_out([charge.call()], concurrency=1)[0].result()"),
    ],
)
def test_the_result_of_a_child_keeps_its_class(
    releases: Releases, kind: str, value: str, call: str
) -> None:
    releases.deploy(f"return repr({call})", CHILD.format(kind, value))
    assert releases.handle.result() == value


@pytest.mark.parametrize("kind", ["Paid | Twin", "Paid"])
def test_a_result_of_a_child_that_fits_two_classes_suspends_without_a_type_note(
    releases: Releases, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Signature, "result_note", lambda *_, **__: "")  # as 0.10.0 stores results
    body = "return charge.enqueue().result()"
    releases.deploy(body, CHILD.format(kind, "Late(1, 2)") + "class Later(Late): pass")
    assert "the class of the result of charge is unknown at shop.py:15" in releases.suspension
    releases.deploy(body, CHILD.format("Any", "None"))
    assert releases.handle.result() == {"id": 1, "days": 2}


def test_a_result_that_cannot_be_kept_is_refused_before_the_step(releases: Releases) -> None:
    step = "class Receipt: pass\ndef charge() -> Receipt: did('charged')"
    releases.deploy("flow.step(charge)", step, max_attempts=1)
    assert "a Receipt cannot be stored" in releases.handle.wait().cause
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
    for name in ("CardDeclined", "CardRefused"):
        step = f"class {name}(NoRetry): pass\ndef charge(): raise {name}"
        releases.deploy(f"try: flow.step(charge)\nexcept {name}: flow.wait('go')", step)
    assert "released_shop:CardDeclined does not exist" in releases.records["0/charge#1"].note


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


@pytest.mark.parametrize("step", ["answer, chat", "functools.partial(answer, chat)"])
@pytest.mark.parametrize("way_out", ["resolve", "option"])
def test_a_replay_that_would_miss_such_a_change_suspends(
    releases: Releases, step: str, way_out: str
) -> None:
    body = f"chat = []; flow.step({step}); flow.wait('go'); return chat"
    answer = "def answer(chat): chat.append(did('hi'))"
    releases.deploy(body, answer)
    releases.go()
    assert "answer at shop.py:8 modified its arguments" in releases.suspension
    if way_out == "resolve":
        releases.resolve("same")
    else:
        releases.deploy(body.replace("flow.step", "flow.options(strict=False).step"), answer)
    assert (releases.handle.result(), releases.effects) == ([], ["hi"])


@pytest.mark.parametrize(
    ("fixed", "undone"),
    [("undo(did, list(cart))", ["a"]), ("options(strict=False).undo(did, cart)", [])],
)
def test_an_undo_whose_arguments_have_changed_suspends(
    releases: Releases, fixed: str, undone: list[str]
) -> None:
    body = "cart = ['a']; flow.{}; cart.pop(); refuse()"
    releases.deploy(body.format("undo(did, cart)"))
    assert "@undo.did#1 at shop.py:8 changed after it was registered" in releases.suspension
    releases.deploy(body.format(fixed))
    assert releases.effects == [undone]


def test_unset_fields_stay_unset_when_a_release_changes_the_model() -> None:
    class Renamed(pydantic.BaseModel):
        limit: Decimal = Decimal(9)

    values = Values(None, "order")
    stored = msgspec.msgpack.encode({"a": {"limit": 5}, "b": {"limit": 5}})  # as 0.4.0 wrote it
    shape = zlib.compress(b"\x92\xa5unset\x82\xa2/0\x91\xa5token\xa2/1\x92\xa5limit\xa5token")
    given, unset = values.decode(stored, dict[str, Renamed], shape).values()
    assert (given.model_fields_set, unset.model_fields_set) == ({"limit"}, set())
    assert repr(unset.limit) == "Decimal('5')"


def test_the_note_on_a_refused_signal_does_not_quote_an_encrypted_value() -> None:
    key = base64.b64encode(bytes(range(32))).decode()
    app = App(codecs=[Encryption({1: key}, covers_output=True)])

    @app.job
    def order(flow: Flow) -> None:
        flow.wait("answer", Literal["yes", "no"])

    with Kit(app, check_flows=False) as kit:
        handle = order.enqueue()
        handle.signal("answer", "DE0212")
        kit.run()
        note = app.flows.view(handle.id).records["@suspended"].note
    assert "cannot be read" in note
    assert "DE0212" not in note
