"""The stored codes that say why an attempt or a job ended, or what a running job waits for.

A cause is a message for people, and can be a user's own text. Code that needs to know what happened
calls `code_of`.
"""

import re
from typing import Protocol

lazy from coord.workers.older.codes import code_of_old_text

WORKER_LOST = "worker_lost"
WORKER_LOST_UNCOUNTED = "worker_lost_uncounted"  # another job may have killed the worker
CRASH_UNCOUNTED = "crash_uncounted"  # another job may have killed the process
BAD_ARGUMENTS = "bad_arguments"
UNKNOWN_FUNCTION = "unknown_function"  # only in old records; such a job now waits for a worker
PIPELINE_STOPPED = "pipeline_stopped"
RUN_STOPPED = "run_stopped"  # only for spawned jobs, which a continuation enqueues again
WITHOUT_UNDO = "without_undo"
REPLACED = "replaced"
WAITING_FOR_JOB = "waiting_for_job"
WAITING_FOR_WORK = "waiting_for_work"  # that an attempt has left running
DELIBERATE = "deliberate"  # a durable function's child, or a debounced job, has failed on purpose
KEY_EXPIRED = "key_expired"  # the job waits for a person; see `unanswered`
OTHER = "other"

LOSSES = (WORKER_LOST, WORKER_LOST_UNCOUNTED)
UNCOUNTED = (WORKER_LOST_UNCOUNTED, CRASH_UNCOUNTED)

# A request to cancel a running job is a plain string without fields. Its format is an optional
# tag followed by the reason. A reason that itself begins with a tag is escaped.
_REQUEST_TAGS = {
    PIPELINE_STOPPED: "its pipeline was stopped: ",
    WITHOUT_UNDO: "(without undo) ",
    RUN_STOPPED: "its run was stopped: ",
}
_ESCAPE = "(reason) "
_ANY_TAG = "|".join(map(re.escape, _REQUEST_TAGS.values()))
_TAGGED = re.compile(f"(?:{re.escape(_ESCAPE)})*(?:{_ANY_TAG})")


class HasCause(Protocol):
    """An attempt, or the outcome of a job."""

    @property
    def cause(self) -> str:
        """The message."""

    @property
    def cause_code(self) -> str:
        """The stored code; "" if none was stored."""


def code_of(record: HasCause) -> str:
    """Return the code of an attempt or outcome that any release has stored."""
    return record.cause_code or code_of_old_text(record.cause)


def code_to_store(text: str, code: str = OTHER) -> str:
    """Return the value to store with a message, so that `code_of` returns `code`.

    OTHER is omitted unless the text looks like an old message, so ordinary failures do not grow.
    """
    return "" if code == OTHER == code_of_old_text(text) else code


def encode_cancel_request(reason: str, code: str = OTHER) -> str:
    """Return a stored request to cancel; `code` is OTHER, or one that has a tag."""
    if code != OTHER:
        return _REQUEST_TAGS[code] + reason
    return _ESCAPE + reason if _TAGGED.match(reason) else reason


def decode_cancel_request(request: str) -> tuple[str, str]:
    """Return the cause to show for a stored request to cancel, and its code."""
    for code, tag in _REQUEST_TAGS.items():
        if request.startswith(tag):
            return request, code
    reason = request.removeprefix(_ESCAPE) if _TAGGED.match(request) else request
    return reason, OTHER
