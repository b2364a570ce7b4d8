"""Partitioner: divides a changing set of items over changing members, and moves as few as possible.

docs/recipes/partitioner.md has the guarantees and caveats.

Cost: a transaction to take an item, one to give it up, and one for each failed attempt. Each member
follows all keys with one watch, and computes the division itself after items or members have
changed. There is no leader.

An item goes to the member that has the highest hash for it and still has capacity; see `divide`. A
member takes or releases up to 64 items at the same time. It never waits for the work on one item:
it cancels the work, and releases the claim when `HeldItem` reports the end.
"""

import asyncio
import logging
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec

from coord.aliases import Duration, to_ms
from coord.client import ops
from coord.client.concurrency.callbacks import check_callback, is_async
from coord.client.concurrency.shield import outlasting
from coord.client.concurrency.tasks import first_of
from coord.client.ops import Text
from coord.client.retrying import keep_running
from coord.client.session import Session
from coord.errors import CoordError, ErrorCode, Refused, error_from
from coord.protocol.model import Cause, Event, KeyValue
from coord.protocol.requests import PutReply, RangeReply
from coord.recipes.division import Division
from coord.recipes.errors import SessionLost, session_ends
from coord.recipes.mirror import Mirror
from coord.recipes.partitions.held_item import STUCK_S, HeldItem, Work
from coord.recipes.partitions.held_item import Share as Share
from coord.recipes.partitions.keys import CLAIMS, ERRORS, ITEMS, MEMBERS, item_key, item_text
from coord.recipes.partitions.view import PartitionView
from coord.recipes.parts.background_loop import BackgroundLoop
from coord.recipes.parts.closing import before_close
from coord.recipes.parts.declarations import Declaration, RecipeKind
from coord.recipes.parts.interfaces import KeptLease, SessionStore
from coord.recipes.parts.line import lease_name
from coord.recipes.parts.threads import calling_thread, cleans_up, in_thread
from coord.recipes.parts.waits import while_kept

AT_ONCE = 64  # claims requested or given up concurrently
SICK_S = 30.0  # a member leaves if all its items fail for this long, while others work
# A division goes through all items. Without a pause in proportion to their number, and to the time
# that it took on this machine, adding items one by one would take quadratic time.
DIVISION_PAUSE_S_PER_ITEM = 50e-6
DIVISION_PAUSE_FACTOR = 20
DIVISION_PAUSE_S_MAX = 5.0
UNPAUSED_ITEMS_MAX = 200

log = logging.getLogger("coord")


class _WorkFailed(Exception):
    """Carries an error of the work past the handlers for errors of the cluster."""

    def __init__(self, error: BaseException) -> None:
        super().__init__(str(error))
        self.error = error


