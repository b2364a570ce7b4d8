"""Waiting claims for the local store, decided by the same code as in a member."""

from collections.abc import Callable
from functools import partial
from itertools import count

from attrs import frozen

from coord.client.sans_io.claims import ClaimSink
from coord.errors import CoordError
from coord.protocol.requests import Txn, TxnReply
from coord.protocol.waiting_claims import Demand
from coord.store.claim_waits import ClaimWaits
from coord.store.state_machine import Store

Deliver = Callable[[Callable[[], None]], object]


def _deliver_now(message: Callable[[], None]) -> None:
    message()


@frozen
class Link:
    """The connection between a claimer and the store; each direction keeps its order.

    Attributes:
        write: applies a transaction of the claimer, or raises the claimer's error.
    """

    write: Callable[[Txn], TxnReply]
    to_store: Deliver = _deliver_now
    to_claimer: Deliver = _deliver_now
    is_up: Callable[[], bool] = lambda: True


class LocalClaims:
    """The waiting claims of all clients of one store."""

    def __init__(self) -> None:
        self.waits = ClaimWaits()
        self.carriers: dict[int, LocalCarrier] = {}
        self.ids = count(1)
        self._is_serving = False

    def serve(self, store: Store) -> None:
        """Carry out the claims that can take keys; call this after every change."""
        if self._is_serving:
            return
        self._is_serving = True
        try:
            is_up = lambda claimer: self.carriers[claimer].link.is_up()  # noqa: E731
            while (planned := self.waits.plan(store, (), is_up)) or self.waits.is_searching:
                for claimer, txn in planned:
                    self.carriers[claimer].carry_out(txn)
        finally:
            self._is_serving = False


class LocalCarrier:
    """A `Carrier`. As in a member, a message about an answered claim has no effect."""

    def __init__(
        self,
        claims: LocalClaims,
        store: Callable[[], Store],
        link: Link,
        claim: tuple[bytes, int, bytes],
        sink: ClaimSink,
    ) -> None:
        self.link = link
        self._claims = claims
        self._store = store
        self._claim = claim
        self._sink = sink
        self._id = next(claims.ids)
        self._answers_sent = 0  # by the store
        self._answers_received = 0  # by the claimer
        claims.carriers[self._id] = self

    def ask(self, demand: Demand, *, wants_notice: bool) -> None:
        """See `Carrier`."""
        self._send(partial(self._register_claim, demand, wants_notice))

    def write(self, txn: Txn) -> None:
        """See `Carrier`."""
        self._send(partial(self.carry_out, txn))

    def release(self) -> None:
        """See `Carrier`."""
        self._claims.waits.remove(self._id)
        self._claims.carriers.pop(self._id, None)

    def carry_out(self, txn: Txn) -> None:
        """Apply the transaction that ends the open claim."""
        self._claims.waits.remove(self._id)
        self._answers_sent += 1
        answer: TxnReply | CoordError
        try:
            answer = self.link.write(txn)
        except CoordError as error:
            answer = error
        self.link.to_claimer(partial(self._receive_answer, answer))

    def _send(self, step: Callable[[], None]) -> None:
        """Run a step in the store, unless an answer has crossed this message on the way."""
        received_before = self._answers_received

        def arrive() -> None:
            if received_before == self._answers_sent and self._id in self._claims.carriers:
                step()

        self.link.to_store(arrive)

    def _register_claim(self, demand: Demand, wants_notice: bool) -> None:
        waits = self._claims.waits
        if not demand.room:
            waits.remove(self._id)
            return
        waits.add(self._id, *self._claim, demand)
        self._claims.serve(self._store())
        if wants_notice and waits.is_waiting(self._id):
            self.link.to_claimer(self._sink.on_notice)

    def _receive_answer(self, answer: TxnReply | CoordError) -> None:
        self._answers_received += 1
        self._sink.on_answer(answer)
