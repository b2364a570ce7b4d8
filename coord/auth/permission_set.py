"""The keys that a user may read and write.

A permission for a range also covers that range under `DECLARATIONS`, with the same access. So the
declaration of a recipe is protected exactly like the recipe's own keys.
"""

import re
from bisect import bisect_right
from collections.abc import Iterable

from coord.auth.places import SYSTEM
from coord.auth.records import ROOT, Access, Permission, Role
from coord.protocol.folders import DECLARATIONS

_FROM_KEY = b"\0"
_TOP = 64 * b"\xff"  # after all internal keys


class Spans:
    """A set of key ranges; adjacent ones are merged."""

    __slots__ = ("_highs", "_lows")

    def __init__(self, spans: Iterable[tuple[bytes, bytes]]) -> None:
        self._lows: list[bytes] = []
        self._highs: list[bytes] = []
        for low, high in sorted(spans):
            if self._highs and low <= self._highs[-1]:
                self._highs[-1] = max(self._highs[-1], high)
            elif low < high:
                self._lows.append(low)
                self._highs.append(high)

    def hold(self, low: bytes, high: bytes) -> bool:
        """Whether all keys of [low, high) are included."""
        at = bisect_right(self._lows, low) - 1
        return at >= 0 and high <= self._highs[at]

    def within(self, low: bytes, high: bytes) -> list[tuple[bytes, bytes]]:
        """Return the included parts of [low, high), in order."""
        spans = zip(self._lows, self._highs, strict=True)
        parts = ((max(start, low), min(end, high)) for start, end in spans)
        return [(start, end) for start, end in parts if start < end]

    def __bool__(self) -> bool:
        return bool(self._lows)


class PermissionSet:
    """The combined permissions of a user's roles."""

    __slots__ = ("_patterns", "_reads", "_writes", "is_any", "is_root")

    def __init__(self, permissions: Iterable[Permission], is_root: bool = False) -> None:
        granted = list(permissions)
        given = [
            (permission.access, _span(permission))
            for permission in granted
            if not permission.pattern
        ]
        given += [
            (access, (DECLARATIONS + low, DECLARATIONS + high)) for access, (low, high) in given
        ]
        self._patterns = [
            (permission.access, *_span(permission), _compiled(permission.pattern))
            for permission in granted
            if permission.pattern
        ]
        self._reads = Spans(span for access, span in given if access != Access.WRITE)
        self._writes = Spans(span for access, span in given if access != Access.READ)
        self.is_root = is_root
        """Whether everything is allowed."""
        self.is_any = is_root or bool(self._reads or self._writes or self._patterns)
        """Whether anything is allowed."""

    def may_read(self, low: bytes, high: bytes) -> bool:
        """Whether every key of [low, high) may be read."""
        return self.is_root or self._reads.hold(low, high) or self._is_match(Access.READ, low, high)

    def readable(self, low: bytes, high: bytes) -> list[tuple[bytes, bytes]]:
        """Return the parts of [low, high) that may be read as ranges, which no pattern allows."""
        return (Spans([(low, high)]) if self.is_root else self._reads).within(low, high)

    def may_write(self, low: bytes, high: bytes) -> bool:
        """Whether every key of [low, high) may be written."""
        return (
            self.is_root or self._writes.hold(low, high) or self._is_match(Access.WRITE, low, high)
        )

    def may_append(self, prefix: bytes) -> bool:
        """Whether a sequenced put may create a key that begins with `prefix`."""
        low, high = sequence_span(prefix)
        return self.may_write(low, high) or self._has_pattern(Access.WRITE, prefix, low, high)

    def _is_match(self, access: Access, low: bytes, high: bytes) -> bool:
        return high == low + b"\0" and self._has_pattern(access, low, low, high)

    def _has_pattern(self, access: Access, key: bytes, low: bytes, high: bytes) -> bool:
        return any(
            pattern.fullmatch(key)
            for given, start, end, pattern in self._patterns
            if start <= low and high <= end and given in (access, Access.READWRITE)
        )


NOBODY = PermissionSet(())
"""The permissions without a log-in."""


def permissions_of_roles(names: Iterable[str], known: dict[str, Role]) -> PermissionSet:
    """Return the combined permissions of roles; roles that do not exist grant nothing."""
    names = list(names)
    roles = [known[name] for name in names if name in known]
    permissions = [*role.granted for role in roles]
    return PermissionSet(permissions, is_root=ROOT in names)


def span_of(key: bytes, range_end: bytes) -> tuple[bytes, bytes]:
    """Return the start and end of a range; "from key on" ends before SYSTEM."""
    if not range_end:
        return key, key + b"\0"
    if range_end != _FROM_KEY:
        return key, range_end
    return key, SYSTEM if key < SYSTEM else _TOP


def sequence_span(prefix: bytes) -> tuple[bytes, bytes]:
    """Return the range of the keys that a sequenced put may create."""
    return prefix + b"0", prefix + b"g"


def _compiled(pattern: bytes) -> re.Pattern[bytes]:
    return re.compile(b"[^/]*".join(map(re.escape, re.split(rb"\*+", pattern))))


def _span(permission: Permission) -> tuple[bytes, bytes]:
    # Permissions never include the internal keys, which only the role root may change.
    low, high = span_of(permission.key, permission.range_end)
    return low, min(high, SYSTEM)
