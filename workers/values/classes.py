"""Serializes values, and restores them with their original types without running validators.

The value is stored in plain form beside a *shape*, a tree with the names of its classes. A name is
only looked up within packages that are loaded, and only data classes are made from fields.
"""

import dataclasses
import functools
import importlib
import inspect
import sys
import typing
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import nullcontext, suppress
from datetime import datetime, time, timedelta
from decimal import Decimal
from importlib.util import find_spec
from typing import Any
from zoneinfo import ZoneInfo

import attrs
import msgspec

from coord.process.lazy_imports import is_imported
from coord.workers.values import http_values
from coord.workers.values.annotation_forms import UNIONS
from coord.workers.values.former_classes import present_name
from coord.workers.values.plain import MAPPINGS, from_plain, to_plain
from coord.workers.values.pydantic_types import copy_containers, missing_sentinel
from coord.workers.values.qualified_names import find_loaded, qualified_name
from coord.workers.values.rebuilding import Attributes, rebuild
lazy from coord.workers.values.excluded_fields import is_field_info, list_omitted_fields

_moved_classes: dict[str, type] = {}
FACTORY: Any = sentinel("FACTORY")  # stands for the default of a field that a function makes
SCALARS = frozenset((type(None), bool, int, float, str, bytes))
LEVEL_9 = "@level-9"
"""Marks the parts of a shape that workers below format level 9 ignore; see `split`."""
_UNSET_SHAPE = ("msgspec-unset", None)
_COLLECTIONS: dict[str, Any] = {cls.__name__: cls for cls in (list, tuple, set, frozenset, deque)}
_MAPPINGS: dict[str, Any] = {cls.__name__: cls for cls in (dict, Counter, OrderedDict)} | {
    f"defaultdict({factory.__name__})": functools.partial(defaultdict, factory)
    for factory in (bool, int, float, str, list, set, dict, Counter, Decimal)
}


def _field_defaults(cls: Any) -> dict[str, Any] | None:
    """Return the fields of a data class of any library, each with its default, FACTORY or `...`."""
    fields: Iterable[tuple[str, Any, Any]]
    if dataclasses.is_dataclass(cls):
        fields = (
            (field.name, field.default, field.default_factory) for field in dataclasses.fields(cls)
        )
    elif attrs.has(cls):
        fields = (
            (field.name, field.default, getattr(field.default, "factory", None))
            for field in attrs.fields(cls)
        )
    elif issubclass(cls, msgspec.Struct):
        names = cls.__struct_fields__[::-1]
        default_values = cls.__struct_defaults__[::-1]
        defaults = dict(zip(names, default_values, strict=False))
        fields = (
            (name, defaults.get(name, ...), getattr(defaults.get(name), "factory", None))
            for name in names[::-1]
        )
    elif hasattr(cls, "model_construct"):
        fields = (
            (name, field.default, field.default_factory) for name, field in cls.model_fields.items()
        )
    elif issubclass(cls, tuple) and hasattr(cls, "_fields"):
        fields = (
            (name, getattr(cls, "_field_defaults", {}).get(name, ...), None) for name in cls._fields
        )
    else:
        return None
    return {name: FACTORY if callable(factory) else default for name, default, factory in fields}


field_defaults: Callable[[Any], dict[str, Any] | None] = functools.lru_cache(1024)(_field_defaults)


def field_names(cls: Any) -> tuple[str, ...] | None:
    """Return the fields of a data class of any library; None for another class."""
    defaults = field_defaults(cls)
    return None if defaults is None else tuple(defaults)


def fields_of(value: Any) -> dict[str, Any]:
    """Return the fields of an object of a data class, including the extra ones of a model."""
    fields = {name: getattr(value, name) for name in field_defaults(type(value)) or ()}
    return fields | (getattr(value, "__pydantic_extra__", None) or {})


def undeclared_attributes(value: Any) -> dict[str, Any]:
    """Return the attributes of an object that are neither fields nor cached properties.

    For a Pydantic model, these are its private attributes.
    """
    cls = type(value)
    if hasattr(cls, "model_construct"):
        return getattr(value, "__pydantic_private__", None) or {}
    attributes = getattr(value, "__dict__", {})
    fields = field_defaults(cls) or {}
    if attributes.keys() <= fields.keys():
        return {}
    return {
        name: attribute
        for name, attribute in attributes.items()
        if not (name in fields or name.startswith("__"))
        and not hasattr(inspect.getattr_static(cls, name, None), "__get__")
    }


