"""Lets a user compare members without permission to read their keys.

Hashes are signed and positions are encrypted, with keys derived from the secret that is stored with
the first user. All members have that secret, and no request can read it. Each user has a separate
position and a separate time limit, so that no user can keep another from finding a difference.
"""

import math

from msgspec.structs import replace
lazy from cryptography.exceptions import InvalidTag
lazy from cryptography.hazmat.primitives.ciphers.aead import AESSIV

from coord.auth.scram import sign
from coord.errors import ErrorCode, error_from
from coord.protocol.limits import HASH_SLICE_BYTES
from coord.protocol.requests import HashSlice, HashSliceReply

_PAUSE_FACTOR = 4  # a user's hashes run for at most a fifth of the time
_NUMBER_BYTES = 8
_PADDED_BYTES = 256  # hides the exact length of a key


class SealedSlices:
    """The comparison of one user on this member.

    A position is the number of a slice, by which clients sort positions, followed by its encrypted
    first key. The position of the first slice is empty.
    """

    def __init__(self, secret: bytes, user: str) -> None:
        self.position: bytes | None = None
        self._cipher = AESSIV(sign(secret, b"slice position " + user.encode()))
        self._digest_key = sign(secret, b"slice digest " + user.encode())
        self._began_ms = 0.0
        self._allowed_from_ms = -math.inf

    def accept(self, op: HashSlice, now_ms: float) -> bytes:
        """Remember the position of a request, and return the first key of its slice.

        Raises:
            CoordError: the request is invalid or comes too early. The position is unchanged.
        """
        if op.size_bytes not in (0, HASH_SLICE_BYTES):  # small slices would measure single values
            detail = f"a sealed slice has {HASH_SLICE_BYTES} bytes, not {op.size_bytes}"
            raise error_from(ErrorCode.INVALID_OPTION, detail)
        if op.size_bytes and now_ms < self._allowed_from_ms:
            detail = "this user has just compared the members; try again in a few seconds"
            raise error_from(ErrorCode.TOO_MANY_REQUESTS, detail)
        position = self.position if op.start is None else op.start
        key = self._decrypt(position) if position else b""
        self.position = position
        return key

    def begin_hash(self, now_ms: float) -> None:
        """Refuse further hashes while this one runs."""
        self._began_ms = now_ms
        self._allowed_from_ms = math.inf

    def end_hash(self, now_ms: float) -> None:
        """Allow the next hash after a pause."""
        self._allowed_from_ms = now_ms + _PAUSE_FACTOR * (now_ms - self._began_ms)

    def seal(self, reply: HashSliceReply) -> HashSliceReply:
        """Return a reply with a signed digest, and with a position in place of the next key."""
        # Without the revision, equal digests would show that no key has changed in between.
        digest = sign(self._digest_key, b"%d " % reply.hash.of_revision + reply.hash.digest)
        number = int.from_bytes((reply.start or b"")[:_NUMBER_BYTES])
        position = self._encrypt(number + 1, reply.next_key) if reply.next_key else b""
        return replace(reply, hash=replace(reply.hash, digest=digest), next_key=position)

    def _encrypt(self, number: int, key: bytes) -> bytes:
        prefix = number.to_bytes(_NUMBER_BYTES)
        padded = key + b"\x80" + bytes(-len(key) % _PADDED_BYTES)
        return prefix + self._cipher.encrypt(padded, [prefix])

    def _decrypt(self, position: bytes) -> bytes:
        try:
            padded = self._cipher.decrypt(position[_NUMBER_BYTES:], [position[:_NUMBER_BYTES]])
        except (InvalidTag, ValueError) as error:
            detail = "the start of a sealed slice must be a position that this user has received"
            raise error_from(ErrorCode.INVALID_OPTION, detail) from error
        return padded.rpartition(b"\x80")[0]
