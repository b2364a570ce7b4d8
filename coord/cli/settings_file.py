"""Reads a settings file: TOML with a table for each command.

Knows the format of the file, but not the options of the commands.
"""

from collections.abc import Mapping
from typing import Any
lazy import tomllib

from coord.errors import Misuse
from coord.process.text_files import read_text_file

TABLES = ("serve", "up", "worker")
BYTES_MAX = 65_536  # enough for a few hundred options with comments


def read_settings(path: str, table: str) -> dict[str, Any]:
    """Return the options in a file for one command, by name, with their TOML values.

    Options above the first table apply to every command; the command's own table takes precedence.
    Names are returned in lower case with `-` between words.

    Raises:
        Misuse: the file cannot be read, is too large or invalid, or has an unknown table or name;
            the message names the file and the place.
    """
    values: dict[str, Any] = {}
    tables: dict[str, Any] = {}
    for name, value in _by_name(_parse(path), path).items():
        (tables if isinstance(value, dict) else values)[name] = value
    unknown = sorted(tables.keys() - TABLES)
    if unknown:
        allowed = ", ".join(f"[{name}]" for name in TABLES)
        raise Misuse(f"{path}: unknown table [{unknown[0]}]; valid tables are {allowed}")
    return values | _by_name(tables.get(table, {}), f"{path} [{table}]")


def option_name(typed: str) -> str:
    """Return the normalized name of an option: `Data_Dir` and `--data-dir` become `data-dir`."""
    return typed.strip().lstrip("-").replace("_", "-").replace(" ", "-").lower()


def _by_name(table: Mapping[str, Any], place: str) -> dict[str, Any]:
    named: dict[str, Any] = {}
    for typed, value in table.items():
        name = option_name(typed)
        if name in named:
            raise Misuse(f"{place}: {name!r} is given twice, once as {typed!r}")
        named[name] = value
    return named


def _parse(path: str) -> dict[str, Any]:
    text = read_text_file(path, BYTES_MAX, is_secret=True)  # it may have the cluster token
    try:
        return tomllib.loads(text)
    except RecursionError:
        raise Misuse(f"{path}: lists or tables are nested too deeply") from None
    except tomllib.TOMLDecodeError as error:
        raise Misuse(f'{path}: {error}; the file must be TOML, as in: name = "n1"') from None
    except ValueError:
        # Python limits the number of digits it converts.
        raise Misuse(f"{path}: a number has too many digits") from None
