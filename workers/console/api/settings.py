"""List, edit and undo the settings of applications."""

from collections import Counter
from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.auth.places import SYSTEM
from coord.errors import ErrorCode, Refused
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.setting_history import Edit, SettingHistory, state_before
from coord.workers.actions.plan import Change, Plan
from coord.workers.actions.recipes import InvalidSetting
from coord.workers.console.console import console_of
from coord.workers.console.coordination.display import key_text, parse_key
from coord.workers.console.coordination.key_space import KeySpace
from coord.workers.console.coordination.settings import (
    PREFIX,
    SettingField,
    SettingProgram,
    SettingRow,
    Settings,
    may_undo,
)
from coord.workers.console.coordination.values import (
    SettingValue,
    preview_value,
    show_value,
    with_hidden_parts,
    without_value,
)
from coord.workers.console.operation import After, Body, Done, operation
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted

SETTINGS_LISTED = 50
PROGRAMS_LISTED = 50
Revision = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
_TAKES_EFFECT = "Running programs switch to this value immediately, unless they reject it."


class SettingPage(msgspec.Struct, frozen=True):
    """A page of all `count` matching settings.

    `applications` has the number of matching settings under each application's prefix. With
    `is_partial`, the user may not read all keys under `config/`.
    """

    settings: list[SettingRow]
    count: int
    applications: dict[str, int]
    is_partial: bool
    after: str


class SettingEdit(msgspec.Struct, frozen=True):
    """One edit. `restores` is the result of undoing it, or null if the user cannot undo it."""

    number: int
    revision: int
    by: str
    unix_ms: int
    value: SettingValue
    restores: SettingValue | None


class SettingDetails(msgspec.Struct, frozen=True):
    """One setting.

    Attributes:
        setting: its row in the list, but with the whole value.
        field: the input for a new value; null if the user may not change this key here.
        programs: up to 50 running programs that use it; first those that reject its value.
        program_counts: the number of all those programs in each state.
        edits: its history, newest first; null if the user may not read it.
    """

    setting: SettingRow
    field: SettingField | None
    programs: list[SettingProgram]
    program_counts: dict[str, int]
    edits: list[SettingEdit] | None


class SettingChange(Body, frozen=True):
    """A new value.

    Attributes:
        key: the key of the setting.
        value: JSON or plain text. A field that is still `(hidden)` keeps its stored value.
        revision: refuse the change unless the setting still has this revision.
        force: write the value even if programs would reject it.
    """

    key: str
    value: str
    revision: Revision | None = None
    force: bool = False


class StoredSetting(msgspec.Struct, frozen=True):
    """The value is stored. `warnings` tell whether programs reject it, or do not know its name."""

    revision: int
    warnings: list[str]


class SettingUndo(Body, frozen=True):
    """The edit to undo; by default, the last one.

    Attributes:
        key: the key of the setting.
        number: that of an edit. Undoing it also replaces all later edits.
        revision: refuse the undo unless the last edit still has this revision.
    """

    key: str
    number: int | None = None
    revision: Revision | None = None


@operation("GET /settings")
async def find_settings(request: Request, search: str = "") -> list[str]:
    """Return up to 50 keys of settings that contain all words of `search`, also deleted ones."""
    settings = await Settings.read(await KeySpace.of(console_of(request).jobs))
    keys = _filter_keys(await settings.list_keys(with_deleted=True), search)
    return list(map(key_text, keys[:SETTINGS_LISTED]))


@operation("GET /settings/values")
async def list_settings(
    request: Request, prefix: str = "", search: str = "", after: After = ""
) -> SettingPage:
    """Return a page of the settings under `prefix` whose keys contain all words of `search`.

    This includes declared settings without a stored value. It examines the first 10,000 keys under
    `config/`, and as many under every other declared prefix.
    """
    space = await KeySpace.of(console_of(request).jobs)
    settings = await Settings.read(space)
    matches = _filter_keys(await settings.list_keys(), search)
    wanted_prefix = parse_key(prefix)
    start = parse_key(after)
    keys = [key for key in matches if key.startswith(wanted_prefix)]
    page = [key for key in keys if key >= start][: SETTINGS_LISTED + 1]
    return SettingPage(
        settings=await settings.read_rows(page[:SETTINGS_LISTED]),
        count=len(keys),
        applications=Counter(key_text(settings.split(key)[0]) for key in matches),
        is_partial=not space.may_read_all(PREFIX),
        after=key_text(page[-1]) if len(page) > SETTINGS_LISTED else "",
    )


