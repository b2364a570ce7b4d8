"""Keeps the steward from starting schedules that an incomplete bulk action has written.

While the action is running, its schedules wait. If its process has died, the action is rolled back.
That needs permission to edit schedules, which a steward may lack.
"""

from collections.abc import Mapping

from attrs import evolve

from coord.protocol.model import KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.schedules.keys import ALL_OR_NOTHING, SchedulePlaces
from coord.workers.schedules.pauses.stops import has_same_settings
from coord.workers.schedules.schedule import Edit, decode
from coord.workers.schedules.starting.firing import ScheduleSnapshot


def abandoned(at: SchedulePlaces, keys: Mapping[bytes, KeyValue]) -> dict[str, int | None]:
    """Return the actions among the open ones whose processes have died, each with `since`."""
    return {it: since for it, since in _open(at, keys).items() if at.living_action(it) not in keys}


def undecided(at: SchedulePlaces, keys: Mapping[bytes, KeyValue]) -> dict[str, int]:
    """Return the actions that seem to live and may yet be set back, each with `since`."""
    found = _open(at, keys).items()
    return {it: since for it, since in found if since and at.living_action(it) in keys}


def _open(at: SchedulePlaces, keys: Mapping[bytes, KeyValue]) -> dict[str, int | None]:
    marks = {
        key.removeprefix(at.action_marks).decode(errors="replace"): mark
        for key, mark in keys.items()
        if key.startswith(at.action_marks)
    }
    # A mark that is written later, by anybody, takes back no earlier edit.
    return {
        action: mark.mod_revision if mark.value == ALL_OR_NOTHING else None
        for action, mark in marks.items()
    }


async def without_half_done(
    client: KeyStore, at: SchedulePlaces, known: ScheduleSnapshot, actions: Mapping[str, int]
) -> ScheduleSnapshot | None:
    """Return a schedule as if some actions had not edited it; None if it must wait for their undo.

    `actions` has the revision at which each began.
    """
    if all(known.revision <= since for since in actions.values()):
        return known
    present = known.schedule
    kvs, _ = await read_all(client, at.history(present.name), prefix=True)
    was = None
    for kv in (kvs[key] for key in sorted(kvs)):
        if (edit := decode(kv.value, Edit)) is None:
            continue
        is_half_done = kv.mod_revision > actions.get(edit.action, kv.mod_revision)
        if is_half_done and not has_same_settings(was, present):
            if was is None or kv.mod_revision != known.revision:
                return None
            # The rest of the snapshot belongs to these settings.
            old, new = ((it.rule, it.paused, it.overlap, it.queue) for it in (was, present))
            return evolve(known, schedule=was, is_earlier=True) if old == new else None
        was = edit.schedule
    return known
