"""The log of a running job: the pieces that its worker sends, and following them with a watch."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress

import msgspec

from coord.errors import CoordError
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import Following, next_batch
from coord.recipes.parts.waits import until_changed
from coord.workers.jobs.errors import NotKept
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.queries.lookup import find_at
from coord.workers.jobs.states import ENDED
from coord.workers.jobs.store import JobStore


class LogPiece(msgspec.Struct, frozen=True):
    """A part of one attempt's log.

    Attributes:
        attempt: the number of the attempt.
        worker: the worker that runs it.
        start: the position of the first byte in the log; earlier ones may be lost.
        data: the bytes.
        is_last: whether the attempt has ended.
        started_unix_ms: when the run started, which identifies its stored pages; 0 if unknown.
    """

    attempt: int
    worker: str
    start: int
    data: bytes
    is_last: bool = False
    started_unix_ms: int = 0


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(LogPiece)


def encode_piece(piece: LogPiece) -> bytes:
    """Return a piece as stored."""
    return _encoder.encode(piece)


def decode_piece(value: bytes) -> LogPiece | None:
    """Return a decoded piece; None if the value is not one."""
    try:
        return _decoder.decode(value)
    except UNREADABLE:
        return None


ANSWER_S = 2.0  # time for a worker to send the output so far
LAST_S = 1.0  # time for the last output of a job that has ended


async def log_so_far(store: JobStore, job_id: JobId) -> LogPiece | None:
    """Return the end of a running job's output so far; None if no worker answers."""
    try:
        async with asyncio.timeout(ANSWER_S), aclosing(follow_log(store, job_id)) as pieces:
            async for piece in pieces:
                return piece
    except TimeoutError:
        pass
    return None


async def follow_log(store: JobStore, job_id: JobId) -> AsyncGenerator[LogPiece]:
    """Yield the output of a job, attempt by attempt, from its output so far until it ends.

    The first piece of an attempt may be empty. If output arrives faster than it can be passed on,
    only its end is sent: if a piece does not start where the last one ended, output is missing.
    """
    async with store.client.session() as session:
        request_key = store.places.log_wish(str(job_id)) + str(session.lease).encode()
        piece_key = store.places.log_piece(request_key)
        reply = await store.client.put(request_key, b"", lease=session.lease)
        outcome_task = asyncio.create_task(_wait_until_finished(store, job_id))
        try:
            async with store.client.watch(piece_key, start_revision=reply.revision) as watch:
                async for piece in _follow_until_finished(outcome_task, watch):
                    yield piece
        finally:
            outcome_task.cancel()
            await asyncio.wait((outcome_task,))


async def _wait_until_finished(store: JobStore, job_id: JobId) -> JobOutcome | None:
    """Wait until a job has finished; return its outcome, or None if it has stored none."""
    with suppress(NotKept):
        return await store.wait(job_id)
    # The job has not finished, and may never write an outcome. Follow its own key instead.
    while True:
        status, revision = await find_at(store.job_space, job_id)
        if status is None:
            return None
        if status.state in ENDED:
            return status.ending
        await until_changed(store.client, status.kv.key, revision)


async def _follow_until_finished(
    outcome_task: asyncio.Task[JobOutcome | None], watch: Following
) -> AsyncIterator[LogPiece]:
    """Yield log pieces from a watch until the job has finished and its output has arrived.

    After the job has finished, wait at most LAST_S for each further piece.
    """
    last_piece: LogPiece | None = None
    while True:
        batch_task = asyncio.ensure_future(next_batch(watch))
        try:
            await asyncio.wait((batch_task, outcome_task), return_when=asyncio.FIRST_COMPLETED)
            if not batch_task.done():
                if _is_complete(last_piece, outcome_task):
                    return
                await asyncio.wait((batch_task,), timeout=LAST_S)
            if not batch_task.done():
                return  # the worker was lost before it sent the rest
            batch = batch_task.result()
        finally:
            batch_task.cancel()
            await asyncio.wait((batch_task,))
        for event in batch.events:
            piece = decode_piece(event.kv.value)
            if piece is not None:
                last_piece = piece
                yield piece


def _is_complete(
    last_piece: LogPiece | None, outcome_task: asyncio.Task[JobOutcome | None]
) -> bool:
    """Whether the whole output of an ended job was received."""
    if last_piece is not None and isinstance(outcome_task.exception(), CoordError):
        return last_piece.is_last  # for example, the job was deleted while it was followed
    outcome = outcome_task.result()
    if last_piece is None or outcome is None:
        return False
    return last_piece.is_last and last_piece.attempt == outcome.attempt
