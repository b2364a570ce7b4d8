"""`/api/live` and the last output of a job: what pages ask for again and again."""

from collections.abc import AsyncGenerator

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from coord.workers.console.console import console_of
from coord.workers.console.live_feed import Notification
from coord.workers.console.responses import event_stream, get, server_event
from coord.workers.jobs.job import JobId
from coord.workers.jobs.logs import log_so_far


async def follow(request: Request) -> Response:
    """Send an event at once and after each change of a topic."""
    notifications = console_of(request).feed.listen(request.query_params.get("topic", "all"))
    first = await anext(notifications)

    async def events() -> AsyncGenerator[bytes, None]:
        try:
            yield server_event("news", first)
            async for each in notifications:
                yield server_event("news", each)
        finally:
            await notifications.aclose()

    return event_stream(events())


async def last_news(request: Request) -> Notification:
    """Return the last event of `follow`, without waiting for another."""
    return await console_of(request).feed.last(request.query_params.get("topic", "all"))


async def last_output(request: Request) -> dict[str, str | None]:
    """Return the end of a running job's log; None if no worker sends it."""
    piece = await log_so_far(console_of(request).jobs, JobId.parse(request.path_params["id"]))
    return {"text": None if piece is None else piece.data.decode(errors="backslashreplace")}


ROUTES: list[Route] = [
    get("/api/live", follow),
    get("/api/live/last", last_news),
    get("/api/jobs/{id}/log/last", last_output),
]
