"""The values of settings as a page shows and edits them. Pure functions.

The invariant: saving a form never stores the placeholder that hides a secret.
"""

import re

import msgspec

from coord.errors import Refused
from coord.protocol.model import KeyValue
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.console.coordination.display import VALUE_BYTES_MAX, describe_key, format_value
from coord.workers.jobs.fields.secret_patterns import HIDDEN
from coord.workers.jobs.keys import Places

_QUOTED_VALUE = re.compile(r"(Invalid (enum )?value) .*", re.DOTALL)


class SettingValue(msgspec.Struct, frozen=True):
    """A value without secrets. `form` is "json", "text", or why it is not shown."""

    form: str
    value: str = ""

    @property
    def has_secrets(self) -> bool:
        """Whether all or a part of it is hidden."""
        return self.form == "hidden" or HIDDEN in self.value

    def __str__(self) -> str:
        return self.value or f"({'empty' if self.form == 'text' else self.form})"


def preview_value(key: bytes, value: bytes, places: Places) -> SettingValue:
    """Return the beginning of a value, for a list."""
    shown = describe_key(KeyValue(key, value, 0, 0, 0), places)
    return SettingValue(shown.form, shown.value)


def show_value(key: bytes, value: bytes, places: Places) -> SettingValue:
    """Return a whole value, for a form or a plan."""
    return SettingValue(*format_value(KeyValue(key, value, 0, 0, 0), places, VALUE_BYTES_MAX))


def without_value(message: str, value: SettingValue) -> str:
    """Return a message about a value, which quotes it only if all of it may be shown."""
    is_shown = value.value and not value.has_secrets
    return message if is_shown else _QUOTED_VALUE.sub(r"\1", message)


def with_hidden_parts(typed: bytes, stored: bytes, shown: SettingValue | None) -> bytes:
    """Return a typed value in which each unchanged field has its stored value again.

    `shown` is None if no value is stored.

    Raises:
        Refused: a part that was changed still contains the placeholder.
    """
    if shown is None or not shown.has_secrets:
        return _without_placeholder(typed)
    return _restore(typed, stored, (shown.value or HIDDEN).encode())


def _restore(typed: bytes, stored: bytes, shown: bytes) -> bytes:
    if _compact(typed) == _compact(shown):
        return stored
    try:
        typed_fields, stored_fields, shown_fields = (
            msgspec.json.decode(text, type=dict[str, msgspec.Raw])
            for text in (typed, stored, shown)
        )
    except UNREADABLE:
        # The elements of a list have no names, so a changed list cannot be matched with the old.
        return _without_placeholder(typed)
    for name in typed_fields.keys() - stored_fields.keys():
        _without_placeholder(name.encode())  # the name can be a URL with a password
    fields = {
        name: _restore(bytes(value), bytes(stored_fields[name]), bytes(shown_fields[name]))
        if name in stored_fields and name in shown_fields
        else _without_placeholder(bytes(value))
        for name, value in typed_fields.items()
    }
    return msgspec.json.encode({name: msgspec.Raw(value) for name, value in fields.items()})


def _without_placeholder(typed: bytes) -> bytes:
    if HIDDEN.encode() in typed:
        raise Refused(f"a part that you changed still contains {HIDDEN}; enter its secret again")
    return typed


def _compact(text: bytes) -> bytes:
    try:
        return msgspec.json.format(text, indent=-1)
    except UNREADABLE:
        return text
