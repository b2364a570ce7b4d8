"""Divides the memory that a member may take among its data, its buffers and its answers. Pure."""

from enum import IntEnum
from sys import maxsize

import attrs

from coord.protocol import limits
from coord.protocol.frames import Budget
from coord.protocol.limits import MIB

_PROCESS_BYTES = 64 * MIB  # the interpreter, the code and the sockets of an empty member
_BUFFERS_BYTES = 640 * MIB  # the log, answers and messages at their full sizes
_WORKING_SHARE = 0.45  # at most so much is kept for those and for the following
_ERROR_SHARE = 0.15  # by which the estimate of the data may be too low
_RESERVE_SHARE = 0.3  # of the memory for data: for the history, and for work that drains a backlog


class AlarmLevel(IntEnum):
    """How short of memory, or of disk space, a member or a cluster is."""

    NONE = 0
    FULL = 1  #: growth is refused, unless it may use the reserve
    EXHAUSTED = 2  #: the reserve is used up too


@attrs.frozen(kw_only=True)
class MemoryPlan:
    """The sizes that follow from a memory limit; the defaults are those without one."""

    limit_bytes: int = 0
    """The memory that the process may take; 0: any."""
    full_bytes: int = maxsize
    """From so much data on, growth is refused."""
    exhausted_bytes: int = maxsize
    """From so much data and history on, the reserve is used up."""
    history_bytes: int = limits.HISTORY_BYTES
    budget: Budget = attrs.Factory(Budget)
    """What a request may cost; see `coord.store.budget`."""

    @classmethod
    def of(cls, limit_bytes: int) -> MemoryPlan:
        """Return the plan for a limit; 0 for none."""
        plan = cls(limit_bytes=limit_bytes)
        if not limit_bytes:
            return plan
        room = plan.share(1, maxsize)
        working = min(_WORKING_SHARE * room, _BUFFERS_BYTES + _ERROR_SHARE * room)
        reply_bytes = max(plan.share(24, limits.REPLY_BYTES_MAX), limits.REPLY_BYTES_MIN)
        return attrs.evolve(
            plan,
            full_bytes=int((room - working) * (1 - _RESERVE_SHARE)),
            exhausted_bytes=int(room - working),
            history_bytes=plan.share(8, limits.HISTORY_BYTES),
            budget=Budget(
                reply_bytes=reply_bytes,
                reply_keys=limits.RANGE_LIMIT_MAX * reply_bytes // limits.REPLY_BYTES_MAX,
                scan_keys=limits.SCAN_KEYS_MAX * reply_bytes // limits.REPLY_BYTES_MAX,
            ),
        )

    def share(self, parts: int, most: int) -> int:
        """Return one of so many parts of the memory beyond an empty member's, or `most`."""
        if not self.limit_bytes:
            return most
        room = max(self.limit_bytes - _PROCESS_BYTES, _PROCESS_BYTES // 2)
        return min(room // parts, most)
