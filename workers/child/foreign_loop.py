"""Lets the child run its event loop although a library has marked another loop as running."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def hide_foreign_loop() -> Iterator[None]:
    """Hide the loop that synchronous Playwright suspends in a greenlet between its calls."""
    foreign_loop = asyncio._get_running_loop()
    asyncio._set_running_loop(None)
    try:
        yield
    finally:
        asyncio._set_running_loop(foreign_loop)
