"""Reads and follows the whole logs of a job, for the command line, the console and job handles."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from functools import partial

from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Refused
from coord.recipes.parts.interfaces import UntilCompacted, next_batch
from coord.recipes.parts.paging import Pages
from coord.workers.child_protocol import LOG_PAGE_BYTES
from coord.workers.codecs.chain import OUTPUT, Codecs, run_without_blocking
from coord.workers.codecs.codec import Undecodable
from coord.workers.errors import UnknownJob
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.job import Attempt
from coord.workers.jobs.log_pages import LogKeys, LogPage, decode_page
from coord.workers.jobs.log_text import (
    CUT,
    UNKNOWN_GAP,
    append_recorded,
    contiguous_parts,
    gap_text,
    join_pages,
)
from coord.workers.jobs.logs import LogPiece, follow_log, log_so_far
from coord.workers.jobs.queries.lookup import find_moved
from coord.workers.jobs.queries.status import JobStatus, attempts_of
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore

PAGE_WAIT_S = 2.0  # how long a follower waits for the next page of output that it has missed
_PAGES_PER_READ = 64
_FINISHED = (State.DONE, State.DEAD, State.CANCELLED, State.EXPIRED)


@frozen
class AttemptLog:
    """The log of one attempt.

    Attributes:
        attempt: the number, worker, times and error of the attempt. Its `log` is only the end.
        text: all output that is stored. A line that begins with "[…" marks a gap. A text that
            begins with "…" is only the end of the output.
    """

    attempt: Attempt
    text: str


class LogReader:
    """Reads the logs of one job. Without the right codecs, it skips encoded pages."""

    def __init__(self, store: JobStore, status: JobStatus, codecs: Codecs | None = None) -> None:
        self.attempts = attempts_of(status)
        """The finished attempts, oldest first."""
        self._store = store
        self._status = status
        self._codecs = codecs
        self._keys = LogKeys(store.places)
        self._incomplete_run: int | None = None
        """The start time of the followed run, once waiting for its pages has timed out."""

    async def read_all(self) -> list[AttemptLog]:
        """Return the logs of all attempts, including the running one."""
        logs = [await self.read_finished(index) for index in range(len(self.attempts))]
        running = await self.read_running()
        return [*logs, running] if running else logs

    async def read_finished(self, index: int) -> AttemptLog:
        """Return the log of the attempt at an index of `attempts`."""
        attempt = await run_without_blocking(
            self._codecs, partial(self._decode_attempt, self.attempts[index])
        )
        if attempt.started_unix_ms:  # consecutive runs that snooze share one attempt
            end_unix_ms = max(attempt.ended_unix_ms, attempt.started_unix_ms + 1)
            runs = await self._read_runs(attempt.started_unix_ms, end_unix_ms)
        else:
            runs = await self._read_unrecorded_run(index, attempt.number)
        if not runs:
            return AttemptLog(attempt, attempt.log)
        stored = UNKNOWN_GAP.join(map(join_pages, runs.values()))
        if 0 < attempt.started_unix_ms < min(runs):
            stored = UNKNOWN_GAP + stored
        is_complete = runs[max(runs)][-1].is_last
        return AttemptLog(attempt, append_recorded(stored, attempt.log, is_complete=is_complete))

    async def read_running(self) -> AttemptLog | None:
        """Return the log of the running attempt so far; None if there is none.

        Raises:
            Refused: the user may not ask the worker for the log, and no part of it is stored.
        """
        status = self._status
        if status.state is not State.RUNNING:
            return None
        try:
            piece = await log_so_far(self._store, status.id)
        except Refused:
            if stored := await self._read_running_from_pages():
                return stored
            raise
        if piece is None:
            return await self._read_running_from_pages()
        tail = piece.data.decode(errors="backslashreplace")
        attempt = Attempt(piece.attempt, "", piece.worker, piece.started_unix_ms, log=tail)
        pages = await self._read_missed(piece, 0)
        if not pages:
            return AttemptLog(attempt, CUT + tail if piece.start else tail)
        return AttemptLog(attempt, join_pages([*pages, _as_page(piece)]))

    async def follow(self) -> AsyncGenerator[AttemptLog | LogPiece]:
        """Yield the finished attempts, and then new output until the job has finished.

        Output is missing where a piece does not start at the end of the previous one. Attempts
        that could not be followed, such as encrypted ones, are yielded when the job has finished.
        """
        for index in range(len(self.attempts)):
            yield await self.read_finished(index)
        if self._status.state in _FINISHED:
            return
        followed = set[int]()
        previous = None
        async with aclosing(follow_log(self._store, self._status.id)) as pieces:
            async for piece in pieces:
                offset = min(piece.start, expected_start(piece, previous))
                pages = [*await self._read_missed(piece, offset), _as_page(piece)]
                for start, data in contiguous_parts(pages, offset):
                    yield replace(piece, start=start, data=data)
                previous = piece
                followed.add(piece.attempt)
        try:
            status = await find_moved(self._store.job_space, self._status.id)
        except UnknownJob:
            return  # its outcome is not kept
        final = LogReader(self._store, status, self._codecs)
        printed = {(attempt.number, attempt.started_unix_ms) for attempt in self.attempts}
        for index, attempt in enumerate(final.attempts):
            is_new = (attempt.number, attempt.started_unix_ms) not in printed
            if is_new and attempt.number not in followed:
                yield await final.read_finished(index)

    async def follow_text(self) -> AsyncGenerator[str]:
        """Yield the output of `follow` as text, with a line for each gap."""
        previous = None
        async with aclosing(self.follow()) as parts:
            async for part in parts:
                if isinstance(part, LogPiece):
                    text = piece_text(part, previous)
                    previous = part
                else:
                    text = part.text
                if text:
                    yield text

    async def _read_running_from_pages(self) -> AttemptLog | None:
        """Return the running attempt's log from stored pages alone; None if there are none."""
        status = self._status
        runs = await self._read_unrecorded_run(len(self.attempts), status.attempt)
        for started_unix_ms, pages in runs.items():
            attempt = Attempt(status.attempt, "", status.worker, started_unix_ms)
            return AttemptLog(attempt, join_pages(pages) + UNKNOWN_GAP)
        return None

    async def _read_missed(self, piece: LogPiece, offset: int) -> list[LogPage]:
        """Return the pages with the output from an offset up to a piece of a running attempt."""
        run = piece.started_unix_ms
        if piece.start <= offset or not run:
            return []
        if run != self._incomplete_run:
            await self._wait_for_pages(piece)
        first = self._keys.page(self._status.id, run, max(0, offset - LOG_PAGE_BYTES))
        end = self._keys.page(self._status.id, run, piece.start)
        pages = (await self._read_range(first, end)).get(run, [])
        return [replace(page, data=page.data[: piece.start - page.start]) for page in pages]

    async def _wait_for_pages(self, piece: LogPiece) -> None:
        """Wait for the pages before a live piece, because the piece can arrive before them."""
        client = self._store.client
        prefix = self._keys.pages(self._status.id, piece.started_unix_ms)
        page_key = self._keys.page(self._status.id, piece.started_unix_ms, piece.start)
        count_pages = partial(
            client.get, page_key, range_end=ops.prefix_end(prefix), count_only=True
        )
        with if_permitted(), suppress(TimeoutError), UntilCompacted():
            # Start the watch before counting, so that a page written in between is not missed.
            async with client.watch(prefix, prefix=True) as watch:
                while not (await count_pages()).count:
                    await asyncio.wait_for(next_batch(watch), PAGE_WAIT_S)
                return
        self._incomplete_run = piece.started_unix_ms

    async def _read_unrecorded_run(self, index: int, number: int) -> dict[int, list[LogPage]]:
        """Read the pages of a running or lost attempt, whose start time is not recorded."""
        ends = (
            attempt.ended_unix_ms for attempt in self.attempts[:index] if attempt.started_unix_ms
        )
        starts = (attempt.started_unix_ms for attempt in self.attempts[index:])
        runs = await self._read_runs(max(ends, default=0), next(filter(None, starts), UNIX_MS_MAX))
        matching = [(run, pages) for run, pages in runs.items() if pages[0].attempt == number]
        return dict(matching[-1:])

    async def _read_runs(self, from_unix_ms: int, to_unix_ms: int) -> dict[int, list[LogPage]]:
        """Read the pages of the runs that started in a period, keyed by their start time."""
        if from_unix_ms >= to_unix_ms:  # the clocks of two workers differ
            return {}
        prefix_at = partial(self._keys.pages, self._status.id)
        return await self._read_range(prefix_at(from_unix_ms), prefix_at(to_unix_ms))

    async def _read_range(self, first: bytes, end: bytes) -> dict[int, list[LogPage]]:
        """Return the readable pages in a range of keys, by the start time of their run."""
        runs: dict[int, list[LogPage]] = {}
        with if_permitted():  # a custom role may cover only the job's record
            async for reply in Pages(self._store.client, first, end, limit=_PAGES_PER_READ):
                for kv in reply.kvs:
                    page = await run_without_blocking(
                        self._codecs, partial(self._decode_page, kv.value)
                    )
                    if page is not None:
                        runs.setdefault(self._keys.run_of_page(kv.key), []).append(page)
        return runs

    def _decode_page(self, value: bytes) -> LogPage | None:
        """Decode a stored log page; return None if it cannot be read or decrypted."""
        page = decode_page(value)
        if page is None or not page.encoded:
            return page
        if self._codecs is None:
            return None
        try:
            data = self._codecs.decode(self._status.name, OUTPUT, page.encoded)
        except Undecodable:
            return None  # the log in the job's record reports the reason
        return replace(page, data=data, encoded="") if isinstance(data, bytes) else None

    def _decode_attempt(self, attempt: Attempt) -> Attempt:
        if self._codecs is None:
            return attempt
        decode = partial(self._codecs.decode_output, self._status.name)
        return replace(attempt, cause=decode(attempt.cause), log=decode(attempt.log))


def expected_start(piece: LogPiece, previous: LogPiece | None) -> int:
    """Return the offset at which a piece starts if no output is missing before it."""
    run = (piece.attempt, piece.started_unix_ms)
    if previous is None or (previous.attempt, previous.started_unix_ms) != run:
        return 0
    return previous.start + len(previous.data)


def piece_text(piece: LogPiece, previous: LogPiece | None) -> str:
    """Return the text of a piece, after a line about any output that is missing before it."""
    missing_bytes = piece.start - expected_start(piece, previous)
    text = piece.data.decode(errors="backslashreplace")
    return gap_text(missing_bytes) + text if missing_bytes > 0 else text


def _as_page(piece: LogPiece) -> LogPage:
    return LogPage(piece.attempt, piece.start, piece.data)
