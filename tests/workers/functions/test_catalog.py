"""What workers publish gives the same options as the application, and refuses no valid argument."""

import contextlib
import enum
from dataclasses import dataclass
from datetime import date, datetime
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple

import msgspec
import pytest

from coord.errors import Misuse
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.workers import App, Backoff, Order, Unique
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fleet.functions import KnownFunctions, decode_functions, encode_functions


class Colour(enum.Enum):
    RED = "red"


@dataclass
class Tree:
    size: int
    parts: "list[Tree] | None" = None


class Point(NamedTuple):
    x: int


VALUES = [
    None, True, 1, -1, 1.5, "red", "2027-01-01", "2027-01-01T03:00:00", b"x", [], [1], ["a"], {},
    {"size": 1, "more": 2}, {"size": "1"}, {"size": 1, "parts": [{"size": None}]},
]  # fmt: skip
EXACT = [
    int, float, str, bytes, bool, date, datetime, Path, Colour, Tree, Any, int | None, list[int],
    tuple[str, ...], dict[str, int], Literal["red", 1], Colour | None, Tree | list[int] | None,
    Annotated[int, msgspec.Meta(ge=0)],
]  # fmt: skip


def _release(hint: object = int, **options: Any) -> tuple[App, KnownFunctions]:
    def f(x): ...

    f.__annotations__["x"] = hint
    (app := App()).job(**options)(f)
    runnable = app._find("f")
    assert runnable is not None
    known = decode_functions(encode_functions(KnownFunctions(functions={"f": runnable.parameters})))
    assert known is not None
    return app, known


def _accepted(catalog: Catalog) -> set[str]:
    found = set()
    for value in VALUES:
        with contextlib.suppress(Misuse):
            found.add(repr(catalog.call("f", {"x": value}, {}).args))
    return found


@pytest.mark.parametrize("hint", [*EXACT, Point], ids=str)
def test_a_published_type_accepts_what_the_real_one_does(hint):
    app, known = _release(hint)
    real, published = _accepted(Catalog(app)), _accepted(Catalog(None, [known]))
    assert real
    assert real == published if hint in EXACT else real < published


def test_the_catalog_keeps_options_and_warns_of_those_it_cannot_apply():
    app, known = _release(
        queue="q", backoff=Backoff(base_ms=7), unique=Unique(key="{x}", policy="keep"),
        hard_limit=5,
        order=Order("k.{x}", "skip"), limits=("t.{x}",), headers={"a_ms": "b"},
    )  # fmt: skip
    assert Catalog(None, [known]).options("f") == app.job_type("f").default_options
    catalog = Catalog(None, [_release(queue="q", unique=Unique(key=lambda x: "k"))[1]])
    assert catalog.call("f", {"x": 1}, {}).options.queue == "q"
    assert "option unique is not applied" in catalog.warnings.pop()


def test_during_a_deployment_the_release_that_takes_the_arguments_counts():
    catalog = Catalog(None, [_release(int, queue="new")[1], _release(str, queue="old")[1]])
    assert [catalog.call("f", {"x": x}, {}).options.queue for x in (1, "a")] == ["new", "old"]


def test_thousands_of_functions_still_publish_their_options():
    one = msgspec.structs.replace(_release(queue="q")[1].functions["f"], shapes="x" * 500)
    value = encode_functions(KnownFunctions(functions={f"f{n}": one for n in range(5_000)}))
    assert len(value) < VALUE_BYTES_MAX
    known = decode_functions(value)
    assert known is not None
    assert known.functions["f0"].unprotected == one.unprotected != ()
    assert Catalog(None, [known]).call("f7", {"x": 1}, {}).options.queue == "q"
