"""Permits: the steward lets workers pass the slots of ended jobs on within a lane. No I/O.

This leaves all counts as they are, so it cannot exceed a limit. It is fair as long as no other lane
waits for one of the lane's limits, and it needs no token if none of them has a rate. The steward
writes a permit while both hold, and workers use it in `handover`.

A lane gets a permit after 16 admissions. There is none under a limit with a cost, or where
admitting in bulk is faster: for a limit of more than 100, and for 16 lanes or more.
"""

from collections.abc import Callable, Iterable

import msgspec

from coord.client import ops
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.keys import Places
lazy from coord.workers.limits.lanes import LaneKey, Lanes
lazy from coord.workers.limits.usage import Usage

PERMITS_MAX = 64  # every worker watches all of them
STREAK_MIN = 16  # admissions of a lane before it gets one; for fewer, the writes do not pay
STREAK_AFTER_RACE = 256
SLOTS_MAX = 100  # a wider limit is faster with the steward, which admits jobs in bulk


class Permit(msgspec.Struct, frozen=True):
    """The permit of a lane, stored under the name of a limit for which only this lane waits.

    Attributes:
        limits: all limits of the lane, sorted.
        conditions: that the steward and the rules are still those that allowed it.
    """

    limits: tuple[str, ...]
    conditions: tuple[Compare, ...]


def decode_permit(value: bytes) -> Permit | None:
    """Return a decoded permit; None if the value is not one."""
    try:
        return msgspec.msgpack.decode(value, type=Permit)
    except UNREADABLE:
        return None


class Permits:
    """Decides which lanes have a permit."""

    def __init__(self, places: Places, lanes: Lanes, usage: Usage) -> None:
        self._places = places
        self._lanes = lanes
        self._usage = usage
        self._issued: dict[LaneKey, list[str]] = {}
        """For each lane with a permit, its limits that have a rule."""
        self._revoked: list[TxnOp] = []

    @property
    def is_settled(self) -> bool:
        """Whether `take_revocations` has nothing to return."""
        return not self._revoked

    def review(self, *, have_rules_changed: bool) -> None:
        """Revoke the permits of empty or contested lanes, or all permits if rules have changed."""
        for lane, limits_with_rules in list(self._issued.items()):
            if have_rules_changed or not self._lanes.is_alone(lane, limits_with_rules):
                self._revoke(lane)

    def record_race(self, lane: LaneKey) -> None:
        """Revoke a lane's permit for a while, because a job that the steward chose was gone.

        Workers that keep taking the first job could otherwise keep the steward from filling a free
        slot.
        """
        if lane in self._issued:
            self._revoke(lane)
            self._lanes.set_streak(lane, STREAK_MIN - STREAK_AFTER_RACE)

    def take_revocations(self) -> list[TxnOp]:
        """Return the operations that delete the permits revoked since the last call."""
        deletions = self._revoked
        self._revoked = []
        return deletions

    def issue(
        self, lanes: Iterable[LaneKey], conditions: Callable[[tuple[str, ...]], tuple[Compare, ...]]
    ) -> list[TxnOp]:
        """Issue permits to the eligible lanes, and return the operations that store them.

        A lane is eligible after STREAK_MIN admissions if one of its concurrency limits, of at most
        SLOTS_MAX slots, is exactly full. No other lane may wait for its limits that have a rule,
        and all its limits must allow a handover. At most PERMITS_MAX permits exist at a time.

        Args:
            lanes: lanes that have just been served.
            conditions: returns the conditions of a permit, given its limits.
        """
        puts: list[TxnOp] = []
        for lane in lanes:
            if len(self._issued) == PERMITS_MAX:
                break
            if lane in self._issued or self._lanes.streak(lane) < STREAK_MIN:
                continue
            _, limits = lane
            limits_with_rules = [name for name in limits if self._usage.rules.has_rule(name)]
            is_bound = any(self._usage.is_just_full(name, SLOTS_MAX) for name in limits_with_rules)
            if (
                is_bound
                and self._lanes.is_alone(lane, limits_with_rules)
                and self._can_pass_on(list(limits))
            ):
                self._issued[lane] = limits_with_rules
                permit = msgspec.msgpack.encode(Permit(limits, conditions(limits)))
                puts.append(ops.put(self._places.permit(limits_with_rules[0]), permit))
        return puts

    def _can_pass_on(self, limits: list[str]) -> bool:
        """Tell whether none of these limits has a rate, a cost, a pause or excess jobs."""
        return all(map(self._usage.can_pass_on, limits))

    def _revoke(self, lane: LaneKey) -> None:
        """Forget a lane's permit, and queue the deletion of its key."""
        self._revoked.append(ops.delete(self._places.permit(self._issued.pop(lane)[0])))
