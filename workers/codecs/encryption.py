"""A codec that encrypts, with keys that have versions."""

import binascii
import hmac
import os
from collections.abc import Mapping
from functools import partial

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from coord.errors import Misuse
from coord.protocol.base64_text import decode_base64
from coord.workers.codecs.codec import Codec, Decode, Undecodable
from coord.workers.jobs.calls.checks import check_whole
from coord.workers.jobs.fields.encoded import ENCRYPTED

_KEY_BYTES = 32
_NONCE_BYTES = 12


class Encryption(Codec):
    """Encrypts values with AES-256-GCM.

    A value can be decrypted only as the same argument, or the result, of the same job function.
    """

    def __init__(
        self,
        keys: Mapping[int, bytes | str],
        *,
        current: int | None = None,
        covers_output: bool = True,
        unique_key: bytes | str | None = None,
        sealed: bool = True,
        required: bool | None = None,
    ) -> None:
        """Create the codec.

        Args:
            keys: maps version numbers, from 1, to keys. A key is 32 random bytes, given as bytes,
                base64 or hex.
            current: the key version used for new values; by default, the highest.
            covers_output: also encrypt errors, logs, checkpoints and progress messages. The log of
                a running job then cannot be followed.
            unique_key: the secret with which unique keys are hashed; by default the key with the
                lowest version. When it changes, earlier jobs no longer count as duplicates.
            sealed: authenticate all arguments of a call together, so that none can be replaced, and
                encrypt run parameters.
            required: whether workers accept only sealed calls and encrypted signals. Other jobs
                fail permanently. By default, this holds for a new application, and for an existing
                one after `coord job seal`. With False, commands may also store plain arguments.

        Raises:
            Misuse: a key or version is invalid.
        """
        if any(isinstance(version, str | bytes) for version in (*keys, current)):
            # The value is not quoted, because it may be a key.
            raise Misuse("the version of a key must be a whole number, as in Encryption({1: key})")
        for version in keys:
            check_whole("the version of a key", version, 1, 1_000_000)
        current = max(keys, default=1) if current is None else current
        if current not in keys:
            raise Misuse(
                f"there is no encryption key with version {current}; add it to `keys`, or set "
                "`current` to a version in `keys`"
            )
        secrets = {version: _parse_key(f"key {version}", key) for version, key in keys.items()}
        hashing_secret = (
            secrets[min(keys)] if unique_key is None else _parse_key("unique_key", unique_key)
        )
        self.name = f"{ENCRYPTED}{current}"
        self.covers_output = covers_output
        self.sealed = sealed
        self.required = required
        self._ciphers = {f"{ENCRYPTED}{version}": AESGCM(key) for version, key in secrets.items()}
        self._hashing_key = hmac.digest(hashing_secret, b"unique keys", "sha256")

    def encode(self, data: bytes, place: bytes) -> bytes:
        """Encrypt a value with the current key, so that it is valid only at `place`."""
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + self._ciphers[self.name].encrypt(nonce, data, place)

    def decode(self, data: bytes, place: bytes) -> bytes:
        """Decrypt a value with the current key. `decoders` covers the other key versions."""
        return _decrypt(self._ciphers[self.name], data, place)

    @property
    def decoders(self) -> Mapping[str, Decode]:
        """A decryption function for each key version, by codec name."""
        return {name: partial(_decrypt, cipher) for name, cipher in self._ciphers.items()}

    def fingerprint(self, key: bytes) -> bytes:
        """Return an HMAC of a unique key, so that stored hashes do not reveal arguments."""
        return hmac.digest(self._hashing_key, key, "sha256")


def _decrypt(cipher: AESGCM, data: bytes, place: bytes) -> bytes:
    try:
        return cipher.decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], place)
    except InvalidTag, ValueError:
        detail = (
            "it was changed, copied from another argument or function, or encrypted with "
            "another key"
        )
        raise Undecodable(detail) from None


def _parse_key(label: str, raw_key: object) -> bytes:
    """Parse a key given as raw bytes, hex or base64. Errors show `label`, never the key."""
    if isinstance(raw_key, bytes) and len(raw_key) == _KEY_BYTES:
        return raw_key
    text = (raw_key.decode("latin-1") if isinstance(raw_key, bytes) else str(raw_key)).strip()
    try:
        if len(text) == 2 * _KEY_BYTES:
            key = bytes.fromhex(text)
        else:
            key = decode_base64(text.rstrip("=") + "=", validate=True)
    except binascii.Error, ValueError:
        key = b""
    if len(key) != _KEY_BYTES:
        detail = (
            f"{label} must be {_KEY_BYTES} random bytes; generate them with `openssl rand "
            "-base64 32`"
        )
        raise Misuse(detail)
    return key
