"""Parameter types for keys, leases and times.

Keys and values are bytes, and are stored exactly as the shell passes them.
"""

import os
from collections.abc import Callable
from typing import Any

import click
import msgspec

from coord.durations import parse_ms
from coord.durations import seconds_text as seconds_text
from coord.errors import Misuse
from coord.protocol import limits


class BytesType(click.ParamType[bytes]):
    """An argument as the bytes that the shell passed."""

    name = "text"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> bytes:
        """Return the argument's bytes."""
        return value if isinstance(value, bytes) else os.fsencode(value)


class LeaseType(click.ParamType[int]):
    """A lease id in hexadecimal, as all commands print it."""

    name = "lease id"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return the id."""
        if isinstance(value, int):
            return value
        try:
            lease = int(value, 16)
        except ValueError:
            self.fail(f"{value!r} is not a lease id; expected a hexadecimal number", param, ctx)
        if not 0 <= lease < 2**63:
            self.fail(f"{value!r} is not a lease id; at most 63 bits are allowed", param, ctx)
        return lease


class SecondsType(click.ParamType[int]):
    """A time in seconds, with decimals, or with units as in "5m", converted to milliseconds."""

    name = "seconds"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return milliseconds, at least 1."""
        if isinstance(value, int):
            return value
        try:
            time_ms = parse_ms(str(value)) or round(float(value) * 1000)
        except Misuse as error:
            self.fail(str(error), param, ctx)
        except ValueError, OverflowError:
            self.fail(f"{value!r} is not a number of seconds", param, ctx)
        if not 1 <= time_ms <= limits.LEASE_TTL_MS_MAX:
            highest = limits.LEASE_TTL_MS_MAX // 1000
            self.fail(f"{value!r} is out of range; expected 0.001 to {highest} seconds", param, ctx)
        return time_ms


BYTES = BytesType()
LEASE = LeaseType()
SECONDS = SecondsType()
REVISION = click.IntRange(min=0, max=2**63 - 1)
COUNT = click.IntRange(min=0, max=2**63 - 1)


def lease_text(lease: int) -> str:
    """Return a lease id in hexadecimal."""
    return f"{lease:016x}"


def typed_value(text: str | None) -> object:
    """Return a value as typed: JSON, or else the text itself."""
    try:
        return None if text is None else msgspec.json.decode(text)
    except msgspec.DecodeError, UnicodeError:
        return text


def fill_help[F: Callable[..., object]](**values: object) -> Callable[[F], F]:
    """Return a decorator that fills the `{name}` fields in the docstring of a command."""

    def fill(command: F) -> F:
        command.__doc__ = (command.__doc__ or "").format(**values)
        return command

    return fill
