"""Admits a new job in the transaction that enqueues it, if all its limits provably have room.

The conditions are that the rules are as this producer has last read them and have only a
concurrency, that fewer jobs are admitted, and that no job waits. Otherwise the same transaction
parks the job for the steward, and reads the rules for the next one.

No limit is exceeded, because the steward only admits jobs that it has seen waiting. It has then
heard of every earlier direct admission, and there has been no later one.
"""

from collections.abc import Iterator, Sequence
from typing import Annotated, cast

import msgspec
from attrs import frozen

from coord.client import ops
from coord.errors import CoordError, ErrorCode
from coord.protocol.requests import Compare, Put, Txn, TxnReply
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.job import rank
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.limit_names import rule_names
from coord.workers.jobs.names import BUILT_IN_LIMITS, ORDER_LIMITS
from coord.workers.jobs.new_job import NewJob
from coord.workers.jobs.order import width_of
from coord.workers.jobs.transitions import Move, is_open, queue_limit, rule_unchanged

JOB_BYTES_MAX = 16 * 1024  # the transaction contains the job twice
LIMITS_MAX = 8
REMEMBERED_MAX = 10_000
AGAIN_MS = 60_000  # then it tries again what a rule, a role or an old version has prevented
_NOT_POSSIBLE = (ErrorCode.PERMISSION_DENIED, ErrorCode.MEMBERS_TOO_OLD, ErrorCode.MALFORMED)


class _Slots(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A stored rule without a rate or a cost; those need the steward's counting."""

    concurrency: Annotated[int, msgspec.Meta(ge=1, le=2**32)]
    period_ms: int = 0
    burst: int = 0
    set_user: str = ""


@frozen
class _Rule:
    """A rule as last read; `slots` is 0 unless it is one of `_Slots`."""

    revision: int
    slots: int


class KnownLimits:
    """What one producer has learnt about limits; each use of it is a condition."""

    def __init__(self, places: KeyLayout, timer: Timer) -> None:
        self._places = places
        self._timer = timer
        self._queues: set[str] = set()
        self._rules: dict[str, _Rule] = {}
        self._is_refused = False
        self._trusted_ms = range(0)
        self._has_steward = ops.count(places.steward, ">", 0)

    def is_limited(self, queue: str) -> bool:
        """Tell whether a whole queue was last found to be under a limit."""
        return queue in self._queues

    def note_queue(self, queue: str, *, is_limited: bool) -> None:
        """Note whether a whole queue is under a limit."""
        if len(self._queues) == REMEMBERED_MAX:
            self._queues.clear()
        (self._queues.add if is_limited else self._queues.discard)(queue)

    def admitting(self, new: NewJob, move: Move) -> Txn | None:
        """Return what to send for the operations of a move that parks a new job.

        Returns:
            None if the job is not parked, or only the steward can admit it.
        """
        places, limits = self._places, new.job.limits
        at, put = places.queue(new.queue), cast("Put", move.ops[0])
        is_small = len(put.value) <= JOB_BYTES_MAX and len(limits) <= LIMITS_MAX
        if new.origin or not (is_small and put.key.startswith(at.parked)):
            return None
        self._forget_obstacles()
        if self._is_refused or not all(self._rules[name].slots for name in self._set(limits)):
            return None
        # Without a steward, nobody would take the admission back when a rule is lowered.
        compare = [self._has_steward, is_open(at)]
        digit = rank(new.priority).encode()
        stem = new.queue.encode() + b":" + digit
        renamed = {put.key: at.ready + digit}
        for limit in limits:
            compare += self._has_room(limit)
            renamed[places.waiting(limit) + stem] = places.admitted(limit) + stem
        if (own := queue_limit(new.queue)) in limits:
            # Jobs from before the queue's limit have no entries under it yet, and must go first.
            since = self._rules[own].revision if own in self._rules else 0
            older = ops.missing(at.ready)
            older = msgspec.structs.replace(older, range_end=at.ready + digit + b"%016x" % since)
            compare += (ops.missing(at.parked, prefix=True), older)
        admitted = [
            msgspec.structs.replace(op, key=renamed[op.key]) if op.key in renamed else op
            for op in cast("tuple[Put, ...]", move.ops)
        ]
        reads = [ops.get(places.rule(name)) for name in _names(limits)]
        return Txn(tuple(compare), tuple(admitted), (*move.ops, *reads))

    def learn(self, new: NewJob, reply: TxnReply) -> None:
        """Take the reply to `admitting`."""
        if reply.succeeded:
            return
        if len(self._rules) >= REMEMBERED_MAX:
            self._rules.clear()
        names = _names(new.job.limits)
        answers = reply.replies[len(reply.replies) - len(names) :]
        for name, answer in zip(names, answers, strict=True):
            if (kv := only(answer)) is None:
                self._rules.pop(name, None)
            else:
                self._rules[name] = _Rule(kv.mod_revision, _slots(kv.value))

    def give_up(self, error: CoordError) -> bool:
        """Tell whether an error may be due to `admitting`, which then pauses.

        A role may lack a permission for it, and members of older versions cannot compare counts.
        """
        self._is_refused |= error.code in _NOT_POSSIBLE
        return error.code in _NOT_POSSIBLE

    def pause(self) -> None:
        """Leave all admissions to the steward for a while."""
        self._is_refused = True

    def _forget_obstacles(self) -> None:
        if (now_unix_ms := self._timer.now_unix_ms()) not in self._trusted_ms:
            self._trusted_ms = range(now_unix_ms, now_unix_ms + AGAIN_MS)
            self._rules = {name: rule for name, rule in self._rules.items() if rule.slots}
            self._is_refused = False

    def _set(self, limits: Sequence[str]) -> Iterator[str]:
        """Yield the names of the rules that apply to these limits."""
        for limit in limits:
            if name := next(filter(self._rules.__contains__, rule_names(limit)), ""):
                yield name

    def _has_room(self, limit: str) -> Iterator[Compare]:
        """Yield the conditions that a limit has room, and that no job has a prior right to it."""
        places, slots = self._places, 0
        yield ops.missing(places.waiting(limit), prefix=True)
        yield ops.missing(places.pauses(limit), prefix=True)
        if limit.startswith(ORDER_LIMITS):
            yield ops.count(places.line(limit), "<", width_of(limit))
        if limit.startswith(BUILT_IN_LIMITS):
            slots = width_of(limit)
        for name in _names([limit]):
            rule = self._rules.get(name)
            yield rule_unchanged(places, name, rule.revision if rule else 0)
            if rule:
                slots = rule.slots
                break
        if slots:
            yield ops.count(places.admitted(limit), "<", slots)


def _names(limits: Sequence[str]) -> list[str]:
    """Return the names of all rules that could apply to these limits."""
    own = (limit for limit in limits if not limit.startswith(BUILT_IN_LIMITS))
    return [name for limit in own for name in rule_names(limit)]


def _slots(rule: bytes) -> int:
    try:
        return msgspec.json.decode(rule, type=_Slots).concurrency
    except UNREADABLE:
        return 0
