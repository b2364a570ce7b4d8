"""`/api/live`: notifications of changes, as server-sent events."""

from collections.abc import AsyncGenerator

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from coord.workers.console.console import console_of
from coord.workers.console.responses import event_stream, get, server_event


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


ROUTES: list[Route] = [get("/api/live", follow)]
