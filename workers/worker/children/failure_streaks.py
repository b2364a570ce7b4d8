"""Decides when a child is replaced because one function keeps failing in it.

The state of the process may be broken, such as a connection that the server has closed. But the
cause may also be an outage or bad input, and a new process can be expensive. So whenever a
replacement has not helped, children must reach a greater age before they are replaced again.
"""

import math

from attrs import Factory, define

FAILURES_AFTER_SUCCESS = 3
FAILURES_WITHOUT_SUCCESS = 6  # more than one job with a bug causes by default
MINIMUM_AGES_S = (0, 15, 60, 240, 900, 3600)
RESET_AFTER_S = 2 * MINIMUM_AGES_S[-1]


@define
class ChildRecord:
    """When a child became ready, and how often each function may still fail there in a row."""

    ready_s: float = 0.0
    failures_left: dict[str, int] = Factory(dict)

    def add(self, function: str, *, has_failed: bool) -> bool:
        """Count an attempt; return whether the function has now failed too often."""
        if not has_failed:
            self.failures_left[function] = FAILURES_AFTER_SUCCESS
            return False
        left = self.failures_left.get(function, FAILURES_WITHOUT_SUCCESS) - 1
        self.failures_left[function] = left
        return left <= 0


@define
class ReplacementBackoff:
    """The replacements for one function. In one round, each child is replaced at most once."""

    _rounds: int = 0
    _round_started_s: float = -math.inf
    _last_request_s: float = -math.inf

    def request(self, child: ChildRecord, now_s: float) -> bool:
        """Return whether a child may be replaced now; if so, count that replacement."""
        if now_s - self._last_request_s > RESET_AFTER_S:
            self._rounds = 0
        self._last_request_s = now_s
        if child.ready_s < self._round_started_s:
            return True
        if now_s - child.ready_s < MINIMUM_AGES_S[min(self._rounds, len(MINIMUM_AGES_S) - 1)]:
            return False
        self._rounds += 1
        self._round_started_s = now_s
        return True