def private_attributes(value: Any) -> dict[str, Any]:
    """Return the `undeclared_attributes` whose names begin with an underscore."""
    attributes = undeclared_attributes(value)
    return attributes and {name: attributes[name] for name in attributes if name.startswith("_")}


def has_default_value(value: Any, name: str) -> bool:
    """Tell whether a field of an object would get an equivalent value if it was not given."""
    cls = type(value)
    attribute = getattr(value, name, None)
    field = getattr(cls, "__pydantic_fields__", {}).get(name)
    default = (field_defaults(cls) or {})[name]
    if hasattr(cls, "model_construct"):
        # A factory may make another value each time, such as a client. A container can be filled.
        is_given = name in value.__pydantic_fields_set__
        if default is FACTORY and not (is_given or isinstance(attribute, list | dict | set)):
            return True
    try:
        if field is None and is_field_info(default):
            field = default
        if field is not None:
            default = field.get_default(call_default_factory=True, validated_data=fields_of(value))
        elif default is FACTORY:
            default = _find_factory(cls, name)()
        return bool(attribute is default or attribute == default)
    except Exception:  # noqa: BLE001 - factories and comparisons are user code
        return False


def _find_factory(cls: Any, name: str) -> Any:
    if dataclasses.is_dataclass(cls):
        return cls.__dataclass_fields__[name].default_factory
    if attrs.has(cls):
        return attrs.fields_dict(cls)[name].default.factory  # type: ignore[union-attr]
    return next(each for each in msgspec.structs.fields(cls) if each.name == name).default_factory


def classes_in(annotation: Any) -> Iterator[type]:
    """Yield the classes that an annotation mentions."""
    if isinstance(annotation, type):
        yield annotation
    for argument in typing.get_args(annotation):
        yield from classes_in(argument)


def find_class(
    name: str, base: type = object, likely: tuple[type, ...] = (), *, may_import: bool = True
) -> Any:
    """Return the subclass of `base` with a qualified name, or None.

    `likely` has the classes that the caller expects, such as those of an annotation. If the class
    has moved to another module, return the class of the same name among `likely`, or else the only
    loaded class of that name. With `may_import`, a package that the code has imported, even lazily,
    may load one of its modules.
    """
    matching_class: object = next((cls for cls in likely if qualified_name(cls) == name), None)
    module = name.partition(":")[0]
    is_missing = not matching_class and module not in sys.modules and "__" not in module
    if may_import and is_missing and is_imported(module.partition(".")[0]):
        with suppress(ImportError):  # libraries load their parts on first use
            importlib.import_module(module)
    matching_class = matching_class or find_loaded(name)
    if isinstance(matching_class, type):
        return matching_class if issubclass(matching_class, base) else None
    if (new_name := present_name(name)) != name:
        return find_class(new_name, base, likely, may_import=may_import)
    is_local = "<locals>" in name
    path = name.partition(":")[2]
    if matching_class := next(
        (cls for cls in likely if cls.__qualname__ == path and not is_local), None
    ):
        return matching_class
    if is_local:  # take the newest, because each call defines a local class again
        classes = with_subclasses([base, *likely])
        return next((cls for cls in classes if qualified_name(cls) == name), None)
    package = module.partition(".")[0]
    if package not in sys.modules and package.isidentifier() and find_spec(package):
        return None  # it has not moved, but is not imported
    if not (_is_loaded(_moved_classes.get(name)) and issubclass(_moved_classes[name], base)):
        namesakes = {
            cls for cls in with_subclasses([base]) if cls.__qualname__ == path and _is_loaded(cls)
        }
        if package in sys.modules:  # a namesake in another package is not that class
            namesakes = {cls for cls in namesakes if cls.__module__.partition(".")[0] == package}
        if len(namesakes) != 1:
            return None
        _moved_classes[name] = namesakes.pop()
    return _moved_classes[name]


