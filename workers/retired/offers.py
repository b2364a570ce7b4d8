"""Offers the free slots of an idle worker, so that jobs are assigned to it as they are enqueued.

Offers exist while the worker waits in line. They are created in the transaction that enters the
line and deleted in the one that claims. A used offer is renewed in the transaction with the verdict
on its job. A job that finds an idle worker thus needs two transactions in all. Too many offers do
no harm: a job that exceeds the slots is returned to the queue, like one that was claimed ahead of
time.
"""

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack

import structlog

from coord.client import ops
from coord.client.retrying import RETRY_S as RETRY_S
from coord.client.retrying import pause_before_retry
from coord.errors import CoordError, MaybeDone, Unavailable
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import DeleteRange, RangeReply, TxnOp
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import KeptLease, KeyStore
from coord.workers.jobs.fleet.functions import KnownFunctions
from coord.workers.jobs.keys import QueueKeys
from coord.workers.worker.held_job import Claim, claim_of

OFFERS_MAX = 16  # per worker and queue
TAKE_BACK_S = 1.0
NUMBER_BYTES = 4  # the slot number at the start of a note

log = structlog.get_logger("workers")

Take = Callable[[KeyValue], None]


class Offers:
    """The offers of one worker in one queue and session.

    Attributes:
        standing: whether the worker waits in line; only then are offers renewed.
    """

    def __init__(
        self,
        client: KeyStore,
        session: KeptLease,
        at: QueueKeys,
        worker: str,
        known: Callable[[], KnownFunctions] = KnownFunctions,
    ) -> None:
        self.is_published = False
        self._client = client
        self._session = session
        self._at = at
        self._worker = worker
        self._known = known
        self._listening = False
        self._was_made = False
        self._used: dict[Claim, bytes] = {}
        self._freed: dict[Claim, bytes] = {}
        self._open: set[bytes] = set()
        """Numbers of the slots that are offered, as far as known."""

    def making(self, count: int) -> list[TxnOp]:
        """Return operations that offer up to `count` slots; none before `follow` watches."""
        self._open.clear()  # offers that still exist are only written again
        return [self._offer(number) for number in self._unused()[: max(0, count)]]

    def settling(self, claim: Claim, count: int) -> list[TxnOp]:
        """Return operations for the end of a claim: delete its note, and offer a slot again.

        Further calls for the same claim return the same operations, because its verdict may be sent
        again.

        Args:
            claim: the claim that ends, whether its job was handed over or not.
            count: how many slots may be offered while the worker waits in line.
        """
        number = self._used.get(claim)
        steps: list[TxnOp] = []
        if number is not None:
            steps.append(ops.delete(assignment_key(self._at, self._worker, claim[0])))
        if not self.is_published:
            return steps
        number = number or self._freed.get(claim)
        if number is None and len(self._open) < count:
            number = next(iter(self._unused()), None)
        if number is None:
            return steps
        self._freed[claim] = number
        return [*steps, self._offer(number)]

    async def take_back(self) -> None:
        """Delete the remaining offers; if that fails, they stay."""
        if self._open:
            try:
                async with asyncio.timeout(TAKE_BACK_S):
                    await self._client.txn(success=[self.taking_away()])
            except (CoordError, TimeoutError) as error:
                log.debug("slots stay offered", worker=self._worker, error=repr(error))
            else:
                self.taken_away()

    async def close(self) -> None:
        """Delete all offers that may exist; retry until the cluster answers or the session ends."""
        while self._was_made and not self._session.lost.is_set():
            try:
                await self._client.txn(success=[self.taking_away()])
                return
            except (Unavailable, MaybeDone) as error:
                log.debug("slots stay offered", worker=self._worker, error=repr(error))
                await pause_before_retry(error)

    def taken_away(self) -> None:
        """Record that no slot is offered any more."""
        self._open.clear()

    async def withdraw(self, take: Take) -> None:
        """Delete all offers, and pass on the jobs handed over that were not passed on yet.

        `follow` must have ended.
        """
        if not self._was_made:
            return
        notes = ops.get(self._at.handed_to(self._worker), prefix=True)
        reply = await self._client.txn(success=[self.taking_away(), notes])
        steps = reply.replies[-1]
        assert isinstance(steps, RangeReply)
        for note in steps.kvs:
            self._on_assignment(note, take)

    def taking_away(self) -> DeleteRange:
        """Return the operation that deletes all offers."""
        return ops.delete(self._at.free_of(self._worker), prefix=True)

    def on_claim_ended(self, *claims: Claim) -> None:
        """Record that claims have ended, so that their slots are free."""
        for slots in filter(None, (self._used, self._freed)):
            for claim in claims:
                slots.pop(claim, None)

    async def follow(self, take: Take) -> None:
        """Pass on each job that is handed over, as its claimed key, until cancelled."""
        notes = Mirror(self._client, self._at.handed_to(self._worker))
        async with AsyncExitStack() as following:
            while True:
                try:
                    if not self._listening:
                        await following.enter_async_context(notes)
                        self._listening = True
                        # From offers of an earlier time in which this session served the queue.
                        for note in notes.keys.values():
                            self._on_assignment(note, take)
                    for event in await notes.change():
                        if event.kind is EventKind.PUT:
                            self._on_assignment(event.kv, take)
                except (Unavailable, MaybeDone) as error:
                    log.warning("cannot watch for jobs", worker=self._worker, error=str(error))
                    await pause_before_retry(error)

    def _on_assignment(self, note: KeyValue, take: Take) -> None:
        if note.lease == self._session.lease:
            number, kv = handed(self._at, self._worker, note)
            self._used[claim_of(kv)] = number
            self._open.discard(number)
            take(kv)

    def _unused(self) -> list[bytes]:
        if not self._listening:
            return []
        used = self._open.union(self._used.values())
        numbers = (b"%04x" % at for at in range(OFFERS_MAX))
        return [number for number in numbers if number not in used]

    def _offer(self, number: bytes) -> TxnOp:
        self._was_made = True
        self._open.add(number)
        key, known = slot_key(self._at, self._worker, number), self._known().hash
        return ops.put(key, known, lease=self._session.lease)


def slot_key(at: QueueKeys, worker: str, number: bytes) -> bytes:
    """Return the key that marks a slot as free."""
    return at.free_of(worker) + number


def handed(at: QueueKeys, worker: str, note: KeyValue) -> tuple[bytes, KeyValue]:
    """Return the slot number in a note, and the claimed key as the store created it."""
    key = at.held_by(worker) + note.key.removeprefix(at.handed_to(worker))
    number, value = note.value[:NUMBER_BYTES], note.value[NUMBER_BYTES:]
    revision = note.create_revision
    return number, KeyValue(key, value, revision, revision, 1, note.lease, claims=1)


def assignment_key(at: QueueKeys, worker: str, claimed: bytes) -> bytes:
    """Return the key of the note about a claimed job; only jobs handed over have one."""
    return at.handed_to(worker) + claimed.removeprefix(at.held_by(worker))
