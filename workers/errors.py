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

CHECKS_FAILED = "Django's system checks have failed"
"""How the reason of an `AppNotFound` begins if the project was imported, but has errors."""


class UnknownFunction(Misuse):
    """The application has no job function with this name."""


class AppNotFound(Misuse):
    """The application named by package.module:attribute cannot be imported, or is not an App."""


class SoftLimitExceeded(Exception):
    """Raised inside a job when it reaches its soft time limit. The job should clean up and exit.

    It is not a subclass of ValueError or other common exceptions, so that `except ValueError` does
    not catch it. A job that catches and ignores it continues until its hard limit.
    """


class WorkerStopping(BaseException):
    """Raised inside a job when its worker is shutting down. The job should clean up and exit.

    The job runs again later, and the interrupted attempt is not counted.

    Like KeyboardInterrupt, this is not caught by `except Exception`. Once `ctx.stopping` is true, a
    job can also raise it to stop at a safe point.
    """


class Cancelled(BaseException):
    """Raised once in a durable function that was cancelled; the message is the reason given.

    Steps in `finally` and `except Cancelled` still run. Then the job ends as cancelled.
    """


class AppNotLoaded(Exception):
    """A child process could not import the application; the reason is on standard error."""


class UnknownGate(Refused):
    """There is no gate with this name."""


class GateFailed(Refused):
    """A gate did not open within its timeout. It stays closed until an operator intervenes."""


class UnknownPipeline(Refused):
    """There is no pipeline with this ID. It may have been deleted after its retention period."""


class PipelineEnded(Refused):
    """The pipeline has already finished. Nothing was changed."""


class PipelineStillRunning(Refused):
    """The pipeline is still running. Nothing was changed."""


class NothingToRetry(Refused):
    """There is nothing to retry, because all selected jobs have succeeded. Nothing was changed."""


class PipelineFailed(CoordError):
    """A pipeline did not succeed; the message says how it ended and why."""


class UnknownSchedule(Refused):
    """There is no schedule with this name."""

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
    """The schedule has no earlier version, or no version with the requested number."""


class BackfillInProgress(Refused):
    """The schedule's previous backfill is still in progress."""


class NoBackfill(Refused):
    """The schedule has no backfill in progress."""

    def __init__(self, name: str) -> None:
        super().__init__(f"schedule {name!r} has no backfill in progress")
        self.name = name


class NotEnded(DuplicateJob):
    """The schedule's previous job or pipeline, `job_id`, is unfinished. Nothing was enqueued."""

    def __init__(self, name: str, job_id: str, *, is_same_due: bool = False) -> None:
        super().__init__(cast(JobId, job_id))  # the id of a pipeline is a plain text
        kind = "job" if ":" in job_id else "pipeline"
        problem = f"schedule {name!r}: its previous {kind}, {job_id}, has not ended"
        alternative = "run concurrently with --overlap (overlap=True)"
        if is_same_due:
            alternative = (
                "cancel it. It is already running this occurrence, and has nothing to repair"
            )
        self.args = (f"{problem}; wait for it, or {alternative}",)
