"""The order in which parked jobs get the free slots of their limits. No I/O.

Jobs with the same priority and the same limits form a lane, oldest first. Lanes of one priority
take turns: the first lane whose limits all have room admits one job, and goes to the back.

That alone would starve a job whose limits are never free at the same moment. So a lane that waits
for the same limit a second time in one turn reserves a slot at the other limits it has waited for,
as far as they are less shared than that one. A limit has at most one reserved slot, and only lanes
further back respect it. The first lane thus yields to nobody, and there is no deadlock. Each lane
waits at one full limit, and is not looked at until that has room. Lanes that have waited for the
same limits move between them as one group, so a decision costs the same however many wait.

Lanes span all queues, and those with a higher priority go first. New lanes start at the back. A
lane with a full limit is skipped, but keeps its position.

Tenants that each have one lane under a shared limit never wait because of a reserved slot.
"""

import heapq
import itertools
import sys
from bisect import bisect_left, insort
from collections.abc import Callable, Iterable
from operator import attrgetter

from attrs import define, field

from coord.workers.limits.tickets import ITEM_CHARS, Ticket

STEPS_MAX = 4096  # per decision, so that the event loop is never held for long
ALONE_JOBS_MAX = 32  # per turn of a lane that shares none of its limits
_ENTRANCE = ""  # a limit that is never full, where lanes begin their turn

FreeCapacity = Callable[[str], int | None]
"""Returns how many more jobs a limit admits; None for any number."""

LaneKey = tuple[int, tuple[str, ...]]
"""The first byte of a lane's tickets, and its limits, sorted."""

_Rank = tuple[int, int]  # priority, turn
_rank = attrgetter("rank")


@define(eq=False)
class _Lane:
    """The parked jobs that have the same priority and the same limits."""

    priority: int
    names: tuple[str, ...]
    limits: list[_Limit]  # the least shared first
    tickets: list[Ticket] = field(factory=list)  # a heap; may contain jobs that have left
    size: int = 0
    queues: dict[bytes, int] = field(factory=dict)  # number of jobs in each
    streak: int = 0  # jobs chosen since the lane was last empty
    rank: _Rank = (0, 0)  # the lowest goes first
    group: _Group | None = None  # None before its first turn

    def count(self, ticket: Ticket, change: int) -> None:
        """Adjust the job counts by `change`, and tell the limits if a queue appears or empties."""
        queue = ticket[ITEM_CHARS:]
        self.size += change
        previous_count = self.queues.get(queue, 0)
        if count := previous_count + change:
            self.queues[queue] = count
        else:
            del self.queues[queue]
        if not (previous_count and count):
            for limit in self.limits:
                limit.count((queue, self.priority), 1 if count else -1)


@define(eq=False)
class _Group:
    """The lanes that have waited for the same limits in their turn, and now wait `at` one."""

    waited: frozenset[str]
    at: _Limit
    lanes: list[_Lane] = field(factory=list)  # by rank

    @property
    def rank(self) -> _Rank:
        """The rank of the group's first lane."""
        return self.lanes[0].rank


@define(eq=False)
class _Limit:
    """One limit: how many lanes are under it, which wait for it, and which reserves a slot."""

    name: str
    lanes: int = 0
    lanes_ever: int = 0  # also counts lanes that came and went, as those of quiet tenants do
    groups: list[_Group] = field(factory=list)  # those that wait here, by rank
    reserved_by: _Lane | None = None
    rivals: dict[tuple[bytes, int], int] = field(factory=dict)  # lanes, by queue and priority

    def count(self, rival: tuple[bytes, int], change: int) -> None:
        """Adjust the number of lanes that have jobs of one (queue, priority) under this limit."""
        if count := self.rivals.get(rival, 0) + change:
            self.rivals[rival] = count
        else:
            del self.rivals[rival]

    def is_full_for(self, lane: _Lane, room: int) -> bool:
        """Tell whether there is no room, or the last slot is reserved for an earlier lane."""
        if room == 1 and self.reserved_by is not None:
            return self.reserved_by.rank < lane.rank
        return room <= 0


