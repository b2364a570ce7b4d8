"""One record for each interval of a schedule: its parameters, and what has come of it.

Backfills of failed or missing due times, runs for a past day and the list of holes all read these
records. An interval that has had a run is stored with that run; the others follow from the rules.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Literal, TypeAlias

from attrs import frozen

from coord.workers.jobs.run_info import RunStatus, local_time
from coord.workers.jobs.site import Site
from coord.workers.schedules.firing import ScheduleSnapshot
from coord.workers.schedules.owed import is_owed
from coord.workers.schedules.runs import Fired, read_runs
from coord.workers.schedules.schedule import Cause, Overlap, StartedId

IntervalState: TypeAlias = RunStatus | Literal["owed", "missing"]
FAILED = frozenset({"failed", "cancelled", "expired"})


@frozen
class IntervalRecord:
    """The time between two due times of a schedule, with its last run.

    Attributes:
        start_unix_ms, due_unix_ms, zone: see `start` and `due`.
        state: that of its last run. Without one, "owed" if the schedule will start it, "missing"
            if not, and "unknown" if the history no longer tells.
        params: the parameters that were given for that run, in place of the schedule's. None if
            there may have been some, and version 0.4.0 has started it.
        id: the job or pipeline of that run; None if there is none.
        error: why that run did not succeed.
    """

    start_unix_ms: int
    due_unix_ms: int
    zone: str
    state: IntervalState
    params: Mapping[str, Any] | None = None
    id: StartedId | None = None
    error: str = ""

    @property
    def start(self) -> datetime:
        """The previous due time, in the zone of the schedule."""
        return local_time(self.start_unix_ms, self.zone)

    @property
    def due(self) -> datetime:
        """The due time, at which it ends."""
        return local_time(self.due_unix_ms, self.zone)

    @property
    def is_hole(self) -> bool:
        """Whether it has no successful last run, and gets none unless somebody asks for it."""
        return self.state == "missing" or self.state in FAILED


async def read_intervals(
    site: Site, known: ScheduleSnapshot, firings: Sequence[Fired], starts: Mapping[int, int]
) -> list[IntervalRecord]:
    """Return the records of some due times, which `starts` maps to the starts of their intervals.

    `firings` must have been read after `known`, or a due time that fires in between seems missing.
    """
    schedule, state = known.schedule, known.state
    assert state is not None
    last = {each.firing.due_unix_ms: each for each in firings if each.firing.due_unix_ms in starts}
    runs = {run.due_unix_ms: run for run in await read_runs(site, schedule, list(last.values()))}
    complete_unix_ms, zone = complete_since(firings), schedule.rule.zone
    will_decide = not schedule.paused or schedule.overlap is Overlap.QUEUE_ALL

    def record(due: int, start: int) -> IntervalRecord:
        if run := runs.get(due):
            params = last[due].firing.params
            if params is None and not (schedule.params and run.cause in _ON_REQUEST):
                params = {}
            return IntervalRecord(start, due, zone, run.state, params, run.id, run.error)
        if is_owed(state, due) or (will_decide and due > state.settled_unix_ms):
            return IntervalRecord(start, due, zone, "owed", {})
        found: IntervalState = "missing" if due > complete_unix_ms else "unknown"
        return IntervalRecord(start, due, zone, found, {})

    return [record(due, start) for due, start in starts.items()]


_ON_REQUEST = (Cause.RUN, Cause.BACKFILL)


def complete_since(firings: Sequence[Fired]) -> int:
    """Return the time after which no forgotten run can have been due."""
    numbers = {0, *(each.number for each in firings)}
    after_gaps = (each for each in firings if each.number - 1 not in numbers)
    return max((each.firing.fired_unix_ms for each in after_gaps), default=0)
