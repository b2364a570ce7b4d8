"""Operations, whose annotations both validate requests and describe them in OpenAPI."""

import inspect
import re
from collections.abc import Awaitable, Callable
from functools import cached_property, partial
from typing import Annotated, Any, Literal, get_type_hints

import msgspec
from attrs import frozen
from starlette.requests import Request
from starlette.responses import Response

from coord.errors import CoordError, ErrorCode, Misuse
from coord.workers.console.responses import (
    decode_body,
    failure_response,
    json_response,
    status_of,
)

HEADERS = {"idempotency_key": "Idempotency-Key", "last_event_id": "Last-Event-ID"}
WAIT_S_MAX = 50  # proxies usually give up after 60 s
# Generators of clients take an object without this keyword for an empty one.
JsonObject = Annotated[
    dict[str, Any], msgspec.Meta(extra_json_schema={"additionalProperties": True})
]
Wait = Annotated[
    int, msgspec.Meta(ge=0, le=WAIT_S_MAX, description="Seconds to wait for the end, at most.")
]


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


@frozen
class Operation:
    """A method and a path.

    Attributes:
        handler: takes the request, and then by name `body`, the variables of the path, HEADERS, and
            the parameters of the query. Its name and docstring are published.
        events: if it returns server-sent events, the type of their data by name.
    """

    method: Literal["GET", "POST"]
    path: str
    handler: Callable[..., Awaitable[object]]
    events: dict[str, type] | None = None

    @cached_property
    def types(self) -> dict[str, Any]:
        """The annotations of the handler."""
        return get_type_hints(self.handler, include_extras=True)

    @cached_property
    def parameters(self) -> dict[str, Parameter]:
        """The parameters, by their names in the handler."""
        in_path = re.findall(r"{(\w+)}", self.path)
        return {
            name: Parameter(
                HEADERS.get(name, name),
                "path" if name in in_path else "header" if name in HEADERS else "query",
                self.types[name],
                each.default is each.empty,
            )
            for name, each in inspect.signature(self.handler).parameters.items()
            if name not in ("request", "body")
        }

    async def respond(self, request: Request) -> Response:
        """Handle a request: 400 if it violates the description, 422 if coord rejects its values."""
        try:
            arguments = await self._arguments(request)
        except Misuse as error:
            is_large = error.code is ErrorCode.REQUEST_TOO_LARGE
            return failure_response(error, 413 if is_large else 400)
        try:
            found = await self.handler(request, **arguments)
        except CoordError as error:
            return failure_response(error, 422 if isinstance(error, Misuse) else status_of(error))
        return found if isinstance(found, Response) else json_response(found)

    async def _arguments(self, request: Request) -> dict[str, object]:
        known = {each.name for each in self.parameters.values() if each.location == "query"}
        if unknown := request.query_params.keys() - known:
            there = ", ".join(sorted(known)) or "none"
            raise Misuse(f"unknown parameter {min(unknown)!r:.100}; this operation has: {there}")
        arguments = {
            name: value
            for name, each in self.parameters.items()
            if (value := read_parameter(request, each)) is not None
        }
        if kind := self.types.get("body"):
            arguments["body"] = await decode_body(request, partial(msgspec.json.decode, type=kind))
        return arguments


def read_parameter(request: Request, parameter: Parameter) -> Any:
    """Return the value of a parameter, or None if it is absent; raise Misuse if it is invalid."""
    name = parameter.name
    if parameter.location == "path":
        texts = [request.path_params[name]]
    else:
        source = request.headers if parameter.location == "header" else request.query_params
        texts = source.getlist(name)
    if len(texts) > 1 or (parameter.is_required and not texts):
        raise Misuse(f"{name} must be given once")
    try:
        return msgspec.convert(texts[0], parameter.kind, strict=False) if texts else None
    except msgspec.ValidationError as error:
        raise Misuse(f"{name} is invalid: {error}") from None
