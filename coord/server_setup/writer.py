"""Writes the files of a machine atomically, and sets their owners and modes."""

import os
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

import attrs

from coord.client.config.url import file_text, read_connection
from coord.errors import NotDone
from coord.process.atomic_files import atomic_file
from coord.process.directory_sync import sync_directory_at
from coord.server_setup.layout import (
    MEMBER_ACCOUNT,
    PAGE,
    USERS,
    WORKER_ACCOUNT,
    WORKER_HOME,
    Machine,
)
from coord.server_setup.plan import Entry
from coord.server_setup.services import run

if sys.platform != "win32":  # the help of the commands works there too
    import pwd


def missing(entries: Iterable[Entry]) -> list[Entry]:
    """Return the entries that `write` would create."""
    given = list(entries)
    absent = {entry.path for entry in given if not os.path.lexists(entry.path)}
    # A key is written before its certificate. Alone, it is left from an interrupted run.
    absent |= {path.with_suffix(".key") for path in absent if path.suffix == ".crt"}
    return [entry for entry in given if entry.path in absent]


def write(machine: Machine, entries: Sequence[Entry]) -> None:
    """Create the entries that are missing, and the system users that own them.

    Raises:
        NotDone: a system user cannot be added, or a folder has files of another one.
        OSError: a file cannot be written; those before it stay, and the call can be repeated.
    """
    if machine.is_real:
        for account in sorted({entry.owner for entry in entries} | {MEMBER_ACCOUNT}):
            _add_account(account)
        for entry in entries:
            if entry.content is None and entry.path.is_dir():
                _adopt(entry)
    for entry in entries:
        if entry.joins_until and not entry.joins_until.exists() and entry.path.exists():
            _complete(machine, entry)
    for entry in missing(entries):
        put(machine, entry)


def put(machine: Machine, entry: Entry) -> None:
    """Create or replace one entry."""
    make_folder(entry.path.parent)
    fresh = entry.path.with_name(f".{entry.path.name}.new")

    def set_access() -> None:
        if machine.is_real and entry.owner:
            _give(fresh, entry.owner)
        fresh.chmod(entry.mode)

    if entry.content is None:
        fresh.mkdir(mode=0o700, exist_ok=True)
        set_access()
        fresh.replace(entry.path)
        sync_directory_at(entry.path.parent)
    else:
        fresh.unlink(missing_ok=True)
        with atomic_file(entry.path, 0o600, fresh) as file:
            file.write(entry.content)
            set_access()


def make_folder(path: Path) -> None:
    """Create a folder and its parents such that every service can enter, whatever the umask."""
    if not path.is_dir():
        make_folder(path.parent)
        path.mkdir()
        path.chmod(0o755)


def hand_over(machine: Machine, folder: Path) -> None:
    """Give a folder and all in it to the member's system user."""
    if machine.is_real:
        for path in (*folder.rglob("*"), folder):
            if not path.is_symlink():
                _give(path, MEMBER_ACCOUNT)


def give_to_account(machine: Machine, file: Path, account: str) -> None:
    """Make a system user the owner of a file, and add that user if it is missing."""
    if machine.is_real:
        _add_account(account)
        _give(file, account)


def set_addresses(machine: Machine, addresses: Sequence[str]) -> None:
    """Give the machine's connection files these client addresses, and its present authority."""
    authority = (machine.tls / "ca.crt").read_text()
    passwords = machine.passwords()
    for name in (*USERS, PAGE):
        if (path := machine.connection(name)).exists():
            user = read_connection(str(path)).access.get("user") or ""
            text = file_text(addresses, user, passwords.get(name, ""), authority).encode()
            owner = path.owner() if machine.is_real else ""
            put(machine, Entry(path, "", text, path.stat().st_mode & 0o777, owner))


def is_empty(folder: Path) -> bool:
    """Tell whether a folder is missing, or has only what a new volume has."""
    return not folder.is_dir() or all(path.name == "lost+found" for path in folder.iterdir())


def _complete(machine: Machine, entry: Entry) -> None:
    """Put the entry's variables before the operator's, which thus prevail."""
    if (content := entry.content or b"") not in (own := entry.path.read_bytes()):
        put(machine, attrs.evolve(entry, content=content + own))


def _adopt(entry: Entry) -> None:
    """Let a service write to a folder that the operator has made, such as a mounted one."""
    if entry.path.stat().st_uid == pwd.getpwnam(entry.owner).pw_uid:
        return
    if not is_empty(entry.path):
        raise NotDone(
            f"{entry.path} is not empty, and {entry.owner} does not own it. Choose an empty folder "
            f"for the {entry.purpose}, or run: chown -R {entry.owner}: {entry.path}"
        )
    _give(entry.path, entry.owner)


def _give(path: Path, name: str) -> None:
    account = pwd.getpwnam(name)
    os.chown(path, account.pw_uid, account.pw_gid)


def _add_account(name: str) -> None:
    try:
        pwd.getpwnam(name)
    except KeyError:
        home = WORKER_HOME if name == WORKER_ACCOUNT else "/nonexistent"
        options = ("--system", "--user-group", "--no-create-home", "--shell=/bin/false")
        run("useradd", *options, f"--home-dir={home}", name)
