"""What `client.lock` promises. The lock itself is a recipe, which is built on the client."""

import importlib
from types import ModuleType
from typing import Protocol

from coord.protocol.requests import Compare


class Held(Protocol):
    """A lock inside its block. None of this needs a request."""

    @property
    def token(self) -> int:
        """The fencing token: larger than that of every earlier holder."""
        ...

    @property
    def is_lost(self) -> bool:
        """Whether the lease has ended or is in doubt. Only the guard proves the opposite."""
        ...

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once the lock is no longer held."""
        ...


def block_locks() -> ModuleType:
    """Return the recipe. It is loaded by name at its first use, as the names of packages are."""
    return importlib.import_module("coord.recipes.block_lock")
