"""Values in plain form and back: models of Pydantic, and what handles return."""

import asyncio
import json
from dataclasses import dataclass
from datetime import UTC, datetime
from inspect import Parameter
from ipaddress import IPv4Address
from typing import Annotated, Any, Literal
from unittest.mock import Mock
from uuid import UUID, uuid4

import msgspec
import pytest
from fastapi.encoders import jsonable_encoder
from pydantic import (
    AliasChoices,
    AliasPath,
    Base64Bytes,
    BaseModel,
    Field,
    HttpUrl,
    Json,
    PositiveInt,
    RootModel,
    SecretStr,
    create_model,
    field_serializer,
)

from coord.recipes.progress import Progress
from coord.workers import App, Context, JobOutcome, Kit, State, as_json
from coord.workers.errors import BadArguments
from coord.workers.functions.runnable import published_parameters
from coord.workers.jobs.fleet.functions import Parameters
from coord.workers.jobs.job import JobId
from coord.workers.values.plain import from_plain, to_plain


class Item(BaseModel):
    name: str
    cents: int


class Order(BaseModel):
    number: int = Field(alias="no")
    by: str = Field(default="", validation_alias=AliasChoices("by", "from"))
    items: list[Item] = []
    at: datetime = Field(default_factory=lambda: datetime.now(UTC))
    key: UUID = Field(default_factory=uuid4)
    page: HttpUrl | None = None
    password: SecretStr = SecretStr("")
    data: bytes = b""

    @field_serializer("at")
    def _for_people(self, at: datetime) -> str:
        return f"{at:%d.%m.%Y}"


class Numbers(RootModel[list[int]]):
    pass


ORDER = Order.model_validate(
    {
        "no": 7, "from": "ann", "items": [Item(name="tea", cents=300)], "data": b"\xff\0",
        "page": "https://shop.example/7", "password": "secret",
    }
)  # fmt: skip


@pytest.mark.parametrize(
    ("value", "kind"),
    [
        (ORDER, Order),
        ([ORDER], list[Order]),
        ({"a": ORDER, "b": None}, dict[str, Order | None]),
        (Numbers([1, 2]), Numbers),
        (HttpUrl("https://shop.example/"), HttpUrl),
        (SecretStr("secret"), SecretStr),
    ],
)
def test_pydantic_types_round_trip(value: object, kind: Any) -> None:
    sent = msgspec.msgpack.decode(msgspec.msgpack.encode(to_plain(value)))
    assert from_plain(sent, kind) == value


def test_an_argument_may_be_a_model_or_what_it_is_made_of() -> None:
    app = App()

    @app.job
    def charge(order: Order, others: list[Order] = []) -> Order:  # noqa: B006
        return order

    plain = charge.call(ORDER).args["order"]
    assert charge.call(plain).args["order"] == plain  # type: ignore[arg-type]
    with pytest.raises(BadArguments, match=r"'others'.*items\.0\.cents: Field required"):
        charge.call(ORDER, [{"no": 1, "items": [{"name": "cup"}]}])  # type: ignore[list-item]


def test_return_values_of_handles_convert_to_json() -> None:
    job_id = JobId.parse("mail:5000000000000012a0000")
    outcome = JobOutcome(State.DONE, "send", result=msgspec.Raw(b'{"to": [1, 2]}'))
    found = jsonable_encoder({"id": job_id, "ending": outcome})
    assert found["id"] == "mail:5000000000000012a0000"
    assert (found["ending"]["state"], found["ending"]["result"]) == ("done", {"to": [1, 2]})
    assert msgspec.json.decode(msgspec.json.encode(dict(outcome))) == found["ending"]


class Card(BaseModel):
    kind: Literal["card"] = "card"
    note: str | None = None


class Wire(BaseModel, strict=True):
    kind: Literal["wire"] = "wire"
    source: IPv4Address
    scan: Base64Bytes
    extra: Json[Any]
    bank: str = Field(default="", validation_alias=AliasPath("account", "bank"))


@dataclass
class Basket:
    items: list[Item]


def test_models_in_unions_and_dataclasses_arrive_and_return_as_they_were() -> None:
    app = App()
    given = {"source": "127.0.0.1", "scan": b"YWJjZA==", "extra": "[1]", "account": {"bank": "b"}}
    ways: list[Card | Wire] = [Card(), Card(note=None), Wire.model_validate(given, strict=False)]

    @app.job(max_attempts=1)
    def pay(
        by: list[Annotated[Card | Wire, Field(discriminator="kind")]],
        basket: Basket,
        times: PositiveInt = 1,
    ) -> list[Card | Wire]:
        assert (by, basket.items) == (ways, ORDER.items)
        return by

    with Kit(app):
        handle = pay.enqueue(ways, Basket(ORDER.items))
        assert jsonable_encoder(handle.status())["job"]["name"] == "pay"
        back = handle.result()
        assert jsonable_encoder(handle.status())["state"] == "done"
    assert back == ways
    assert ["note" in each.model_fields_set for each in back] == [False, True, False]
    with pytest.raises(BadArguments, match="'times': Input should be greater than 0"):
        pay.call([], Basket([]), 0)


def test_releases_whose_models_differ_publish_different_parameters() -> None:
    def published(field: type) -> Parameters:
        model = create_model("Order", number=(field, ...))
        return published_parameters([Parameter("order", Parameter.KEYWORD_ONLY, annotation=model)])

    assert published(int) == published(int) != published(str)


def test_an_id_is_an_argument_also_as_older_versions_stored_it() -> None:
    job_id = JobId.parse("mail:5000000000000012a0000")
    for stored in (to_plain(job_id), {"queue": "mail", "item": job_id.item}):
        assert from_plain(stored, JobId).item == job_id.item


def test_return_values_of_stores_convert_to_json() -> None:
    app = App()

    @app.job(limits=("disk",))
    def scan(data: bytes = b"") -> bytes:
        return data

    with Kit(app):
        results = list(app.results([scan.enqueue(b"\xff")]))
        app.schedule("night", "0 3 * * *", scan.call())
        found = {
            "results": results,
            "counts": app.jobs.counts("default"),
            "page": app.jobs.list("default", State.DONE),
            "queue": app.jobs.view("default"),
            "schedule": app.schedules.get("night"),
        }
    shown = json.loads(json.dumps(as_json(found)))
    assert shown["counts"]["done"] == 1
    assert shown["page"]["jobs"][0]["ending"]["result"] == "/w=="
    assert jsonable_encoder(results) == shown["results"]
    assert jsonable_encoder(Progress(3, 10))["done"] == 3


def test_a_direct_call_has_the_types_of_the_function() -> None:
    app = App()

    @app.job
    def send(to: str) -> int:
        return len(to)

    @app.job(queue="mail")
    async def send_async(ctx: Context, to: str) -> int:
        return len(to)

    assert send("ann") == 3
    assert asyncio.run(send_async(Mock(), "ann")) == 3
    with pytest.raises(TypeError):
        send(3)