def _filter_keys(keys: list[bytes], search: str) -> list[bytes]:
    words = search.casefold().split()
    return [key for key in keys if all(word in key_text(key).casefold() for word in words)]


@operation("GET /settings/details")
async def show_setting(request: Request, key: str) -> SettingDetails:
    """Return a setting with its history, and the running programs that use it."""
    space = await KeySpace.of(console_of(request).jobs)
    raw_key = _parse_setting_key(key)
    settings = await Settings.read(space)
    kv = only(await space.client.get(raw_key))
    rejections = await settings.read_rejections(raw_key)
    edits = None
    with if_permitted():
        edits = await SettingHistory(space.client, raw_key).read()
    row = settings.describe(raw_key, kv, rejections)
    programs = settings.list_programs(raw_key, kv, rejections)
    is_setting = settings.is_in_application(raw_key) or _has_author(edits or [])
    field = settings.choose_field(raw_key)
    whole_value = show_value(raw_key, kv.value, space.places) if kv else None
    if whole_value and whole_value.form == field.kind == "json":
        whole_value = SettingValue("json", msgspec.json.format(whole_value.value))
    return SettingDetails(
        setting=msgspec.structs.replace(row, value=whole_value),
        field=field if is_setting and space.may_write(raw_key) else None,
        programs=programs[:PROGRAMS_LISTED],
        program_counts=Counter(str(program.state) for program in programs),
        edits=None if edits is None else _describe_edits(space, raw_key, edits),
    )


@operation("GET /settings/history")
async def list_setting_edits(request: Request, key: str = "") -> list[SettingEdit]:
    """Return the edits of the setting with this `key`, newest first; none for other keys."""
    space = await KeySpace.of(console_of(request).jobs)
    edits = []
    with if_permitted():
        edits = await SettingHistory(space.client, parse_key(key)).read() if key else []
    return _describe_edits(space, parse_key(key), edits)


def _describe_edits(space: KeySpace, key: bytes, edits: list[Edit]) -> list[SettingEdit]:
    def describe(edit: Edit) -> SettingEdit:
        previous = state_before(edits, edit.number) if may_undo(space, key) else None
        return SettingEdit(
            number=edit.number,
            revision=edit.revision,
            by=edit.by,
            unix_ms=edit.unix_ms,
            value=_describe_state(key, edit, space.places),
            restores=_describe_state(key, previous, space.places) if previous else None,
        )

    return list(map(describe, reversed(edits))) if _has_author(edits) else []


def _describe_state(key: bytes, edit: Edit, places: Places, *, full: bool = False) -> SettingValue:
    if edit.value is None:
        return SettingValue("large" if edit.is_too_large else "deleted")
    return (show_value if full else preview_value)(key, edit.value, places)


class _Write(msgspec.Struct, frozen=True):
    """A checked change, and the revision of the value that it replaces."""

    prefix: bytes
    name: str
    value: bytes
    shown: SettingValue
    if_revision: int


async def _plan_change(request: Request, body: SettingChange) -> Plan:
    space = await KeySpace.of(console_of(request).jobs)
    key = _parse_setting_key(body.key)
    settings = await Settings.read(space)
    kv = only(await space.client.get(key))
    if not settings.is_in_application(key):
        await _read_recorded_edits(space, key)
    revision = kv.mod_revision if kv else 0
    if body.revision not in (None, revision):
        raise Refused(f"somebody else has changed {body.key} in the meantime; check its new value")
    before = show_value(key, kv.value, space.places) if kv else None
    value = with_hidden_parts(body.value.encode(), kv.value if kv else b"", before)
    after = show_value(key, value, space.places)
    prefix, name = settings.split(key)
    verdict = settings.checks(prefix).check(name, value)
    problem = without_value(verdict.refusal or verdict.warning, after)
    if verdict.refusal and not body.force:
        raise InvalidSetting(f"programs would reject this value: {problem}")
    return Plan(
        question=f"Change {body.key}?",
        rows=[Change("Value", _plan_text(before) if before else "(default)", _plan_text(after))],
        effects=[] if verdict.refusal else [_TAKES_EFFECT],
        warnings=[problem] if problem else [],
        targets=(body.key, revision),
        prepared=_Write(prefix, name, value, after, revision),
    )


