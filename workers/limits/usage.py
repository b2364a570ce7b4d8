"""How much of each limit is in use, as the steward counts it. No I/O.

Only the steward fills free slots, and it counts each job before it sends the step. It hears a
little later of ended jobs, and of slots that workers have passed on. Its counts can thus be too
high for a moment, but are never too low.
"""

from coord.protocol.model import KeyValue
from coord.workers.limits.lanes import Ticket
from coord.workers.limits.rule import (
    Bucket,
    Limit,
    StoredRule,
    filled,
    full,
    rule_for,
    rule_names,
    stored_rule,
    taken,
    tokens,
    tokens_unix_ms,
)


def room_of(rule: Limit | None, admitted: int, bucket: Bucket | None) -> int | None:
    """Return how many more jobs a limit admits; None for any number."""
    if rule is None:
        return None
    rooms = []
    if rule.concurrency:
        rooms.append(max(0, rule.concurrency - admitted))
    if bucket is not None:
        rooms.append(tokens(rule, bucket))
    return min(rooms)


def bucket_of(
    stored: StoredRule, kept: Bucket | None, revision: int, now_unix_ms: int
) -> Bucket | None:
    """Return what is left of a rate now; None if the rule has no rate.

    Args:
        stored: the rule.
        kept: the bucket as last counted, if ever.
        revision: when it was counted. A rule that was set after that starts with a full bucket.
        now_unix_ms: the current time.
    """
    rule = stored.rule
    if rule is None or not rule.rate:
        return None
    if kept is None or revision < stored.revision:
        return full(rule, now_unix_ms)
    return filled(rule, kept, now_unix_ms)


class Usage:
    """The rules, admitted jobs and buckets of all limits."""

    def __init__(self) -> None:
        self._rules: dict[str, StoredRule] = {}
        self._admitted: dict[str, set[Ticket]] = {}
        self._promised: set[tuple[str, Ticket]] = set()
        """Those of the admitted jobs that the store has not shown yet."""
        self._buckets: dict[str, tuple[Bucket, int]] = {}

    def set_rule(self, name: str, kv: KeyValue | None) -> None:
        """Note the key of a rule; None if it was removed, and its bucket with it."""
        if kv is None:
            self._rules.pop(name, None)
            self._buckets.pop(name, None)
        else:
            self._rules[name] = stored_rule(name, kv)

    def set_bucket(self, limit: str, bucket: Bucket, revision: int) -> None:
        """Note a bucket that was stored at a revision."""
        self._buckets[limit] = (bucket, revision)

    def revisions(self, limit: str) -> dict[str, int]:
        """Return the revision of each rule that could apply to a limit; 0 if it is not set."""
        rules = self._rules
        return {name: rules[name].revision if name in rules else 0 for name in rule_names(limit)}

    def room(self, limit: str, now_unix_ms: int) -> int | None:
        """Return how many more jobs a limit admits; None for any number."""
        stored, bucket = self._rate(limit, now_unix_ms)
        return room_of(stored.rule, len(self._admitted.get(limit, ())), bucket)

    def has_rule(self, limit: str) -> bool:
        """Tell whether a rule applies to a limit."""
        return rule_for(limit, self._rules).rule is not None

    def is_just_full(self, limit: str) -> bool:
        """Tell whether a limit counts exactly as many jobs as it allows at once."""
        rule = rule_for(limit, self._rules).rule
        return rule is not None and 0 < rule.concurrency == len(self._admitted.get(limit, ()))

    def can_pass_on(self, limit: str) -> bool:
        """Tell whether a job may take the slot of another: no token is needed, none is too many."""
        rule = rule_for(limit, self._rules).rule
        count = len(self._admitted.get(limit, ()))
        return rule is None or (not rule.rate and count <= rule.concurrency)

    def occupy(self, limit: str, ticket: Ticket) -> None:
        """Count a job that the store shows as admitted."""
        self._admitted.setdefault(limit, set()).add(ticket)
        self._promised.discard((limit, ticket))

    def promise(self, limit: str, ticket: Ticket) -> None:
        """Count a job that is about to be admitted."""
        admitted = self._admitted.setdefault(limit, set())
        if ticket not in admitted:
            admitted.add(ticket)
            self._promised.add((limit, ticket))

    def withdraw(self, limit: str, ticket: Ticket) -> None:
        """Undo `promise`, unless a worker has admitted the job meanwhile."""
        if (limit, ticket) in self._promised:
            self.release(limit, ticket)

    def release(self, limit: str, ticket: Ticket) -> None:
        """No longer count a job."""
        admitted = self._admitted.get(limit, set())
        admitted.discard(ticket)
        self._promised.discard((limit, ticket))
        if not admitted:
            self._admitted.pop(limit, None)

    def spend(self, limit: str, count: int, now_unix_ms: int) -> Bucket | None:
        """Take tokens, and return the bucket to store; None if the limit has no rate."""
        stored, bucket = self._rate(limit, now_unix_ms)
        if stored.rule is None or bucket is None:
            return None
        left = taken(stored.rule, bucket, count)
        self.set_bucket(limit, left, stored.revision)
        return left

    def refund(self, limit: str) -> None:
        """Return the token of a job that was not admitted after all."""
        rule = rule_for(limit, self._rules).rule
        if rule is not None and limit in self._buckets:
            bucket, revision = self._buckets[limit]
            more = Bucket(bucket.drops + rule.period_ms, bucket.at_unix_ms)
            self.set_bucket(limit, more, revision)

    def refill_unix_ms(self, limit: str, now_unix_ms: int) -> int | None:
        """Return when a bucket gains a token that a job may wait for, or else is full again.

        Returns:
            None if it is full now, or the limit has no rate.
        """
        stored, bucket = self._rate(limit, now_unix_ms)
        rule = stored.rule
        if rule is None or bucket is None or (left := tokens(rule, bucket)) == rule.burst_max:
            return None
        # Jobs also wait for the second token, if the first is reserved.
        return tokens_unix_ms(rule, bucket, left + 1 if left <= 1 else rule.burst_max)

    def drop_bucket(self, limit: str, now_unix_ms: int) -> bool:
        """Forget the full bucket of a limit without its own rule; return whether there was one.

        Otherwise every tenant that ever had a job would keep a key.
        """
        if limit in self._rules or self.refill_unix_ms(limit, now_unix_ms) is not None:
            return False
        return self._buckets.pop(limit, None) is not None

    def _rate(self, limit: str, now_unix_ms: int) -> tuple[StoredRule, Bucket | None]:
        stored = rule_for(limit, self._rules)
        kept, revision = self._buckets.get(limit, (None, 0))
        bucket = bucket_of(stored, kept, revision, now_unix_ms)
        if kept is not None and bucket is not None:
            # Counted from now on, also if the clock of the previous steward was ahead.
            self.set_bucket(limit, bucket, stored.revision)
        return stored, bucket
