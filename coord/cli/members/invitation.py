"""Invitations, with which a new machine gets its certificates and settings from the cluster.

What it gets, the parcel, waits in the store under a lease, encrypted with a key that only the
invitation has. The invitation also has a token for a user that may touch nothing but that parcel.
So the cluster enforces the expiry, and no port is opened. Whoever poses as a member learns nothing
and can forge no parcel, which is why the new machine need not know the authority beforehand.
"""

import base64
import hashlib
import os
import secrets
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from coord.certificates.issuer import Pair
from coord.client import ops
from coord.client.auth import permission
from coord.client.blocking import Client, connect
from coord.client.config.credentials import Access
from coord.client.passwords import generate_password
from coord.errors import ErrorCode, Misuse, Refused
from coord.protocol.base64_text import decode_base64

PREFIX = "coord-invitation-"
"""Begins an invitation, and the names of its key, user and role."""

_INVITED = b"coord-invited/"  # and a member's name; the value is the name of its invitation
_KEY_BYTES = 32
_NONCE = bytes(12)  # each key encrypts one message
_CHECK_BYTES = 4
_SPENT = (
    "the invitation has expired, was already used, or was revoked; create a new one with `coord "
    "member invite`"
)


class JoinBundle(msgspec.Struct, frozen=True, kw_only=True):
    """What a new machine gets.

    Attributes:
        name: of its member.
        peer: its address for other members.
        join: the peer addresses of the others.
        others: their client addresses.
        settings: those of the inviting member, with the new machine's addresses. Paths are from
            the root of the machine.
        files: the certificates and keys that the settings name, by path.
        authority: the certificate and key of a prepared server's, which makes the new machine one.
        passwords: of a prepared server's users.
        space: its job space.
        brings_data: whether the member has moved there with its data folder.
    """

    name: str
    peer: str
    join: tuple[str, ...]
    others: tuple[str, ...]
    settings: dict[str, Any]
    files: dict[str, bytes] = {}
    authority: tuple[bytes, bytes] | None = None
    passwords: dict[str, str] = {}
    space: str = ""
    brings_data: bool = False

    def __repr__(self) -> str:
        return f"Parcel({self.name})"  # without its secrets


