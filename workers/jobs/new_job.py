"""A job to be enqueued, and what to do if its unique key is taken."""

from enum import Enum

import msgspec

from coord.errors import ErrorCode, error_from
from coord.protocol.requests import Compare
from coord.workers.jobs.checks import TIME_MS_MAX, check_whole
from coord.workers.jobs.job import PRIORITY_DEFAULT, Job


class WhenTaken(Enum):
    """What to do with a job if another one has its unique key."""

    REJECT = "reject"  #: raise DuplicateJob, whose job_id is the job that has the key
    KEEP = "keep"  #: use the job that has the key
    REPLACE = "replace"  #: cancel that job if it still waits; otherwise as REJECT
    DEBOUNCE = "debounce"  #: update and postpone that job if it still waits; otherwise run after it


class NewJob(msgspec.Struct, frozen=True):
    """A job for `enqueue_many`; see `JobStore.enqueue` for the first fields.

    Attributes:
        note: a prefix under which its transaction also writes its id; b"" for none.
        guards: further conditions of that transaction.
        note_lease: the lease of the note; 0 for none.
    """

    queue: str
    job: Job
    priority: int = PRIORITY_DEFAULT
    when_taken: WhenTaken = WhenTaken.REJECT
    wait_max_ms: int = 0
    note: bytes = b""
    guards: tuple[Compare, ...] = ()
    note_lease: int = 0


def check_debounce(policy: WhenTaken, wait_max_ms: int, *, has_window: bool) -> None:
    """Check the options of a unique key that concern debouncing.

    Raises:
        Misuse: they do not fit the policy, or the wait is out of range.
    """
    check_whole("wait_max_ms", wait_max_ms, 0, TIME_MS_MAX)
    if wait_max_ms and policy is not WhenTaken.DEBOUNCE:
        raise error_from(ErrorCode.INVALID_OPTION, "a maximum wait needs the policy debounce")
    if has_window and policy is WhenTaken.DEBOUNCE:
        detail = "the policy debounce has no window; the delay of the job is its quiet time"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
