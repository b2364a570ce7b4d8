"""The steward's count of the tokens that each rate limit has left. No I/O.

`bucket` has the arithmetic of one bucket. Producers take tokens without asking the steward, and
record that in the limit's `token_log`. These entries are charged when the bucket is next used.
"""

from collections.abc import Sequence

from coord.protocol.model import KeyValue
from coord.workers.jobs.admission.direct_admission import SUMMED_MAX
from coord.workers.limits.admitted_jobs import AdmittedJobs
from coord.workers.limits.bucket import (
    Bucket,
    deduct_tokens,
    filled,
    full,
    missing_tokens,
    taken,
    tokens,
    tokens_unix_ms,
    with_pending,
)
from coord.workers.limits.rule import (
    StoredRule,
    is_pattern,
)
from coord.workers.limits.rule_table import RuleTable
from coord.workers.limits.tickets import Ticket
from coord.workers.limits.token_log import BALANCE, refund_in, units_after, units_in


def bucket_of(
    stored: StoredRule, stored_bucket: Bucket | None, revision: int, now_unix_ms: int
) -> Bucket | None:
    """Return a rule's token bucket, refilled up to now; None if the rule has no rate.

    Args:
        stored: the rule.
        stored_bucket: the bucket as last counted, if ever.
        revision: when it was counted. A rule that was set after that starts with a full bucket.
        now_unix_ms: the current time.
    """
    rule = stored.rule
    if rule is None or not rule.rate:
        return None
    if stored_bucket is None or revision < stored.revision:
        return full(rule, now_unix_ms)
    return filled(rule, stored_bucket, now_unix_ms)


