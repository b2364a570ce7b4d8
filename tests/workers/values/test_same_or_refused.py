"""A value arrives as it was sent, or it is refused when it is sent."""

import functools
import itertools
import json
import os
import random
import threading
from contextvars import ContextVar
from dataclasses import dataclass, field, make_dataclass
from datetime import time, tzinfo
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest
from msgspec import UNSET, UnsetType
from pydantic import BaseModel, Field

from coord.errors import Misuse
from coord.workers import App, BadArguments, Encryption, Flow, Kit, State
from coord.workers.functions.arguments import Signature
from coord.workers.functions.publications import StoredItem, StreamItem
from coord.workers.values.note_reader import read_with_note
from tests.workers.values.sending import WAYS, annotated, send_in_all_ways
from tests.workers.values.test_unstored_attributes import MARKER, Cents, store_reveals

GOLDEN = Path(__file__).parents[2] / "golden/published-notes-level-10.json"
NUMBERS = itertools.count()
TENANT = ContextVar("tenant", default="public")
NINE_IN_TOKYO = time(9, tzinfo=ZoneInfo("Asia/Tokyo"))


@pytest.fixture(autouse=True)
def api_key(monkeypatch):
    monkeypatch.setenv("API_KEY", MARKER)


def read_key():
    return os.environ["API_KEY"]


def send(hint, value):
    """Return a value as a job gets it, and the bytes that are stored."""
    signature = Signature("take", annotated(lambda given: None, given=hint))
    args = signature.bind([value], {})
    return signature.restore_some(args)["given"], msgspec.msgpack.encode(dict(args))


# --- generated classes ---

SOURCES = {  # of a private attribute: how its class creates it, and whether it can be sent
    "derived": (lambda self: [self.cents * 2], True),
    "environment": (lambda _: read_key(), True),
    "lock": (lambda _: threading.Lock(), True),
    "random": (lambda _: next(NUMBERS), False),
    "random within a dict": (lambda _: {"id": [next(NUMBERS)]}, False),
    "request": (lambda _: TENANT.get(), False),
}


def make_class(kind, hint, hook):
    """Return a class with the fields `cents` and `inner`, whose constructor calls `hook`."""
    name = f"Generated{next(NUMBERS)}"
    hints = {"cents": int, "inner": hint}
    if kind == "model":
        members = {"_extra": None, "model_post_init": lambda self, _: hook(self)}
        cls = type(name, (BaseModel,), {"__annotations__": hints, "__module__": __name__} | members)
    elif kind == "attrs":
        members = {"__annotations__": hints, "__attrs_post_init__": hook, "__module__": __name__}
        cls = attrs.define(type(name, (), members), slots=False)
    elif kind == "struct":
        members = {"__post_init__": hook}
        cls = msgspec.defstruct(name, hints.items(), namespace=members, dict=True, module=__name__)
    else:
        cls = make_dataclass(name, hints.items(), namespace={"__post_init__": hook})
        if kind == "pydantic dataclass":
            config = {"arbitrary_types_allowed": True}
            cls = pydantic.dataclasses.dataclass(cls, config=config)
    globals()[name] = cls
    return cls


def generate(luck, depth):
    """Return an annotation, a value, and whether it has to be accepted."""
    if not depth:
        return *luck.choice([(int, 1), (str, "a"), (time, NINE_IN_TOKYO)]), True
    hint, inner, is_accepted = generate(luck, depth - 1)
    hint, inner = luck.choice(
        [(hint, inner), (list[hint], [inner]), (dict[str, hint], {"a": inner}), (Any, inner)]
    )
    kind = luck.choice(["model", "attrs", "struct", "dataclass", "pydantic dataclass"])
    if kind in ("model", "pydantic dataclass"):
        hint = Any if has_unknown_class(inner) else hint
    create, is_repeatable = SOURCES[luck.choices(list(SOURCES), [4, 4, 2, 1, 1, 1])[0]]
    adds_fee = luck.random() < 0.1

    def hook(self):
        self.cents += adds_fee
        self._extra = create(self)

    value = make_class(kind, hint, hook)(cents=luck.randrange(100), inner=inner)
    is_assigned = luck.random() < 0.1
    if is_assigned:
        value._extra = "assigned"
    return type(value), value, is_accepted and is_repeatable and not (is_assigned or adds_fee)


def has_unknown_class(value):
    """Tell whether Pydantic has no schema for some part of a value."""
    if isinstance(value, list | dict):
        return has_unknown_class(value["a"] if isinstance(value, dict) else value[0])
    if hasattr(value, "inner"):
        is_unknown = attrs.has(type(value)) or isinstance(value, msgspec.Struct)
        return is_unknown or has_unknown_class(value.inner)
    return False


