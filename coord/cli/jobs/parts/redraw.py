"""`--watch`: prints a list again after changes, at most a few times per second.

A watch reports changes. Its events are only a trigger: the list is read again each time.
"""

import asyncio
import errno
import io
import os
import stat
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

import click

from coord.process.terminal import clear_screen
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, next_batch

APART_S = 0.25


def watch_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--watch`."""
    words = "Print again after each change, until Ctrl-C."
    return click.option("--watch", is_flag=True, help=words)(command)


async def shown(
    client: KeyStore, prefix: bytes, show: Callable[[], Awaitable[None]], *, watch: bool
) -> None:
    """Call `show` once, or with `watch` also after every change under `prefix`.

    Raises:
        BrokenPipeError: with `watch`, when the reader of the output is gone, even without changes.
    """
    if not watch:
        await show()
        return
    changed = asyncio.Event()
    following = asyncio.create_task(_follow(client, prefix, changed), name="follow changes")
    unread = False

    def nobody_reads() -> None:
        nonlocal unread
        unread = True
        changed.set()

    try:
        with _on_broken_pipe(nobody_reads):
            while True:
                await _next(changed, following)
                if unread:
                    raise BrokenPipeError(errno.EPIPE, os.strerror(errno.EPIPE))
                changed.clear()
                if sys.stdout.isatty():
                    clear_screen()
                await show()
                sys.stdout.flush()
                await asyncio.sleep(APART_S)
    finally:
        following.cancel()
        await asyncio.wait((following,))


async def _next(changed: asyncio.Event, following: asyncio.Task[None]) -> None:
    """Wait for a change; raise the error that ended the watch."""
    waiting = asyncio.create_task(changed.wait())
    await asyncio.wait((waiting, following), return_when=asyncio.FIRST_COMPLETED)
    waiting.cancel()
    if following.done():
        following.result()


async def _follow(client: KeyStore, prefix: bytes, changed: asyncio.Event) -> None:
    while True:
        with UntilCompacted():
            async with client.watch(prefix, prefix=True) as watch:
                # The watch now covers all later changes; earlier ones may have been missed, so read
                # again.
                changed.set()
                while True:
                    await next_batch(watch)
                    changed.set()


@contextmanager
def _on_broken_pipe(callback: Callable[[], None]) -> Iterator[None]:
    """Call `tell` when standard output is a pipe without a reader.

    Otherwise only the next write would notice, which may never happen.
    """
    try:
        out = sys.stdout.fileno()
        is_pipe = stat.S_ISFIFO(os.fstat(out).st_mode)
    except io.UnsupportedOperation, OSError, ValueError:  # not a file, or closed
        is_pipe = False
    if not is_pipe:
        yield
        return
    loop = asyncio.get_running_loop()

    def hung_up() -> None:
        loop.remove_reader(out)
        callback()

    loop.add_reader(out, hung_up)  # readable only once the reader is gone
    try:
        yield
    finally:
        loop.remove_reader(out)
