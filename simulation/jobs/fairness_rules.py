"""The guarantees of docs/jobs/limits.md, checked from outside whenever the steward is at rest.

No limit is exceeded. No job waits while all its limits have room, except for one reserved slot.
A lane admits its oldest job, and no lane is served twice before another that it competes with.
No turn lasts longer than the bound.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from attrs import define, field

from coord.workers.jobs.job import JobId
from coord.workers.limits.store import LimitView
from simulation.cluster.violation import Violation


class Lane(NamedTuple):
    """The jobs with the same limits and priority, which are admitted in order of arrival."""

    limits: frozenset[str]
    priority: int


@define
class _Turn:
    """A lane's wait for its next admission, and how often other lanes were served meanwhile."""

    since_unix_ms: int
    served_before: Counter[Lane] = field(factory=Counter)


class FairnessRules:
    """The checks described in the module."""

    def __init__(self, hold_ms_max: int, *, may_reserve: bool) -> None:
        """Start without jobs.

        Args:
            hold_ms_max: the longest time for which a slot is held, or a token takes to come.
            may_reserve: whether limits overlap so that a reserved slot may keep a job waiting.
        """
        self.waiting: dict[Lane, list[JobId]] = {}
        self.counts: Counter[str] = Counter()
        self._hold_ms_max = hold_ms_max
        self._may_reserve = may_reserve
        self._lane_of: dict[JobId, Lane] = {}
        self._turns: dict[Lane, _Turn] = {}
        self._overtaken: set[Lane] = set()
        self._lanes_ever: set[Lane] = set()

    def enqueue(self, job_id: JobId, lane: Lane) -> None:
        """Note a new job."""
        self._lane_of[job_id] = lane
        self._lanes_ever.add(lane)
        self.waiting.setdefault(lane, []).append(job_id)

    def cancel(self, job_id: JobId) -> None:
        """Note that a job no longer waits."""
        lane = self._lane_of.pop(job_id)
        self.waiting[lane].remove(job_id)
        if not self.waiting[lane]:
            del self.waiting[lane]
            self._end_turn(lane)

    def restart(self) -> None:
        """Reset the count of turns, after a change of steward or of a rule."""
        self._turns.clear()

    def check(
        self, admitted: Sequence[JobId], views: Mapping[str, LimitView], now_unix_ms: int
    ) -> None:
        """Check the jobs that were admitted since the last call, and those that were not.

        Raises:
            Violation: a rule does not hold.
        """
        served = [self._admit(job_id, views) for job_id in sorted(admitted, key=lambda j: j.item)]
        rooms = {name: math.inf if view.room is None else view.room for name, view in views.items()}
        for lane in self.waiting:
            rivals = [
                other_lane
                for other_lane in served
                if other_lane != lane and other_lane.limits & lane.limits
            ]
            if rivals:
                self._overtaken.add(lane)
            if lane in self._turns:
                self._check_order(lane, rivals, rooms)
            self._check_bound(lane, now_unix_ms)
        for lane in self.waiting:
            if all(rooms[name] for name in lane.limits):
                self._check_reserved(lane, rooms)
        self.counts["states checked"] += 1

    def _admit(self, job_id: JobId, views: Mapping[str, LimitView]) -> Lane:
        lane = self._lane_of[job_id]
        if self.waiting[lane][0] != job_id:
            raise Violation(f"{job_id} was admitted before the older {self.waiting[lane][0]}")
        for view in map(views.__getitem__, lane.limits):
            if view.rule and 0 < view.rule.concurrency < view.admitted:
                raise Violation(f"{job_id} is one too many under {view.name}")
        self.cancel(job_id)
        self._end_turn(lane)
        self.counts["jobs admitted"] += 1
        return lane

    def _end_turn(self, lane: Lane) -> None:
        self._turns.pop(lane, None)
        self._overtaken.discard(lane)

    def _check_order(self, lane: Lane, rivals: list[Lane], rooms: Mapping[str, float]) -> None:
        """Check that no rival was served unfairly while this lane could have used its slots.

        A rival of lower priority must not go first at all, and one of equal priority only once.
        """
        before = self._turns[lane].served_before
        reserved = int(self._may_reserve)
        for rival in rivals:
            had_room = all(rooms[name] > reserved for name in lane.limits - rival.limits)
            if had_room and rival.priority <= lane.priority:
                before[rival] += 1
                if rival.priority < lane.priority or before[rival] > 1:
                    raise Violation(f"{rival} was served out of turn, before {lane}")

    def _check_bound(self, lane: Lane, now_unix_ms: int) -> None:
        """Check that a lane does not starve. Its wait restarts while a more urgent lane waits."""
        turn = self._turns.setdefault(lane, _Turn(now_unix_ms))
        if any(other.priority > lane.priority for other in self.waiting):
            turn.since_unix_ms = now_unix_ms
        sizes = (
            len(other_lane.limits)
            for other_lane in self._lanes_ever
            if other_lane.priority == lane.priority
        )
        bound_ms = self._hold_ms_max * sum(size * (size + 3) // 2 for size in sizes)
        if now_unix_ms - turn.since_unix_ms > bound_ms:
            raise Violation(f"{lane} starves: it has waited for more than {bound_ms} ms")

    def _check_reserved(self, lane: Lane, rooms: Mapping[str, float]) -> None:
        """Check a lane that waits although all its limits have room."""
        last_slots = {name for name in lane.limits if rooms[name] == 1}
        is_reserved = any(
            other.priority >= lane.priority
            and other.limits & last_slots
            and any(rooms[name] <= 1 for name in other.limits - lane.limits)
            for other in self._overtaken
        )
        if not (self._may_reserve and is_reserved):
            raise Violation(f"slots are idle while {lane} waits: {rooms}")
        self.counts["times a lane waited for a reserved slot"] += 1
