"""`-A package.module:attribute`: the application a command works with, and its job space.

If an option or environment variable overrides the application's user, the password configured for
the original user is not used. A worker or command warns if an environment variable overrides the
application's addresses. The console does not use the application's user, because people log in on
its page.
"""

import functools
import inspect
import os
import sys
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, redirect_stdout
from typing import Any

import click
from attrs import frozen
from click.core import ParameterSource

from coord.cli.access import own_connection, use_connection
from coord.cli.embedded_warning import is_helper
from coord.cli.jobs.parts.app_name import checked_app_name
from coord.client.config.connection import split_warning
from coord.client.config.settings import ENDPOINTS_VARIABLE
from coord.client.ops import key_bytes
from coord.process.quick_imports import import_permanently
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.app.project import claim_space
from coord.workers.codecs.chain import Codecs
from coord.workers.jobs.keys import SPACE_DEFAULT, Places
lazy from coord.workers.app.app import App
lazy from coord.workers.functions.catalog import Catalog, read_catalog
lazy from coord.workers.reconcile.reconciler import Collected, collecting

_LOADED = "coord.application"
check_option = click.option(
    "--check/--no-check",
    "checks",
    default=True,
    help="Whether to reject arguments that the function does not accept. Default: reject them.",
)


@frozen
class LoadedApp:
    """An application, and the schedules, gates and limits that it declared when it was imported."""

    path: str
    app: "App"  # noqa: UP037  # stays lazy
    declared: "Collected"  # noqa: UP037  # stays lazy


def load(path: str) -> LoadedApp:
    """Import an application for a command, which must neither deploy it nor print its output."""
    with collecting() as declared, redirect_stdout(sys.stderr):
        return LoadedApp(path, import_app(path), declared)


def import_app(path: str) -> App:
    """Call `load_app`, which is imported only now."""
    app: App = import_permanently("coord.workers.app.load").load_app(path)
    return app


def named_app() -> LoadedApp | None:
    """Return the application of the running command; see `job_space_options`."""
    loaded_app: LoadedApp | None = click.get_current_context().meta.get(_LOADED)
    return loaded_app


def named_codecs() -> Codecs | None:
    """Return the codecs of that application, if there are any."""
    return loaded.app.codecs if (loaded := named_app()) else None


@asynccontextmanager
async def using_catalog(
    client: KeyStore, places: Places, *, checks: bool = True
) -> AsyncIterator[Catalog]:
    """Yield the declarations for the running command; afterwards, print their warnings."""
    loaded = named_app()
    catalog = await read_catalog(client, places, loaded.app if loaded else None, checks=checks)
    yield catalog
    for warning in sorted(catalog.warnings):
        click.echo(f"coord: {warning}", err=True)


def job_space_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `-A` and `--space`, passed as `places`, and as `app` if the command has that parameter.

    See `load_for` for the connection settings that the command then uses.
    """
    parameters = inspect.signature(command).parameters

    @functools.wraps(command)
    def run(*args: Any, app: str | None, space: str | None, **given: Any) -> Any:
        # A command with `--check` needs the application, to check the arguments of its jobs.
        loaded, given["endpoints"] = load_for(app, given, is_needed="checks" in parameters)
        given |= {"app": app} if "app" in parameters else {}
        places = places_for(space, loaded and app)  # the path, only if it was imported
        is_embedded = given["endpoints"] is None and not os.getenv(ENDPOINTS_VARIABLE, "").strip()
        if loaded and space is None and is_embedded and not is_helper():
            _warn_if_shared(loaded.app)
        return command(*args, places=places, **given)

    return app_flag(space_option(run))


def _warn_if_shared(app: App) -> None:
    """Claim the embedded store's default job space, and warn if another project has it."""
    # Its owner may need commands to look at the jobs that it has there.
    if warning := claim_space(app.places.space, app._declared_in, may_share=True):
        click.echo(f"coord: {warning}", err=True)


def load_for(
    path: str | None, options: Mapping[str, Any], *, is_needed: bool = False
) -> tuple[LoadedApp | None, str | None]:
    """Import the application in `-A`, if any; return it, and the addresses for the command.

    The command's options and environment variables take precedence. The application supplies the
    remaining connection settings, and `access()` uses the combined settings from then on.

    Args:
        path: the value of `-A` or COORD_APP.
        options: the command's parsed options.
        is_needed: raise an import error even if the path came from COORD_APP, instead of warning.
    """
    of_command = own_connection(options)  # before the import can load a .env file
    loaded = click.get_current_context().meta[_LOADED] = _load_named(path, is_needed)
    if loaded is None:
        return None, options["endpoints"]
    use_connection(connection := of_command.or_else(of_app := loaded.app._connection))
    origin = click.get_current_context().get_parameter_source("endpoints")
    if origin is ParameterSource.ENVIRONMENT and (warning := split_warning(connection, of_app)):
        click.echo(f"coord: {warning}", err=True)
    return loaded, connection.endpoints


def _load_named(path: str | None, is_needed: bool) -> LoadedApp | None:
    """Import the application. If the one in COORD_APP fails and is not needed, only warn."""
    try:
        return load(path) if path else None
    except Exception as error:  # importing runs the user's code
        origin = click.get_current_context().get_parameter_source("app")
        if is_needed or origin is not ParameterSource.ENVIRONMENT:
            raise
        click.echo(f"coord: ignoring COORD_APP and its job space: {error}", err=True)
        return None


def app_flag(command: Callable[..., Any], *, required: bool = False) -> Callable[..., Any]:
    """Add `-A/--app`, passed as `app`. Modules in the current folder can be imported."""
    return click.option(
        "-A",
        "--app",
        "app",
        metavar="MODULE[:APP]",
        required=required,
        envvar="COORD_APP",
        callback=_findable,
        help="The application: package.module:attribute, or a module that has one App. "
        "Default: COORD_APP.",
    )(command)


def app_option(*, required: bool) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add `-A/--app`, passed as `app`. Modules in the current folder can be imported.

    See `load_for` for the connection settings that the command then uses.
    """

    def add(command: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(command)
        def run(*args: Any, **given: Any) -> Any:
            _, given["endpoints"] = load_for(given["app"], given, is_needed=True)
            return command(*args, **given)

        return app_flag(run, required=required)

    return add


def space_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--space`, passed as `space`; None if it is not given. See `places_for`."""
    return click.option(
        "--space",
        help="Job space: the prefix of all job keys. Default: the space of the application in "
        f"-A, then COORD_SPACE, then {SPACE_DEFAULT.decode()}.",
    )(command)


def places_for(space: str | None, app: object) -> Places:
    """Return the keys of the given space, else of the application's, else of COORD_SPACE.

    `app` is the application's import path. Any value that is not a string means no application.

    Raises:
        AppNotFound: there is no such application.
    """
    if space is not None:
        return Places(key_bytes(space))
    env_space = key_bytes(os.environ.get("COORD_SPACE", "").strip() or SPACE_DEFAULT)
    places = import_app(app).places if isinstance(app, str) else Places(env_space)
    if env_space not in (SPACE_DEFAULT, places.space):
        app_space = places.space.decode(errors="replace")
        raise click.UsageError(
            f"COORD_SPACE differs from {app_space}, the space of {app}; choose one with --space"
        )
    return places


def _findable(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """Check the value of `-A`, and make modules in the current folder importable."""
    if value is not None and "" not in sys.path:
        sys.path.insert(0, "")  # as `python -m` does
    return checked_app_name(context, parameter, value)
