"""Durations and `max_attempts` mean the same in either spelling."""

import math
from datetime import timedelta
from typing import TYPE_CHECKING

import msgspec
import pytest

from coord.aliases import ALIAS, AliasedMeta, Duration, from_data, milliseconds, to_ms, to_seconds
from coord.errors import Misuse


class Task(msgspec.Struct, metaclass=AliasedMeta, frozen=True, forbid_unknown_fields=True):
    delay_ms: int = 0
    attempts_max: int = 1
    args: dict[str, object] = {}
    then: "tuple[Task, ...] | None" = None
    if TYPE_CHECKING:
        delay: Duration = ALIAS
        max_attempts: int = ALIAS


@pytest.mark.parametrize(
    ("duration", "ms"),
    [
        (timedelta(hours=1), 3_600_000),
        (timedelta(days=3650, milliseconds=1), 315_360_000_001),
        (timedelta(0), 0),
        (timedelta(microseconds=1), 1),
        (timedelta(microseconds=-1), -1),
        (1.1, 1_100),
        (-1.5, -1_500),
        (30, 30_000),
    ],
)
def test_a_duration_is_rounded_but_never_to_zero(duration: Duration, ms: int) -> None:
    assert repr(milliseconds("delay", duration)) == repr(ms)


@pytest.mark.parametrize("value", ["5", True, float("nan"), float("inf"), [1]])
def test_invalid_duration_is_rejected_by_name(value: object) -> None:
    with pytest.raises(Misuse, match=r"delay .*a timedelta or a number of seconds"):
        milliseconds("delay", value)


def test_an_optional_duration_has_a_default_and_may_be_endless() -> None:
    assert (to_ms("ttl", None), to_ms("ttl", None, 7), to_ms("ttl", 2, 7)) == (None, 7, 2_000)
    assert (to_seconds("timeout", None, 7), to_seconds("timeout", "1m", 7)) == (7, 60)
    assert to_ms("timeout", math.inf) == to_seconds("timeout", math.inf) == math.inf


def test_a_struct_is_stored_without_its_aliases() -> None:
    task = Task(delay=timedelta(seconds=2), max_attempts=3)
    assert (task.delay, task.max_attempts) == (timedelta(seconds=2), 3)
    assert msgspec.json.encode(task) == b'{"delay_ms":2000,"attempts_max":3,"args":{},"then":null}'


def test_data_has_aliases_at_any_depth_but_not_in_values_of_users() -> None:
    data = {"then": [{"delay": 1.5, "max_attempts": 2, "args": {"delay": 1}}]}
    assert from_data(data, Task) == Task(then=(Task("1500ms", 2, {"delay": 1}),))
    with pytest.raises(msgspec.ValidationError, match=r"delay is given twice.*\$.then\[0\]"):
        from_data({"then": [{"delay": 1, "delay_ms": 1}]}, Task)
