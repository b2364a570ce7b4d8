"""Configuration: typed settings that are read once and then follow every change.

Guarantee: the value of a setting is the newest valid one known to this process, and never returns
to an older one. It is read once at the start and then watched from that revision on, across
reconnects, leader changes and compaction (after which it is read again). If a value does not have
the declared type, `problem` says so, and the last valid one stays. Handlers are called for each
change in order. If compaction overtakes the watch, they are called for the newest only.

What breaks it: for a moment, two processes may see different values. If something must change
everywhere at once, the processes have to agree on a revision for it.

Cost: one read at the start and one watch. Reading a setting needs no request, writing one a put.
"""

import asyncio
from collections.abc import Callable
from types import TracebackType
from typing import Any, Generic, Self, TypeVar

import msgspec
from attrs import frozen

from coord.client import ops
from coord.client.ops import Text
from coord.errors import CoordError, ErrorCode, error_from
from coord.protocol.model import Event, EventKind
from coord.recipes.live import Live
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore

T = TypeVar("T")


@frozen
class Change:
    """A change of a setting: its name, the stored value or None if deleted, and the revision."""

    name: str
    value: bytes | None
    revision: int


class Setting(Generic[T]):
    """One declared setting, created by `Config.setting`."""

    def __init__(self, name: str, kind: Any, default: T) -> None:
        self.name = name
        self.value: T = default
        """The newest valid value, or the default if there is none."""
        self.revision = 0
        """The revision that wrote `value` or deleted the key; 0 for the default."""
        self.problem = ""
        """Why the newest stored value is not used; empty if it is."""
        self._kind = kind
        self._default = default
        self._handlers: list[Callable[[T], None]] = []

    def on_change(self, handler: Callable[[T], None]) -> None:
        """Call `handler` on the event loop with each new valid value.

        An exception from a handler goes to the loop's exception handler and affects nothing else.
        """
        self._handlers.append(handler)

    def take(self, change: Change, *, starting: bool = False) -> None:
        """Apply a change, unless it is not newer than the known one."""
        if change.revision <= self.revision:
            return
        try:
            new = self._default if change.value is None else parse(change.value, self._kind)
        except ValueError as error:
            self.problem = str(error)
            return
        has_changed = new != self.value and not starting
        self.value, self.revision, self.problem = new, change.revision, ""
        for handler in self._handlers if has_changed else ():
            asyncio.get_running_loop().call_soon(handler, new)


class Config:
    """The settings under one prefix. Use as `async with Config(client, "config/app/") as config`.

    The key of a setting is the prefix and its name. Its value is JSON, or plain text if the type is
    str. Settings can be declared before or after entering.
    """

    def __init__(self, client: KeyStore, prefix: Text) -> None:
        self._client = client
        self._prefix = ops.key_bytes(prefix)
        self._live = Live(client, prefix, self._take)
        self._settings: dict[str, list[Setting[Any]]] = {}
        self._handlers: list[tuple[str, bool, Callable[[Change], None]]] = []

    @property
    def revision(self) -> int:
        """The revision up to which changes are known."""
        return self._live.revision

    @property
    def error(self) -> CoordError | None:
        """Why changes cannot be seen at the moment, or None."""
        return self._live.error

    @property
    def problems(self) -> dict[str, str]:
        """For each setting whose newest value is invalid, the reason."""
        every = (setting for settings in self._settings.values() for setting in settings)
        return {setting.name: setting.problem for setting in every if setting.problem}

    def setting(self, name: str, kind: type[T], default: T) -> Setting[T]:
        """Declare a setting.

        Args:
            name: its key without the prefix.
            kind: the type of its value: str, bytes, or any type that msgspec can convert to.
            default: the value if the store has none.
        """
        declared = Setting(name, kind, default)
        self._settings.setdefault(name, []).append(declared)
        self._start(declared)
        return declared

    def on_change(
        self, name: str, handler: Callable[[Change], None], *, prefix: bool = False
    ) -> None:
        """Call `handler` on the event loop for each change of a name, or of a prefix.

        It gets all changes after the start, also invalid values. An exception from it goes to the
        loop's exception handler and affects nothing else.
        """
        self._handlers.append((name, prefix, handler))

    def raw(self, name: str) -> bytes | None:
        """Return the stored value of a name without conversion, or None."""
        kv = self._live.keys.get(self._prefix + name.encode())
        return None if kv is None else kv.value

    async def set(self, name: str, value: object) -> int:
        """Write a setting and return the revision.

        Raises:
            Misuse: `value` does not have the type that was declared here; nothing was written.
        """
        raw = to_bytes(value)
        for setting in self._settings.get(name, ()):
            try:
                parse(raw, setting._kind)
            except ValueError as error:
                raise error_from(ErrorCode.INVALID_OPTION, f"{name}: {error}") from error
        return (await self._client.put(self._prefix + name.encode(), raw)).revision

    async def until(self, holds: Callable[[], bool]) -> None:
        """Wait until `holds()` is true. It is called after every change."""
        await self._live.until(holds)

    async def __aenter__(self) -> Self:
        await self._live.__aenter__()
        for settings in self._settings.values():
            for setting in settings:
                self._start(setting)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._live.__aexit__(kind, error, trace)

    def _start(self, setting: Setting[Any]) -> None:
        kv = self._live.keys.get(self._prefix + setting.name.encode())
        if kv is not None:
            setting.take(Change(setting.name, kv.value, kv.mod_revision), starting=True)

    def _take(self, events: tuple[Event, ...]) -> None:
        for event in events:
            name = event.kv.key.removeprefix(self._prefix).decode(errors="replace")
            value = event.kv.value if event.kind is EventKind.PUT else None
            change = Change(name, value, event.kv.mod_revision)
            for setting in self._settings.get(name, ()):
                setting.take(change)
            for wanted, is_prefix, handler in self._handlers:
                if name.startswith(wanted) if is_prefix else name == wanted:
                    asyncio.get_running_loop().call_soon(handler, change)


def parse(raw: bytes, kind: Any) -> Any:
    """Return a stored value as `kind`: decoded from JSON if possible, else from its text.

    Raises:
        ValueError: it does not have that type; the message says why.
    """
    if kind is bytes:
        return raw
    text = raw.decode()
    if kind is str:
        return text
    try:
        value = msgspec.json.decode(raw)
    except UNREADABLE:
        value = text  # for example a date or an address, which people write without quotes
    return msgspec.convert(value, kind, strict=False)


def to_bytes(value: object) -> bytes:
    """Return a value in its stored form: text as it is, everything else as JSON."""
    if isinstance(value, str | bytes):
        return ops.text_bytes(value)
    return msgspec.json.encode(value)
