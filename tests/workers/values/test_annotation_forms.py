"""Input is converted wherever its annotation is known, and stored values keep their meaning."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import LiteralString, ReadOnly, TypedDict, Unpack

import msgspec
import pytest

from coord.workers import App, BadArguments, Flow, Kit
from coord.workers.flows.values import Values
from coord.workers.jobs.lifecycle.durable import mark_of
from coord.workers.values.conversion import convert
from coord.workers.values.note_reader import read_with_note
from tests.workers.values.new_forms import LESSON, Basket, Line, Order, make_values

GOLDEN = Path(__file__).parents[2] / "golden"
UNSET = sentinel("UNSET")
type Nested = Decimal | list[Nested]


@dataclass
class Opened:
    door: str


@dataclass
class Closed:
    door: str


class Options(TypedDict, total=False, extra_items=date):
    price: ReadOnly[Decimal]
    options: int


@pytest.mark.parametrize(
    ("hint", "plain", "expected"),
    [
        (Decimal | UNSET, "1.5", Decimal("1.5")),
        (list[Decimal | UNSET | None], ["1", None], [Decimal(1), None]),
        (Line, {"price": "1", "coupon": "X"}, {"price": Decimal(1), "coupon": "X"}),
        (Nested, ["1", [["2"]]], [Decimal(1), [[Decimal(2)]]]),
        (tuple[LiteralString, Decimal], ["a", "1"], ("a", Decimal(1))),
        (tuple[Decimal, Opened | Closed], ["1", {"door": "a"}], (Decimal(1), {"door": "a"})),
        (dict[int, Decimal | Callable[[], int]], {"1": "2"}, {1: Decimal(2)}),
        (Decimal | str, "1", "1"),
    ],
)
def test_an_unknown_part_does_not_affect_the_others(hint, plain, expected):
    assert repr(convert(plain, hint)) == repr(expected)


@pytest.mark.parametrize(
    ("hint", "plain"),
    [(Decimal | UNSET, "many"), (Line, {"price": "1", "coupon": 5}), (list[Opened | Closed], "a")],
)
def test_the_known_parts_are_checked(hint, plain):
    with pytest.raises(msgspec.ValidationError):
        convert(plain, hint)


def test_each_unpacked_keyword_has_its_own_annotation():
    app = App()

    @app.job
    def show(**options: Unpack[Options]) -> str:
        return repr(options)

    given = {"price": Decimal(12), "options": 1, "due": date(2031, 1, 2)}
    with Kit(app):
        assert show.enqueue(**given).result() == repr(given)
        with pytest.raises(BadArguments, match="'price'"):
            show.enqueue(price="many")


def test_a_journal_that_older_workers_would_read_differently_has_a_newer_format():
    app = App()
    readings = set()

    def prices():
        return frozendict(tea=Decimal(12))

    @app.job
    def lesson() -> datetime:
        return LESSON

    @app.job
    def plan(flow: Flow, is_child: bool) -> None:
        if is_child:
            readings.add((lesson.enqueue().result() + timedelta(weeks=1)).isoformat())
        else:
            readings.add(flow.step(prices)["tea"] * 3)
        flow.sleep(hours=1)
        flow.wait("never")

    with Kit(app) as kit:
        handles = [plan.enqueue(is_child) for is_child in (False, True)]
        kit.advance(hours=1)
        assert [mark_of(handle.status().job).format for handle in handles] == [6, 6]
    assert readings == {36, "2031-04-01T09:00:00+02:00"}


def read_golden(name):
    golden = json.loads((GOLDEN / name).read_text())
    plain, value, shape = (bytes.fromhex(golden[key]) for key in ("plain", "value", "shape"))
    noted = read_with_note(
        golden["note"], msgspec.msgpack.decode(plain), tuple[Basket, Order], "it"
    )
    return noted, Values(None, "job").decode(value, shape=shape)


@pytest.mark.filterwarnings("ignore:.*ReadOnly")
def test_values_of_format_level_8_are_restored_as_they_were_stored(caplog):
    noted, recorded = read_golden("new-forms-level-8.json")
    assert noted == make_values("stored")
    assert recorded[1] == make_values("stored")[1]
    assert caplog.messages == []


@pytest.mark.filterwarnings("ignore:.*ReadOnly")
def test_values_of_format_level_9_stay_readable(caplog):
    for values in read_golden("new-forms-level-9.json"):
        assert values == make_values()
        assert values[1].due.tzinfo is LESSON.tzinfo
    assert caplog.messages == []
