"""Lets single transactions of any client use the members' reserve of memory or disk space.

A producer must be refused during a memory alarm, but the same program may have to release the
backlog, as by opening a gate.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

may_use_reserve = ContextVar("coord_may_use_reserve", default=False)


@contextmanager
def using_reserve() -> Iterator[None]:
    """Repeat the transactions of a block with `use_reserve` if an alarm refuses them.

    Only for writes that add no more data when they are made over and over.
    """
    token = may_use_reserve.set(True)
    try:
        yield
    finally:
        may_use_reserve.reset(token)
