"""Values with the forms of format level 9, whose notes and shapes are in golden files."""

from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Annotated, ReadOnly, TypedDict
from zoneinfo import ZoneInfo

import pydantic
from pydantic_core import MISSING

LESSON = datetime(2031, 3, 25, 9, tzinfo=ZoneInfo("Europe/Berlin"))


class Line(TypedDict, extra_items=str):
    price: ReadOnly[Decimal]


@dataclass
class Basket:
    cents: int
    line: Line
    by_name: frozendict[str, Decimal]

    def __post_init__(self):
        self.cents *= 100


class Order(pydantic.BaseModel):
    cents: Annotated[int, pydantic.AfterValidator(lambda euros: euros * 100)]
    due: datetime = pydantic.Field(alias="dueAt")
    price: Decimal | MISSING = MISSING
    token: str = pydantic.Field("", exclude=True)
    _label: str = ""

    @pydantic.model_validator(mode="after")
    def label(self):
        self._label = f"{self.cents} cents"
        return self


def make_values(token=""):
    basket = Basket(5, {"price": Decimal(1)}, frozendict(tea=Decimal(2)))
    return basket, Order(cents=5, dueAt=LESSON, price=3, token=token)
