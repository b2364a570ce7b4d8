"""Arguments: checked where they are given and where they run, plain in between."""

import dataclasses
import enum
import functools
import logging
import math
import os
from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import Decimal
from fractions import Fraction
from http import HTTPMethod, HTTPStatus
from numbers import Real
from pathlib import Path, PurePosixPath
from typing import Any

import attrs
import msgspec
import pytest

from coord.errors import Misuse
from coord.workers.errors import BadArguments
from coord.workers.functions.arguments import Signature
from coord.workers.functions.context import Context
from coord.workers.jobs.job import Job, decode_job, encode_job


@dataclasses.dataclass
class Point:
    x: int
    y: float = 0.0


@attrs.frozen
class Name:
    first: str


class Item(msgspec.Struct):
    sku: str
    raw: bytes = b""


class Colour(enum.Enum):
    RED = "red"


class Strange:
    pass


class UserId(int):
    pass


class Metres:
    """A number of some library."""

    def __init__(self, metres: float) -> None:
        self._metres = metres

    def __float__(self) -> float:
        return float(self._metres)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, (float, Metres)) and float(self) == float(other)


class Flag:
    """An array without dimensions, as numpy's scalars are."""

    shape = ()

    def __float__(self) -> float:
        return 1.0

    def item(self) -> bool:
        return True


def travelled(args: dict[str, Any]) -> dict[str, Any]:
    """Return arguments as they arrive at a worker."""
    job = decode_job(encode_job(Job("f", args)))
    assert job is not None
    return job.args


def called(function: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    """Call a function the long way round."""
    signature = Signature("f", function)
    positional, named = signature.unpack(travelled(signature.bind(args, kwargs)))
    return function(*positional, **named)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (int, 3),
        (str, "é"),
        (bytes, b"\xff"),
        (float, math.inf),
        (Point, Point(1, 2.5)),
        (Name, Name("ann")),
        (Item, Item("a", b"\x00")),
        (Colour, Colour.RED),
        (datetime, datetime(2026, 1, 2, tzinfo=UTC)),
        (list[Point], [Point(1)]),
        (dict[int, str], {1: "a"}),
        (set[int], {1, 2}),
        (int | None, None),
        (Any, {"a": [1, None, "b"]}),
        (Path, Path("/data/a.txt")),
        (dict[str, PurePosixPath], {"a": PurePosixPath("b")}),
        (os.PathLike[str], Path("a")),
        (Decimal, Decimal("1.10")),
        (Fraction, Fraction(1, 3)),
        (Fraction, Fraction(1, 2**40)),
        (Real, 3.5),
        (UserId, UserId(3)),
        (Metres, Metres(1.5)),
    ],
)
def test_an_annotated_argument_arrives_as_it_was_given(hint: Any, value: Any) -> None:
    def function(argument: Any) -> Any:
        return argument

    function.__annotations__["argument"] = hint
    found = called(function, value)
    assert found == value
    assert type(found) is type(value)


@pytest.mark.parametrize(
    ("value", "plain"),
    [(Metres(2), 2.0), (UserId(3), 3), (Flag(), True), (Fraction(1, 4), 0.25)],
)
def test_a_number_of_any_library_is_a_number_where_nothing_is_annotated(
    value: Any, plain: object
) -> None:
    def function(x):
        return x

    found = called(function, value)
    assert (found, type(found)) == (plain, type(plain))


@pytest.mark.parametrize("value", [Decimal(10), {"due": date(2027, 1, 1)}, {1}])
def test_a_value_that_would_change_needs_an_annotation(value: Any) -> None:
    def function(x): ...

    def accepting(x: Any): ...

    with pytest.raises(BadArguments, match="annotate the parameter 'x'"):
        called(function, value)
    called(accepting, value)


def test_arguments_are_named_defaults_left_out_and_kinds_kept() -> None:
    def function(a: int, /, b: int, *, c: int = 3, **rest: int) -> tuple[Any, ...]:
        return a, b, c, rest

    assert Signature("f", function).bind((1,), {"b": 2, "d": 4}) == {"a": 1, "b": 2, "d": 4}
    assert called(function, 1, 2, d=4) == (1, 2, 3, {"d": 4})


def test_a_missing_keyword_only_argument_is_named_in_the_error() -> None:
    def function(*, n: int) -> None: ...

    with pytest.raises(BadArguments, match="'n'"):
        Signature("f", function).bind((), {})


def test_a_context_comes_first_and_is_no_argument() -> None:
    def with_context(ctx: Context, n: int) -> None: ...

    def without(ctx: int) -> None: ...

    signature = Signature("f", with_context)
    assert signature.takes_context
    assert signature.bind((3,), {}) == {"n": 3}
    assert not Signature("f", without).takes_context


def test_annotations_that_cannot_be_resolved_are_not_checked_yet_a_context_is_known() -> None:
    def function(ctx: "Context", n: "Missing") -> None: ...  # type: ignore[name-defined]  # noqa: F821

    signature = Signature("f", function)
    assert signature.takes_context
    assert signature.bind(("anything",), {}) == {"n": "anything"}


def test_a_hint_is_resolved_when_its_class_is_there_and_only_its_argument_waits_for_it(
    caplog: pytest.LogCaptureFixture,
) -> None:
    names: dict[str, Any] = {}
    code = "def ship(order: 'Order', n: int, at: 'list[Missing]' = ()) -> 'Order': ..."
    exec(code, names)
    signature = Signature("ship", names["ship"])
    assert signature.returns is Any
    names["Order"] = Point
    assert signature.returns is Point
    assert signature.unpack({"order": {"x": 1}, "n": 2, "at": ["a"]}) == (
        [],
        {"order": Point(1), "n": 2, "at": ["a"]},
    )
    with pytest.raises(BadArguments, match="'n'"):
        signature.bind((Point(1), "two"), {})
    signature.bind((Point(1), 2, [3]), {})
    said = [each.getMessage() for each in caplog.records if "'at'" in each.getMessage()]
    assert len(said) == 1
    assert "'Missing' is not defined" in said[0]


