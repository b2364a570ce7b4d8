"""API operations: handlers whose annotations validate requests and describe them in OpenAPI.

An operation that changes something has a planner. `?preview=true` returns its plan, and
`?expect=TOKEN` makes the change only if that plan still holds; see `actions.plan`.
"""

import inspect
import re
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from functools import cached_property, partial
from typing import Annotated, Any, Literal, get_origin, get_type_hints

import msgspec
from attrs import field, frozen
from starlette.requests import Request
from starlette.responses import Response

from coord.errors import CoordError, ErrorCode, Misuse, Refused
from coord.workers.actions.plan import Plan, apply_confirmed
from coord.workers.console.bulk_actions import BulkAction
from coord.workers.console.console import console_of, pin_console, writing_through
from coord.workers.console.page_wording import for_page
from coord.workers.console.request_guard import TOKEN_HEADER
from coord.workers.console.responses import (
    ShownPlan,
    decode_body,
    failure_response,
    json_response,
    page_response,
    status_of,
)
from coord.workers.console.schedule_titles import ScheduleTitles
from coord.workers.jobs.activity import Source
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.ids import resolved

HEADERS = {"idempotency_key": "Idempotency-Key", "last_event_id": "Last-Event-ID"}
WAIT_S_MAX = 50  # proxies usually give up after 60 s
JsonObject = dict[str, Any]
Handler = Callable[..., Awaitable[Any]]
Wait = Annotated[
    int, msgspec.Meta(ge=0, le=WAIT_S_MAX, description="Maximum seconds to wait for completion.")
]
After = Annotated[str, msgspec.Meta(description="The `after` of the previous page.")]


