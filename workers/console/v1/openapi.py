"""Generates the OpenAPI description from the annotations and docstrings of operations."""

import inspect
from collections.abc import Iterable
from typing import Any

import msgspec

from coord.version import VERSION
from coord.workers.console.responses import Failure
from coord.workers.console.v1.operation import Operation

FAILURES = {
    400: "The request does not match this description.",
    401: "The token is missing or not valid.",
    403: "The user lacks a permission, or the request comes from another site.",
    404: "It does not exist, or no longer.",
    409: "The present state does not allow it.",
    413: "The body has more than 2 MB.",
    415: "The body is not application/json.",
    422: "A value cannot be used, or the Idempotency-Key belongs to another body.",
    429: "A quota has no room.",
    503: "The cluster is unavailable.",
    504: "The cluster has not answered; the change may have happened.",
}
Json = dict[str, Any]


def describe(operations: Iterable[Operation]) -> Json:
    """Return the description, without `servers`."""
    schemas, paths = _Schemas(), dict[str, Json]()
    for each in operations:
        paths.setdefault(each.path, {})[each.method.lower()] = _operation(each, schemas)
    failures = {
        f"Status{status}": {"description": text, "content": schemas.content(Failure)}
        for status, text in FAILURES.items()
    }
    token = "From `coord token add`. Not needed in a cluster without log-ins."
    return {
        "openapi": "3.1.0",
        "info": {"title": "coord", "version": VERSION},
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "schemas": schemas.named,
            "responses": failures,
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer", "description": token}
            },
        },
    }


class _Schemas:
    """Collects the named schemas that others refer to."""

    def __init__(self) -> None:
        self.named: Json = {}

    def of(self, kind: Any) -> Json:
        (schema,), named = msgspec.json.schema_components(
            [kind], ref_template="#/components/schemas/{name}"
        )
        for name, each in named.items():
            known = self.named.setdefault(name, each)
            assert known == each, f"two types are named {name}"
        return schema

    def content(self, kind: Any) -> Json:
        return {"application/json": {"schema": self.of(kind)}}


def _operation(operation: Operation, schemas: _Schemas) -> Json:
    summary, _, details = (inspect.getdoc(operation.handler) or "").partition("\n\n")
    first, *words = operation.handler.__name__.split("_")
    failures = {str(each): {"$ref": f"#/components/responses/Status{each}"} for each in FAILURES}
    found: Json = {
        "operationId": first + "".join(map(str.title, words)),
        "tags": [operation.path.split("/")[1]],
        "summary": summary,
        "description": details,
        "parameters": [
            {
                "name": each.name,
                "in": each.location,
                "required": each.is_required,
                "schema": schemas.of(each.kind),
            }
            for each in operation.parameters.values()
        ],
        "responses": {"200": _success(operation, schemas), **failures},
    }
    if body := operation.types.get("body"):
        found["requestBody"] = {"required": True, "content": schemas.content(body)}
    return found


def _success(operation: Operation, schemas: _Schemas) -> Json:
    if operation.events is None:
        return {"description": "Success.", "content": schemas.content(operation.types["return"])}
    names = ", ".join(f"`{name}` ({kind.__name__})" for name, kind in operation.events.items())
    events = {name: schemas.of(kind) for name, kind in operation.events.items()}
    return {
        "description": f"Server-sent events whose data is JSON: {names}.",
        "content": {"text/event-stream": {"x-events": events}},
    }
