"""What a program declares about its settings: their names, types and harmless defaults. No I/O."""

import logging
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from typing import Any, Self

import msgspec

from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.setting_types import SettingType, describe_type, rebuild_type
from coord.recipes.parts.setting_values import find_not_finite, parse, to_bytes

log = logging.getLogger("coord")


class DeclaredSetting(msgspec.Struct, frozen=True, omit_defaults=True):
    """One setting of a program.

    Attributes:
        name: its key without the prefix.
        type: its type.
        default: the default as text, if it is a boolean, number or duration. Anything else could
            be a secret.
        not_finite: which of "NaN", "inf" and "-inf" are valid, because the default contains them.
    """

    name: str
    type: SettingType
    default: str | None = None
    not_finite: tuple[str, ...] = ()

    @classmethod
    def of(cls, name: str, kind: Any, default: object) -> Self:
        """Describe the arguments of `Config.setting`."""
        text = None
        not_finite: set[str] = set()
        with suppress(TypeError, ValueError):  # any object can be a default
            not_finite = find_not_finite(default)
            if isinstance(default, int | float | Decimal | timedelta):
                text = to_bytes(default).decode().strip('"')
        return cls(name, describe_type(kind), text, tuple(sorted(not_finite)))

    def find_error(self, raw: bytes) -> str:
        """Return why the program would reject a value; "" if it may accept it."""
        return self._parse_error(raw, checks_fields=False)

    def find_unknown_field(self, raw: bytes) -> str:
        """Return a message about a field of a value that the program would ignore, or ""."""
        error = self._parse_error(raw, checks_fields=True)
        return error if error.startswith("Object contains unknown field") else ""

    def _parse_error(self, raw: bytes, *, checks_fields: bool) -> str:
        try:
            kind = rebuild_type(self.type, checks_fields=checks_fields)
            msgspec.json.Decoder(kind)  # `parse` would blame the value for an unsupported type
            default = [float(text) for text in self.not_finite]
        except Exception as error:  # noqa: BLE001 - also errors of patterns and of recursion
            log.debug("ignoring the declared type of %r: %r", self.name, error)
            return ""
        try:
            parse(raw, kind, default)
        except ValueError as error:
            return str(error)
        return ""


class DeclaredConfig(msgspec.Struct, frozen=True, omit_defaults=True):
    """The details of a `Config`'s declaration.

    Attributes:
        settings: its typed settings.
        names, prefixes: what it has handlers for, without a type.
    """

    settings: tuple[DeclaredSetting, ...] = ()
    names: tuple[str, ...] = ()
    prefixes: tuple[str, ...] = ()

    @classmethod
    def decode(cls, details: bytes) -> Self:
        """Return the stored details; empty ones if they are unreadable."""
        try:
            return msgspec.json.decode(details, type=cls)
        except UNREADABLE as error:
            log.debug("ignoring an unreadable declaration of settings: %s", error)
            return cls()
