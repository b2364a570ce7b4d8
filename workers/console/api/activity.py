"""Routes for the activity log, including the requests that undo recorded changes."""

from collections.abc import Sequence
from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.client import ops
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_each
from coord.recipes.services.drains import Drains
from coord.workers.actions.recipes import edit_revision_of, instance_of
from coord.workers.console.console import Console, console_of
from coord.workers.console.coordination.display import parse_key
from coord.workers.console.coordination.key_space import KeySpace
from coord.workers.console.coordination.settings import may_undo
from coord.workers.console.offers import Offer
from coord.workers.console.operation import (
    After,
    operation,
)
from coord.workers.console.schedule_answers import EditChanges, describe_edit
from coord.workers.console.schedule_titles import ScheduleTitles
from coord.workers.jobs.activity import Activity, AffectedRuns, signal_of
from coord.workers.jobs.run_info import RunLabel
from coord.workers.schedules.bulk_actions.action_records import find_action, read_names
from coord.workers.schedules.edits.history import Version, pauses_in_force

PAGE_RECORDS = 100
_OPPOSITES = {("queue", "pause"): "resume", ("queue", "resume"): "pause", ("gate", "open"): "shut"}


class ActivityRow(msgspec.Struct, kw_only=True):
    """Who changed what, and when. `undo` is the request that would undo it, if there is one.

    `edit` has what the save or undo of one schedule has changed. `title` is that of the first
    schedule in `names`, if it has one.
    """

    id: str
    unix_ms: int
    by: str
    user: str
    source: str
    action: str
    action_text: str
    kind: str
    names: list[str]
    title: str
    count: int
    detail: str
    action_id: str
    runs: AffectedRuns | None
    pipeline: RunLabel | None
    undo: Offer | None
    edit: EditChanges | None


class ActivityPage(msgspec.Struct):
    """A page of records; `after` is empty on the last."""

    records: list[ActivityRow]
    after: str


@operation("GET /activity")
async def list_activity(
    request: Request,
    text: str = "",
    kind: str | None = None,
    name: str | None = None,
    after: After = "",
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_RECORDS)] = PAGE_RECORDS,
) -> ActivityPage:
    """Return the newest activity records, filtered by `kind`, `name` and all words of `text`."""
    records: list[ActivityRow] = []
    histories: dict[str, tuple[Version, ...]] = {}
    titles = ScheduleTitles(console_of(request).schedules)
    changed_later: set[tuple[str, str]] = set()
    recipe_changes: list[tuple[ActivityRow, Activity]] = []
    next_after = ""
    async for record_id, record in console_of(request).jobs.activity.newest():
        subjects = {
            (record.kind, subject_name) for subject_name in (*record.names, *record.more_names)
        }
        is_candidate = kind in (None, record.kind) and (not after or record_id < after)
        if is_candidate and await _matches_filters(console_of(request), titles, record, name, text):
            if len(records) == limit:
                next_after = records[-1].id
                break
            is_latest_change = record.count == 1 and not subjects & changed_later
            undo = (
                await _build_undo_offer(console_of(request), record)
                if is_latest_change or record.action_id
                else None
            )
            fields = msgspec.structs.asdict(record)
            fields["pipeline"] = record.pipeline or None
            del fields["more_names"]
            first_schedule = record.names[:1] if record.kind == "schedule" else ()
            fields["title"] = "".join((await titles.read(first_schedule)).values())
            fields["edit"] = await _read_edit(console_of(request), record_id, record, histories)
            records.append(
                ActivityRow(**fields, id=record_id, action_text=record.action_text, undo=undo)
            )
            if is_latest_change and record.kind in ("setting", "instance"):
                recipe_changes.append((records[-1], record))
        changed_later |= subjects
    if recipe_changes:
        await _add_recipe_undo_offers(await KeySpace.of(console_of(request).jobs), recipe_changes)
    return ActivityPage(records, next_after)


def _revision_of(record_id: str) -> int:
    """Return the revision of a record, which is written just after its change."""
    return int(record_id[:16], 16)


async def _read_edit(
    console: Console, record_id: str, record: Activity, histories: dict[str, tuple[Version, ...]]
) -> EditChanges | None:
    """Return what the save or undo of one schedule has changed. `histories` is a cache."""
    if record.kind != "schedule" or record.action not in ("set", "undo") or record.action_id:
        return None
    name = record.names[0]
    if name not in histories:
        histories[name] = await console.schedules.history(name)
    recorded_revision = _revision_of(record_id)
    edits = [version.edit for version in histories[name] if version.revision < recorded_revision]
    if not edits[1:] or record.by not in (edits[-1].by, edits[-1].user):
        return None
    return describe_edit(edits[-2].schedule, edits[-1])


