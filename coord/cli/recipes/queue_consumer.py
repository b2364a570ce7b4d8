"""Processes the items of `coord items take`: prints each, or runs a command with it on stdin.

An item that was neither completed nor recorded as failed is returned to the queue, with a message,
before the command exits. If that fails too, the end of the session returns it.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress

import click
from attrs import define, field, frozen

from coord.cli.recipes.command_runner import Stage, lost
from coord.cli.recipes.reaper import NOT_EXECUTABLE, NOT_FOUND
from coord.errors import CoordError
from coord.process.exit_codes import ExitCode
from coord.recipes.consumer import Consumer
from coord.recipes.errors import SessionLost, StaleClaim
from coord.recipes.id_queue import AnyQueue
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.parts.waits import until_gone, while_kept
from coord.recipes.queue import Claimed

HAND_BACK_S = 1.0

Reporter = Callable[[Claimed, str], None]
"""Prints an item and its outcome."""


@frozen
class Wanted:
    """How many items to take (0: until a signal), and how long to wait for each.

    With `wait_ms` 0 it does not wait; with None it waits forever.
    """

    count: int
    wait_ms: int | None
    command: Sequence[str]


@define
class ItemConsumer:
    """One run of `coord items take`."""

    queue: AnyQueue
    session: KeptLease
    consumer: Consumer
    stage: Stage
    tell: Reporter
    _taken: int = field(default=0, init=False)
    _code: int = field(default=0, init=False)

    async def run(self, wanted: Wanted) -> int:
        """Take one item after the other.

        Returns:
            0 if all were completed, else the exit code of the last failure; 4 if there was no item.
        """
        try:
            while not wanted.count or self._taken < wanted.count:
                item = await self._next(wanted.wait_ms)
                if item is None:
                    break
                self._taken += 1
                if not await self._treat(item, wanted.command):
                    break
                if self.stage.stopped_by is not None:
                    break
        except SessionLost:
            return lost("session")
        finally:
            await self._hand_back()
        return self._ended(wanted)

    def _ended(self, wanted: Wanted) -> int:
        if self._code:
            return self._code
        if self.stage.stopped_by is not None and self._taken != wanted.count:
            return 128 + self.stage.stopped_by
        if not self._taken:
            click.echo("coord: nothing to take", err=True)
            return ExitCode.UNAVAILABLE
        return ExitCode.OK

    async def _next(self, wait_ms: int | None) -> Claimed | None:
        if wait_ms == 0:
            claimed_items = await self.consumer.try_take()
        else:
            try:
                async with asyncio.timeout(None if wait_ms is None else wait_ms / 1000):
                    claimed_items = await self.consumer.take()
            except TimeoutError:
                return None
        if not claimed_items:
            return None
        (item,) = claimed_items
        ((name, body),) = await self.queue.read_items([(item.id, item.body)])
        return Claimed(item.id, item.key, body, item.token, item.attempt, name)

    async def _treat(self, item: Claimed, command: Sequence[str]) -> bool:
        """Process an item; return whether to continue with the next one."""
        if not command:
            self.tell(item, "taken")
            return await self._complete(item)
        variables = {
            "COORD_ITEM_ID": item.id,
            "COORD_ITEM_ATTEMPT": str(item.attempt),
            "COORD_ITEM_TOKEN": str(item.token),
        }
        code = await self.stage.command(
            command, variables, lambda: self._ended_claim(item), item.body
        )
        if code is None:
            self.tell(item, "lost")
            self._code = lost("item")
            return not self.session.lost.is_set()
        if code == 0:
            if completed := await self._complete(item):
                self.tell(item, "completed")
            return completed
        self._code = code
        if code in (NOT_EXECUTABLE, NOT_FOUND) or self.stage.stopped_by is not None:
            return False  # not the item's fault: it is returned to the queue on exit
        await self._fail(item, code)
        return True

    async def _complete(self, item: Claimed) -> bool:
        try:
            await self.consumer.complete(item)
        except StaleClaim:
            self._code = lost("item")
            return False
        return True

    async def _fail(self, item: Claimed, code: int) -> None:
        try:
            again = await self.consumer.fail(item, f"exit code {code}")
        except StaleClaim:
            self._code = lost("item")
            return
        self.tell(item, "returned" if again else "buried")
        after = "returned" if again else "buried"
        click.echo(f"coord: {item.id}: exit code {code}, {after} after attempt {item.attempt}",
                   err=True)  # fmt: skip

    async def _ended_claim(self, item: Claimed) -> None:
        with suppress(SessionLost):
            await while_kept(
                self.session, until_gone(self.queue.client, item.key, item.token, item.token)
            )

    async def _hand_back(self) -> None:
        for item in self.consumer.holding:
            with suppress(CoordError, TimeoutError):
                async with asyncio.timeout(HAND_BACK_S):
                    if await self.consumer.give_back(item):
                        click.echo(f"coord: {item.id} was returned to the queue", err=True)
                        with suppress(OSError):  # the reader of our output may be gone
                            self.tell(item, "returned")