class RateBuckets:
    """The buckets and token logs of all limits that have a rate."""

    def __init__(self, rules: RuleTable, jobs: AdmittedJobs) -> None:
        self._rules = rules
        self._jobs = jobs
        self._buckets: dict[str, tuple[Bucket, int]] = {}
        """Each bucket, with the revision at which it was counted."""
        self._unsaved: set[str] = set()
        """The limits whose stored bucket has another number of pending jobs."""
        self._token_logs: dict[str, dict[bytes, int]] = {}
        """The tokens in each key of the token logs."""
        self._uncharged_entries: dict[str, list[KeyValue]] = {}
        """The token log entries whose tokens are yet to be taken from the buckets."""

    def set_bucket(self, limit: str, bucket: Bucket, revision: int) -> None:
        """Note a bucket that was stored at a revision."""
        self._buckets[limit] = (bucket, revision)

    def forget(self, limit: str) -> None:
        """Forget the bucket of a limit whose rule was deleted."""
        self._buckets.pop(limit, None)
        self._unsaved.discard(limit)

    def set_spent(
        self, limit: str, name: bytes, kv: KeyValue | None, *, is_uncharged: bool
    ) -> None:
        """Record a log entry, or None for its deletion; `is_uncharged` charges it to the bucket."""
        token_log = self._token_logs.setdefault(limit, {})
        if kv is None:
            token_log.pop(name, None)
        else:
            token_log[name] = units_in(kv.value)
            if is_uncharged:
                self._uncharged_entries.setdefault(limit, []).append(kv)
        if not token_log:
            del self._token_logs[limit]

    def list_limits_with_token_logs(self, name: str) -> list[str]:
        """Return the limits with a token log: the one named, or those of a pattern."""
        if is_pattern(name):
            return [limit for limit in self._token_logs if limit.startswith(name[:-1])]
        return [name] if name in self._token_logs else []

    def lacking(self, limit: str, now_unix_ms: int) -> int:
        """Bring the bucket of a limit up to date; return how many tokens it lacks of the burst."""
        stored, bucket = self.refresh(limit, now_unix_ms)
        return missing_tokens(stored.rule, bucket) if stored.rule and bucket else 0

    def is_settled(self, limit: str, now_unix_ms: int) -> bool:
        """Tell whether the token log of a limit is only a balance that is still right."""
        token_log = self._token_logs.get(limit) or {BALANCE: 0}
        return token_log == {BALANCE: self.lacking(limit, now_unix_ms)}

    def is_crowded(self, limit: str, now_unix_ms: int) -> bool:
        """Tell whether a token log will soon keep producers from tokens that the bucket has.

        This is true if the token log has more than half of SUMMED_MAX entries, or if the bucket has
        regained tokens, and at least twice as many as the token log still offers.
        """
        token_log = self._token_logs.get(limit, {})
        rule = self._rules.lookup(limit).rule
        total = sum(token_log.values())
        regained = total - self.lacking(limit, now_unix_ms)
        is_tight = rule is not None and regained > 0 and regained >= 2 * (rule.burst_max - total)
        return is_tight or len(token_log) > SUMMED_MAX // 2

    def spend(
        self, limit: str, count: int, now_unix_ms: int, metered: Sequence[Ticket] = ()
    ) -> Bucket | None:
        """Take tokens, and return the bucket to store; None if the limit has no rate.

        Args:
            limit: the name of the limit.
            count: how many tokens the admitted jobs take.
            now_unix_ms: the current time.
            metered: the admitted jobs whose start will be reported.
        """
        stored, bucket = self.refresh(limit, now_unix_ms)
        self._unsaved.discard(limit)
        if stored.rule is None or bucket is None:
            return None
        for ticket in metered:
            self._jobs.set_pending(limit, ticket, is_pending=True)
        pending = self._jobs.pending_units(limit)
        remaining_bucket = with_pending(stored.rule, taken(stored.rule, bucket, count), pending)
        self.set_bucket(limit, remaining_bucket, stored.revision)
        return remaining_bucket

    def refund(self, limit: str, metered: Ticket | None = None, cost: int = 1) -> None:
        """Refund the tokens of a job that has not started; pass its ticket if it was metered."""
        if metered is not None:
            self._jobs.set_pending(limit, metered, is_pending=False)
        rule = self._rules.lookup(limit).rule
        if rule is not None and limit in self._buckets:
            bucket, revision = self._buckets[limit]
            pending = max(0, bucket.pending - cost * (metered is not None))
            refunded_bucket = Bucket(
                bucket.drops + cost * rule.period_ms, bucket.at_unix_ms, pending
            )
            self.set_bucket(limit, refunded_bucket, revision)
            self._unsaved.add(limit)

    def is_unsaved(self, limit: str, now_unix_ms: int) -> bool:
        """Refresh a bucket; tell whether it has an unstored refund or pending count."""
        self.refresh(limit, now_unix_ms)
        return limit in self._unsaved

    def refill_unix_ms(self, limit: str, now_unix_ms: int, needed_tokens: int = 0) -> int | None:
        """Return when a bucket gains a token that a job may wait for, or else is full again.

        `needed_tokens` is the cost of the job for which the limit saves its room, if any.

        Returns:
            None if it is full now, or the limit has no rate.
        """
        stored, bucket = self.refresh(limit, now_unix_ms)
        rule = stored.rule
        if rule is None or bucket is None:
            return None
        available_tokens = tokens(rule, bucket)
        tokens_max = rule.burst_max - bucket.pending
        if available_tokens >= tokens_max:
            return None
        if available_tokens < needed_tokens:
            return tokens_unix_ms(rule, bucket, min(needed_tokens, tokens_max))
        # Jobs also wait for the second token, if the first is reserved.
        return tokens_unix_ms(
            rule, bucket, available_tokens + 1 if available_tokens <= 1 else tokens_max
        )

    def drop_bucket(self, limit: str, now_unix_ms: int) -> bool:
        """Forget the full bucket of a limit without its own rule; return whether there was one.

        Otherwise every tenant that ever had a job would keep a key.
        """
        if self.refill_unix_ms(limit, now_unix_ms) is not None:
            return False
        is_needed = self._rules.has_own_rule(limit) or self._jobs.pending_units(limit)
        if is_needed and self._rules.has_rate(limit):
            return False
        self._unsaved.discard(limit)
        return self._buckets.pop(limit, None) is not None or limit in self._token_logs

    def refresh(self, limit: str, now_unix_ms: int) -> tuple[StoredRule, Bucket | None]:
        """Bring a limit's bucket up to date, and return its rule and that bucket.

        This refills the bucket, charges the tokens that producers took, and updates the pending
        jobs. The bucket is None if the limit has no rate.
        """
        stored = self._rules.lookup(limit)
        uncharged_entries = self._uncharged_entries.pop(limit, None)
        if stored.rule is None or not stored.rule.rate:
            return stored, None
        stored_bucket, revision = self._buckets.get(limit, (None, 0))
        bucket = bucket_of(stored, stored_bucket, revision, now_unix_ms)
        assert bucket is not None
        if uncharged_entries:
            bucket = deduct_tokens(
                stored.rule, bucket, units_after(uncharged_entries, stored.revision)
            )
        pending = self._jobs.pending_units(limit)
        if bucket.pending != pending:
            bucket = with_pending(stored.rule, bucket, pending)
            self._unsaved.add(limit)
        if refunded_units := sum(refund_in(kv.value) for kv in uncharged_entries or ()):
            refunded_bucket = deduct_tokens(stored.rule, bucket, -refunded_units)
            bucket = with_pending(stored.rule, refunded_bucket, pending)
            self._unsaved.add(limit)
        if stored_bucket is not None or pending or uncharged_entries:
            # Counted from now on, also if the clock of the previous steward was ahead.
            self.set_bucket(limit, bucket, stored.revision)
        return stored, bucket
