"""The jobs that each limit has admitted, and what they cost. No I/O.

A job is named by its *ticket*, the compact form of its ID. It passes through these stages:

- *promised*: the steward is about to admit it, but the store does not show that yet.
- *admitted*: it takes a slot until it ends. Promised jobs count as admitted too.
- *pending*: it is admitted under a rate, and its worker has yet to report its start.
"""

from collections.abc import Collection, Iterable, Iterator

from coord.workers.limits.rule import (
    is_pattern,
)
from coord.workers.limits.tickets import Ticket, is_ticket, queue_in


class AdmittedJobs:
    """The admitted jobs of all limits."""

    def __init__(self) -> None:
        self._admitted: dict[str, set[Ticket]] = {}
        self._promised: set[tuple[str, Ticket]] = set()
        self._pending: dict[str, set[Ticket]] = {}
        self._costs: dict[str, dict[Ticket, int]] = {}
        """The costs of the admitted jobs, where they exceed 1."""

    def promise(self, limit: str, ticket: Ticket, cost: int = 1) -> None:
        """Count a job that is about to be admitted."""
        if cost > 1:
            self._costs.setdefault(limit, {})[ticket] = cost
        admitted = self._admitted.setdefault(limit, set())
        if ticket not in admitted:
            admitted.add(ticket)
            self._promised.add((limit, ticket))

    def occupy(self, limit: str, ticket: Ticket, cost: int = 1) -> bool:
        """Count a job that the store shows as admitted; return whether it was not counted yet."""
        if cost > 1:
            self._costs.setdefault(limit, {})[ticket] = cost
        admitted = self._admitted.setdefault(limit, set())
        is_new = ticket not in admitted
        admitted.add(ticket)
        self._promised.discard((limit, ticket))
        return is_new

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

    def is_promised(self, limit: str, ticket: Ticket) -> bool:
        """Tell whether a job is counted although the store has not shown it as admitted."""
        return (limit, ticket) in self._promised

    def count(self, limit: str) -> int:
        """Return how many jobs a limit has admitted."""
        return len(self._admitted.get(limit, ()))

    def admitted_units(self, limit: str) -> int:
        """Return the sum of the costs of a limit's admitted jobs."""
        return self._sum_costs(limit, self._admitted.get(limit, ()))

    def pending_units(self, limit: str) -> int:
        """Return the sum of the costs of a limit's pending jobs."""
        return self._sum_costs(limit, self._pending.get(limit, ()))

    def admitted(self, limits: Iterable[str]) -> Iterator[Ticket]:
        """Yield the jobs that these limits count."""
        for limit in limits:
            yield from filter(is_ticket, sorted(self._admitted.get(limit, ())))

    def pending(self, limit: str) -> Iterator[Ticket]:
        """Yield the pending jobs of a limit."""
        return filter(is_ticket, sorted(self._pending.get(limit, ())))

    def list_limits(self, name: str) -> list[str]:
        """Return the limits with admitted jobs: the one named, or those of a pattern.

        An empty name selects all.
        """
        if name and not is_pattern(name):
            return [name] if name in self._admitted else []
        return [limit for limit in self._admitted if limit.startswith(name[:-1])]

    def queues(self) -> list[str]:
        """Return the queues of the admitted jobs."""
        tickets = (*tickets for tickets in self._admitted.values())
        return sorted({queue_in(ticket) for ticket in tickets if is_ticket(ticket)})

    def _sum_costs(self, limit: str, tickets: Collection[Ticket]) -> int:
        costs = self._costs.get(limit)
        if not costs:
            return len(tickets)
        return len(tickets) + sum(cost - 1 for ticket, cost in costs.items() if ticket in tickets)
