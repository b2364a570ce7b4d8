"""Which parked jobs could start if their limits admitted them. No I/O.

Only those are in `lanes`, and so take turns, slots and tokens. The others are withheld: their queue
is closed or has no worker for them, an older job has their order key, or a durable function with
their debounce key has started and not ended.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from coord.workers.jobs.calls.order import is_partition_limit, line_limit_in, width_of
from coord.workers.jobs.fields.names import BUILT_IN_LIMITS, DEBOUNCE_LIMITS
from coord.workers.jobs.job import enqueued_revision
from coord.workers.limits.lanes import STEPS_MAX, Lanes
from coord.workers.limits.tickets import Ticket, number_of, queue_in

Limits = tuple[str, ...]


class Backlog:
    """All parked jobs that wait for limits.

    A ticket is the compact form of a job's ID. A queue's access is a cutoff revision: only jobs
    enqueued before it may start. A line lists the jobs of one order key or debounce key.

    Attributes:
        lanes: the jobs that could start.
        unknown: queues whose jobs are withheld until `set_access` is called for them.
        blocked: order keys for which a job has been found to wait; cleared by the reader.
    """

    def __init__(self) -> None:
        self.lanes = Lanes()
        self.unknown: dict[str, None] = {}
        self.blocked: dict[str, None] = {}
        self._access: dict[str, int] = {}
        self._withheld: dict[str, dict[Ticket, Limits]] = {}
        self._lines: dict[str, list[bytes]] = {}
        """The numbers of the jobs of each order key, sorted."""
        self._behind: dict[bytes, tuple[Ticket, Limits]] = {}
        """The jobs that wait for their turn in a line, by number."""
        self._debounced: dict[str, dict[bytes, None]] = {}
        """For each debounce key with a line, the numbers of the jobs that it has held back."""
        self._departed: set[Ticket] | None = None
        """The jobs removed during `choosing`; None outside that block."""
        self._unsorted: list[Ticket] = []
        """Jobs whose queue has opened or closed; the last is moved first."""

    @property
    def is_settled(self) -> bool:
        """Whether there is nothing to decide until a job is added or a limit is woken."""
        return self.lanes.is_settled and not (self.unknown or self._unsorted)

    def add(self, ticket: Ticket, limits: Iterable[str]) -> None:
        """Add a job, or more limits to one that was added before."""
        names = self._get_limits_or_withhold(ticket, limits)
        if names is not None:
            # A built-in limit would give each job a lane, and its tenant a turn for each.
            self.lanes.add(ticket, [name for name in names if not name.startswith(BUILT_IN_LIMITS)])

    def put_back(self, ticket: Ticket, limits: Iterable[str]) -> None:
        """Add a job that was chosen and not admitted, so that it waits for each of these limits."""
        names = self._get_limits_or_withhold(ticket, limits)
        if names is not None:
            self.lanes.add(ticket, names)

    def withhold(self, ticket: Ticket, limits: Limits) -> None:
        """Add a job that was chosen, but must wait until the access to its queue changes."""
        self._withheld.setdefault(queue_in(ticket), {})[ticket] = limits

    def remove(self, ticket: Ticket) -> None:
        """Remove a job, if it is there."""
        if not self.lanes.remove(ticket):
            self._take_withheld(ticket)
        if self._departed is not None:
            self._departed.add(ticket)

    def arrive(self, ticket: Ticket, limits: Iterable[str]) -> None:
        """Add a job that the store shows as waiting."""
        if self._departed:
            self._departed.discard(ticket)
        self.add(ticket, limits)

    @contextmanager
    def choosing(self) -> Iterator[None]:
        """Track the jobs that leave during a block, and remove them again when it ends.

        A round may put a chosen job back after the watch has reported its removal. That stale job
        must not stay: while no job really waits, producers may fill a limit before the steward sees
        it.
        """
        departed: set[Ticket] = set()
        self._departed = departed
        yield
        self._departed = None
        for ticket in departed:
            self.remove(ticket)

    # --- queues ---

    def set_access(self, queue: str, enqueued_before: int) -> None:
        """Let only those jobs of a queue take turns that were enqueued before a revision.

        It takes effect with `sort_some`.
        """
        self.unknown.pop(queue, None)
        previous_cutoff = self._access.get(queue, 0)
        self._access[queue] = enqueued_before
        tickets = list(self._withheld.get(queue, ())) if enqueued_before else []
        if enqueued_before < previous_cutoff:
            tickets += self.lanes.tickets_in(queue)
        self._unsorted += sorted(tickets, reverse=True)

    def expect(self, queue: str) -> None:
        """Request a read of a queue's access, even if the queue has no parked job."""
        if queue not in self._access:
            self.unknown[queue] = None

    def sort_some(self) -> bool:
        """Move some jobs into the lanes or out of them; return whether more remain to be moved."""
        for _ in range(min(STEPS_MAX, len(self._unsorted))):
            ticket = self._unsorted.pop()
            if ticket in self.lanes or ticket in self._withheld.get(queue_in(ticket), ()):
                self.add(ticket, ())
        return bool(self._unsorted)

    def queues(self) -> set[str]:
        """Return the queues with jobs that are in a lane or wait for their queue."""
        return {*self._withheld, *self.lanes.queues()}

    def forget(self, queue: str) -> None:
        """Forget the access to a queue that is not among `queues`."""
        self._access.pop(queue, None)

    # --- order keys ---

    def enter_line(self, limit: str, number: bytes) -> None:
        """Add a job to the line of its order key or debounce key, whether it is parked or not."""
        line = self._lines.setdefault(limit, [])
        index = bisect_left(line, number)
        if line[index : index + 1] != [number]:
            line.insert(index, number)

    def leave_line(self, limit: str, number: bytes) -> None:
        """Remove a job from a key's line, and release the jobs whose turn has now come."""
        line = self._lines.get(limit, [])
        index = bisect_left(line, number)
        if line[index : index + 1] != [number]:
            return
        del line[index]
        if not line:
            del self._lines[limit]
            for waiting_number in self._debounced.pop(limit, ()):
                if waiting_number in self._behind:
                    self.add(self._behind[waiting_number][0], ())
        else:
            width = width_of(limit)
            if index < width <= len(line) and line[width - 1] in self._behind:
                self.add(self._behind[line[width - 1]][0], ())

    def has_correction(self, limit: str) -> bool:
        """Tell whether a limit is the order key of a partition with more than one job in line."""
        return len(self._lines.get(limit, ())) > 1 and is_partition_limit(limit)

    def is_first(self, ticket: Ticket, limits: Iterable[str]) -> bool:
        """Tell whether it is a job's turn in the line of its order key or debounce key, if any."""
        if not self._lines:
            return True
        limit = line_limit_in(limits)
        line = self._lines.get(limit)
        if line and limit.startswith(DEBOUNCE_LIMITS):
            return number_of(ticket) in line
        return not line or bisect_left(line, number_of(ticket)) < width_of(limit)

    def _get_limits_or_withhold(self, ticket: Ticket, limits: Iterable[str]) -> Limits | None:
        """Return all known limits of a job that could start; else withhold it and return None."""
        names = (*limits, *self._take_withheld(ticket))
        queue = queue_in(ticket)
        is_first = self.is_first(ticket, names)
        cutoff_revision = self._access.get(queue)
        if is_first and cutoff_revision is not None and enqueued_revision(ticket) < cutoff_revision:
            return names
        names = tuple(dict.fromkeys((*names, *self.lanes.limits_of(ticket))))
        self.lanes.remove(ticket)
        if not is_first:
            if self._departed and ticket in self._departed:
                return None  # it must not displace a replacement that has its number
            self._behind[number_of(ticket)] = (ticket, names)
            limit = line_limit_in(names)
            self.blocked[limit] = None
            if limit.startswith(DEBOUNCE_LIMITS):
                self._debounced.setdefault(limit, {})[number_of(ticket)] = None
            return None
        self.withhold(ticket, names)
        if cutoff_revision is None:
            self.unknown[queue] = None
        return None

    def _take_withheld(self, ticket: Ticket) -> Limits:
        """Remove a job from those that are withheld; return its limits, or () if it is not."""
        behind = self._behind.get(number_of(ticket)) if self._behind else None
        if behind and behind[0] == ticket:  # a debounced job's replacement has the same number
            del self._behind[number_of(ticket)]
            return behind[1]
        if not self._withheld or not (withheld := self._withheld.get(queue_in(ticket))):
            return ()
        limits = withheld.pop(ticket, ())
        if not withheld:
            del self._withheld[queue_in(ticket)]
        return limits
