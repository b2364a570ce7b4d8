"""Knows the calls that the caller's own open transaction holds back.

A wait for the effect of such a call could never end, because the transaction commits only after the
wait. A cancellation must find such a call, although no other connection sees its row. The calls are
kept in context variables, so other threads and requests are not affected.
"""

from collections.abc import Callable, Iterator
from contextvars import ContextVar
from weakref import ref

import msgspec

from coord.errors import Misuse
lazy from coord.workers.jobs.calls.new_job import NewJob

_AFTER_COMMIT = (
    "only when its transaction commits; use it after the `atomic` block, or in "
    "transaction.on_commit"
)


class _HeldCall(msgspec.Struct, frozen=True, eq=False):
    row_id: str
    target: str
    schedule: str
    is_uncommitted: Callable[[], bool]
    previous: _HeldCall | None


class UncommittedJobs:
    """The jobs of one transaction. The transaction owns this object, so it is freed with it."""

    def __init__(self, is_open: Callable[[], bool]) -> None:
        self.is_open = is_open
        self.by_row: dict[str, tuple[bytes, NewJob]] = {}

    def add(self, space: bytes, row_id: str, new: NewJob) -> None:
        """Record a job, and make this transaction one of the caller's own."""
        self.by_row[row_id] = space, new
        if self not in (own := [*_iter_own_transactions()]):
            _own_transactions.set(tuple(map(ref, (*own, self))))


_last_call = ContextVar[_HeldCall | None]("uncommitted calls", default=None)
_own_transactions = ContextVar[tuple[ref[UncommittedJobs], ...]]("own transactions", default=())


def _iter_own_transactions() -> Iterator[UncommittedJobs]:
    return (jobs for weak in _own_transactions.get() if (jobs := weak()) and jobs.is_open())


def list_own_jobs(space: bytes) -> dict[str, NewJob]:
    """Return the jobs of a space that the caller's open transactions have added, by row ID.

    The result can include jobs that the rollback of a savepoint has removed.
    """
    return {
        row_id: new
        for jobs in _iter_own_transactions()
        for row_id, (job_space, new) in list(jobs.by_row.items())
        if job_space == space
    }


def note_uncommitted(
    row_id: str, is_uncommitted: Callable[[], bool], *, target: str = "", schedule: str = ""
) -> None:
    """Record a call that waits for a commit; it may signal a `target`, or change a `schedule`."""
    previous = _last_call.get()
    while previous is not None and not previous.is_uncommitted():
        previous = previous.previous
    _last_call.set(_HeldCall(row_id, target, schedule, is_uncommitted, previous))


def _iter_calls() -> Iterator[_HeldCall]:
    call = _last_call.get()
    while call is not None:
        yield call
        call = call.previous


def has_uncommitted_change(schedule: str) -> bool:
    """Tell whether the caller's open transaction changes a schedule."""
    return any(call.schedule == schedule and call.is_uncommitted() for call in _iter_calls())


def refuse_uncommitted_change(schedule: str) -> None:
    """Raise Misuse if the caller's open transaction changes a schedule."""
    if schedule and has_uncommitted_change(schedule):
        raise Misuse(f"the schedule {schedule!r} is changed {_AFTER_COMMIT}")


def refuse_uncommitted(subject: str, *, is_wait: bool = False) -> None:
    """Raise Misuse if the caller's open transaction starts this job or pipeline.

    A wait is also refused if the transaction signals it.
    """
    for call in _iter_calls():
        is_started = subject == call.row_id
        if (is_started or (is_wait and subject == call.target)) and call.is_uncommitted():
            raise Misuse(
                f"{subject} is {'enqueued' if is_started else 'signalled'} {_AFTER_COMMIT}"
            )
