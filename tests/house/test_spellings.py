"""Every public duration takes a timedelta, and every number of attempts is `max_attempts`."""

import ast
import importlib
import inspect
import re
import textwrap
from collections.abc import Iterator
from typing import Any

import pytest

from coord.aliases import Duration, alias_of, unit_of, warns_of_bare_ms
from coord.workers.schedules.setting_types import ScheduleSettings
from coord.workers.schedules.settings import SETTINGS
from tests.house.test_introspection import public_module
from tests.house.test_public_api import FACES, LAZY

MADE_BY_COORD = re.compile(r"\w+Reply|Session|Run|NewJob")
"""Classes whose instances programs get from a call, and do not construct."""
CLOCKS = {"now_s"}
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
        elif unit_of(name) and alias not in takes_timedelta:
            yield f"{alias} is not a Duration"
        elif alias in unused_arguments(function):
            yield f"ignores {alias}"
        elif takes_bare_ms_in_silence(function, name):
            yield f"takes {name} by position without a warning"


def takes_bare_ms_in_silence(function: Any, name: str) -> bool:
    parameter = inspect.signature(function).parameters.get(name)
    if unit_of(name) != "ms" or not parameter or parameter.kind is parameter.KEYWORD_ONLY:
        return False
    code = function.__init__ if inspect.isclass(function) else function
    return "warn_of_bare_ms" not in code.__code__.co_names


def unused_arguments(function: Any) -> set[str]:
    code = function.__init__ if inspect.isclass(function) else function
    nodes = list(ast.walk(ast.parse(textwrap.dedent(inspect.getsource(code)))))
    used = {each.id for each in nodes if isinstance(each, ast.Name)}
    return {each.arg for each in nodes if isinstance(each, ast.arg)} - used


@pytest.mark.parametrize("module", [*sorted({*FACES, *LAZY}), "coord.client.ops"])
def test_every_public_signature_has_the_standard_spellings(module: str) -> None:
    found = callables(public_module(module))
    assert [f"{each.__qualname__} {fault}" for each in found for fault in faults(each)] == []


def test_a_missing_or_ignored_spelling_is_found() -> None:
    def wait(ttl_ms: int, timeout_s: float, timeout: Duration) -> float:
        return ttl_ms + timeout_s

    assert sorted(faults(wait)) == ["has ttl_ms, but not ttl", "ignores timeout"]


def test_milliseconds_by_position_without_a_warning_are_found() -> None:
    def wait(ttl_ms: int = 0, *, ttl: Duration = 0) -> object:
        return ttl or ttl_ms

    assert list(faults(wait)) == ["takes ttl_ms by position without a warning"]
    assert list(faults(warns_of_bare_ms(wait))) == []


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