class _RemainingCapacity(dict[str, int]):
    """The room that is left during one decision; each limit is asked for it once."""

    def __init__(self, room: FreeCapacity) -> None:
        super().__init__({_ENTRANCE: sys.maxsize})
        self._room = room

    def __missing__(self, name: str) -> int:
        room = self._room(name)
        self[name] = remaining_room = sys.maxsize if room is None else room
        return remaining_room


class Lanes:
    """The parked jobs that could start, grouped in lanes that take turns at their limits.

    A ticket is the compact form of a job's ID. Tickets sort by priority, and then by age. A limit
    is "woken" when it may have room for its first waiting lane; `choose` looks only at those.

    Attributes:
        touched: the limits with a new job, or whose room has changed; cleared by the reader.
    """

    def __init__(self) -> None:
        self.touched: dict[str, None] = {}
        self._lane_of: dict[Ticket, _Lane] = {}
        self._lanes: dict[LaneKey, _Lane] = {}
        self._new: dict[_Lane, None] = {}
        self._groups: dict[frozenset[str], _Group] = {}
        self._limits = {_ENTRANCE: _Limit(_ENTRANCE)}
        self._woken: list[tuple[_Rank, str]] = []  # a heap of limits, by their first lane
        self._turns = itertools.count()

    @property
    def is_settled(self) -> bool:
        """Whether `choose` has nothing to do until a job is added or a limit is woken."""
        return not self._woken and not self._new

    def __contains__(self, ticket: Ticket) -> bool:
        return ticket in self._lane_of

    @property
    def is_empty(self) -> bool:
        """Whether there is no job."""
        return not self._lanes

    def limits_of(self, ticket: Ticket) -> tuple[str, ...]:
        """Return the limits of a job's lane; () if it is not there."""
        return lane.names if (lane := self._lane_of.get(ticket)) else ()

    def queues(self) -> set[str]:
        """Return the queues of the jobs."""
        return {
            queue.decode(errors="replace") for lane in self._lanes.values() for queue in lane.queues
        }

    def rivals(self, limit: str) -> list[tuple[str, int]]:
        """Return the distinct (queue, priority rank) pairs of the jobs that wait for a limit."""
        rivals = self._limits[limit].rivals if limit in self._limits else ()
        return [(queue.decode(errors="replace"), rank) for queue, rank in rivals]

    def tickets_in(self, queue: str) -> list[Ticket]:
        """Return the jobs of a queue, and perhaps some that have left."""
        name = queue.encode()
        lanes = (lane for lane in self._lanes.values() if name in lane.queues)
        return [ticket for lane in lanes for ticket in lane.tickets if ticket[ITEM_CHARS:] == name]

    def needs(self, limit: str) -> bool:
        """Tell whether any job is under a limit."""
        return limit in self._limits

    def limits(self, prefix: str) -> list[str]:
        """Return the limits that jobs are under, as far as their names begin with `prefix`."""
        return [name for name in self._limits if name.startswith(prefix)]

    def is_alone(self, lane: LaneKey, limits: Iterable[str]) -> bool:
        """Tell whether a lane has jobs, and no other lane is under these of its limits."""
        return lane in self._lanes and all(self._limits[name].lanes == 1 for name in limits)

    def streak(self, lane: LaneKey) -> int:
        """Return how many jobs were chosen from a lane since it was last empty."""
        return self._lanes[lane].streak if lane in self._lanes else 0

    def set_streak(self, lane: LaneKey, streak: int) -> None:
        """Set the count that `streak` returns, unless the lane is empty."""
        if lane in self._lanes:
            self._lanes[lane].streak = streak

    def add(self, ticket: Ticket, limits: Iterable[str]) -> None:
        """Add a job, or more limits to one that was added before."""
        if current_lane := self._lane_of.get(ticket):
            limits = {*current_lane.names, *limits}
            if len(limits) == len(current_lane.names):
                return
            self.remove(ticket)
        key = (ticket[0], tuple(sorted(set(limits))))
        lane = self._lane_of[ticket] = self._lanes.get(key) or self._create_lane(*key)
        heapq.heappush(lane.tickets, ticket)
        lane.count(ticket, 1)
        self.touch(lane.names)

    def touch(self, names: Iterable[str]) -> None:
        """Note limits in `touched`, as far as jobs wait for them."""
        for name in names:
            if name in self._limits:
                self.touched[name] = None

    def remove(self, ticket: Ticket) -> bool:
        """Remove a job; return whether it was there."""
        lane = self._lane_of.pop(ticket, None)
        if lane is None:
            return False
        lane.count(ticket, -1)
        if not lane.size:
            self._delete_lane(lane)
        elif len(lane.tickets) > 2 * lane.size:
            lane.tickets = sorted(
                {candidate for candidate in lane.tickets if self._lane_of.get(candidate) is lane}
            )
        return True

    def wake(self, name: str) -> None:
        """Note that a limit may have more room than `choose` has left it with."""
        limit = self._limits.get(name)
        if limit is not None and limit.groups:
            heapq.heappush(self._woken, (limit.groups[0].lanes[0].rank, name))

    def choose(self, room: FreeCapacity, count_max: int) -> dict[Ticket, tuple[str, ...]]:
        """Remove and return the next jobs to admit, in order, with their limits.

        There may be more of them unless `is_settled`.
        """
        for lane in heapq.nsmallest(STEPS_MAX, self._new, key=lambda lane: lane.tickets[0]):
            del self._new[lane]
            self._begin_turn(lane)
        chosen: dict[Ticket, tuple[str, ...]] = {}
        remaining_room = _RemainingCapacity(room)
        for _ in range(STEPS_MAX):
            if not self._woken or len(chosen) == count_max:
                break
            rank, name = heapq.heappop(self._woken)
            woken_limit = self._limits.get(name)
            # Skip outdated heap entries: a limit is woken again when its first lane changes.
            if woken_limit is None or not woken_limit.groups:
                continue
            lane = woken_limit.groups[0].lanes[0]
            if lane.rank != rank:
                continue
            if woken_limit.is_full_for(lane, remaining_room[name]):
                continue
            # The lane admits jobs if its other limits have room too. Otherwise it waits at the
            # first full one.
            count = min(ALONE_JOBS_MAX, lane.size, count_max - len(chosen))
            for limit in lane.limits:
                if limit is not woken_limit and limit.is_full_for(lane, remaining_room[limit.name]):
                    self._wait_for_limit(woken_limit.groups[0], limit)
                    break
                # Several jobs only if nobody else's turn is at stake.
                count = min(count, remaining_room[limit.name]) if limit.lanes == 1 else 1
            else:
                for ticket in self._take_first(lane, count):
                    chosen[ticket] = lane.names
                self._end_turn(lane, count, remaining_room)
        return chosen

    def _end_turn(self, lane: _Lane, count: int, remaining_room: _RemainingCapacity) -> None:
        """Take room for the jobs that a lane has admitted, and send it to the back."""
        for name in lane.names:
            remaining_room[name] -= count
        only_limit = lane.limits[0] if len(lane.limits) == 1 else None
        if not lane.size:
            self._delete_lane(lane)
        elif only_limit and only_limit.lanes == 1 and not remaining_room[only_limit.name]:
            self._begin_turn_at(lane, only_limit)
        else:
            self._begin_turn(lane)

    def _take_first(self, lane: _Lane, count: int) -> list[Ticket]:
        """Remove and return a lane's `count` oldest jobs."""
        tickets: list[Ticket] = []
        while len(tickets) < count:
            ticket = heapq.heappop(lane.tickets)
            if self._lane_of.get(ticket) is lane:
                del self._lane_of[ticket]
                tickets.append(ticket)
                lane.count(ticket, -1)
        lane.streak += count
        return tickets

    def _begin_turn(self, lane: _Lane) -> None:
        """Send a lane to the back of its priority, and forget which limits it has waited for."""
        self._leave_group(lane)
        lane.rank = (lane.priority, next(self._turns))
        self._join_group(lane, frozenset(), self._limits[_ENTRANCE])

    def _begin_turn_at(self, lane: _Lane, limit: _Limit) -> None:
        """Begin a lane's next turn waiting at its only limit, which no other lane shares."""
        if lane.group is not None and lane.group.at is limit:
            lane.rank = (lane.priority, next(self._turns))
            return
        self._leave_group(lane)
        lane.rank = (lane.priority, next(self._turns))
        self._join_group(lane, frozenset([limit.name]), limit)

    def _wait_for_limit(self, group: _Group, full_limit: _Limit) -> None:
        """Make a group's first lane wait for a full limit; on a second wait, reserve slots."""
        lane = group.lanes[0]
        if full_limit.name in group.waited:
            less_shared = lane.limits[: lane.limits.index(full_limit)]
            self._reserve(lane, [limit for limit in less_shared if limit.name in group.waited])
            self._detach_group(group)
            self._attach_group(group, full_limit)
        else:
            # Not sorted on every wait: a lane would lose its reserved slots to a changing order.
            lane.limits.sort(key=attrgetter("lanes_ever"))
            self._leave_group(lane)
            self._join_group(lane, group.waited | {full_limit.name}, full_limit)

    def _reserve(self, lane: _Lane, wanted: list[_Limit]) -> None:
        """Reserve a slot at these limits of a lane, and at no others."""
        for limit in lane.limits:
            holder = limit.reserved_by
            if limit in wanted:
                if holder is None or lane.rank < holder.rank:
                    limit.reserved_by = lane
            elif holder is lane:
                limit.reserved_by = None
                self.wake(limit.name)

    def _create_lane(self, priority: int, names: tuple[str, ...]) -> _Lane:
        """Create an empty lane, and register it with its limits."""
        limits = [self._limits.setdefault(name, _Limit(name)) for name in names]
        for limit in limits:
            limit.lanes += 1
            limit.lanes_ever += 1
        lane = self._lanes[priority, names] = _Lane(priority, names, limits)
        self._new[lane] = None
        return lane

    def _delete_lane(self, lane: _Lane) -> None:
        """Delete an empty lane, and the limits that no other lane is under."""
        self._leave_group(lane)
        self._new.pop(lane, None)
        del self._lanes[lane.priority, lane.names]
        for limit in lane.limits:
            limit.lanes -= 1
            if not limit.lanes:
                del self._limits[limit.name]
                self.touched.pop(limit.name, None)

    def _join_group(self, lane: _Lane, waited: frozenset[str], limit: _Limit) -> None:
        """Add a lane to the group for `waited`. If it is first, the group moves to `limit`."""
        group = self._groups.get(waited)
        if group is None:
            group = self._groups[waited] = _Group(waited, limit)
        lane.group = group
        if group.lanes and group.rank < lane.rank:
            insort(group.lanes, lane, key=_rank)
            return
        if group.lanes:
            self._detach_group(group)
        group.lanes.insert(0, lane)
        self._attach_group(group, limit)

    def _leave_group(self, lane: _Lane) -> None:
        """Remove a lane from its group, and release its reserved slots."""
        group = lane.group
        lane.group = None
        if group is None:
            return
        self._reserve(lane, [])
        self._detach_group(group)
        del group.lanes[bisect_left(group.lanes, lane.rank, key=_rank)]
        if group.lanes:
            self._attach_group(group, group.at)
        else:
            del self._groups[group.waited]

    def _detach_group(self, group: _Group) -> None:
        """Take a group from its limit, which is necessary before its rank changes."""
        index = bisect_left(group.at.groups, group.rank, key=_rank)
        del group.at.groups[index]
        if index == 0:
            self.wake(group.at.name)

    def _attach_group(self, group: _Group, limit: _Limit) -> None:
        """Let a group wait at a limit, and wake the limit if the group is now first."""
        group.at = limit
        insort(limit.groups, group, key=_rank)
        if limit.groups[0] is group:
            self.wake(limit.name)
