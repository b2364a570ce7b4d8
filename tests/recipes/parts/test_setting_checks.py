"""Other processes judge the value of a setting as its programs do."""

import dataclasses
import enum
import math
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from uuid import UUID

import msgspec
import pydantic
import pytest
from msgspec import Meta

from coord.protocol.folders import DECLARATIONS
from coord.recipes import Config
from coord.recipes import config as config_module
from coord.recipes.parts.declarations import read_declarations
from coord.recipes.parts.setting_checks import SettingChecks, Verdict
from coord.recipes.parts.setting_declarations import DeclaredConfig, DeclaredSetting
from coord.recipes.parts.setting_types import SettingType
from coord.recipes.parts.setting_values import parse
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle


class Mode(enum.Enum):
    FAST = "fast"


class Level(enum.IntEnum):
    LOW = 1


class Lenient(enum.Enum):
    FAST = "fast"

    @classmethod
    def _missing_(cls, value: object) -> Lenient:
        return cls.FAST


class Ranking(msgspec.Struct, rename="kebab"):
    title_weight: float
    body: int = 1


class Tagged(msgspec.Struct, tag=True):
    body: int = 1


class Tree(msgspec.Struct):
    body: Tree | None = None


@dataclasses.dataclass
class Checked:
    body: int = 1

    def __post_init__(self) -> None:
        if self.body > 1:
            raise ValueError("too large")


class Row(TypedDict, total=False):
    body: int


class Pair(NamedTuple):
    first: int
    second: int = 0


class Pool(pydantic.BaseModel):
    size: int = pydantic.Field(1, alias="body")


class Open(pydantic.BaseModel, extra="allow"):
    size: int = 1


EXACT = [
    *(int, float, bool, str, bytes, date, datetime, timedelta, Decimal, UUID, Path, Any),
    *(int | None, Path | None, Mode | None, int | list[int], Literal["fast", 2], Mode, Level),
    *(list[int], set[int], tuple[int, ...], tuple[int, str], dict[str, int], dict[int, float]),
    *(Ranking, Row, list[Ranking], Annotated[int, Meta(ge=1, le=100)] | None),
    *(Annotated[str, Meta(pattern="^f")], Annotated[list[int], Meta(max_length=1)]),
    Annotated[datetime, Meta(tz=True)],
]
INEXACT = [Lenient, Tagged, Tree, Checked, Pair, Pool, Open, Pool | None, complex]
VALUES = [
    *(b"", b"1", b"2", b"0", b"250", b"2S", b"1.5", b"inf", b"yes", b"none", b"fast", b"\xff"),
    *(b"2027-01-10", b"2027-01-10T09:00:00", b"2027-01-10T09:00:00Z", b"PT5S", b'"fast"'),
    *(b"[]", b"[1]", b"[1, 1]", b'[1, "a"]', b"{}", b'{"1": 2}', b'{"body": 2}', b'{"body": "x"}'),
    *(b'{"body": {}}', b'{"title-weight": 2}', b'[{"title-weight": "inf"}]', b'{"type": "Tagged"}'),
    b"12345678-1234-5678-1234-567812345678",
]


def stored(kind: Any, default: object = None) -> DeclaredSetting:
    config = DeclaredConfig((DeclaredSetting.of("it", kind, default),))
    return DeclaredConfig.decode(msgspec.json.encode(config)).settings[0]


def is_accepted(value: bytes, kind: Any) -> bool:
    try:
        parse(value, kind)
    except ValueError:
        return False
    return True


@pytest.mark.parametrize("kind", [*EXACT, *INEXACT], ids=str)
def test_a_declaration_never_rejects_what_the_program_accepts(kind) -> None:
    declared = stored(kind)
    accepted = {value for value in VALUES if is_accepted(value, kind)}
    passed = {value for value in VALUES if not declared.find_error(value)}
    assert declared.type.is_exact == (kind in EXACT)
    assert passed == accepted if kind in EXACT else passed >= accepted


