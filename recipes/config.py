"""Configuration: typed settings that are read once and then follow every change.

docs/recipes/config.md has the guarantees and caveats. After compaction, handlers are called only
for the newest value.

Cost: one read at the start and one watch. Reading a setting needs no request. Writing a setting
takes one read and one transaction, which also records the edit.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from os import PathLike
from pathlib import Path
from types import TracebackType
from typing import Any, Self, cast

from attrs import frozen

from coord.client import ops
from coord.client.concurrency.callbacks import check_callback
from coord.client.ops import Text
from coord.errors import CoordError, ErrorCode, Refused, Unavailable, error_from
from coord.process import forks as process
from coord.protocol.model import Event, EventKind, KeyValue
from coord.recipes.parts.handlers import Handler, Handlers
from coord.recipes.parts.interfaces import KeyStore, SessionStore, UntilCompacted, only
from coord.recipes.parts.setting_cache import SettingCache
from coord.recipes.parts.setting_history import SettingHistory
from coord.recipes.parts.setting_rejections import report_rejections
from coord.recipes.parts.setting_values import parse as parse
from coord.recipes.parts.setting_values import to_bytes
from coord.recipes.view import View

EARLIER_VALUES_MAX = 20  # how far back the history is searched for a valid value
_REPORT_RETRY_S = 5.0

log = logging.getLogger("coord")


@frozen
class Change:
    """A change of a setting: its name, the stored value or None if deleted, and the revision."""

    name: str
    value: bytes | None
    revision: int


class Setting[T]:
    """One declared setting, created by `Config.setting`."""

    def __init__(self, name: str, kind: Any, default: T) -> None:
        self.name = name
        self._value = default
        self._raw: bytes | None = None  # the stored form of the value; None for the default
        self._notice_fork: Callable[[], None] = lambda: None
        self._notify: Callable[[Handler, object], None] = Handlers().notify_soon
        self.revision = 0
        """The revision that wrote `value` or deleted the key; 0 for the default or the cache."""
        self.problem = ""
        """Why the newest stored value is not used; empty if it is."""
        self._kind = kind
        self._default = default
        self._handlers: list[Callable[[T], object]] = []

    @property
    def value(self) -> T:
        """The newest valid value, or the default if there is none. Any thread may read it."""
        self._notice_fork()
        return self._value

    @value.setter
    def value(self, value: T) -> None:
        self._value = value

    def on_change(self, handler: Callable[[T], object]) -> None:
        """Call `handler` on the event loop with each new valid value.

        An exception from a handler goes to the loop's exception handler and affects nothing else.
        Calls to an async handler run one at a time.
        """
        check_callback("handler", handler, may_be_async=True)
        self._handlers.append(handler)

    def take(self, change: Change, *, starting: bool = False) -> None:
        """Apply the next change. After a restore, its revision may be an earlier one."""
        try:
            new = self._default if change.value is None else self._parse(change.value)
        except ValueError as error:
            self.problem = str(error)
            return
        has_changed = new != self._value and not starting
        self._value = new
        self._raw = change.value
        self.revision = change.revision
        self.problem = ""
        for handler in self._handlers if has_changed else ():
            self._notify(handler, new)

    def _fall_back(self, raw: bytes | None) -> None:
        """Use a value of the cache if it is valid, and nothing better is known."""
        if raw is not None and not self.revision:
            with suppress(ValueError):
                self._value = self._parse(raw)
                self._raw = raw

    def _take_earlier(self, raw: bytes, revision: int) -> None:
        """Use an earlier value if it is valid, unless a valid one has arrived in the meantime."""
        if (problem := self.problem) and not self.revision:
            self.take(Change(self.name, raw, revision), starting=True)
            self.problem = problem

    def _parse(self, raw: bytes) -> Any:
        return parse(raw, self._kind, self._default)


class Config(View):
    """The settings under one prefix. Use as `async with Config(client, "config/app/") as config`.

    The key of a setting is the prefix and its name. Its value is JSON, or plain text if the type is
    str. Settings can be declared before or after entering.

    Args:
        client: sends the requests.
        prefix: the common prefix of the keys.
        cache: a file that keeps the last valid values. If it exists and the cluster does not answer
            within two seconds, entering succeeds with these values and with `error` set.
    """

    def __init__(
        self, client: KeyStore, prefix: Text, *, cache: str | PathLike[str] | None = None
    ) -> None:
        super().__init__(client, prefix)
        self._client = client
        self._prefix = ops.key_bytes(prefix)
        self._settings: dict[str, list[Setting[Any]]] = {}
        self._handlers: list[tuple[str, bool, Callable[[Change], object]]] = []
        path = None if cache is None else Path(cache).expanduser().absolute()
        self._cache = None if path is None else SettingCache(path, self._prefix)
        self._cached: dict[str, bytes] = {}
        self._is_entered = False
        if hasattr(client, "session"):
            self._add_background_loop(self._report_rejections)

    @property
    def problems(self) -> dict[str, str]:
        """For each setting whose newest value is invalid, the reason."""
        self._notice_fork()
        return {setting.name: setting.problem for setting in self._declared if setting.problem}

    def setting[T](self, name: str, kind: type[T], default: T) -> Setting[T]:
        """Declare a setting.

        Args:
            name: its key without the prefix.
            kind: the type of its value: str, bytes, Path, a Pydantic model, or any type that
                msgspec can convert to.
            default: the value if the store has none. NaN or an infinity is accepted only if the
                default also contains it.
        """
        declared = Setting(name, kind, default)
        self._settings.setdefault(name, []).append(declared)
        declared._notice_fork = self._notice_fork
        declared._notify = self._notify
        self._read(declared)
        self._warn(declared)
        self._wake()
        return declared

    def on_change(
        self, name: str, handler: Callable[[Change], object], *, prefix: bool = False
    ) -> None:
        """Call `handler` on the event loop for each change of a name, or of a prefix.

        The handler receives all changes after the start, including invalid values. An exception
        from a handler goes to the loop's exception handler and affects nothing else. Calls to an
        async handler run one at a time.
        """
        check_callback("handler", handler, may_be_async=True)
        self._handlers.append((name, prefix, handler))

    def raw(self, name: str) -> bytes | None:
        """Return the stored value of a name without conversion, or None."""
        kv = self._keys.get(self._prefix + name.encode())
        return None if kv is None else kv.value

    async def set(self, name: str, value: object) -> int:
        """Write a setting, record the edit in its history, and return the revision.

        Raises:
            Misuse: `value` does not have the type that was declared here; nothing was written.
        """
        try:
            raw = to_bytes(value)
            for setting in self._settings.get(name, ()):
                setting._parse(raw)
        except (ValueError, TypeError) as error:
            raise error_from(ErrorCode.INVALID_OPTION, f"{name}: {error}") from error
        return await SettingHistory(self._client, self._prefix + name.encode()).write(raw)

    async def __aenter__(self) -> Self:
        cached = None if self._cache is None else await asyncio.to_thread(self._cache.load)
        try:
            if cached is None:
                await super().__aenter__()
            else:
                await self._enter_with(cached)
            for setting in self._declared:
                await self._look_back(setting)
                self._warn(setting)
            if self._cache is not None:
                self._save()
                await self._cache.saved()
        except BaseException:
            await super().__aexit__(None, None, None)
            raise
        self._is_entered = True
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._is_entered = False
        await super().__aexit__(kind, error, trace)
        if self._cache is not None and self._task_pid == process.pid:
            await self._cache.saved()

    async def _enter_with(self, cached: dict[str, bytes]) -> None:
        # Without revisions: the store that answers later may be another than the one cached.
        kvs = (KeyValue(self._prefix + name.encode(), raw, 0, 0, 0) for name, raw in cached.items())
        self._cached = cached
        why = "no member has answered yet, so the cached settings are used"
        await self._enter_unread({kv.key: kv for kv in kvs}, why)
        error = self._why_stale()
        if error is not None and not (isinstance(error, Unavailable) or self._is_patient):
            raise error

    async def _look_back(self, setting: Setting[Any]) -> None:
        """If the stored value is invalid, take the last valid one that the history still has."""
        kv = self._mirror.keys.get(self._prefix + setting.name.encode())
        with UntilCompacted():
            for _ in range(EARLIER_VALUES_MAX):
                if not setting.problem or setting.revision or kv is None or kv.version <= 1:
                    return
                kv = only(await self._client.get(kv.key, revision=kv.mod_revision - 1))
                if kv is not None:
                    setting._take_earlier(kv.value, kv.mod_revision)
        if kv is not None:
            await self._search_edits(setting, kv)

    async def _search_edits(self, setting: Setting[Any], invalid: KeyValue) -> None:
        """Continue the search in the recorded edits, which survive compaction."""
        try:
            edits = await SettingHistory(self._client, invalid.key).read()
        except Refused as error:
            if error.code is not ErrorCode.PERMISSION_DENIED:
                raise
            log.warning("cannot read the history of the setting %r: %s", setting.name, error)
            return
        version = invalid.version
        for edit in reversed(edits):
            is_earlier = invalid.create_revision <= edit.revision < invalid.mod_revision
            if edit.value is None or not is_earlier:
                continue
            version -= 1
            if edit.version != version and setting._raw is not None:
                return  # an edit was not recorded, so the cached value may be the newer one
            setting._take_earlier(edit.value, edit.revision)

    async def _report_rejections(self) -> None:
        """Tell `coord doctor` which settings are invalid, until that changes."""
        await self.until(lambda: bool(self._find_rejected_keys()))
        keys = self._find_rejected_keys()

        async def until_changed() -> None:
            await self.until(lambda: self._find_rejected_keys() != keys)

        try:
            await report_rejections(cast("SessionStore", self._client), keys, until_changed)
        except CoordError as error:  # not an error of the view, whose values may be up to date
            log.debug("cannot report invalid settings yet: %s", error)
            await asyncio.sleep(_REPORT_RETRY_S)

    def _find_rejected_keys(self) -> list[bytes]:
        names = {setting.name for setting in self._declared if setting.problem}
        return [self._prefix + name.encode() for name in sorted(names)]

    @property
    def _declared(self) -> list[Setting[Any]]:
        return [*settings for settings in self._settings.values()]

    def _reset(self) -> None:
        for setting in self._declared:
            self._read(setting)

    def _read(self, setting: Setting[Any]) -> None:
        kv = self._mirror.keys.get(self._prefix + setting.name.encode())
        if kv is not None:
            setting.take(Change(setting.name, kv.value, kv.mod_revision), starting=True)
            setting._fall_back(self._cached.get(setting.name))
        elif setting._raw is not None:  # deleted while this was closed
            setting.take(Change(setting.name, None, self._mirror.revision), starting=True)

    def _notify(self, handler: Handler, news: object) -> None:
        self._calls.notify_soon(handler, news)

    def _warn(self, setting: Setting[Any]) -> None:
        if setting.problem:
            used = "its default" if setting._raw is None else "its last valid value"
            text = "the setting %r in %s is invalid, so %s is used: %s"
            log.warning(text, setting.name, self._label, used, setting.problem)

    def _take(self, events: tuple[Event, ...]) -> None:
        for event in events:
            name = event.kv.key.removeprefix(self._prefix).decode(errors="replace")
            value = event.kv.value if event.kind is EventKind.PUT else None
            change = Change(name, value, event.kv.mod_revision)
            for setting in self._settings.get(name, ()):
                setting.take(change, starting=not self._is_entered)
                if value is None:
                    text = "the setting %r in %s was deleted, so its default is used"
                    log.warning(text, name, self._label)
                elif self._is_entered:
                    self._warn(setting)
            for wanted, is_prefix, handler in self._handlers if self._is_entered else ():
                if name.startswith(wanted) if is_prefix else name == wanted:
                    self._notify(handler, change)
        if self._is_entered:
            self._save()

    def _save(self) -> None:
        if self._cache is not None:
            self._cache.save_soon(self._valid_values)

    def _valid_values(self) -> dict[str, bytes]:
        values = {
            key.removeprefix(self._prefix).decode(errors="replace"): kv.value
            for key, kv in self._mirror.keys.items()
        }
        kept = {
            setting.name: setting._raw
            for setting in self._declared
            if setting.problem and setting._raw
        }
        return values | kept

    def _forked(self) -> None:
        super()._forked()
        if self._cache is not None:
            process.keep_inherited(self._cache)
            self._cache = SettingCache(self._cache.path, self._prefix)
