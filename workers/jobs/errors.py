"""The exceptions of the job store. `coord.workers.errors` offers them with all others."""

from typing import Self, cast

from coord.errors import ERROR_TEXT, CoordError, ErrorCode, Misuse, NotDone, Refused
from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.job import Job, JobId, JobOutcome
lazy from coord.workers.jobs.fields.fillings import template_in
lazy from coord.workers.jobs.fields.secret_patterns import hide_url_secrets
lazy from coord.workers.jobs.fields.tracebacks import headline
lazy from coord.workers.jobs.quota import Quota


class UnknownJob(Refused):
    """The job does not exist: it was never enqueued, or its result has expired."""

    def __init__(self, job_id: JobId | str, why: str = "") -> None:
        suffix = f": {why}" if why else ", or its result has expired"
        super().__init__(f"no job {job_id}{suffix}")
        self.job_id = cast("JobId", job_id)  # as it was given


class MalformedId(UnknownJob, Misuse):
    """A string is not a valid job id. Catch this as `UnknownJob` or as `Misuse`."""

    def __init__(self, given: str, fault: Misuse) -> None:
        super().__init__(given)
        reason = str(fault).removeprefix(f"{ERROR_TEXT[ErrorCode.INVALID_OPTION]}: ")
        self.args = (f"malformed {reason}"[:300],)
        self.code = fault.code


class NotRelayed(UnknownJob):
    """The job is committed to an outbox, and is waiting for a relay to enqueue it."""

    def __init__(self, job_id: str) -> None:
        super().__init__(job_id)
        self.args = (
            f"job {job_id} is waiting in its outbox, and has not been relayed yet;"
            " start a worker, or check `coord outbox status`",
        )


class DuplicateJob(Refused):
    """The unique key is taken by the job `job_id`; nothing was enqueued."""

    def __init__(self, job_id: JobId) -> None:
        super().__init__(f"its unique key is taken by job {job_id}")
        self.job_id = job_id


class BeingCancelled(DuplicateJob):
    """The unique key is held by the job `job_id`, which is cancelled but still running."""

    def __init__(self, job_id: JobId) -> None:
        super().__init__(job_id)
        problem = f"its unique key is taken by job {job_id}, which is cancelled but still running"
        self.args = (f"{problem}; wait until it has stopped, and enqueue again",)


class KeyClash(BadArguments):
    """Another job has the unique key for other values of its template; nothing was enqueued.

    Not a DuplicateJob, which programs take to mean that the work is under way.
    """

    def __init__(self, job: Job, holder: JobId | None = None) -> None:
        template = template_in(job.key_filling)
        super().__init__(
            f"{job.name}: {repr(template) if template else 'its template'} gives the same unique"
            f" key as {f'job {holder}' if holder else 'an earlier spawn'} has, although the values"
            " differ; separate the template's fields with a character that no value contains"
        )


class QuotaExceeded(Refused):
    """A quota is full. No job from the same transaction was enqueued.

    Attributes:
        name: the name of the quota, "space" or "queue.Q".
        quota: what it allows.
        fitting: how many jobs of the transaction would have fitted.
        is_too_large: whether the job alone exceeds the quota, so that waiting cannot help.
    """

    def __init__(
        self, name: str, quota: Quota, fitting: int = 0, is_too_large: bool = False
    ) -> None:
        problem = "is too small for this job" if is_too_large else "is full"
        super().__init__(f"quota {name} {problem}: it allows {quota}")
        self.name = name
        self.quota = quota
        self.fitting = fitting
        self.is_too_large = is_too_large


class NotReplayable(Refused):
    """The job cannot be retried, for example because it is not dead. Nothing was changed."""


class SignalRefused(Refused):
    """The job has finished, or has too many unconsumed signals; nothing was sent."""


class JobFailed(CoordError):
    """A job did not succeed; `ending` says how it ended and why.

    The message is one line, without the passwords of URLs. The full cause, with the traceback, is
    added as a note.
    """

    def __init__(self, job_id: JobId, ending: JobOutcome) -> None:
        attempt_text = f" at attempt {ending.attempt}" if ending.attempt else ""
        cause = ending.cause.strip("\n")
        line = hide_url_secrets(headline(cause)) or "no cause is known"
        super().__init__(f"job {job_id} ended {ending.state.value}{attempt_text}: {line}")
        if line != cause:
            self.add_note(cause)
        self.job_id = job_id
        self.ending = ending


class NotKept(NotDone):
    """A result is not stored (`result_ttl=0`), is only in its pipeline, or would arrive changed."""

    @classmethod
    def of(cls, job_id: JobId) -> Self:
        """Build the error for a job whose `result_ttl` is 0."""
        return cls(f"the result of job {job_id} is not kept: its result_ttl is 0")


class RefusedValue(NotKept):
    """A returned or published object is not kept, because an attribute would change on arrival."""