def observe(value):
    if isinstance(value, list | dict):
        return type(value), observe(value["a"] if isinstance(value, dict) else value[0])
    if hasattr(value, "inner"):
        extra = "a lock" if hasattr(value._extra, "acquire") else value._extra
        return type(value), value.cents, extra, observe(value.inner)
    return repr(value)


@pytest.mark.parametrize("count", [60, pytest.param(1000, marks=pytest.mark.campaign)])
def test_generated_values_arrive_unchanged_or_are_refused(count):
    refusals = 0
    for seed in range(count):
        luck = random.Random(seed)
        with TENANT.set("acme"):
            hint, value, is_accepted = generate(luck, luck.randint(1, 3))
            signature = Signature("take", annotated(lambda given: None, given=hint))
            try:
                args = signature.bind([value], {})
            except BadArguments:
                refusals += 1
                if is_accepted:
                    raise
                continue
        assert observe(signature.restore_some(args)["given"]) == observe(value), seed
    assert count / 5 < refusals < count * 4 / 5


# --- private attributes ---


@dataclass
class Invoice:
    cents: int

    def __post_init__(self):
        self._key = read_key()
        self._gross = self.cents * 2


@dataclass
class Payment:
    cents: int

    def __post_init__(self):
        self._request_id = next(NUMBERS)


@dataclass
class DeclaredPayment:
    cents: int
    _request_id: int = field(init=False)

    def __post_init__(self):
        self._request_id = next(NUMBERS)


@dataclass
class Note:
    text: str
    _tenant = "public"


class Document(BaseModel):
    _tenant: str = "public"

    def __init__(self, tenant="public", **fields):
        super().__init__(**fields)
        self._tenant = tenant


class Price(BaseModel):
    cents: Cents


class GrossPrice(Price):
    _gross: int = 0

    def __init__(self, **fields):
        super().__init__(**fields)
        self._gross = self.cents * 12 // 10


class Traced(BaseModel):
    trace: int = Field(default_factory=lambda: next(NUMBERS), exclude=True)


class Client:
    def __init__(self):
        self.connection = next(NUMBERS)


class Shop(BaseModel):
    name: str
    _client: Client = pydantic.PrivateAttr(default_factory=Client)
    _lazy_client: Client | None = None
    _price_cache: dict[str, int] = {}
    _cached_total: int | None = None
    _cache_seconds: int = 60
    _discounts: dict[str, int] = {}

    @functools.cached_property
    def session(self):
        return next(NUMBERS)


def assigned(value, **attributes):
    for name, attribute in attributes.items():
        setattr(value, name, attribute)
    return value


CHANGED = {
    "Document._tenant": Document(tenant="acme"),
    "GrossPrice._gross": GrossPrice(cents=10),
    "Payment._request_id": Payment(5),
    "Note._tenant": assigned(Note("a"), _tenant="acme"),
    "Shop._discounts": assigned(Shop(name="a"), _discounts={"ann": 5}),
    "Shop._cache_seconds": assigned(Shop(name="a"), _cache_seconds=0),
    "Traced.trace": Traced(),
}


@pytest.mark.parametrize(("attribute", "value"), CHANGED.items(), ids=CHANGED)
def test_an_attribute_that_would_change_is_refused_with_both_remedies(attribute, value):
    problem = f"{attribute} is private or excluded.*ordinary field.*cached_property"
    with pytest.raises(BadArguments, match=problem):
        send(list[type(value)], [value, value])


def test_a_model_with_clients_and_filled_caches_is_sent():
    shop = assigned(Shop(name="a"), _lazy_client=Client(), _price_cache={"a": 1}, _cached_total=1)
    session = shop.session
    got, _ = send(Shop, shop)
    assert (got._lazy_client, got._price_cache, got._cached_total) == (None, {}, None)
    assert (type(got._client), got.session > session) == (Client, True)


class Cart(BaseModel):
    lines: list[int]
    _totals: list[int] = []
    _request_id: int | None = None
    _tenant: str | None = None

    @property
    def total(self):
        self._totals = self._totals or [sum(self.lines)]
        return self._totals[0]

    @property
    def request_id(self):
        self._request_id = self._request_id or next(NUMBERS) + 1
        return self._request_id

    @property
    def tenant(self):
        self._tenant = self._tenant or TENANT.get()
        return self._tenant

    def submit(self):
        raise SystemExit(self._request_id)  # a method may have effects


