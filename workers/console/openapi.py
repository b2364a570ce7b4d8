"""Generates the OpenAPI description from the annotations and docstrings of operations."""

import inspect
from collections.abc import Iterable
from typing import Any

import msgspec

from coord.version import VERSION
from coord.workers.console.operation import Operation
from coord.workers.console.responses import Failure, ShownPlan

FAILURES = {
    400: "The request does not match this description.",
    401: "The token is missing or not valid.",
    403: "The user lacks a permission, or the request comes from another site.",
    404: "The resource does not exist, or has been deleted.",
    409: "The current state does not allow this operation.",
    413: "The body is larger than 2 MB.",
    415: "The body is not application/json.",
    422: "A value is invalid, or the Idempotency-Key was used with a different body.",
    429: "A quota is full.",
    503: "The cluster is unavailable.",
    504: "The cluster did not respond; the change may have happened.",
}
_PLAN_HELP = "The answer with `?preview=true`. Confirm it with `?expect=TOKEN`."
Json = dict[str, Any]


def describe(operations: Iterable[Operation]) -> Json:
    """Return the OpenAPI document for the operations, without its `servers` field."""
    schemas = _Schemas()
    paths = dict[str, Json]()
    for operation in operations:
        paths.setdefault(operation.path, {})[operation.method.lower()] = _describe_operation(
            operation, schemas
        )
    failures = {
        f"Status{status}": {"description": text, "content": schemas.content(Failure)}
        for status, text in FAILURES.items()
    }
    token_help = "From `coord token add`. Not needed in a cluster without users."
    return {
        "openapi": "3.1.0",
        "info": {"title": "coord", "version": VERSION},
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "schemas": schemas.named,
            "responses": failures,
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer", "description": token_help}
            },
        },
    }


def any_value(kind: type) -> Json:
    """Return the schema of `object`, for which msgspec has none."""
    assert kind is object
    return {"description": "Any JSON value."}


class _Schemas:
    """Collects the named schemas that others refer to."""

    def __init__(self) -> None:
        self.named: Json = {}

    def of(self, kind: Any) -> Json:
        """Return the JSON Schema of a type, and register the named schemas that it refers to."""
        (schema,), components = msgspec.json.schema_components(
            [kind], ref_template="#/components/schemas/{name}", schema_hook=any_value
        )
        for name, component in _make_defaults_explicit(components).items():
            registered = self.named.setdefault(name, component)
            assert registered == component, f"two types are named {name}"
        explicit_schema: Json = _make_defaults_explicit(schema)
        return explicit_schema

    def content(self, kind: Any) -> Json:
        """Return the OpenAPI `content` object for a JSON body of the given type."""
        return {"application/json": {"schema": self.of(kind)}}


def _describe_operation(operation: Operation, schemas: _Schemas) -> Json:
    summary, _, details = (inspect.getdoc(operation.handler) or "").partition("\n\n")
    first_word, *words = operation.name.split("_")
    failures = {
        str(status): {"$ref": f"#/components/responses/Status{status}"} for status in FAILURES
    }
    description: Json = {
        "operationId": first_word + "".join(map(str.title, words)),
        "tags": [operation.path.split("/")[1]],
        "summary": summary,
        "description": details,
        "parameters": [
            {
                "name": parameter.name,
                "in": parameter.location,
                "required": parameter.is_required,
                "schema": schemas.of(parameter.kind),
            }
            for parameter in operation.described
        ],
        "responses": {"200": _describe_success(operation, schemas), **failures},
    }
    if operation.planner:  # an extension, so that generated clients keep one type for the answer
        description["x-plan"] = {"description": _PLAN_HELP, "schema": schemas.of(ShownPlan)}
    if body := operation.types.get("body"):
        is_empty = not any(field.required for field in msgspec.structs.fields(body))
        description["requestBody"] = {"required": not is_empty, "content": schemas.content(body)}
    return description


def _describe_success(operation: Operation, schemas: _Schemas) -> Json:
    if operation.events is None:
        return {"description": "Success.", "content": schemas.content(operation.types["return"])}
    names = ", ".join(f"`{name}` ({kind.__name__})" for name, kind in operation.events.items())
    events = {name: schemas.of(kind) for name, kind in operation.events.items()}
    return {
        "description": f"Server-sent events whose data is JSON: {names}.",
        "content": {"text/event-stream": {"x-events": events}},
    }


def _make_defaults_explicit(schema: Any) -> Any:
    """Copy a schema, adding the JSON Schema defaults that client generators do not assume."""
    if isinstance(schema, list):
        return [_make_defaults_explicit(child) for child in schema]
    if not isinstance(schema, dict):
        return schema
    explicit_schema = {
        key: child if key in ("default", "examples") else _make_defaults_explicit(child)
        for key, child in schema.items()
    }
    if explicit_schema.get("items") is False:  # of a tuple, whose `maxItems` says the same
        del explicit_schema["items"]
    if explicit_schema.get("type") == "array":
        explicit_schema.setdefault("items", {})
    if explicit_schema.get("type") == "object" and "properties" not in explicit_schema:
        explicit_schema.setdefault("additionalProperties", True)
    return explicit_schema
