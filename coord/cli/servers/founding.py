"""Creates the users in a server's data folder, before its member first listens on the network."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import attrs

import coord
from coord.cli.nodes.processes import STOP_DEADLINE_S
from coord.cli.security.auth_set_up import require_log_ins
from coord.cli.security.server_passwords import ServerPasswords
from coord.errors import NotDone, Unavailable
from coord.server_setup.layout import Machine

_TIMEOUT_MS = 30_000
_PROBE_MS = 1_000
_PROBES_MAX = 900  # a large store takes minutes to load


@attrs.define
class UserChanges:
    """Users to create or update (`passwords`), to remove, and to leave without a password."""

    passwords: dict[str, str] = attrs.field(repr=False)
    removed: list[str] = attrs.Factory(list)
    locked: list[str] = attrs.Factory(list)


def add_users(
    machine: Machine,
    name: str,
    peer: str,
    folder: Path,
    space: str = "coord/",
    changes: UserChanges | None = None,
) -> None:
    """Create the users of the machine's connection files in a data folder, and require login.

    The folder must be empty, or belong to the only member of a cluster. If it already has the user
    root, its password must match the machine's. Existing users and roles keep their permissions.
    With `changes`, the users come from there instead of the files, and their passwords are
    published for all servers.

    Raises:
        NotDone: the member failed to start in the folder. The call can be repeated after any error.
    """
    passwords = changes.passwords if changes else machine.passwords()
    with _private_member(machine, name, peer, folder) as address:
        connect = partial(coord.connect, address, timeout=_TIMEOUT_MS / 1000, user="", password="")
        require_log_ins(connect, passwords, space)
        if changes is None:
            return
        with connect(user="root", password=passwords["root"]) as root:
            for user in changes.removed:
                root.auth.remove_user(user)
            for user in changes.locked:
                root.auth.set_password(user, None)
            if (server := ServerPasswords(machine)).is_usable:
                server.admit(root)
                server.publish(root, passwords)


@contextmanager
def _private_member(machine: Machine, name: str, peer: str, folder: Path) -> Iterator[str]:
    """Run the member on sockets that only this user can reach, and yield its client address."""
    with tempfile.TemporaryDirectory(dir="/tmp") as private:  # the path of a socket must be short
        address = f"ipc://{private}/clients"
        log = Path(private, "log")
        command = [
            *(sys.executable, "-m", "coord.cli", "serve", "--isolated"),
            *("--name", name, "--data-dir", str(folder), "--initial-cluster", f"{name}={peer}"),
            *("--listen-peer", f"ipc://{private}/members", "--advertise-peer", peer),
            *("--listen-client", address, "--parent-pid", str(os.getpid())),
            *("--peer-cert-file", str(machine.tls / "member.crt")),
            *("--peer-key-file", str(machine.tls / "member.key")),
            *("--peer-trusted-ca-file", str(machine.tls / "ca.crt")),
        ]
        with log.open("wb") as output:
            member = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )
        try:
            if not _wait_until_started(member, address):
                last = log.read_text(errors="replace").strip().rpartition("\n")[2]
                raise NotDone(f"the member failed to start in {folder}: {last}")
            yield address
        finally:
            member.terminate()
            try:
                member.wait(STOP_DEADLINE_S)
            except subprocess.TimeoutExpired:
                member.kill()  # all that it has acknowledged is durable
                member.wait()


def _wait_until_started(member: subprocess.Popen[bytes], address: str) -> bool:
    with coord.connect(address, timeout=_PROBE_MS / 1000, user="", password="") as client:
        for _ in range(_PROBES_MAX):
            try:
                client.status()
            except Unavailable:
                if member.poll() is None:
                    continue
                return False
            except coord.Refused:
                return True  # it requires log-ins
            return True
    return False
