"""What `client.lock` promises. The lock itself is a recipe, which is built on the client."""

import importlib
from types import ModuleType
from typing import Protocol

from coord.protocol.requests import Compare


class Held(Protocol):
    """A lock that is held inside its `with` block. Using this object sends no requests."""

    @property
    def token(self) -> int:
        """The fencing token: larger than that of every earlier holder."""
        ...

    @property
    def is_lost(self) -> bool:
        """Whether the lease has ended or may have ended.

        False does not prove that the lock is still held; use `guard` for that.
        """
        ...

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once the lock is no longer held."""
        ...


def block_locks() -> ModuleType:
    """Return the recipe. It is loaded by name at its first use, as the names of packages are."""
    return importlib.import_module("coord.recipes.block_lock")
