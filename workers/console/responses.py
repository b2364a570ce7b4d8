"""JSON responses, request bodies and parameters. All errors have the same form."""

import asyncio
import re
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from http import HTTPStatus
from typing import Any, Literal, Self

import msgspec
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from coord.aliases import from_data
from coord.errors import CoordError, ErrorCode, MaybeDone, Misuse, NotDone, Unavailable
from coord.workers.actions.plan import Change, Plan, StalePlan
from coord.workers.console.console import console_of
from coord.workers.errors import (
    DuplicateJob,
    QuotaExceeded,
    UnknownGate,
    UnknownJob,
    UnknownPipeline,
    UnknownSchedule,
)
from coord.workers.functions.catalog import Catalog, read_catalog
from coord.workers.jobs.fields.depth import (
    DOCUMENT_DEPTH_MAX,
    TOO_DEEP,
    is_too_deep,
)
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets
from coord.workers.jobs.job import JobId
from coord.workers.values.rounding import rounding_warning

BODY_BYTES_MAX = 2_000_000
IDLE_S = 15.0  # proxies usually end a response after 60 s without data
UNKNOWN = (UnknownJob, UnknownGate, UnknownPipeline, UnknownSchedule)
ACCESS_STATUS = {
    ErrorCode.PERMISSION_DENIED: 403,
    ErrorCode.LOG_IN_NEEDED: 401,
    ErrorCode.LOG_IN_FAILED: 401,
}
Handler = Callable[[Request], Awaitable[object]]
"""Returns a value for JSON, or a complete response."""


Outcome = Literal["not done", "maybe done", "partly done"]
_HEADERS = {401: {"www-authenticate": "Bearer"}, 429: {"retry-after": "1"}}
_URL_PART = re.compile(rb"://|[?&][\w.-]+=")
_IDENTIFIERS = frozenset({"name", "key", "prefix", "after", "condition", "body"})
"""Fields that pages send back, and so must get unchanged."""
_ESCAPE = re.compile(rb"\\(?:ud[89ab]..\\ud[c-f]..|(ud[89a-f]..)|.)", re.IGNORECASE)
_LOG_IN = "login required; programs must send a bearer token from `coord token add`"


class ShownPlan(msgspec.Struct):
    """What a request would do. Pass `token` as `expect` to do exactly that.

    If `refusal` is not empty, it says why the request would fail or have no effect.
    """

    token: str
    question: str
    rows: list[Change]
    effects: list[str]
    warnings: list[str]
    notes: list[str]
    refusal: str
    details: Any

    @classmethod
    def of(cls, plan: Plan) -> Self:
        """Return the parts of a plan that a person sees."""
        return cls(
            token=plan.token,
            question=plan.question,
            rows=list(plan.rows),
            effects=list(plan.effects),
            warnings=list(plan.warnings),
            notes=list(plan.notes),
            refusal=plan.refusal,
            details=plan.details,
        )


class Failure(msgspec.Struct, omit_defaults=True):
    """An error response. `error` is a message to display, and `code` is for programs to check.

    With the code duplicate_job, `job_id` is the job that has the unique key. With stale_plan,
    `plan` is what the request would do now.
    """

    error: str
    outcome: Outcome
    code: str
    job_id: str = ""
    plan: ShownPlan | msgspec.UnsetType = msgspec.UNSET

    @classmethod
    def of(cls, error: CoordError) -> Self:
        """Return the failure for an exception, whose notes say what was done before it."""
        notes = getattr(error, "__notes__", [])
        outcome: Outcome = "partly done" if notes else "not done"
        code = re.sub(r"(?<=.)(?=[A-Z])", "_", type(error).__name__)
        if error.code is not None and error.code in ACCESS_STATUS:
            code = error.code.name
        text = _LOG_IN if error.code is ErrorCode.LOG_IN_NEEDED else str(error)
        return cls(
            "; ".join([text, *notes]),
            "maybe done" if isinstance(error, MaybeDone) else outcome,
            code.lower(),
            str(error.job_id) if isinstance(error, DuplicateJob) else "",
            ShownPlan.of(error.plan) if isinstance(error, StalePlan) else msgspec.UNSET,
        )


def get(path: str, handler: Handler) -> Route:
    """Return a route for GET; a CoordError becomes an error response."""
    return Route(path, _make_endpoint(handler), methods=["GET"])


def post(path: str, handler: Handler) -> Route:
    """Return a route for POST like `get`."""
    return Route(path, _make_endpoint(handler), methods=["POST"])


async def read_body[T](request: Request, kind: type[T]) -> T:
    """Return the JSON body of a request; an empty body counts as `{}`.

    Raises:
        Misuse: the body is too large, is not JSON, or has a wrong field, which is named.
    """
    return await decode_body(
        request, lambda body: from_data(msgspec.json.decode(body or b"{}"), kind)
    )


async def decode_body[T](request: Request, decode: Callable[[bytes], T]) -> T:
    """Read and decode the body, and keep its bytes in `request.state`; see `read_body`."""
    request.state.body = body = await read_bytes(request)
    try:
        if _is_too_deep(body):
            raise Misuse(f"the body is invalid: {TOO_DEEP}")
        return decode(body)
    except (msgspec.MsgspecError, UnicodeError) as error:
        cause = str(error)
    lone_surrogate = next((escape for escape in _ESCAPE.finditer(body) if escape[1]), None)
    if lone_surrogate:
        cause = (
            f"{lone_surrogate[0].decode(errors='replace')} at byte {lone_surrogate.start()} is"
            " half of a surrogate pair, which can happen when a string is cut in the middle of"
            " an emoji"
        )
    raise Misuse(f"the body is invalid: {cause}")


