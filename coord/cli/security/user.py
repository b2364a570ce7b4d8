"""`coord user`: manage users and their roles.

User names may contain colons, as in `system:backup`. This could be confused with etcdctl's
`NAME:PASSWORD` syntax. For such a name, `coord user add` therefore requires `--no-password` or
`--new-password-file`, and `--user` requires the password to come from a file or the environment.
"""

import time
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any

import click

import coord
from coord.auth.names import normal_name
from coord.cli.access import access
from coord.cli.arguments import fill_help
from coord.cli.connection import with_client
from coord.cli.etcdctl_aliases import GroupWithOtherNames
from coord.cli.output import Format, print_result, print_table, write_out
from coord.cli.security.near_names import near_names
from coord.cli.security.new_password import new_password, new_password_options
from coord.cli.security.server_passwords import NOW, ServerPasswords, server_of
from coord.client.auth import UserInfo
from coord.client.retrying import pause_after
from coord.errors import HistoryCompacted, MaybeDone, Unavailable
from coord.server_setup.layout import Machine

_SYNC_AGAIN_S = 1.0  # each attempt writes a line to the journal
_AGAIN_MS = 60_000  # a killed command may have set a password without saying so
_OTHER_NAMES = {
    "get": "show",
    "delete": "remove",
    "grant-role": "grant",
    "revoke-role": "revoke",
}


@click.group(name="user", cls=GroupWithOtherNames, other_names=_OTHER_NAMES)
def user() -> None:
    """Manage users and their roles.

    etcdctl's names work too: get, delete, grant-role, revoke-role.

    \b
    Example:
        coord user add root --role root
        coord role add viewer --like viewer
        coord user add ann --role viewer
    """


@user.command(name="add")
@click.argument("name")
@click.option("--role", "roles", multiple=True, help="Role to grant. May be repeated.")
@new_password_options
@with_client
def add(client: coord.Client, name: str, roles: tuple[str, ...], **password: Any) -> None:
    """Create the user NAME.

    By default, the password is asked for twice on a terminal, and otherwise read from the first
    line of standard input. A client certificate with the common name NAME also logs this user in.

    \b
    Example:
        coord user add ann --role viewer
        coord user add shop-worker --role worker --new-password-file worker.password
        coord user add backup.example.org --role root --no-password
    """
    if ":" in name and not any(password.values()):  # etcdctl would read it as NAME:PASSWORD
        raise click.UsageError(
            "passwords are not accepted as arguments. If the colon is part of the name, add "
            "--new-password-file or --no-password"
        )
    for role in roles:
        with near_names(client, role=role):
            client.auth.role(role)
    _set_password(client, name, password, partial(client.auth.add_user, name, roles=roles))
    click.echo(f"User {name} created", err=password["generate"])


@user.command(name="list")
@write_out()
@with_client
def list_(client: coord.Client, form: Format) -> None:
    """List all users; with -w table or json, also their roles.

    \b
    Example:
        coord user list
        coord user list -w table
    """
    users = client.auth.users()
    names = [user_info.name for user_info in users]
    data = {"users": names, "roles": {user_info.name: user_info.roles for user_info in users}}

    print_result(form, data, (user_info.name for user_info in users), lambda: _print_table(users))


@user.command(name="show")
@click.argument("name")
@write_out()
@with_client
def show(client: coord.Client, form: Format, name: str) -> None:
    """Print the roles of the user NAME. Every user can see their own roles.

    \b
    Example:
        coord user show ann
    """
    with near_names(client, user=name):
        user_info = client.auth.user(name)
    print_result(
        form,
        {"user": user_info.name, "roles": user_info.roles},
        [f"User: {user_info.name}", f"Roles: {' '.join(user_info.roles)}".rstrip()],
        lambda: _print_table([user_info]),
    )


@user.command(name="passwd")
@click.argument("name")
@new_password_options
@with_client
def passwd(client: coord.Client, name: str, **password: Any) -> None:
    """Change the password of the user NAME. The user is logged out immediately.

    If `coord server set-up` created the user, run this as root on one of the servers. The
    connection files of all servers then get the new password, and their services keep running.

    \b
    Example:
        coord user passwd ann
        coord user passwd ann --generate
        coord user passwd ann --new-password-file - < new.password
    """
    with near_names(client, user=name):
        client.auth.user(name)
        _set_password(client, name, password, partial(client.auth.set_password, name))
    click.echo("Password updated", err=password["generate"])


