"""Counter and atomic value: one key that is replaced only if nobody else has changed it.

docs/recipes/counter.md has the guarantees and caveats.

Cost: one initial read, then one round trip per attempt. Both classes cache the last value, so a
single writer needs one attempt. Tasks that share an object take turns.

If several processes add to a counter, each request includes the results for up to 63 values that
the counter is likely to have by then. It therefore rarely needs a second attempt, and requests are
served in order of arrival. This does not work for very different amounts or for
`AtomicValue.update`. There, each conflicting write costs a short pause and another attempt.
"""

import asyncio
import secrets
from collections.abc import Callable
from math import gcd

from attrs import frozen

from coord.client import ops
from coord.client.concurrency.callbacks import check_callback
from coord.client.ops import Text
from coord.errors import Misuse
from coord.process import forks as process
from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply, Txn, TxnReply
from coord.recipes.errors import Contended, NotANumber
from coord.recipes.parts.interfaces import KeyStore, only

TRIES_MAX = 1000
# On each side of the likeliest value, limited by the depth of nested transactions.
FORESEEN_MAX = 31
_TRIES_AT_ONCE = 2  # before the first pause
_STEPS_BACK_MAX = 32  # longest pause, in round trips


@frozen
class Versioned:
    """A value and the revision that wrote it, or None and 0 if the key does not exist."""

    value: bytes | None
    revision: int


class _Turns:
    """Keeps the tasks that share an object from refusing each other."""

    def __init__(self) -> None:
        self._locks: dict[int, asyncio.Lock] = {}

    @property
    def here(self) -> asyncio.Lock:
        """The lock of this process; a fork may inherit one that is held."""
        if process.pid not in self._locks:
            self._locks = {process.pid: asyncio.Lock()}
        return self._locks[process.pid]


class AtomicValue:
    """One key that is replaced only if it has not changed since it was read.

    Raises:
        Misuse: the key is invalid.
    """

    _outlives_fork = True

    def __init__(self, client: KeyStore, key: Text) -> None:
        self._client = client
        self._key = ops.key_bytes(key)
        self._seen: Versioned | None = None
        self._turns = _Turns()

    async def get(self) -> Versioned:
        """Return the current value. One linearizable read."""
        self._seen = _versioned(only(await self._client.get(self._key)))
        return self._seen

    async def replace(self, seen: Versioned, value: Text) -> Versioned | None:
        """Write `value` if the key has not been written, deleted or created since `seen`.

        Returns:
            The new state, for the next replacement. None if the key has changed; nothing was
            written.

        Raises:
            MaybeDone: it may have been replaced.
        """
        encoded = ops.text_bytes(value)
        reply = await self._client.txn(
            compare=[ops.modified(self._key, "==", seen.revision)],
            success=[ops.put(self._key, encoded)],
            failure=[ops.get(self._key)],
        )
        if reply.succeeded:
            self._seen = Versioned(encoded, reply.revision)
            return self._seen
        range_reply = reply.replies[0]
        assert isinstance(range_reply, RangeReply)
        self._seen = _versioned(only(range_reply))
        return None

    async def update(self, change: Callable[[bytes | None], Text]) -> Versioned:
        """Replace the value with the result of `change`, retrying after a conflicting write.

        Args:
            change: returns the new value, given the current one or None. Called once for each
                attempt.

        Raises:
            Contended: 1,000 attempts all conflicted with other writers; nothing was written.
            MaybeDone: the last attempt may have succeeded.
        """
        check_callback("change", change)
        loop = asyncio.get_running_loop()
        trip_s = 0.0
        async with self._turns.here:
            for tries in range(TRIES_MAX):
                await _step_back(tries, trip_s)
                seen = self._seen or await self.get()
                began_s = loop.time()
                try:
                    new = await self.replace(seen, change(seen.value))
                except BaseException:
                    self._seen = None  # the current value is unknown
                    raise
                if new is not None:
                    return new
                trip_s = loop.time() - began_s
        raise Contended


