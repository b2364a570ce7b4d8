"""Keeps the classes in a value, where its annotation alone would not restore them.

The value is stored in plain form beside a *shape*, a tree with the names of its classes. A name is
only looked up among loaded classes, and nothing but a data class is instantiated from fields.
"""

import dataclasses
import functools
import itertools
import types
import typing
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import attrs
import msgspec

from coord.workers.app.arguments import from_plain, to_plain
from coord.workers.flows.source import find_loaded, qualified_name

SCALARS = frozenset((type(None), bool, int, float, str, bytes))
_COMPARABLE = SCALARS | {Decimal, date, datetime, timedelta}
UNIONS = (typing.Union, types.UnionType)
_COLLECTIONS: dict[str, Any] = {each.__name__: each for each in (list, tuple, set, frozenset)}
_MAPPINGS: dict[str, Any] = {each.__name__: each for each in (dict, Counter, OrderedDict)} | {
    f"defaultdict({each.__name__})": functools.partial(defaultdict, each)
    for each in (bool, int, float, str, list, set, dict, Counter, Decimal)
}


def field_names(cls: type) -> tuple[str, ...] | None:
    """Return the fields of a data class of any library; None for another class."""
    return _field_names(cls)


@functools.lru_cache(maxsize=1024)
def _field_names(cls: type) -> tuple[str, ...] | None:
    if dataclasses.is_dataclass(cls):
        return tuple(each.name for each in dataclasses.fields(cls))
    if attrs.has(cls):
        return tuple(each.name for each in attrs.fields(cls))
    if issubclass(cls, msgspec.Struct):
        return cls.__struct_fields__
    if hasattr(cls, "model_construct"):
        return tuple(cls.model_fields)  # type: ignore[attr-defined]
    return getattr(cls, "_fields", None) if issubclass(cls, tuple) else None


def classes_in(annotation: Any) -> Iterator[type]:
    """Yield the classes that an annotation mentions."""
    if isinstance(annotation, type):
        yield annotation
    for each in typing.get_args(annotation):
        yield from classes_in(each)


def find_class(name: str, base: type = object, likely: tuple[type, ...] = ()) -> Any:
    """Return the subclass of `base` with a name, or None; `likely` ones may have moved."""
    found: object = next((each for each in likely if qualified_name(each) == name), None)
    found = found or find_loaded(name)
    if isinstance(found, type):
        return found if issubclass(found, base) else None
    is_local, path = "<locals>" in name, name.partition(":")[2]
    classes = [base] * is_local + list(likely)
    while classes:  # the newest first: a local class is defined anew by each call
        cls = classes.pop()
        if qualified_name(cls) == name or (not is_local and cls.__qualname__ == path):
            return cls
        if is_local or cls is not object:
            classes += type.__subclasses__(cls)
    return None


def has_lost_class(original: Any, restored: Any) -> bool:
    """Tell whether an object of a data class within a value has come back as one of another."""
    if type(restored) in SCALARS:
        return False
    if isinstance(restored, datetime):
        return bool(_zone_of(original))
    if (names := field_names(type(restored))) is not None:
        if type(original) is not type(restored):
            return field_names(type(original)) is not None
        return any(
            has_lost_class(getattr(original, n, None), getattr(restored, n, None)) for n in names
        )
    if isinstance(original, Mapping) and isinstance(restored, dict):
        return any(map(has_lost_class, original.values(), restored.values()))
    if isinstance(original, set | frozenset) and isinstance(restored, set | frozenset):
        return any(map(field_names, set(map(type, original)) - set(map(type, restored))))
    are_sequences = isinstance(original, list | tuple) and isinstance(restored, list | tuple)
    return are_sequences and any(map(has_lost_class, original, restored))


def has_changed_field(original: Any, restored: Any) -> bool:
    """Tell whether an object within a value has come back with other contents.

    Its validators have run a second time, and a model has lost its private attributes.
    """
    for (_, old), (_, new) in zip(_objects_in(original), _objects_in(restored), strict=False):
        if type(old) is not type(new):
            continue
        for name in field_names(type(old)) or ():
            before, after = getattr(old, name, None), getattr(new, name, None)
            if type(before) is type(after) and type(after) in _COMPARABLE and before != after:
                return True
        if _split_private(old) != _split_private(new):
            return True
    return False


