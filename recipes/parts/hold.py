"""Hold: something held under a session, such as a lock, and its release.

Shared by lock, read-write lock, semaphore and election. Tasks of one session can share a place in
line: they are counted, and the key of the place is deleted when the last of them releases it.
Threads have places of their own.

A cancelled wait leaves no key behind, even if the cluster cannot be reached at that moment.
"""

import asyncio
import hashlib
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import suppress
from types import TracebackType
from typing import Any, Self

import attrs

from coord.client import ops
from coord.client.concurrency.shield import outlasting
from coord.client.retrying import OUTAGE, until_answered
from coord.errors import CoordError, MaybeDone, NotDone, Refused, Unavailable
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.errors import NotHolder, SessionLost, StillHeld, session_lost
from coord.recipes.parts.interfaces import KeptLease, KeyStore
from coord.recipes.parts.line import ID_DIGITS, Entered, Place, enter, lease_name
from coord.recipes.parts.threads import calling_thread
from coord.recipes.parts.waits import until_gone, while_kept

LEAVE_TIMEOUT_S = 0.5  # longest time a cancelled call waits for the deletion of its key

log = logging.getLogger("coord")

TurnCome = Callable[[Entered], Awaitable[bool]]
"""Waits for the turn of a place. Returns False if it does not want to wait."""


