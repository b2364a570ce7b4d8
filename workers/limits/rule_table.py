"""The steward's copy of the rules and pauses of all limits. No I/O."""

from collections.abc import Mapping
from functools import lru_cache

from attrs import evolve

from coord.protocol.model import KeyValue
from coord.workers.jobs.fields.limit_names import rule_names
from coord.workers.jobs.job import Job
from coord.workers.limits.rule import (
    StoredRule,
    rule_for,
    stored_rule,
    with_window,
)

REMEMBERED_MAX = 8192  # limits whose rule is not looked up again


class RuleTable:
    """Tells which rule applies to a limit: its own, or that of a pattern.

    Attributes:
        lookup: returns the rule that applies to a limit, with the revision at which it was set.
        fair_limits: the limits whose rule is fair.
        pauses: the pauses of each limit that has any.
    """

    def __init__(self) -> None:
        self.lookup = lru_cache(REMEMBERED_MAX)(self._find_rule)
        self.fair_limits: set[str] = set()
        self.pauses: dict[str, set[bytes]] = {}
        self._rules: dict[str, StoredRule] = {}
        self._windows: Mapping[str, int] = {}

    def set_rule(self, name: str, kv: KeyValue | None) -> None:
        """Store a rule from its key; for None, forget the rule."""
        self.lookup.cache_clear()
        if kv is None:
            self._rules.pop(name, None)
        else:
            self._rules[name] = stored_rule(name, kv)
        rule = self._rules[name].rule if kv else None
        (self.fair_limits.add if rule and rule.fair else self.fair_limits.discard)(name)

    def set_windows(self, windows: Mapping[str, int]) -> list[str]:
        """Store the windows of all fair limits; return the limits whose window has changed."""
        changed = [limit for limit, size in windows.items() if size != self._windows.get(limit)]
        self._windows = windows
        if changed:
            self.lookup.cache_clear()
        return changed

    def set_pause(self, limit: str, pause: bytes, *, is_set: bool) -> None:
        """Note that a pause has begun or ended."""
        pauses = self.pauses.setdefault(limit, set())
        (pauses.add if is_set else pauses.discard)(pause)
        if not pauses:
            del self.pauses[limit]

    def revisions(self, limit: str) -> tuple[tuple[str, int], ...]:
        """Return each rule that could apply to a limit, with its revision; 0 if it is not set."""
        rules = self._rules
        names = rule_names(limit)
        return tuple([(name, rules[name].revision if name in rules else 0) for name in names])

    def has_rule(self, limit: str) -> bool:
        """Tell whether a rule applies to a limit."""
        return self.lookup(limit).rule is not None

    def has_own_rule(self, limit: str) -> bool:
        """Tell whether a rule is set for exactly this name."""
        return limit in self._rules

    def has_rate(self, limit: str) -> bool:
        """Tell whether a rule with a rate applies to a limit."""
        rule = self.lookup(limit).rule
        return rule is not None and rule.rate > 0

    def has_cost(self, limit: str) -> bool:
        """Tell whether a limit counts units, of which a job may take several."""
        rule = self.lookup(limit).rule
        return rule is not None and bool(rule.cost)

    def cost(self, limit: str, job: Job) -> int | None:
        """Return how many units of a limit a job takes; None if it has no valid cost."""
        rule = self.lookup(limit).rule
        return 1 if rule is None else rule.cost_of(job)

    def _find_rule(self, limit: str) -> StoredRule:
        """Return the rule that applies to a limit; see `fair_windows` for a fair one."""
        stored = rule_for(limit, self._rules)
        if stored.rule and stored.rule.fair:
            return evolve(stored, rule=with_window(stored.rule, self._windows.get(limit, 1)))
        return stored
