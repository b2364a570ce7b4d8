"""Keeps the connection files of all prepared servers at the passwords that their cluster has.

A prepared server is one that `coord server set-up` has configured. Its services log in with the
passwords in those files, which the cluster keeps only as hashes. So a command that changes such a
password also stores an encrypted copy in the cluster, for the other servers to read.

All servers have the private key of the cluster's certificate authority. Both the encryption key
and the password of the user who reads the copies are derived from it. A password is written to a
file only after it has been set, or a login with it has succeeded.

    coord-passwords/now/USER     the password
    coord-passwords/next/USER    the one that is being set, in case that command is killed
    coord-passwords/seen/MEMBER  the latest revision of now/ that this server has read
    coord-passwords/fast/USER    marks a user that `password_conversion` has converted

A password set through `client.auth` is not written to any file.
"""

import hmac
import os
import secrets
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

import attrs
lazy from cryptography.exceptions import InvalidTag
lazy from cryptography.hazmat.primitives.ciphers.aead import AESGCM

import coord
from coord.cli.security.auth_set_up import logs_in
from coord.client import ops
from coord.client.auth import permission
from coord.client.config.url import file_text, read_connection
from coord.client.passwords import RandomPassword
from coord.errors import ErrorCode, Misuse, Refused
from coord.server_setup import writer
from coord.server_setup.layout import USERS, Machine
from coord.server_setup.plan import Entry

if sys.platform != "win32":  # the help of the commands works there too
    import fcntl

READER = "coord-servers"
"""The user and the role with which servers read the passwords."""
PREFIX = b"coord-passwords/"
NOW, _NEXT, _SEEN = (PREFIX + folder for folder in (b"now/", b"next/", b"seen/"))
_NONCE_BYTES = 12
_FOLLOW_S = 10.0