class Counter:
    """A whole number of any size, stored in decimal digits. 0 if the key does not exist."""

    _outlives_fork = True

    def __init__(self, client: KeyStore, key: Text) -> None:
        self._client = client
        self._key = ops.key_bytes(key)
        self._seen: Versioned | None = None
        self._moved = 0  # how far others moved it between two of our additions, in steps
        self._step = 1
        self._turns = _Turns()

    async def get(self) -> int:
        """Return the current number.

        Raises:
            NotANumber: the value is not a whole number.
        """
        return _number((await self._read()).value)

    async def add(self, by: int = 1) -> int:
        """Add `by`, which may be negative.

        Returns:
            The new value. No two successful calls are based on the same read of the counter.

        Raises:
            Contended: 1,000 attempts all conflicted with other writers; nothing was added.
            MaybeDone: it may have been added.
            NotANumber: the value is not a whole number; nothing was written.
            Misuse: `by` is not a whole number.
        """
        if type(by) is not int:
            raise Misuse(f"{by!r} is not a whole number")
        loop = asyncio.get_running_loop()
        trip_s = 0.0
        async with self._turns.here:
            for tries in range(TRIES_MAX):
                await _step_back(tries, trip_s)
                seen = self._seen or await self._read()
                began_s = loop.time()
                if await self._try(seen, by):
                    assert self._seen is not None
                    return _number(self._seen.value)
                trip_s = loop.time() - began_s
        raise Contended

    async def _read(self) -> Versioned:
        self._seen = _versioned(only(await self._client.get(self._key)))
        return self._seen

    async def _try(self, seen: Versioned, by: int) -> bool:
        """Add to the last value seen or to a predicted one. Store the current value in `_seen`."""
        self._seen = None  # unknown if this fails
        number = _number(seen.value)
        total = str(number + by).encode()
        foreseen = sorted(str(candidate).encode() for candidate in self._foreseen(number))
        reply = await self._client.txn(
            compare=[ops.modified(self._key, "==", seen.revision)],
            success=[ops.put(self._key, total)],
            failure=[self._add_to(foreseen, by) if foreseen else ops.get(self._key)],
        )
        if reply.succeeded:
            self._seen = Versioned(total, reply.revision)
            self._moved = int(self._moved / 2)
            return True
        last = reply
        while isinstance(last.replies[-1], TxnReply):
            last = last.replies[-1]
        range_reply = last.replies[-1]
        assert isinstance(range_reply, RangeReply)
        now = _versioned(only(range_reply))
        self._record_change(_number(now.value) - number - by * last.succeeded)
        self._seen = now
        return last.succeeded

    def _add_to(self, numbers: list[bytes], by: int) -> Txn:
        """Return a transaction that adds to the one of `numbers` it finds, by binary search."""
        if len(numbers) == 1:
            total = str(int(numbers[0]) + by)
            now = ops.get(self._key)
            return ops.txn(
                [ops.value(self._key, "==", numbers[0])], [ops.put(self._key, total), now], [now]
            )
        half = len(numbers) // 2
        lower = self._add_to(numbers[:half], by)
        upper = self._add_to(numbers[half:], by)
        return ops.txn([ops.value(self._key, "<", numbers[half])], [lower], [upper])

    def _foreseen(self, number: int) -> range:
        """Predict the values that others may have written since `number`, from the last time."""
        if not self._moved:
            return range(0)
        to_each_side = min(abs(self._moved) + 1, FORESEEN_MAX)
        likeliest = number + self._moved * self._step
        reach = to_each_side * self._step
        return range(likeliest - reach, likeliest + reach + 1, self._step)

    def _record_change(self, by: int) -> None:
        if not self._moved:
            self._step = abs(by) or 1
        else:
            step = gcd(self._step, by)
            self._moved = self._moved * self._step // step
            self._step = step
        self._moved = by // self._step or int(self._moved / 2)


async def _step_back(tries: int, trip_s: float) -> None:
    """Pause after repeated failures, longer after each, so that others can finish their writes."""
    if tries >= _TRIES_AT_ONCE:
        share = int(secrets.token_hex(2), 16) / 0xFFFF
        await asyncio.sleep(share * min(tries, _STEPS_BACK_MAX) * trip_s)


def _versioned(kv: KeyValue | None) -> Versioned:
    return Versioned(None, 0) if kv is None else Versioned(kv.value, kv.mod_revision)


def _number(value: bytes | None) -> int:
    try:
        return 0 if value is None else int(value)
    except ValueError:
        raise NotANumber(f"{value[:40]!r} is not a whole number" if value else "") from None
