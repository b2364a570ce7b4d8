"""`coord auth set-up`: users from a folder of passwords, as container platforms provide one.

The chart runs `coord auth set-up`, which also accepts users that are named after a built-in role.
The command sets up each user's roles once, and records that under `coord-setup/`. A role that you
revoke afterwards stays revoked.

Existing roles are not changed. If you have restricted `operator`, a new user `app` may be unable to
enqueue jobs, and the command prints a warning. Give that user another role, for example with
`coord user grant-role app enqueuer`.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click

import coord
from coord.cli.access import access
from coord.cli.connection import cluster_options
from coord.cli.security.ready_made_roles import kinds
from coord.cli.security.standard_users import (
    WORKER,
    add_missing_roles,
    choose_roles,
    find_restricted_roles,
    find_worker_restriction,
    list_standard_users,
    split_generation,
)
from coord.client.config.credentials import read_password
from coord.client.ops import key_bytes
from coord.errors import CoordError, ErrorCode
from coord.server_setup.layout import USERS

ROOT = "root"
MANAGED = "coord-setup/users/"
"""Has an empty key for each user that this command has set up. Its roles are not changed again."""
_FOLDER = click.Path(exists=True, file_okay=False, path_type=Path)
Connect = Callable[..., coord.Client]


@click.command(name="set-up")
@click.argument("folder", type=_FOLDER)
@click.option("--space", default="coord/", show_default=True, help="Job space of the roles.")
@cluster_options
def set_up(folder: Path, space: str, endpoints: str | None, timeout_ms: int) -> None:
    """Create users from files and require login.

    Creates one user for each file in FOLDER. The file contains the user's password.

    One file must be named root. The users app, worker, console, backup and coord-alerts get the
    same roles as on a server. A user named after another built-in role gets that role. To rotate
    credentials, add app-2 or worker-2, which copy the roles of app and worker.

    Run the command again to apply changed passwords. It cannot change the password of root,
    because it uses that password to log in.

    \b
    Example:
        coord auth set-up /run/secrets
    """
    if os.environ.get("COORD_USERS_FOLDER"):  # ignoring it would omit users without an error
        raise click.UsageError("COORD_USERS_FOLDER was removed; unset it, and pass it as FOLDER")
    passwords = _read_passwords(folder)
    given: dict[str, Any] = {**access(), "user": "", "password": None}
    connect: Connect = partial(coord.connect, endpoints, timeout=timeout_ms / 1000, **given)
    with _connect_root(connect, passwords[ROOT]) as root:
        unmanaged = {name for name in passwords if not root.get(MANAGED + name).kvs}
        existing = unmanaged & {user.name for user in root.auth.users()}
        # Earlier versions managed only root and the names of roles.
        for name in sorted(existing - {ROOT, *kinds()}):
            if not logs_in(connect, name, passwords[name]):
                del passwords[name]
                _warn(
                    f"skipped the user {name}, which already exists with another password; to "
                    "manage it here, put its current password into its file"
                )
        if WORKER in existing:
            _upgrade_worker(root, key_bytes(space))
        _apply_users(root, connect, passwords, space)
        for name in sorted(unmanaged - existing):
            for role in find_restricted_roles(root, name, key_bytes(space)):
                _warn(
                    f"the role {role} lacks some standard permissions, so requests of {name} may "
                    f"be denied; to grant another role, run `coord user grant-role {name} ROLE`"
                )
        for name in sorted(unmanaged & passwords.keys()):
            root.put(MANAGED + name)
    others = [name for name in passwords if name != ROOT]
    click.echo(f"Authentication Enabled, for {', '.join((ROOT, *others))}")


def _read_passwords(folder: Path) -> dict[str, str]:
    names = [file.name for file in sorted(folder.iterdir()) if not file.name.startswith(".")]
    allowed = list_standard_users()
    if ROOT not in names or any(split_generation(name)[0] not in allowed for name in names):
        raise click.UsageError(
            f"{folder} must contain a password file named root, and may contain password files "
            f"named {', '.join(sorted(allowed.keys() - {ROOT}))}, app-NUMBER and worker-NUMBER; "
            f"found {', '.join(names) or 'none'}"
        )
    return {name: read_password(str(folder / name)) for name in names}


def _upgrade_worker(root: coord.Client, space: bytes) -> None:
    """Grant the roles that versions before 0.9.0 omitted, unless the user was restricted."""
    granted = root.auth.user(WORKER).roles
    missing = [role for role in USERS[WORKER] if role not in granted]
    if not missing:
        return
    if restriction := find_worker_restriction(root, space):
        _warn(
            f"did not grant {', '.join(missing)} to the user {WORKER}, because {restriction}; "
            "if it cannot store schedules, run `coord apply` as an operator for each release"
        )
        return
    add_missing_roles(root, missing, space)
    for role in missing:
        root.auth.grant_role(WORKER, role)
        click.echo(f"granted the role {role} to the user {WORKER}")


def _warn(text: str) -> None:
    click.echo(f"coord: warning: {text}", err=True)


def require_log_ins(connect: Connect, passwords: Mapping[str, str], space: str) -> None:
    """Create the missing standard users and roles, set changed passwords, and require login.

    Args:
        connect: creates a client, without a user unless one is given.
        passwords: by user; root must be among them.
        space: the job space of the roles.
    """
    with _connect_root(connect, passwords[ROOT]) as root:
        _apply_users(root, connect, passwords, space)


def _connect_root(connect: Connect, password: str) -> coord.Client:
    if not logs_in(connect, ROOT, password):
        with connect() as anybody:  # rejected if login is already required
            _set_user(anybody, ROOT, password, [ROOT])
    return connect(user=ROOT, password=password)


def _apply_users(
    root: coord.Client, connect: Connect, passwords: Mapping[str, str], space: str
) -> None:
    existing = {user.name: user.roles for user in root.auth.users()}
    for name, password in passwords.items():
        if name != ROOT and not logs_in(connect, name, password):  # setting it ends sessions
            roles = choose_roles(name, existing)
            add_missing_roles(root, roles, key_bytes(space))
            _set_user(root, name, password, roles)
    root.auth.enable()


def logs_in(connect: Connect, user: str, password: str) -> bool:
    """Tell whether a password is that of a user."""
    try:
        with connect(user=user, password=password) as client:
            client.status()
            return client.whoami() == user
    except CoordError as error:
        if error.code is ErrorCode.LOG_IN_FAILED:
            return False
        if error.code is ErrorCode.PERMISSION_DENIED:  # it has logged in, but has no role
            return True
        raise


def _set_user(client: coord.Client, name: str, password: str, roles: Sequence[str]) -> None:
    try:
        known = {user.name for user in client.auth.users()}
    except CoordError as error:
        if error.code is ErrorCode.LOG_IN_NEEDED:
            raise click.ClickException(
                "the password in the file root does not match root's current password"
            ) from error
        raise
    if name in known:
        client.auth.set_password(name, password)
        click.echo(f"the password of {name} is set")
    else:
        client.auth.add_user(name, password, roles)
        click.echo(f"created the user {name} and set its password")
