"""Hides values that look secret, and shortens long ones, before users' data is shown."""

import re
from typing import Any

from coord.workers.app.json_form import as_json

TEXT_CHARS_MAX = 2_000
PARTS_MAX = 100  # elements shown of a list or an object
HIDDEN = "(hidden)"
_SECRET = re.compile(
    r"pass(word|wd|phrase|code)|secret|token|credential|authorization|(api|private|access)_?key",
    re.IGNORECASE,
)


def redacted(value: object, *, full: bool = False) -> Any:
    """Return a value for JSON, in which texts with names like "password" are hidden.

    Args:
        value: arguments or a result of a job.
        full: do not shorten long values.
    """
    return _redacted(as_json(value), full)


def redacted_pipeline(shown: dict[str, Any]) -> dict[str, Any]:
    """Return the JSON of a pipeline without secrets in its parameters and its jobs' arguments."""
    stages = shown["stages"]
    if isinstance(stages, list):  # those of an explanation
        stages = [stage | {"errors": redacted(stage["errors"])} for stage in stages]
    return shown | {"info": redacted(shown["info"]), "stages": stages}


def restored(new: dict[str, object], old: dict[str, object]) -> dict[str, object]:
    """Return edited arguments in which hidden values are replaced by those of `old`."""
    return {name: _restored(value, old.get(name)) for name, value in new.items()}


def _redacted(value: Any, full: bool) -> Any:
    match value:
        case dict():
            parts = {
                name: HIDDEN
                if isinstance(each, str) and _SECRET.search(name)
                else _redacted(each, full)
                for name, each in (value if full else _first(value)).items()
            }
            more = len(value) - len(parts)
            return {**parts, "…": f"and {more} more"} if more else parts
        case list():
            elements = [_redacted(each, full) for each in (value if full else value[:PARTS_MAX])]
            more = len(value) - len(elements)
            return [*elements, f"… and {more} more"] if more else elements
        case str() if len(value) > TEXT_CHARS_MAX and not full:
            return f"{value[:TEXT_CHARS_MAX]}… ({len(value)} characters)"
        case _:
            return value


def _first(value: dict[str, Any]) -> dict[str, Any]:
    return dict(list(value.items())[:PARTS_MAX])


def _restored(new: object, old: object) -> object:
    if new == HIDDEN and isinstance(old, str):
        return old
    if isinstance(new, dict) and isinstance(old, dict):
        return restored(new, old)
    if isinstance(new, list) and isinstance(old, list) and len(new) == len(old):
        return [_restored(each, before) for each, before in zip(new, old, strict=True)]
    return new
