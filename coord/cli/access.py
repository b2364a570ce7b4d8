"""Options for login and TLS, shared by all commands that connect to a cluster.

The password comes from a file, the environment or the terminal. It is never an argument, because
everybody on the machine can read command lines.
"""

import functools
import os
import sys
from collections.abc import Callable, Mapping
from typing import Any, cast

import click
from click.core import ParameterSource

from coord.client.config.connection import Connection, complete_access, unpack_connection
from coord.client.config.credentials import (
    CACERT,
    CERT,
    KEY,
    PASSWORD,
    PASSWORD_FILE,
    USER,
    Access,
    read_password,
    set_variables,
)
from coord.client.config.settings import ENDPOINTS_VARIABLE, endpoints_from
from coord.process.text_files import lasting_path

ACCESS_PARAMETERS = ("as_user", "password_file", "cacert", "own_cert", "own_key", "skip_verify")
"""Names of these options among a command's parameters."""

# Keys in click's `Context.meta`.
_TYPED_ACCESS = "coord.cli.access"
_CONNECTION = "coord.cli.connection"
_URL_ACCESS = "coord.cli.url"
_WITH_COLON = f"--password-file, or must be set in {USER}"
_PASSWORD_SOURCES = f"--password-file FILE, {PASSWORD_FILE}, {PASSWORD}, or type it at the terminal"


def endpoints_option[R](
    otherwise: str = "the embedded store of this machine",
) -> Callable[[Callable[..., R]], Callable[..., R]]:
    """Return the option `--endpoints`, whose help names what is used `otherwise`.

    A command only gets plain addresses, which it may print; `access()` has the rest of a URL.
    """
    return click.option(
        "--endpoints",
        envvar=ENDPOINTS_VARIABLE,
        metavar="ADDRESSES",
        callback=_plain_addresses,
        help="A connection file, or the client addresses of one or more members: "
        f"tcp://host:port,tcp://host:port. Default: {ENDPOINTS_VARIABLE} (which can also be "
        f"a URL), otherwise {otherwise}.",
    )


def _plain_addresses(context: click.Context, _: click.Parameter, value: str | None) -> str | None:
    if value is None:
        return None
    addresses, url_access = unpack_connection(value, Access(), {})
    # Check `sys.argv`, because click also reports options from a settings file as typed.
    if (
        url_access.get("password")
        and "://" in value
        and any(value in argument for argument in sys.argv)
    ):
        raise click.UsageError(
            "--endpoints does not accept a URL with a password: everybody on this machine "
            f"can read command lines. Put the URL in {ENDPOINTS_VARIABLE}, or in a file and "
            "pass its path"
        )
    if "@" in addresses:
        endpoints_from(addresses, {})  # refuses a mistyped URL before anything prints it
    context.meta[_URL_ACCESS] = url_access
    return addresses


def _completed_from_url(typed: Access) -> Access:
    context = click.get_current_context(silent=True)
    return (
        typed
        if context is None
        else complete_access(typed, context.meta.get(_URL_ACCESS, Access()))
    )