async def _matches_filters(
    console: Console, titles: ScheduleTitles, record: Activity, name: str | None, text: str
) -> bool:
    """Tell whether a record passes the filters, considering all schedules of a bulk action."""
    names = [*record.names, *record.more_names]
    if name in (None, *names) and record.has(text):
        return True
    if record.action_id and record.count != len(record.names):
        names += await read_names(console.jobs.client, console.schedules.places, record.action_id)
    if name not in (None, *names):
        return False
    if text and record.kind == "schedule":
        names += (await titles.read(names)).values()
    return msgspec.structs.replace(record, more_names=names).has(text)


async def _build_undo_offer(console: Console, record: Activity) -> Offer | None:
    """Return the request that would undo a recorded change, or None if there is none."""
    path = f"/api/v1/{record.kind}s/{record.names[0]}"
    if (record.kind, record.action) == ("gate", "signal"):
        return Offer("Withdraw", f"{path}/signal", {"signal": signal_of(record), "withdraw": True})
    if record.action_id:
        return await _build_bulk_undo_offer(console, record)
    if record.kind == "schedule" and record.action in ("set", "pause", "resume", "remove"):
        return await _build_edit_undo_offer(console, record, path)
    if opposite := _OPPOSITES.get((record.kind, record.action)):
        return Offer("Undo", f"{path}/{opposite}")
    return None


async def _add_recipe_undo_offers(
    space: KeySpace, changes: Sequence[tuple[ActivityRow, Activity]]
) -> None:
    """Offer to undo the edits of settings and the drains that are still in effect.

    The log cannot tell that, because programs, and users who may not write to it, leave no records.
    """
    undoable = [
        (row, record, key) for row, record in changes if (key := _undoable_key(space, record))
    ]
    reads = [ops.get(key, keys_only=True) for _, _, key in undoable]
    kvs = map(only, await read_each(space.client, reads))
    for (row, record, _), kv in zip(undoable, kvs, strict=True):
        name = record.names[0]
        subject = f"{record.kind} {name}"
        if revision := edit_revision_of(record):
            # Only an undo deletes a setting.
            if (kv.mod_revision == revision) if kv else record.action == "undo":
                body = {"key": name, "revision": revision}
                row.undo = Offer("Undo", "/api/v1/settings/undo", body, subject)
        elif kv and kv.mod_revision < _revision_of(row.id):
            row.undo = Offer("Undo", "/api/v1/services/undrain", instance_of(record), subject)


def _undoable_key(space: KeySpace, record: Activity) -> bytes:
    """Return the key that an edit or a drain has written; empty if the user cannot undo it."""
    name = parse_key(record.names[0])
    if edit_revision_of(record):
        return name if may_undo(space, name) else b""
    if record.action != "drain" or not (instance := instance_of(record)):
        return b""
    service = instance["service"]
    drains = Drains(space.client, service, parse_key(f"{instance['prefix']}{service}/"))
    key = drains.key(instance["address"])
    return key if space.may_read(key) and space.may_write(name) else b""


async def _build_bulk_undo_offer(console: Console, record: Activity) -> Offer | None:
    """Return the request that undoes a bulk schedule action; None if gone or already undone."""
    action = await find_action(console.jobs.client, console.schedules.places, record.action_id)
    if action is None or action.undone_by:
        return None
    return Offer("Undo", f"/api/v1/schedule-actions/{action.id}/undo")


async def _build_edit_undo_offer(console: Console, record: Activity, path: str) -> Offer | None:
    """Return the request that undoes a schedule edit, if that edit is still the latest."""
    name = record.names[0]
    versions = await console.schedules.history(name)
    # A program may have edited the schedule since then, without an activity record.
    if not versions[1:] or versions[-1].edit.at_unix_ms > record.unix_ms:
        return None
    previous, latest = versions[-2:]
    body = {"revision": latest.revision if latest.edit.schedule else 0}
    # A pause is undone by resuming, which must not also end an earlier pause.
    if record.action == "pause":
        pauses = pauses_in_force(versions, console.schedules.timer.now_unix_ms())
        if [pause.number for pause in pauses] != [latest.number]:
            return None
        return Offer("Resume", f"{path}/resume", body)
    if latest.edit.what != "resume":
        body["to"] = previous.number
    return Offer("Undo", f"{path}/undo", body)
