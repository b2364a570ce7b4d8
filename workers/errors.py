"""The exceptions of the job framework, each a subclass of an exception of `coord.errors`."""

from typing import Self

from coord.errors import CoordError, Misuse, NotDone, Refused
from coord.workers.model.bad_arguments import BadArguments as BadArguments
from coord.workers.model.causes import headline
from coord.workers.model.job import Ending, JobId


class UnknownJob(Refused):
    """There is no such job: it was never enqueued, or its ending is no longer stored."""

    def __init__(self, job_id: JobId) -> None:
        super().__init__(f"no job {job_id}, or its ending is not kept any more")
        self.job_id = job_id


class UnknownFunction(Misuse):
    """The application has no job of this name."""


class AppNotFound(Misuse):
    """The application named by package.module:attribute cannot be imported, or is not an App."""


class DuplicateJob(Refused):
    """The unique key is taken by the job `job_id`; nothing was enqueued."""

    def __init__(self, job_id: JobId) -> None:
        super().__init__(f"its unique key is taken by job {job_id}")
        self.job_id = job_id


class NotReplayable(Refused):
    """Only a dead job can be replayed; nothing was changed."""


class JobFailed(CoordError):
    """A job did not succeed; `ending` says how it ended and why.

    The message is one line; the full cause, with the traceback, is added as a note.
    """

    def __init__(self, job_id: JobId, ending: Ending) -> None:
        tried = f" at attempt {ending.attempt}" if ending.attempt else ""
        cause = ending.cause.strip("\n")
        line = headline(cause) or "no cause is known"
        super().__init__(f"job {job_id} ended {ending.state.value}{tried}: {line}")
        if line != cause:
            self.add_note(cause)
        self.job_id = job_id
        self.ending = ending


class NotKept(NotDone):
    """The ending of this job is not stored (its result_ttl_ms is 0), so nobody can wait for it."""

    @classmethod
    def of(cls, job_id: JobId) -> Self:
        """Return the error for a job."""
        return cls(f"the ending of job {job_id} is not kept: its result_ttl_ms is 0")


class SoftLimitExceeded(Exception):
    """Raised in a job that has run for its `soft_limit_ms`: clean up and end.

    It is not a subclass of ValueError or other common exceptions, so that `except ValueError` does
    not catch it. A job that catches and ignores it continues until its hard limit.
    """


class WorkerStopping(BaseException):
    """Raised in a job whose worker stops: clean up and end. It runs again; no attempt is counted.

    Like KeyboardInterrupt, it passes `except Exception`. A job may raise it itself once
    `ctx.stopping` is true, to end at a point of its choice.
    """


class AppNotLoaded(Exception):
    """A child process could not import the application; the reason is on standard error."""


class UnknownGate(Refused):
    """There is no gate of this name."""


class UnknownPipeline(Refused):
    """There is no pipeline with this id; it may have been deleted after its time."""


class PipelineEnded(Refused):
    """The pipeline has ended; nothing was changed."""


class PipelineRuns(Refused):
    """The pipeline has not ended; nothing was changed."""


class NothingToRetry(Refused):
    """All jobs in question have succeeded; nothing was changed."""


class PipelineFailed(CoordError):
    """A pipeline did not succeed; the message says how it ended and why."""


class UnknownSchedule(Refused):
    """There is no schedule of this name."""

    def __init__(self, name: str) -> None:
        super().__init__(f"no schedule {name!r}")
        self.name = name


class ScheduleChanged(Refused):
    """The schedule was edited since it was read; read it again."""

    def __init__(self, name: str, revision: int) -> None:
        super().__init__(f"schedule {name!r} was edited meanwhile, at revision {revision}")
        self.name = name
        self.revision = revision


class NothingToUndo(Refused):
    """There is no earlier version, or none with this number."""


class StillFilling(Refused):
    """The previous backfill has not ended."""


class NotEnded(DuplicateJob):
    """The previous job or pipeline of a schedule, `job_id`, has not ended; nothing was enqueued."""

    def __init__(self, name: str, job_id: JobId) -> None:
        super().__init__(job_id)
        kind = "job" if ":" in job_id else "pipeline"
        self.args = (f"schedule {name!r}: its previous {kind}, {job_id}, has not ended",)
