"""Refuses writes that make the store grow, while the cluster is short of memory or of disk space.

The leader refuses them before it proposes anything, so they take no space, and members of every
version apply the same. What drains a backlog passes; see docs/reference/member-limits.md.
"""

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from coord.auth.rules import touches_system
from coord.errors import ErrorCode
from coord.node.clients.writes import WriteBatch
from coord.node.memory_plan import AlarmLevel
from coord.protocol.codec import client_frames
from coord.protocol.expansion import expand_all
from coord.protocol.frames import WriteFrame
from coord.protocol.limits import KIB
from coord.protocol.requests import (
    Claim,
    DeleteRange,
    Invalid,
    LeaseGrant,
    Put,
    Txn,
    TxnOp,
    WriteOp,
)
from coord.store.sizes import OBJECT_BYTES
from coord.store.state_machine import Store

_REFUSED_MAX = 4096
_SESSION_TTL_MS = 120_000  # a lease of at most this time to live counts as a session
_SESSION_KEYS = 1024
_SESSION_VALUE_BYTES = 4 * KIB
_WORKER_VALUE_BYTES = 64 * KIB  # the same for a client that may use the reserve
_DELETE_CREDIT_BYTES = 2 * KIB  # for the records of a deletion, as when a job is cancelled
_EVENT_CREDIT_BYTES = 256  # what remains of that in alarm 2, for the event of a purged job
_CLAIM_CREDIT_BYTES = 256  # by which the ending of a small job exceeds it, until it is packed
_COUNT_CREDIT_BYTES = 512  # for the entry that counts a success, until the steward folds it


