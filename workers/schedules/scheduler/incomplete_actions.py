"""Keeps the steward from starting schedules that an incomplete bulk action has written.

While the action is running, its schedules wait. If its process has died, the action is rolled back.
That needs permission to edit schedules, which a steward may lack.

Such a steward uses the previous version of a schedule if that has the same times, pauses, queue and
overlap policy, and nobody has edited the schedule since. Otherwise the schedule's runs wait, as in
an outage. The action is rolled back by `coord schedule undo --action ID`, by the next import or
bulk edit, or when a user who may edit those schedules opens the console's overview.
"""

from collections.abc import Mapping

from attrs import evolve

from coord.protocol.model import KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.schedules.keys import ALL_OR_NOTHING, SchedulePlaces
from coord.workers.schedules.pauses.stops import has_same_settings
from coord.workers.schedules.schedule import Edit, decode
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot


def find_abandoned_actions(
    places: SchedulePlaces, keys: Mapping[bytes, KeyValue]
) -> dict[str, int | None]:
    """Return the start revision of each unfinished bulk action whose process has died.

    The revision is None for an action that is not all-or-nothing, and so is not rolled back.
    """
    return {
        action: since
        for action, since in _decode_open_actions(places, keys).items()
        if places.live_action(action) not in keys
    }


def find_undecided_actions(
    places: SchedulePlaces, keys: Mapping[bytes, KeyValue]
) -> dict[str, int]:
    """Return the start revision of each live bulk action that may still be rolled back."""
    open_actions = _decode_open_actions(places, keys).items()
    return {
        action: since
        for action, since in open_actions
        if since and places.live_action(action) in keys
    }


def _decode_open_actions(
    places: SchedulePlaces, keys: Mapping[bytes, KeyValue]
) -> dict[str, int | None]:
    """Map each unfinished action to its start revision, or None unless all-or-nothing."""
    marks = {
        key.removeprefix(places.action_marks).decode(errors="replace"): mark
        for key, mark in keys.items()
        if key.startswith(places.action_marks)
    }
    # Using the marker's own revision means that nobody can revert earlier edits by writing a
    # marker.
    return {
        action: mark.mod_revision if mark.value == ALL_OR_NOTHING else None
        for action, mark in marks.items()
    }


async def read_without_incomplete_edits(
    client: KeyStore, places: SchedulePlaces, snapshot: ScheduleSnapshot, actions: Mapping[str, int]
) -> ScheduleSnapshot | None:
    """Return the snapshot as it would be without the edits of some bulk actions.

    `actions` has the start revision of each action. The same object is returned if they did not
    change the settings. None means that the schedule must wait for their rollback.
    """
    if all(snapshot.revision <= since for since in actions.values()):
        return snapshot
    current = snapshot.schedule
    kvs, _ = await read_all(client, places.history(current.name), prefix=True)
    previous = None
    for kv in (kvs[key] for key in sorted(kvs)):
        if (edit := decode(kv.value, Edit)) is None:
            continue
        is_half_done = kv.mod_revision > actions.get(edit.action, kv.mod_revision)
        if is_half_done and not has_same_settings(previous, current):
            if previous is None or kv.mod_revision != snapshot.revision:
                return None
            # The rest of the snapshot depends on these settings, so they must be equal.
            old_settings, new_settings = (
                (version.rule, version.paused, version.overlap, version.queue)
                for version in (previous, current)
            )
            return (
                evolve(snapshot, schedule=previous, is_earlier=True)
                if old_settings == new_settings
                else None
            )
        previous = edit.schedule
    return snapshot
