"""Finds the classes that an annotation allows, and the annotations of their parts."""

import dataclasses
import functools
import types
import typing
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from typing import Any

import attrs
import msgspec
from attrs import frozen

from coord.workers.jobs.fields.type_notes import canonical_order
from coord.workers.values.plain import checkable, to_plain
from coord.workers.values.pydantic_types import list_sent_fields

SCALARS = frozenset({type(None), bool, int, float, str, bytes})
CONTAINERS: dict[str, Any] = {cls.__name__: cls for cls in (list, tuple, set, frozenset, dict)}
_WRAPPERS = (typing.Required, typing.NotRequired, typing.Final)
_CACHE_SIZE = 4096


@frozen(eq=False)
class Member:
    """One alternative of an annotation, such as `list[int]` in `list[int] | str`.

    Attributes:
        hint: the alternative, without `Annotated`.
        cls: its class, without type arguments.
        container: the built-in container that it is restored as; None if it is no container.
    """

    hint: Any
    cls: type
    container: type | None

    def item_hints(self, plain_items: Sequence[object]) -> list[Any]:
        """Return the annotation of each item; for a dict, of its keys and values in turn."""
        arguments = typing.get_args(self.hint)
        count = len(plain_items)
        if _is_typed_dict(self.cls):
            hints = _resolve_hints(self.hint, self.cls)
            return [*(str, hints.get(str(key), Any)) for key in plain_items[::2]]
        if self.container is dict:
            return [*arguments, Any, Any][:2] * (count // 2)
        if self.container is tuple and ... not in arguments:
            return [*arguments, *[Any] * count][:count]
        return [arguments[0] if arguments else Any] * count

    def part_hints(self) -> list[Any]:
        """Return the annotations that occur within a container."""
        if _is_typed_dict(self.cls):
            return list(_resolve_hints(self.hint, self.cls).values())
        return [argument for argument in typing.get_args(self.hint) if argument is not ...]


@frozen(eq=False)
class Allowed:
    """What an annotation allows.

    Attributes:
        members: its alternatives other than None; empty if it allows any value.
        checked: the annotation, or Any if neither msgspec nor Pydantic can restore it.
        is_plain: whether it mentions only the types of the plain form.
        is_union: whether a plain form could stand for several of its members.
        has_metadata: whether it uses `Annotated`, which may add validators.
    """

    members: tuple[Member, ...]
    checked: Any
    is_plain: bool
    is_union: bool
    has_metadata: bool


@frozen(eq=False)
class Field:
    """A field of a data class.

    Attributes:
        name: the name of the attribute.
        key: its key or index in the plain form; None if it is the whole plain form.
        hint: its annotation.
        make_default: returns its default; None if it has none, or its library supplies it.
    """

    name: str
    key: str | int | None
    hint: Any
    make_default: Callable[[], object] | None = None


def allowed_by(hint: Any) -> Allowed:
    """Return what an annotation allows."""
    try:
        return _analyze(hint)
    except TypeError:  # the hint cannot be hashed
        return _analyze.__wrapped__(hint)


@functools.lru_cache(_CACHE_SIZE)
def _analyze(hint: Any) -> Allowed:
    alternatives = list(_flatten(hint))
    members = _list_members(hint)
    try:
        checked = checkable(hint)
    except Exception:  # noqa: BLE001 - a class has an annotation that cannot be resolved
        checked = Any
    is_plain = _is_plain(hint, set())
    is_union = len(members) > 1 and not is_plain
    return Allowed(members, checked, is_plain, is_union, typing.Annotated in alternatives)


def _flatten(hint: Any) -> Iterator[Any]:
    """Yield the alternatives of an annotation, and `Annotated` itself wherever that occurs."""
    origin = typing.get_origin(hint)
    arguments = typing.get_args(hint)
    if origin in (typing.Union, types.UnionType):
        for argument in arguments:
            yield from _flatten(argument)
    elif origin is typing.Annotated:
        yield typing.Annotated
        yield from _flatten(arguments[0])
    elif origin in _WRAPPERS:
        yield from _flatten(arguments[0])
    elif origin is typing.Literal:
        yield from dict.fromkeys(map(type, arguments))
    elif isinstance(hint, typing.NewType):
        yield from _flatten(hint.__supertype__)
    elif isinstance(hint, typing.TypeVar):
        yield from _flatten(hint.__bound__ or Any)
    elif type(alias := origin or hint).__name__ == "TypeAliasType":
        values = dict(zip(alias.__type_params__, arguments, strict=False))
        yield from _flatten(_substitute(alias.__value__, values))
    elif hint is not None and hint is not type(None):
        yield hint


def _list_members(hint: Any) -> tuple[Member, ...]:
    members = []
    for alternative in _flatten(hint):
        if alternative is typing.Annotated or alternative is type(None):
            continue
        cls = typing.get_origin(alternative) or alternative
        if cls is Any or cls is object or not isinstance(cls, type):
            return ()
        members.append(Member(alternative, cls, container_of(cls)))
    return tuple(members)


def _is_plain(hint: Any, seen: set[int]) -> bool:
    """Tell whether an annotation has only scalars, lists and dicts; `seen` ends a recursion."""
    if id(hint) in seen:
        return True
    for member in _list_members(hint):
        if member.cls in SCALARS:
            continue
        if member.container not in (list, dict):
            return False
        if not all(_is_plain(part, seen | {id(hint)}) for part in member.part_hints()):
            return False
    return True


@functools.lru_cache(_CACHE_SIZE)
def container_of(cls: type) -> type | None:
    """Return the built-in container that a class is stored like; None for any other class."""
    if is_data_class(cls):
        return None
    if builtin := next((base for base in CONTAINERS.values() if base in cls.__mro__), None):
        return typing.cast("type", builtin)
    if issubclass(cls, deque):
        return list
    if cls.__module__ != "collections.abc":
        return None
    return dict if issubclass(cls, Mapping) else set if issubclass(cls, Set) else list


def find_member(cls: type, allowed: Allowed) -> Member | None:
    """Return the member that is nearest to a class, or else one that is stored like it."""
    members = allowed.members
    for ancestor in cls.__mro__:
        for member in members:
            if member.cls is ancestor:
                return member
    container = container_of(cls)
    for member in members:
        if container and member.container and (container is dict) == (member.container is dict):
            return member
        if generic_origin(member.cls) is cls:
            return member
    return None


def generic_origin(cls: type) -> object:
    """Return `Page` for the Pydantic model `Page[Item]`; None for any other class."""
    return getattr(cls, "__pydantic_generic_metadata__", {}).get("origin")


def items_of(container: Any, kind: type) -> list[Any]:
    """Return a container's items in the order of a type note; for a dict, keys and values in turn.

    `kind` is the class that the container was sent as, because a set is stored as a list.
    """
    items = list(container)
    if kind in (list, tuple):
        return items
    items = [items[index] for index in canonical_order(list(map(to_plain, items)))]
    return [*(key, container[key]) for key in items] if kind is dict else items


def class_name(cls: type) -> str:
    """Return the name of a class in a type note."""
    return f"{cls.__module__}:{cls.__qualname__}"


def is_model(cls: type) -> bool:
    """Tell whether a class is a Pydantic model."""
    return hasattr(cls, "__pydantic_root_model__")


@functools.lru_cache(_CACHE_SIZE)
def is_data_class(cls: type) -> bool:
    """Tell whether a class is a dataclass, attrs class, struct, named tuple or Pydantic model."""
    return (
        is_model(cls)
        or dataclasses.is_dataclass(cls)
        or attrs.has(cls)
        or msgspec.Struct in cls.__mro__
        or (tuple in cls.__mro__ and hasattr(cls, "_fields"))
    )


def fields_of(hint: Any) -> tuple[Field, ...]:
    """Return the fields of a data class, which may have type arguments."""
    try:
        return _list_fields(hint)
    except TypeError:  # the hint cannot be hashed
        return _list_fields.__wrapped__(hint)


@functools.lru_cache(_CACHE_SIZE)
def _list_fields(hint: Any) -> tuple[Field, ...]:
    cls: Any = typing.get_origin(hint) or hint
    if is_model(cls):
        cls.model_rebuild(raise_errors=False)  # resolves forward references, unless that is done
        return tuple(
            Field(
                name,
                None if cls.__pydantic_root_model__ else key,
                cls.model_fields[name].annotation,
            )
            for name, key, _ in list_sent_fields(cls, cls.__pydantic_validator__)
        )
    hints = _resolve_hints(hint, cls)
    defaults: dict[str, Callable[[], object] | None] = {}
    names: Sequence[str]
    keys: Sequence[str | int]
    if dataclasses.is_dataclass(cls):
        for field in dataclasses.fields(cls):
            defaults[field.name] = _make_default(field.default, field.default_factory)
        names = list(defaults)
        keys = names
    elif attrs.has(cls):
        for attribute in attrs.fields(cls):
            factory = getattr(attribute.default, "factory", None)
            defaults[attribute.name] = _make_default(attribute.default, factory)
        names = list(defaults)
        keys = names
    elif issubclass(cls, msgspec.Struct):
        names = list(cls.__struct_fields__)
        keys = cls.__struct_encode_fields__
        if cls.__struct_config__.array_like:
            first = int(cls.__struct_config__.tag is not None)
            keys = range(first, first + len(names))
    else:
        names = cls._fields
        keys = range(len(names))
    return tuple(
        Field(name, keys[position], hints.get(name, Any), defaults.get(name))
        for position, name in enumerate(names)
    )


def _make_default(default: object, factory: object) -> Callable[[], object] | None:
    if callable(factory):
        return factory
    return None if default is dataclasses.MISSING or default is attrs.NOTHING else lambda: default


def _resolve_hints(hint: Any, cls: type) -> dict[str, Any]:
    """Return the annotations of a class, with the type arguments of `hint` and of its bases."""
    hints: dict[str, Any] = {}
    for ancestor in cls.__mro__:
        # An annotation is user code. If one cannot be resolved, those of a base class still count.
        with suppress(Exception):
            hints = typing.get_type_hints(ancestor, include_extras=True)
            break
    bases = [*vars(ancestor).get("__orig_bases__", ()) for ancestor in cls.__mro__]
    values: dict[Any, Any] = {}
    for generic in (hint, *bases):
        variables = getattr(typing.get_origin(generic), "__parameters__", ())
        for variable, argument in zip(variables, typing.get_args(generic), strict=False):
            values.setdefault(variable, _substitute(argument, values))
    return {name: _substitute(field_hint, values) for name, field_hint in hints.items()}


def _substitute(hint: Any, values: Mapping[Any, Any]) -> Any:
    """Replace the type variables in an annotation."""
    if isinstance(hint, typing.TypeVar):
        return values.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if typing.get_origin(hint) else ()
    if values and variables:
        return hint[tuple(values.get(variable, variable) for variable in variables)]
    return hint


def _is_typed_dict(cls: type) -> bool:
    return hasattr(cls, "__required_keys__")