class Body(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The base of request bodies. A new field with a default does not change their hashes."""


class Done(msgspec.Struct):
    """The change is stored."""


@frozen
class Parameter:
    """A value in the URL or in a header; `name` is its name there."""

    name: str
    location: Literal["path", "query", "header"]
    kind: Any
    is_required: bool


_Title = Annotated[
    str,
    msgspec.Meta(
        max_length=200,
        description="With `expect`: the console changes the remaining pages by itself, and lists "
        "its progress under this title in `/bulk/actions`.",
    ),
]
_PREVIEW = Parameter("preview", "query", bool, False)
_EXPECT = Parameter("expect", "query", Annotated[str, msgspec.Meta(max_length=128)], False)
_BACKGROUND = Parameter("background", "query", _Title, False)
_COUNTED = Parameter("counted", "query", Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)], False)


@frozen
class Operation:
    """A handler with its method and path; see `operation`."""

    handler: Handler
    method: str
    path: str
    name: str
    events: dict[str, type] | None = field(default=None, eq=False)
    query: type[msgspec.Struct] | None = None
    verbatim: bool = False
    planner: Callable[..., Awaitable[Plan]] | None = None
    only_reads: bool = False
    is_paged: bool = False

    @cached_property
    def types(self) -> dict[str, Any]:
        """The annotations of the handler."""
        return get_type_hints(self.handler, include_extras=True)

    @cached_property
    def parameters(self) -> dict[str, Parameter]:
        """The parameters, by their names in the handler."""
        path_names = re.findall(r"{(\w+)}", self.path)
        return {
            name: Parameter(
                HEADERS.get(name, name),
                _locate_parameter(name, path_names),
                self.types[name],
                parameter.default is parameter.empty,
            )
            for name, parameter in inspect.signature(self.handler).parameters.items()
            if name not in ("request", "body", "plan")
        }

    @cached_property
    def described(self) -> list[Parameter]:
        """All parameters, with those that the handler reads itself."""
        fields = msgspec.structs.fields(self.query) if self.query else ()
        query_parameters = (
            Parameter(query_field.name, "query", query_field.type, False) for query_field in fields
        )
        return [
            *self.parameters.values(),
            *query_parameters,
            *[_BACKGROUND, _COUNTED] * self.is_paged,
        ]

    async def respond(self, request: Request) -> Response:
        """Handle a request: 400 if it violates the description, 422 if coord rejects its values."""
        response = await self._respond(request)
        if self.method != "POST" or TOKEN_HEADER not in request.headers:
            return response
        return await self._reword(request, response)

    async def _reword(self, request: Request, response: Response) -> Response:
        """Return the response to a page's POST request, with its messages worded for a page."""
        body = bytes(response.body)
        name = request.path_params["name"] if self.path.startswith("/schedules/{name}") else ""
        titles = {}
        if name and re.search(rb"schedule '?" + re.escape(name.encode()), body):
            with suppress(CoordError):  # the outcome of the request matters more than its wording
                titles = await ScheduleTitles(console_of(request).schedules).read([name])
        if not (titles or b" --" in body):
            return response
        answer = msgspec.json.decode(body)
        return json_response(for_page(answer, titles), response.status_code)

    async def _respond(self, request: Request) -> Response:
        try:
            arguments = await self._parse_arguments(request)
            is_preview = bool(_read_parameter(request, _PREVIEW))
            token = _read_parameter(request, _EXPECT)
            title = _read_parameter(request, _BACKGROUND)
            counted = _read_parameter(request, _COUNTED) or 0
        except Misuse as error:
            is_large = error.code is ErrorCode.REQUEST_TOO_LARGE
            return failure_response(error, 413 if is_large else 400)
        try:
            activity = console_of(request).jobs.activity
            is_page = TOKEN_HEADER in request.headers
            # A record for each job would take ten times as long as a bulk action itself.
            is_merged = is_page or self.is_paged
            source: Source = "console" if is_page else "program"
            async with activity.acting(source) if is_merged else nullcontext():
                if title and token and not is_preview:
                    action = BulkAction(token, title, counted=counted)
                    answer = await self._start(request, arguments, action)
                else:
                    answer = await self._answer(request, arguments, is_preview, token)
        except CoordError as error:
            status = status_of(error)
            return failure_response(error, 422 if status == 400 else status)
        if isinstance(answer, Response):
            return answer
        is_verbatim = self.verbatim and not (is_page or is_preview)
        return json_response(answer) if is_verbatim else page_response(answer)

    async def _start(self, request: Request, arguments: dict[str, Any], action: BulkAction) -> Any:
        """Answer a confirmation with its first page, and change the others in the background."""
        console = pin_console(request)
        body = arguments["body"]

        async def change(after: str) -> Any:
            page_body = msgspec.structs.replace(body, after=after)
            return await self._answer(request, arguments | {"body": page_body}, False, action.token)

        actions = request.app.state.sessions.bulk_actions
        return await actions.start(console.jobs.job_space, console.user, action, change, body.after)

    async def _answer(
        self, request: Request, arguments: dict[str, Any], is_preview: bool, token: str | None
    ) -> Any:
        """Return the plan, or call the handler: under the confirmed plan if there is a token."""
        console = console_of(request)
        if "/jobs/{id}" in self.path:
            arguments["id"] = await resolved(console.jobs.job_space, arguments["id"])
        if not is_preview and token is None:
            return await self.handler(request, **arguments)
        planner = partial(self._plan, request, arguments)
        if is_preview:
            return ShownPlan.of(await planner(0))

        async def apply(job_space: JobSpace, plan: Plan) -> Any:
            with writing_through(request, job_space):
                return await _call(self.handler, request, arguments | {"plan": plan})

        return await apply_confirmed(console.jobs.job_space, token or "", planner, apply)

    async def _plan(self, request: Request, arguments: dict[str, Any], revision: int) -> Plan:
        """Call the planner. If the present state forbids the action, the plan says why."""
        assert self.planner is not None
        try:
            return await _call(self.planner, request, arguments | {"revision": revision})
        except Refused as error:
            if status_of(error) != 409:
                raise
            return Plan(refusal=str(error))

    async def _parse_arguments(self, request: Request) -> dict[str, object]:
        """Parse a request's parameters and body strictly. Raises Misuse if they are invalid."""
        valid_names = {
            parameter.name for parameter in self.described if parameter.location == "query"
        }
        if self.planner:
            valid_names |= {_PREVIEW.name, _EXPECT.name}
        if unknown := request.query_params.keys() - valid_names:
            valid_text = ", ".join(sorted(valid_names)) or "none"
            raise Misuse(f"unknown parameter {min(unknown)!r:.100}; valid parameters: {valid_text}")
        arguments = {
            name: value
            for name, parameter in self.parameters.items()
            if (value := _read_parameter(request, parameter)) is not None
        }
        if kind := self.types.get("body"):
            decode = partial(msgspec.json.decode, type=kind)
            arguments["body"] = await decode_body(request, lambda body: decode(body or b"{}"))
        return arguments


def operation(
    route: str,
    *,
    name: str = "",
    events: dict[str, type] | None = None,
    query: type[msgspec.Struct] | None = None,
    verbatim: bool = False,
    plan: Callable[..., Awaitable[Plan]] | None = None,
    only_reads: bool = False,
    is_paged: bool = False,
) -> Callable[[Handler], Operation]:
    """Make a function an operation under `/api/v1`. Its docstring is published.

    The function takes the request, and then by name `body`, the variables of the path, HEADERS, and
    the parameters of the query. It returns a struct, or a list of them.

    Args:
        route: the method and the path, such as "GET /queues/{name}".
        name: the name in generated clients; by default, that of the function.
        events: if it returns server-sent events, the type of their data by name.
        query: further parameters of the query, which the function reads itself.
        verbatim: do not hide secrets in the response's URLs, unless a console page is asking.
        plan: returns what the function would do. It takes the request, and by name any of the
            function's arguments and the `revision` of a confirmed search. If the function has a
            parameter `plan`, a confirmation passes the plan to it.
        only_reads: the operation is a POST that changes nothing, and so needs no plan.
        is_paged: the body has `after`, and the response is `ChangedJobs`; see `bulk_actions`.
    """
    method, path = route.split()
    return lambda handler: Operation(
        handler=handler,
        method=method,
        path=path,
        name=name or handler.__name__,
        events=events,
        query=query,
        verbatim=verbatim,
        planner=plan,
        only_reads=only_reads,
        is_paged=is_paged,
    )


async def _call[T](
    function: Callable[..., Awaitable[T]], request: Request, arguments: dict[str, Any]
) -> T:
    """Call a function with those of the arguments that it takes."""
    names = inspect.signature(function).parameters.keys() & arguments.keys()
    return await function(request, **{name: arguments[name] for name in names})


def _locate_parameter(name: str, path_names: list[str]) -> Literal["path", "query", "header"]:
    """Return the part of a request that contains the parameter `name`."""
    if name in path_names:
        return "path"
    return "header" if name in HEADERS else "query"


def _read_parameter(request: Request, parameter: Parameter) -> Any:
    """Return the value of a parameter, or None if it is absent; raise Misuse if it is invalid."""
    name = parameter.name
    if parameter.location == "path":
        texts = [request.path_params[name]]
    else:
        source = request.headers if parameter.location == "header" else request.query_params
        texts = source.getlist(name)
    if get_origin(parameter.kind) is tuple:
        return tuple(texts) or None
    if len(texts) > 1 or (parameter.is_required and not texts):
        raise Misuse(f"{name} must be given once")
    try:
        return msgspec.convert(texts[0], parameter.kind, strict=False) if texts else None
    except msgspec.ValidationError as error:
        raise Misuse(f"{name} is invalid: {error}") from None