class Invitation(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """What the operator takes to the new machine.

    Attributes:
        addresses: client addresses of the members.
        key: opens the parcel.
        token: logs in, if the cluster requires that.
        certificate: a client's certificate and key as PEM, if the members require one.
    """

    addresses: tuple[str, ...]
    key: bytes
    token: str = ""
    certificate: bytes = b""

    def __repr__(self) -> str:
        return f"Invitation({self.name})"  # without its secrets

    @property
    def name(self) -> str:
        """The name of its key, user and role."""
        return PREFIX + hashlib.sha256(self.key).hexdigest()[:12]

    @property
    def text(self) -> str:
        """It as one word."""
        packed = msgspec.msgpack.encode(self)
        return PREFIX + base64.urlsafe_b64encode(packed + _check(packed)).decode().rstrip("=")


def parse(text: str) -> Invitation:
    """Read an invitation, also within its command line or with line breaks.

    Raises:
        Misuse: it is none, or not whole.
    """
    _, separator, rest = "".join(text.split()).partition(PREFIX)
    with suppress(ValueError, msgspec.DecodeError):
        data = decode_base64(f"{rest}==")
        if _check(packed := data[:-_CHECK_BYTES]) == data[-_CHECK_BYTES:]:
            return msgspec.msgpack.decode(packed, type=Invitation)
    why = "was cut off or mistyped" if separator else f"must begin with {PREFIX}"
    raise Misuse(f"an invitation from `coord member invite` {why}")


def deposit(
    client: Client,
    parcel: JoinBundle,
    ttl_ms: int,
    log_in: Callable[[str, str], Client],
    certify: Callable[[str], Pair] | None = None,
) -> Invitation:
    """Store a parcel, and return its invitation; an earlier one for that member ends.

    Args:
        client: with the role root.
        parcel: what the new machine gets.
        ttl_ms: how long the invitation works.
        log_in: connects as a user with a password.
        certify: makes a client certificate for a user, if the members require one.
    """
    invitation = Invitation(parcel.others, secrets.token_bytes(_KEY_BYTES))
    sealed = AESGCM(invitation.key).encrypt(_NONCE, msgspec.msgpack.encode(parcel), None)
    withdraw(client, parcel.name)
    lease = client.grant(ttl=ttl_ms / 1000).lease
    index = _INVITED + parcel.name.encode()
    client.txn(
        success=[
            ops.put(invitation.name, sealed, lease=lease),
            ops.put(index, invitation.name, lease=lease),
        ]
    )
    if client.auth.status().enabled:
        password = generate_password()  # forgotten here, so only the token ever logs in
        client.auth.add_role(invitation.name, [permission("readwrite", invitation.name)])
        client.auth.add_user(invitation.name, password, [invitation.name])
        with log_in(invitation.name, password) as guest:
            invitation = msgspec.structs.replace(invitation, token=guest.token(ttl=ttl_ms / 1000))
    if certify is not None:
        # Another name than the user's, whom it would log in beyond the token's time.
        pair = certify(f"holder of {invitation.name}")
        invitation = msgspec.structs.replace(invitation, certificate=pair.certificate + pair.key)
    return invitation


@contextmanager
def opened(invitation: Invitation, timeout_ms: float) -> Iterator[tuple[JoinBundle, Client]]:
    """Yield the parcel, and a client of its cluster. A block without an error spends it.

    Raises:
        Refused: the invitation has expired or was used.
        Unavailable: no member answers.
    """
    with (
        _access(invitation) as access,
        connect(invitation.addresses, timeout=timeout_ms / 1000, **access) as client,
    ):
        try:
            kvs = client.get(invitation.name).kvs
        except Refused as error:
            if error.code not in (ErrorCode.LOG_IN_FAILED, ErrorCode.PERMISSION_DENIED):
                raise
            raise Refused(_SPENT, error.code) from error
        if not kvs:
            raise Refused(_SPENT, ErrorCode.KEY_NOT_FOUND)
        try:
            packed = AESGCM(invitation.key).decrypt(_NONCE, kvs[0].value, None)
        except InvalidTag:
            raise Refused(_SPENT, ErrorCode.KEY_NOT_FOUND) from None
        yield msgspec.msgpack.decode(packed, type=JoinBundle), client
        client.delete(invitation.name)


def withdraw(client: Client, member: str) -> None:
    """Revoke a member's invitation, and all that 0.6.0 stored, because those name no member."""
    parcels = client.get(PREFIX, prefix=True).kvs  # first, so that none lacks its index yet
    index = client.get(_INVITED, prefix=True).kvs
    of_others = {kv.value for kv in index if kv.key != _INVITED + member.encode()}
    for kv in parcels:
        if kv.lease and kv.key not in of_others:
            client.delete(kv.key)


def sweep(client: Client) -> None:
    """Remove the users and roles of invitations that have expired or were used; needs root."""
    if not client.auth.status().enabled:
        return
    auth = client.auth
    for users_or_roles, remove in (
        (auth.users(), auth.remove_user),
        (auth.roles(), auth.remove_role),
    ):
        for name in (
            user_or_role.name
            for user_or_role in users_or_roles
            if user_or_role.name.startswith(PREFIX)
        ):
            if not any(kv.lease for kv in client.get(name).kvs):
                with suppress(Refused):  # another machine has just removed it
                    remove(name)


@contextmanager
def _access(invitation: Invitation) -> Iterator[Access]:
    """Yield arguments of `connect` that take nothing from the environment."""
    with tempfile.TemporaryDirectory() as private:
        file = Path(private, "guest.pem")
        file.touch(mode=0o600)
        file.write_bytes(invitation.certificate)
        own = os.fspath(file) if invitation.certificate else ""
        token = invitation.token or None
        yield Access(user="", password="", token=token, cacert="", cert=own, key=own, verify=False)


def _check(packed: bytes) -> bytes:
    return hashlib.sha256(packed).digest()[:_CHECK_BYTES]