@pytest.mark.parametrize(
    ("kind", "is_found"), [(Row, True), (Checked, True), (Pool, True), (Open, False), (dict, False)]
)
def test_a_field_that_the_program_would_ignore_is_found(kind, is_found) -> None:
    assert bool(stored(kind).find_unknown_field(b'{"bdoy": 1}')) == is_found
    assert not stored(kind).find_unknown_field(b'{"body": 1}')


def test_only_booleans_numbers_and_durations_are_recorded_as_defaults() -> None:
    harmless = [True, 10, 0.5, math.inf, timedelta(seconds=30)]
    texts = ["true", "10", "0.5", "inf", "PT30S"]
    assert [stored(type(each), each).default for each in harmless] == texts
    assert not stored(float, math.inf).find_error(b"inf")

    class Login(msgspec.Struct):
        password: str = "hunter2"

    for secret in ("hunter2", b"hunter2", Path("hunter2"), ["hunter2"], Login(), object()):
        assert b"hunter2" not in msgspec.json.encode(stored(type(secret), secret))


@pytest.mark.parametrize(
    "damaged",
    [SettingType("future"), SettingType("int", limits={"pattern": "("}), SettingType("literal")],
)
def test_a_description_that_makes_no_sense_refuses_nothing(damaged) -> None:
    assert DeclaredSetting("it", damaged).find_error(b"2S") == ""


def program(client: LocalClient, kind: Any, prefix: str = "c/app/", name: str = "rate") -> Config:
    config = Config(client, prefix)
    config.setting(name, kind, None)
    return config


async def check(client: LocalClient, name: str, value: bytes) -> Verdict:
    await settle()
    return (await SettingChecks.read(client, b"c/app/")).check(name, value)


@in_loop
async def test_a_deployment_can_change_a_type() -> None:
    client = LocalCluster().client()
    async with program(client, int):
        assert "Expected `int`" in (await check(client, "rate", b"fast")).refusal
        async with program(client, Mode):
            verdict = await check(client, "rate", b"fast")
            assert (verdict.refusal, "only some" in verdict.warning) == ("", True)
            assert (await check(client, "rate", b"2S")).refusal
        assert (await check(client, "rate", b"fast")).refusal
    assert not (await check(client, "rate", b"fast")).refusal
    assert (await check(client, "rate", b"2S")).refusal


@pytest.mark.parametrize(
    ("prefix", "declared", "name"), [("c/", "app/rate", "rate"), ("c/app/db/", "rate", "db/rate")]
)
@in_loop
async def test_programs_with_a_shorter_or_longer_prefix_count(prefix, declared, name) -> None:
    client = LocalCluster().client()
    async with program(client, int, prefix, declared):
        assert (await check(client, name, b"2S")).refusal


@in_loop
async def test_an_unknown_name_only_warns() -> None:
    client = LocalCluster().client()
    assert await check(client, "anything", b"1") == Verdict()
    config = program(client, int, name="shard_1_size")
    config.on_change("index/", print, prefix=True)
    config.on_change("", print, prefix=True)
    async with config:
        assert await check(client, "index/a", b"1") == Verdict()
        for name, is_near in (("Shard1Size", True), ("shard_2_size", False), ("other", False)):
            verdict = await check(client, name, b"1")
            assert (verdict.refusal, name in verdict.warning) == ("", True)
            assert ("did you mean shard_1_size" in verdict.warning) == is_near


@in_loop
async def test_settings_that_are_added_later_replace_the_declaration(monkeypatch) -> None:
    monkeypatch.setattr(config_module, "_DECLARE_DELAY_S", 0)
    client = LocalCluster().client()
    async with Config(client, "c/app/") as config:
        await settle()
        assert not (await client.get(DECLARATIONS, prefix=True)).count
        for name in ("first", "second"):
            config.setting(name, int, 0)
            assert (await check(client, name, b"2S")).refusal
        assert len(await read_declarations(client, b"c/app/")) == 1
