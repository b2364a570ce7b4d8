"""Accepts the tasks of another framework, which is Django, in place of job functions."""

from collections.abc import Callable
from typing import Any, Protocol, cast

from coord.errors import Misuse
from coord.workers.functions.function import JobType


class ForeignTask[**P, R](Protocol):
    """A task of Django, as type checkers see it."""

    @property
    def func(self) -> Callable[P, R]:
        """The task's function."""
        ...


def is_job_function(candidate: object) -> bool:
    """Tell whether this is a job function, or a task of coord's Django backend."""
    return isinstance(candidate, JobType) or hasattr(type(candidate), "_as_job_type")


def job_type_of(job: object) -> JobType[..., Any]:
    """Return a job function itself, or the job function of a task.

    Raises:
        Misuse: it is neither.
    """
    if not is_job_function(job):
        detail = f"{job!r:.100} is not a job function, or a task of coord's Django backend"
        raise Misuse(detail)
    return job if isinstance(job, JobType) else cast("Any", job)._as_job_type()