def access_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options; `access()` returns their values while the command runs."""

    @click.option(
        "--user", "as_user", metavar="NAME",
        help=f"User to log in as. Default: {USER}.",
    )  # fmt: skip
    @click.option("--password", is_flag=False, flag_value="", hidden=True, expose_value=False,
                  callback=_refuse_password)  # fmt: skip
    @click.option(
        "--password-file", metavar="FILE",
        help=f"File with the password on its first line. Default: {PASSWORD}, then "
f"{PASSWORD_FILE}, then a prompt.",
    )  # fmt: skip
    @tls_access_options
    @functools.wraps(command)
    def run(*args: Any, as_user: str | None, password_file: str | None, **kwargs: Any) -> R:
        login = _login_access(kwargs.get("endpoints"), as_user, password_file)
        meta = click.get_current_context().meta
        meta[_TYPED_ACCESS] = Access(**{**meta[_TYPED_ACCESS], **login})
        return command(*args, **kwargs)

    return run


def tls_access_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add only the TLS options, for a command that does not log in itself."""

    @click.option(
        "--cacert", metavar="FILE",
        help=f"Certificate authorities to trust for tls:// addresses. Default: {CACERT}, "
"otherwise the system's.",
    )  # fmt: skip
    @click.option(
        "--cert", "own_cert", metavar="FILE",
        help=f"Client certificate for tls:// addresses. Default: {CERT}.",
    )  # fmt: skip
    @click.option(
        "--key", "own_key", metavar="FILE",
        help=f"Private key of the certificate. Default: {KEY}.",
    )  # fmt: skip
    @click.option(
        "--insecure-skip-tls-verify", "skip_verify", is_flag=True,
        help="Accept any certificate at tls:// addresses.",
    )  # fmt: skip
    @functools.wraps(command)
    def run(
        *args: Any,
        cacert: str | None,
        own_cert: str | None,
        own_key: str | None,
        skip_verify: bool,
        **kwargs: Any,
    ) -> R:
        verify = False if skip_verify else None
        click.get_current_context().meta[_TYPED_ACCESS] = Access(
            user="", password="", cacert=cacert, cert=own_cert, key=own_key, verify=verify
        )
        return command(*args, **kwargs)

    return run


def access() -> Access:
    """Return the running command's login and TLS options as arguments of `coord.connect`."""
    context = click.get_current_context(silent=True)
    options = _completed_from_url(
        Access() if context is None else context.meta.get(_TYPED_ACCESS, Access())
    )
    if (resolved := _resolved()) is None:
        return options
    explicit: Any = {name: value for name, value in options.items() if value is not None}
    return cast("Access", {**resolved.access, **explicit})


def own_connection(options: Mapping[str, Any]) -> Connection:
    """Return the connection that a command's raw options and the environment describe."""
    typed = Access(
        user=options.get("as_user"),
        password_file=options.get("password_file"),
        cacert=options.get("cacert"),
        cert=options.get("own_cert"),
        key=options.get("own_key"),
        verify=False if options.get("skip_verify") else None,
    )
    return Connection.of(options.get("endpoints"), _completed_from_url(typed), os.environ)


def use_connection(connection: Connection) -> None:
    """Make `access()` take its defaults from `connection` instead of the environment."""
    click.get_current_context().meta[_CONNECTION] = connection


def _resolved() -> Connection | None:
    context = click.get_current_context(silent=True)
    return None if context is None else context.meta.get(_CONNECTION)


def hand_on(environment: dict[str, str] | os._Environ[str], told: Access | None = None) -> None:
    """Put credentials into a child's environment: `told`, or by default this command's own."""
    set_variables(environment, access() if told is None else told)


def _login_access(endpoints: str | None, as_user: str | None, password_file: str | None) -> Access:
    password = read_password(password_file) if password_file else None
    connection = _resolved() or Connection.of(
        endpoints, _completed_from_url(Access(user=as_user)), os.environ
    )
    user = connection.user
    has_credentials = (
        password or connection.password or connection.password_file or connection.token
    )
    if as_user and ":" in as_user and not has_credentials and _is_typed("as_user"):
        # It is probably etcdctl's NAME:PASSWORD, which a prompt or an error would print.
        _refuse_secret(
            f"--user takes only the name (a name that contains a colon needs {_WITH_COLON})"
        )
    if user and not has_credentials and _is_at_terminal() and endpoints_from(endpoints, os.environ):
        password = click.prompt(f"Password of {user}", hide_input=True, err=True)
    if password_file and (file := lasting_path(password_file)):
        return Access(user=as_user, password=None, password_file=file)
    return Access(user=as_user, password=password)


def _is_at_terminal() -> bool:
    return sys.stdin.isatty()


def _is_typed(parameter: str) -> bool:
    source = click.get_current_context().get_parameter_source(parameter)
    return source is ParameterSource.COMMANDLINE


def _refuse_password(_context: click.Context, _parameter: click.Parameter, value: object) -> None:
    if value is not None:
        _refuse_secret("there is no --password")


def _refuse_secret(problem: str) -> None:
    why = "everybody on this machine can read command lines"
    raise click.UsageError(f"{problem}: {why}. Provide the password with {_PASSWORD_SOURCES}")
