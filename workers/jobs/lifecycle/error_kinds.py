"""Kinds of errors, and the index of dead and retrying jobs by kind. No I/O.

Jobs have the same kind of error if their function, the raising statement and the message are equal,
apart from numbers, ids, paths and quoted names. Status and error codes keep kinds apart.

The transaction that makes a job dead or retrying writes its entry, and the one that takes it out of
that state deletes the entry. So the store can count a kind without reading its jobs.
"""

import hashlib
import re
from collections.abc import Callable

import msgspec

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import DeleteRange, Put
from coord.workers.jobs.fields.headers import SCHEDULE_RULE
from coord.workers.jobs.fields.tracebacks import origin, short_headline
from coord.workers.jobs.job import Attempt, Job, JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.states import State

TEXT_CHARS_MAX = 200
STOPPED_TEXT = "(dead, and then cancelled by tag)"
_EXCEPTION = re.compile(r"[A-Za-z_][\w.]*(: |$)")
_CODE = re.compile(
    r"""
    (?i: \b (?: https?(?:/[\d.]+)? | status | (?:status|error|exit|return)[ _]?code | error
              | errno | winerror | sqlstate | signal | occurred | returned )
         [\s:=('"]+ -? \d\w{0,4} \b )
    | \b [1-5]\d\d ,? \s (?= [A-Z][a-z] | message= )  # 503 Service Unavailable
    | ^ \( \d{3,4} ,                                  # (1213, 'Deadlock found')
    """,
    re.VERBOSE,
)
_QUOTED = re.compile(r"""(?<!\w)b?(['"`]).*?(\1(?!\w)|$)""")
_WORD = re.compile(r"[/\\]?\w+((:[/\\]+|[-.@+/\\?&=%])\w+)*")
_VARIES = re.compile(r"[\d@/\\]|\.\w{2,4}$")
_ABOUT_CODE = ("AttributeError", "ImportError", "ModuleNotFoundError", "NameError", "TypeError")
"""Exceptions that quote names from the program, not from its data."""
_NO_ATTEMPT = Attempt(0, "")


class ErrorKind(msgspec.Struct, frozen=True, array_like=True):
    """A job function, the line of its error with "#" for what varies, and where it was raised."""

    name: str
    text: str
    origin: str = ""

    @property
    def hash(self) -> str:
        """The hash that identifies this kind of error in keys."""
        return hashlib.sha256(msgspec.json.encode(self)).hexdigest()[:16]


class RetryKinds(msgspec.Struct, frozen=True):
    """The hashes of all kinds of a queue's retrying jobs at a revision; 0 if they are unknown."""

    hashes: tuple[str, ...] = ()
    revision: int = 0

    def list_keys(self, places: Places, job_id: JobId, kv: KeyValue, job: Job) -> list[bytes]:
        """Return keys among which is the entry of a retrying job (`kv`), if it has one.

        Deleting a few keys that do not exist takes far less time than parsing a traceback.
        """
        hashes = self.hashes if kv.mod_revision <= self.revision else (kind_of(job).hash,)
        return [_entry_key(places, job_id, job, State.LATER, kind_hash) for kind_hash in hashes]


def kind_of(job: Job) -> ErrorKind:
    """Return the kind of a job's last error. The dead jobs of cancelled tags have their own."""
    if job._is_stopped:
        return ErrorKind(job.name, STOPPED_TEXT)
    return kind_of_error(job.name, last_failure(job).cause)


def kind_of_error(name: str, cause: str) -> ErrorKind:
    """Return the kind of an error of the function `name`; `cause` is a traceback or a line."""
    line = short_headline(cause, 5 * TEXT_CHARS_MAX)
    exception_name = _EXCEPTION.match(line)
    start = exception_name.end() if exception_name else 0
    message = _mask_variable_parts(line[start:], keeps_quotes=line.startswith(_ABOUT_CODE))
    text = line[:start] + message
    return ErrorKind(name, text[:TEXT_CHARS_MAX], origin(cause)[:TEXT_CHARS_MAX])


def class_and_codes(text: str) -> tuple[str, ...]:
    """Return the exception class in the text of a kind, or "", and then its error codes."""
    exception_name = _EXCEPTION.match(text)
    start = exception_name.end() if exception_name else 0
    return text[:start], *_CODE.findall(text[start:])


def _mask_variable_parts(message: str, *, keeps_quotes: bool) -> str:
    """Replace the ids, numbers and paths in a message with "#", keeping error codes."""

    def mask_matches(text: str, parts: re.Pattern[str], varies: Callable[[str], object]) -> str:
        code_spans = [match.span() for match in _CODE.finditer(text)]

        def mask(part: re.Match[str]) -> str:
            has_code = any(low < part.end() and part.start() < high for low, high in code_spans)
            return "#" if varies(part[0]) and not has_code else part[0]

        return parts.sub(mask, text)

    without_quotes = mask_matches(message, _QUOTED, lambda _: not keeps_quotes)
    return mask_matches(without_quotes, _WORD, _VARIES.search)


def build_index_error_op(places: Places, job_id: JobId, job: Job, state: State) -> Put:
    """Build the put that adds a DEAD or retrying (LATER) job to the error index."""
    kind = kind_of(job)
    return ops.put(_entry_key(places, job_id, job, state, kind.hash), msgspec.json.encode(kind))


def _entry_key(places: Places, job_id: JobId, job: Job, state: State, kind_hash: str) -> bytes:
    unix_ms = max(last_failure(job).ended_unix_ms, 0)
    prefix = places.errors_of(job_id.queue, kind_hash) + state.value.encode()
    return b"%s/%016x/%s" % (prefix, unix_ms, job_id.item.encode())


def build_unindex_error_ops(
    places: Places, job_id: JobId, job: Job, state: State
) -> list[DeleteRange]:
    """Build the operations that remove a DEAD or LATER job from the error index, if listed."""
    has_entry = state is State.DEAD or is_retrying(job)
    return [ops.delete(build_index_error_op(places, job_id, job, state).key)] if has_entry else []


def is_retrying(job: Job) -> bool:
    """Tell whether a delayed job is waiting to retry a failed attempt or a failed step."""
    return job.failed_step is not None or (attempts.used(job) > 0 and bool(job.history))


def is_scheduled_retry(job: Job) -> bool:
    """Tell whether a job is about to retry a run that its schedule has started by itself."""
    if SCHEDULE_RULE not in job.headers or not is_retrying(job):
        return False
    run = run_of(job)
    return run is not None and run.cause in ("due", "buffered")


def last_failure(job: Job) -> Attempt:
    """Return the last failed attempt of a job or its step; an empty `Attempt` for none."""
    if job.failed_step is not None and not attempts.used(job):
        return job.failed_step
    return job.history[-1] if job.history else _NO_ATTEMPT
