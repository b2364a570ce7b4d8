"""Hides values that look secret, and shortens long ones, before users' data is shown."""

from enum import IntEnum
from typing import Any

from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.secret_patterns import (
    HIDDEN,
    hide_url_secrets,
    is_quantity,
    mentions_secret,
)
from coord.workers.jobs.job import plain_value
from coord.workers.json_form import as_json
from coord.workers.reconcile.merge import same

TEXT_CHARS_MAX = 2_000
PARTS_MAX = 100  # elements shown of a list or an object


class _Redaction(IntEnum):
    """What is hidden under a name, at any depth."""

    NONE = 0
    TEXTS = 1  #: its numbers only measure something, as in "max_tokens"
    ALL = 2

    def under(self, name: object) -> _Redaction:
        """Return the secrecy of the field `name` within a value that has this secrecy."""
        if not mentions_secret(str(name)):
            return self
        return max(self, _Redaction.TEXTS if is_quantity(str(name)) else _Redaction.ALL)


def redacted(value: object, *, full: bool = False) -> Any:
    """Return a value for JSON, without the texts and numbers under names like "password".

    Args:
        value: arguments or a result of a job.
        full: do not shorten long values.
    """
    return _redact(as_json(value), full)


def redacted_pipeline(shown: dict[str, Any]) -> dict[str, Any]:
    """Return the JSON of a pipeline without secrets in its parameters and its jobs' arguments."""
    stages = shown["stages"]
    if isinstance(stages, list):  # those of an explanation
        stages = [stage | {"errors": redacted(stage["errors"])} for stage in stages]
    return shown | {"info": redacted(shown["info"]), "stages": stages}


def restored(new: dict[str, object], old: dict[str, object]) -> dict[str, object]:
    """Return edited arguments, with the values from `old` wherever the user changed nothing.

    This preserves hidden values, and values that JSON changes, such as bytes and the number 1.0.

    Raises:
        BadArguments: it is not clear which value a hidden one stands for.
    """
    return _restore_entries(new, old, _Redaction.NONE)


def _redact(value: Any, full: bool, secrecy: _Redaction = _Redaction.NONE) -> Any:
    match value:
        case dict():
            parts = {
                name: _redact(element, full, secrecy.under(name))
                for name, element in (value if full else _truncate_dict(value)).items()
            }
            omitted_count = len(value) - len(parts)
            return {**parts, "…": f"and {omitted_count} more"} if omitted_count else parts
        case list():
            elements = [
                _redact(element, full, secrecy)
                for element in (value if full else value[:PARTS_MAX])
            ]
            omitted_count = len(value) - len(elements)
            return [*elements, f"… and {omitted_count} more"] if omitted_count else elements
        case str():
            text = HIDDEN if secrecy else hide_url_secrets(value)
            is_cut = len(text) > TEXT_CHARS_MAX and not full
            return f"{text[:TEXT_CHARS_MAX]}… ({len(value)} characters)" if is_cut else text
        case int() | float() if secrecy is _Redaction.ALL and not isinstance(value, bool):
            return HIDDEN
        case _:
            return value


def _truncate_dict(value: dict[str, Any]) -> dict[str, Any]:
    return dict(list(value.items())[:PARTS_MAX])


def _restore_entries(
    new: dict[str, object], old: dict[str, object], secrecy: _Redaction
) -> dict[str, object]:
    return {
        name: _restore_value(value, old.get(name), secrecy.under(name))
        for name, value in new.items()
    }


def _restore_value(new: object, old: object, secrecy: _Redaction) -> object:
    """Return `old` if `new` is its redacted form; otherwise restore the unedited parts."""
    if new == HIDDEN:
        if not (isinstance(old, str) or _is_shown_as(old, new, secrecy)):
            raise BadArguments(f"a value that is shown as {HIDDEN} was moved; enter it again")
        return old
    if _is_shown_as(old, new, secrecy):
        return old
    if isinstance(new, str) and (f":{HIDDEN}@" in new or f"={HIDDEN}" in new):
        raise BadArguments(f"a changed URL has the password {HIDDEN}; enter it again")
    if isinstance(new, str) and secrecy and HIDDEN in new:
        raise BadArguments(f"a changed secret still contains {HIDDEN}; enter all of it again")
    if isinstance(new, dict):
        return _restore_entries(new, old if isinstance(old, dict) else {}, secrecy)
    if isinstance(new, list):
        old_elements = old if isinstance(old, list) else []
        return [
            _restore_value(
                element, _find_original_element(new, index, old_elements, secrecy), secrecy
            )
            for index, element in enumerate(new)
        ]
    return new


def _find_original_element(
    new: list[object], index: int, old: list[object], secrecy: _Redaction
) -> object:
    """Return the old element that one of an edited list comes from; None if that is unclear."""
    keeps_position = len(new) == len(old)
    if keeps_position and _is_shown_as(old[index], new[index], secrecy):
        return old[index]
    if isinstance(new[index], dict | list) and len(old) <= PARTS_MAX:
        if matches := [element for element in old if _is_shown_as(element, new[index], secrecy)]:
            return matches[0] if len(matches) == 1 else None
        keeps_position = keeps_position and not any(
            _is_shown_as(old[index], element, secrecy) for element in new
        )
    return old[index] if keeps_position else None


def _is_shown_as(stored: object, given: object, secrecy: _Redaction) -> bool:
    """Return whether `given` equals the redacted form of `stored`."""
    return same(plain_value(_redact(as_json(stored), full=True, secrecy=secrecy)), given)
