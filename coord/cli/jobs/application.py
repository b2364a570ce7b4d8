"""`-A package.module:attribute`: the application a command works with."""

import functools
import sys
from collections.abc import Callable
from typing import Any

import click

from coord.client.ops import key_bytes
from coord.client.settings import names_cluster
from coord.workers.facade.load import load_app
from coord.workers.jobs.keys import SPACE_DEFAULT, Places


def app_option(*, required: bool) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add `-A/--app`, passed as `app`. Modules in the current folder can be imported.

    The addresses of the application become the default of the command's `endpoints`.
    """
    option = click.option(
        "-A",
        "--app",
        "app",
        metavar="MODULE[:APP]",
        required=required,
        envvar="COORD_APP",
        callback=_findable,
        help="The application: package.module:attribute, or a module that has one App. "
        "Default: COORD_APP.",
    )

    def add(command: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(command)
        def run(*args: Any, **given: Any) -> Any:
            if given["app"] and not names_cluster(given.get("endpoints", "")):
                own = load_app(given["app"]).endpoints
                given["endpoints"] = ",".join(own) or given["endpoints"]
            return command(*args, **given)

        return option(run)

    return add


def space_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--space`, passed as `space`; None if it is not given. See `places_for`."""
    return click.option(
        "--space",
        help="Job space: the prefix of all job keys. Default: that of the application in -A, "
        f"else {SPACE_DEFAULT.decode()}.",
    )(command)


def places_for(space: str | None, app: object) -> Places:
    """Return the keys of the given space, or else of the application's space.

    Raises:
        AppNotFound: there is no such application.
    """
    if space is not None:
        return Places(key_bytes(space))
    return load_app(app).places if isinstance(app, str) else Places()


def _findable(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    if value is not None and "" not in sys.path:
        sys.path.insert(0, "")  # as `python -m` does
    return value
