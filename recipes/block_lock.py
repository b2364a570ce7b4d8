"""Implements `client.lock`: a lock that is held inside a `with` block, under its own lease.

Cost: a free lock takes two round trips to enter and one to leave. Its lease is revoked in the
background. Trying a `Lock` that is held takes three round trips.
"""

import asyncio
import logging
import threading
from contextlib import suppress
from contextvars import ContextVar
from functools import partial

from coord.aliases import Duration, milliseconds, to_ms
from coord.client import ops
from coord.client.client import Client
from coord.client.ops import Text
from coord.client.retrying import until_answered
from coord.client.session import Session
from coord.errors import CoordError, MaybeDone, Misuse, Unavailable
from coord.process import forks as process
from coord.process.user import process_name
from coord.protocol.requests import Compare
from coord.recipes.errors import NotHolder, SessionLost, session_lost
from coord.recipes.lock import Lock
from coord.recipes.parts.hold import Hold
from coord.recipes.parts.line import line_of
from coord.recipes.parts.waits import check_wait, within

CONFIRM_S = 1.0  # how long the end of a block waits for the cluster

log = logging.getLogger("coord")

_Owner = tuple[int, threading.Thread, "asyncio.Task[object] | None"]


def _caller() -> _Owner:
    task = asyncio.current_task() if asyncio._get_running_loop() else None
    return process.pid, threading.current_thread(), task


class Block:
    """One hold, and how many nested blocks are inside it; see `coord.client.locks.Held`."""

    def __init__(
        self, lock: tuple[Client, bytes], owner: _Owner, hold: Hold, kept: Session
    ) -> None:
        self.lock = lock
        self.owner = owner
        self.hold = hold
        self.session = kept
        self.depth = 0

    @property
    def token(self) -> int:
        """The fencing token."""
        return self.hold.token

    @property
    def is_lost(self) -> bool:
        """Whether the lease has ended or is in doubt."""
        return not self.depth or self.session.lost.is_set()

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once the lock is no longer held."""
        return self.hold.guard()


# The owner alone is not enough: a thread of a pool may begin a block for one request, as a
# dependency of FastAPI does, and then serve another request in another context.
_entered = ContextVar[tuple[Block, ...]]("entered_locks", default=())
_freeing: set[asyncio.Task[None]] = set()


class _BlockLock:
    """What is the same for tasks and threads. Any number of them may share an object."""

    def __init__(
        self, client: Client, name: Text, timeout: Duration | None, ttl: Duration, value: Text
    ) -> None:
        self._client = client
        self._name = name
        self._value = ops.text_bytes(value)
        line_of(name)  # refuses an invalid name now, not on entry
        self._identity = (client, ops.key_bytes(name))
        self._timeout_ms = to_ms("timeout", timeout)
        check_wait(self._timeout_ms)
        self._ttl_ms = milliseconds("ttl", ttl)
        self._open: list[Block] = []

    def _held_by(self, owner: _Owner) -> Block | None:
        # A thread that holds it outside any task holds it for the event loops that it runs.
        owners = (owner, (*owner[:2], None))
        for block in _entered.get():
            if block.depth and block.lock == self._identity and block.owner in owners:
                if block.is_lost:
                    raise session_lost(block.session)
                return block
        return None

    def _begin(self, block: Block) -> Block:
        if not block.depth:
            _entered.set(
                (*(entered_block for entered_block in _entered.get() if entered_block.depth), block)
            )
        block.depth += 1
        self._open.append(block)
        return block

    def _end(self) -> Block | None:
        """Leave a block. Return it if it has to be released now."""
        owner = _caller()
        blocks = self._open[::-1]
        if not blocks:
            raise Misuse("this lock was not entered; use it in a `with` or `async with` block")
        block = next(
            (entered_block for entered_block in blocks if entered_block.owner == owner), blocks[-1]
        )
        self._open.remove(block)
        block.depth -= 1
        return None if block.depth or block.owner[0] != process.pid else block

    async def _acquire(self, owner: _Owner) -> Block:
        return await within(self._timeout_ms, self._wait_in_line(owner))

    async def _wait_in_line(self, owner: _Owner) -> Block:
        # Named only now, because this object may have been created before a fork.
        lock = Lock(self._client, self._name, self._value or process_name())
        while True:
            session = await self._client.session(ttl=self._ttl_ms / 1000)
            try:
                hold = await lock.acquire(session, timeout=0 if self._timeout_ms == 0 else None)
                return Block(self._identity, owner, hold, session)
            except SessionLost:
                self._free(session)  # and wait again, at the end of the line
            except BaseException:
                self._free(session)
                raise

    async def _release(self, block: Block, *, is_quiet: bool) -> None:
        lost = session_lost(block.session) if block.session.lost.is_set() else None
        try:
            if lost is not None:
                raise lost
            async with asyncio.timeout(CONFIRM_S):
                reply = await self._client.txn([block.guard()], [ops.delete(block.hold.key)])
            if not reply.succeeded:
                raise NotHolder
        except TimeoutError, Unavailable, MaybeDone:
            log.warning("%r will be released when the cluster answers again", block.hold.key)
        except SessionLost, NotHolder:
            if not is_quiet:
                raise
        finally:
            self._free(block.session)

    def _free(self, session: Session) -> None:
        """Stop renewing, so that it ends whatever happens, and revoke it to end it sooner."""
        session.suspend()
        task = asyncio.create_task(self._revoke(session.lease))
        _freeing.add(task)
        task.add_done_callback(_freeing.discard)

    async def _revoke(self, lease: int) -> None:
        with suppress(CoordError):  # it has ended, or ends by itself
            await until_answered(partial(self._client.revoke, lease))


class TaskLock(_BlockLock):
    """The lock of an asyncio client."""

    async def __aenter__(self) -> Block:
        owner = _caller()
        return self._begin(self._held_by(owner) or await self._acquire(owner))

    async def __aexit__(self, kind: object, error: object, trace: object) -> None:
        if (block := self._end()) is not None:
            await self._release(block, is_quiet=error is not None)


class ThreadLock(_BlockLock):
    """The lock of a blocking client."""

    def __enter__(self) -> Block:
        assert self._client._find_portal is not None
        owner = _caller()
        portal = self._client._find_portal()
        if (held := self._held_by(owner)) is not None:
            return self._begin(held)
        taken: list[Block] = []

        async def acquire() -> None:
            taken.append(await self._acquire(owner))

        def give_back() -> None:
            for block in taken:
                self._free(block.session)

        try:
            portal.run(acquire())
        except BaseException:  # Ctrl-C, or the time limit of a job, just as the turn came
            portal.call_soon(give_back)
            raise
        return self._begin(taken[0])

    def __exit__(self, kind: object, error: object, trace: object) -> None:
        assert self._client._find_portal is not None
        if (block := self._end()) is None:
            return
        portal = self._client._find_portal()
        if not portal.alive:
            if error is None:
                raise SessionLost("the client was closed inside the block, which freed the lock")
            return
        try:
            portal.run(self._release(block, is_quiet=error is not None))
        except BaseException:  # it may have been interrupted before it began
            portal.call_soon(self._free, block.session)
            raise
