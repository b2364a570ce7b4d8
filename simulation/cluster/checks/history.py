"""Records the requests of clients and their answers, in order.

Every call and every return gets the next number, so "before" is exact. A request without an answer
stays open: it may have taken effect at any later time, or never.
"""

import attrs

from coord.errors import CoordError, ErrorCode, MaybeDone, NotDone, Refused
from coord.protocol.requests import ErrorReply, ReadOp, Reply, WriteOp


@attrs.define(eq=False)
class Call:
    """One request of one client."""

    client: str
    op: WriteOp | ReadOp
    is_write: bool
    serializable: bool
    called: int
    called_ms: float
    returned: int | None = None
    returned_ms: float | None = None
    reply: Reply | None = None
    error: CoordError | None = None
    numbers: list[tuple[int, int]] = attrs.field(factory=list)
    """(writer, sequence number) of a sent write; several if it got a new number."""

    @property
    def answered(self) -> bool:
        """Whether the answer is from the store, which may also be a refusal."""
        return self.reply is not None or (
            isinstance(self.error, Refused) and not self._was_turned_away
        )

    @property
    def _was_turned_away(self) -> bool:
        """Whether a node refused it before it reached the store."""
        codes = (ErrorCode.LOG_IN_NEEDED, ErrorCode.LOG_IN_FAILED)
        return self.error is not None and self.error.code in codes

    @property
    def unknown(self) -> bool:
        """Whether its effect is unknown."""
        return self.returned is None or isinstance(self.error, MaybeDone)

    @property
    def certainly_not_done(self) -> bool:
        """Whether the client was told that it will never take effect."""
        is_refused = isinstance(self.error, Refused) and not self._was_turned_away
        return isinstance(self.error, NotDone) and not is_refused


class History:
    """All requests of one run."""

    def __init__(self) -> None:
        self.calls: list[Call] = []
        self.answered_revision = 0
        """The highest revision in any answer so far."""
        self._place = 0

    def call(
        self,
        client: str,
        op: WriteOp | ReadOp,
        now_ms: float,
        *,
        is_write: bool,
        serializable: bool = False,
    ) -> Call:
        """Record a request."""
        self._place += 1
        call = Call(client, op, is_write, serializable, self._place, now_ms)
        self.calls.append(call)
        return call

    def returned(self, call: Call, now_ms: float, outcome: Reply | CoordError) -> None:
        """Record an answer; only the first one counts."""
        assert call.returned is None, "told twice"
        assert not isinstance(outcome, ErrorReply)
        self._place += 1
        call.returned = self._place
        call.returned_ms = now_ms
        if isinstance(outcome, CoordError):
            call.error = outcome
        else:
            call.reply = outcome
            self.answered_revision = max(self.answered_revision, getattr(outcome, "revision", 0))
