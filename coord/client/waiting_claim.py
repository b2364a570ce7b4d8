"""The waiting claim of the asyncio API. Its protocol is in `claims.py`."""

import asyncio
from collections import deque
from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import Protocol

import msgspec

from coord.client.capabilities import implements
from coord.client.sans_io.claims import ClaimSink
from coord.errors import CoordError
from coord.protocol.requests import Txn, TxnReply
from coord.protocol.waiting_claims import Demand, Sources


class Notice(Enum):
    """Why a claim has taken nothing yet."""

    WAITING = "waiting"  #: there is nothing to take, and the member holds the claim


class Carrier(Protocol):
    """Takes the claims of one claimer to the store, and reports to its `WaitingClaim`."""

    def ask(self, demand: Demand, *, wants_notice: bool) -> None:
        """Set what the open claim is to take."""
        ...

    def write(self, txn: Txn) -> None:
        """Send a transaction in place of the open claim; the answer is that of either."""
        ...

    def release(self) -> None:
        """Send nothing more."""
        ...


class WaitingClaim:
    """Claims keys from many folders as soon as there are any; see `protocol.waiting_claims`.

    A demand stands until it is answered, however long that takes. It costs no write while it waits.
    """

    def __init__(self, make_carrier: Callable[[WaitingClaim], Carrier]) -> None:
        self._answers: deque[TxnReply | CoordError] = deque()
        self._notice: Notice | None = None
        self._arrived = asyncio.Event()
        self._asked = Demand()
        self._is_writing = False
        self._carrier = make_carrier(self)

    def ask(self, demand: Demand, *, wants_notice: bool = False) -> None:
        """Set or change the demand; a smaller one may come too late.

        It is ignored while an answer is unread or a write is open, as it cannot account for those.
        With `wants_notice`, `next` also returns if the claim has to wait.
        """
        if not (self._answers or self._is_writing) and demand != self._asked:
            self._asked = demand
            self._carrier.ask(demand, wants_notice=wants_notice)

    def write(self, txn: Txn) -> None:
        """Replace the claim by a transaction. After the next answer, neither can take effect."""
        if not (self._answers or self._is_writing):
            self._is_writing = True
            self._notice = None
            self._carrier.write(txn)

    async def next(self) -> TxnReply | Notice:
        """Wait for an answer, after which nothing is demanded, or for a notice.

        Raises:
            MaybeDone: keys may have been claimed. Once a `write` is answered, they can be read.
            Unavailable, Refused: nothing was claimed.
        """
        while not (self._answers or self._notice):
            self._arrived.clear()
            await self._arrived.wait()
        notice = self._notice
        self._notice = None
        if notice is not None:
            return notice
        if isinstance(answer := self._answers.popleft(), CoordError):
            raise answer
        return answer

    def close(self) -> None:
        """Stop. What an open claim takes in the next seconds returns when its lease ends."""
        self._carrier.release()

    def on_answer(self, answer: TxnReply | CoordError) -> None:
        """See `ClaimSink`."""
        self._asked = Demand()
        self._is_writing = False
        self._notice = None
        self._answers.append(answer)
        self._arrived.set()

    def on_notice(self) -> None:
        """See `ClaimSink`."""
        if not self._is_writing:
            self._notice = Notice.WAITING
            self._arrived.set()


class _CarriesClaims(Protocol):
    def _carry_claims(
        self, sources: bytes, lease: int, target: bytes, sink: ClaimSink
    ) -> Carrier: ...


def open_claim(client: object, sources: Sources, lease: int, target: bytes) -> WaitingClaim:
    """Return a claim that moves keys of the sources to each folder's subfolder `target`.

    Nothing is sent before its first demand.

    Raises:
        TypeError: the client is neither a connected one of coord nor that of a local store.
    """
    if not implements(client, _CarriesClaims):
        raise TypeError(
            f"a {type(client).__name__} cannot wait for jobs; use a client from `coord.aio.connect`"
        )
    encoded = msgspec.msgpack.encode(sources)
    return WaitingClaim(partial(client._carry_claims, encoded, lease, target))
