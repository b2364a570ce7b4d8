"""`coord role`: roles and their permissions."""

import difflib
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import click

import coord
from coord.auth.records import ROOT, Access, Permission, RoleRecipe
from coord.cli.arguments import BYTES
from coord.cli.connection import with_client
from coord.cli.etcdctl_aliases import GroupWithOtherNames
from coord.cli.output import (
    Format,
    Table,
    bytes_json,
    print_result,
    print_table,
    readable,
    write_out,
)
from coord.cli.security.near_names import near_names
from coord.cli.security.ready_made_roles import add_ready_made, bind_queues, kinds
from coord.client import ops
from coord.client.auth import RoleInfo
from coord.process.exit_codes import ExitCode
lazy from coord.workers.roles import renewal as role_renewal
lazy from coord.workers.roles.renewal import Renewal

SPACE_DEFAULT = b"coord/"

_OTHER_NAMES = {
    "get": "show",
    "delete": "remove",
    "grant-permission": "grant",
    "revoke-permission": "revoke",
}


@click.group(name="role", cls=GroupWithOtherNames, other_names=_OTHER_NAMES)
def role() -> None:
    """Manage roles and their permissions.

    etcdctl's names work too: get, delete, grant-permission, revoke-permission. The role root always
    exists and permits everything.

    \b
    Example:
        coord role add shop-worker --like worker
        coord role add reader
        coord role grant reader read --prefix config/
    """


def _recipe_options(command: Callable[..., Any]) -> Callable[..., Any]:
    options = (
        click.option("--like", metavar="KIND", help=(
"The built-in role to copy permissions from; see `coord role add --help`."
)),
        click.option(
            "--space", type=BYTES,
            help=f"With --like: prefix of the job space. Default: {SPACE_DEFAULT.decode()}.",
        ),
        click.option(
            "--queue", "queues", multiple=True,
            help="With --like viewer, enqueuer or signaller: restrict the role to this queue. "
"May be repeated.",
        ),
        click.option(
            "--isolated/--no-isolated", default=None,
            help="With --like enqueuer and --queue: allow only the unique keys, order keys and "
"groups of those queues. Default: --isolated.",
        ),
        click.option(
            "--schedule", "schedules", multiple=True, metavar="NAME",
            help="With --like operator: allow changes only to this schedule, or to schedules "
"that match a pattern such as 'push-*'. May be repeated.",
        ),
    )  # fmt: skip
    for option in reversed(options):
        command = option(command)
    return command


@role.command(name="add")
@click.argument("name")
@_recipe_options
@click.option(
    "--replace",
    is_flag=True,
    help="If the role exists, replace all its permissions; its users keep it.",
)
@with_client
def add(
    client: coord.Client,
    name: str,
    like: str | None,
    space: bytes | None,
    queues: tuple[str, ...],
    replace: bool,
    schedules: tuple[str, ...] = (),
    isolated: bool | None = None,
) -> None:
    """Create the role NAME.

    The role has no permissions, unless you use --like to copy them from a built-in role.

    \b
    worker    runs jobs
    enqueuer  enqueues jobs, starts pipelines, waits for results
    signaller sends signals to durable functions, but cannot read jobs
    operator  edits schedules, gates, queues and limits, replays jobs
    reviewer  sees everything, approves and rejects pipelines
    viewer    sees everything, changes nothing

    \b
    Example:
        coord role add shop-worker --like worker --space shop/
        coord role add mailer --like enqueuer --queue mail
        coord role add marketing --like operator --schedule 'push-*'
        coord role add reader
    """
    recipe = _recipe(like, space, queues, schedules, isolated=isolated)
    before = _stored_recipe(client, name) if replace else None
    if recipe is None:
        client.auth.add_role(name, replace=replace)
    else:
        add_ready_made(client, name, recipe, replace=replace)
    bind_queues(client, name, before, recipe)
    click.echo(f"Role {name} {'set' if replace else 'created'}")
    if recipe is not None and not recipe.space.endswith(b"/"):
        hint = f"the keys of this job space begin with {readable(recipe.space + b'queue/')!r}"
        click.echo(f"coord: {hint}; is this the application's space?", err=True)


