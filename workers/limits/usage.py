"""How much of each limit is in use, as the steward counts it. No I/O.

While a job waits for a limit, only the steward fills its free slots, and it counts each job before
it sends the admission. It learns a little later of finished jobs, and of slots that workers have
passed on. It learns of the jobs that producers have admitted before it learns of a waiting one. Its
counts can thus be too high for a moment, but are never too low.
"""

from collections.abc import Container, Iterable

from coord.protocol.model import KeyValue
from coord.workers.jobs.fields.names import BUILT_IN_LIMITS
from coord.workers.limits.admitted_jobs import AdmittedJobs
from coord.workers.limits.bucket import (
    Bucket,
    tokens,
)
from coord.workers.limits.rate_buckets import RateBuckets
from coord.workers.limits.rule import (
    NUMBER_MAX,
    Limit,
)
from coord.workers.limits.rule_table import RuleTable
from coord.workers.limits.tickets import Ticket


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


class Usage:
    """Tells how much room each limit has, from its rule, its admitted jobs and its bucket.

    A limit with costs saves its room for a job that does not fit yet. Otherwise cheaper jobs would
    keep taking that room.

    Attributes:
        rules, jobs, buckets: the three parts. Change a rule and release a job through this class,
            because that also concerns the room that is saved.
        draining: the fair limits that admit nothing for now; see `fair_turns`.
    """

    def __init__(self) -> None:
        self.rules = RuleTable()
        self.jobs = AdmittedJobs()
        self.buckets = RateBuckets(self.rules, self.jobs)
        self.draining: Container[str] = ()
        self._needs: dict[str, tuple[Ticket, int]] = {}
        """The job that a limit saves its room for, and how much it needs."""
        self._last_costs: dict[str, int] = {}
        """The cost of the job that each limit has considered last."""

    def set_rule(self, name: str, kv: KeyValue | None) -> None:
        """Store a rule from its key; for None, forget the rule and its bucket."""
        self.rules.set_rule(name, kv)
        self._needs.clear()
        self._last_costs.clear()
        if kv is None:
            self.buckets.forget(name)

    def release(self, limit: str, ticket: Ticket) -> None:
        """Free a job's slot and cost units under a limit, without refunding its tokens."""
        self.jobs.release(limit, ticket)
        if limit in self._last_costs and not self.jobs.count(limit):
            del self._last_costs[limit]

    def withdraw(self, limit: str, ticket: Ticket) -> None:
        """Undo `jobs.promise`, unless a worker has admitted the job meanwhile."""
        if self.jobs.is_promised(limit, ticket):
            self.release(limit, ticket)

    def room(self, limit: str, now_unix_ms: int) -> int | None:
        """Return how many more jobs or cost units a limit admits; None for any number."""
        if limit in self.rules.pauses or limit in self.draining:
            return 0
        rule = self.rules.lookup(limit).rule
        bucket = self.buckets.refresh(limit, now_unix_ms)[1] if rule and rule.rate else None
        room = room_of(rule, self.jobs.admitted_units(limit), bucket)
        return 0 if room and self._needs and room < self._get_needed_units(limit) else room

    def fits(self, limit: str, ticket: Ticket, cost: int, room: int) -> bool:
        """Tell whether a job fits into some room; if not, the limit saves its room for that job.

        A job that costs more than the limit ever has fits when the limit has all its room.
        """
        rule = self.rules.lookup(limit).rule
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

    def refill_unix_ms(self, limit: str, now_unix_ms: int) -> int | None:
        """Return when a limit's rate next gives it more room; None if it never will."""
        return self.buckets.refill_unix_ms(limit, now_unix_ms, self._get_needed_units(limit))

    def forbids(self, limit: str, admitted_revision: int) -> bool:
        """Tell whether a job that was admitted at a revision must not start under a limit.

        This is true if the limit is paused. It is also true if the rule was set after that
        revision, and either has a rate or allows fewer concurrent jobs or cost units than are
        admitted. The window of a fair rule can shrink at any time.
        """
        if limit in self.rules.pauses:
            return True
        stored = self.rules.lookup(limit)
        is_newer = stored.revision > admitted_revision
        if stored.rule is None or not (is_newer or stored.rule.fair):
            return False
        if is_newer and stored.rule.rate:
            return True
        return self.jobs.admitted_units(limit) > stored.rule.concurrency

    def list_enforced_limits(self, name: str = "") -> list[str]:
        """Return the user-defined limits that have admitted jobs, and a rule or a pause.

        `name` selects one limit or the limits that match a pattern; "" selects all.
        """
        return [
            limit
            for limit in self.jobs.list_limits(name)
            if not limit.startswith(BUILT_IN_LIMITS)
            and (self.rules.has_rule(limit) or limit in self.rules.pauses)
        ]

    def list_blocking_jobs(self, limit: str) -> Iterable[Ticket]:
        """Return the admitted jobs that may keep a limit from admitting others.

        With a concurrency rule, these are all admitted jobs; otherwise only those whose start is
        yet to be reported.
        """
        rule = self.rules.lookup(limit).rule
        if rule is not None and rule.concurrency:
            return self.jobs.admitted([limit])
        return self.jobs.pending(limit)

    def is_just_full(self, limit: str, slots_max: int) -> bool:
        """Tell whether a concurrency limit of at most `slots_max` is exactly full."""
        rule = self.rules.lookup(limit).rule
        count = self.jobs.count(limit)
        return rule is not None and 0 < rule.concurrency == count <= slots_max

    def can_pass_on(self, limit: str) -> bool:
        """Tell whether slots may be handed over: no rate, cost or pause, and no excess jobs."""
        rule = self.rules.lookup(limit).rule
        count = self.jobs.count(limit)
        is_free = rule is None or (not (rule.rate or rule.cost) and count <= rule.concurrency)
        return is_free and limit not in self.rules.pauses and limit not in self.draining

    def _get_needed_units(self, limit: str) -> int:
        """Return the units that a limit is saving up for a costly job; 0 if there is none."""
        return self._needs[limit][1] if limit in self._needs else 0