def test_an_attribute_that_a_property_fills_with_the_same_value_is_sent():
    cart = Cart(lines=[1, 2])
    assert cart.total == send(Cart, cart)[0].total == 3
    with pytest.raises(BadArguments, match=r"Cart\._totals"):
        send(Cart, assigned(cart, _totals=[4]))


@pytest.mark.parametrize("name", ["request_id", "tenant"])
def test_an_attribute_that_a_property_fills_with_another_value_is_refused(name):
    cart = Cart(lines=[])
    with TENANT.set("acme"):
        getattr(cart, name)
        with pytest.raises(BadArguments, match=rf"Cart\._{name}"):
            send(Cart, cart)


def test_a_declared_request_id_is_the_same_in_every_attempt():
    payment = DeclaredPayment(5)
    assert send(DeclaredPayment, payment)[0]._request_id == payment._request_id


def test_derived_attributes_of_a_dataclass_arrive_in_every_way(tmp_path):
    received = send_in_all_ways(Invoice, Invoice(5), tmp_path)
    assert {way: vars(got) for way, got in received.items()} == dict.fromkeys(
        WAYS, vars(Invoice(5))
    )


def test_replays_see_the_same_request_id_if_the_argument_was_a_dict():
    app = App()
    seen = []

    @app.job
    def order(flow: Flow, payment: Payment) -> None:
        seen.append(payment._request_id)
        flow.sleep(hours=1)

    with Kit(app, check_flows=False) as kit:
        order.enqueue({"cents": 5})
        kit.advance(hours=1)
    assert seen == [seen[0]] * 2


@dataclass
class KeyedPayment:
    cents: int

    def __post_init__(self):
        self._key = read_key()
        self._request_id = next(NUMBERS)
        self._label = f"request {self._request_id}"


class KeyedPaymentModel(BaseModel, extra="allow"):
    cents: int
    _key: str = pydantic.PrivateAttr(default_factory=read_key)
    _request_id: int = pydantic.PrivateAttr(default_factory=lambda: next(NUMBERS))


@pytest.mark.parametrize("cls", [KeyedPayment, KeyedPaymentModel])
def test_a_journal_records_the_random_id_of_an_argument_but_not_its_key(cls):
    app = App()
    seen = []

    def order(flow, payment):
        seen.append(payment)
        flow.sleep(hours=1)

    job = app.job(annotated(order, flow=Flow, payment=cls))
    with Kit(app, check_flows=False) as kit:
        job.enqueue({"cents": 5})
        kit.run()
        assert not store_reveals(kit)
        kit.advance(hours=1)
    first, replayed = seen
    assert (replayed, vars(replayed)) == (first, vars(first))
    assert (replayed._request_id, replayed._key) == (first._request_id, MARKER)


def test_a_signal_that_would_change_is_refused():
    app = App()
    wait = app.job(name="wait")(annotated(lambda flow: flow.wait("paid"), flow=Flow))
    with Kit(app), pytest.raises(Misuse, match=r"Payment\._request_id"):
        wait.enqueue().signal("paid", Payment(5))


# --- excluded fields ---

Excluded = Annotated[str, Field(exclude=True)]


@pydantic.dataclasses.dataclass
class Export:
    cents: Cents
    key: str = Field(default_factory=read_key, exclude=True)


@dataclass
class PlainExport:
    key: Excluded = field(default_factory=read_key)


@attrs.define
class AttrsExport:
    key: Excluded = attrs.Factory(read_key)


class StructExport(msgspec.Struct, rename="upper"):
    key: Excluded = msgspec.field(default_factory=read_key)


class ConditionalExport(BaseModel):
    key: str = Field(default_factory=read_key, exclude_if=lambda key: key != "public")


class Exports(BaseModel):
    all: list[Export]
    other: dict[str, Any]


SECRETIVE = {
    "private attribute": lambda: Invoice(5),
    "Pydantic dataclass": lambda: Export(5),
    "dataclass": PlainExport,
    "attrs": AttrsExport,
    "struct": StructExport,
    "exclude_if": ConditionalExport,
    "nested": lambda: Exports(all=[Export(5)], other={"it": Export(6)}),
}


@pytest.mark.filterwarnings("ignore:The 'exclude' attribute")  # Pydantic's, outside its classes
@pytest.mark.parametrize("make", SECRETIVE.values(), ids=SECRETIVE)
def test_no_kind_of_class_stores_a_key_from_the_environment(make):
    value = make()
    hint = type(value)
    app = App()

    def parent(flow: Flow, given) -> None:
        flow.set_state("it", given)
        assert [given, flow.wait("it", hint), child.enqueue(given).result()] == [value] * 3
        flow.sleep(hours=1)

    child = app.job(name="child")(annotated(lambda given: given, given=hint, **{"return": hint}))
    job = app.job(annotated(parent, given=hint))
    with Kit(app) as kit:
        handle = job.enqueue(value)
        handle.signal("it", value)
        assert not store_reveals(kit)
        kit.advance(hours=1)
        assert not store_reveals(kit)
        assert (handle.status().state, handle.get_state("it", hint)) == (State.DONE, value)


