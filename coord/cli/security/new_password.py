"""Reads new passwords: from the terminal (twice), a file or standard input.

They are never arguments, because everybody on the machine can read command lines.
"""

import sys
from collections.abc import Callable
from typing import Any

import click

from coord.client.config.credentials import read_password
from coord.client.passwords import generate_password
from coord.process.text_files import STDIN, decode_text

BYTES_MAX = 4096


def new_password_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that are passed as arguments for `new_password`."""
    file = click.option(
        "--new-password-file",
        metavar="FILE",
        help="File that contains the new password, or - for the first line of standard input. "
        "Default: prompt on a terminal, otherwise read standard input.",
    )
    nothing = click.option(
        "--no-password", is_flag=True, help="Allow logins only with a certificate."
    )
    generate = click.option(
        "--generate",
        is_flag=True,
        help="Generate a random password, which makes logins much faster. It is printed, unless "
        "the connection files of the servers receive it.",
    )
    return generate(file(nothing(command)))


def new_password(
    user: str, new_password_file: str | None, no_password: bool, generate: bool = False
) -> str | None:
    """Return the new password of a user; None for no password.

    Raises:
        UsageError: the options are mutually exclusive.
        Misuse: the file cannot be read, or is not text.
    """
    if generate + no_password + (new_password_file is not None) > 1:
        raise click.UsageError(
            "--generate, --no-password and --new-password-file are mutually exclusive"
        )
    if generate:
        return generate_password()
    if no_password:
        return None
    if new_password_file is None and sys.stdin.isatty():
        asked: str = click.prompt(
            f"New password of {user}",
            hide_input=True,
            confirmation_prompt="Repeat for confirmation",
            err=True,
        )
        return asked
    if new_password_file not in (None, "-"):
        return read_password(str(new_password_file))
    return decode_text(sys.stdin.buffer.readline(BYTES_MAX), STDIN, is_secret=True).rstrip("\n")