def unset_fields(value: Any) -> dict[str, list[str]]:
    """Return the fields of models that their plain form would mark as set, by the model's path."""
    found = {}
    for path, each in _objects_in(value):
        if hasattr(each, "model_construct"):
            unset = type(each).model_fields.keys() - each.model_fields_set
            if names := sorted(name for name in unset if getattr(each, name) is not None):
                found[path] = names
    return found


def mark_unset(value: Any, unset: Mapping[str, list[str]]) -> Any:
    """Apply a result of `unset_fields` to the restored value, and return that."""
    for path, each in _objects_in(value):
        if path in unset and hasattr(each, "model_construct"):
            each.model_fields_set.difference_update(unset[path])
    return value


def _objects_in(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the objects of data classes within a value. Their paths show no keys of dicts."""
    parts: Iterable[tuple[object, Any]] = ()
    if (names := field_names(type(value))) is not None:
        yield path, value
        parts = ((name, getattr(value, name, None)) for name in names)
    elif isinstance(value, dict | list | tuple):
        parts = enumerate(value.values() if isinstance(value, dict) else value)
    for name, each in parts:
        if type(each) not in SCALARS:
            yield from _objects_in(each, f"{path}/{name}")


def has_untyped_part(value: Any, kind: Any) -> bool:
    """Tell whether its plain form would change a part of a value that its annotation leaves open.

    Such a part stands in the place of `Any`, or in a field that its model excludes.
    """
    cls: Any = type(value)
    origin, inner = typing.get_origin(kind) or kind, typing.get_args(kind)
    if cls in SCALARS:
        return False
    if origin in (*UNIONS, typing.Annotated):
        return any(has_untyped_part(value, each) for each in inner)
    if kind is Any or kind is object:
        return cls not in (list, dict) or has_untyped_part(value, cls)
    if origin in cls.__mro__ and field_names(cls) is not None:
        fields = getattr(cls, "model_fields", {}).items()
        if any(f.exclude and getattr(value, name) is not f.default for name, f in fields):
            return True
        hints = _field_types(cls)
        return any(has_untyped_part(v, hints.get(n, Any)) for n, v in _fields_of(value).items())
    return any(has_untyped_part(*each) for each in _typed_items(value, origin, inner))


def _typed_items(value: Any, origin: Any, inner: tuple[Any, ...]) -> Iterable[tuple[Any, Any]]:
    """Return the keys and items of a container, each with its annotation."""
    if isinstance(value, dict) and hasattr(origin, "__required_keys__"):  # a TypedDict
        return ((each, _field_types(origin).get(key)) for key, each in value.items())
    if getattr(origin, "__module__", "") not in ("builtins", "collections", "collections.abc"):
        return ()
    if not (isinstance(origin, type) and isinstance(value, origin)):
        return ()
    kinds = itertools.cycle([each for each in inner if each is not ...] or [Any])
    if isinstance(value, dict):
        return zip(itertools.chain.from_iterable(value.items()), kinds, strict=False)
    items: Any = value if isinstance(value, (*_COLLECTIONS.values(),)) else ()
    return zip(items, kinds, strict=False)


@functools.lru_cache(maxsize=1024)
def _field_types(cls: Any) -> dict[str, Any]:
    if hasattr(cls, "model_construct"):
        return {name: field.annotation for name, field in cls.model_fields.items()}
    try:
        return typing.get_type_hints(cls)
    except NameError:  # then all its fields count as open
        return {}


def _fields_of(value: Any) -> dict[str, Any]:
    names = (*(field_names(type(value)) or ()), *(getattr(value, "model_extra", None) or ()))
    return {name: getattr(value, name) for name in names}


def _zone_of(value: object) -> str:
    """Return the name of the time zone of a datetime, whose plain form has only the offset."""
    zone = value.tzinfo if isinstance(value, datetime) else None
    return zone.key if isinstance(zone, ZoneInfo) and zone.key else ""


def split(value: Any) -> tuple[Any, Any]:
    """Return the plain form and the shape of a value; raises as `to_plain` does."""
    cls = type(value)
    if cls in SCALARS:
        return value, None
    if field_names(cls) is not None:
        fields = {name: split(each) for name, each in _fields_of(value).items()}
        fields |= _split_private(value)
        shapes = {name: shape for name, (_, shape) in fields.items() if shape}
        given = (sorted(value.model_fields_set),) if hasattr(cls, "model_construct") else ()
        plain = {name: each for name, (each, _) in fields.items()}
        return plain, (qualified_name(cls), shapes, *given)
    if isinstance(value, dict):
        pairs = [(split(key), split(item)) for key, item in value.items()]
        return {k[0]: v[0] for k, v in pairs}, (
            _mapping_name(value),
            [(k[1], v[1]) for k, v in pairs],
        )
    for name, collection in _COLLECTIONS.items():
        if isinstance(value, collection):
            items = list(map(split, value))
            return tuple(plain for plain, _ in items), (name, [shape for _, shape in items])
    if zone := _zone_of(value):
        return to_plain(value), ("zone", zone)
    return to_plain(value), (qualified_name(cls), None)


def _split_private(value: Any) -> dict[str, tuple[Any, Any]]:
    """Split the private attributes of a model, which its validators will not compute again."""
    found = {}
    for name, each in (getattr(value, "__pydantic_private__", None) or {}).items():
        with suppress(TypeError):  # such as a connection, which no model stores
            found[name] = split(each)
    return found


def _mapping_name(value: dict[Any, Any]) -> str:
    name = type(value).__name__
    if isinstance(value, defaultdict):
        name += f"({getattr(value.default_factory, '__name__', '')})"
    return name if name in _MAPPINGS else "dict"


def join(plain: Any, shape: Any, likely: tuple[type, ...] = ()) -> Any:
    """Return the value that `split` was given.

    Raises:
        Exception: a class does not exist, or does not take these fields.
    """
    if shape is None:
        return plain
    name, inner, *given = shape
    if name == "zone":
        return from_plain(plain, datetime).astimezone(ZoneInfo(inner))
    if name in _MAPPINGS:
        pairs = zip(plain.items(), inner, strict=True)
        items = {join(k, ks, likely): join(v, vs, likely) for (k, v), (ks, vs) in pairs}
        return _MAPPINGS[name](items)
    if name in _COLLECTIONS:
        return _COLLECTIONS[name](join(p, s, likely) for p, s in zip(plain, inner, strict=True))
    if (cls := find_class(name, likely=likely)) is None:
        raise LookupError(f"the class {name} does not exist, or is not imported")
    if inner is None:
        return from_plain(plain, cls)
    fields = {key: join(each, inner.get(key), likely) for key, each in plain.items()}
    if hasattr(cls, "model_construct"):
        return _model(cls, fields, set(*given) if given else None)
    return _instance(cls, fields)


def _model(cls: Any, fields: dict[str, object], given: set[str] | None) -> object:
    private = {name: fields.pop(name) for name in cls.__private_attributes__ if name in fields}
    is_complete = fields.keys() >= cls.model_fields.keys()
    made = cls.model_construct(_fields_set=given, **fields) if is_complete else cls(**fields)
    for name, value in private.items():
        setattr(made, name, value)
    return made


def _instance(cls: Any, fields: dict[str, object]) -> object:
    if (names := field_names(cls)) is None:
        raise TypeError(f"{qualified_name(cls)} is not a data class")
    is_complete = fields.keys() >= set(names)
    fields = {name: fields[name] for name in names if name in fields}
    if not is_complete or issubclass(cls, tuple | msgspec.Struct):
        return cls(**fields)
    made = object.__new__(cls)  # as msgspec does it: not all fields are arguments of `__init__`
    for name, value in fields.items():
        object.__setattr__(made, name, value)
    return made
