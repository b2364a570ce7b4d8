"""A value arrives as in a direct call, however it is sent."""

import enum
import itertools
import random
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from dataclasses import InitVar, dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from functools import reduce
from ipaddress import IPv4Address, IPv6Network
from operator import or_
from pathlib import Path
from typing import (
    Annotated,
    Any,
    Generic,
    Literal,
    NamedTuple,
    NewType,
    NotRequired,
    ReadOnly,
    TypedDict,
    TypeVar,
)
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest
from pydantic import BaseModel, Field, RootModel, SecretStr
from pydantic_core import MISSING, core_schema

from coord.workers import Compression, Encryption
from tests.workers.values.sending import WAYS, send_in_all_ways, visible

T = TypeVar("T")
NUMBERS = itertools.count()
Cents = Annotated[
    int,
    pydantic.BeforeValidator(lambda euros: round(float(euros) * 100)),
    pydantic.PlainSerializer(lambda cents: f"{cents / 100:.2f}"),
]
DAY = date(2031, 5, 4)
MOMENT = datetime(2031, 5, 4, 9, tzinfo=UTC)

LESSON = datetime(2031, 10, 26, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
UNSET = sentinel("UNSET")
type Json = dict[str, Json] | list[Json] | str | int | float | bool | None
type Nested[Leaf] = Leaf | list[Nested[Leaf]]


class Level(enum.Enum):
    HIGH = "high"


class Unit(enum.StrEnum):
    GRAM = "g"


class Accept(BaseModel, frozen=True):
    user: str


class Agree(BaseModel, frozen=True):
    user: str


class Decline(BaseModel, frozen=True):
    user: str
    why: str | None = None


class Veto(Accept, frozen=True):
    pass


class Override(Accept, frozen=True):
    rank: int


class Settings(BaseModel):
    title: str | None = None
    is_public: bool = True
    labels: list[str] = []


class Form(BaseModel):
    settings: Settings = Settings()
    answers: list[Accept | Decline] = []
    seen: datetime = Field(default_factory=datetime.now)


class Aliased(BaseModel, extra="allow"):
    the_answer: Accept | Decline = Field(alias="theAnswer")
    secret: SecretStr = SecretStr("unset")


class Judged(BaseModel):
    answer: Accept | Decline
    verdict: str = ""

    @pydantic.model_validator(mode="after")
    def judge(self):
        self.verdict = type(self.answer).__name__
        return self

    @pydantic.computed_field
    def length(self) -> int:
        return len(self.verdict)


class Price(BaseModel):
    amount: Decimal | str
    when: date | datetime | None = None


class Batch(BaseModel, Generic[T]):
    entries: list[T]


class Answers(RootModel[list[Accept | Decline]]):
    pass


class ByPost(BaseModel):
    way: Literal["post"] = "post"


class ByMail(BaseModel):
    way: Literal["mail"] = "mail"


class Tree(BaseModel):
    children: list["Tree"] = []
    weight: int = 1


@dataclass(frozen=True)
class Opened:
    door: str


@dataclass(frozen=True)
class Closed:
    door: str


@dataclass(frozen=True, slots=True)
class Forced(Opened):
    on: date


@dataclass
class Entry:
    change: Opened | Closed | None
    days: dict[date, int] = field(default_factory=dict)
    kind: str = field(init=False)

    def __post_init__(self):
        self.kind = type(self.change).__name__


@dataclass
class Wrapper(Generic[T]):
    inner: T


@dataclass
class ChangeWrapper(Wrapper[Opened | Closed]):
    pass


@dataclass
class Stored:
    settings: Settings
    day: date


@attrs.define
class Shape:
    corners: frozenset[str]


@attrs.define
class Moving(Shape):
    change: Opened | Closed


class Read(msgspec.Struct, tag=True):
    key: str


class Write(msgspec.Struct, tag=True):
    key: str


class Compact(msgspec.Struct, array_like=True, tag=True):
    change: Opened
    day: date


class Camel(msgspec.Struct, rename="camel"):
    last_change: Opened


class Line(TypedDict):
    change: Opened | Closed
    day: NotRequired[date]


class Pair(NamedTuple):
    change: Opened | Closed
    day: date


class Search(BaseModel):
    limit: int = Field(0, gt=0)
    mode: Literal["fast"] = "unknown"
    tags: list[str] = ""


class Offer(BaseModel):
    discount: float = 0.1
    cents: Cents = 0
    prices: dict[str, list[Cents]] = {}

    @pydantic.field_validator("discount")
    @classmethod
    def from_percent(cls, percent):
        return percent / 100


class Mail(BaseModel):
    attachment: pydantic.Base64Bytes | None = None
    cover: pydantic.Base64Bytes = b""
    body: pydantic.Json[dict[str, int]] | None = None
    words: Annotated[list[str], pydantic.BeforeValidator(lambda text: text.split(","))] = []


class Session(BaseModel, extra="allow"):
    token: str = Field(default_factory=lambda: "token", exclude=True)
    retries: int = Field(3, exclude=True)
    data: dict[str, Any] = {}
    _number: int = pydantic.PrivateAttr(default_factory=lambda: 7)


class Swapped(BaseModel):
    first: int | None = Field(None, alias="second")
    second: int | None = Field(None, alias="third")


class Point:
    def __init__(self, x):
        self.x = x

    def __str__(self):
        return f"<{self.x}>"

    @classmethod
    def __get_pydantic_core_schema__(cls, source, handler):
        return core_schema.no_info_plain_validator_function(
            lambda value: value if isinstance(value, cls) else cls(value["x"]),
            serialization=core_schema.plain_serializer_function_ser_schema(vars),
        )


@dataclass
class Host:
    address: IPv4Address
    raw: bytes


class Network(BaseModel):
    secrets: deque[SecretStr]
    by_address: dict[IPv4Address, SecretStr]
    host: Host
    point: Point
    url: pydantic.HttpUrl
    absent: int | MISSING = MISSING


class Positives(RootModel[list[Cents]]):
    pass


@dataclass
class Charge:
    cents: int
    currency: InitVar[str]
    note: str = None
    key: int = field(init=False)

    def __post_init__(self, currency):
        self.key = next(NUMBERS)
        self.label = f"{self.key} {currency}"


@pydantic.dataclasses.dataclass
class Fee:
    cents: Cents


@dataclass
class Unresolved:
    day: date
    owner: "OnlyForTypeCheckers | None" = None  # noqa: F821


@attrs.define
class Account:
    _secret: str
    cents: int = attrs.field(converter=lambda euros: euros * 100)

    def __attrs_post_init__(self):
        self.cents += 1


class Doubled(msgspec.Struct):
    number: int

    def __post_init__(self):
        self.number *= 2


class Imported(BaseModel):
    """Accepts an older spelling, and expects only its own input."""

    name: str

    @pydantic.model_validator(mode="before")
    @classmethod
    def rename(cls, given):
        if isinstance(given, dict):
            given["name"] = given.pop("user", "").title()
        return given


class Inbox(BaseModel):
    entry: Imported | Accept


class Timestamp(datetime):
    pass


@dataclass
class Loose:
    data: dict[str, Any]
    at: datetime
    sizes: Sequence[int]


class Quote(TypedDict, extra_items=Decimal):
    day: ReadOnly[date]


class Prices(TypedDict, extra_items=Decimal):
    shop: str


class MorePrices(Prices):
    pass


@dataclass
class Correction:
    price: Decimal | UNSET
    prices: Prices


class Lesson(BaseModel):
    at: datetime
    aware: pydantic.AwareDatetime
    cents: Cents
    price: Decimal | MISSING = MISSING
    by_day: frozendict[date, Decimal] = frozendict()


Answer = Accept | Decline
Change = Opened | Closed
NO = Decline(user="ann")
ADDRESS = IPv4Address("10.0.0.1")
FORCED = Forced("a", DAY)
VALUES = {
    "model": (Accept, Accept(user="ann")),
    "unset fields": (Settings, Settings(title="a")),
    "defaults that were given": (Settings, Settings(title=None, is_public=True, labels=[])),
    "nested unset fields": (Form, Form(settings=Settings(labels=["a"]))),
    "recursive model": (Tree, Tree(children=[Tree(), Tree(weight=1, children=[Tree()])])),
    "similar models": (Answer, NO),
    "identical models": (Accept | Agree, Agree(user="ann")),
    "optional model": (Settings | None, Settings()),
    "discriminator": (Annotated[ByPost | ByMail, Field(discriminator="way")], ByMail()),
    "constrained list": (Annotated[list[Answer], Field(min_length=1)], [NO]),
    "model subclass": (Accept, Override(user="ann", rank=1)),
    "subclass without new fields": (Accept, Veto(user="ann")),
    "union in a model": (Form, Form(answers=[NO, Accept(user="bo"), Veto(user="cy")])),
    "alias, secret and extra field": (Aliased, Aliased(theAnswer=NO, secret="s", more=1)),
    "validator that sees the class": (Judged, Judged(answer=NO)),
    "Decimal or text": (Price, Price(amount=Decimal("1.50"), when=MOMENT)),
    "text or Decimal": (Price, Price(amount="1.50", when=DAY)),
    "generic model": (Batch[Answer], Batch[Answer](entries=[NO])),
    "root model": (Answers, Answers([NO])),
    "set of models": (frozenset[Answer], frozenset({NO, Accept(user="ann"), Accept(user="nan")})),
    "dataclass": (Opened, Opened("a")),
    "identical dataclasses": (Change, Closed("a")),
    "dataclass subclass": (list[Opened], [Opened("a"), FORCED]),
    "union in a dataclass": (Entry, Entry(Closed("a"), {DAY: 1})),
    "None in such a union": (Entry, Entry(None, {DAY: 1})),
    "generic dataclass": (Wrapper[Change], Wrapper(Closed("a"))),
    "generic base class": (ChangeWrapper, ChangeWrapper(Closed("a"))),
    "model in a dataclass": (Stored, Stored(Settings(), DAY)),
    "set of dataclasses": (set[Change], {Opened("a"), Closed("a"), Closed("b"), FORCED}),
    "new type": (NewType("Door", Opened), FORCED),
    "attrs subclass": (Shape, Moving(frozenset("ab"), Closed("a"))),
    "tagged structs": (Read | Write, Write("k")),
    "struct as an array": (Compact, Compact(FORCED, DAY)),
    "renamed struct": (Camel, Camel(FORCED)),
    "TypedDict": (Line, {"day": DAY, "change": Closed("a")}),
    "NamedTuple": (Pair, Pair(Closed("a"), DAY)),
    "tuple": (tuple[date, Change, timedelta, Path], (DAY, Closed("a"), timedelta(1), Path("a"))),
    "abstract containers": (Mapping[str, Sequence[Change]], {"z": [Closed("a")], "a": []}),
    "number keys": (dict[int, Change], {2: Closed("a"), 1: Opened("a")}),
    "union as key": (dict[Level | str, int], {"low": 1, Level.HIGH: 2}),
    "set or list": (set[int] | list[int], {1, 2}),
    "set of UUIDs": (set[UUID], {UUID(int=9), UUID(int=2)}),
    "enum or text": (Level | str, Level.HIGH),
    "text enum or text": (str | Unit, Unit.GRAM),
    "date or datetime": (date | datetime, MOMENT),
    "UUID or number": (UUID | int, UUID(int=1)),
    "Decimal or float": (Decimal | float, Decimal("0.1")),
    "number beside a class with a union": (Entry | Opened | int, 7),
    "empty list of a union": (list[Change], []),
    "bytes in a union": (list[Change | bytes], [b"\xff", Closed("a")]),
    "invalid defaults": (Search, Search()),
    "default with a validator": (Offer, Offer()),
    "validators": (list[Offer], [Offer(discount=5, cents="12.50", prices={"a": [1, 2]})]),
    "decoded fields": (
        Mail,
        Mail(attachment=b"YWJjZA==", cover=b"YWJj", body='{"a": 1}', words="a,b"),
    ),
    "private and excluded": (Session, Session(data={"day": DAY, "no": NO}, more=DAY)),
    "alias of another field": (Swapped, Swapped(second=1)),
    "types that Pydantic dumps": (
        Network,
        Network(
            secrets=["k"],
            by_address={"10.0.0.1": "k"},
            host=Host(ADDRESS, b"ab"),
            point={"x": 1},
            url="https://example.org",
        ),
    ),
    "own schema": (Point, Point(1)),
    "root model with validators": (Positives, Positives([1])),
    "__post_init__": (Charge | None, Charge(5, "EUR")),
    "dataclass of Pydantic": (Fee, Fee(5)),
    "unresolved annotation": (Unresolved, Unresolved(DAY)),
    "attrs with converter": (dict[str, Account], {"a": Account("s", 5)}),
    "struct with __post_init__": (Doubled, Doubled(2)),
    "validator of another member": (Imported | Accept, Accept(user="ann")),
    "such a union in a model": (Inbox, Inbox(entry=Accept(user="ann"))),
    "list in such a union": (list[Imported] | list[Accept], [Accept(user="ann")]),
    "lists of similar models": (list[Accept] | list[Agree], [Agree(user="ann")]),
    "nested containers": (
        dict[str, list[Opened]] | dict[str, list[Closed]],
        {"a": [Closed("a")]},
    ),
    "open annotations": (Loose, Loose({"day": DAY}, Timestamp(2031, 1, 2), (1, 2))),
    "subclass of datetime": (Timestamp, Timestamp(2031, 1, 2, tzinfo=UTC)),
    "addresses": (tuple[IPv4Address, IPv6Network], (ADDRESS, IPv6Network("::/64"))),
    "time zone": (ZoneInfo, ZoneInfo("Europe/Berlin")),
    "deque": (deque[date], deque([DAY])),
    "deque of a union": (deque[Change], deque([Closed("a")])),
    "counter": (Counter[str], Counter("aab")),
    "frozendict": (frozendict[str, Change], frozendict(b=Closed("a"), a=FORCED)),
    "ReadOnly and extra items": (Quote, {"day": DAY, "tea": Decimal("1.50")}),
    "inherited extra items": (list[MorePrices], [{"shop": "a", "tea": Decimal(2)}]),
    "sentinel": (Decimal | UNSET, Decimal("1.50")),
    "new forms in a dataclass": (
        Correction,
        Correction(Decimal(1), {"shop": "a", "tea": Decimal(2)}),
    ),
    "recursive alias": (Json, {"paid": [1, {"by": None}]}),
    "generic recursive alias": (Nested[Decimal], [Decimal(1), [[Decimal(2)]]]),
    "datetime in a zone": (datetime, LESSON),
    "time that its zone skips": (datetime, LESSON.replace(month=3, day=30, fold=0)),
    "time whose offset has seconds": (datetime, LESSON.replace(year=1890, fold=0)),
    "zones in a list": (list[datetime | None], [MOMENT, LESSON, None]),
    "zone with a validator": (pydantic.AwareDatetime, LESSON),
    "zones in a model": (
        Lesson,
        Lesson(at=LESSON, aware=LESSON, cents=1, price=2, by_day=frozendict({DAY: 3})),
    ),
}
QUICK_WAYS = ("argument", "durable argument", "result", "child", "stage item", "signal")


def assert_arrives(hint, value, folder, caplog, ways, codecs=()):
    received = send_in_all_ways(hint, value, folder, codecs, ways)
    assert {way: visible(got) for way, got in received.items()} == dict.fromkeys(
        ways, visible(value)
    )
    assert [record.message for record in caplog.records if record.levelname != "INFO"] == []


@pytest.mark.parametrize("name", VALUES)
def test_a_value_arrives_unchanged(name, tmp_path, caplog):
    assert_arrives(*VALUES[name], tmp_path, caplog, QUICK_WAYS)


@pytest.mark.campaign
@pytest.mark.parametrize("name", VALUES)
def test_a_value_arrives_unchanged_in_every_way(name, tmp_path, caplog):
    assert_arrives(*VALUES[name], tmp_path, caplog, WAYS)


def test_a_validator_that_edits_its_input_does_not_change_what_is_sent(tmp_path):
    given = {"user": "ann"}
    received = send_in_all_ways(Imported, given, tmp_path)
    assert received == dict.fromkeys(WAYS, Imported(user="ann"))
    assert given == {"user": "ann"}


def test_a_dict_does_not_pass_the_validator_of_a_model_in_its_union(tmp_path, caplog):
    ways = ("argument", "durable argument", "outbox", "schedule", "result", "child")
    assert_arrives(Imported | dict[str, str], {"user": "ann"}, tmp_path, caplog, ways)


class Generator:
    """Makes random annotations, each with a function that makes values for it.

    Attributes:
        runs: how often the code of the generated classes has run.
        is_late: whether the clock has moved on, so that their deadlines have passed.
    """

    TRAPS = ("validator", "serializer", "invalid default", "deadline")
    LEAVES = (
        (int, 7), (str, "text"), (date, DAY), (datetime, MOMENT), (Decimal, Decimal("2.50")),
        (UUID, UUID(int=3)), (Level, Level.HIGH), (datetime, LESSON),
        (Prices, {"shop": "a", "tea": Decimal(2)}), (Json, {"paid": [1]}),
    )  # fmt: skip

    def __init__(self, seed):
        self._random = random.Random(seed)
        self._prefix = f"Generated{seed}_"
        self._count = 0
        self.runs = 0
        self.is_late = False

    def annotation(self, depth):
        if not depth:
            hint, value = self._random.choice(self.LEAVES)
            return hint, lambda: value
        makers = [self._class, self._class, self._union, self._union, self._container]
        return self._random.choice(makers)(depth)

    def _container(self, depth):
        hint, make = self.annotation(depth - 1)
        count = self._random.randrange
        return self._random.choice([
            (list[hint], lambda: [make() for _ in range(count(4))]),
            (tuple[hint, ...], lambda: tuple(make() for _ in range(count(4)))),
            (dict[str, hint], lambda: {key: make() for key in "zam"[: count(4)]}),
            (frozendict[str, hint], lambda: frozendict({key: make() for key in "za"[: count(3)]})),
            (TypedDict(self._name(), {}, extra_items=hint), lambda: {"more": make()}),
        ])  # fmt: skip

    def _union(self, depth):
        """Return a union of classes with the same fields, and perhaps of a simple type."""
        fields = self._fields(depth)
        members = [self._class(depth, fields) for _ in range(2)]
        simple = self._random.sample(self.LEAVES[:-2], self._random.randrange(2))
        members += [(hint, lambda value=value: value) for hint, value in simple]
        hint = reduce(or_, (hint for hint, _ in members))
        return hint, lambda: self._random.choice(members)[1]()

    def _fields(self, depth):
        names = "abc"[: self._random.randint(1, 3)]
        return {name: self.annotation(self._random.randrange(depth)) for name in names}

    def _class(self, depth, fields=None):
        """Return a model or a dataclass, whose values may be of a subclass."""
        fields = fields or self._fields(depth)
        hints = {name: hint for name, (hint, _) in fields.items()}
        traps = {trap for trap in self.TRAPS if self._random.random() < 0.3}
        if self._random.random() < 0.5:
            base = self._publish(self._dataclass(hints, traps))
            extra = [("more", int, 5)][: self._random.randrange(2)]
            child = make_dataclass(self._name(), extra, bases=(base,))
        else:
            base = self._publish(self._model(hints, traps))
            child = pydantic.create_model(self._name(), __base__=base)
        self._publish(child)

        def make():
            values = {name: make_field() for name, (_, make_field) in fields.items()}
            if issubclass(base, BaseModel) and self._random.random() < 0.5:
                values["flag"] = self._random.random() < 0.5
                values["cents"] = 3
            return self._random.choice([base, base, child])(**values)

        return base, make

    def _dataclass(self, hints, traps):
        def post_init(instance):
            instance.cents *= 100
            instance.key = self._run(traps)

        specs = [*hints.items(), ("cents", int, 2)]
        specs += [("limit", int, None)] * ("invalid default" in traps)
        namespace = {"__post_init__": post_init} if traps & {"validator", "deadline"} else {}
        return make_dataclass(self._name(), specs, namespace=namespace)

    def _model(self, hints, traps):
        specs = {name: (hint, ...) for name, hint in hints.items()}
        cents = int
        if traps & {"validator", "deadline"}:
            cents = Annotated[cents, pydantic.AfterValidator(lambda n: n * 100 + self._run(traps))]
        if "serializer" in traps:
            cents = Annotated[cents, pydantic.PlainSerializer(lambda n: f"{n / 100:.2f}")]
        if "invalid default" in traps:
            specs["limit"] = self._random.choice([(int, Field(0, gt=0)), (date, "never")])
        return pydantic.create_model(self._name(), flag=(bool, True), cents=(cents, 2), **specs)

    def _run(self, traps):
        self.runs += 1
        if "deadline" in traps and self.is_late:
            raise ValueError("too late")
        return self.runs

    def _name(self):
        self._count += 1
        return f"{self._prefix}{self._count}"

    def _publish(self, cls):
        """Make a class a member of this module, as the journal of a durable function needs."""
        cls.__module__ = __name__
        globals()[cls.__name__] = cls
        return cls


@pytest.mark.parametrize(
    "seed",
    [*range(6), *(pytest.param(seed, marks=pytest.mark.campaign) for seed in range(6, 300))],
)
def test_generated_values_arrive_as_in_a_direct_call(seed, tmp_path, caplog):
    generator = Generator(seed)
    hint, make = generator.annotation(depth=3)
    value = make()
    if seed % 3 == 0:  # Pydantic does not accept these forms in a model
        hint = TypedDict("Outer", {"inner": ReadOnly[hint | UNSET]})  # noqa: UP013
        value = {"inner": value}
    generator.runs = 0
    generator.is_late = True
    codecs = [Compression(), Encryption({1: bytes(32)})] if seed % 2 else ()
    assert_arrives(hint, value, tmp_path, caplog, WAYS, codecs)
    assert generator.runs == 0
