"""Describes a job function's arguments as JSON Schema, for forms and for remote validation.

A schema has no references, so a reader needs no resolver. What is nested too deeply, or what its
library cannot describe, is left open. Two keywords are added to the standard ones:

    x-enum-varnames   the names of the members of an enum
    x-unchecked       validators of the type may accept or convert values that its schema rejects

Bounds come from `msgspec.Meta` or Pydantic's `Field`. The description of a function is the first
paragraph of its docstring. That of an argument comes from the section `Args:`, or from
`description=` of `Meta` or `Field`.
"""

import enum
import inspect
import re
import typing
from collections.abc import Iterator
from contextlib import suppress
from pathlib import PurePath
from typing import Any

import msgspec

from coord.workers.functions.arguments import Signature
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets, is_quantity, mentions_secret
from coord.workers.values.plain import to_plain
from coord.workers.values.pydantic_types import validator_of

Schema = dict[str, Any]
UNCHECKED = "x-unchecked"
DEPTH_MAX = 6  # also ends recursive types
ARGUMENT_BYTES_MAX = 16_000
_LISTS_OF_SCHEMAS = ("anyOf", "oneOf", "allOf", "prefixItems")
_DOCUMENTED = re.compile(r"^( +)(\w+)(?: \(.*\))?: (.*(?:\n\1 +.*)*)", re.MULTILINE)


def schema_of(signature: Signature, *, with_defaults: bool = True) -> Schema:
    """Return the schema of an object with the arguments of a function.

    A default that looks secret is left out, and its argument is marked `writeOnly`.
    """
    summary, _, rest = signature.doc.partition("\n\n")
    section = rest.partition("Args:\n")[2].partition("\n\n")[0]
    descriptions = {name: " ".join(text.split()) for _, name, text in _DOCUMENTED.findall(section)}
    named_parameters = [
        parameter
        for parameter in signature.parameters
        if parameter.kind is not parameter.VAR_KEYWORD
    ]
    properties = {}
    for parameter in named_parameters:
        schema = _build_hint_schema(parameter.annotation)
        if parameter.name in descriptions:
            schema["description"] = descriptions[parameter.name]
        if parameter.default is not parameter.empty:
            schema |= _build_default_keyword(parameter.default)
        schema = _hide_secret_defaults(
            schema, parameter.name, is_secret=False, with_defaults=with_defaults
        )
        properties[parameter.name] = schema if len(json_text(schema)) <= ARGUMENT_BYTES_MAX else {}
    return {
        "type": "object",
        "description": " ".join(summary.split()),
        "properties": properties,
        "required": [
            parameter.name for parameter in named_parameters if parameter.default is parameter.empty
        ],
    }


def json_text(schema: Schema) -> str:
    """Return a schema as it is published; the order of its properties is that of a form."""
    return msgspec.json.encode(schema, enc_hook=str).decode()


def _build_hint_schema(hint: Any) -> Schema:
    """Return the schema of a type hint, without references; {} if it cannot be described."""
    validator = validator_of(hint)
    try:
        schema: Any = (
            validator.schema()
            if validator
            else msgspec.json.schema(hint, schema_hook=_describe_custom_type)
        )
        enums = {
            hinted_class.__name__: hinted_class
            for hinted_class in _find_classes(hint, set())
            if issubclass(hinted_class, enum.Enum)
        }
    except Exception:  # noqa: BLE001 - a hint is user code, and a job runs without a schema too
        return {}
    inlined = _inline_references(schema, schema.get("$defs", {}), enums, DEPTH_MAX)
    has_fallback = any(
        hinted_class._missing_.__qualname__ != "Enum._missing_" for hinted_class in enums.values()
    )
    is_unchecked = has_fallback or (validator is not None and validator.can_coerce)
    return inlined | ({UNCHECKED: True} if is_unchecked else {})


