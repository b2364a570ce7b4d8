"""The exceptions of the job framework, each a subclass of an exception of `coord.errors`."""

from typing import cast

from coord.errors import CoordError, Misuse, Refused
from coord.workers.jobs.errors import DuplicateJob as DuplicateJob
from coord.workers.jobs.errors import JobFailed as JobFailed
from coord.workers.jobs.errors import NotKept as NotKept
from coord.workers.jobs.errors import NotReplayable as NotReplayable
from coord.workers.jobs.errors import QuotaExceeded as QuotaExceeded
from coord.workers.jobs.errors import UnknownJob as UnknownJob
from coord.workers.jobs.fields.bad_arguments import BadArguments as BadArguments
from coord.workers.jobs.job import JobId


class UnknownFunction(Misuse):
    """The application has no job of this name."""


class AppNotFound(Misuse):
    """The application named by package.module:attribute cannot be imported, or is not an App."""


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


class Cancelled(BaseException):
    """Raised once in a durable function that was cancelled; the message is the reason given.

    Steps in `finally` and `except Cancelled` still run. Then the job ends as cancelled.
    """


class AppNotLoaded(Exception):
    """A child process could not import the application; the reason is on standard error."""


class UnknownGate(Refused):
    """There is no gate of this name."""


class GateFailed(Refused):
    """A gate has not opened within its timeout, and stays shut until somebody decides."""


class UnknownPipeline(Refused):
    """There is no pipeline with this id; it may have been deleted after its time."""


class PipelineEnded(Refused):
    """The pipeline has ended; nothing was changed."""


class PipelineRuns(Refused):
    """The pipeline has not ended; nothing was changed."""


PipelineStillRunning = PipelineRuns  # the class keeps its name, which stored errors contain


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


BackfillInProgress = StillFilling  # the class keeps its name, which stored errors contain


class NoBackfill(Refused):
    """The schedule has no backfill that has not ended."""

    def __init__(self, name: str) -> None:
        super().__init__(f"schedule {name!r} has no backfill in progress")
        self.name = name


class Repetition(str):
    """No error, but the warning that a request repeats due times which have succeeded."""

    __slots__ = ()


class NotEnded(DuplicateJob):
    """The previous job or pipeline of a schedule, `job_id`, has not ended; nothing was enqueued."""

    def __init__(self, name: str, job_id: str, *, is_same_due: bool = False) -> None:
        super().__init__(cast(JobId, job_id))  # the id of a pipeline is a plain text
        kind = "job" if ":" in job_id else "pipeline"
        problem = f"schedule {name!r}: its previous {kind}, {job_id}, has not ended"
        other = "run concurrently with --overlap (overlap=True)"
        if is_same_due:
            other = "cancel it. It is for this due time, and has nothing to repair"
        self.args = (f"{problem}; wait for it, or {other}",)
