"""The JSON Schema of a function: what forms show, and what is checked without the application."""

import enum
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
import pytest

from coord.workers import App
from coord.workers.errors import BadArguments
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fleet.functions import KnownFunctions, decode_functions, encode_functions

pydantic = pytest.importorskip("pydantic")


class Urgency(enum.IntEnum):
    LOW = 1
    HIGH = 2


class Offer(pydantic.BaseModel):  # type: ignore[name-defined,misc]
    model_config = pydantic.ConfigDict(extra="forbid")
    percent: int = pydantic.Field(10, le=100, description="The discount")
    code: str = pydantic.Field(max_length=4, pattern="^[A-Z]+$")
    until: date | None = None
    urgency: Urgency = Urgency.LOW
    channels: list[Literal["app", "mail"]] = pydantic.Field([])


class Clamped(pydantic.BaseModel):  # type: ignore[name-defined,misc]
    percent: Annotated[int, pydantic.Field(le=100), pydantic.BeforeValidator(lambda n: min(n, 100))]


@dataclass
class Server:
    host: str = "mail"
    password: str = "nested-s3cret"


@dataclass
class Tree:
    parts: list["Tree"]


app = App()
SERVER = Server()


@app.job(name="push", queue="push")
def push(
    title: Annotated[str, msgspec.Meta(max_length=5)] = "你好",
    offer: Offer | None = None,
    clamped: Clamped | None = None,
    share: Annotated[float, msgspec.Meta(gt=0, description="Of all customers")] = 1.0,
    urgency: Urgency = Urgency.HIGH,
    max_tokens: int = 7,
    api_key: str = "named-s3cret",
    url: str = "https://ann:url-s3cret@example.org",
    login: pydantic.SecretStr = pydantic.SecretStr("typed-s3cret"),  # type: ignore[name-defined]  # noqa: B008
    server: Server = SERVER,
    tree: Tree | None = None,
    price: Decimal = Decimal(1),
    wait: timedelta = timedelta(1),
    path: Path = Path(),
    data: Annotated[bytes, msgspec.Meta(max_length=3)] = b"",
    pair: tuple[int, str] = (1, ""),
    counts: dict[int, int] | None = None,
) -> None:
    """Send a push.

    Args:
        title: What the phone
            shows first.
    """


def published(**changes: str) -> Catalog:
    found = app._find("push")
    assert found is not None
    known = KnownFunctions(functions={"push": msgspec.structs.replace(found.parameters, **changes)})
    return Catalog(None, [decode_functions(encode_functions(known)) or KnownFunctions()])


def test_a_schema_has_defaults_bounds_descriptions_enums_and_models() -> None:
    schema = published().schema("push")
    assert schema is not None
    assert schema == Catalog(app).schema("push")
    fields = schema["properties"]
    assert schema["description"] == "Send a push."
    assert list(fields)[:3] == ["title", "offer", "clamped"]
    assert fields["title"] == {
        "type": "string", "maxLength": 5, "default": "你好",
        "description": "What the phone shows first.",
    }  # fmt: skip
    assert fields["urgency"]["x-enum-varnames"] == ["LOW", "HIGH"]
    assert fields["max_tokens"]["default"] == 7
    offer = fields["offer"]["anyOf"][0]["properties"]
    assert {"maximum": 100, "default": 10}.items() <= offer["percent"].items()
    assert offer["urgency"]["x-enum-varnames"] == ["LOW", "HIGH"]
    assert "$ref" not in str(schema)


def test_no_secret_default_is_published() -> None:
    assert "s3cret" not in str(published().published)


def test_a_function_of_an_older_worker_has_types_but_no_defaults() -> None:
    schema = published(schema="").schema("push")
    assert schema is not None
    assert schema["properties"]["max_tokens"] == {"type": "integer"}


@pytest.mark.parametrize(
    ("args", "fault"),
    [
        ({"offer": {"code": "A", "percent": 500}}, "percent: must be at most 100"),
        ({"offer": {"code": "A", "percent": "500"}}, "percent: must be at most 100"),
        ({"offer": {"code": "A", "percent": "many"}}, "percent: expected integer"),
        ({"offer": {"code": "a"}}, "code: must match"),
        ({"offer": {"code": "A", "channels": ["fax"]}}, "channels: 0: must be one of"),
        ({"offer": {"code": "A", "precent": 1}}, "precent is unknown"),
        ({"offer": {}}, "code is missing"),
        ({"offer": []}, "expected object"),
        ({"title": "一二三四五六"}, "at most 5 characters"),
        ({"share": 0}, "more than 0"),
        ({"title": "一二三四五", "share": 1, "offer": None}, ""),
        ({"offer": {"code": "A", "percent": "50", "until": "2030-01-01", "urgency": 2}}, ""),
        ({"clamped": {"percent": 500}}, ""),
        ({"tree": {"parts": [{"parts": [{"parts": [{"parts": []}]}]}]}}, ""),
        ({"price": 1.5, "wait": "PT5S", "path": "a", "data": b"abc", "login": "x"}, ""),
        ({"price": "1.5", "pair": [2, "b"], "counts": {1: 2}}, ""),
    ],
)
def test_the_published_schema_refuses_what_the_function_refuses(
    args: dict[str, Any], fault: str
) -> None:
    for catalog, words in ((published(), fault), (Catalog(app), "argument")):
        if fault:
            with pytest.raises(BadArguments, match=words):
                catalog.call("push", args, {})
        else:
            assert catalog.call("push", args, {}).args == args


class _Button(pydantic.BaseModel):  # type: ignore[name-defined,misc]
    label: str = ""


class _Note(pydantic.BaseModel):  # type: ignore[name-defined,misc]
    audience: str = "all"
    buttons: list[_Button] | None = None
    extras: dict[str, int] | None = None


@pytest.mark.parametrize(
    ("note", "ignored"),
    [
        ({"audience": "test", "buttons": None, "extras": {"any": 1}}, []),
        ({"audiense": "test"}, ["audiense"]),
        ({"buttons": [{"label": "a"}, {"lable": "b"}]}, ["buttons.lable"]),
    ],
)
def test_a_field_that_a_model_would_ignore_gets_a_warning(note, ignored):
    app = App()

    @app.job(name="send")
    def send(note: _Note) -> None:
        pass

    catalog = Catalog(app)
    catalog.call("send", {"note": note}, {})
    assert catalog.warnings == {
        f"job send: note has no field {it!r}; it is ignored" for it in ignored
    }
