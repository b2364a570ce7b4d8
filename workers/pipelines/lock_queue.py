"""Orders the runs of a schedule that are ready to start, and compete for its overlap lock.

The earliest scheduled time goes first. Otherwise, new runs could overtake a repaired run for ever,
and the output of an older run could replace that of a newer one. Only the order depends on this
queue, and never the exclusion, so it is not stored: a new steward fills it with its first steps.
"""

from collections.abc import Callable

from coord.workers.pipelines.run import Run


class LockQueue:
    """The runs whose first gate is open, but which have not started. No I/O."""

    def __init__(self, wake: Callable[[str], None]) -> None:
        """Take a `wake` callback, which gets the ID of a pipeline that may now get the lock."""
        self._wake = wake
        self._schedules: dict[str, str] = {}
        self._due_times: dict[str, dict[str, int]] = {}
        """By schedule and pipeline."""

    def __contains__(self, pipeline: str) -> bool:
        return pipeline in self._schedules

    def join(self, pipeline: str, run: Run) -> None:
        """Add a run, unless it is in the queue."""
        self._schedules[pipeline] = run.schedule
        due_unix_ms = run.info.due_unix_ms if run.info else 0
        self._due_times.setdefault(run.schedule, {})[pipeline] = due_unix_ms

    def leave(self, pipeline: str) -> None:
        """Remove a run, if it is in the queue, and wake the next one."""
        if schedule := self._schedules.pop(pipeline, None):
            del self._due_times[schedule][pipeline]
            if not self._due_times[schedule]:
                del self._due_times[schedule]
            self.wake_first(schedule)

    def find_first(self, schedule: str) -> str | None:
        """Return the pipeline that is next; None if no run of the schedule is waiting."""
        due_times = self._due_times.get(schedule, {})
        return min(due_times, key=lambda pipeline: (due_times[pipeline], pipeline), default=None)

    def wake_first(self, schedule: str) -> None:
        """Let the next run try to take the lock, which may have become free."""
        if pipeline := self.find_first(schedule):
            self._wake(pipeline)
