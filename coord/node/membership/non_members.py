"""Recent contacts from nodes that are not members: from other clusters, or refused."""

import msgspec
from msgspec.structs import replace

from coord.protocol.requests import Caller

_CALLERS_MAX = 16
_FORGET_MS = 3_600_000.0


class _Call(msgspec.Struct):
    """A caller, with the times of its first and last message."""

    caller: Caller
    first_ms: float
    last_ms: float


class NonMembers:
    """The latest callers by name; they repeat their messages."""

    def __init__(self) -> None:
        self._calls: dict[str, _Call] = {}

    def record(self, caller: Caller, now_ms: float) -> bool:
        """Record a caller with the answer it got; return whether that is new."""
        known = self._calls.pop(caller.name, None)
        is_new = known is None or known.caller != caller
        first_ms = now_ms if known is None else known.first_ms
        self._calls[caller.name] = _Call(caller, first_ms, now_ms)
        if len(self._calls) > _CALLERS_MAX:
            del self._calls[next(iter(self._calls))]
        return is_new

    def forget(self, name: str) -> None:
        """Remove a caller that was accepted."""
        self._calls.pop(name, None)

    def recent(self, now_ms: float) -> tuple[Caller, ...]:
        """Return the callers of the last hour."""
        return tuple(
            replace(
                call.caller,
                since_ms=int(now_ms - call.first_ms),
                ago_ms=int(now_ms - call.last_ms),
            )
            for _, call in sorted(self._calls.items())
            if now_ms - call.last_ms < _FORGET_MS
        )
