"""Reads the history of a schedule, and derives the version to undo to and the active pauses.

The edits of a schedule are numbered from 1. Pauses and skips are edits too, but do not count as
versions of the settings.
"""

from collections.abc import Sequence
from itertools import pairwise, takewhile

from attrs import evolve, frozen

from coord.protocol.requests import SortOrder
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages
from coord.workers.errors import NothingToUndo
from coord.workers.older.edits import is_old_pause_declared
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
        return self.edit.rolls_back


@frozen
class Pause(Version):
    """The edit that has asked for a pause, and the end of that pause."""

    end_unix_ms: int

    @property
    def is_declared(self) -> bool:
        """Whether a declaration made the pause."""
        if self.edit.is_declared is None:
            return is_old_pause_declared(self.edit.what, self.edit.action)
        return self.edit.is_declared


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
        version
        for previous, version in pairwise(history)
        if version.edit.restores is not None
        or not has_same_settings(previous.edit.schedule, version.edit.schedule)
    ]


def version_before(history: Sequence[Version]) -> int:
    """Return the number of the version that an undo restores; 0 means that there was no schedule.

    An undo after an undo goes one version further back; after any other edit, it starts again.

    Raises:
        NothingToUndo: there is no earlier version.
    """
    if not (versions := settings_versions(history)):
        raise NothingToUndo("it was never edited")
    latest = versions[-1]
    current_number = latest.number if latest.edit.restores is None else latest.edit.restores
    if current_number == 0:
        raise NothingToUndo("there is no version before the first")
    number = 0
    # Find the version before the current one. If that was an undo, use the version it restored.
    if earlier_versions := [version for version in versions if version.number <= current_number][
        :-1
    ]:
        restores = earlier_versions[-1].edit.restores
        number = earlier_versions[-1].number if restores is None else restores
    # Somebody who undoes right after pausing a new schedule does not mean to remove it.
    if number == 0 and latest is not history[-1]:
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
    return next(filter(None, (version.edit.schedule for version in reversed(history))), None)


def resolve_undo(
    history: Sequence[Version], to: int | None, current: Schedule | None
) -> tuple[int, Schedule | None]:
    """Return the number of the version that an undo restores, and the resulting schedule.

    `to` selects a version; None means the previous one. The result keeps the current pause and
    skips, except that an undo directly after a resume or an unskip reverts that edit.

    Raises:
        NothingToUndo: there is no such version.
    """
    if to is None and len(history) > 1 and history[-1].edit.what in ("resume", "unskip"):
        return history[-2].number, history[-2].edit.schedule
    number = version_before(history) if to is None else to
    earlier = find_version(history, number).edit.schedule if number else None
    if earlier is None:
        return number, None
    return number, with_stops_of(earlier, current or last_schedule(history) or earlier)


def paused_since(history: Sequence[Version]) -> int:
    """Return when a schedule's current indefinite pause began; 0 if it has none."""
    edits = (version.edit for version in reversed(history))
    paused_edits = takewhile(lambda edit: edit.schedule and edit.schedule.paused, edits)
    return min((edit.at_unix_ms for edit in paused_edits), default=0)


def pauses_in_force(history: Sequence[Version], now_unix_ms: int) -> list[Pause]:
    """Return the pauses that have neither ended nor been withdrawn, oldest first.

    Any edit that extends the schedule's pause counts as a pause of its own. No returned pause ends
    later than the pause that is stored in the schedule.
    """
    pauses: list[Pause] = []
    for version in history:
        edit = version.edit
        if edit.schedule is None:
            continue
        end = pause_end(edit.schedule, edit.at_unix_ms)
        pauses = [pause for pause in pauses if end and pause.number not in edit.withdraws]
        is_requested = edit.what == "pause" or bool(edit.is_declared and edit.until_unix_ms)
        if is_requested or end > max((pause.end_unix_ms for pause in pauses), default=0):
            pauses.append(Pause(version.number, version.revision, edit, edit.until_unix_ms or end))
        pauses = [evolve(pause, end_unix_ms=min(pause.end_unix_ms, end)) for pause in pauses]
    return [pause for pause in pauses if pause.end_unix_ms > now_unix_ms + 1]
