"""Reads settings with their declarations, and what is known about the programs that use them.

A setting is a key under `config/`, under the prefix of a declared `Config`, or with recorded edits.
The console changes no other key.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Literal, Self

import msgspec

from coord.protocol.model import KeyValue
from coord.recipes.parts import setting_history, setting_rejections
from coord.recipes.parts.declarations import Declared, RecipeKind
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.setting_checks import SettingChecks
from coord.recipes.parts.setting_declarations import DeclaredConfig, DeclaredSetting
from coord.recipes.parts.setting_rejections import Rejection
from coord.recipes.parts.setting_values import to_bytes
from coord.workers.actions.recipes import SETTINGS_PREFIX
from coord.workers.console.coordination.display import is_secret, key_text
from coord.workers.console.coordination.key_space import KeySpace
from coord.workers.console.coordination.values import (
    SettingValue,
    preview_value,
    show_value,
    without_value,
)

PREFIX = SETTINGS_PREFIX.encode()
ProgramState = Literal["rejected", "unconfirmed", "compatible", "default"]


class SettingRow(msgspec.Struct, frozen=True):
    """A setting.

    Attributes:
        key: its key, which is `prefix` followed by `name`.
        prefix: that of its application.
        name: its name in the application.
        value: null if it has no stored value, so that programs use their defaults.
        revision: that of the stored value, or 0.
        types: the types that programs declare for it.
        defaults: their defaults. Only booleans, numbers and durations are declared.
        problem: what is wrong with the value or the name; empty if nothing is known.
        is_rejected: whether the problem is that programs reject the value.
    """

    key: str
    prefix: str
    name: str
    value: SettingValue | None
    revision: int
    types: list[str]
    defaults: list[str]
    problem: str
    is_rejected: bool


class SettingProgram(msgspec.Struct, frozen=True):
    """A running program that uses a setting. `name` is empty for a program of 0.13.0.

    Programs report only rejections, and a report can be late or forbidden. A value that fits the
    type is therefore "compatible" only if the program has no validator of its own, and otherwise
    "unconfirmed". Neither state says that the program has received the value.
    """

    name: str
    state: ProgramState
    type: str
    error: str = ""


class SettingField(msgspec.Struct, frozen=True):
    """The input that suits a setting. `kind` is "choice", "json", "text" or the name of a type."""

    kind: str
    choices: list[str] = []
    minimum: float | None = None
    maximum: float | None = None


class Settings:
    """The settings that one user may read."""

    def __init__(self, space: KeySpace, declarations: Sequence[Declared]) -> None:
        self._space = space
        self._declarations = defaultdict[bytes, list[Declared]](list)
        for declared in declarations:
            self._declarations[declared.prefix].append(declared)
        self._prefix_lengths = sorted(set(map(len, self._declarations)), reverse=True)
        self._checks: dict[bytes, SettingChecks] = {}

    @classmethod
    async def read(cls, space: KeySpace) -> Self:
        """Read what programs have declared."""
        return cls(space, await space.read_declarations(RecipeKind.CONFIG))

    def is_in_application(self, key: bytes) -> bool:
        """Tell whether a key is a setting because of its prefix."""
        has_prefix = key.startswith(PREFIX) or bool(self._declared_prefixes(key))
        return has_prefix and not key.startswith(self._space.places.space)

    def split(self, key: bytes) -> tuple[bytes, str]:
        """Return the prefix of a setting's application, and its name there."""
        if prefixes := self._declared_prefixes(key):
            prefix = prefixes[0]
        elif key.startswith(PREFIX):
            prefix = key[: key.find(b"/", len(PREFIX)) + 1] or PREFIX
        else:
            prefix = key[: key.rfind(b"/") + 1]
        return prefix, key.removeprefix(prefix).decode(errors="surrogateescape")

    def checks(self, prefix: bytes) -> SettingChecks:
        """Return the checks of an application."""
        if prefix not in self._checks:
            self._checks[prefix] = SettingChecks(prefix, self._declarations_over(prefix))
        return self._checks[prefix]

    async def list_keys(self, *, with_deleted: bool = False) -> list[bytes]:
        """Return the keys of the stored and the declared settings, in order."""
        stored = await self._space.read_prefixes([PREFIX, *self._declarations])
        keys = {kv.key for kv in stored if self.is_in_application(kv.key)}
        for prefix, declarations in self._declarations.items():
            for declared in declarations:
                settings = DeclaredConfig.decode(declared.details).settings
                keys.update(prefix + setting.name.encode() for setting in settings)
        if with_deleted:
            edits = await self._space.read_prefixes([setting_history.PREFIX])
            keys.update(setting_history.setting_key_of(kv.key) for kv in edits)
        return sorted(filter(self._space.may_read, keys))

    async def read_rejections(self, key: bytes = b"") -> list[Rejection]:
        """Return the readable reports of programs about one setting, or about all."""
        prefix = _rejections_of(key) if key else setting_rejections.PREFIX
        kvs = await self._space.read_prefixes([prefix], keys_only=False)
        return list(map(Rejection.decode, kvs))

    async def read_rows(self, keys: Sequence[bytes]) -> list[SettingRow]:
        """Read some settings together."""
        rejections = defaultdict[bytes, list[Rejection]](list)
        for rejection in await self.read_rejections():
            rejections[rejection.key].append(rejection)
        kvs = await read_keys(self._space.client, keys)
        return [self.describe(key, kv, rejections[key]) for key, kv in zip(keys, kvs, strict=True)]

    def describe(
        self, key: bytes, kv: KeyValue | None, rejections: Sequence[Rejection]
    ) -> SettingRow:
        """Return the row of a setting with its stored key, if it has one."""
        prefix, name = self.split(key)
        checks = self.checks(prefix)
        declared = checks.settings.get(name, ())
        defaults = {each.default for each in declared if each.default is not None}
        value = None
        problem = ""
        is_rejected = False
        if kv is not None:
            value = preview_value(key, kv.value, self._space.places)
            reports = _about(kv, rejections)
            problem = checks.find_problem(name, kv.value, len(reports))
            is_rejected = bool(reports) or any(each.find_error(kv.value) for each in declared)
        return SettingRow(
            key=key_text(key),
            prefix=key_text(prefix),
            name=key_text(key.removeprefix(prefix)),
            value=value,
            revision=kv.mod_revision if kv else 0,
            types=sorted({str(each.type) for each in declared}),
            defaults=sorted(text for text in defaults if not is_secret(key, text.encode())),
            problem=self._without_value(problem, kv),
            is_rejected=is_rejected,
        )

    def list_programs(
        self, key: bytes, kv: KeyValue | None, rejections: Sequence[Rejection]
    ) -> list[SettingProgram]:
        """Return the running programs that use a setting; first those that reject its value."""
        reports = _about(kv, rejections)
        rejecting = {report.program for report in reports}
        programs = []
        for declared in self._declarations_over(key):
            for setting in DeclaredConfig.decode(declared.details).settings:
                if declared.prefix + setting.name.encode() != key:
                    continue
                error = self._without_value(setting.find_error(kv.value), kv) if kv else ""
                for name in declared.programs:
                    state: ProgramState = "default"
                    if error or name in rejecting:
                        state = "rejected"
                    elif kv is not None:
                        state = "compatible" if setting.type.is_exact else "unconfirmed"
                    programs.append(SettingProgram(name, state, str(setting.type), error))
        named = {program.name for program in programs}
        undeclared = (report.program for report in reports if report.program not in named)
        programs += [SettingProgram(name, "rejected", "") for name in undeclared]
        return sorted(programs, key=lambda program: (program.state != "rejected", program.name))

    def choose_field(self, key: bytes) -> SettingField:
        """Return the input for a setting. It takes any text unless all programs agree on a type."""
        prefix, name = self.split(key)
        fields = list(map(_field_for, self.checks(prefix).settings.get(name, ())))
        is_agreed = fields and all(field == fields[0] for field in fields)
        return fields[0] if is_agreed else SettingField("text")

    def _declared_prefixes(self, key: bytes) -> list[bytes]:
        """Return the declared prefixes with which a key begins, longest first."""
        starts = (key[:length] for length in self._prefix_lengths if length <= len(key))
        return [start for start in starts if start in self._declarations]

    def _declarations_over(self, key: bytes) -> list[Declared]:
        return [*self._declarations[prefix] for prefix in self._declared_prefixes(key)]

    def _without_value(self, message: str, kv: KeyValue | None) -> str:
        if not message or kv is None:
            return message
        return without_value(message, show_value(kv.key, kv.value, self._space.places))


