"""Errors that reach the body of a durable function before the default retries of a step end.

That happens in two cases, which are both declared by the program:

- The step has failed for five minutes, and an `except` clause without `raise` names the class of
  its error; see `Handlers.answer`.
- The function has a deadline, and the step has used nine tenths of the time that was left at its
  first failure. Any handler or undo then gets the rest. A deadline is a `total_limit`, the
  `timeout` of the function's pipeline, or the next run of a schedule with `cancel_old`.

An early error ends the retries only if the function acts on it, by making another call or by
returning. If the function raises first, the error has *escaped*, and the step waits for its next
attempt again. The failed record keeps the time of that attempt, so a replay after a crash takes the
same decision. Earlier releases have stored no such record, so their failures stay final.
"""

from collections.abc import Mapping
from itertools import takewhile

from msgspec.structs import replace

from coord.workers.flows.records import Record, Status
from coord.workers.jobs.job import Job
from coord.workers.jobs.lifecycle.retry_time import end_before_deadline

NAMED_ERROR_AFTER_MS = 300_000


def find_deadline_unix_ms(job: Job, now_unix_ms: int) -> int:
    """Return when a function is ended from outside; 0 for never."""
    # If the time of the cancel has passed, the schedule was paused or the job was retried since.
    cancel_unix_ms = job._cancel_unix_ms if job._cancel_unix_ms > now_unix_ms else 0
    return min(filter(None, (job.overdue_unix_ms(now_unix_ms), cancel_unix_ms)), default=0)


def is_out_of_time(record: Record, deadline_unix_ms: int) -> bool:
    """Tell whether a step's next attempt would leave no time to react before a deadline."""
    last_unix_ms = end_before_deadline(record.failing_since_unix_ms, deadline_unix_ms)
    return deadline_unix_ms > 0 and record.due_unix_ms >= last_unix_ms


def reopened(failed: Record) -> Record:
    """Return the record of a failed step as it waits for another attempt."""
    return replace(
        failed, status=Status.WAITING, types=b"", is_mistake=False, is_fatal=False,
        is_unintended=False,
    )  # fmt: skip


class EarlyErrors:
    """The early errors that one run has raised, and the calls that may have acted on them."""

    def __init__(self) -> None:
        self._later_calls: list[str] = []
        self._raised: list[tuple[str, int]] = []
        """For each error, its record, and the index in `_later_calls` of the next call."""

    def note_raised(self, name: str) -> None:
        """Note that the body gets the early error of a record."""
        self._raised.append((name, len(self._later_calls)))

    def note_call(self, name: str) -> None:
        """Note that any task makes a call, because a fallback may run in a task of its own."""
        if self._raised:
            self._later_calls.append(name)

    def find_unused(self, records: Mapping[str, Record]) -> list[str]:
        """Return the records of the errors after which no call has been recorded."""
        recorded_count = len(self._later_calls)
        while recorded_count and not _has_begun(records.get(self._later_calls[recorded_count - 1])):
            recorded_count -= 1
        latest = takewhile(lambda raised: raised[1] >= recorded_count, reversed(self._raised))
        return [name for name, _ in latest]

    def clear(self) -> None:
        """Forget all errors, because a round of a loop has ended."""
        self._later_calls.clear()
        self._raised.clear()


def _has_begun(record: Record | None) -> bool:
    # A TaskGroup abandons the calls of its other tasks while the error is still on its way.
    return record is not None and record.status is not Status.ABANDONED
