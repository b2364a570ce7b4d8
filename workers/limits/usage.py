"""How much of each limit is in use, as the steward counts it. No I/O.

While a job waits for a limit, only the steward fills its free slots, and it counts each job before
it sends the admission. It learns a little later of finished jobs, and of slots that workers have
passed on. It learns of the jobs that producers have admitted before it learns of a waiting one. Its
counts can thus be too high for a moment, but are never too low.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache

from attrs import evolve

from coord.protocol.model import KeyValue
from coord.workers.jobs.admission.direct_admission import SUMMED_MAX
from coord.workers.jobs.fields.limit_names import rule_names
from coord.workers.jobs.fields.names import BUILT_IN_LIMITS
from coord.workers.jobs.job import Job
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
    NUMBER_MAX,
    Limit,
    StoredRule,
    is_pattern,
    rule_for,
    stored_rule,
    with_window,
)
from coord.workers.limits.tickets import Ticket, is_ticket, queue_in
from coord.workers.limits.token_log import BALANCE, refund_in, units_after, units_in

REMEMBERED_MAX = 8192  # limits whose rule is not looked up again


def room_of(rule: Limit | None, admitted: int, bucket: Bucket | None) -> int | None:
    """Return how many more jobs a limit admits; None for any number."""
    if rule is None:
        return None
    slots = max(0, rule.concurrency - admitted)
    if bucket is None:
        return slots
    return min(slots, tokens(rule, bucket)) if rule.concurrency else tokens(rule, bucket)


def capacity(rule: Limit) -> int:
    """Return the smaller of a rule's concurrency and burst, ignoring any that it lacks."""
    return min(filter(None, (rule.concurrency, rule.rate and rule.burst_max)), default=NUMBER_MAX)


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


