"""Password authentication with SCRAM-SHA-256 (RFC 5802, RFC 7677), pure.

The client does the slow computation. Neither the messages nor the data stored in the cluster are
enough to log in. A node needs only a few microseconds per login.
"""

import hashlib
import hmac
import unicodedata
from base64 import b64encode

import attrs

from coord.auth.records import Verifier

ITERATIONS = 600_000
"""PBKDF2 iterations for passwords that people choose; each new client computes them once."""
ITERATIONS_MIN = 4096  # minimum of RFC 7677; with fewer, a fake node could guess the password
ITERATIONS_MAX = 10_000_000  # maximum that a client accepts from a node
SALT_BYTES = 16
_NO_BINDING = "c=biws"  # the base 64 of "n,,": no channel binding


def normal(password: str) -> bytes:
    """Return the normalized form of a password, however its letters are composed."""
    return unicodedata.normalize("NFKC", password).encode()


def salted(password: str, salt: bytes, iterations: int) -> bytes:
    """Return the salted password, from which the proofs are derived. This is intentionally slow."""
    return hashlib.pbkdf2_hmac("sha256", normal(password), salt, iterations)


@attrs.frozen
class Keys:
    """The keys of a salted password: the client proves that it has one, the node the other."""

    client_key: bytes = attrs.field(repr=False)
    server_key: bytes = attrs.field(repr=False)


def keys(salted_password: bytes) -> Keys:
    """Return the keys of a salted password."""
    return Keys(sign(salted_password, b"Client Key"), sign(salted_password, b"Server Key"))


def verifier(salted_password: bytes, salt: bytes, iterations: int) -> Verifier:
    """Return the data that the cluster stores for a password."""
    derived_keys = keys(salted_password)
    stored_key = hashlib.sha256(derived_keys.client_key).digest()
    return Verifier(salt, iterations, stored_key, derived_keys.server_key)


def unknown_user(secret: bytes, name: str, iterations: int = ITERATIONS) -> Verifier:
    """Return constant salt and iterations for a user that does not exist.

    It looks like a user with a chosen password, and no password matches.
    """
    salt = sign(secret, b"salt " + name.encode())[:SALT_BYTES]
    return Verifier(salt, iterations, sign(secret, b"key " + name.encode()), secret)


def dialogue(name: str, client_nonce: str, nonce: str, salt: bytes, iterations: int) -> bytes:
    """Return the AuthMessage of the RFC, which both sides sign.

    Args:
        name: of the user.
        client_nonce: random text of the client, printable and without commas.
        nonce: the same, followed by the node's random text.
        salt: of the password.
        iterations: of the password.
    """
    escaped_name = name.replace("=", "=3D").replace(",", "=2C")
    client_first = f"n={escaped_name},r={client_nonce}"
    server_first = f"r={nonce},s={b64encode(salt).decode()},i={iterations}"
    return f"{client_first},{server_first},{_NO_BINDING},r={nonce}".encode()


def proof(salted_password: bytes, said: bytes) -> bytes:
    """Return the client's proof that it knows the password; `said` is the `dialogue`."""
    client_key = keys(salted_password).client_key
    return xor(client_key, sign(hashlib.sha256(client_key).digest(), said))


def is_proof(kept: Verifier, said: bytes, given: bytes) -> bool:
    """Whether the proof `given` for the dialogue `said` matches the stored verifier `kept`."""
    if len(given) != hashlib.sha256().digest_size:
        return False
    return is_client_key(kept, xor(given, sign(kept.stored_key, said)))


def is_client_key(stored: Verifier, client_key: bytes) -> bool:
    """Whether a key is the client key of the password behind a verifier."""
    return hmac.compare_digest(hashlib.sha256(client_key).digest(), stored.stored_key)


def signature(kept: Verifier, said: bytes) -> bytes:
    """Return the node's signature, which proves that it has the stored password data."""
    return sign(kept.server_key, said)


def is_signature(salted_password: bytes, said: bytes, given: bytes) -> bool:
    """Whether the signature `given` is from a node with the stored data of this password."""
    return hmac.compare_digest(sign(keys(salted_password).server_key, said), given)


def sign(key: bytes, text: bytes) -> bytes:
    """Return the HMAC of a text."""
    return hmac.digest(key, text, "sha256")


def xor(first: bytes, second: bytes) -> bytes:
    """Return the exclusive or of two byte strings of the same length."""
    return bytes(left ^ right for left, right in zip(first, second, strict=True))
