"""`coord config`: read, change and follow an application's settings."""

import os
from datetime import UTC, datetime
from typing import Any

import click
import msgspec

from coord.cli.arguments import BYTES
from coord.cli.output import Format, Table, print_bytes, print_result, readable, write_out
from coord.cli.recipes.connection import with_aio_client
from coord.client.ops import key_bytes
from coord.protocol.model import Event, EventKind, KeyValue
from coord.recipes.mirror import Mirror, read_all
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.parts.setting_history import Edit, SettingHistory
from coord.recipes.parts.timer import WallTimer
from coord.workers.jobs.activity import ActivityLog
from coord.workers.jobs.keys import SPACE_DEFAULT, Places

PREFIX = "config/"


@click.group(name="config")
def config() -> None:
    """Read, change and follow the settings of an application.

    A setting is the key config/APP/NAME. Programs read settings with coord.recipes.config.

    \b
    Example:
        coord config set search rate 250
        coord config get search
        coord config follow search
    """


def _app_folder(prefix: str, app: str) -> str:
    """Return the key prefix of an application's settings.

    Raises:
        click.BadParameter: the name is empty or contains a slash; with a slash, it could overlap
            with another application.
    """
    if not app or "/" in app:
        raise click.BadParameter(f"{app!r}: must not be empty or contain a slash", param_hint="APP")
    return f"{prefix}{app}/"


def _check_setting(name: str) -> None:
    if not name:
        raise click.BadParameter("'': must not be empty", param_hint="NAME")


def _prefixed(command: Any) -> Any:
    return click.option(
        "--prefix", default=PREFIX, show_default=True, help="Key prefix of settings."
    )(command)


@config.command(name="get")
@click.argument("app")
@click.argument("name", required=False)
@_prefixed
@write_out()
@with_aio_client
async def get(client: SessionStore, form: Format, app: str, name: str | None, prefix: str) -> None:
    """Print the settings of APP, or the value of its setting NAME.

    Without NAME, prints one NAME=VALUE line per setting. With NAME, prints only the value. The exit
    code is 1 if the setting does not exist.

    \b
    Example:
        coord config get search
        coord config get search rate
    """
    start = _app_folder(prefix, app).encode()
    if name is None:
        kvs_by_key, _ = await read_all(client, start, prefix=True)
    else:
        _check_setting(name)
        kvs_by_key, _ = await read_all(client, start + name.encode(), prefix=False)
        if not kvs_by_key:
            raise click.ClickException(f"{app} has no setting {name}")
    kvs = [kv for _, kv in sorted(kvs_by_key.items())]

    def print_text() -> None:
        if name is not None:
            print_bytes(kvs[0].value)
        else:
            print_bytes(*(_line(kv, start) for kv in kvs))

    rows = ((_name(kv.key, start), kv.value, kv.mod_revision) for kv in kvs)
    print_result(
        form,
        lambda: {_name(kv.key, start): _value(kv.value) for kv in kvs},
        print_text,
        Table(("name", "value", "revision"), rows),
    )


@config.command(name="set")
@click.argument("app")
@click.argument("name")
@click.argument("value", type=BYTES)
@_prefixed
@write_out()
@with_aio_client
async def set_(
    client: SessionStore, form: Format, app: str, name: str, value: bytes, prefix: str
) -> None:
    """Set the setting NAME of APP to VALUE.

    VALUE is JSON or plain text. The edit is recorded in the setting's history, and in
    `coord activity`.

    Programs that follow the setting are notified immediately. A program that expects a different
    type keeps the last valid value.

    \b
    Example:
        coord config set search rate 250
        coord config set search hosts '["10.0.0.7", "10.0.0.8"]'
    """
    revision = await _open_history(client, prefix, app, name).write(value)
    await _record_activity(client, "set", _app_folder(prefix, app) + name)
    print_result(
        form,
        {"revision": revision},
        "OK",
        Table(("name", "value", "revision"), [(name, value, revision)]),
    )


@config.command(name="history")
@click.argument("app")
@click.argument("name")
@_prefixed
@write_out()
@with_aio_client
async def history(client: SessionStore, form: Format, app: str, name: str, prefix: str) -> None:
    """List the last 20 edits of a setting.

    The newest edit is last. A value that was written directly, for example with `coord put`, has
    no author or time. The exit code is 1 if the setting has never existed.

    \b
    Example:
        coord config set search rate 250
        coord config history search rate
    """
    edits = await _open_history(client, prefix, app, name).read()
    if not edits:
        raise click.ClickException(f"{app} has no setting {name}")
    print_result(
        form, map(_edit_json, edits), Table(("edit", "time", "by", "value"), map(_edit_row, edits))
    )