class Hold:
    """An acquired lock, permit or leadership.

    It lasts until it is released, its key is deleted, or its session ends.

    `async with hold:` releases it at the end of the block or, during an outage, as soon as the
    cluster is available again. If the hold was lost earlier, leaving the block raises an error,
    unless the block has already raised another one.
    """

    def __init__(self, holds: Holds, session: KeptLease, place: Place) -> None:
        self._holds = holds
        self._session = session
        self._place = place
        self._released = False

    @property
    def key(self) -> bytes:
        """The key that represents this holder in the wait queue."""
        return self._place.key

    @property
    def token(self) -> int:
        """The fencing token, which is larger than that of every earlier entry in the wait queue."""
        return self._place.token

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once this hold has ended."""
        return self._place.guard()

    async def release(self) -> None:
        """Release the hold. If tasks share it, it stays held until the last one releases it.

        If the call is cancelled, it is released in the background, as by `abandon`.

        Raises:
            NotHolder: it was already released or taken away; nothing was changed.
            SessionLost: it ended with the session, possibly long ago.
            Unavailable: the cluster cannot be reached; it is still held.
        """
        if self._released:
            raise NotHolder
        try:
            await self._holds.release(self._session, self._place)
        except NotHolder, SessionLost, asyncio.CancelledError:
            self._released = True
            raise
        self._released = True

    async def abandon(self) -> None:
        """Release it without reporting the outcome, and retry in the background if necessary."""
        if not self._released:
            self._released = True
            await self._holds.abandon(self._session, self.key)

    async def ended(self) -> None:
        """Wait until the hold has ended, for any reason."""
        gone = until_gone(self._holds.client, self.key, self.token, self.token)
        with suppress(SessionLost):
            await while_kept(self._session, gone)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            if not self._released:
                await self._end()
        except NotDone:
            if error is None:
                raise

    async def _end(self) -> None:
        """Release it now or, if the cluster does not confirm that, in the background."""
        try:
            await self.release()
        except (Unavailable, Refused) as error:
            if isinstance(error, NotHolder):
                raise
            await self.abandon()
            if self._session.lost.is_set():
                raise session_lost(self._session) from error
            log.warning("%r will be released when the cluster answers again: %s", self.key, error)


def task_lock(hold: Hold) -> asyncio.Lock:
    """Return a lock with which the tasks that share an unreleased hold can exclude each other."""
    return hold._holds._shares(hold._session)[hold.key].work


@attrs.define(eq=False)
class _Share:
    """The tasks of one session that hold one place or wait for its turn."""

    users: int = 0
    thread: object = None  # for which they act, if they are calls of a blocking recipe
    token: int = 0  # of the latest place with this key
    kept: int = 0  # token of a place that only its owner deletes, see `keep`
    turn: asyncio.Lock = attrs.field(factory=asyncio.Lock)  # one task enters or leaves at a time
    work: asyncio.Lock = attrs.field(factory=asyncio.Lock)  # see `task_lock`
    leaving: set[asyncio.Task[None]] = attrs.field(factory=set)


class Holds:
    """The places that sessions have in the lines of one recipe object.

    A line is a wait queue, and a place is one key in it. A place's turn comes when it may hold the
    lock, permit or leadership.

    If the session has `shares`, tasks are counted there, for each key, so that all recipe objects
    share the counts. Otherwise, each object has its own.
    """

    def __init__(self, client: KeyStore, *, threads_share: bool = False) -> None:
        self.client = client
        self._threads_share = threads_share
        self._alone: dict[bytes, _Share] = {}

    @property
    def thread(self) -> object:
        """The calling thread if it needs a place of its own, else None."""
        return None if self._threads_share else calling_thread.get()

    def place_name(self, session: KeptLease, *folders: bytes) -> bytes:
        """Return the suffix of the caller's keys in `folders`. Call `take` before the next await.

        The suffix is the lease's name. If another thread uses that, this thread gets its own
        suffix, so that the threads also wait for each other.
        """
        usual = lease_name(session.lease)
        thread = self.thread
        shares = self._shares(session)
        if thread is None:
            return usual

        def users(name: bytes) -> set[object]:
            named_shares = (shares.get(folder + name) for folder in folders)
            return {share.thread for share in named_shares if share is not None and share.users}

        own = hashlib.sha256(b"%s %d" % (usual, id(thread))).hexdigest()[:ID_DIGITS].encode()
        return own if users(own) or users(usual) - {thread} else usual

    async def take(
        self,
        session: KeptLease,
        key: bytes,
        value: bytes,
        reads: Iterable[TxnOp],
        turn_come: TurnCome,
        *,
        stays: bool = False,
    ) -> Hold | None:
        """Take the place `key` and wait for its turn. If this fails, no place is left behind.

        A cancelled call deletes its place too. If the cluster does not confirm this within
        `LEAVE_TIMEOUT_S`, a background task repeats it until it succeeds or the session ends.

        If the call is cancelled while others are ahead, its `CancelledError` has a `StillHeld` as
        its cause, provided that the cluster has confirmed the deletion in time. `within` uses this
        to distinguish a held lock from a cluster that does not answer.

        Args:
            session: the place is attached to its lease.
            key: the key of the place. All tasks of the session that take the same key share it.
            value: the value of the key.
            reads: what to read in the transaction that creates the place.
            turn_come: waits for the turn.
            stays: keep the place after an error other than a cancellation, so that it can be taken
                again.

        Returns:
            The hold, or None if `turn_come` did not want to wait.
        """
        share = self._shares(session).setdefault(key, _Share())
        # Before the first await, so that a task that leaves meanwhile does not delete the place.
        share.users += 1
        if share.users == 1:
            share.thread = calling_thread.get()
        # Not cancelled with this task: a place can only be deleted reliably once it is known
        # whether it was created.
        entering = asyncio.ensure_future(self._enter(session, share, key, value, tuple(reads)))
        try:
            entered = await outlasting(entering)
            if await turn_come(entered):
                # The turn may have come long ago, if this process was paused since.
                if session.lost.is_set():
                    raise session_lost(session)
                return Hold(self, session, entered.place)
        except asyncio.CancelledError as error:
            was_in_line = entering.done()  # asked first, because `_give_up` waits for `entering`
            if await self._give_up(session, share, key, entering) and was_in_line:
                raise error from StillHeld()
            raise
        except BaseException:
            if stays:
                self.forget(session, key)
            else:
                await self._give_up(session, share, key, entering)
            raise
        await self._give_up(session, share, key, entering)
        return None

    async def abandon(self, session: KeptLease, key: bytes) -> None:
        """Release one task's share of a place, and retry if necessary; see `Hold.abandon`."""
        if (share := self._shares(session).get(key)) is not None:
            await self._give_up(session, share, key, None)

    def keep(self, session: KeptLease, hold: Hold) -> None:
        """Make the caller responsible for deleting a place; cancelled waits no longer delete it."""
        share = self._shares(session)[hold.key]
        share.users -= 1
        share.kept = hold.token

    def forget(self, session: KeptLease, key: bytes) -> None:
        """Decrement the number of tasks that use a place, without deleting its key."""
        if (share := self._shares(session).get(key)) is not None:
            share.users -= 1
            self._forget(session, key, share)

    def has(self, session: KeptLease, key: bytes) -> bool:
        """Tell whether a task of `session` holds the place `key` or waits for its turn."""
        share = self._shares(session).get(key)
        return share is not None and share.users > 0

    async def settled(self, session: KeptLease, key: bytes) -> None:
        """Return when no background task is still about to delete the place `key`."""
        share = self._shares(session).get(key)
        while share is not None and share.leaving:
            await asyncio.wait(share.leaving)

    async def release(self, session: KeptLease, place: Place) -> None:
        """Release one task's share of a place; see `Hold.release`."""
        share = self._shares(session).get(place.key)
        if share is None:
            raise NotHolder
        releasing = asyncio.ensure_future(self._release(session, share, place))
        try:
            await outlasting(releasing)
        except asyncio.CancelledError:
            releasing_on = self._released(session, share, place.key, releasing)
            self._see_to(session, share, place.key, releasing_on)
            raise

    async def _release(self, session: KeptLease, share: _Share, place: Place) -> None:
        async with share.turn:
            if share.users > 1:
                share.users -= 1
                return
            # If the place was lost and created again, the new one has to be deleted.
            known = await self._delete(session, Place(place.key, share.token))
            share.users -= 1
            self._forget(session, place.key, share)
        if not known or share.token != place.token:
            raise session_lost(session) if session.lost.is_set() else NotHolder

    async def _released(
        self, session: KeptLease, share: _Share, key: bytes, releasing: asyncio.Future[None]
    ) -> None:
        """Complete the release of a task that was cancelled."""
        await asyncio.wait((releasing,))
        if not releasing.cancelled() and isinstance(releasing.exception(), Unavailable):
            share.users -= 1
            await self._leave(session, share, key, None)

    async def _delete(self, session: KeptLease, place: Place) -> bool:
        """Delete a place, and return whether it existed or may have existed."""
        in_doubt = False
        while True:
            try:
                reply = await self.client.txn([place.guard()], [ops.delete(place.key)])
            except MaybeDone:
                if session.lost.is_set():
                    return False
                in_doubt = True
                continue
            # After a lost answer, the place may be gone because the first attempt deleted it.
            return reply.succeeded or in_doubt

    async def _enter(
        self,
        session: KeptLease,
        share: _Share,
        key: bytes,
        value: bytes,
        reads: tuple[TxnOp, ...],
    ) -> Entered:
        async with share.turn:
            entered = await enter(self.client, session, key, value, reads)
            share.token = entered.place.token
            return entered

    async def _give_up(
        self,
        session: KeptLease,
        share: _Share,
        key: bytes,
        entering: asyncio.Future[Entered] | None,
    ) -> bool:
        """Release one share, and return whether this was confirmed within `LEAVE_TIMEOUT_S`."""
        share.users -= 1
        work = self._leave(session, share, key, entering)
        leaving = self._see_to(session, share, key, work)
        done, _ = await asyncio.wait((leaving,), timeout=LEAVE_TIMEOUT_S)
        return bool(done)

    def _see_to(
        self, session: KeptLease, share: _Share, key: bytes, work: Coroutine[Any, Any, None]
    ) -> asyncio.Task[None]:
        """Run `work` in the background, so that it also completes if the caller is cancelled."""

        def left(task: asyncio.Task[None]) -> None:
            share.leaving.discard(task)
            self._forget(session, key, share)

        leaving = asyncio.create_task(work)
        share.leaving.add(leaving)
        leaving.add_done_callback(left)
        return leaving

    async def _leave(
        self,
        session: KeptLease,
        share: _Share,
        key: bytes,
        entering: asyncio.Future[Entered] | None,
    ) -> None:
        """Delete the key of a place, unless a task of the session still uses it."""
        if entering is not None:
            await asyncio.wait((entering,))
            if not entering.cancelled():
                entering.exception()  # already raised in the task that waited for it
        async with share.turn:
            # Keeps a place of another session with this key, and one that `keep` left to its owner.
            ours = [ops.leased(key, "==", session.lease), ops.created(key, "!=", share.kept)]

            async def delete() -> None:
                # Checked before each attempt: another task of the session may want the place now.
                if not share.users and not session.lost.is_set():
                    await self.client.txn(compare=ours, success=[ops.delete(key)])

            # A place that exists would block all others, so a refusal is retried too.
            retried_errors = (NotDone, MaybeDone) if share.token else OUTAGE
            with suppress(CoordError):  # the client is closed; the key is deleted with the lease
                await until_answered(delete, on=retried_errors)

    def _shares(self, session: KeptLease) -> dict[bytes, _Share]:
        shares: dict[bytes, _Share] = getattr(session, "shares", self._alone)
        return shares

    def _forget(self, session: KeptLease, key: bytes, share: _Share) -> None:
        """Forget a share that no task uses and no background task still needs."""
        shares = self._shares(session)
        if not (share.users or share.leaving or share.kept) and shares.get(key) is share:
            del shares[key]
