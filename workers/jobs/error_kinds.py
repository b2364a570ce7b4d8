"""Kinds of errors, and the index of dead and retrying jobs by kind. No I/O.

Jobs have the same kind of error if their function and the line of their exception are equal, apart
from numbers and ids. The step that buries or retries a job writes its entry, and the step that
takes it out of that state deletes it. So the store can count a kind without reading its jobs.
"""

import hashlib
import re

import msgspec

from coord.client import ops
from coord.protocol.requests import DeleteRange, Put
from coord.workers.jobs.job import Attempt, Job, JobId
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.states import State
from coord.workers.jobs.tracebacks import headline

TEXT_CHARS_MAX = 200
_EXCEPTION = re.compile(r"[A-Za-z_][\w.]*(: |$)")
_WORD = re.compile(r"\w+([-.@+]\w+)*")
_VARIES = re.compile(r"[\d@]")
_NO_ATTEMPT = Attempt(0, "")


class ErrorKind(msgspec.Struct, frozen=True, array_like=True):
    """A job function, and the line of its error with "#" for each word that varies."""

    name: str
    text: str

    @property
    def hash(self) -> str:
        """Its name in keys."""
        return hashlib.sha256(msgspec.json.encode(self)).hexdigest()[:16]


def kind_of(job: Job) -> ErrorKind:
    """Return the kind of a job's last error."""
    line = headline(_last(job).cause)[:TEXT_CHARS_MAX]
    start = found.end() if (found := _EXCEPTION.match(line)) else 0
    message = _WORD.sub(lambda word: "#" if _VARIES.search(word[0]) else word[0], line[start:])
    return ErrorKind(job.name, line[:start] + message)


def error_entry(places: KeyLayout, job_id: JobId, job: Job, state: State) -> Put:
    """Return the entry of a job that is DEAD, or waits for its next attempt (LATER)."""
    kind, unix_ms = kind_of(job), max(_last(job).ended_unix_ms, 0)
    prefix = places.errors_of(job_id.queue, kind.hash) + state.value.encode()
    return ops.put(
        b"%s/%016x/%s" % (prefix, unix_ms, job_id.item.encode()), msgspec.json.encode(kind)
    )


def without_entry(places: KeyLayout, job_id: JobId, job: Job, state: State) -> list[DeleteRange]:
    """Return the operations for a job that leaves the state DEAD or LATER."""
    has_entry = state is State.DEAD or is_retrying(job)
    return [ops.delete(error_entry(places, job_id, job, state).key)] if has_entry else []


def is_retrying(job: Job) -> bool:
    """Tell whether a job that waits for a time does so after a failed attempt."""
    return bool(job.tries and job.history)


def _last(job: Job) -> Attempt:
    return job.history[-1] if job.history else _NO_ATTEMPT