def _is_loaded(cls: type | None) -> bool:
    return cls is not None and find_loaded(qualified_name(cls)) is cls


def with_subclasses(classes: list[type]) -> Iterator[type]:
    """Yield classes and all that derive from them, the newest first."""
    seen: set[int] = set()
    while classes:
        cls = classes.pop()
        if id(cls) not in seen:
            seen.add(id(cls))
            yield cls
            classes += type.__subclasses__(cls)


def conforms(value: Any, kind: Any) -> bool:
    """Tell whether a value has the annotated classes, judging each container by its first item."""
    origin = typing.get_origin(kind) or kind
    type_arguments = typing.get_args(kind)
    if origin in UNIONS:
        return any(conforms(value, member) for member in type_arguments)
    if origin is typing.Annotated:
        return conforms(value, type_arguments[0])
    origin = (
        _get_generic_metadata(origin).get("origin") or origin
    )  # a model may lack its parameters
    try:
        if not isinstance(value, (int, float) if origin is float else origin):
            return False
    except TypeError:  # such as Any, a TypeVar or a TypedDict
        return True
    if not (type_arguments and value and type(value) in (*MAPPINGS, *_COLLECTIONS.values())):
        return True
    items: Any = value
    first = next(iter(items.items())) if type(items) in MAPPINGS else (next(iter(items)),)
    return all(map(conforms, first, type_arguments, strict=False))


def _get_generic_metadata(cls: Any) -> Mapping[str, Any]:
    return getattr(cls, "__pydantic_generic_metadata__", {})


def zone_name_of(value: object) -> str:
    """Return the name of the time zone of a datetime or a time, which its plain form lacks."""
    zone = value.tzinfo if isinstance(value, datetime | time) else None
    return zone.key if isinstance(zone, ZoneInfo) and zone.key else ""


def in_zone(moment: datetime, zone_name: str) -> datetime:
    """Return an aware datetime in a zone, with the same clock time if the zone can have its offset.

    Unlike `astimezone`, this keeps a time that the zone skips, as when summer time begins.
    """
    zone = ZoneInfo(zone_name)
    if moment.tzinfo is zone:
        return moment
    for fold in (0, 1):
        local = moment.replace(tzinfo=zone, fold=fold)
        # A stored offset is rounded to minutes, but the local mean times of the past had seconds.
        if abs(local - moment) < timedelta(minutes=1):
            return local
    return moment.astimezone(zone)


def _needs_clock_time(moment: datetime) -> bool:
    """Tell whether a datetime's zone skips its clock time, or its offset has seconds."""
    before, after = (
        datetime.combine(moment.date(), moment.timetz().replace(fold=fold)).utcoffset()
        for fold in (0, 1)
    )
    if before is None or after is None:
        return False
    return before < after or bool(before.seconds % 60 or after.seconds % 60)


def split(
    value: Any, *, with_private: bool = True, needed: frozenset[str] = frozenset()
) -> tuple[Any, Any]:
    """Return a value's plain form and its shape. The shape is None if the value is plain.

    The plain form has only what msgpack can represent. A shape is a tuple, one of:

    - (container name, the shapes of its items)
    - (class name, the shapes of its fields by name); a Pydantic model adds the names of its set
      fields, and its type arguments
    - (class name, None), for a class that `from_plain` restores; a frozendict adds LEVEL_9 and
      the shapes of its items
    - ("hex", None), ("zone", zone name) or ("http", library), for a large integer, a datetime with
      a named zone, or an object of an HTTP library; a time that its zone skips adds LEVEL_9
    - ("time-zone", zone name) or ("msgspec-unset", None), for a time of day with a named zone, or
      for `msgspec.UNSET`; a field with that value is missing from the plain form

    Without `with_private`, it omits private attributes, and the excluded fields that have their
    defaults, unless `needed` has them as "Class.name". LEVEL_9 among the fields of an object then
    tells `join` to run the object's code.

    Raises the same errors as `to_plain`.
    """
    return _Splitter(with_private, needed).split(value)