@role.command(name="renew")
@click.argument("names", nargs=-1)
@_recipe_options
@click.option("--dry-run", is_flag=True, help="Change nothing; exit with 1 if a role is outdated.")
@write_out()
@with_client
def renew(
    client: coord.Client, form: Format, names: tuple[str, ...], dry_run: bool, **options: Any
) -> None:
    """Update the permissions of built-in roles.

    Gives all built-in roles, or only NAMES, the permissions that this version needs.

    Run it as root after each upgrade. Your own grants and revocations are kept, and custom roles
    are not changed. With --like, the roles in NAMES are based on that built-in role from now on.
    Your grants are then kept, but revoked permissions are granted again.

    \b
    Example:
        coord role renew --dry-run
        coord role renew
        coord role renew mailer --like enqueuer --queue mail
    """
    recipe = _recipe(**options)
    if recipe is not None and not names:
        raise click.UsageError("with --like, name the roles to renew: role renew NAME --like KIND")
    every = client.auth.roles()
    spaces = role_renewal.job_spaces(every)
    chosen = [role_info for role_info in every if role_info.name != ROOT and not names]
    for name in names:
        with near_names(client, role=name):
            chosen.append(client.auth.role(name))
        if chosen[-1].name == ROOT:
            raise click.UsageError("the role root permits everything, and cannot be changed")
    done: dict[str, Renewal] = {}

    def renewed(role_info: RoleInfo) -> RoleInfo:
        done[role_info.name] = role_renewal.renewal(role_info, spaces, recipe)
        return done[role_info.name].after

    for role_info in chosen:
        if renewed(role_info) != role_info and not dry_run:
            client.auth.update_role(role_info.name, renewed)
        if recipe is not None and not dry_run:
            bind_queues(client, role_info.name, role_info.recipe, recipe)
    _print_renewals(list(done.values()), form, dry_run=dry_run)
    if dry_run and any(renewal.added or renewal.removed for renewal in done.values()):
        raise click.exceptions.Exit(ExitCode.NOT_DONE)


@role.command(name="list")
@write_out()
@with_client
def list_(client: coord.Client, form: Format) -> None:
    """List all roles; with -w table, also their permissions.

    \b
    Example:
        coord role list
        coord role list -w table
    """
    roles = client.auth.roles()
    print_result(
        form,
        {"roles": [role_info.name for role_info in roles]},
        (role_info.name for role_info in roles),
        lambda: _print_table(roles),
    )


@role.command(name="show")
@click.argument("name")
@write_out()
@with_client
def show(client: coord.Client, form: Format, name: str) -> None:
    """Print the permissions of the role NAME. Every user can see their own roles.

    \b
    Example:
        coord role show reader
    """
    with near_names(client, role=name):
        role_info = client.auth.role(name)
    permissions = [_as_json(grant) for grant in role_info.permissions]
    recipe = {"recipe": role_info.recipe.options} if role_info.recipe else {}
    data = {"role": role_info.name, "perm": permissions, **recipe}

    def print_text() -> None:
        click.echo(f"Role {role_info.name}")
        for title, other in (("KV Read:", Access.WRITE), ("KV Write:", Access.READ)):
            click.echo(title)
            for grant in role_info.permissions:
                if grant.access is not other:
                    click.echo(f"\t{_keys(grant)}")
        if role_info.recipe:
            click.echo(f"Recipe: {role_info.recipe.options}")

    print_result(form, data, print_text, lambda: _print_table([role_info]))


@role.command(name="remove")
@click.argument("name")
@with_client
def remove(client: coord.Client, name: str) -> None:
    """Delete the role NAME, and revoke it from all users.

    \b
    Example:
        coord role remove reader
    """
    before = _stored_recipe(client, name)
    with near_names(client, role=name):
        client.auth.remove_role(name)
    bind_queues(client, name, before, None)
    click.echo(f"Role {name} deleted")


def _range_options(command: Callable[..., Any]) -> Callable[..., Any]:
    prefix = click.option("--prefix", is_flag=True, help="All keys that start with KEY.")
    from_key = click.option("--from-key", is_flag=True, help="KEY and all keys that sort after it.")
    pattern = click.option(
        "--pattern",
        type=BYTES,
        help="Allow only requests for single keys that match this whole pattern. * matches any "
        "characters except a slash.",
    )
    return prefix(from_key(pattern(command)))


@role.command(name="grant")
@click.argument("name")
@click.argument("access", type=click.Choice(["read", "write", "readwrite"], case_sensitive=False))
@click.argument("key", type=BYTES)
@click.argument("range_end", type=BYTES, required=False)
@_range_options
@with_client
def grant(client: coord.Client, name: str, access: str, key: bytes, **keys: Any) -> None:
    """Give a role access to keys.

    Allows the role NAME to read or write KEY, or the keys in [KEY, RANGE_END).

    Replaces an earlier permission for the same key or range. An empty KEY with --prefix means all
    keys.

    \b
    Example:
        coord role grant reader read --prefix config/
        coord role grant reader readwrite config/colour
        coord role grant reader read a c
    """
    with near_names(client, role=name):
        client.auth.grant_permission(name, access, key, **keys)
    click.echo(f"Role {name} updated")


