"""The history of a schedule: which version an undo restores, and whose pauses hold it.

The edits of a schedule are numbered from 1. Pauses and skips are among them, but are no versions
of its settings.
"""

from collections.abc import Sequence
from itertools import pairwise

from attrs import evolve, frozen

from coord.protocol.requests import SortOrder
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages
from coord.workers.errors import NothingToUndo
from coord.workers.jobs.fields.cause_codes import action_of_old_rollback
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.pauses.stops import has_same_settings, pause_end, with_stops_of
from coord.workers.schedules.schedule import Edit, Schedule, decode


@frozen
class Version:
    """One edit with its number, and the store's revision that wrote it."""

    number: int
    revision: int
    edit: Edit

    @property
    def rolled_back_action(self) -> str:
        """The ID of the failed bulk action that this edit reverted; "" for other edits."""
        return self.edit.rolls_back or action_of_old_rollback(self.edit.why)


@frozen
class Pause(Version):
    """The edit that has asked for a pause, and the end of that pause."""

    end_unix_ms: int

    @property
    def is_declared(self) -> bool:
        """Whether a declaration made it. Before 0.8.0, that looked like any other single "set"."""
        if self.edit.is_declared is None:
            return self.edit.what == "set" and not self.edit.action
        return self.edit.is_declared


def source_of(edit: Edit) -> str | None:
    """Return the sheet whose import made an edit, or None. Sheets had no names in 0.8.0."""
    return "" if edit.source is None and edit.is_import else edit.source


async def read_history(client: KeyStore, places: SchedulePlaces, name: str) -> tuple[Version, ...]:
    """Return the edits of a schedule, oldest first; none if there is no such schedule."""
    kvs, _ = await read_all(client, places.history(name), prefix=True)
    return tuple(
        Version(number, kvs[key].mod_revision, edit)
        for number, key in enumerate(sorted(kvs), 1)
        if (edit := decode(kvs[key].value, Edit)) is not None
    )


async def read_last_edits(
    client: KeyStore, places: SchedulePlaces, name: str, count: int
) -> list[Edit]:
    """Return the last `count` edits of a schedule, oldest first."""
    edits: list[Edit] = []
    pages = Pages(client, places.history(name), limit=count, sort_order=SortOrder.DESCEND)
    async for page in pages:
        edits += filter(None, (decode(kv.value, Edit) for kv in page.kvs))
        if len(edits) >= count:
            break
    return edits[:count][::-1]


def settings_versions(history: Sequence[Version]) -> list[Version]:
    """Return the edits of a history without those that have only paused, resumed or skipped."""
    return [*history[:1]] + [
        each
        for before, each in pairwise(history)
        if each.edit.restores is not None
        or not has_same_settings(before.edit.schedule, each.edit.schedule)
    ]


def version_before(history: Sequence[Version]) -> int:
    """Return the number of the version that an undo restores; 0 means that there was no schedule.

    An undo after an undo goes one version further back; after any other edit, it starts again.

    Raises:
        NothingToUndo: there is no earlier version.
    """
    if not (versions := settings_versions(history)):
        raise NothingToUndo("it was never edited")
    last = versions[-1]
    shown = last.number if last.edit.restores is None else last.edit.restores
    if shown == 0:
        raise NothingToUndo("there is no version before the first")
    number = 0
    if earlier := [each for each in versions if each.number <= shown][:-1]:
        restores = earlier[-1].edit.restores
        number = earlier[-1].number if restores is None else restores
    if number == 0 and last is not history[-1]:  # who has just paused it does not mean to remove it
        raise NothingToUndo("its settings have no earlier version; undo keeps pauses and skips")
    return number


def find_version(history: Sequence[Version], number: int) -> Version:
    """Return the version with a number.

    Raises:
        NothingToUndo: there is no such version.
    """
    for version in history:
        if version.number == number:
            return version
    raise NothingToUndo(f"no version {number}; there are {len(history)}")


def last_schedule(history: Sequence[Version]) -> Schedule | None:
    """Return a schedule as it is, or as it was when it was removed."""
    return next(filter(None, (each.edit.schedule for each in reversed(history))), None)


def restored(
    history: Sequence[Version], to: int | None, present: Schedule | None
) -> tuple[int, Schedule | None]:
    """Return the number of the version that an undo restores, and the schedule afterwards.

    That has the present stops. Only directly after the end of a stop does an undo bring one back.

    Raises:
        NothingToUndo: there is no such version.
    """
    if to is None and len(history) > 1 and history[-1].edit.what in ("resume", "unskip"):
        return history[-2].number, history[-2].edit.schedule
    number = version_before(history) if to is None else to
    was = find_version(history, number).edit.schedule if number else None
    return number, was and with_stops_of(was, present or last_schedule(history) or was)


def pauses_in_force(history: Sequence[Version], now_unix_ms: int) -> list[Pause]:
    """Return the pauses that have neither ended nor been withdrawn, oldest first.

    Any edit that lengthens the pause of the schedule is one, and none outlasts that pause.
    """
    found: list[Pause] = []
    for each in history:
        if (edit := each.edit).schedule is None:
            continue
        end = pause_end(edit.schedule, edit.at_unix_ms)
        found = [it for it in found if end and it.number not in edit.withdraws]
        is_requested = edit.what == "pause" or bool(edit.is_declared and edit.until_unix_ms)
        if is_requested or end > max((it.end_unix_ms for it in found), default=0):
            found.append(Pause(each.number, each.revision, edit, edit.until_unix_ms or end))
        found = [evolve(it, end_unix_ms=min(it.end_unix_ms, end)) for it in found]
    return [each for each in found if each.end_unix_ms > now_unix_ms + 1]