def _set_password(
    client: coord.Client, name: str, options: dict[str, Any], set_to: Callable[[str | None], None]
) -> None:
    """Read a new password and set it, also in the files of servers that keep it."""
    name = normal_name("user", name)
    own_file = access().get("password_file")
    timeout_ms = click.get_current_context().params["timeout_ms"]
    server = None if options["no_password"] else server_of(client, name, own_file, timeout_ms)
    password = new_password(name, **options)
    if server is None or not password:
        if options["generate"]:
            click.echo(password)  # first, because it may be set although the answer is lost
        set_to(password)
    elif late := server.change(client, name, password, partial(set_to, password)):
        click.echo(
            f"coord: warning: the files of {', '.join(late)} still have the old password. Each "
            "server updates its files once its coord-passwords service is running. `coord server "
            "set-up` installs that service",
            err=True,
        )


@user.command(name="sync")
@click.argument(
    "folder", default=Machine().etc, type=click.Path(path_type=Path, exists=True, file_okay=False)
)
@click.option("--follow", is_flag=True, help="Keep running until stopped, as the service does.")
@fill_help(folder=Machine().etc)
def sync(folder: Path, follow: bool) -> None:
    """Update the passwords in connection files.

    Writes passwords that were changed on other servers into the files in FOLDER.

    `coord server set-up` installs the service coord-passwords, which runs this for you. FOLDER is
    {folder} by default.

    \b
    Example:
        coord user sync
    """
    machine = Machine.of_connection(str(folder / "root.conn"))
    if machine is None or not (server := ServerPasswords(machine)).is_usable:
        raise click.UsageError(
            f"cannot read root.conn and tls/ca.key in {folder}; run this as root on a machine "
            "prepared with `coord server set-up`"
        )
    while True:
        try:
            _sync(server, follow=follow)
        except (Unavailable, MaybeDone, HistoryCompacted) as error:
            if not follow:
                raise
            click.echo(f"coord: trying again: {error}", err=True)
            time.sleep(pause_after(error, _SYNC_AGAIN_S))
        else:
            return


def _sync(server: ServerPasswords, *, follow: bool) -> None:
    with server.reader() as client:
        while True:
            changed, revision = server.sync(client)
            for name in changed:
                click.echo(f"{server.machine.connection(name)} has the new password")
            if not follow:
                return
            with client.watch(NOW, prefix=True, start_revision=revision + 1) as changes:
                changes.take(timeout=_AGAIN_MS / 1000)


@user.command(name="remove")
@click.argument("name")
@with_client
def remove(client: coord.Client, name: str) -> None:
    """Delete the user NAME. The user is logged out immediately.

    \b
    Example:
        coord user remove ann
    """
    with near_names(client, user=name):
        client.auth.remove_user(name)
    click.echo(f"User {name} deleted")


@user.command(name="grant")
@click.argument("name")
@click.argument("role")
@with_client
def grant(client: coord.Client, name: str, role: str) -> None:
    """Grant ROLE to the user NAME, with immediate effect.

    \b
    Example:
        coord user grant ann operator
    """
    with near_names(client, user=name, role=role):
        client.auth.grant_role(name, role)
    click.echo(f"Role {role} is granted to user {name}")


@user.command(name="revoke")
@click.argument("name")
@click.argument("role")
@with_client
def revoke(client: coord.Client, name: str, role: str) -> None:
    """Revoke ROLE from the user NAME.

    This takes effect immediately, including on open connections and watches.

    \b
    Example:
        coord user revoke ann operator
    """
    with near_names(client, user=name, role=role):
        client.auth.revoke_role(name, role)
    click.echo(f"Role {role} is revoked from user {name}")


def _print_table(users: Iterable[UserInfo]) -> None:
    print_table(
        ("user", "roles"), [(user_info.name, ", ".join(user_info.roles)) for user_info in users]
    )
