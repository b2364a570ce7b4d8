"""Requests that are sent together, and the state of each attempt."""

import math

from coord.client.sans_io.answers import Waiter, fail, late_error
from coord.errors import ErrorCode
from coord.protocol.frames import work_of
from coord.protocol.requests import ErrorReply, ReadOp, Reply, WriteOp

NEVER_MS = math.inf


class Packet:
    """Requests sent, repeated and answered as one frame.

    Attributes:
        waiters: who waits for each request; None once answered.
        deadlines_ms: the deadline of each request.
        soonest_ms: a lower bound of these deadlines.
        address: address of the current attempt; "" between attempts.
        last_address: address of the last attempt.
        step_at_ms: when the current attempt counts as late, or the next one is due.
        attempts: number of attempts.
        timeouts: how many of them were late. Only these suggest that an answer needs more time.
        open_attempts: unfinished attempts by address, which may still take effect.
        unsure: an attempt ended without an answer, so it may have taken effect.
        refusal: code and detail of the last rejection.
    """

    __slots__ = (
        "address",
        "attempts",
        "deadlines_ms",
        "last_address",
        "open_attempts",
        "refusal",
        "sent_ms",
        "soonest_ms",
        "step_at_ms",
        "timeouts",
        "unsure",
        "waiters",
    )

    def __init__(self, waiters: list[Waiter | None], deadlines_ms: list[float]) -> None:
        self.waiters = waiters
        self.deadlines_ms = deadlines_ms
        self.soonest_ms = min(deadlines_ms)
        self.address = ""
        self.last_address = ""
        self.sent_ms = 0.0
        self.step_at_ms = 0.0
        self.attempts = self.timeouts = 0
        self.open_attempts: dict[str, int] = {}
        self.unsure = False
        self.refusal: tuple[int, str] | None = None

    @property
    def maybe_done(self) -> bool:
        """Whether an attempt may have taken effect, or still may."""
        return self.unsure or bool(self.open_attempts)

    @property
    def waits_for_node(self) -> bool:
        """Whether to send it as soon as a node is ready, as none has it or knew its user."""
        refusal = self.refusal
        return not self.address and (refusal is None or refusal[0] == ErrorCode.LOG_IN_NEEDED)

    @property
    def is_abandoned(self) -> bool:
        """Whether all requests are answered."""
        return self.soonest_ms == NEVER_MS

    def sent(self, address: str, now_ms: float, late_at_ms: float) -> None:
        """Record a new attempt."""
        self.address = self.last_address = address
        self.sent_ms = now_ms
        self.step_at_ms = late_at_ms
        self.attempts += 1
        self.open_attempts[address] = self.open_attempts.get(address, 0) + 1

    def rejected(self, address: str, refusal: tuple[int, str], unknown: bool) -> bool:
        """Record that an attempt at `address` was refused.

        Returns:
            Whether it was the current attempt, so that the next one must be planned.
        """
        count = self.open_attempts.get(address, 0)
        if count == 0:
            return False
        if count == 1:
            del self.open_attempts[address]
        else:
            self.open_attempts[address] = count - 1
        self.refusal = refusal
        self.unsure = self.unsure or unknown
        if self.address != address:
            return False
        self.address = ""
        return True

    def link_lost(self, address: str) -> bool:
        """Record that the answers of all attempts at `address` are lost; returns as `rejected`."""
        if self.open_attempts.pop(address, 0):
            self.unsure = True
        if self.address != address:
            return False
        self.address = ""
        return True

    def expire(
        self, now_ms: float, refusal: tuple[int, str] | None, changes_nothing: bool = False
    ) -> None:
        """End the requests whose deadline has passed.

        Args:
            now_ms: the time now.
            refusal: why there was no answer, from `Routes.explain`.
            changes_nothing: these are reads, which never end as "maybe done".
        """
        error = late_error(self.maybe_done and not changes_nothing, refusal)
        for place, deadline_ms in enumerate(self.deadlines_ms):
            if deadline_ms <= now_ms:
                fail(self.waiters[place], error)
                self.waiters[place] = None
                self.deadlines_ms[place] = NEVER_MS
        self.soonest_ms = min(self.deadlines_ms)


class WritePacket(Packet):
    """Consecutively numbered writes. A repeated packet has the same numbers and bytes."""

    __slots__ = ("encoded", "first_seq", "ops", "use_reserve", "work", "writer")

    def __init__(
        self,
        writer: int,
        first_seq: int,
        ops: list[WriteOp],
        waiters: list[Waiter | None],
        deadlines_ms: list[float],
    ) -> None:
        super().__init__(waiters, deadlines_ms)
        self.writer = writer
        self.first_seq = first_seq
        self.ops = ops
        self.work = work_of(ops)
        self.use_reserve = False
        self.encoded = b""

    def subset(self, places: list[int]) -> list[WritePacket]:
        """Return packets with only the requests at these positions, under their old numbers."""
        runs: list[list[int]] = []
        for place in places:
            if runs and runs[-1][-1] == place - 1:
                runs[-1].append(place)
            else:
                runs.append([place])
        return [self._cut(run) for run in runs]

    def _cut(self, run: list[int]) -> WritePacket:
        part = WritePacket(
            self.writer,
            self.first_seq + run[0],
            [self.ops[place] for place in run],
            [self.waiters[place] for place in run],
            [self.deadlines_ms[place] for place in run],
        )
        part.last_address = self.last_address
        part.step_at_ms = self.step_at_ms
        part.attempts = self.attempts
        part.timeouts = self.timeouts
        part.unsure = self.maybe_done
        part.use_reserve = self.use_reserve
        part.refusal = self.refusal
        return part


class ReadPacket(Packet):
    """Reads answered together."""

    __slots__ = ("encoded", "ops", "pinned", "request", "serializable")

    def __init__(
        self,
        request: int,
        serializable: bool,
        pinned: str,
        ops: list[ReadOp],
        waiters: list[Waiter | None],
        deadlines_ms: list[float],
    ) -> None:
        super().__init__(waiters, deadlines_ms)
        self.request = request
        self.serializable = serializable
        self.pinned = pinned
        self.ops = ops
        self.encoded = b""


def has_error(replies: tuple[Reply, ...]) -> bool:
    """Whether any reply is an error; fast if there is none."""
    return ErrorReply in map(type, replies)
