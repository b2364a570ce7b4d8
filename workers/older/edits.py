"""Derives the fields that earlier releases did not store in the edit of a schedule."""

import re
from typing import Protocol

_ROLLBACK = re.compile(r"action (\S+) has failed")


class StoredEdit(Protocol):
    """The fields of `schedules.schedule.Edit` that are read here."""

    @property
    def is_import(self) -> bool:
        """Whether the edit imported a row."""

    @property
    def source(self) -> str | None:
        """The sheet of that row."""


def find_old_rollback(why: str) -> str:
    """Return the failed bulk action that an edit from before 0.8.0 reverted, by its reason."""
    return match[1] if (match := _ROLLBACK.fullmatch(why)) else ""


def source_of(edit: StoredEdit) -> str | None:
    """Return the sheet whose import made an edit, or None. Sheets had no names in 0.8.0.

    The decoder does not fill this in, because the undo of such an import restores no pause.
    """
    return "" if edit.source is None and edit.is_import else edit.source


def is_old_pause_declared(what: str, action: str) -> bool:
    """Tell whether a pause from before 0.8.0 counts as declared, which any single "set" does."""
    return what == "set" and not action
