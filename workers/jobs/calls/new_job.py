"""A job to be enqueued, and what to do if its unique key is taken."""

from enum import Enum

import msgspec

from coord.errors import ErrorCode, error_from
from coord.protocol.requests import Compare, DeleteRange
from coord.workers.jobs.calls.checks import check_duration
from coord.workers.jobs.job import PRIORITY_DEFAULT, Job, JobId


class WhenTaken(Enum):
    """What to do with a new job if another job already holds its unique key."""

    REJECT = "reject"  #: raise DuplicateJob, whose job_id is the job that has the key
    KEEP = "keep"  #: use the job that has the key
    REPLACE = "replace"  #: cancel that job if it still waits; otherwise as REJECT
    DEBOUNCE = "debounce"  #: update and postpone that job if it still waits; otherwise run after it

    @property
    def prefers_later(self) -> bool:
        """Whether a later call overrides an earlier job that is still waiting."""
        return self in (WhenTaken.REPLACE, WhenTaken.DEBOUNCE)


class Origin(msgspec.Struct, frozen=True):
    """The pending spawn from which an already validated job is enqueued.

    Attributes:
        id: the job's id. The job keeps it, and thus its position in its queue and order key.
        compare: conditions of each transaction that enqueues or deduplicates the job.
        ops: operations of that transaction, which delete the pending spawn.
        revision: when the job was spawned. Later calls with its unique key take precedence.
    """

    id: JobId
    compare: "tuple[Compare, ...]"  # noqa: UP037  # stays lazy
    ops: "tuple[DeleteRange, ...]"  # noqa: UP037
    revision: int


class NewJob(msgspec.Struct, frozen=True):
    """A job for `enqueue_many`; see `JobStore.enqueue` for the first fields.

    Attributes:
        note: a prefix under which its transaction also writes its id; b"" for none.
        guards: further conditions of that transaction.
        note_lease: the lease of the note and the receipts; 0 for none.
        origin: for a pending spawn, where it comes from; not for `enqueue_many`.
        quota_wait_ms: how long to wait for room in a full quota.
        receipts: prefixes like `note`. They are also written if the job is deduplicated.
        legacy_unique: the unique key and its filling of an earlier release, if that key differs.
        is_rejected_silently: whether KEEP stands for REJECT, because no caller can get the error.
    """

    queue: str
    job: Job
    priority: int = PRIORITY_DEFAULT
    when_taken: WhenTaken = WhenTaken.REJECT
    wait_max_ms: int = 0
    note: bytes = b""
    guards: tuple[Compare, ...] = ()
    note_lease: int = 0
    origin: Origin | None = None
    quota_wait_ms: int = 0
    receipts: tuple[bytes, ...] = ()
    legacy_unique: tuple[str, str] | None = None
    is_rejected_silently: bool = False


def check_debounce(policy: WhenTaken, wait_max_ms: int, *, has_window: bool) -> None:
    """Check the options of a unique key that concern debouncing.

    Raises:
        Misuse: they do not fit the policy, or the wait is out of range.
    """
    check_duration("max_wait", wait_max_ms)
    if wait_max_ms and policy is not WhenTaken.DEBOUNCE:
        raise error_from(ErrorCode.INVALID_OPTION, "max_wait requires the policy debounce")
    if has_window and policy is WhenTaken.DEBOUNCE:
        detail = "the policy debounce cannot have a window; set the job's delay instead"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
