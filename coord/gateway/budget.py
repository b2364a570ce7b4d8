"""Limits the work in progress. What exceeds the limit waits, in order, instead of being refused."""

import asyncio
from collections import OrderedDict


class Budget:
    """A semaphore of which each holder takes any amount; the last one may overdraw it."""

    def __init__(self, amount: int) -> None:
        self._left = amount
        self._waiting: OrderedDict[asyncio.Future[None], int] = OrderedDict()

    def try_take(self, amount: int) -> bool:
        """Take an amount if that needs no waiting, and return whether it was taken."""
        if self._left <= 0:  # always so while others wait
            return False
        self._left -= amount
        return True

    async def take(self, amount: int) -> None:
        """Wait for an amount. If the wait is cancelled, nothing is taken."""
        if self.try_take(amount):
            return
        turn = asyncio.get_running_loop().create_future()
        self._waiting[turn] = amount
        try:
            await turn
        except asyncio.CancelledError:
            if turn.cancelled():
                self._waiting.pop(turn, None)
            else:
                self.give_back(amount)
            raise

    def give_back(self, amount: int) -> None:
        """Return an amount that was taken."""
        self._left += amount
        while self._waiting and self._left > 0:
            turn, wanted = self._waiting.popitem(last=False)
            if not turn.cancelled():
                self._left -= wanted
                turn.set_result(None)
