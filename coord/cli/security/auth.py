"""`coord auth`: switch the requirement to log in on and off."""

import click

import coord
from coord.cli.connection import with_client
from coord.cli.lazy_commands import LazyCommands
from coord.cli.output import Format, Table, print_result, write_out


@click.group(
    name="auth", commands=LazyCommands("coord.cli.security", {"set-up": "auth_set_up:set_up"})
)
def auth() -> None:
    """Require clients to log in, or stop requiring it.

    \b
    Example:
        coord user add root --role root
        coord auth enable --user root
        coord auth status
    """


@auth.command(name="enable")
@with_client
def enable(client: coord.Client) -> None:
    """Require all clients to log in.

    This also applies to clients that are already connected.

    A user root with the role root must exist. This command must itself log in as root, or as
    another user with that role, so that you cannot lock yourself out.

    \b
    Example:
        coord auth enable --user root
        coord auth enable --user root --password-file root.password
    """
    client.auth.enable()
    click.echo("Authentication Enabled")


@auth.command(name="disable")
@with_client
def disable(client: coord.Client) -> None:
    """Stop requiring login.

    Every client then has full access. Users and roles are kept.

    \b
    Example:
        coord auth disable --user root
    """
    client.auth.disable()
    click.echo("Authentication Disabled")


@auth.command(name="status")
@write_out()
@with_client
def status(client: coord.Client, form: Format) -> None:
    """Show whether login is required.

    Also prints the revision of the last change and your user name.

    \b
    Example:
        coord auth status
    """
    auth_status = client.auth.status()
    user = client.whoami()

    def print_text() -> None:
        click.echo(f"Authentication Status: {str(auth_status.enabled).lower()}")
        click.echo(f"AuthRevision: {auth_status.revision}")
        if user:
            click.echo(f"User: {user}")

    print_result(
        form,
        {"enabled": auth_status.enabled, "authRevision": auth_status.revision, "user": user},
        print_text,
        Table(("enabled", "revision", "user"), [(auth_status.enabled, auth_status.revision, user)]),
    )