@operation("POST /settings/set", plan=_plan_change)
async def set_setting(
    request: Request, body: SettingChange, plan: Plan | None = None
) -> StoredSetting:
    """Change a setting, unless the programs that declare it would all reject the value."""
    write: _Write = (plan or await _plan_change(request, body)).prepared
    saved = await console_of(request).recipes.set_setting(
        write.prefix, write.name, write.value, force=body.force, if_revision=write.if_revision
    )
    warnings = [without_value(saved.warning, write.shown)] if saved.warning else []
    if saved.is_rejected:
        warnings.append("a running program rejects the value, and keeps its previous one")
    return StoredSetting(saved.revision, warnings)


async def _plan_undo(request: Request, body: SettingUndo) -> Plan:
    space = await KeySpace.of(console_of(request).jobs)
    key = _parse_setting_key(body.key)
    edits = await _read_recorded_edits(space, key)
    number = _find_number(edits, body)
    previous = state_before(edits, number)
    if previous is None:
        raise Refused(f"the history has no value from before edit {number}")
    last = edits[-1]
    before, after = (
        _describe_state(key, each, space.places, full=True) for each in (last, previous)
    )
    authors = sorted({edit.by or "an unknown author" for edit in edits if edit.number > number})
    warnings = [f"This also replaces later edits by {', '.join(authors)}."] if authors else []
    if previous.value is not None:
        settings = await Settings.read(space)
        prefix, name = settings.split(key)
        if problem := settings.checks(prefix).find_problem(name, previous.value):
            warnings.append(f"The restored value is {without_value(problem, after)}")
    is_same = previous.value == last.value and not last.is_too_large
    return Plan(
        question=f"Restore the value from before edit {number}?",
        rows=[Change(body.key, _plan_text(before), _plan_text(after))],
        effects=[
            "Running programs will use their defaults." if previous.value is None else _TAKES_EFFECT
        ],
        warnings=warnings,
        refusal="The setting already has this value." if is_same else "",
        targets=last.revision,
        prepared=last.revision,
    )


@operation("POST /settings/undo", plan=_plan_undo)
async def undo_setting_edit(request: Request, body: SettingUndo, plan: Plan | None = None) -> Done:
    """Restore the value that a setting had before an edit."""
    console = console_of(request)
    key = _parse_setting_key(body.key)
    edits = await _read_recorded_edits(await KeySpace.of(console.jobs), key)
    await console.recipes.undo_setting(
        key, _find_number(edits, body), if_revision=plan.prepared if plan else edits[-1].revision
    )
    return Done()


def _plan_text(value: SettingValue) -> str:
    """Return a value for a comparison, in which each field of an object has its own line."""
    return msgspec.json.format(value.value) if value.form == "json" else str(value)


def _find_number(edits: list[Edit], body: SettingUndo) -> int:
    """Return the number of the edit to undo. Raise Refused if the caller has missed a later one."""
    last = edits[-1]
    if body.revision not in (None, last.revision):
        raise Refused(
            f"{last.by or 'somebody'} has changed {body.key} in the meantime; check its history"
        )
    return last.number if body.number is None else body.number


def _parse_setting_key(text: str) -> bytes:
    key = parse_key(text)
    if key >= SYSTEM:
        raise Refused("the keys of users and roles are not shown", ErrorCode.PERMISSION_DENIED)
    return key


async def _read_recorded_edits(space: KeySpace, key: bytes) -> list[Edit]:
    """Return the edits of a setting. Raise Refused for an ordinary key, which must not change."""
    edits = await SettingHistory(space.client, key).read()
    if not _has_author(edits):
        raise Refused(f"{key_text(key)!r:.100} is not a setting with recorded edits")
    return edits


def _has_author(edits: list[Edit]) -> bool:
    return any(edit.by for edit in edits)
