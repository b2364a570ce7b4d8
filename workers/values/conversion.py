"""Converts input to its annotation part by part, where msgspec and Pydantic cannot do it whole."""

from contextlib import suppress
from typing import Any

import attrs
import msgspec

from coord.workers.values.allowed_classes import (
    Member,
    allowed_by,
    fields_of,
    is_data_class,
)
from coord.workers.values.annotation_forms import reduce_annotation
from coord.workers.values.plain import from_plain
from coord.workers.values.pydantic_types import run_after_validators
from coord.workers.values.rebuilding import run_post_init


def convert(plain: Any, hint: Any, *, strict: bool = True) -> Any:
    """Like `from_plain`, for any annotation.

    A part stays plain if its annotation is unknown, or is a union that does not decide its class.

    Raises:
        msgspec.ValidationError: some other part does not match its annotation.
    """
    allowed = allowed_by(hint)
    if allowed.checked is not Any:
        return from_plain(plain, hint, strict=strict)
    if plain is None or not allowed.members:
        return plain
    if (reduced := reduce_annotation(hint)) is not hint:
        return convert(plain, reduced, strict=strict)
    if len(allowed.members) == 1:
        return _convert_to_member(plain, allowed.members[0])
    matches = []
    for member in allowed.members:
        with suppress(msgspec.ValidationError):
            matches.append(_convert_to_member(plain, member))
    return matches[0] if len(matches) == 1 else plain


def _convert_to_member(plain: Any, member: Member) -> Any:
    if allowed_by(member.hint).checked is not Any:
        return from_plain(plain, member.hint)
    if not (member.container or is_data_class(member.cls)):
        return plain
    is_object = type(plain) is dict
    is_other_container = member.container and is_object != (member.container is dict)
    if is_other_container or type(plain) not in (dict, list, tuple):
        name = member.cls.__name__
        raise msgspec.ValidationError(f"Expected `{name}`, got `{type(plain).__name__}`")
    if member.container:
        with suppress(TypeError):  # a key or an item of a set has stayed a dict
            return member.create(_convert_items(plain, member))
        return plain
    stored = plain if is_object else dict(enumerate(plain))
    fields = [field for field in fields_of(member.hint) if field.key in stored]
    return instantiate(
        member.cls, {field.name: convert(stored[field.key], field.hint) for field in fields}
    )


def _convert_items(plain: Any, member: Member) -> Any:
    if member.container is not dict:
        return map(convert, plain, member.item_hints(plain), strict=True)
    hints = member.item_hints([*pair for pair in plain.items()])
    return {  # the keys of JSON are always text
        convert(key, key_hint, strict=False): convert(plain[key], value_hint)
        for key, key_hint, value_hint in zip(plain, hints[::2], hints[1::2], strict=True)
    }


def instantiate(cls: Any, values: dict[str, object]) -> Any:
    """Create an object as msgspec does: with its hooks and validators, but no converters.

    Raises:
        msgspec.ValidationError: the class does not accept the values.
    """
    try:
        if issubclass(cls, msgspec.Struct | tuple):
            return cls(**values)
        instance = object.__new__(cls)
        for field in fields_of(cls):
            if field.name in values:
                object.__setattr__(instance, field.name, values[field.name])
            elif field.make_default is not None:
                object.__setattr__(instance, field.name, field.make_default())
            else:
                raise ValueError(f"Object missing required field `{field.name}`")
        if attrs.has(cls):
            attrs.validate(instance)
        run_post_init(instance)
        run_after_validators(instance)
    except (TypeError, ValueError) as error:
        raise msgspec.ValidationError(str(error)) from None
    return instance
