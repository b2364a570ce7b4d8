"""Admits a new job in the transaction that enqueues it, if all its limits have room.

The store checks that the rules are unchanged since this producer last read them, that no job waits,
that the current steward has invited producers, and that the job fits. A concurrency limit counts
the admitted jobs, and a rate limit counts the spent tokens (`limits.token_log`). No clock is
involved. If a check fails, the same transaction parks the job for the steward, and reads the rules
for the next job.

No limit is exceeded, because the steward only admits jobs that it has seen waiting. By then it has
seen every earlier direct admission, and the waiting job prevents any later one.

These jobs always wait for the steward: jobs in a closed queue, a program's first job under a rule,
delayed, debounced and large jobs, and jobs from `enqueue_many`, pipelines and schedules. So do jobs
under a rate limit if the program's role is restricted to some queues.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, cast

import msgspec

from coord.client import ops
from coord.errors import CoordError, ErrorCode
from coord.protocol.requests import Compare, Put, Txn, TxnReply
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.admission.limit_units import NUMBER_MAX, burst_of, units_of
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.calls.order import width_of
from coord.workers.jobs.fields.limit_names import rule_names
from coord.workers.jobs.fields.names import BUILT_IN_LIMITS
from coord.workers.jobs.job import decode_job, encode_job, rank
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import (
    PendingTxn,
    admission_entry,
    is_open,
    queue_limit,
    rule_unchanged,
)

JOB_BYTES_MAX = 16 * 1024  # the transaction contains the job twice
LIMITS_MAX = 8
SUMMED_MAX = 256  # keys that the store reads for one condition
REMEMBERED_MAX = 10_000
# How often to try direct admission again after a role or an old member has prevented it.
AGAIN_MS = 60_000
REPORT_MS_MIN = 20
REPORT_MS_MAX = 500
SEE_TOKEN_LOG = b'{"drops":0,"at_unix_ms":%d}' % 2**53
"""Replaces a bucket that lacks a producer's tokens, and tells stewards to read the token log."""
_NOT_POSSIBLE = (ErrorCode.PERMISSION_DENIED, ErrorCode.MEMBERS_TOO_OLD, ErrorCode.MALFORMED)
_Number = Annotated[int, msgspec.Meta(ge=0, le=NUMBER_MAX)]


