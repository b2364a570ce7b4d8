"""Turns the error of a check into a finding, so that it hides no other check."""

import traceback
from collections.abc import Awaitable, Callable, Iterable, Iterator
from pathlib import PurePath

from coord.doctor.finding import Finding, Subject, see, warning
from coord.errors import CoordError, ErrorCode
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets
from coord.workers.jobs.job_space import JobSpace

CHECK_FAILED = "check_failed"


class Isolation:
    """Runs the reads of checks. `failures` has a finding for each read that has raised an error."""

    def __init__(self, job_space: JobSpace) -> None:
        self.failures: list[Finding] = []
        self._job_space = job_space

    async def read[T](self, name: str, reading: Awaitable[T], default: T) -> T:
        """Return the result of `reading`, or `default` if it fails.

        Raises:
            CoordError: the store does not answer the simplest read either.
        """
        try:
            return await reading
        except Exception as error:  # noqa: BLE001 - it is reported as a finding
            if isinstance(error, CoordError):
                await self._job_space.client.get(self._job_space.places.steward, limit=1)
            self.failures.append(describe_failure(name, error))
            return default


def run_isolated(name: str, check: Callable[[], Iterable[Finding]]) -> Iterator[Finding]:
    """Yield the findings of a check that does no I/O, and a last one if it raises an error."""
    try:
        yield from check()
    except Exception as error:  # noqa: BLE001 - it is reported as a finding
        yield describe_failure(name, error)


def describe_failure(name: str, error: Exception) -> Finding:
    """Return the finding about a check that has raised an error."""
    if isinstance(error, CoordError) and error.code is ErrorCode.PERMISSION_DENIED:
        why = "this user lacks a permission"
    else:
        frame = traceback.extract_tb(error.__traceback__)[-1]
        why = f"{type(error).__name__} in {PurePath(frame.filename).name}:{frame.lineno}"
    text = f"has failed ({why}), so its findings may be missing or wrong"
    # The message may quote user data, so it stays out of the text.
    detail = hide_url_secrets(f"{type(error).__name__}: {error}")
    remedy = see("doctor --with-values")
    return warning(Subject("check", name), text, detail, remedy=remedy).named(CHECK_FAILED)
