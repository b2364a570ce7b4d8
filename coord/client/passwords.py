"""Generates passwords, and decides how slowly a password is hashed.

A slow hash protects a password that can be guessed. A random 192-bit password cannot be guessed,
so it gets the cheapest hash that clients accept. A prefix marks such a password. The mark is part
of the password, so it survives connection files, invitations and restores.
"""

import re
import secrets

from coord.auth import scram

_PREFIX = "coord-generated-"
_RANDOM_BYTES = 24
_GENERATED = re.compile(_PREFIX + r"[A-Za-z0-9_-]{32}")


class RandomPassword(str):
    """A password that is known to be random, but whose text is fixed and lacks the prefix."""

    __slots__ = ()


def generate_password() -> str:
    """Return a new password with 192 random bits."""
    return _PREFIX + secrets.token_urlsafe(_RANDOM_BYTES)


def iterations_for(password: str) -> int:
    """Return the number of PBKDF2 iterations with which to store a password."""
    is_random = isinstance(password, RandomPassword) or _GENERATED.fullmatch(password)
    return scram.ITERATIONS_MIN if is_random else scram.ITERATIONS