class _Terms(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A stored rule, all of whose fields this version knows; see `Limit`."""

    concurrency: _Number = 0
    rate: _Number = 0
    period_ms: Annotated[int, msgspec.Meta(ge=1, le=NUMBER_MAX)] = 1_000
    burst: _Number = 0
    cost: str = ""
    set_user: str = ""

    @property
    def burst_max(self) -> int:
        """The effective burst: the rule's own, or the default for its rate."""
        return burst_of(self.rate, self.period_ms, self.burst)

    def report_within_ms(self, units: int) -> int:
        """Return how soon a worker must report the start of a job that costs `units`.

        This is the time in which the rate refills half of the remaining burst, clamped to
        REPORT_MS_MIN and REPORT_MS_MAX.
        """
        half_ms = (self.burst_max - units) * self.period_ms // (2 * self.rate)
        return min(max(half_ms, REPORT_MS_MIN), REPORT_MS_MAX)


class _Rule(msgspec.Struct, frozen=True):
    """A rule as last read; `terms` is None if only the steward can judge it."""

    revision: int
    terms: _Terms | None


_NO_RULE = _Rule(0, _Terms())


def invitation_op(places: Places, in_office: Compare, lease: int = 0) -> Put:
    """Build the put that lets producers admit jobs while the condition `in_office` holds."""
    return ops.put(places.invitation, msgspec.msgpack.encode(in_office), lease=lease)


class KnownLimits:
    """One producer's cache of limit rules.

    To *admit* a job is to count it against its limits and make it ready. The steward permits
    producers to do that through the *invitation*, a key that contains the condition for its tenure.
    Without a known invitation, `_in_office` is `_never`, a condition that is always false.

    The cache may be stale, so each admission checks the cached rules in its conditions.
    """

    def __init__(self, places: Places, timer: Timer) -> None:
        self._places = places
        self._timer = timer
        self._queues: set[str] = set()
        self._rules: dict[str, _Rule] = {}
        self._is_refused = self._are_rates_refused = False
        self._trusted_ms = range(0)
        self._never = self._in_office = ops.version(places.invitation, "<", 0)

    def is_limited(self, queue: str) -> bool:
        """Tell whether a whole queue was last found to be under a limit."""
        return queue in self._queues

    def note_queue(self, queue: str, *, is_limited: bool) -> None:
        """Note whether a whole queue is under a limit."""
        if len(self._queues) == REMEMBERED_MAX:
            self._queues.clear()
        (self._queues.add if is_limited else self._queues.discard)(queue)

    def build_admit_or_park_txn(self, new_job: NewJob, move: PendingTxn) -> Txn | None:
        """Build a transaction that admits the job if it fits, and else parks it with `move`.

        Returns:
            None if the job is not parked, or only the steward can admit it under any rules.
        """
        places = self._places
        limits = new_job.job.limits
        put = cast("Put", move.ops[0])
        is_small = len(put.value) <= JOB_BYTES_MAX and len(limits) <= LIMITS_MAX
        if new_job.origin or not (
            is_small and put.key.startswith(places.queue(new_job.queue).parked)
        ):
            return None
        if new_job.when_taken is WhenTaken.DEBOUNCE:  # its debounce key is an additional limit
            return None
        self._forget_refusals()
        if self._is_refused:
            return None
        admission = self._build_admission_txn(new_job, move) or PendingTxn((self._never,), ())
        keys = (places.invitation, *map(places.rule, _applicable_rule_names(limits)))
        return admission.nested(*move.ops, *map(ops.get, keys))

    def learn(self, new_job: NewJob, reply: TxnReply) -> None:
        """Update the cached rules and invitation from the reply to a direct admission."""
        if reply.succeeded:
            return
        if len(self._rules) >= REMEMBERED_MAX:
            self._rules.clear()
        names = _applicable_rule_names(new_job.job.limits)
        invitation, *rule_kvs = map(only, reply.replies[-1 - len(names) :])
        condition = _decode_invitation(invitation.value) if invitation else None
        self._in_office = condition or self._never
        for name, kv in zip(names, rule_kvs, strict=True):
            if kv is None:
                self._rules.pop(name, None)
            else:
                self._rules[name] = _Rule(kv.mod_revision, _decode_terms(kv.value))

    def give_up(self, new_job: NewJob, error: CoordError) -> bool:
        """Pause direct admission if it may have caused `error`; return True in that case.

        A role may lack the permission for all direct admissions, or only for those under a rate.
        Members of older versions cannot compare counts.
        """
        if error.code not in _NOT_POSSIBLE:
            return False
        rules = map(self._rule_of, new_job.job.limits)
        if not self._are_rates_refused and any(rule.terms and rule.terms.rate for rule in rules):
            self._are_rates_refused = True
        else:
            self._is_refused = True
        return True

    def _forget_refusals(self) -> None:
        """Allow direct admission to be tried again, once per AGAIN_MS."""
        if (now_unix_ms := self._timer.now_unix_ms()) not in self._trusted_ms:
            self._trusted_ms = range(now_unix_ms, now_unix_ms + AGAIN_MS)
            self._is_refused = self._are_rates_refused = False

    def _rule_of(self, limit: str) -> _Rule:
        """Return the cached rule that applies to a limit; an unlimited rule if there is none."""
        if limit.startswith(BUILT_IN_LIMITS):
            return _Rule(0, _Terms(width_of(limit)))
        return next(filter(None, map(self._rules.get, rule_names(limit))), _NO_RULE)

    def _build_admission_txn(self, new_job: NewJob, move: PendingTxn) -> PendingTxn | None:
        """Convert a transaction that parks a job into one that admits it.

        Return None if the cached rules show that only the steward can admit the job.
        """
        terms_by_limit = {
            limit: terms for limit in new_job.job.limits if (terms := self._rule_of(limit).terms)
        }
        rate_limits = [limit for limit, terms in terms_by_limit.items() if terms.rate]
        is_known = self._in_office is not self._never and len(terms_by_limit) == len(
            new_job.job.limits
        )
        if not is_known or (rate_limits and self._are_rates_refused):
            return None
        put, *other_ops = cast("tuple[Put, ...]", move.ops)
        if (marked := _mark_admitted(put.value, terms_by_limit)) is None:
            return None
        encoded_job, costs = marked
        places = self._places
        queue_keys = self._places.queue(new_job.queue)
        rank_digit = rank(new_job.priority).encode()
        stem = new_job.queue.encode() + b":" + rank_digit
        compare = [self._in_office, is_open(queue_keys), *self._require_no_older_jobs(new_job)]
        # Under each limit, write an admitted entry where parking would write a waiting one.
        replacements: dict[bytes, Put] = {}
        for limit, terms in terms_by_limit.items():
            compare += self._require_available(limit)
            compare += _require_room(places, limit, terms, costs.get(limit, 1))
            entry = admission_entry(costs, limit, is_pending=bool(rate_limits))
            admitted_put = Put(places.admitted(limit) + stem, entry, same_sequence=True)
            replacements[places.waiting(limit) + stem] = admitted_put
        operations = [Put(queue_keys.ready + rank_digit, encoded_job, sequence=True)]
        operations += [replacements.get(op.key, op) for op in other_ops]
        for limit in rate_limits:
            token_log_put = Put(
                places.spent(limit), b"%d" % costs.get(limit, 1), same_sequence=True
            )
            operations += (token_log_put, Put(places.bucket(limit), SEE_TOKEN_LOG))
        return PendingTxn(tuple(compare), tuple(operations))

    def _require_no_older_jobs(self, new_job: NewJob) -> Iterator[Compare]:
        """Yield the conditions that no job from before the queue's limit is still waiting.

        Such jobs have no entries under the limit yet, and must go first.
        """
        if (limit := queue_limit(new_job.queue)) in new_job.job.limits:
            queue_keys = self._places.queue(new_job.queue)
            end = (
                queue_keys.ready
                + rank(new_job.priority).encode()
                + b"%016x" % self._rule_of(limit).revision
            )
            yield ops.missing(queue_keys.parked, prefix=True)
            yield msgspec.structs.replace(ops.missing(queue_keys.ready), range_end=end)

    def _require_available(self, limit: str) -> Iterator[Compare]:
        """Yield the conditions that a limit is unchanged, not paused, and has no job waiting."""
        places = self._places
        yield ops.missing(places.waiting(limit), prefix=True)
        yield ops.missing(places.pauses(limit), prefix=True)
        if limit.startswith(BUILT_IN_LIMITS):
            yield ops.count(places.line(limit), "<", width_of(limit))
        for name in _applicable_rule_names([limit]):
            rule = self._rules.get(name)
            yield rule_unchanged(places, name, rule.revision if rule else 0)
            if rule:
                break


def _mark_admitted(
    encoded_job: bytes, terms_by_limit: Mapping[str, _Terms]
) -> tuple[bytes, dict[str, int]] | None:
    """Return the encoded job with its admission fields set, and its costs by limit.

    Return None if the job is unreadable or lacks a valid cost, which the steward must report.
    """
    if not any(terms.rate or terms.cost for terms in terms_by_limit.values()):
        return encoded_job, {}
    if (job := decode_job(encoded_job)) is None:  # the costs are read as the steward would
        return None
    units = {limit: units_of(job, terms.cost) or 0 for limit, terms in terms_by_limit.items()}
    if not all(units.values()):
        return None
    costs = {limit: count for limit, count in units.items() if count > 1}
    times_ms = [
        terms.report_within_ms(units[limit])
        for limit, terms in terms_by_limit.items()
        if terms.rate
    ]
    job = msgspec.structs.replace(
        job, metered=bool(times_ms), costs=costs, report_within_ms=min(times_ms, default=0)
    )
    return encode_job(job), costs


def _require_room(places: Places, limit: str, terms: _Terms, units: int) -> Iterator[Compare]:
    """Yield the conditions that a limit's concurrency and rate have room for `units`."""
    if terms.concurrency and terms.cost:
        yield from _at_most(places.admitted(limit), terms.concurrency - units)
    elif terms.concurrency:
        yield ops.count(places.admitted(limit), "<", terms.concurrency)
    if terms.rate:
        yield from _at_most(places.spent(limit), terms.burst_max - units)


def _at_most(prefix: bytes, units: int) -> tuple[Compare, Compare]:
    """Return the conditions that the values under a prefix add up to at most `units`.

    The conditions also fail if there are too many keys to sum cheaply.
    """
    return ops.count(prefix, "<", SUMMED_MAX), ops.total(prefix, "<", units + 1)


def _applicable_rule_names(limits: Sequence[str]) -> list[str]:
    """Return the names of all rules that could apply to these limits."""
    user_limits = (limit for limit in limits if not limit.startswith(BUILT_IN_LIMITS))
    return [*rule_names(limit) for limit in user_limits]


def _decode_terms(rule: bytes) -> _Terms | None:
    """Decode a stored rule; None if it is invalid or has fields unknown to this version."""
    try:
        return msgspec.json.decode(rule, type=_Terms)
    except UNREADABLE:
        return None


def _decode_invitation(invitation: bytes) -> Compare | None:
    """Decode the condition in the steward's invitation; None if it is unreadable."""
    try:
        return msgspec.msgpack.decode(invitation, type=Compare)
    except UNREADABLE:
        return None