class Partitioner:
    """Divides a set of items among live members, and runs this member's share.

    Its keys begin with `prefix`, which should end with a slash.
    """

    def __init__(
        self, client: SessionStore, prefix: Text, name: str, *, ttl: Duration | None = None
    ) -> None:
        ttl_ms = to_ms("ttl", ttl, 10_000)
        self._client = client
        self._ttl_ms = ttl_ms
        self._prefix = ops.key_bytes(prefix)
        self._name = name
        self._held: dict[str, HeldItem] = {}
        # Claims whose deletion was sent but not answered. It may still take effect at any time.
        self._leaving: set[int] = set()
        # Tokens of own claims that the mirror has not seen yet.
        self._unseen: deque[tuple[int, str]] = deque()
        # Held items that have failed, recovered or ended since the member last looked.
        self._changed: set[str] = set()
        self._failing: set[str] = set()
        self._last_error: BaseException | None = None
        self._sick_since_s: float | None = None
        self._division = Division()
        self._division_due_s = 0.0
        self._background_loop = BackgroundLoop(f"Partitioner of {item_text(self._prefix)!r}")
        self._declaration = Declaration(
            client, RecipeKind.PARTITIONER, self._prefix, members=self._prefix + MEMBERS + b"/"
        )
        self._has_changed = asyncio.Event()
        self._must_stop = asyncio.Event()
        self._was_interrupted_by_close = False
        self._has_left = asyncio.Event()
        self._has_left.set()

    @property
    def held(self) -> Mapping[str, Share]:
        """The items that this member holds, by name."""
        return {item: held.share for item, held in sorted(self._held.items()) if not held.has_ended}

    async def add(self, item: str, value: Text = b"") -> None:
        """Add an item, or change its value.

        A new value restarts the work on the item, unless that work itself has written it.

        Raises:
            Misuse: the item has no name, or one too long for a key.
        """
        # Checks the longer of the two keys: a member needs it to take the item.
        item_key(self._prefix, CLAIMS, item)
        await self._client.put(item_key(self._prefix, ITEMS, item), value)

    async def remove(self, item: str) -> None:
        """Remove an item. Its work is stopped."""
        await self._client.txn(success=[ops.delete(item_key(self._prefix, ITEMS, item))])

    def stop(self) -> None:
        """Make `run` return, after it has stopped the work and given up all items.

        This does not wait. If `run` has not started yet, it will return immediately.
        """
        self._must_stop.set()

    async def _until_left(self) -> None:
        await self._has_left.wait()

    @cleans_up(_until_left)
    async def run(self, work: Callable[[Share], object]) -> None:
        """Run as a member until stopped or cancelled. Retries during outages and permission errors.

        Args:
            work: called for each item held. A coroutine function runs as a task, which is
                cancelled when the item moves. With `blocking.Partitioner`, a plain function runs
                on its own thread, and must return once `share.cancelled` is set. Another member
                starts only after that. If `work` returns, the item remains held. If it raises, it
                is called again for that item, after 1 to 60 seconds.

        Raises:
            Exception: the last error of `work`, if it has failed for 30 seconds on all of this
                member's items (at least two) while it worked on another member. All items are
                first stopped and given up.
            Unavailable: the client was closed. Closing it first stops the work, and waits for that.
        """
        check_callback("work", work, may_be_async=True)
        is_blocking = calling_thread.get() is not None and not is_async(work)
        call: Any = partial(_call_in_thread, work) if is_blocking else work
        self._has_changed = asyncio.Event()
        self._has_left.clear()
        try:
            async with self._declaration:
                await first_of(self._must_stop.wait(), self._until_stopped(call))
            if self._was_interrupted_by_close:
                raise error_from(ErrorCode.STOPPING, "the client was closed")
        except _WorkFailed as failed:
            raise failed.error from None
        finally:
            self._must_stop = asyncio.Event()
            self._has_left.set()

    async def _until_stopped(self, work: Work) -> None:
        try:
            await self._background_loop.repeat(partial(self._as_member, work))
        finally:
            await self._leave(None)

    async def _as_member(self, work: Work) -> None:
        """Take part under one session."""
        async with self._client.session(ttl=self._ttl_ms / 1000) as session:
            self._leaving.clear()
            self._sick_since_s = None
            # Held items remain held during an outage, until the session ends.
            joining = partial(self._take_part, session, work)
            with before_close(session, partial(self._leave_before_close, session)):
                try:
                    await while_kept(session, keep_running(joining, self._background_loop.fails))
                except SessionLost:
                    # The claims are lost, so work that does not stop need not delay a new session.
                    await self._stop_all()
                except BaseException:
                    await self._leave(session)
                    raise

    async def _leave_before_close(self, session: KeptLease) -> None:
        """End `run` before the client releases the claims, or else leave them to expire."""
        assert isinstance(session, Session)
        # Work that closes the client would wait for itself.
        if not any(held.is_caller for held in self._held.values()):
            # At the program's exit, stuck threads end anyway, and an error would only be printed.
            is_exiting = not threading.main_thread().is_alive()
            self._was_interrupted_by_close = not (is_exiting or self._must_stop.is_set())
            self.stop()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._until_left(), STUCK_S if is_exiting else None)
        session.suspend()

    async def _take_part(self, session: KeptLease, work: Work) -> None:
        """Join, and return if somebody else deletes this member's key."""
        me = self._member_key(session)
        with session_ends(session):
            await self._client.put(me, self._name, lease=session.lease)
        self._declaration.note_joined()
        async with Mirror(self._client, self._prefix) as mirror:
            view = PartitionView(self._prefix, session.lease, self._division, mirror.keys.values())
            revision = mirror.revision
            view.divide()
            self._changed.update(self._held)
            change = asyncio.ensure_future(mirror.change())
            try:
                while True:
                    await self._settle(
                        view, self._concerned(view, revision), revision, session, work
                    )
                    self._background_loop.works()
                    self._check_health(view)
                    await self._next_change(change, view)
                    if change.done():
                        if any(_is_deletion(event, me) for event in change.result()):
                            return
                        view.take(change.result())
                        revision = mirror.revision
                        change = asyncio.ensure_future(mirror.change())
            finally:
                change.cancel()
                await asyncio.gather(change, return_exceptions=True)

    def _member_key(self, session: KeptLease) -> bytes:
        return self._prefix + MEMBERS + b"/" + lease_name(session.lease)

    async def _next_change(self, change: asyncio.Future[Any], view: PartitionView) -> None:
        """Wait for a change of the keys or of a held item, or until a division is due."""
        now_s = asyncio.get_running_loop().time()
        timeout_s = None if view.is_divided else max(0.0, self._division_due_s - now_s)
        own = asyncio.ensure_future(self._has_changed.wait())
        try:
            await asyncio.wait(
                (change, own), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED
            )
        finally:
            own.cancel()

    def _concerned(self, view: PartitionView, revision: int) -> list[str]:
        """Divide if that is due, and return the items that may need an action."""
        loop = asyncio.get_running_loop()
        if not view.is_divided and (began_s := loop.time()) >= self._division_due_s:
            view.divide()
            if len(view.items) > UNPAUSED_ITEMS_MAX:
                pause_s = max(
                    len(view.items) * DIVISION_PAUSE_S_PER_ITEM,
                    (loop.time() - began_s) * DIVISION_PAUSE_FACTOR,
                )
                self._division_due_s = loop.time() + min(pause_s, DIVISION_PAUSE_S_MAX)
        concerned = view.concerned() | self._changed
        self._changed = set()
        self._has_changed.clear()
        while self._unseen and self._unseen[0][0] <= revision:
            concerned.add(self._unseen.popleft()[1])
        return sorted(concerned)

    def _on_change(self, held: HeldItem) -> None:
        item = held.share.item
        if held.error is None:
            self._failing.discard(item)
        else:
            self._failing.add(item)
            self._last_error = held.error
        self._changed.add(item)
        self._has_changed.set()

    async def _settle(
        self,
        view: PartitionView,
        items: Sequence[str],
        revision: int,
        session: KeptLease,
        work: Work,
    ) -> None:
        """Stop and start work on these items, according to the keys at `revision`."""
        ending: list[tuple[bytes, int]] = []
        free: list[KeyValue] = []
        for item in items:
            held = self._held.get(item)
            claim = view.claims.get(item)
            is_ours = claim is not None and claim.lease == session.lease
            if held is not None:
                is_lost = _is_taken_away(held.share, claim, revision)
                if is_lost or not view.wants(item):
                    held.stop()
                else:
                    held.follow(view.items[item])
                if not held.has_ended:
                    continue
                del self._held[item]
                if not is_lost:
                    # The deletion concerns the item again, in case it is wanted by then.
                    ending.append((held.share.key, held.share.token))
                    self._leaving.add(held.share.token)
                    continue
            if view.wants(item) and (claim is None or is_ours):
                free.append(view.items[item])
            elif claim is not None and is_ours:
                ending.append((claim.key, claim.create_revision))
        await _each(lambda claim: self._release(*claim), ending)
        await _each(lambda kv: self._claim(session, kv, work), free)
        reports = [item for item in items if self._needs_report(item, view, session)]
        await _each(partial(self._report, session), reports)

    def _check_health(self, view: PartitionView) -> None:
        """Raise _WorkFailed if the work fails only on this member, which suggests a sick machine.

        If it fails everywhere, leaving would help no item, and every member would leave in turn.
        """
        error, self._last_error = self._last_error, None
        works_elsewhere = len(view.claims) > max(len(view.errors), len(self._held))
        if not (works_elsewhere and len(self._failing) == len(self._held) > 1):
            self._sick_since_s = None
            return
        now_s = asyncio.get_running_loop().time()
        if self._sick_since_s is None:
            self._sick_since_s = now_s
        if error is not None and now_s - self._sick_since_s >= SICK_S:
            error.add_note(
                f"The work has failed on all {len(self._held)} items of the member "
                f"{self._name!r}, but not on other members, so this member has left."
            )
            raise _WorkFailed(error)

    async def _claim(self, session: KeptLease, kv: KeyValue, work: Work) -> None:
        item = item_text(kv.key.removeprefix(self._prefix + ITEMS + b"/"))
        key = item_key(self._prefix, CLAIMS, item)
        with session_ends(session):
            reply = await self._client.txn(
                compare=[ops.missing(key), ops.exists(kv.key)],
                success=[ops.put(key, self._name, lease=session.lease)],
                failure=[ops.get(key)],
            )
        answer = reply.replies[0]
        if isinstance(answer, PutReply):
            token = answer.revision
        else:
            assert isinstance(answer, RangeReply)
            if not answer.kvs or answer.kvs[0].lease != session.lease:
                return  # another member still holds it; when it ends, that change wakes this one
            # An earlier attempt succeeded, with only its answer lost.
            token = answer.kvs[0].create_revision
            if token in self._leaving:
                await self._release(key, token)
                return  # its deletion is a change that wakes this member, which then claims again
        share = Share(item, kv.value, key, token)
        self._held[item] = HeldItem(share, kv, self._name, work, self._on_change)
        self._unseen.append((token, item))

    async def _release(self, key: bytes, token: int) -> None:
        self._leaving.add(token)
        await self._client.txn(compare=[ops.created(key, "==", token)], success=[ops.delete(key)])
        self._leaving.discard(token)

    def _needs_report(self, item: str, view: PartitionView, session: KeptLease) -> bool:
        """Tell whether this member's record under errors/ differs from the state of the work."""
        stored = view.errors.get(item)
        ours = stored.value if stored is not None and stored.lease == session.lease else b""
        held = self._held.get(item)
        return ours != (msgspec.json.encode(held.failure) if held and held.failure else b"")

    async def _report(self, session: KeptLease, item: str) -> None:
        """Write or delete this member's record of an item's failure."""
        key = item_key(self._prefix, ERRORS, item)
        held = self._held.get(item)
        try:
            if held is None or held.failure is None:
                await self._client.txn([ops.leased(key, "==", session.lease)], [ops.delete(key)])
            else:
                record = ops.put(key, msgspec.json.encode(held.failure), lease=session.lease)
                with session_ends(session):
                    await self._client.txn([held.share.guard()], [record])
        except Refused as error:  # the failure is in the log, and the other items must continue
            log.debug("cannot write %r: %s", key, error)

    async def _stop_all(self) -> bool:
        """Cancel all work. Return whether it has ended, after at most `STUCK_S` seconds."""
        for held in self._held.values():
            held.stop()
        running = {item for item in self._held if not self._has_ended(item)}
        with suppress(TimeoutError):
            async with asyncio.timeout(STUCK_S):
                while running:
                    await self._has_changed.wait()
                    self._has_changed.clear()
                    running -= {item for item in self._changed if self._has_ended(item)}
                    self._changed.clear()
        return not running

    async def _leave(self, session: KeptLease | None) -> None:
        """Stop all work, and wait for its end. The session must last until then."""
        while not await self._stop_all():
            if session is not None:
                await self._hand_over_ended(session)
        self._held.clear()

    def _has_ended(self, item: str) -> bool:
        return item not in self._held or self._held[item].has_ended

    async def _hand_over_ended(self, session: KeptLease) -> None:
        """While some work does not stop, report it, and let other members take the rest."""
        ended = [self._held.pop(item).share for item in list(self._held) if self._has_ended(item)]
        with suppress(CoordError):  # they then move when the session ends
            await self._client.txn(success=[ops.delete(self._member_key(session))])
            await _each(lambda share: self._release(share.key, share.token), ended)
            await _each(partial(self._report, session), list(self._held))


def _is_deletion(event: Event, key: bytes) -> bool:
    return event.cause is Cause.DELETED and event.kv.key == key


def _is_taken_away(share: Share, claim: KeyValue | None, revision: int) -> bool:
    """Tell whether a share had ended by `revision`, at which its item had this claim."""
    return revision >= share.token and (claim is None or claim.create_revision != share.token)


async def _call_in_thread(work: Callable[[Share], object], share: Share) -> None:
    """Call blocking work. If this is cancelled, it still waits until the thread has returned."""
    outcome = in_thread(partial(work, share))
    try:
        result = await outlasting(outcome)
    except asyncio.CancelledError:
        share.cancelled.set()
        if isinstance(result := await outlasting(outcome), Coroutine):
            result.close()
        raise
    if isinstance(result, Awaitable):  # such as a lambda that calls a coroutine function
        await result


async def _each[T](act: Callable[[T], Coroutine[Any, Any, None]], arguments: Sequence[T]) -> None:
    """Call `act` for each argument, in concurrent batches. Raise an error after its batch ends."""
    for start in range(0, len(arguments), AT_ONCE):
        acting = map(act, arguments[start : start + AT_ONCE])
        for error in await asyncio.gather(*acting, return_exceptions=True):
            if error is not None:
                raise error
