"""Every public duration takes a timedelta, and every number of attempts is `max_attempts`."""

import importlib
import inspect
import re
from collections.abc import Iterator
from typing import Any

import pytest

from coord.aliases import Duration, alias_of
from coord.workers.schedules.setting_types import ScheduleSettings
from coord.workers.schedules.settings import SETTINGS
from tests.house.test_introspection import public_module
from tests.house.test_public_api import FACES, LAZY

MADE_BY_COORD = re.compile(r"\w+Reply|Session|Run|RunProgress|NewJob")
"""Classes whose instances programs get from a call, and do not construct."""
CLOCKS = {"now_s"}
SCHEDULE_SETTINGS = ScheduleSettings.__annotations__.keys()
"""These are the fields of a record, which keep their stored names too."""
UNITS = {"days", "hours", "minutes", "seconds", "ms"}


def callables(owner: Any) -> Iterator[Any]:
    """Yield the advertised functions, constructors and methods of a module or a class."""
    for name in getattr(owner, "__all__", dir(owner)):
        found = None if name.startswith("_") else getattr(owner, name, None)
        if not str(getattr(found, "__module__", "")).startswith("coord."):
            continue
        if inspect.isclass(found) and inspect.ismodule(owner):
            if owner.__name__ == "coord.client.ops":
                continue  # the requests that it imports
            yield from callables(found)
            if not MADE_BY_COORD.fullmatch(found.__name__):
                yield found
        elif inspect.isroutine(found) and callable(found):  # not a cached property
            yield found


def parameters(function: Any) -> dict[str, str]:
    """Return the annotation of each keyword, including those behind `**options: Unpack[...]`."""
    try:
        declared = inspect.signature(function).parameters.values()
    except ValueError:  # the constructor of an exception or a dict
        return {}
    found = {each.name: str(each.annotation) for each in declared}
    for each in declared:
        if each.kind is each.VAR_KEYWORD:
            for keys in getattr(each.annotation, "__args__", ()):
                found |= {name: str(kind) for name, kind in inspect.get_annotations(keys).items()}
    return found


def faults(function: Any) -> Iterator[str]:
    found = parameters(function)
    takes_timedelta = {name for name in found if re.search("timedelta|Duration", found[name])}
    if found.keys() & UNITS and not takes_timedelta:
        yield "takes no timedelta"
    for name in found.keys() - CLOCKS:
        if not (alias := alias_of(name)):
            continue
        if alias not in found:
            yield f"has {name}, but not {alias}"
        elif isinstance(getattr(function, alias, None), property):  # added by coord.aliases
            source = inspect.getsource(importlib.import_module(function.__module__))
            if not re.search(rf"\b{alias}: (Duration|int)", source):
                yield f"does not declare {alias} for type checkers"
        elif name not in SCHEDULE_SETTINGS or not found.keys() >= SCHEDULE_SETTINGS:
            yield f"has both {name} and {alias}"


@pytest.mark.parametrize("module", [*sorted({*FACES, *LAZY}), "coord.client.ops"])
def test_every_public_signature_has_the_standard_spellings(module: str) -> None:
    found = callables(public_module(module))
    assert [f"{each.__qualname__} {fault}" for each in found for fault in faults(each)] == []


def test_a_missing_or_doubled_spelling_is_found() -> None:
    def wait(ttl_ms: int, timeout_s: float, timeout: Duration) -> float:
        return ttl_ms + timeout_s

    assert sorted(faults(wait)) == ["has both timeout_s and timeout", "has ttl_ms, but not ttl"]


def test_type_checkers_know_every_setting_of_a_schedule() -> None:
    given_otherwise = {
        "cron",
        "every_ms",
        "repeat",
        "start",
        "at",
        "zone",
        "job",
        "args",
        "pipeline",
        "days_off",
    }
    names = set(SETTINGS) - given_otherwise - {"gaps"}  # made by `skip` and `pause`
    spellings = names | {alias_of(name) or name for name in names}
    assert ScheduleSettings.__annotations__.keys() == spellings | {"calendar", "expires_ms", "note"}
