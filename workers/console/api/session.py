"""The user and the permissions. Sessions are for browsers, so `/api/v1` does not have them."""

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from coord.version import VERSION
from coord.workers.console.allowed_actions import Allowed, find_allowed_actions
from coord.workers.console.bearer import bearer_token
from coord.workers.console.console import console_of, cookie_name, csrf_cookie_name, token_of
from coord.workers.console.operation import (
    operation,
)
from coord.workers.console.responses import get, json_response, post, read_body


class LogIn(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The credentials of a cluster user."""

    user: str
    password: str


async def show_session(request: Request) -> Response:
    """Return the user, and the token needed for changes."""
    sessions = request.app.state.sessions
    console = sessions.find(token_of(request)) or sessions.anonymous
    is_logged_in = console is not sessions.anonymous
    token = request.cookies.get(csrf_cookie_name(request)) or request.app.state.token
    response = json_response(
        {
            "token": token,
            "user": console.user,
            "logged_in": is_logged_in,
            "can_log_out": is_logged_in and bearer_token(request.headers) is None,
            "version": VERSION,
            "space": console.jobs.places.space.decode(errors="replace"),
        }
    )
    _set_cookie(request, response, csrf_cookie_name(request), token)
    return response


def _set_cookie(request: Request, response: Response, name: str, value: str) -> None:
    response.set_cookie(
        name,
        value,
        path=request.scope["root_path"] or "/",
        httponly=True,
        samesite="strict",
        secure=request.url.scheme == "https",
    )


@operation("GET /rights")
async def show_rights(request: Request) -> Allowed:
    """Return the changes that the user may make, with any restriction to certain queues."""
    return await find_allowed_actions(console_of(request))


async def log_in(request: Request) -> Response:
    """Start a session. It replaces the previous one of this browser."""
    sessions = request.app.state.sessions
    body = await read_body(request, LogIn)
    token = await sessions.log_in(body.user, body.password)
    await sessions.revoke(token_of(request))
    response = json_response({"user": sessions.of(token).user})
    _set_cookie(request, response, cookie_name(request), token)
    return response


async def log_out(request: Request) -> Response:
    """End the session."""
    await request.app.state.sessions.revoke(token_of(request))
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
