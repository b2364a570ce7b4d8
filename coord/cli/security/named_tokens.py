"""`coord token`: manage the named tokens with which programs log in."""

import attrs
import click

import coord
from coord.cli.connection import with_client
from coord.cli.output import Format, Table, print_result, write_out
from coord.cli.security.near_names import near_names


@click.group(name="token")
def token() -> None:
    """Manage tokens for programs.

    A token logs in as one user. Set it in COORD_TOKEN, or send it as a bearer token to the HTTP
    API.

    \b
    Example:
        coord token list
    """


@token.command(name="add")
@click.argument("name")
@click.argument("owner", metavar="USER")
@write_out()
@with_client
def add(client: coord.Client, form: Format, name: str, owner: str) -> None:
    """Create the token NAME for USER, and print it.

    The token cannot be shown again, because the cluster stores only its hash. It is valid until it
    is revoked, or its user is removed or gets a new password.

    \b
    Example:
        coord user add shop --no-password
        coord token add checkout shop
    """
    with near_names(client, user=owner):
        text = client.auth.add_token(name, owner)
    print_result(form, {"name": name, "user": owner, "token": text}, text)


@token.command(name="list")
@write_out(Format.TABLE)
@with_client
def list_(client: coord.Client, form: Format) -> None:
    """List all tokens with their users.

    \b
    Example:
        coord token list -w json
    """
    tokens = client.auth.tokens()
    rows = ((token.name, token.user, "yes" if token.is_valid else "no") for token in tokens)
    print_result(
        form,
        {"tokens": [attrs.asdict(token) for token in tokens]},
        (token.name for token in tokens),
        Table(("token", "user", "valid"), rows),
    )


@token.command(name="revoke")
@click.argument("name")
@with_client
def revoke(client: coord.Client, name: str) -> None:
    """Delete the token NAME. Clients that use it are logged out immediately.

    \b
    Example:
        coord token revoke checkout
    """
    client.auth.revoke_token(name)
    click.echo(f"Token {name} revoked")
