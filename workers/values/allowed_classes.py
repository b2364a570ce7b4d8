"""Finds the classes that an annotation allows, and the annotations of their parts."""

import dataclasses
import functools
import typing
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from typing import Any

import attrs
import msgspec
from attrs import frozen

from coord.workers.jobs.fields.type_notes import canonical_order
from coord.workers.values.annotation_forms import (
    extra_items_of,
    is_new_form,
    is_typed_dict,
    list_alternatives,
    substitute,
    walk_forms,
)
from coord.workers.values.classes import SCALARS
from coord.workers.values.plain import MAPPINGS, builtin_container_of, to_plain
from coord.workers.values.pydantic_types import list_sent_fields, validator_of
lazy from coord.workers.values.excluded_fields import is_field_info

FROZENDICT = "builtins:frozendict"
CONTAINERS: dict[str, Any] = {cls.__name__: cls for cls in (list, tuple, set, frozenset, dict)} | {
    FROZENDICT: dict
}
"""By the name of a container in a type note, the built-in one that it is stored like."""
_CACHE_SIZE = 4096


class Member(msgspec.Struct, frozen=True, eq=False):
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
        if is_typed_dict(self.cls):
            hints = resolve_hints(self.hint)
            extra = extra_items_of(self.hint) or Any
            return [*(str, hints.get(str(key), extra)) for key in plain_items[::2]]
        if self.container is dict:
            return [*arguments, Any, Any][:2] * (count // 2)
        if self.container is tuple and ... not in arguments:
            return [*arguments, *[Any] * count][:count]
        return [arguments[0] if arguments else Any] * count

    def part_hints(self) -> list[Any]:
        """Return the annotations that occur within a container."""
        if is_typed_dict(self.cls):
            return [*resolve_hints(self.hint).values(), *filter(None, [extra_items_of(self.hint)])]
        return [argument for argument in typing.get_args(self.hint) if argument is not ...]

    def create(self, items: Any) -> Any:
        """Return the container with these items; for a mapping, they are a dict."""
        is_own_class = self.cls in (deque, Counter, OrderedDict, frozendict)
        container: Any = self.cls if is_own_class else self.container
        return container(items)


class Allowed(msgspec.Struct, frozen=True, eq=False):
    """What an annotation allows.

    Attributes:
        members: its alternatives other than None; empty if it allows any value.
        checked: the annotation, or Any if neither msgspec nor Pydantic can restore it.
        is_plain: whether it mentions only the types of the plain form.
        is_union: whether a plain form could stand for several of its members.
        has_metadata: whether it uses `Annotated`, which may add validators.
        has_new_form: whether workers below format level 9 take it for `Any`.
    """

    members: tuple[Member, ...]
    checked: Any
    is_plain: bool
    is_union: bool
    has_metadata: bool
    has_new_form: bool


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
    forms = list(walk_forms(hint))
    members = _list_members(hint)
    try:
        checked = checkable(hint)
    except Exception:  # noqa: BLE001 - a class has an annotation that cannot be resolved
        checked = Any
    is_plain = all(
        member.cls in SCALARS or (member.container in (list, dict) and member.cls is not frozendict)
        for part in walk_annotations(hint, into_classes=False)
        for member in _list_members(part)
    )
    return Allowed(
        members,
        checked,
        is_plain,
        is_union=len(members) > 1 and not is_plain,
        has_metadata=any(typing.get_origin(form) is typing.Annotated for form in forms),
        has_new_form=any(map(is_new_form, forms)),
    )


def checkable(hint: Any) -> Any:
    """Return `hint` if Pydantic or msgspec can restore all parts of it; otherwise return Any."""
    if (type(hint) is type and hint in SCALARS) or validator_of(hint):
        return hint
    try:
        msgspec.convert(None, builtin_container_of(hint) or hint)
    except msgspec.ValidationError:
        pass
    # NameError: a field's type is imported only for type checkers. RecursionError: of an alias.
    except TypeError, NameError, RecursionError:
        return Any
    return Any if _has_extra_items(hint) else hint


def _has_extra_items(hint: Any) -> bool:
    """Tell whether a `TypedDict` at any depth allows further items, which msgspec would drop."""
    parts = walk_annotations(hint, into_classes=True, into_models=False)
    return any(extra_items_of(member.hint) for part in parts for member in _list_members(part))


def _list_members(hint: Any) -> tuple[Member, ...]:
    members = []
    for alternative in list_alternatives(hint):
        cls = typing.get_origin(alternative) or alternative
        if cls is Any or cls is object or not isinstance(cls, type):
            return ()
        members.append(Member(alternative, cls, container_of(cls)))
    return tuple(members)


def walk_annotations(root: Any, *, into_classes: bool, into_models: bool = True) -> Iterator[Any]:
    """Yield an annotation and those of its items; with `into_classes`, also those of its fields."""
    unvisited = [root]
    visited = []
    while unvisited:
        yield (hint := unvisited.pop())
        for member in _list_members(hint):
            if member.hint in visited:  # a recursive type
                continue
            visited.append(member.hint)
            is_entered = into_classes and (into_models or not is_model(member.cls))
            if member.container:
                unvisited += member.part_hints()
            elif is_entered and is_data_class(member.cls):
                unvisited += (field.hint for field in fields_of(member.hint))


@functools.lru_cache(_CACHE_SIZE)
def container_of(cls: type) -> type | None:
    """Return the built-in container that a class is stored like; None for any other class."""
    if is_data_class(cls):
        return None
    if builtin := next((base for base in CONTAINERS.values() if base in cls.__mro__), None):
        return typing.cast("type", builtin)
    if issubclass(cls, (deque, *MAPPINGS)):
        return list if issubclass(cls, deque) else dict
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
    hints = resolve_hints(hint)
    defaults: dict[str, Callable[[], object] | None] = {}
    names: Sequence[str]
    keys: Sequence[str | int]
    if dataclasses.is_dataclass(cls):
        for field in dataclasses.fields(cls):
            default = getattr(cls, "__pydantic_fields__", {}).get(field.name, field.default)
            defaults[field.name] = _make_default(default, field.default_factory)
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
    if is_field_info(default):
        field: Any = default
        make = functools.partial(field.get_default, call_default_factory=True, validated_data={})
        return None if field.is_required() else make
    return None if default is dataclasses.MISSING or default is attrs.NOTHING else lambda: default


def resolve_hints(hint: Any) -> dict[str, Any]:
    """Return the annotations of a class, with the type arguments of `hint` and of its bases."""
    cls = typing.get_origin(hint) or hint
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
            values.setdefault(variable, substitute(argument, values))
    return {name: substitute(field_hint, values) for name, field_hint in hints.items()}
