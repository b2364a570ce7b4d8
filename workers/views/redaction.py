"""Hides values that look secret, and shortens long ones, before users' data is shown."""

import re
from typing import Any

from coord.workers.app.json_form import as_json
from coord.workers.jobs.bad_arguments import BadArguments
from coord.workers.jobs.job import plain_value
from coord.workers.reconcile.merge import same

TEXT_CHARS_MAX = 2_000
PARTS_MAX = 100  # elements shown of a list or an object
HIDDEN = "(hidden)"
_SECRET = re.compile(
    r"pass(word|wd|phrase|code)|secret|token|credential|authorization|cookie"
    r"|(api|private|access)[-_ ]?key|[-_](pass|pwd)\b",
    re.IGNORECASE,
)
_URL_PASSWORD = re.compile(r"(://[^\s/:@]*:)[^\s/]+@")


def redacted(value: object, *, full: bool = False) -> Any:
    """Return a value for JSON, in which texts under names like "password" are hidden.

    Args:
        value: arguments or a result of a job.
        full: do not shorten long values.
    """
    return _redacted(as_json(value), full)


def mentions_secret(text: str) -> bool:
    """Whether a text contains a word such as "password"."""
    return _SECRET.search(text) is not None


def redacted_pipeline(shown: dict[str, Any]) -> dict[str, Any]:
    """Return the JSON of a pipeline without secrets in its parameters and its jobs' arguments."""
    stages = shown["stages"]
    if isinstance(stages, list):  # those of an explanation
        stages = [stage | {"errors": redacted(stage["errors"])} for stage in stages]
    return shown | {"info": redacted(shown["info"]), "stages": stages}


def restored(new: dict[str, object], old: dict[str, object]) -> dict[str, object]:
    """Return edited arguments in which all that is as it was shown has its value from `old`.

    So hidden texts survive, and also what JSON changes, such as bytes and the number 1.0.

    Raises:
        BadArguments: it is not clear which value a hidden one stands for.
    """
    return _restored_entries(new, old, is_secret=False)


def _redacted(value: Any, full: bool, *, is_secret: bool = False) -> Any:
    match value:
        case dict():
            parts = {
                name: _redacted(each, full, is_secret=is_secret or mentions_secret(str(name)))
                for name, each in (value if full else _first(value)).items()
            }
            more = len(value) - len(parts)
            return {**parts, "…": f"and {more} more"} if more else parts
        case list():
            elements = [
                _redacted(each, full, is_secret=is_secret)
                for each in (value if full else value[:PARTS_MAX])
            ]
            more = len(value) - len(elements)
            return [*elements, f"… and {more} more"] if more else elements
        case str():
            text = HIDDEN if is_secret else _URL_PASSWORD.sub(rf"\1{HIDDEN}@", value)
            is_cut = len(text) > TEXT_CHARS_MAX and not full
            return f"{text[:TEXT_CHARS_MAX]}… ({len(value)} characters)" if is_cut else text
        case _:
            return value


def _first(value: dict[str, Any]) -> dict[str, Any]:
    return dict(list(value.items())[:PARTS_MAX])


def _restored_entries(
    new: dict[str, object], old: dict[str, object], is_secret: bool
) -> dict[str, object]:
    return {
        name: _restored(value, old.get(name), is_secret or mentions_secret(str(name)))
        for name, value in new.items()
    }


def _restored(new: object, old: object, is_secret: bool) -> object:
    if new == HIDDEN:
        if not isinstance(old, str):
            raise BadArguments(f"a value is {HIDDEN}, but its place has changed; enter it again")
        return old
    if _is_shown_as(old, new, is_secret):
        return old
    if isinstance(new, str) and f":{HIDDEN}@" in new:
        raise BadArguments(f"a changed URL has the password {HIDDEN}; enter it again")
    if isinstance(new, str) and is_secret and HIDDEN in new:
        raise BadArguments(f"a changed secret still contains {HIDDEN}; enter all of it again")
    if isinstance(new, dict):
        return _restored_entries(new, old if isinstance(old, dict) else {}, is_secret)
    if isinstance(new, list):
        before = old if isinstance(old, list) else []
        return [
            _restored(each, _origin(new, at, before, is_secret), is_secret)
            for at, each in enumerate(new)
        ]
    return new


def _origin(new: list[object], at: int, old: list[object], is_secret: bool) -> object:
    """Return the old element that one of an edited list comes from; None if that is unclear."""
    has_place = len(new) == len(old)
    if has_place and _is_shown_as(old[at], new[at], is_secret):
        return old[at]
    if isinstance(new[at], dict | list) and len(old) <= PARTS_MAX:
        if alike := [each for each in old if _is_shown_as(each, new[at], is_secret)]:
            return alike[0] if len(alike) == 1 else None
        has_place = has_place and not any(_is_shown_as(old[at], each, is_secret) for each in new)
    return old[at] if has_place else None


def _is_shown_as(stored: object, given: object, is_secret: bool) -> bool:
    return same(plain_value(_redacted(as_json(stored), full=True, is_secret=is_secret)), given)
