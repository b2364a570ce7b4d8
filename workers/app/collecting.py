"""The results of many jobs, each with its job and its own error."""

import sys
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Generic, TypeVar

from attrs import frozen

from coord.errors import CoordError
from coord.workers.app.handle import AsyncJobHandle, JobHandle, missing, result_of
from coord.workers.errors import JobFailed, UnknownJob
from coord.workers.model.job import Ending, JobId
from coord.workers.model.states import State
from coord.workers.store.jobs import JobStore

R = TypeVar("R")


@frozen
class JobResult(Generic[R]):
    """The result of one job.

    Attributes:
        handle: the given handle of the job.
        ending: how it ended; None if that is unknown.
        error: why there is no result: a JobFailed if the job did not succeed, an UnknownJob or
            NotKept, or a TimeoutError if it has not ended in time. None if there is a result.
    """

    handle: JobHandle[R] | AsyncJobHandle[R]
    ending: Ending | None
    error: CoordError | TimeoutError | None

    @property
    def id(self) -> JobId:
        """The job's id."""
        return self.handle.id

    def __iter__(self) -> Iterator[tuple[str, object]]:
        """Yield all details by name in plain form, so that `dict(each)` is ready for JSON."""
        yield "id", str(self.id)
        yield "ending", dict(self.ending) if self.ending else None
        yield "error", str(self.error) if self.error else None

    def result(self) -> R:
        """Return the return value of the job function.

        Raises:
            Exception: `error`, if it is not None.
        """
        if self.error is not None:
            raise self.error
        assert self.ending is not None
        result: R = result_of(self.id, self.ending, self.handle.returns)
        return result


async def collected(
    store: JobStore,
    handles: Sequence[JobHandle[Any] | AsyncJobHandle[Any]],
    *,
    timeout_s: float | None,
    as_ended: bool,
    progress: bool,
) -> AsyncGenerator[list[JobResult[Any]], None]:
    """Yield results in batches, as they become known; see `App.results_async`."""
    waiting: dict[int, JobResult[Any]] = {}
    following = 0
    with _bar(len(handles), shown=progress) as ended:
        async for told in store.endings([handle.id for handle in handles], timeout_s):
            some = [(number, _result(handles[number], end)) for number, end in told]
            ended(some)
            if as_ended:
                yield [result for _, result in some]
                continue
            waiting.update(some)
            in_order = []
            while following in waiting:
                in_order.append(waiting.pop(following))
                following += 1
            if in_order:
                yield in_order


def _result(
    handle: JobHandle[Any] | AsyncJobHandle[Any], end: Ending | CoordError | TimeoutError
) -> JobResult[Any]:
    if isinstance(end, UnknownJob):
        end = missing(handle, end)
    if not isinstance(end, Ending):
        return JobResult(handle, None, end)
    failed = None if end.state is State.DONE else JobFailed(handle.id, end)
    return JobResult(handle, end, failed)


@contextmanager
def _bar(
    total: int, *, shown: bool
) -> Iterator[Callable[[Sequence[tuple[int, JobResult[Any]]]], None]]:
    """Draw a progress bar on standard error, if that is a terminal."""
    if not (shown and sys.stderr.isatty()):
        yield lambda some: None
        return
    from rich import progress  # imported here because it is slow to import
    from rich.console import Console

    failed = 0
    columns = (
        progress.BarColumn(), progress.MofNCompleteColumn(), progress.TimeRemainingColumn(),
        progress.TextColumn("{task.fields[failed]} failed"),
    )  # fmt: skip
    with progress.Progress(*columns, console=Console(stderr=True)) as drawn:
        bar = drawn.add_task("", total=total, failed=0)

        def ended(some: Sequence[tuple[int, JobResult[Any]]]) -> None:
            nonlocal failed
            failed += sum(result.error is not None for _, result in some)
            drawn.update(bar, advance=len(some), failed=failed)

        yield ended
