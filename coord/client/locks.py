"""What `client.lock` promises. The lock itself is a recipe, which is built on the client.

Use its classes as attributes of this module. Importing them by name would load the recipe early.
"""

from typing import Protocol

from coord.protocol.requests import Compare
lazy from coord.recipes.block_lock import TaskLock, ThreadLock

__all__ = ["Held", "TaskLock", "ThreadLock"]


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