@attrs.frozen
class ServerPasswords:
    """The passwords of one prepared server. Methods raise what the client and the files raise."""

    machine: Machine
    timeout_ms: float = 10_000

    @property
    def is_usable(self) -> bool:
        """Whether this is such a server, and this process may read its secrets."""
        files = (self.machine.connection("root"), self.machine.tls / "ca.key")
        return all(os.access(file, os.R_OK) for file in files)

    @property
    def reader_password(self) -> str:
        """The password of READER, which is the same on all servers."""
        return RandomPassword(self._derived("log-in").hex())

    def serves(self, client: coord.Client) -> bool:
        """Whether its files lead to the cluster of a client."""
        known = read_connection(str(self.machine.connection("root"))).addresses
        return any(member.client in known for member in client.status().members)

    def connect(self, user: str, password: str) -> coord.Client:
        """Connect to its cluster."""
        url = read_connection(str(self.machine.connection("root")))
        access: dict[str, Any] = {**url.access, "user": user, "password": password}
        return coord.connect(url.addresses, timeout=self.timeout_ms / 1000, **access)

    @contextmanager
    def reader(self, root: coord.Client | None = None) -> Iterator[coord.Client]:
        """Yield a client of READER; if that cannot log in, `root` or the root file sets it up."""
        with self.connect(READER, self.reader_password) as client:
            try:
                client.get(NOW)
            except Refused:
                pass  # also after a restore, or with a new authority
            else:
                yield client
                return
        if root is None:
            with self.connect("root", self.machine.passwords()["root"]) as own:
                self.admit(own)
        else:
            self.admit(root)
        with self.connect(READER, self.reader_password) as client:
            client.get(NOW)
            yield client

    def admit(self, root: coord.Client) -> None:
        """Create the user READER and its role, or reset its password."""
        password = self.reader_password
        root.auth.add_role(READER, [permission("readwrite", PREFIX, prefix=True)], replace=True)
        try:
            root.auth.add_user(READER, password, [READER])
        except Refused as error:
            if error.code is not ErrorCode.USER_EXISTS:
                raise
            root.auth.grant_role(READER, READER)
            root.auth.set_password(READER, password)

    def change(
        self, root: coord.Client, user: str, password: str, set_it: Callable[[], None]
    ) -> list[str]:
        """Let `set_it` give a user a password, and all servers follow; return those that have not.

        After an error, the call can be repeated.
        """
        with self.reader(root) as client:
            others = {member.name for member in client.status().members} - {
                self.machine.member_name()
            }
            client.put(_NEXT + user.encode(), self._sealed(user, password))
            try:
                set_it()
            except Refused:
                client.delete(_NEXT + user.encode())
                raise
            self.write(user, password)
            return _wait_for_servers(client, others, self.publish(client, {user: password}))

    def publish(self, client: coord.Client, passwords: Mapping[str, str]) -> int:
        """Store passwords that are set; return the revision."""
        puts = [
            ops.put(NOW + user.encode(), self._sealed(user, passwords[user])) for user in passwords
        ]
        ends = [ops.delete(_NEXT + user.encode()) for user in passwords]
        return client.txn(success=[*puts, *ends]).revision

    def sync(self, client: coord.Client) -> tuple[list[str], int]:
        """Update the files; return the users of those that have changed, and the revision read."""
        reply = client.get(PREFIX, prefix=True)
        stored = {kv.key: kv.value for kv in reply.kvs}
        changed = []
        for user, own in self.machine.passwords().items():
            for password in self.candidates(user, stored):
                if password != own and logs_in(self.connect, user, password):
                    self.write(user, password)
                    changed.append(user)
                    break
        newest = max((kv.mod_revision for kv in reply.kvs if kv.key.startswith(NOW)), default=0)
        key = _SEEN + (self.machine.member_name() or "").encode()
        if newest and stored.get(key) != b"%d" % newest:
            client.put(key, b"%d" % newest)
        return changed, reply.revision

    def candidates(self, user: str, stored: Mapping[bytes, bytes]) -> Iterator[str]:
        """Yield a user's current and pending passwords from `stored`, if they can be decrypted."""
        for place in (NOW, _NEXT):
            if sealed := stored.get(place + user.encode()):
                nonce = sealed[:_NONCE_BYTES]
                rest = sealed[_NONCE_BYTES:]
                with suppress(InvalidTag, ValueError):
                    yield AESGCM(self._derived("seal")).decrypt(nonce, rest, user.encode()).decode()

    def write(self, user: str, password: str) -> None:
        """Give a user's connection file a password, if there is such a file."""
        path = self.machine.connection(user)
        folder = os.open(self.machine.etc, os.O_RDONLY)
        try:
            fcntl.flock(folder, fcntl.LOCK_EX)  # the command and the service may both write it
            if path.exists() and self.machine.passwords()[user] != password:
                authority = path.read_text().partition("\n")[2]
                text = file_text(read_connection(str(path)).addresses, user, password, authority)
                owner = path.owner() if self.machine.is_real else ""
                mode = path.stat().st_mode & 0o777
                writer.put(self.machine, Entry(path, "", text.encode(), mode, owner))
        finally:
            os.close(folder)

    def _sealed(self, user: str, password: str) -> bytes:
        nonce = secrets.token_bytes(_NONCE_BYTES)
        cipher = AESGCM(self._derived("seal"))
        return nonce + cipher.encrypt(nonce, password.encode(), user.encode())

    def _derived(self, purpose: str) -> bytes:
        key = b"".join((self.machine.tls / "ca.key").read_bytes().split())
        return hmac.digest(key, f"coord passwords: {purpose}".encode(), "sha256")


def server_of(
    client: coord.Client, user: str, password_file: str | None, timeout_ms: float
) -> ServerPasswords | None:
    """Return this machine, if it must pass on a new password of `user`.

    Args:
        client: with the role root.
        user: whose password changes.
        password_file: where the client has its own from.
        timeout_ms: for the requests and logins of the result.

    Raises:
        Misuse: the cluster's servers keep that password, and this machine is none of them.
    """
    if user not in USERS:
        return None
    own = Machine.of_connection(password_file)
    server = ServerPasswords(own or Machine(os.environ.get("COORD_ROOT") or "/"), timeout_ms)
    if server.is_usable and (own or server.serves(client)):
        return server
    if any(user.name == READER for user in client.auth.users()):
        raise Misuse(
            f"the password of {user} is stored in the servers' connection files, which cannot be "
            "updated from here; run this as root on one of the servers"
        )
    return None


def _wait_for_servers(client: coord.Client, names: set[str], revision: int) -> list[str]:
    """Wait until these servers have followed up to a revision; return those that have not."""
    until_s = time.monotonic() + _FOLLOW_S
    with client.watch(_SEEN, prefix=True, start_revision=revision) as changes:
        while names and (left_s := until_s - time.monotonic()) > 0:
            batch = changes.take(timeout=left_s)
            for kv in (event.kv for event in batch.events) if batch else ():
                if kv.value.isdigit() and int(kv.value) >= revision:
                    names = names - {kv.key.removeprefix(_SEEN).decode(errors="replace")}
    return sorted(names)