@attrs.define
class _Splitter:
    _with_private: bool
    _needed: frozenset[str]
    _incomplete_objects: int = 0

    def split(self, value: Any) -> tuple[Any, Any]:
        cls = type(value)
        if cls in SCALARS:
            if cls is int and value.bit_length() > 63:
                return hex(value), ("hex", None)
            return value, None
        if field_defaults(cls) is not None:
            return self._split_object(value)
        if isinstance(value, MAPPINGS):
            pairs = [(self.split(key), self.split(item)) for key, item in value.items()]
            shapes: list[Any] = [(split_key[1], split_item[1]) for split_key, split_item in pairs]
            plain = {split_key[0]: split_item[0] for split_key, split_item in pairs}
            is_plain = not any(map(any, shapes))
            if isinstance(value, frozendict):
                return plain, (
                    qualified_name(frozendict),
                    None,
                    *[LEVEL_9, shapes] * (not is_plain),
                )
            return plain, None if is_plain and cls is dict else (_get_mapping_name(value), shapes)
        for name, collection in _COLLECTIONS.items():
            if isinstance(value, collection):
                items = list(map(self.split, value))
                shapes = [shape for _, shape in items]
                is_plain = name == "list" and not any(shapes)
                return tuple(plain for plain, _ in items), None if is_plain else (name, shapes)
        if value is msgspec.UNSET:
            return None, _UNSET_SHAPE
        if zone := zone_name_of(value):
            if isinstance(value, time):
                return to_plain(value), ("time-zone", zone)
            return to_plain(value), ("zone", zone, *[LEVEL_9] * _needs_clock_time(value))
        if library := http_values.library_of(cls):
            return http_values.split(value), ("http", library)
        return to_plain(value), (qualified_name(cls), None)

    def _split_object(self, value: Any) -> tuple[Any, Any]:
        """Return the plain fields and the shape of a data class instance or Pydantic model."""
        cls = type(value)
        is_model = hasattr(value, "model_construct")
        incomplete_before = self._incomplete_objects
        attributes = fields_of(value)
        undeclared = undeclared_attributes(value)
        if (missing := missing_sentinel()) is not None and is_model:  # it is restored as a default
            attributes = {name: each for name, each in attributes.items() if each is not missing}
        if not self._with_private:
            private = self._select_unneeded(cls, private_attributes(value))
            self._incomplete_objects += bool(private)
            undeclared = {name: each for name, each in undeclared.items() if name not in private}
            for name in self._select_unneeded(cls, list_omitted_fields(value)):
                if has_default_value(value, name):
                    attributes.pop(name, None)
        fields = {name: self.split(attribute) for name, attribute in attributes.items()}
        for name, attribute in undeclared.items():
            # An attribute that cannot be stored, such as a connection, may have a default instead.
            with suppress(TypeError) if is_model or hasattr(cls, name) else nullcontext():
                fields[name] = self.split(attribute)
        shapes = {name: shape for name, (_, shape) in fields.items() if shape}
        if self._incomplete_objects > incomplete_before:
            shapes[LEVEL_9] = None
        plain = {name: part for name, (part, shape) in fields.items() if shape is not _UNSET_SHAPE}
        if not is_model:
            return plain, (qualified_name(cls), shapes)
        name = qualified_name(_get_generic_metadata(cls)["origin"] or cls)
        set_fields = sorted(value.model_fields_set)
        return plain, (name, shapes, set_fields, *_list_type_arguments(cls))

    def _select_unneeded(self, cls: type, names: Iterable[str]) -> list[str]:
        return [name for name in names if f"{cls.__name__}.{name}" not in self._needed]


def _list_type_arguments(model: type) -> list[str]:
    return list(map(qualified_name, _get_generic_metadata(model)["args"]))


def _get_mapping_name(value: dict[Any, Any]) -> str:
    """Return the name under which a dict's class is stored; "dict" for unknown subclasses."""
    name = type(value).__name__
    if isinstance(value, defaultdict):
        name += f"({getattr(value.default_factory, '__name__', '')})"
    return name if name in _MAPPINGS else "dict"


def is_kept_exactly(value: Any) -> bool:
    """Tell whether `join` restores a container or a data class with its class and settings."""
    cls = type(value)
    if field_defaults(cls) is not None:
        return True
    if isinstance(value, dict):
        return type(_MAPPINGS[_get_mapping_name(value)]()) is cls
    return cls in (frozendict, *_COLLECTIONS.values()) and getattr(value, "maxlen", None) is None


