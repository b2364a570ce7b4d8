"""Checks an edit of a setting against the programs' declarations, for every tool that edits.

A setting is judged by the declarations of running programs, or by those of earlier programs if none
is running. A value is refused only if all of them reject it, so a rolling deployment can change a
type. An unknown name is never refused, because programs can read settings without declaring them.
"""

import re
from collections.abc import Iterable
from typing import Self
lazy import difflib

from attrs import frozen

from coord.errors import ErrorCode, Refused
from coord.protocol.folders import DECLARATIONS
from coord.recipes.parts.declarations import Declared, RecipeKind, decode_declarations
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages
from coord.recipes.parts.setting_declarations import DeclaredConfig, DeclaredSetting

SIMILARITY_MIN = 0.75  # two swapped letters of four


@frozen
class Verdict:
    """The result of checking a value.

    Attributes:
        refusal: why the value should not be written unless the person insists; "" if it may be.
        warning: what else the person should know; "" if nothing.
        may_be_rejected: running programs have validators that could not be checked here.
    """

    refusal: str = ""
    warning: str = ""
    may_be_rejected: bool = False


class SettingChecks:
    """The declared settings whose keys begin with `prefix`. Names are relative to that prefix."""

    def __init__(self, prefix: bytes, declarations: Iterable[Declared]) -> None:
        self._names: set[str] = set()
        self._prefixes: set[str] = set()
        self._running: dict[str, list[DeclaredSetting]] = {}
        earlier: dict[str, list[DeclaredSetting]] = {}

        def relative(declared: Declared, name: str) -> list[str]:
            key = declared.prefix + name.encode()
            return [key[len(prefix) :].decode(errors="replace")] if key.startswith(prefix) else []

        for declared in declarations:
            if declared.kind is not RecipeKind.CONFIG:
                continue
            config = DeclaredConfig.decode(declared.details)
            self._names.update([*relative(declared, name) for name in config.names])
            self._prefixes.update([*relative(declared, name) for name in config.prefixes])
            by_name = self._running if declared.running else earlier
            for setting in config.settings:
                for name in relative(declared, setting.name):
                    by_name.setdefault(name, []).append(setting)
        self.settings = earlier | self._running
        """The declarations that judge each name."""
        self._names.update(self.settings)
        self._by_letters = {_letters(name): name for name in self.settings}
        self._prefixes.discard("")  # a handler for all names says nothing about which ones exist

    @classmethod
    async def read(cls, client: KeyStore, prefix: bytes) -> Self:
        """Read the declarations under a prefix, and those of the folders that contain it.

        Declarations that the user may not read are skipped.
        """
        folders = [prefix[: slash.end()] for slash in re.finditer(rb"/(?=.)", prefix)]
        declarations: list[Declared] = []
        for start in (prefix, *(folder + b"\0" for folder in folders)):
            pages = Pages(client, DECLARATIONS + start, limit=1_000)
            try:
                kvs = [kv async for page in pages for kv in page.kvs]
            except Refused as error:
                if error.code is not ErrorCode.PERMISSION_DENIED:
                    raise
            else:
                declarations += decode_declarations(kvs)
        return cls(prefix, declarations)

    def check(self, name: str, value: bytes) -> Verdict:
        """Judge a new value of a setting."""
        declared = self.settings.get(name)
        if declared is None:
            if self.is_known(name) or not self.settings:
                return Verdict()
            similar = self.find_similar(name)
            hint = f"; did you mean {similar}?" if similar else ""
            return Verdict(warning=f"no program declares the setting {name}{hint}")
        errors = [each.find_error(value) or each.find_unknown_field(value) for each in declared]
        if all(errors):
            return Verdict(refusal=f"{errors[0]} (the type is {declared[0].type})")
        if any(errors):
            return Verdict(warning=f"only some programs accept this value: {max(errors)}")
        running = self._running.get(name, ())
        return Verdict(may_be_rejected=not all(each.type.is_exact for each in running))

    def find_problem(self, name: str, value: bytes, rejections: int = 0) -> str:
        """Describe what is wrong with a stored value, or return "".

        Args:
            name, value: the setting.
            rejections: how many programs report that they reject the value.
        """
        error = max((each.find_error(value) for each in self.settings.get(name, ())), default="")
        if rejections or error:
            who = f" by {rejections} program{'s' * (rejections > 1)}" if rejections else ""
            return f"rejected{who}" + (f": {error}" if error else "")
        if similar := self.find_similar(name):
            return f"not declared by any program; did you mean {similar}?"
        unknown_field = self.find_unknown_field(name, value)
        return f"partly ignored: {unknown_field}" if unknown_field else ""

    def find_unknown_field(self, name: str, value: bytes) -> str:
        """Return a message about a field of a value that all programs would ignore, or ""."""
        messages = (each.find_unknown_field(value) for each in self.settings.get(name, ()))
        return min(messages, default="")

    def is_known(self, name: str) -> bool:
        """Tell whether any program declares a name, or has a handler for it."""
        return name in self._names or name.startswith(tuple(self._prefixes))

    def is_in_use(self, name: str) -> bool:
        """Tell whether a running program declares a name."""
        return name in self._running

    def find_similar(self, name: str) -> str:
        """Return the declared name that an unknown name may be a misspelling of, or ""."""
        if self.is_known(name):
            return ""
        matches = difflib.get_close_matches(_letters(name), self._by_letters, 1, SIMILARITY_MIN)
        if not matches:
            return ""
        similar = self._by_letters[matches[0]]
        is_numbered_sibling = re.split(r"\d+", similar) == re.split(r"\d+", name)
        return "" if is_numbered_sibling else similar


def _letters(name: str) -> str:
    return re.sub(r"[\W_]", "", name.casefold())