def _is_too_deep(body: bytes) -> bool:
    if body.count(b"[") + body.count(b"{") <= DOCUMENT_DEPTH_MAX:
        return False
    try:
        return is_too_deep(msgspec.json.decode(body), DOCUMENT_DEPTH_MAX)
    except RecursionError:
        return True


def body_text(request: Request) -> str:
    """Return the body that `decode_body` has read; "" if there is none."""
    return getattr(request.state, "body", b"").decode(errors="replace")


def rounding_warnings(request: Request) -> list[str]:
    """Return a warning if parsing the body of a request has rounded a number."""
    warning = rounding_warning(body_text(request))
    return [warning] if warning else []


async def read_request_catalog(request: Request) -> Catalog:
    """Read the catalog of job functions, for validating the jobs in a request's body."""
    jobs = console_of(request).jobs
    catalog = await read_catalog(jobs.client, jobs.places, request.app.state.application)
    catalog.add_source(body_text(request))
    return catalog


async def read_bytes(request: Request) -> bytes:
    """Return the body of a request; raise Misuse if it is too large."""
    body = b""
    async for chunk in request.stream():
        body += chunk
        if len(body) > BODY_BYTES_MAX:
            raise Misuse(
                f"the body is larger than {BODY_BYTES_MAX} bytes", ErrorCode.REQUEST_TOO_LARGE
            )
    return body


def json_response(value: object, status: int = 200) -> Response:
    """Return a response with a value as JSON."""
    return Response(_encode(value), status, _HEADERS.get(status), media_type="application/json")


def _encode(value: object) -> bytes:
    return msgspec.json.encode(value, enc_hook=_encode_job_id)


def _encode_job_id(value: object) -> str:
    """Convert a `JobId`, which fits any field of type `str`, but which msgspec does not encode."""
    if not isinstance(value, JobId):
        raise TypeError(f"a response cannot contain a {type(value).__name__}")
    return str(value)


def error_response(text: str, status: int, outcome: Outcome = "not done") -> Response:
    """Return a response that says why a request failed.

    Args:
        text: the reason.
        status: the HTTP status.
        outcome: "not done", or "maybe done" if the request may have had an effect.
    """
    return json_response(Failure(text, outcome, HTTPStatus(status).name.lower()), status)


def failure_response(error: CoordError, status: int) -> Response:
    """Return the response for an exception."""
    respond = page_response if isinstance(error, StalePlan) else json_response
    return respond(Failure.of(error), status)


def event_stream(events: AsyncGenerator[bytes]) -> Response:
    """Return a response of server-sent events, which proxies neither delay nor end as idle."""
    headers = {"cache-control": "no-store", "x-accel-buffering": "no"}
    return StreamingResponse(
        _add_keepalives(events), media_type="text/event-stream", headers=headers
    )


def server_event(name: str, value: object) -> bytes:
    """Return one server-sent event with a value as JSON."""
    return f"event: {name}\ndata: ".encode() + _encode(value) + b"\n\n"


async def _add_keepalives(events: AsyncGenerator[bytes]) -> AsyncIterator[bytes]:
    """Yield events, and a comment whenever there has been none for a while."""
    buffer = asyncio.Queue[bytes](1)

    async def fill_buffer() -> None:
        async with aclosing(events):
            async for event in events:
                await buffer.put(event)

    producer = asyncio.create_task(fill_buffer(), name="console events")
    next_event = asyncio.create_task(buffer.get())
    try:
        while not (producer.done() and buffer.empty() and not next_event.done()):
            tasks = (next_event,) if producer.done() else (next_event, producer)
            if not (await asyncio.wait(tasks, timeout=IDLE_S, return_when="FIRST_COMPLETED"))[0]:
                yield b": still here\n\n"
            elif next_event.done():
                yield next_event.result()
                next_event = asyncio.create_task(buffer.get())
        producer.result()
    finally:
        producer.cancel()
        next_event.cancel()


def status_of(error: CoordError) -> int:
    """Return the HTTP status for an exception."""
    match error:
        case UnknownJob():  # also for a malformed id
            return 404
        case Misuse():
            return 400
        case MaybeDone():
            return 504
        case Unavailable():
            return 503
        case QuotaExceeded():
            return 429
        case NotDone():
            default_status = 404 if isinstance(error, UNKNOWN) else 409
            return (
                ACCESS_STATUS.get(error.code, default_status)
                if error.code is not None
                else default_status
            )
        case _:
            return 500


def _make_endpoint(handler: Handler) -> Callable[[Request], Awaitable[Any]]:
    """Wrap a handler so that its result or CoordError becomes a JSON response."""

    async def endpoint(request: Request) -> Response:
        try:
            answer = await handler(request)
        except CoordError as error:
            return failure_response(error, status_of(error))
        return answer if isinstance(answer, Response) else page_response(answer)

    return endpoint


def page_response(value: object, status: int = 200) -> Response:
    """Return a JSON response with URL secrets hidden, since errors and logs may quote URLs."""
    response = json_response(value, status)
    body = bytes(response.body)
    if not _URL_PART.search(body):
        return response
    return json_response(_without_url_secrets(msgspec.json.decode(body)), status)


def _without_url_secrets(value: object) -> object:
    match value:
        case dict():
            return {
                name: element if name in _IDENTIFIERS else _without_url_secrets(element)
                for name, element in value.items()
            }
        case list():
            return [_without_url_secrets(element) for element in value]
        case str():
            return hide_url_secrets(value)
        case _:
            return value
