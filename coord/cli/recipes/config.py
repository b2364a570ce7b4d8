"""`coord config`: read, change and follow an application's settings."""

import shlex
from collections import Counter
from datetime import UTC, datetime
from typing import Any

import click
import msgspec

from coord.cli.arguments import BYTES
from coord.cli.output import Format, Table, print_bytes, print_result, readable, write_out
from coord.cli.recipes.connection import with_aio_client
from coord.cli.recipes.recording import recorded_actions
from coord.client.ops import key_bytes
from coord.process.terminal import escaped
from coord.protocol.model import Event, EventKind, KeyValue
from coord.recipes.mirror import Mirror, read_all
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.parts.setting_checks import SettingChecks
from coord.recipes.parts.setting_history import Edit, SettingHistory
from coord.recipes.parts.setting_rejections import read_rejections
from coord.workers.actions.recipes import SETTINGS_PREFIX as PREFIX
from coord.workers.actions.recipes import InvalidSetting
from coord.workers.jobs.role_fallback import if_permitted


@click.group(name="config")
def config() -> None:
    """Read, change and follow the settings of an application.

    A setting is the key config/APP/NAME. Programs read settings with coord.recipes.config.

    \b
    Example:
        coord config set search rate 250
        coord config get search
        coord config describe search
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

    Values that programs reject, and names that look misspelt, are reported on the standard error.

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
    values = {_name(kv.key, start): kv.value for kv in kvs}
    problems = await _find_problems(client, start, await SettingChecks.read(client, start), values)
    for setting, problem in problems.items():
        _warn(f"{setting}: {problem}")


@config.command(name="describe")
@click.argument("app")
@_prefixed
@write_out()
@with_aio_client
async def describe(client: SessionStore, form: Format, app: str, prefix: str) -> None:
    """List the settings of APP with their types and problems.

    This includes settings that programs declare, but that have no stored value. A default is shown
    only if it is a boolean, a number or a duration.

    \b
    Example:
        coord config describe search
    """
    start = _app_folder(prefix, app).encode()
    kvs, _ = await read_all(client, start, prefix=True)
    values = {_name(key, start): kv.value for key, kv in kvs.items()}
    checks = await SettingChecks.read(client, start)
    problems = await _find_problems(client, start, checks, values)
    documents = []
    rows = []
    for name in sorted({*values, *checks.settings}):
        declared = checks.settings.get(name, ())
        types = sorted({str(each.type) for each in declared})
        defaults = sorted({each.default for each in declared if each.default is not None})
        value = values.get(name)
        problem = problems.get(name, "")
        documents.append(
            {
                "name": name,
                "value": None if value is None else _value(value),
                "is_set": value is not None,
                "types": types,
                "defaults": defaults,
                "problem": problem,
            }
        )
        shown = "(default)" if value is None else value
        rows.append((name, shown, " or ".join(types), " or ".join(defaults), problem))
    print_result(form, documents, Table(("name", "value", "type", "default", "problem"), rows))


async def _find_problems(
    client: SessionStore, start: bytes, checks: SettingChecks, values: dict[str, bytes]
) -> dict[str, str]:
    """Return what is wrong with stored values, by name."""
    rejections: Counter[str] = Counter()
    with if_permitted():
        rejections = await read_rejections(client, start)
    folder = start.decode(errors="backslashreplace")
    problems = {
        name: checks.find_problem(name, value, rejections[folder + name])
        for name, value in values.items()
    }
    return {name: problem for name, problem in problems.items() if problem}


def _warn(text: str) -> None:
    click.echo(f"coord: warning: {escaped(text)}", err=True)


@config.command(name="set")
@click.argument("app")
@click.argument("name")
@click.argument("value", type=BYTES)
@click.option("--force", is_flag=True, help="Write the value even if programs would reject it.")
@click.option(
    "--if-revision",
    type=click.IntRange(0),
    help="Write only if the setting still has this revision, as shown by `coord config get -w "
    "table`. 0 means that it has no value.",
)
@_prefixed
@write_out()
@with_aio_client
async def set_(
    client: SessionStore,
    form: Format,
    app: str,
    name: str,
    value: bytes,
    force: bool,
    if_revision: int | None,
    prefix: str,
) -> None:
    """Set the setting NAME of APP to VALUE.

    VALUE is JSON or plain text. The edit is recorded in the setting's history, and in
    `coord activity`.

    The value is refused if it does not fit the type that the programs declare. A name that no
    program declares is written with a warning. If running programs have their own validators, the
    command waits a second for their verdict; if they reject the written value, the exit code is 1.

    \b
    Example:
        coord config set search rate 250
        coord config set search hosts '["10.0.0.7", "10.0.0.8"]'
    """
    folder = key_bytes(_app_folder(prefix, app))
    _check_setting(name)
    try:
        async with recorded_actions(client) as actions:
            saved = await actions.set_setting(
                folder, name, value, force=force, if_revision=if_revision
            )
    except InvalidSetting as error:
        raise click.ClickException(
            f"{name} was not changed, because {readable(value)!r:.100} is invalid: "
            f"{escaped(str(error))}. To write it anyway, add --force."
        ) from error
    if saved.warning:
        _warn(saved.warning)
    if saved.is_rejected:
        options = ["--if-revision", str(saved.revision)]
        options += () if prefix == PREFIX else ("--prefix", prefix)
        raise click.ClickException(
            f"{name} was changed, but a running program rejects the value and keeps its "
            "previous one. The program's log has the reason. To undo the change, run: "
            f"coord config undo {shlex.join((app, name, *options))}"
        )
    revision = saved.revision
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
@click.option(
    "--if-revision",
    type=click.IntRange(0),
    help="Undo only if the last edit still has this revision, so that no newer edit is replaced.",
)
@_prefixed
@write_out()
@with_aio_client
async def undo(
    client: SessionStore,
    form: Format,
    app: str,
    name: str,
    edit: int | None,
    if_revision: int | None,
    prefix: str,
) -> None:
    """Undo an edit of a setting.

    Restores the value that the setting had before EDIT.

    EDIT is a number from `coord config history`; the default is the last edit. The undo is recorded
    as a new edit, so a second undo reverts it. Undoing the creation of a setting deletes it. If
    programs would reject the restored value, it is restored with a warning.

    \b
    Example:
        coord config set search rate 25O
        coord config undo search rate
    """
    setting = _open_history(client, prefix, app, name)
    async with recorded_actions(client) as actions:
        await actions.undo_setting(
            key_bytes(_app_folder(prefix, app) + name), edit, if_revision=if_revision
        )
    current = (await setting.read())[-1]
    print_result(form, lambda: _edit_json(current), lambda: f"{name} is now {_edit_value(current)}")
    if current.value is not None:
        checks = await SettingChecks.read(client, key_bytes(_app_folder(prefix, app)))
        if problem := checks.find_problem(name, current.value):
            _warn(f"{name}: {problem}")


def _open_history(client: SessionStore, prefix: str, app: str, name: str) -> SettingHistory:
    start = _app_folder(prefix, app)
    _check_setting(name)
    return SettingHistory(client, key_bytes(start + name))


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