class GrowthFilter(msgspec.Struct, frozen=True):
    """Decides which writes may be proposed during an alarm, judging by the applied state.

    There are two alarm levels. At FULL, clients with `use_reserve` (workers) may still write
    anything. At EXHAUSTED ("alarm 2"), they are limited too. A limited write is allowed if its
    estimated growth is not positive. Deletes earn a "credit" of bytes that the same transaction may
    write. The parameter `has_sessions` makes lease grants, claims and small keys under a short
    lease free.
    """

    store: Store
    alarm: AlarmLevel
    detail: str = ""
    """Tells the client what is short, and what helps."""
    is_for_disk: bool = False
    """On a disk, an overwrite takes as much as a new key, until a snapshot frees the old value."""

    def screen(
        self, batch: WriteBatch, refused: dict[tuple[int, int], None]
    ) -> tuple[WriteBatch, WriteBatch]:
        """Return the frames to propose, with refusals in place of operations, and those to reject.

        `refused` has the writers and first numbers of the last rejected frames, and is updated. A
        client repeats one only if it is unsure of an earlier attempt, which the store then settles.
        """
        refusal = Invalid(ErrorCode.NO_SPACE, self.detail)
        screened = WriteBatch()
        rejected = WriteBatch()
        for encoded, frame, origin, identity in batch.items():
            allowed = [self.allows(op, frame.use_reserve) for op in frame.ops]
            name = (frame.writer, frame.first_seq)
            if not (any(allowed) or name in refused or self._needs_entry(frame)):
                refused[name] = None
                if len(refused) > _REFUSED_MAX:
                    del refused[next(iter(refused))]
                rejected.add(encoded, frame, origin, identity)
                continue
            if not all(allowed):
                pairs = zip(frame.ops, allowed, strict=True)
                frame = replace(frame, ops=tuple(op if passes else refusal for op, passes in pairs))
                encoded = client_frames.encode(frame)
            screened.add(encoded, frame, origin, identity)
        return screened, rejected

    def _needs_entry(self, frame: WriteFrame) -> bool:
        """Whether only the store can answer: with an earlier answer, or by closing a number.

        A claimer must learn for certain that no other attempt of its claim takes keys.
        """
        numbers = range(frame.first_seq, frame.first_seq + len(frame.ops))
        is_repeated = any(self.store.stored_answer(frame.writer, number) for number in numbers)
        return is_repeated or any(map(_claims, frame.ops))

    def allows(self, op: WriteOp, use_reserve: bool) -> bool:
        """Whether an operation may be proposed."""
        if (use_reserve and self.alarm is AlarmLevel.FULL) or touches_system(op):
            return True
        if use_reserve and self._only_marks_claims(op):
            return True
        return self._growth((expand_all(op),), use_reserve or self.alarm is AlarmLevel.FULL) <= 0

    def _only_marks_claims(self, op: WriteOp | TxnOp) -> bool:
        """Whether it adds no more to claimed keys than the record without which no job starts."""
        if type(op) is Txn:
            return all(map(self._only_marks_claims, (*op.success, *op.failure)))
        if not (type(op) is Put and op.ignore_lease and self.store.is_claimed(op.key)):
            return False
        growth = OBJECT_BYTES + len(op.key) + len(op.value) - self._size_of(op.key)
        return growth <= _CLAIM_CREDIT_BYTES and not (op.sequence or op.same_sequence)

    def _growth(self, ops: Iterable[WriteOp | TxnOp], has_sessions: bool) -> int:
        """Return the most bytes that operations may add, apart from what is always allowed."""
        has_reserve = self.alarm is AlarmLevel.FULL
        growth = 0
        for op in ops:
            if type(op) is Put:
                growth += self._put_growth(op, has_sessions)
            elif type(op) is DeleteRange:
                if freed := self._freed(op):
                    least_bytes = has_sessions * _EVENT_CREDIT_BYTES
                    growth -= freed + (_DELETE_CREDIT_BYTES if has_reserve else least_bytes)
            elif type(op) is Txn:
                is_fenced = any(self.store.is_claimed(compare.key) for compare in op.compare)
                if not (is_fenced and has_reserve):
                    # A worker's session keys are few, but the results of its jobs are not.
                    inner = has_sessions and not is_fenced
                    growth += max(self._growth(op.success, inner), self._growth(op.failure, inner))
            elif type(op) is LeaseGrant or type(op) is Claim:  # a claim unpacks its keys
                growth += 0 if has_sessions else OBJECT_BYTES
        return growth

    def _put_growth(self, op: Put, has_sessions: bool) -> int:
        size_bytes = OBJECT_BYTES + len(op.key) + len(op.value)
        if not has_sessions:
            return size_bytes  # even an overwrite adds history, which a backup may be pinning
        most = _SESSION_VALUE_BYTES if self.alarm is AlarmLevel.FULL else _WORKER_VALUE_BYTES
        is_session = 0 < self.store.lease_ttl_ms(op.lease) <= _SESSION_TTL_MS
        if (
            is_session
            and len(op.value) <= most
            and self.store.lease_key_count(op.lease) < _SESSION_KEYS
        ):
            return 0
        # In alarm 2, only workers get here. Their overwrites are few, and needed to go on.
        is_charged = self.is_for_disk and self.alarm is AlarmLevel.FULL
        is_new = op.sequence or op.same_sequence or is_charged
        return size_bytes if is_new else max(size_bytes - self._size_of(op.key), 0)

    def _freed(self, op: DeleteRange) -> int:
        if op.range_end:
            return OBJECT_BYTES * self.store.count(op.key, op.range_end)
        credit_bytes = _CLAIM_CREDIT_BYTES + _COUNT_CREDIT_BYTES
        return self._size_of(op.key) + credit_bytes * self.store.is_claimed(op.key)

    def _size_of(self, key: bytes) -> int:
        value_bytes = self.store.value_bytes(key)
        return 0 if value_bytes is None else OBJECT_BYTES + len(key) + value_bytes


def _claims(op: WriteOp | TxnOp) -> bool:
    return type(op) is Claim or (type(op) is Txn and any(map(_claims, (*op.success, *op.failure))))
