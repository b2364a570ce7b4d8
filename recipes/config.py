"""Configuration: typed settings that are read once and then follow every change.

docs/recipes/config.md has the guarantees and caveats. After compaction, handlers are called only
for the newest value.

Cost: one read at the start, one watch, and a declaration (`parts/declarations.py`). Reading a
setting needs no request. Writing one takes a read and a transaction, which also records the edit.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from os import PathLike
from types import TracebackType
from typing import Any, Self, cast

import msgspec
from attrs import frozen

from coord.client import ops
from coord.client.concurrency.callbacks import check_callback
from coord.client.ops import Text
from coord.errors import CoordError, ErrorCode, Refused, Unavailable, error_from
from coord.protocol.model import Event, EventKind, KeyValue
from coord.recipes.parts.declarations import Declaration, RecipeKind
from coord.recipes.parts.handlers import Handler, Handlers
from coord.recipes.parts.interfaces import KeyStore, SessionStore, UntilCompacted, only
from coord.recipes.parts.paging import ask
from coord.recipes.parts.setting_declarations import DeclaredConfig, DeclaredSetting
from coord.recipes.parts.setting_history import SettingHistory
from coord.recipes.parts.setting_rejections import report_rejections
from coord.recipes.parts.setting_values import parse as parse
from coord.recipes.parts.setting_values import to_bytes
from coord.recipes.view import FIRST_READ_S, View

EARLIER_VALUES_MAX = 20  # how far back the history is searched for a valid value
_REPORT_RETRY_S = 5.0
_DECLARE_DELAY_S = 0.1  # settings that are added together are declared together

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

    @cached_property
    def _description(self) -> DeclaredSetting:
        return DeclaredSetting.of(self.name, self._kind, self._default)


class Config(View):
    """The settings under one prefix. Use as `async with Config(client, "config/app/") as config`.

    The key of a setting is the prefix and its name. Its value is JSON, or plain text if the type is
    str. Settings can be declared before or after entering.

    Args:
        client: sends the requests.
        prefix: the common prefix of the keys.
        cache: a file that keeps the last valid values. If the cluster has no quorum for two
            seconds, entering succeeds with `error` set. The values then come from this file or
            from a member that still answers, whichever is newer.
    """

    _starts_from_member = True

    def __init__(
        self, client: KeyStore, prefix: Text, *, cache: str | PathLike[str] | None = None
    ) -> None:
        super().__init__(client, prefix, cache=cache)
        self._client = client
        self._prefix = ops.key_bytes(prefix)
        self._settings: dict[str, list[Setting[Any]]] = {}
        self._handlers: list[tuple[str, bool, Callable[[Change], object]]] = []
        self._is_entered = False
        self._additions = 0  # counts settings and handlers
        if hasattr(client, "session"):
            self._add_background_loop(self._declare_until_added)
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
        self._note_addition()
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
        self._note_addition()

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
        await super().__aenter__()
        try:
            await self._look_back_for_all()
            for setting in self._declared:
                self._warn(setting)
            await self._save()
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

    async def _look_back_for_all(self) -> None:
        """Search earlier values for invalid settings. An outage delays this only briefly."""
        is_stale = self._is_in_outage
        try:
            async with asyncio.timeout(FIRST_READ_S if is_stale else None):
                for setting in self._declared:
                    await self._look_back(setting, is_stale=is_stale)
        except (TimeoutError, Unavailable) as error:
            if not is_stale:
                raise
            log.warning("cannot read earlier values of the settings in %s: %r", self._label, error)

    async def _look_back(self, setting: Setting[Any], *, is_stale: bool) -> None:
        """If the stored value is invalid, take the last valid one that the history still has."""
        kv = self._mirror.keys.get(self._prefix + setting.name.encode())
        with UntilCompacted():
            for _ in range(EARLIER_VALUES_MAX):
                if not setting.problem or setting.revision or kv is None or kv.version <= 1:
                    return
                earlier = ops.get(kv.key, revision=kv.mod_revision - 1)
                kv = only(await ask(self._client, earlier, serializable=is_stale))
                if kv is not None:
                    setting._take_earlier(kv.value, kv.mod_revision)
        if kv is not None:
            await self._search_edits(setting, kv, is_stale=is_stale)

    async def _search_edits(
        self, setting: Setting[Any], invalid: KeyValue, *, is_stale: bool
    ) -> None:
        """Continue the search in the recorded edits, which survive compaction."""
        try:
            history = SettingHistory(self._client, invalid.key)
            edits = await (history.read_from_any_member() if is_stale else history.read())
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

    def _note_addition(self) -> None:
        self._additions += 1
        self._wake()

    async def _declare_until_added(self) -> None:
        """Declare the present settings, until the program adds further ones."""
        await self._until_declarable()
        additions = self._additions

        async def until_added() -> None:
            await self._until(lambda: self._additions != additions)
            await asyncio.sleep(_DECLARE_DELAY_S)

        if not additions:
            await until_added()
            return
        details = msgspec.json.encode(self._describe())
        async with Declaration(self._client, RecipeKind.CONFIG, self._prefix, details) as declared:
            await until_added()
            declared.supersede()

    def _describe(self) -> DeclaredConfig:
        """Return the declaration, sorted so that equal programs share one."""
        by_json = {
            msgspec.json.encode(each._description): each._description for each in self._declared
        }
        return DeclaredConfig(
            settings=tuple(by_json[text] for text in sorted(by_json)),
            names=tuple(sorted({name for name, is_prefix, _ in self._handlers if not is_prefix})),
            prefixes=tuple(sorted({name for name, is_prefix, _ in self._handlers if is_prefix})),
        )

    async def _report_rejections(self) -> None:
        """Report the invalid settings until they, or their values, change."""
        await self.until(lambda: bool(self._find_rejected()))
        rejected = self._find_rejected()

        async def until_changed() -> None:
            await self.until(lambda: self._find_rejected() != rejected)

        try:
            await report_rejections(cast("SessionStore", self._client), rejected, until_changed)
        except CoordError as error:  # not an error of the view, whose values may be up to date
            log.debug("cannot report invalid settings yet: %s", error)
            await asyncio.sleep(_REPORT_RETRY_S)

    def _find_rejected(self) -> dict[bytes, int]:
        """Return the keys of the invalid settings, each with the revision of its value."""
        keys = sorted(self._prefix + each.name.encode() for each in self._declared if each.problem)
        stored = self._mirror.keys
        return {key: stored[key].mod_revision if key in stored else 0 for key in keys}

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
            setting._fall_back(self._loaded.values.get(setting.name) if self._loaded else None)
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

    def _values_to_save(self) -> dict[str, bytes]:
        kept = {
            setting.name: setting._raw
            for setting in self._declared
            if setting.problem and setting._raw
        }
        return super()._values_to_save() | kept
