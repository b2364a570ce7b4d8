"""Describes the arguments of a job function as JSON Schema, for forms and for checks without it.

A schema has no references, so a reader needs no resolver. What is nested too deeply, or what its
library cannot describe, is left open. Two keywords are added to the standard ones:

    x-enum-varnames   the names of the members of an enum
    x-unchecked       validators of the type may accept or mend what its schema refuses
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

from coord.workers.app.arguments import Signature, to_plain
from coord.workers.app.pydantic_types import validator_of
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets, is_quantity, mentions_secret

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
    texts = {name: " ".join(text.split()) for _, name, text in _DOCUMENTED.findall(section)}
    named = [each for each in signature.parameters if each.kind is not each.VAR_KEYWORD]
    properties = {}
    for each in named:
        found = _of_hint(each.annotation)
        if each.name in texts:
            found["description"] = texts[each.name]
        if each.default is not each.empty:
            found |= _default(each.default)
        found = _without_secrets(found, each.name, is_secret=False, with_defaults=with_defaults)
        properties[each.name] = found if len(json_text(found)) <= ARGUMENT_BYTES_MAX else {}
    return {
        "type": "object",
        "description": " ".join(summary.split()),
        "properties": properties,
        "required": [each.name for each in named if each.default is each.empty],
    }


def json_text(schema: Schema) -> str:
    """Return a schema as it is published; the order of its properties is that of a form."""
    return msgspec.json.encode(schema, enc_hook=str).decode()


def _of_hint(hint: Any) -> Schema:
    validator = validator_of(hint)
    try:
        found: Any = (
            validator.schema() if validator else msgspec.json.schema(hint, schema_hook=_own)
        )
        enums = {
            each.__name__: each for each in _classes(hint, set()) if issubclass(each, enum.Enum)
        }
    except Exception:  # noqa: BLE001 - a hint is user code, and a job runs without a schema too
        return {}
    inlined = _inlined(found, found.get("$defs", {}), enums, DEPTH_MAX)
    has_fallback = any(each._missing_.__qualname__ != "Enum._missing_" for each in enums.values())
    is_unchecked = has_fallback or (validator is not None and validator.may_mend)
    return inlined | ({UNCHECKED: True} if is_unchecked else {})


def _own(kind: Any) -> Schema:
    """Describe a class that msgspec does not know; it takes an empty schema for none."""
    is_text = isinstance(kind, type) and issubclass(kind, (str, PurePath))
    return {"type": "string"} if is_text else {"title": getattr(kind, "__name__", "value")}


def _classes(hint: Any, seen: set[type]) -> Iterator[type]:
    """Yield the classes that a hint mentions, also in the fields of others."""
    parts = list(typing.get_args(hint))
    if inspect.isclass(hint) and hint not in seen:
        seen.add(hint)
        yield hint
        with suppress(NameError, TypeError):  # its schema then has no names for enums
            parts += typing.get_type_hints(hint).values()
    for part in parts:
        yield from _classes(part, seen)


def _inlined(schema: Any, defined: Schema, enums: dict[str, Any], depth: int) -> Schema:
    if not depth or not isinstance(schema, dict):
        return {}
    found = defined.get(schema.get("$ref", "").rpartition("/")[2], {}) | schema
    found = {name: each for name, each in found.items() if name not in ("$ref", "$defs")}
    found.pop("discriminator", None)  # it has references
    if (kind := enums.get(found.get("title", ""))) and "enum" in found:
        names = {each.value: each.name for each in kind if isinstance(each.value, int | str)}
        found["x-enum-varnames"] = [names.get(each, "") for each in map(_scalar, found["enum"])]
    return _with_parts(found, lambda part, _: _inlined(part, defined, enums, depth - 1))


def _scalar(value: object) -> Any:
    return value if isinstance(value, int | str) else None


def _with_parts(schema: Schema, change: typing.Callable[[Any, str], Schema]) -> Schema:
    """Return a schema whose direct parts are changed; `change` also gets a property's name."""
    found = dict(schema)
    for name, value in schema.items():
        if name == "properties":
            found[name] = {each: change(part, each) for each, part in value.items()}
        elif name in _LISTS_OF_SCHEMAS:
            found[name] = [change(part, "") for part in value]
        elif name in ("items", "additionalProperties", "propertyNames") and type(value) is dict:
            found[name] = change(value, "")
    return found


def _default(value: object) -> Schema:
    try:
        plain = sorted(value, key=repr) if isinstance(value, set | frozenset) else value
        return {"default": msgspec.json.decode(msgspec.json.encode(to_plain(plain)))}
    except Exception:  # noqa: BLE001 - as in `_of_hint`
        return {}


def _without_secrets(schema: Schema, name: str, *, is_secret: bool, with_defaults: bool) -> Schema:
    is_secret = is_secret or (mentions_secret(name) and not is_quantity(name))
    found = _with_parts(
        schema,
        lambda part, each: _without_secrets(
            part, each, is_secret=is_secret, with_defaults=with_defaults
        ),
    )
    default = found.get("default")
    if is_secret or (mentions_secret(name) and isinstance(default, str)):
        found["writeOnly"] = True
    if "default" in found and not (default is None or isinstance(default, bool)):
        text = json_text({"": default})
        has_secret = '"writeOnly":true' in json_text(found) or hide_url_secrets(text) != text
        if has_secret or (isinstance(default, dict | list) and mentions_secret(text)):
            del found["default"]
    if not with_defaults:
        found.pop("default", None)
    return found