def test_an_excluded_field_is_not_stored_without_an_annotation_either():
    assert send(Any, {"rows": [(Export(5),)]})[0] == {"rows": [({"cents": 500},)]}


@pytest.mark.parametrize("value", [Export(5, "other"), ConditionalExport(key="other")])
def test_an_excluded_field_that_was_given_is_refused(value):
    with pytest.raises(BadArguments, match=r"key has exclude"):
        send(type(value), value)


def test_a_condition_that_only_shortens_the_output_changes_nothing():
    class Update(BaseModel):
        note: str | None = Field("default", exclude_if=lambda note: note is None)

    assert send(Update, Update(note=None))[0].model_dump(exclude_unset=True) == {}
    assert send(Update, Update(note=None))[0].note is None
    assert send(ConditionalExport, ConditionalExport(key="public"))[0].key == "public"


def test_a_condition_may_omit_a_decimal_zero():
    class Line(BaseModel):
        discount: Decimal = Field(exclude_if=lambda discount: discount == 0)

    assert send(Line, Line(discount=0))[0].discount == 0


def test_stored_values_keep_the_attributes_that_0_13_has_stored():
    golden = json.loads(GOLDEN.read_text())["0.13.0"]
    payment, export = read_with_note(golden["note"], golden["plain"], tuple[Payment, Export], "it")
    assert (payment._request_id, export.cents, export.key) == (-1, 500, "stored")


# --- times of day, and UNSET ---


class Reply(msgspec.Struct):
    at: time
    note: str | UnsetType = UNSET
    label: str | UnsetType = "default"


def test_a_time_keeps_its_zone_and_a_field_stays_unset(tmp_path):
    reply = Reply(NINE_IN_TOKYO, label=UNSET)
    received = send_in_all_ways(Reply, reply, tmp_path)
    assert {way: repr(got) for way, got in received.items()} == dict.fromkeys(WAYS, repr(reply))
    assert repr(send(list[time], [NINE_IN_TOKYO])[0]) == repr([NINE_IN_TOKYO])


def test_a_step_without_an_annotation_keeps_them_too():
    app = App()
    reply = Reply(NINE_IN_TOKYO, label=UNSET)

    def ask():
        return reply

    @app.job
    def order(flow: Flow) -> str:
        recorded = flow.step(ask)
        flow.sleep(hours=1)
        return repr(recorded)

    with Kit(app) as kit:
        handle = order.enqueue()
        kit.advance(hours=1)
        assert handle.result() == repr(reply)


def test_a_time_in_a_zone_without_a_name_is_refused():
    class Local(tzinfo):
        def utcoffset(self, moment):
            return None

    with pytest.raises(BadArguments, match="would lose its time zone"):
        send(time, time(9, tzinfo=Local()))


# --- published values ---


@pytest.mark.parametrize("codecs", [(), (Encryption({1: b"k" * 32}),)], ids=["plain", "sealed"])
def test_a_published_object_is_validated_once_and_a_dict_by_its_reader(codecs):
    app = App(codecs=codecs)

    @app.job
    def order(flow: Flow) -> None:
        flow.set_state("price", Price(cents=5))
        flow.step(flow.emit, Price(cents=6))
        flow.wait("paid")
        flow.set_state("price", {"cents": 7})

    with Kit(app) as kit:
        handle = order.enqueue()
        kit.run()
        assert handle.get_state("price") == {"cents": 500}
        assert handle.get_state("price", Price).cents == 500
        assert handle.wait_for_state("price", Price).cents == 500
        handle.signal("paid")
        kit.run()
        assert handle.get_state("price", Price).cents == 700
        assert [item.value.cents for item in handle.stream(kind=Price)] == [600]


def test_stored_stream_items_stay_readable_also_for_0_13():
    stored = bytes.fromhex(json.loads(GOLDEN.read_text())["item"])
    item = msgspec.msgpack.decode(stored, type=StoredItem)
    plain, note = map(msgspec.msgpack.decode, (item.value, item.note))
    assert read_with_note(note, plain, Price, "it").cents == 500
    assert msgspec.msgpack.decode(stored, type=StreamItem[bytes]).value == item.value
