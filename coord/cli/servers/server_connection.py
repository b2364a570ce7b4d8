"""`coord server connection`: hands out the one value that connects a program."""

import os
from pathlib import Path

import click

import coord
from coord.cli.output import Format, print_result, write_out
from coord.cli.security.server_passwords import ServerPasswords
from coord.cli.security.standard_users import choose_roles, split_generation
from coord.cli.servers.machine_options import root_option
from coord.client.config.url import file_text, read_connection, url_text
from coord.client.passwords import generate_password
from coord.errors import ErrorCode, Misuse, Refused, Unavailable
from coord.server_setup import writer
from coord.server_setup.layout import USERS, Machine
from coord.server_setup.plan import Entry

_TIMEOUT_MS = 5_000


@click.command(name="connection")
@click.argument("user", type=click.Choice(list(USERS)))
@click.option(
    "--out", metavar="FILE", type=click.Path(path_type=Path, dir_okay=False),
    help="Write a connection file that only you can read, instead of printing a URL.",
)  # fmt: skip
@click.option(
    "--only-password", is_flag=True, help="Print the password, for example for the console."
)
@click.option(
    "--new-user",
    metavar="NAME",
    help="Create the user NAME with the roles of USER, and output its connection instead. Use "
    "this to rotate credentials: app-3 gets the roles of app-2. "
    "Its password is not stored, so you get it only once.",
)
@write_out()
@root_option
def connection(
    machine: Machine,
    user: str,
    out: Path | None,
    only_password: bool,
    new_user: str | None,
    form: Format,
) -> None:
    """Print the connection string for USER.

    Set it as COORD_ENDPOINTS to connect a program as that user.

    It contains the addresses of all current members, the user's password, and the certificate
    authority to trust. Keep it as secret as a password.

    \b
    Example:
        coord server connection app --out /srv/shop/app.conn
    """
    file = machine.connection(user)
    if not file.exists():
        raise Misuse(
            f"{file} is missing; run this on a machine where you ran `coord server set-up`"
        )
    if out is not None and only_password:
        raise click.UsageError("--out and --only-password are mutually exclusive")
    if new_user and out is not None and out.exists():
        # A running program would reread the password, but keep its user.
        raise Misuse(f"{out} already exists; with --new-user, choose a new file")
    addresses = _client_addresses(machine, user)
    login = new_user or read_connection(str(file)).access["user"]
    password = _copy_user(machine, user, new_user) if new_user else machine.passwords()[user]
    if only_password:
        _print(form, "password", password)
        return
    parts = (addresses, login, password, (machine.tls / "ca.crt").read_text())
    if out is None:
        _print(form, "url", url_text(*parts))
    else:
        _save(machine, out.resolve(), file_text(*parts))
        _print(form, "file", str(out.resolve()))


def _copy_user(machine: Machine, user: str, name: str) -> str:
    """Create a user with the roles of another or of its latest generation; return the password."""
    password = generate_password()
    with coord.connect(str(machine.connection("root")), timeout=_TIMEOUT_MS / 1000) as root:
        existing = {account.name: account.roles for account in root.auth.users()}
        is_generation = split_generation(name)[0] == user
        roles = choose_roles(name, existing) if is_generation else root.auth.user(user).roles
        root.auth.add_user(name, password, roles)
    click.echo(f"coord: created the user {name} with the roles {', '.join(roles)}", err=True)
    return password


def _print(form: Format, name: str, value: str) -> None:
    print_result(form, {name: value}, value)


def _save(machine: Machine, path: Path, text: str) -> None:
    """Write a connection file; one that is renewed stays readable for its program."""
    before = path.stat() if path.exists() else None
    if before and not path.is_file():
        raise Misuse(f"{path} is not a regular file; omit --out to print the connection settings")
    mode = before.st_mode & 0o660 if before else 0o600
    writer.put(machine, Entry(path, "", text.encode(), mode, owner=""))
    if before:
        os.chown(path, before.st_uid, before.st_gid)


def _client_addresses(machine: Machine, user: str) -> tuple[str, ...]:
    """Return those of all members, and see to it that the user's file logs in."""
    file = machine.connection(user)
    server = ServerPasswords(machine, _TIMEOUT_MS)
    known = read_connection(str(file)).addresses

    def ask() -> tuple[str, ...] | None:
        try:
            with coord.connect(str(file), timeout=_TIMEOUT_MS / 1000) as client:
                members = client.status().members
        except Refused as error:
            if error.code is not ErrorCode.LOG_IN_FAILED:
                raise
            return None
        return tuple(member.client for member in members if member.client) or known

    try:
        if (addresses := ask()) is None and server.is_usable:
            with server.reader() as client:
                server.sync(client)
            addresses = ask()
    except Unavailable as error:
        click.echo(f"coord: only the addresses in {file} are included: {error}", err=True)
        return known
    if addresses is None:
        roles = " ".join(f"--role {role}" for role in USERS[user])
        raise Refused(
            f"the password in {file} is no longer valid. Set a new one with `coord user passwd "
            f"{user}`, or if the user was removed, with `coord user add {user} {roles}`. "
            "Run the command as root on this server, so that it also updates the file",
            ErrorCode.LOG_IN_FAILED,
        )
    return addresses
