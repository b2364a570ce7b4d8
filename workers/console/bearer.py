"""Lets a request with a bearer token act as the user of that token."""

from contextlib import AsyncExitStack

from starlette.datastructures import Headers
from starlette.types import ASGIApp, Receive, Scope, Send

from coord.auth import tokens
from coord.errors import CoordError, Misuse
from coord.workers.console.console import SESSION
from coord.workers.console.responses import failure_response, status_of
from coord.workers.console.sessions import Sessions


def bearer_token(headers: Headers) -> tokens.Token | None:
    """Return the token of a request; None also for a foreign one, such as that of a proxy."""
    scheme, _, text = headers.get("authorization", "").partition(" ")
    try:
        return tokens.parse(text.strip()) if scheme.lower() == "bearer" else None
    except Misuse:
        return None


class BearerAuthentication:
    """ASGI middleware that keeps the session of a token open until the response has ended."""

    def __init__(self, app: ASGIApp, sessions: Sessions) -> None:
        self._application = app
        self._sessions = sessions

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request."""
        respond = self._application
        async with AsyncExitStack() as stack:
            if scope["type"] == "http" and (token := bearer_token(Headers(scope=scope))):
                try:
                    scope[SESSION] = await stack.enter_async_context(self._sessions.bearing(token))
                except CoordError as error:
                    respond = failure_response(error, status_of(error))
            await respond(scope, receive, send)
