"""Tokens, which log in as a user without the password. Pure.

A token has a head, which a client sends when it logs in, and a secret, which takes the place of the
hashed password in the proof (see scram) and is never sent to a node.

A named token has a random secret. The cluster stores its hash until the token is revoked.

Whoever knows the password can make a temporary token, for which the cluster stores nothing:

* With the stored password data, a node derives the secret from the head.
* That data is not enough to make a token: the head contains the client key of the password,
  encrypted for the nodes, and they check it.
* A new password has new data, so it ends all tokens of the old one.
* It can be bound to a lease, and then ends with that lease.
"""

import hashlib
from base64 import urlsafe_b64encode

import attrs
import msgspec

from coord.auth import scram
from coord.auth.records import Verifier
from coord.errors import ErrorCode, ProtocolError, error_from
from coord.protocol.base64_text import decode_base64
from coord.protocol.codec import Codec

_SECRET_BYTES = hashlib.sha256().digest_size


class _Head(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """The open part of a token; `expires_ms` is in cluster time."""

    user: str
    expires_ms: int
    sealed_key: bytes
    name: str = ""
    lease: int = 0
    issued_ms: int = 0


_heads: Codec[_Head] = Codec(_Head)


@attrs.frozen
class Token:
    """What a client needs to log in."""

    user: str
    expires_ms: int
    """In cluster time; 0 for a named token."""
    head: bytes
    secret: bytes = attrs.field(repr=False)
    lease: int = 0
    """The lease that it is bound to; 0 for none."""

    @property
    def text(self) -> str:
        """The token as URL-safe text."""
        return urlsafe_b64encode(self.secret + self.head).decode().rstrip("=")


def issue(
    user: str, salted_password: bytes, expires_ms: int, lease: int = 0, issued_ms: int = 0
) -> Token:
    """Return a token of a user.

    Args:
        user: its name.
        salted_password: see scram.salted.
        expires_ms: when it becomes invalid, in cluster time.
        lease: a lease whose end also makes it invalid; 0 for none.
        issued_ms: with a lease, the present cluster time.
    """
    keys = scram.keys(salted_password)
    sealed = scram.xor(keys.client_key, _seal(keys.server_key, user, expires_ms))
    head = _heads.encode(_Head(user, expires_ms, sealed, "", lease, issued_ms if lease else 0))
    return Token(user, expires_ms, head, _secret(keys.server_key, head), lease)


def issue_named(user: str, name: str, secret: bytes) -> tuple[Token, Verifier]:
    """Return a named token with a secret of 32 random bytes, and the hash to store for it."""
    head = _heads.encode(_Head(user, 0, b"", name))
    return Token(user, 0, head, secret), _hashed(head, secret)


def name_of(head: bytes) -> str:
    """Return the name of a token; "" if it is temporary or malformed."""
    try:
        return _heads.decode(head).name
    except ProtocolError:
        return ""


def parse(text: str) -> Token:
    """Return the token that a text contains. Whether it is valid, only the cluster knows.

    Raises:
        Misuse: it is no token.
    """
    try:
        data = decode_base64(str(text) + "=" * (-len(str(text)) % 4))
        head = data[_SECRET_BYTES:]
        token_head = _heads.decode(head)
    except ValueError, ProtocolError:
        raise error_from(
            ErrorCode.INVALID_OPTION,
            "the text is not a coord token; check that it was copied completely",
        ) from None
    return Token(
        token_head.user, token_head.expires_ms, head, data[:_SECRET_BYTES], token_head.lease
    )


def verifier(kept: Verifier, user: str, head: bytes, time_ms: int) -> Verifier | None:
    """Return the data for checking a proof by a temporary token; None if it is invalid.

    Args:
        kept: the stored data of the user's password.
        user: the user who logs in.
        head: of the token.
        time_ms: the cluster time.
    """
    try:
        token_head = _heads.decode(head)
    except ProtocolError:
        return None
    if (
        token_head.user != user
        or token_head.expires_ms <= time_ms
        or len(token_head.sealed_key) != _SECRET_BYTES
    ):
        return None
    client_key = scram.xor(
        token_head.sealed_key, _seal(kept.server_key, user, token_head.expires_ms)
    )
    if not scram.is_client_key(kept, client_key):
        return None
    return _hashed(head, _secret(kept.server_key, head))


def required_lease(head: bytes, applied_ms: int) -> int:
    """Return the lease that must exist for a verified token to log in; 0 for none.

    `applied_ms` is the cluster time of the member's last applied entry. Before the token's issue,
    a missing lease proves nothing, because the member may not have applied its grant yet.
    """
    token_head = _heads.decode(head)
    return token_head.lease if applied_ms >= token_head.issued_ms else 0


def _hashed(head: bytes, secret: bytes) -> Verifier:
    salt = hashlib.sha256(head).digest()[: scram.SALT_BYTES]
    return scram.verifier(secret, salt, scram.ITERATIONS_MIN)


def _seal(server_key: bytes, user: str, expires_ms: int) -> bytes:
    return scram.sign(server_key, f"token key {expires_ms} {user}".encode())


def _secret(server_key: bytes, head: bytes) -> bytes:
    return scram.sign(server_key, b"token " + head)
