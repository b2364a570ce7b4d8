"""`coord job wait`: wait for jobs, and show their progress."""

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Any

import click
from msgspec.structs import replace

from coord.cli.arguments import SECONDS
from coord.cli.jobs.parts.application import named_codecs
from coord.cli.jobs.parts.decoding import decoded_outcome
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import Format, print_result, write_out
from coord.errors import CoordError, ErrorCode, Unavailable
from coord.process.text_files import read_text_input
from coord.recipes.progress import Board, Progress
from coord.workers.codecs.chain import Codecs, run_without_blocking
from coord.workers.errors import JobFailed
from coord.workers.formatting.job_text import result_line
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.jobs.job import JobId, JobOutcome, plain_result
from coord.workers.jobs.operations.ids import resolved
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
lazy from coord.cli.jobs.bars import Bars, bars_for

POLL_S = 1.0
POLLED_JOBS_MAX = 20


@click.command(name="wait")
@click.argument("ids", nargs=-1, required=True, metavar="ID...")
@click.option(
    "--wait",
    "wait_ms",
    type=SECONDS,
    help="Maximum time to wait in seconds. On timeout, the exit code is 4.",
)
@click.option("--progress", is_flag=True, help="Show the progress of the jobs on stderr.")
@write_out()
@with_job_store
async def wait(
    store: JobStore, form: Format, ids: Sequence[str], wait_ms: int | None, progress: bool
) -> None:
    """Wait until the jobs have ended, and print their results.

    For a single job, the result is printed as JSON. For several jobs, a line is printed as each one
    ends, with its id and its result or the cause of failure. The exit code is 1 if a job did not
    succeed. With the id -, ids are read from stdin, one per line.

    \b
    Example:
        coord job wait mail:5000000000000012a0000
        coord job list mail --ids | coord job wait - --progress
    """
    wanted = await _ids(store, ids)
    waiting = _Waiting(store, form, wanted)
    try:
        async with asyncio.timeout(None if wait_ms is None else wait_ms / 1000):
            if progress:
                await waiting.with_progress()
            else:
                await waiting.until_all_ended()
    except TimeoutError:
        left = len(waiting.open)
        detail = f"{left} of {len(wanted)} jobs have not ended in time"
        raise Unavailable(detail, ErrorCode.TIMED_OUT) from None
    waiting.raise_if_failed()


class _Waiting:
    """Waits for jobs. Results would disturb the progress bars, so they are printed afterwards."""

    def __init__(self, store: JobStore, form: Format, ids: Sequence[JobId]) -> None:
        self._store = store
        self._form = form
        self._ids = ids
        self._codecs = named_codecs()
        self._failed: list[tuple[JobId, JobOutcome]] = []
        self._held_back: list[tuple[JobId, JobOutcome]] | None = None
        self._polled: dict[str, Progress] = {}
        self.open = set(ids)

    async def until_all_ended(self, bars: Bars | None = None) -> None:
        """Wait until all have ended; print each one as it ends."""
        waiting = [asyncio.create_task(self._one(job_id, bars)) for job_id in self._ids]
        try:
            await asyncio.gather(*waiting)
        finally:
            for task in waiting:
                task.cancel()
            await asyncio.gather(*waiting, return_exceptions=True)

    async def with_progress(self) -> None:
        """Wait, and show the progress of running jobs; print the results at the end."""
        self._held_back = []
        try:
            await self._with_bars()
        finally:
            held_back = self._held_back
            self._held_back = None
            for job_id, outcome in held_back:
                self._print(job_id, outcome)

    async def _with_bars(self) -> None:
        async with AsyncExitStack() as stack:
            board = await stack.enter_async_context(
                Board(self._store.client, self._store.places.progress)
            )
            bars = stack.enter_context(bars_for([str(job_id) for job_id in self._ids]))
            drawing = asyncio.create_task(self._draw(board, bars), name="draw progress")
            polling = asyncio.create_task(self._poll(board, bars), name="poll progress")
            try:
                await self.until_all_ended(bars)
            finally:
                drawing.cancel()
                polling.cancel()
                await asyncio.gather(drawing, polling, return_exceptions=True)

    def _decoded(self, board: Board) -> dict[str, Progress]:
        """Return the reports of the awaited jobs, with their messages decoded or described."""
        decode = (self._codecs or Codecs(())).decode_progress
        reports = ((job, report) for job, report in board.tasks.items() if job in self.open)
        return {job: replace(report, message=decode(report.message)) for job, report in reports}

    async def _draw(self, board: Board, bars: Bars) -> None:
        while True:
            bars.show({**self._polled, **self._decoded(board)})
            await board.change()

    async def _poll(self, board: Board, bars: Bars) -> None:
        """Show the progress of jobs that are not on the board, such as parents that wait.

        A watch of their children would transfer the result of every child.
        """
        while True:
            polled: dict[str, Progress] = {}
            for job_id in sorted(self.open.difference(board.tasks))[:POLLED_JOBS_MAX]:
                handle = AsyncJobHandle[object](self._store, job_id, codecs=self._codecs)
                with suppress(CoordError):  # the wait for this job reports a lasting error
                    if progress := await handle.progress():
                        polled[job_id] = progress
            self._polled = polled
            bars.show({**polled, **self._decoded(board)})
            await asyncio.sleep(POLL_S)

    def raise_if_failed(self) -> None:
        """Raise JobFailed for the first job that failed."""
        if self._failed:
            raise JobFailed(*self._failed[0])

    async def _one(self, job_id: JobId, bars: Bars | None) -> None:
        outcome = await self._store.wait(job_id)
        if self._codecs is not None:
            outcome = await run_without_blocking(
                self._codecs, partial(decoded_outcome, outcome, self._codecs)
            )
        self.open.discard(job_id)
        if outcome.state is not State.DONE:
            self._failed.append((job_id, outcome))
        if bars is not None:
            bars.end(str(job_id), outcome.state)
        self._print(job_id, outcome)

    def _print(self, job_id: JobId, outcome: JobOutcome) -> None:
        if self._held_back is not None:
            self._held_back.append((job_id, outcome))
        else:
            print_result(
                self._form,
                lambda: _ended_json(job_id, outcome),
                lambda: self._line(job_id, outcome),
            )

    def _line(self, job_id: JobId, outcome: JobOutcome) -> str | None:
        if len(self._ids) > 1:
            return f"{job_id} {result_line(outcome)}"
        return result_line(outcome) if outcome.state is State.DONE else None


def _ended_json(job_id: JobId, outcome: JobOutcome) -> dict[str, Any]:
    return {
        "id": str(job_id),
        "state": outcome.state.value,
        "result": plain_result(outcome),
        "cause": outcome.cause,
        "attempt": outcome.attempt,
    }


async def _ids(store: JobStore, given: Sequence[str]) -> list[JobId]:
    texts: list[str] = []
    for argument in given:
        texts += read_text_input().split() if argument == "-" else [argument]
    return list(dict.fromkeys([await resolved(store.job_space, text) for text in texts]))