def may_undo(space: KeySpace, key: bytes) -> bool:
    """Tell whether a user may read and write both a setting and its history."""
    history = setting_history.PREFIX + key + b"\0"
    may_change = space.may_write(key) and space.may_write(history)
    return may_change and space.may_read(key) and space.may_read_all(history)


def _rejections_of(key: bytes) -> bytes:
    return setting_rejections.PREFIX + key + b"\0"


def _about(kv: KeyValue | None, rejections: Sequence[Rejection]) -> list[Rejection]:
    """Return the reports about the stored value, without those about an earlier one."""
    return [each for each in rejections if kv and each.revision in (0, kv.mod_revision)]


def _field_for(setting: DeclaredSetting) -> SettingField:
    kind = setting.type
    match kind.name:
        case "bool":
            return SettingField("choice", ["true", "false"])
        case "literal":
            return SettingField("choice", [to_bytes(choice).decode() for choice in kind.choices])
        case "int" | "float" if not setting.not_finite:
            limits = {
                name: float(limit)
                for name, limit in kind.limits.items()
                if isinstance(limit, int | float)
            }
            return SettingField(kind.name, minimum=limits.get("ge"), maximum=limits.get("le"))
        case "list" | "tuple" | "dict" | "object":
            return SettingField("json")
        case "date" | "timedelta":
            return SettingField(kind.name)
    return SettingField("text")