def _join_datetime(plain: str, zone_name: str, keeps_clock_time: object = None) -> datetime:
    moment: datetime = from_plain(plain, datetime)
    return (
        in_zone(moment, zone_name) if keeps_clock_time else moment.astimezone(ZoneInfo(zone_name))
    )


_SINGLE_VALUES: dict[str, Callable[..., object]] = {
    "zone": _join_datetime,
    "time-zone": lambda plain, zone_name: from_plain(plain, time).replace(
        tzinfo=ZoneInfo(zone_name)
    ),
    "hex": lambda plain, _: int(plain, 16),
    "http": http_values.join,
    _UNSET_SHAPE[0]: lambda *_: msgspec.UNSET,
}
"""By the name of a shape without parts, the function that restores its value."""


def join(plain: Any, shape: Any, likely: tuple[type, ...] = (), *, may_import: bool = True) -> Any:
    """Restore a value from the plain form and shape that `split` returned.

    Raises:
        Exception: a class does not exist, or does not take these fields.
    """
    if shape is None:
        return plain
    name, detail, *model_details = shape
    join_part = functools.partial(join, likely=likely, may_import=may_import)
    find = functools.partial(find_class, likely=likely, may_import=may_import)
    if name in _SINGLE_VALUES:
        return _SINGLE_VALUES[name](plain, detail, *model_details)
    if detail is None and model_details:
        return frozendict(join_part(plain, ("dict", model_details[1])))
    if name in _MAPPINGS:
        pairs = zip(plain.items(), detail, strict=True)
        items = {
            join_part(key, key_shape): join_part(element, element_shape)
            for (key, element), (key_shape, element_shape) in pairs
        }
        return _MAPPINGS[name](items)
    if name in _COLLECTIONS:
        return _COLLECTIONS[name](
            join_part(element, element_shape)
            for element, element_shape in zip(plain, detail, strict=True)
        )
    if (cls := find(name)) is None:
        raise LookupError(f"the class {name} does not exist, or is not imported")
    if detail is None:
        return from_plain(plain, cls)

    runs_code = LEVEL_9 in detail

    def read_fields() -> Attributes:
        fields = copy_containers(plain) if runs_code else plain
        joined = {key: join_part(field, detail.get(key)) for key, field in fields.items()}
        for key in detail.keys() - fields.keys() - {LEVEL_9}:  # the fields that are UNSET
            joined[key] = join_part(None, detail[key])
        return joined

    if hasattr(cls, "model_construct") and (names := model_details[1:]):
        cls = _specialize(cls, names, tuple(map(find, names)), likely)
    set_fields = set(model_details[0] if model_details else plain)
    return restore_object(cls, read_fields, set_fields, runs_code=runs_code)


def _specialize(
    model: Any, names: list[str], arguments: tuple[Any, ...], likely: tuple[type, ...]
) -> Any:
    """Return a generic model with its stored type arguments, if those can be found."""
    # The name of any union is that of a class.
    are_classes = all(arguments) and typing.Union not in arguments
    if are_classes and _get_generic_metadata(model)["parameters"]:
        return model[arguments]
    matches = (  # such as for a TypeVar, which the annotation may have too
        candidate
        for candidate in likely
        if _get_generic_metadata(candidate).get("origin") is model
        and _list_type_arguments(candidate) == names
    )
    return next(matches, model)


def restore_object(
    cls: Any, read: Callable[[], Attributes], set_fields: set[str], *, runs_code: bool
) -> Any:
    """Return an object with stored attributes; with `runs_code`, its class creates the others."""
    is_model = hasattr(cls, "model_construct")

    def restore(fields: Attributes) -> Any:
        return (
            _restore_model(cls, fields, set_fields) if is_model else _restore_instance(cls, fields)
        )

    if not runs_code or issubclass(cls, msgspec.Struct | tuple):
        return restore(read())
    instance, changes = rebuild(cls, read, restore)
    if is_model:
        return _update_model(instance, changes, set_fields)
    for name, attribute in changes.items():
        object.__setattr__(instance, name, attribute)
    return instance


