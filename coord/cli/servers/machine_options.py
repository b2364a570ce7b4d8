"""Options of the commands that prepare or change a machine."""

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from coord.cli.nodes.console_process import check_installed
from coord.errors import Misuse
from coord.server_setup.layout import Machine


def root_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--root`, passed as `machine`."""
    return click.option(
        "--root", "machine", metavar="FOLDER", envvar="COORD_ROOT", default="/",
        callback=lambda _context, _parameter, value: Machine(value),
        help="Keep all files under this folder instead of /, add no system users, and call only "
        "a systemctl in its bin/. Default: COORD_ROOT, else /.",
    )(command)  # fmt: skip


def service_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options for what runs beside the member, passed as `services`: fields of `Server`.

    The command also needs `root_option`.
    """

    @click.option(
        "-A", "--app", metavar="MODULE[:APP]", default="",
        help="Run a worker for all queues of this application.",
    )  # fmt: skip
    @click.option(
        "--app-dir", metavar="FOLDER", type=click.Path(path_type=Path),
        help=f"The folder of that application. Default: {Machine().app}.",
    )  # fmt: skip
    @click.option(
        "--space", default="coord/", show_default=True, help="Job space of that application."
    )
    @click.option(
        "--backup", metavar="PLACE", default="",
        help=f"Folder or URL of the continuous backup. Default: {Machine().backups}.",
    )  # fmt: skip
    @functools.wraps(command)
    def run(
        *args: Any, app: str, app_dir: Path | None, space: str, backup: str, **others: Any
    ) -> Any:
        app_dir = app_dir or others["machine"].app
        if app and not app_dir.is_dir():
            raise click.UsageError(
                f"{app_dir} is not a folder; pass the folder of {app} as --app-dir"
            )
        services = {"app": app, "app_dir": app_dir.absolute(), "space": space, "backup": backup}
        return command(*args, services={**services, "has_console": _has_console()}, **others)

    return run


def _has_console() -> bool:
    try:
        check_installed()
    except Misuse as error:
        click.echo(f"coord: skipping the console: {error}", err=True)
        return False
    return True