class Usage:
    """The rules, admitted jobs and buckets of all limits.

    A ticket is the compact form of a job's ID. A bucket holds the tokens of a rate limit. Its
    token log is a stored balance, followed by an entry for the tokens that each producer has taken
    since. A metered job is "pending" from its admission until its worker reports the start.
    """

    def __init__(self) -> None:
        self._rules: dict[str, StoredRule] = {}
        self._rule_of = lru_cache(REMEMBERED_MAX)(self._find_rule)
        self._windows: Mapping[str, int] = {}
        self.fair_limits: set[str] = set()
        """The limits whose rule is fair."""
        self.draining: Container[str] = ()
        """The fair limits that admit nothing for now; see `fair_turns`."""
        self._admitted: dict[str, set[Ticket]] = {}
        self._promised: set[tuple[str, Ticket]] = set()
        """The admitted jobs that the store has not shown yet."""
        self._pending: dict[str, set[Ticket]] = {}
        """The admitted jobs whose start is yet to be reported."""
        self._buckets: dict[str, tuple[Bucket, int]] = {}
        self._costs: dict[str, dict[Ticket, int]] = {}
        """The costs of the admitted jobs, where they exceed 1."""
        self._needs: dict[str, tuple[Ticket, int]] = {}
        """The job that a limit saves its room for, and how much it needs."""
        self._last_costs: dict[str, int] = {}
        self._pauses: dict[str, set[bytes]] = {}
        self._unsaved: set[str] = set()
        """The limits whose stored bucket has another number of pending jobs."""
        self._token_logs: dict[str, dict[bytes, int]] = {}
        """The tokens in each key of the token logs."""
        self._uncharged_entries: dict[str, list[KeyValue]] = {}
        """The token log entries whose tokens are yet to be taken from the buckets."""

    def set_rule(self, name: str, kv: KeyValue | None) -> None:
        """Store a rule from its key; for None, forget the rule and its bucket."""
        self._rule_of.cache_clear()
        self._needs.clear()
        self._last_costs.clear()
        if kv is None:
            self._rules.pop(name, None)
            self._buckets.pop(name, None)
            self._unsaved.discard(name)
        else:
            self._rules[name] = stored_rule(name, kv)
        rule = self._rules[name].rule if kv else None
        (self.fair_limits.add if rule and rule.fair else self.fair_limits.discard)(name)

    def set_windows(self, windows: Mapping[str, int]) -> list[str]:
        """Store the windows of all fair limits; return the limits whose window has changed."""
        changed = [limit for limit, size in windows.items() if size != self._windows.get(limit)]
        self._windows = windows
        if changed:
            self._rule_of.cache_clear()
        return changed

    def _find_rule(self, limit: str) -> StoredRule:
        """Return the rule that applies to a limit; see `fair_windows` for a fair one."""
        stored = rule_for(limit, self._rules)
        if stored.rule and stored.rule.fair:
            return evolve(stored, rule=with_window(stored.rule, self._windows.get(limit, 1)))
        return stored

    def set_pause(self, limit: str, pause: bytes, *, is_set: bool) -> None:
        """Note that a pause has begun or ended."""
        pauses = self._pauses.setdefault(limit, set())
        (pauses.add if is_set else pauses.discard)(pause)
        if not pauses:
            del self._pauses[limit]

    def set_bucket(self, limit: str, bucket: Bucket, revision: int) -> None:
        """Note a bucket that was stored at a revision."""
        self._buckets[limit] = (bucket, revision)

    def revisions(self, limit: str) -> tuple[tuple[str, int], ...]:
        """Return each rule that could apply to a limit, with its revision; 0 if it is not set."""
        rules = self._rules
        names = rule_names(limit)
        return tuple([(name, rules[name].revision if name in rules else 0) for name in names])

    def room(self, limit: str, now_unix_ms: int) -> int | None:
        """Return how many more jobs or cost units a limit admits; None for any number."""
        if limit in self._pauses or limit in self.draining:
            return 0
        rule = self._rule_of(limit).rule
        bucket = self._refresh_bucket(limit, now_unix_ms)[1] if rule and rule.rate else None
        room = room_of(rule, self._sum_units(limit, self._admitted), bucket)
        return 0 if room and self._needs and room < self._get_needed_units(limit) else room

    # --- costs ---

    def has_cost(self, limit: str) -> bool:
        """Tell whether a limit counts units, of which a job may take several."""
        rule = self._rule_of(limit).rule
        return rule is not None and bool(rule.cost)

    def cost(self, limit: str, job: Job) -> int | None:
        """Return how many units of a limit a job takes; None if it has no valid cost."""
        rule = self._rule_of(limit).rule
        return 1 if rule is None else rule.cost_of(job)

    def fits(self, limit: str, ticket: Ticket, cost: int, room: int) -> bool:
        """Tell whether a job fits into some room; if not, the limit saves its room for that job.

        A job that costs more than the limit ever has fits when the limit has all its room.
        """
        rule = self._rule_of(limit).rule
        assert rule is not None
        self._last_costs[limit] = need = min(cost, capacity(rule))
        if need <= room:
            self._needs.pop(limit, None)
        else:
            self._needs[limit] = (ticket, need)
        return need <= room

    def saved_for(self) -> set[Ticket]:
        """Return the jobs that limits save their room for."""
        return {ticket for ticket, _ in self._needs.values()}

    def estimate_job_count(self, limit: str, room: int) -> int:
        """Estimate how many jobs to read for `room` units, from the cost of the last job."""
        return min(room, room // self._last_costs[limit] + 2) if limit in self._last_costs else room

    def _get_needed_units(self, limit: str) -> int:
        """Return the units that a limit is saving up for a costly job; 0 if there is none."""
        return self._needs[limit][1] if limit in self._needs else 0

    def _sum_units(self, limit: str, tickets_by_limit: dict[str, set[Ticket]]) -> int:
        """Sum the costs of the jobs that `tickets_by_limit` lists for a limit."""
        tickets = tickets_by_limit.get(limit, ())
        costs = self._costs.get(limit)
        if not costs:
            return len(tickets)
        return len(tickets) + sum(cost - 1 for ticket, cost in costs.items() if ticket in tickets)

    # --- counting ---

    def has_rule(self, limit: str) -> bool:
        """Tell whether a rule applies to a limit."""
        return self._rule_of(limit).rule is not None

    def has_rate(self, limit: str) -> bool:
        """Tell whether a rule with a rate applies to a limit."""
        rule = self._rule_of(limit).rule
        return rule is not None and rule.rate > 0

    def forbids(self, limit: str, admitted_revision: int) -> bool:
        """Tell whether a job that was admitted at a revision must not start under a limit.

        This is true if the limit is paused. It is also true if the rule was set after that
        revision, and either has a rate or allows fewer concurrent jobs or cost units than are
        admitted. The window of a fair rule can shrink at any time.
        """
        if limit in self._pauses:
            return True
        stored = self._rule_of(limit)
        is_newer = stored.revision > admitted_revision
        if stored.rule is None or not (is_newer or stored.rule.fair):
            return False
        if is_newer and stored.rule.rate:
            return True
        return self._sum_units(limit, self._admitted) > stored.rule.concurrency

    def list_enforced_limits(self, name: str = "") -> list[str]:
        """Return the user-defined limits that have admitted jobs, and a rule or a pause.

        `name` selects one limit or the limits that match a pattern; "" selects all.
        """
        if name and not is_pattern(name):
            limits = [name] if name in self._admitted else []
        else:
            limits = [limit for limit in self._admitted if limit.startswith(name[:-1])]
        user_limits = (limit for limit in limits if not limit.startswith(BUILT_IN_LIMITS))
        return [limit for limit in user_limits if self.has_rule(limit) or limit in self._pauses]

    def admitted(self, limits: Iterable[str]) -> Iterator[Ticket]:
        """Yield the jobs that these limits count."""
        for limit in limits:
            yield from filter(is_ticket, sorted(self._admitted.get(limit, ())))

    def list_blocking_jobs(self, limit: str) -> Iterable[Ticket]:
        """Return the admitted jobs that may keep a limit from admitting others.

        With a concurrency rule, these are all admitted jobs; otherwise only those whose start is
        yet to be reported.
        """
        rule = self._rule_of(limit).rule
        if rule is not None and rule.concurrency:
            return self.admitted([limit])
        return filter(is_ticket, sorted(self._pending.get(limit, ())))

    def queues(self) -> list[str]:
        """Return the queues of the admitted jobs."""
        tickets = (*tickets for tickets in self._admitted.values())
        return sorted({queue_in(ticket) for ticket in tickets if is_ticket(ticket)})

    def is_just_full(self, limit: str, slots_max: int) -> bool:
        """Tell whether a concurrency limit of at most `slots_max` is exactly full."""
        rule = self._rule_of(limit).rule
        count = len(self._admitted.get(limit, ()))
        return rule is not None and 0 < rule.concurrency == count <= slots_max

    def can_pass_on(self, limit: str) -> bool:
        """Tell whether slots may be handed over: no rate, cost or pause, and no excess jobs."""
        rule = self._rule_of(limit).rule
        count = len(self._admitted.get(limit, ()))
        is_free = rule is None or (not (rule.rate or rule.cost) and count <= rule.concurrency)
        return is_free and limit not in self._pauses and limit not in self.draining

    def set_pending(self, limit: str, ticket: Ticket, *, is_pending: bool) -> bool:
        """Record whether an admitted job is yet to start; True if it stops being pending."""
        if is_pending:
            self._pending.setdefault(limit, set()).add(ticket)
            return False
        pending = self._pending.get(limit)
        if pending is None or ticket not in pending:
            return False
        pending.remove(ticket)
        if not pending:
            del self._pending[limit]
        return True

    def occupy(self, limit: str, ticket: Ticket, cost: int = 1) -> bool:
        """Count a job that the store shows as admitted; return whether it was not counted yet."""
        if cost > 1:
            self._costs.setdefault(limit, {})[ticket] = cost
        admitted = self._admitted.setdefault(limit, set())
        is_new = ticket not in admitted
        admitted.add(ticket)
        self._promised.discard((limit, ticket))
        return is_new

    def promise(self, limit: str, ticket: Ticket, cost: int = 1) -> None:
        """Count a job that is about to be admitted."""
        if cost > 1:
            self._costs.setdefault(limit, {})[ticket] = cost
        admitted = self._admitted.setdefault(limit, set())
        if ticket not in admitted:
            admitted.add(ticket)
            self._promised.add((limit, ticket))

    def withdraw(self, limit: str, ticket: Ticket) -> None:
        """Undo `promise`, unless a worker has admitted the job meanwhile."""
        if (limit, ticket) in self._promised:
            self.release(limit, ticket)

    def release(self, limit: str, ticket: Ticket) -> None:
        """Free a job's slot and cost units under a limit, without refunding its tokens."""
        if admitted := self._admitted.get(limit):
            admitted.discard(ticket)
        self._promised.discard((limit, ticket))
        if limit in self._costs:
            self._costs[limit].pop(ticket, None)
        if not admitted:
            self._admitted.pop(limit, None)
            self._costs.pop(limit, None)
            self._last_costs.pop(limit, None)

    # --- rates ---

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
        stored, bucket = self._refresh_bucket(limit, now_unix_ms)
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
        rule = self._rule_of(limit).rule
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
        stored, bucket = self._refresh_bucket(limit, now_unix_ms)
        self._unsaved.discard(limit)
        if stored.rule is None or bucket is None:
            return None
        for ticket in metered:
            self.set_pending(limit, ticket, is_pending=True)
        pending = self._sum_units(limit, self._pending)
        remaining_bucket = with_pending(stored.rule, taken(stored.rule, bucket, count), pending)
        self.set_bucket(limit, remaining_bucket, stored.revision)
        return remaining_bucket

    def refund(self, limit: str, metered: Ticket | None = None, cost: int = 1) -> None:
        """Refund the tokens of a job that has not started; pass its ticket if it was metered."""
        if metered is not None:
            self.set_pending(limit, metered, is_pending=False)
        rule = self._rule_of(limit).rule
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
        self._refresh_bucket(limit, now_unix_ms)
        return limit in self._unsaved

    def refill_unix_ms(self, limit: str, now_unix_ms: int) -> int | None:
        """Return when a bucket gains a token that a job may wait for, or else is full again.

        Returns:
            None if it is full now, or the limit has no rate.
        """
        stored, bucket = self._refresh_bucket(limit, now_unix_ms)
        rule = stored.rule
        if rule is None or bucket is None:
            return None
        available_tokens = tokens(rule, bucket)
        tokens_max = rule.burst_max - bucket.pending
        if available_tokens >= tokens_max:
            return None
        if available_tokens < self._get_needed_units(limit):
            return tokens_unix_ms(rule, bucket, min(self._get_needed_units(limit), tokens_max))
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
        if (limit in self._rules or limit in self._pending) and self.has_rate(limit):
            return False
        self._unsaved.discard(limit)
        return self._buckets.pop(limit, None) is not None or limit in self._token_logs

    def _refresh_bucket(self, limit: str, now_unix_ms: int) -> tuple[StoredRule, Bucket | None]:
        """Bring a limit's bucket up to date, and return its rule and that bucket.

        This refills the bucket, charges the tokens that producers took, and updates the pending
        jobs. The bucket is None if the limit has no rate.
        """
        stored = self._rule_of(limit)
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
        pending = self._sum_units(limit, self._pending)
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
