"""Lets a recipe finish its work when the client is closed first, as it is when a program exits."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

from coord.recipes.parts.interfaces import KeptLease
lazy from coord.client.session import Session


@contextmanager
def before_close(session: KeptLease, finish: Callable[[], Awaitable[None]]) -> Iterator[None]:
    """If the client is closed during the block, it awaits `finish()` while all its leases last."""
    if isinstance(session, Session):
        session._before_close = finish
    try:
        yield
    finally:
        if isinstance(session, Session):
            session._before_close = None