def restore_all(cls: Any, objects: Iterable[dict[str, object]], set_fields: set[str]) -> list[Any]:
    """Like `restore_object` without its code, for many objects with exactly their fields."""
    is_model = hasattr(cls, "model_construct")
    is_simple = cls.__dictoffset__ and not issubclass(cls, msgspec.Struct | tuple)
    if is_model and (cls.__private_attributes__ or cls.model_config.get("extra") == "allow"):
        return [_restore_model(cls, fields, set_fields) for fields in objects]
    if not is_model and (
        not is_simple
        or any(
            inspect.isdatadescriptor(getattr(cls, name, None)) for name in field_names(cls) or ()
        )
    ):
        return [_restore_instance(cls, fields) for fields in objects]
    set_attribute = object.__setattr__
    instances = []
    for fields in objects:
        instance = object.__new__(cls)
        set_attribute(instance, "__dict__", fields)
        if is_model:
            set_attribute(instance, "__pydantic_fields_set__", set_fields.copy())
            set_attribute(instance, "__pydantic_extra__", None)
            set_attribute(instance, "__pydantic_private__", None)
        instances.append(instance)
    return instances


def _restore_model(cls: Any, fields: dict[str, object], set_fields: set[str]) -> object:
    """Create a Pydantic model from stored fields, without running its validators."""
    private = {name: fields.pop(name) for name in cls.__private_attributes__ if name in fields}
    if cls.model_config.get("table"):  # SQLModel, whose constructor validates nothing
        return cls(**fields)
    declared_fields: dict[str, object] = {}
    for name, field in cls.model_fields.items():
        if name not in fields and field.is_required():
            raise LookupError(f"{cls.__name__} has the new field {name}, which needs a default")
        declared_fields[name] = (
            fields.pop(name)
            if name in fields
            else field.get_default(call_default_factory=True, validated_data=declared_fields)
        )
    model = cls.__new__(cls)
    extra = fields if cls.model_config.get("extra") == "allow" else None
    state = {
        "__dict__": dict(declared_fields),
        "__pydantic_fields_set__": set_fields & {*declared_fields, *(extra or ())},
    }
    model.__setstate__(state | {"__pydantic_extra__": extra, "__pydantic_private__": None})
    if private.keys() < cls.__private_attributes__.keys():
        model.model_post_init(None)
        vars(model).update(declared_fields)
    if private:
        object.__setattr__(
            model, "__pydantic_private__", (model.__pydantic_private__ or {}) | private
        )
    return model


def _update_model(model: Any, attributes: Mapping[str, object], set_fields: set[str]) -> object:
    """Set fields and private attributes of a Pydantic model without validation, and return it."""
    cls = type(model)
    for name, attribute in attributes.items():
        if name in cls.model_fields:
            vars(model)[name] = attribute
        elif name in cls.__private_attributes__:
            model.__pydantic_private__[name] = attribute
        elif model.__pydantic_extra__ is not None:
            model.__pydantic_extra__[name] = attribute
    names = {*cls.model_fields, *(model.__pydantic_extra__ or ())}
    object.__setattr__(model, "__pydantic_fields_set__", set_fields & names)
    return model


def _restore_instance(cls: Any, fields: dict[str, object]) -> object:
    """Create a data class instance from stored fields, avoiding its constructor if possible."""
    if (names := field_names(cls)) is None:
        raise TypeError(f"{qualified_name(cls)} is not a data class")
    declared_fields = {name: fields[name] for name in names if name in fields}
    if issubclass(cls, tuple):
        return cls(**declared_fields)
    is_struct = issubclass(cls, msgspec.Struct)
    # Only the constructor knows the defaults of new fields. Its changes to stored fields are
    # reverted.
    instance = (
        cls(**declared_fields)
        if is_struct or len(declared_fields) < len(names)
        else object.__new__(cls)
    )
    attributes = fields if hasattr(instance, "__dict__") and not is_struct else declared_fields
    set_attribute = msgspec.structs.force_setattr if is_struct else object.__setattr__
    for name, value in attributes.items():
        set_attribute(instance, name, value)
    return instance