@config.command(name="undo")
@click.argument("app")
@click.argument("name")
@click.argument("edit", type=int, required=False)
@_prefixed
@write_out()
@with_aio_client
async def undo(
    client: SessionStore, form: Format, app: str, name: str, edit: int | None, prefix: str
) -> None:
    """Undo an edit of a setting.

    Restores the value that the setting had before EDIT.

    EDIT is a number from `coord config history`; the default is the last edit. The undo is recorded
    as a new edit, so a second undo reverts it. Undoing the creation of a setting deletes it.

    \b
    Example:
        coord config set search rate 25O
        coord config undo search rate
    """
    setting = _open_history(client, prefix, app, name)
    await setting.undo(edit)
    await _record_activity(client, "undo", _app_folder(prefix, app) + name)
    current = (await setting.read())[-1]
    print_result(form, lambda: _edit_json(current), lambda: f"{name} is now {_edit_value(current)}")


def _open_history(client: SessionStore, prefix: str, app: str, name: str) -> SettingHistory:
    start = _app_folder(prefix, app)
    _check_setting(name)
    return SettingHistory(client, key_bytes(start + name))


async def _record_activity(client: SessionStore, action: str, key: str) -> None:
    """Record an edit in the job space's activity log, without the value, which may be secret."""
    space = key_bytes(os.environ.get("COORD_SPACE", "").strip() or SPACE_DEFAULT)
    activity = ActivityLog(client, Places(space), WallTimer())
    async with activity.acting("command"):
        await activity.record(action, "setting", readable(key_bytes(key)))


def _edit_json(edit: Edit) -> dict[str, object]:
    value = None if edit.value is None else _value(edit.value)
    return msgspec.structs.asdict(edit) | {"value": value, "gone": not edit.version}


def _edit_row(edit: Edit) -> tuple[int, str, str, str]:
    time = f"{datetime.fromtimestamp(edit.unix_ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
    return edit.number, time if edit.unix_ms else "", edit.by, _edit_value(edit)


def _edit_value(edit: Edit) -> str:
    if edit.is_too_large:
        return "(too large to keep)"
    return "(deleted)" if edit.value is None else readable(edit.value)


@config.command(name="follow")
@click.argument("app")
@_prefixed
@write_out()
@with_aio_client
async def follow(client: SessionStore, form: Format, app: str, prefix: str) -> None:
    """Print the settings of APP, then each change, until Ctrl-C.

    Prints NAME=VALUE for each setting, or -NAME when a setting is deleted. No change is missed,
    even across reconnects and leader changes.

    \b
    Example:
        coord config follow search
        coord config follow search -w json
    """
    start = _app_folder(prefix, app).encode()
    async with Mirror(client, start) as mirror:
        for _, kv in sorted(mirror.keys.items()):
            _print_change(kv, start, form, gone=False)
        while True:
            for event in await mirror.change():
                _print_change(event.kv, start, form, gone=_is_gone(event))


def _print_change(kv: KeyValue, start: bytes, form: Format, *, gone: bool) -> None:
    name = _name(kv.key, start)

    def to_json() -> object:
        value = None if gone else _value(kv.value)
        return {"name": name, "value": value, "gone": gone, "revision": kv.mod_revision}

    text = "(gone)" if gone else readable(kv.value)
    print_result(
        form,
        to_json,
        lambda: print_bytes(b"-" + name.encode() if gone else _line(kv, start)),
        f"{kv.mod_revision:>10}  {name}  {text}",
    )


def _is_gone(event: Event) -> bool:
    return event.kind is EventKind.DELETE


def _name(key: bytes, start: bytes) -> str:
    return readable(key.removeprefix(start))


def _line(kv: KeyValue, start: bytes) -> bytes:
    return kv.key.removeprefix(start) + b"=" + kv.value


def _value(raw: bytes) -> object:
    """Return the JSON value, or the text if it is not JSON."""
    try:
        return msgspec.json.decode(raw)
    except msgspec.DecodeError, UnicodeDecodeError:
        return readable(raw)
