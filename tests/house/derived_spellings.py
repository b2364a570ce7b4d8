"""What `make api` writes for type checkers about the other spellings of options and settings."""

import enum
import inspect
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_args, get_origin

from coord.aliases import alias_of, unit_of
from coord.workers.jobs.job import Job
from coord.workers.pipelines.spec import JobTemplate
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.settings import SETTING_TYPES
from tests.house.blocking_types import ROOT, tidied

QUALIFIED = re.compile(r"([\w.]+)\.(\w+)")
SETTING_TYPES_PATH = ROOT / "workers" / "schedules" / "setting_types.py"
# When it is due and what it starts are arguments of their own; `skip` and `pause` make gaps.
GIVEN_OTHERWISE = {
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
    "gaps",
}
_DAY, _DEADLINE = "datetime.date | str", "coord.aliases.Duration | datetime.time | str"
GIVEN_AS = {
    "anchor": "datetime.datetime | str",
    "calendar": "coord.workers.timetable.calendar.Calendar | dict[str, object] | None",
    "first_day": f"{_DAY} | None",
    "last_day": f"{_DAY} | None",
    "exclude": f"collections.abc.Sequence[{_DAY}] | datetime.date",
    "start_by": _DEADLINE,
    "finish_by": _DEADLINE,
    "order": "coord.workers.jobs.calls.order.Order | str | None",
    "note": "str",
}
"""The settings that take more than the type of their field, or have no field."""


def spellings(name: str, kind: str) -> Iterator[str]:
    """Yield the lines of a TypedDict for a field and its alias."""
    if alias := alias_of(name):
        duration = "coord.aliases.Duration" + (" | str" if alias == "recompute" else "")
        yield f"    {alias}: {duration if unit_of(name) else kind}\n"
    yield f"    {name}: {kind}\n"


def typed_dict(path: Path, purpose: str, name: str, about: str, lines: list[str]) -> str:
    """Return a module with one TypedDict, and the imports for the qualified names in its lines."""
    body = f'class {name}(typing.TypedDict, total=False):\n    """{about}"""\n\n{"".join(lines)}'
    imports = "".join(f"from {home} import {each}\n" for home, each in QUALIFIED.findall(body))
    return tidied(f'"""{purpose}"""\n\n' + imports + QUALIFIED.sub(r"\2", body), path)


def _given_as(kind: object) -> str:
    if isinstance(kind, enum.EnumMeta):
        words = ", ".join(repr(each.value) for each in list[enum.Enum](kind))
        return f"{inspect.formatannotation(kind)} | typing.Literal[{words}]"
    if get_origin(kind) is tuple:
        return f"collections.abc.Sequence[{inspect.formatannotation(get_args(kind)[0])}]"
    has_notes = hasattr(kind, "__metadata__")
    return _given_as(get_args(kind)[0]) if has_notes else inspect.formatannotation(kind)


def _schedule_settings() -> str:
    kinds = {name: _given_as(kind) for name, kind in SETTING_TYPES.items()} | GIVEN_AS
    lines = [
        line.replace(" dict[", " collections.abc.Mapping[")
        for name, kind in kinds.items()
        if name not in GIVEN_OTHERWISE
        for line in spellings(name, kind)
    ]
    lines.append("    expires_ms: int\n")  # as the field of Schedule is called
    purpose = "Schedule settings for type checkers; written by `make api` from `settings.py`."
    about = "All settings of a schedule except for when it is due and what it starts."
    return typed_dict(SETTING_TYPES_PATH, purpose, "ScheduleSettings", about, lines)


def _with_aliases(struct: Any) -> tuple[Path, str]:
    """Return the module of a struct, with a line for each alias of its fields."""
    path, source = Path(inspect.getfile(struct)).resolve(), inspect.getsource(struct)
    lines = [
        f"        {alias}: {'Duration' if unit_of(name) else 'int'} = ALIAS\n"
        for name in struct.__struct_fields__
        if (alias := alias_of(name))
    ]
    lines.sort(key=lambda line: (line not in source, source.find(line)))  # new ones go last
    derived = re.sub(r"(?m)(^ {8}\w+: \w+ = ALIAS\n)+", "".join(lines), source)
    return path, path.read_text().replace(source, derived)


def derived_files() -> dict[Path, str]:
    """Return the text that each of these files must have."""
    structs = map(_with_aliases, (Job, JobTemplate, Schedule))
    return {SETTING_TYPES_PATH: _schedule_settings(), **dict(structs)}
