"""Which line of a cause is shown where there is room for one."""

import traceback

import pytest

from coord.workers.errors import JobFailed
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.states import State


def told(error: Exception) -> str:
    try:
        raise error
    except Exception:  # noqa: BLE001 - whatever it is
        return traceback.format_exc()


def noted() -> Exception:
    error = ValueError("the order is odd")
    error.add_note("see the manual")
    return error


def chained() -> Exception:
    error = KeyError("second")
    try:
        raise ValueError("first")
    except ValueError as first:
        error.__cause__ = first
    return error


GROUP = ExceptionGroup("both", [ValueError(1), noted()])


@pytest.mark.parametrize(
    ("cause", "line"),
    [
        ("", ""),
        ("hard limit of 50 ms exceeded", "hard limit of 50 ms exceeded"),
        ("not yet\nask again", "not yet"),
        (told(ValueError("no number")), "ValueError: no number"),
        (told(ValueError("two fields\n  name\n  age\nsee there")), "ValueError: two fields"),
        (told(noted()), "ValueError: the order is odd"),
        (told(chained()), "KeyError: 'second'"),
        (told(GROUP), "ExceptionGroup: both (2 sub-exceptions)"),
        (f"soft limit of 5 ms exceeded\n{told(ValueError())}", "soft limit of 5 ms exceeded"),
    ],
)
def test_the_exception_line_of_a_traceback_is_shown(cause: str, line: str) -> None:
    assert headline(cause) == line


def test_waiting_for_a_failed_job_reports_the_exception_line() -> None:
    job, cause = JobId("mail", "5000000000000012a0000"), told(GROUP)
    failed = JobFailed(job, JobOutcome(State.DEAD, "send", attempt=2, cause=cause))
    line = "ExceptionGroup: both (2 sub-exceptions)"
    assert str(failed) == f"job {job} ended dead at attempt 2: {line}"
    assert failed.__notes__ == [cause.strip("\n")]