@role.command(name="revoke")
@click.argument("name")
@click.argument("key", type=BYTES)
@click.argument("range_end", type=BYTES, required=False)
@_range_options
@with_client
def revoke(client: coord.Client, name: str, key: bytes, **keys: Any) -> None:
    """Revoke a permission from the role NAME.

    Pass the same key or range that you used to grant it.

    \b
    Example:
        coord role revoke reader --prefix config/
        coord role revoke reader config/colour
    """
    with near_names(client, role=name):
        client.auth.revoke_permission(name, key, **keys)
    click.echo(f"Permission is revoked from role {name}")


def _recipe(
    like: str | None,
    space: bytes | None,
    queues: tuple[str, ...],
    schedules: tuple[str, ...],
    *,
    isolated: bool | None,
) -> RoleRecipe | None:
    if like is None and (space is not None or queues):
        raise click.UsageError("--space and --queue need --like")
    if schedules and like != "operator":
        raise click.UsageError("--schedule needs --like operator")
    can_isolate = like == "enqueuer" and bool(queues)
    if isolated is not None and not can_isolate:
        raise click.UsageError("--isolated needs --like enqueuer and --queue")
    if like is None:
        return None
    if like not in (known := kinds()):
        near = difflib.get_close_matches(like, known)
        hint = (
            f"similar names: {', '.join(near)}" if near else f"available roles: {', '.join(known)}"
        )
        raise click.UsageError(f"no built-in role {like!r}; {hint}", click.get_current_context())
    return RoleRecipe(
        like, space or SPACE_DEFAULT, queues, schedules, can_isolate and isolated is not False
    )


def _stored_recipe(client: coord.Client, name: str) -> RoleRecipe | None:
    return next((info.recipe for info in client.auth.roles() if info.name == name), None)


def _print_renewals(renewals: Sequence[Renewal], form: Format, *, dry_run: bool) -> None:
    def recipe(renewal: Renewal) -> str:
        return renewal.after.recipe.options if renewal.after.recipe else ""

    def changes(renewal: Renewal) -> dict[str, Sequence[Permission]]:
        return {"added": renewal.added, "removed": renewal.removed, "withheld": renewal.withheld}

    roles = [
        {"role": renewal.before.name, "was": renewal.comparison.value, "recipe": recipe(renewal)}
        | {what: [*map(_as_json, given)] for what, given in changes(renewal).items()}
        for renewal in renewals
    ]
    data = {"dry_run": dry_run, "roles": roles}

    def print_text() -> None:
        for renewal in renewals:
            click.echo(f"{renewal.before.name}: {renewal.summary(is_done=not dry_run)}")
            for what, given in changes(renewal).items():
                for grant in given:
                    click.echo(f"\t{what}: {grant.access.name.lower()} {_keys(grant, True)}")
        if not renewals:
            click.echo("There are no roles to renew")

    rows = (
        (
            renewal.before.name,
            renewal.comparison,
            recipe(renewal),
            *map(len, changes(renewal).values()),
        )
        for renewal in renewals
    )
    print_result(
        form,
        data,
        print_text,
        Table(("role", "was", "recipe", "added", "removed", "withheld"), rows),
    )


def _print_table(roles: Iterable[RoleInfo]) -> None:
    rows = []
    for role_info in roles:
        allowed = [
            (given.access.name.lower(), _keys(given, True)) for given in role_info.permissions
        ]
        rows += [(role_info.name, *given) for given in allowed or [("", "")]]
    print_table(("role", "access", "keys"), rows)


def _keys(given: Permission, is_short: bool = False) -> str:
    matching = f" matching {readable(given.pattern)}" if given.pattern else ""
    return _range(given, is_short) + matching


def _range(given: Permission, is_short: bool) -> str:
    key = readable(given.key)
    end = readable(given.range_end)
    if not given.range_end:
        return key
    if given.range_end == ops.FROM_KEY_END:
        return "all keys" if given.key == b"\0" else f"from {key} on"
    if given.range_end != ops.prefix_end(given.key):
        return f"[{key}, {end})"
    return f"prefix {key}" if is_short else f"[{key}, {end}) (prefix {key})"


def _as_json(given: Permission) -> dict[str, object]:
    return {
        "permType": int(given.access),
        "key": bytes_json(given.key),
        "range_end": bytes_json(given.range_end),
        **({"pattern": bytes_json(given.pattern)} if given.pattern else {}),
    }