def test_hints_behind_a_decorator_mean_the_names_of_the_function_itself() -> None:
    names: dict[str, Any] = {"Place": Point}
    exec("def go(to: 'Place') -> None: ...", names)

    @functools.wraps(names["go"])
    def decorated(*args: Any, **kwargs: Any) -> Any:
        return names["go"](*args, **kwargs)

    assert Signature("go", decorated).unpack({"to": {"x": 1}}) == ([], {"to": Point(1)})


def test_a_context_may_be_left_out_in_a_call_and_is_no_later_parameter() -> None:
    def function(ctx: Context | None = None, n: int = 0) -> None: ...

    def misplaced(n: int, ctx: Context) -> None: ...

    assert Signature("f", function).takes_context
    with pytest.raises(Misuse, match="ctx: a Context must be the first parameter"):
        Signature("f", misplaced)


@pytest.mark.parametrize("hint", [dict, dict | None, dict[str, list]])
def test_a_value_that_would_change_inside_a_bare_container_is_refused(hint: Any) -> None:
    def function(order, anything: dict[str, Any], prices: dict[str, list[Decimal]]) -> None: ...

    function.__annotations__["order"] = hint
    signature = Signature("f", function)
    prices = {"tea": [Decimal(10)]}
    assert signature.bind(({"tea": [10]}, prices, prices), {})["anything"] == {"tea": ["10"]}
    with pytest.raises(BadArguments, match="'order' has a Decimal"):
        signature.bind((prices, {}, {}), {})


def test_an_enum_that_equals_its_value_is_accepted_inside_a_bare_container() -> None:
    def function(order: dict) -> None: ...

    signature = Signature("f", function)
    order = {"method": HTTPMethod.GET, "statuses": [HTTPStatus.OK]}
    assert signature.bind((order,), {})["order"] == {"method": "GET", "statuses": [200]}
    with pytest.raises(BadArguments, match="'order' has a Decimal"):
        signature.bind((order | {"price": Decimal(10)},), {})


def test_an_argument_whose_type_is_converted_warns_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    def function(when: Any, pair, words, at: datetime) -> None: ...

    signature = Signature("f", function)
    now = datetime(2026, 1, 2, tzinfo=UTC)
    with caplog.at_level(logging.WARNING):
        for _ in range(2):
            signature.bind((now, (1, 2), ["a"], now), {})
    said = [each.getMessage() for each in caplog.records]
    assert [each.split(" is converted")[0] for each in said] == [
        "job f: argument 'when' (datetime)",
        "job f: argument 'pair' (tuple)",
    ]


@pytest.mark.parametrize(
    ("args", "kwargs", "why"),
    [
        ((), {}, "'n'"),
        ((1, "a", 3), {}, "too many positional"),
        ((1,), {"colour": 1}, "'colour'"),
        (("one",), {}, "argument 'n': Expected `int`, got `str`"),
        ((True,), {}, "argument 'n'"),
        ((1, Strange()), {}, "argument 'text'"),
        ((1, 5), {}, "argument 'text': Expected `str`"),
    ],
)
def test_arguments_that_do_not_fit_are_refused_by_name(
    args: tuple[Any, ...], kwargs: dict[str, Any], why: str
) -> None:
    def function(n: int, text: str = "") -> None: ...

    with pytest.raises(BadArguments, match=why) as caught:
        Signature("mail.send", function).bind(args, kwargs)
    assert "mail.send" in str(caught.value)


@pytest.mark.parametrize(
    ("kept", "why"),
    [
        ({}, "missing a required argument: 'n'"),
        ({"n": 1, "colour": 2}, "unexpected argument 'colour'"),
        ({"n": "1"}, "argument 'n'"),
    ],
)
def test_the_worker_refuses_what_no_longer_fits_the_function(
    kept: dict[str, Any], why: str
) -> None:
    def function(n: int, text: str = "") -> None: ...

    with pytest.raises(BadArguments, match=why):
        Signature("f", function).unpack(kept)


def test_unserializable_arguments_are_rejected_whatever_the_annotation() -> None:
    def function(x: Strange, y: Any = None) -> None: ...

    with pytest.raises(BadArguments, match="argument 'x'"):
        Signature("f", function).bind((Strange(),), {})
    with pytest.raises(BadArguments, match="argument 'y'"):
        Signature("f", function).bind((1,), {"y": Strange()})


def test_an_annotation_the_checker_cannot_use_is_not_checked() -> None:
    def function(x: list[int] | set[int]) -> None: ...

    assert Signature("f", function).bind((["a"],), {}) == {"x": ["a"]}


def test_an_argument_given_by_position_and_by_keyword_is_rejected() -> None:
    def resize(path: str, /, **more: object) -> None: ...

    with pytest.raises(BadArguments, match="'path' is given twice"):
        Signature("resize", resize).bind(("a.png",), {"path": "b.png"})


def test_bytes_are_decoded_from_base64_and_other_text_is_rejected() -> None:
    def weigh(data: bytes) -> None: ...

    signature = Signature("weigh", weigh)
    assert signature.read({"data": "AP8="}) == {"data": b"\x00\xff"}
    with pytest.raises(
        BadArguments, match="weigh: argument 'data': 'abc' is not a valid base64 string"
    ):
        signature.read({"data": "abc"})
