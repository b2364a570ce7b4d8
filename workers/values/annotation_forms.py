"""Reduces an annotation to the forms that the other modules know: classes, and unions of them.

This is the only module that knows about qualifiers, aliases, sentinels and similar forms.

If coord does not know one part of an annotation, it still converts the other parts. A `sentinel`
can be the default of a parameter, but cannot be sent.
"""

import types
import typing
from collections.abc import Iterator, Mapping
from typing import Any

UNIONS = (typing.Union, types.UnionType)
_QUALIFIERS = (typing.Required, typing.NotRequired, typing.Final, typing.ReadOnly)


def reduce_annotation(hint: Any) -> Any:
    """Return an annotation without the outer forms that say nothing about a stored value.

    A sentinel is never stored, so it is removed from a union. `Unpack` is reduced to the annotation
    of those keyword arguments that its `TypedDict` does not name.
    """
    origin = typing.get_origin(hint)
    arguments = typing.get_args(hint)
    if origin in _QUALIFIERS:
        return reduce_annotation(arguments[0])
    if origin is typing.Unpack:
        return reduce_annotation(extra_items_of(arguments[0]) or Any)
    if origin in UNIONS:
        members = tuple(reduce_annotation(each) for each in arguments if type(each) is not sentinel)
        generic: Any = typing.Union
        return hint if members == arguments else generic[members or Any]
    return str if hint is typing.LiteralString else hint


def list_alternatives(hint: Any) -> list[Any]:
    """Return the alternatives of an annotation other than None, such as `list[int]` and `str`."""
    return [
        form
        for form in walk_forms(hint)
        if not (_list_inner_forms(form) or type(form) is sentinel or form in (None, type(None)))
    ]


def walk_forms(hint: Any) -> Iterator[Any]:
    """Yield an annotation and all forms that it wraps, but not the annotations of items."""
    yield hint
    for inner in _list_inner_forms(hint):
        yield from walk_forms(inner)


def is_new_form(form: Any) -> bool:
    """Tell whether workers below format level 9 take a form for `Any`."""
    is_read_only = typing.get_origin(form) is typing.ReadOnly
    return is_read_only or type(form) is sentinel or form is typing.LiteralString


def _list_inner_forms(form: Any) -> tuple[Any, ...]:
    origin = typing.get_origin(form)
    arguments = typing.get_args(form)
    if origin in UNIONS:
        return arguments
    if origin is typing.Annotated or origin in _QUALIFIERS:
        return arguments[:1]
    if origin is typing.Literal:
        return tuple(dict.fromkeys(map(type, arguments)))
    if isinstance(form, typing.NewType):
        return (form.__supertype__,)
    if isinstance(form, typing.TypeVar):
        return (form.__bound__ or Any,)
    if type(alias := origin or form).__name__ == "TypeAliasType":
        values = dict(zip(alias.__type_params__, arguments, strict=False))
        return (substitute(alias.__value__, values),)
    return (str,) if form is typing.LiteralString else ()


def is_typed_dict(cls: Any) -> bool:
    """Tell whether a class is a `TypedDict`, of `typing` or of `typing_extensions`."""
    return hasattr(cls, "__required_keys__")


def extra_items_of(hint: Any) -> Any:
    """Return the `extra_items` of a `TypedDict` or of its bases; None if it allows none."""
    cls = typing.get_origin(hint) or hint
    extra = getattr(cls, "__extra_items__", typing.NoExtraItems)
    if extra is typing.Never or getattr(cls, "__closed__", None) or not is_typed_dict(cls):
        return None
    if extra is typing.NoExtraItems:
        extra = next(filter(None, map(extra_items_of, getattr(cls, "__orig_bases__", ()))), None)
    variables = getattr(cls, "__parameters__", ())
    return substitute(extra, dict(zip(variables, typing.get_args(hint), strict=False)))


def substitute(hint: Any, values: Mapping[Any, Any]) -> Any:
    """Replace the type variables in an annotation."""
    if isinstance(hint, typing.TypeVar):
        return values.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if typing.get_origin(hint) else ()
    if values and variables:
        return hint[tuple(values.get(variable, variable) for variable in variables)]
    return hint
