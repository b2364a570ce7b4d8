"""The user and the permissions. Sessions are for browsers, so `/api/v1` does not have them."""

from typing import Any

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from coord.version import VERSION
from coord.workers.console.console import console_of, cookie_name, token_of
from coord.workers.console.operation import (
    operation,
)
from coord.workers.console.responses import get, json_response, post, read_body
from coord.workers.console.rights import find_rights


class LogIn(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A user of the cluster."""

    user: str
    password: str


async def show_session(request: Request) -> dict[str, Any]:
    """Return the user, and the token needed for changes. This does not ask the cluster."""
    sessions = request.app.state.sessions
    console = sessions.find(token_of(request)) or sessions.anonymous
    space = console.jobs.places.space.decode(errors="replace")
    return {
        "token": request.app.state.token,
        "user": console.user,
        "logged_in": console is not sessions.anonymous,
        "version": VERSION,
        "space": space,
    }


@operation("GET /rights", released=True, answer=dict[str, bool | list[str]])
async def show_rights(request: Request) -> dict[str, Any]:
    """Return which changes the user may make; if that depends on the queue, in which queues."""
    return dict(await find_rights(console_of(request)))


async def log_in(request: Request) -> Response:
    """Start a session. It replaces the previous one of this browser."""
    sessions = request.app.state.sessions
    body = await read_body(request, LogIn)
    token = await sessions.log_in(body.user, body.password)
    sessions.log_out(token_of(request))
    response = json_response({"user": sessions.of(token).user})
    response.set_cookie(
        cookie_name(request),
        token,
        path=request.scope["root_path"] or "/",
        httponly=True,
        samesite="strict",
        secure=request.url.scheme == "https",
    )
    return response


async def log_out(request: Request) -> Response:
    """End the session."""
    request.app.state.sessions.log_out(token_of(request))
    response = json_response({})
    response.delete_cookie(
        cookie_name(request), request.scope["root_path"] or "/", httponly=True, samesite="strict"
    )
    return response


async def show_health(request: Request) -> dict[str, str]:
    """Tell a load balancer that this process answers. This does not ask the cluster."""
    return {"status": "ok"}


ROUTES: list[Route] = [
    get("/healthz", show_health),
    get("/api/session", show_session),
    post("/api/log-in", log_in),
    post("/api/log-out", log_out),
]
