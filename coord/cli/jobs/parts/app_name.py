"""Checks the value of `-A`, without importing the application or the job framework."""

import os

import click


def checked_app_name(
    context: click.Context, parameter: click.Parameter, value: str | None
) -> str | None:
    """Return the value without outer blanks; refuse the path of a file, and name its module."""
    value = value and value.strip()
    path, colon, attribute = (value or "").partition(":")
    if os.sep in path or (path.endswith(".py") and os.path.isfile(path)):
        module = os.path.normpath(path).removesuffix(".py").strip(os.sep).replace(os.sep, ".")
        detail = f"{value!r} is a path; name the module: -A {module}{colon}{attribute}"
        raise click.BadParameter(detail, context, parameter)
    return value
