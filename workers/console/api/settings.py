"""Find settings, and list and undo their edits."""

import msgspec
from starlette.requests import Request

from coord.client import ops
from coord.errors import Refused
from coord.protocol.model import KeyValue
from coord.recipes.parts.setting_history import (
    PREFIX,
    Edit,
    SettingHistory,
    setting_key_of,
    state_before,
)
from coord.workers.actions.plan import Change, Plan
from coord.workers.console.console import console_of
from coord.workers.console.coordination.display import describe_key, key_text, parse_key
from coord.workers.console.coordination.key_space import KeySpace, prefix_span
from coord.workers.console.operation import Body, Done, operation
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted

KEYS_SEARCHED = 10_000
SETTINGS_LISTED = 50


class SettingValue(msgspec.Struct, frozen=True):
    """The start of a value, without secrets. `form` is "json", "text", or why it is not shown."""

    form: str
    value: str = ""


class SettingEdit(msgspec.Struct, frozen=True):
    """One edit. `restores` is the result of undoing it, or null if the user cannot undo it."""

    number: int
    revision: int
    by: str
    unix_ms: int
    value: SettingValue
    restores: SettingValue | None


class SettingUndo(Body, frozen=True):
    """The edit to undo."""

    key: str
    number: int


@operation("GET /settings")
async def find_settings(request: Request, search: str = "") -> list[str]:
    """Return up to 50 keys of settings that contain all words of `search`.

    This examines the first 10,000 keys under `config/`, and as many recorded edits.
    """
    space = await KeySpace.of(console_of(request).jobs)
    settings = await space.read(*prefix_span(b"config/"), KEYS_SEARCHED)
    edits = await space.read(*prefix_span(PREFIX), KEYS_SEARCHED)
    keys = {kv.key for kv in settings} | {setting_key_of(kv.key) for kv in edits}
    words = search.casefold().split()
    names = map(key_text, sorted(keys))
    matches = [name for name in names if all(word in name.casefold() for word in words)]
    return matches[:SETTINGS_LISTED]


@operation("GET /settings/history")
async def list_setting_edits(request: Request, key: str = "") -> list[SettingEdit]:
    """Return the edits of the setting with this `key`, newest first; none for other keys."""
    space = await KeySpace.of(console_of(request).jobs)
    raw_key = parse_key(key)
    may_write = space.permissions.may_write(raw_key, ops.key_after(raw_key))
    edits = []
    with if_permitted():
        edits = await _read_setting_edits(SettingHistory(space.client, raw_key)) if key else []

    def describe_edit(edit: Edit) -> SettingEdit:
        previous = state_before(edits, edit.number)
        restores = (
            _describe_value(raw_key, previous, space.places) if previous and may_write else None
        )
        return SettingEdit(
            number=edit.number,
            revision=edit.revision,
            by=edit.by,
            unix_ms=edit.unix_ms,
            value=_describe_value(raw_key, edit, space.places),
            restores=restores,
        )

    return [describe_edit(edit) for edit in reversed(edits)]


def _describe_value(key: bytes, edit: Edit, places: Places) -> SettingValue:
    if edit.value is None:
        return SettingValue("large" if edit.is_too_large else "deleted")
    shown = describe_key(KeyValue(key, edit.value, 0, 0, 0), places)
    return SettingValue(shown.form, shown.value)


async def _plan_undo(request: Request, body: SettingUndo) -> Plan:
    jobs = console_of(request).jobs
    key = parse_key(body.key)
    edits = await _read_setting_edits(SettingHistory(jobs.client, key))
    if not edits:
        raise Refused(f"{body.key!r:.100} is not a setting with recorded edits")
    previous = state_before(edits, body.number)
    if previous is None:
        raise Refused(f"the history has no value from before edit {body.number}")
    before, after = (
        shown.value or f"({'empty' if shown.form == 'text' else shown.form})"
        for shown in (_describe_value(key, edit, jobs.places) for edit in (edits[-1], previous))
    )
    is_same = previous.value == edits[-1].value and not edits[-1].is_too_large
    return Plan(
        question=f"Restore the value from before edit {body.number}?",
        rows=[Change(body.key, before, after)],
        effects=["Running programs will use this value immediately."],
        refusal="The setting already has this value." if is_same else "",
        targets=edits[-1].revision,
        prepared=edits[-1].revision,
    )


@operation("POST /settings/undo", plan=_plan_undo)
async def undo_setting_edit(request: Request, body: SettingUndo, plan: Plan | None = None) -> Done:
    """Restore the value that a setting had before an edit."""
    console = console_of(request)
    history = SettingHistory(console.jobs.client, parse_key(body.key))
    if not await _read_setting_edits(history):
        raise Refused(f"{body.key!r:.100} is not a setting with recorded edits")
    await history.undo(body.number, by=console.user, if_revision=plan.prepared if plan else None)
    await console.jobs.activity.record("undo", "setting", body.key, by=console.user)
    return Done()


async def _read_setting_edits(history: SettingHistory) -> list[Edit]:
    """Return the edits of a setting, or an empty list if no edit has a recorded author.

    Such a key is an ordinary key, which the console must not be able to change.
    """
    edits = await history.read()
    return edits if any(edit.by for edit in edits) else []
