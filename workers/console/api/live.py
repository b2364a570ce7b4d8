"""Routes that pages poll or stream: change notifications, and the output of jobs."""

from collections.abc import AsyncGenerator

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from coord.workers.console.api.job_results import Id
from coord.workers.console.console import console_of
from coord.workers.console.live_feed import Notification
from coord.workers.console.operation import operation
from coord.workers.console.responses import event_stream, server_event
from coord.workers.functions.job_log import LogReader
from coord.workers.jobs.job import JobId
from coord.workers.jobs.logs import log_so_far
from coord.workers.jobs.queries.lookup import find_surely


class LogText(msgspec.Struct, omit_defaults=True):
    """The log of an attempt; null if there is none. With `is_cut`, there is earlier output."""

    text: str | None
    is_cut: bool = False


@operation("GET /live", name="follow_news", events={"news": Notification})
async def follow(request: Request, topic: str = "all") -> Response:
    """Send an event immediately, and another after each change to a topic."""
    notifications = console_of(request).feed.listen(topic)
    first = await anext(notifications)

    async def events() -> AsyncGenerator[bytes]:
        try:
            yield server_event("news", first)
            async for notification in notifications:
                yield server_event("news", notification)
        finally:
            await notifications.aclose()

    return event_stream(events())


@operation("GET /live/last")
async def last_news(request: Request, topic: str = "all") -> Notification:
    """Return the last event of `/live`, without waiting for another."""
    return await console_of(request).feed.last(topic)


@operation("GET /jobs/{id}/log/last")
async def last_output(request: Request, id: Id) -> LogText:
    """Return the end of a running job's log; None if no worker sends it."""
    piece = await log_so_far(console_of(request).jobs, JobId.parse(id))
    if piece is None:
        return LogText(None)
    return LogText(piece.data.decode(errors="backslashreplace"), is_cut=piece.start > 0)


@operation("GET /jobs/{id}/log/full")
async def full_log(request: Request, id: Id, index: int | None = None) -> LogText:
    """Return all stored output of one attempt; None if there is no such attempt.

    `index` is the position in the job's list of attempts, from 0. Without it, this returns the
    running attempt.
    """
    store = console_of(request).jobs
    reader = LogReader(store, await find_surely(store.job_space, JobId.parse(id)))
    log = None
    if index is None:
        log = await reader.read_running()
    elif 0 <= index < len(reader.attempts):
        log = await reader.read_finished(index)
    return LogText(None if log is None else log.text)