def _describe_custom_type(kind: Any) -> Schema:
    """Return a schema for a class unknown to msgspec, which does not accept an empty one."""
    is_text = isinstance(kind, type) and issubclass(kind, (str, PurePath))
    return {"type": "string"} if is_text else {"title": getattr(kind, "__name__", "value")}


def _find_classes(hint: Any, seen: set[type]) -> Iterator[type]:
    """Yield the classes that a hint mentions, also in the fields of others."""
    parts = list(typing.get_args(hint))
    if inspect.isclass(hint) and hint not in seen:
        seen.add(hint)
        yield hint
        with suppress(NameError, TypeError):  # its schema then has no names for enums
            parts += typing.get_type_hints(hint).values()
    for part in parts:
        yield from _find_classes(part, seen)


def _inline_references(
    schema: Any, definitions: Schema, enums: dict[str, Any], depth: int
) -> Schema:
    """Replace `$ref` by its definition down to `depth` levels, and add enum member names."""
    if not depth or not isinstance(schema, dict):
        return {}
    inlined = definitions.get(schema.get("$ref", "").rpartition("/")[2], {}) | schema
    inlined = {name: setting for name, setting in inlined.items() if name not in ("$ref", "$defs")}
    inlined.pop("discriminator", None)  # it has references
    if (kind := enums.get(inlined.get("title", ""))) and "enum" in inlined:
        names = {
            member.value: member.name for member in kind if isinstance(member.value, int | str)
        }
        inlined["x-enum-varnames"] = [
            names.get(enum_value, "") for enum_value in map(_to_enum_key, inlined["enum"])
        ]
    return _map_subschemas(
        inlined, lambda part, _: _inline_references(part, definitions, enums, depth - 1)
    )


def _to_enum_key(value: object) -> Any:
    return value if isinstance(value, int | str) else None


def _map_subschemas(schema: Schema, change: typing.Callable[[Any, str], Schema]) -> Schema:
    """Copy a schema, applying `change(subschema, property_name)` to its direct parts."""
    changed_schema = dict(schema)
    for name, value in schema.items():
        if name == "properties":
            changed_schema[name] = {
                property_name: change(part, property_name) for property_name, part in value.items()
            }
        elif name in _LISTS_OF_SCHEMAS:
            changed_schema[name] = [change(part, "") for part in value]
        elif name in ("items", "additionalProperties", "propertyNames") and type(value) is dict:
            changed_schema[name] = change(value, "")
    return changed_schema


def _build_default_keyword(value: object) -> Schema:
    """Return {"default": value} in JSON form; {} if the value cannot be converted."""
    try:
        plain = sorted(value, key=repr) if isinstance(value, set | frozenset) else value
        return {"default": msgspec.json.decode(msgspec.json.encode(to_plain(plain)))}
    except Exception:  # noqa: BLE001 - as in `_build_hint_schema`
        return {}


def _hide_secret_defaults(
    schema: Schema, name: str, *, is_secret: bool, with_defaults: bool
) -> Schema:
    """Copy a schema, marking secrets as `writeOnly` and removing defaults that hold any.

    Without `with_defaults`, all defaults are removed.
    """
    is_secret = is_secret or (mentions_secret(name) and not is_quantity(name))
    redacted = _map_subschemas(
        schema,
        lambda part, property_name: _hide_secret_defaults(
            part, property_name, is_secret=is_secret, with_defaults=with_defaults
        ),
    )
    default = redacted.get("default")
    if is_secret or (mentions_secret(name) and isinstance(default, str)):
        redacted["writeOnly"] = True
    if "default" in redacted and not (default is None or isinstance(default, bool)):
        text = json_text({"": default})
        has_secret = '"writeOnly":true' in json_text(redacted) or hide_url_secrets(text) != text
        if has_secret or (isinstance(default, dict | list) and mentions_secret(text)):
            del redacted["default"]
    if not with_defaults:
        redacted.pop("default", None)
    return redacted
