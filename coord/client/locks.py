"""What `client.lock` promises. The lock itself is a recipe, which is built on the client."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Protocol

from coord.plugins import load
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


class BlockLocks(Protocol):
    """Creates locks from an asyncio client and the arguments of `client.lock`."""

    TaskLock: Callable[..., AbstractAsyncContextManager[Held]]
    ThreadLock: Callable[..., AbstractContextManager[Held]]


def block_locks() -> BlockLocks:
    """Return the registered implementation."""
    locks: BlockLocks = load("locks")
    return locks
