"""Lets an object's own code create the attributes that are not stored, such as private ones.

That code must not change a stored field, so the fields get their stored values again afterwards.

If an attribute from `__post_init__` cannot be copied, such as a lock, that hook runs again to
create it.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import msgspec

from coord.workers.values.plain import from_plain, to_plain
from coord.workers.values.pydantic_types import list_sent_fields, run_after_validators

POST_INIT_HOOKS = ("__post_init__", "__attrs_post_init__")
Attributes = dict[str, Any]


def rebuild(
    cls: Any, read: Callable[[], Attributes], restore: Callable[[Attributes], Any]
) -> tuple[Any, Attributes]:
    """Return an object on which the code of its class has run, and the attributes to set on it.

    A model is validated. If that refuses or changes a field, its private attributes might not fit
    the stored fields. They then come from its hooks alone, which get those fields.

    Args:
        cls: a data class.
        read: returns new copies of the stored attributes.
        restore: creates an object from attributes, without validation.
    """
    attributes = read()
    original = _snapshot(attributes)
    is_model = hasattr(cls, "model_construct")
    instance = _validate(cls, attributes) if is_model else None
    if instance is None or not (cls.__pydantic_custom_init__ or _has_fields(instance, attributes)):
        if _snapshot(attributes) != original:
            attributes = read()
        instance = restore(dict(attributes))
        with suppress(TypeError, ValueError, AssertionError):  # the object was valid when sent
            (run_after_validators if is_model else run_post_init)(instance)
    if _snapshot(attributes) != original:
        attributes = read()
    return instance, select_changes(instance, attributes)


def select_changes(instance: object, attributes: Mapping[str, Any]) -> Attributes:
    """Return the stored attributes that have to replace those of a newly constructed object.

    The object keeps its equal parts, because its code may have linked them, as in an index.
    """
    return {
        name: stored
        for name, stored in attributes.items()
        if not isinstance(_snapshot(stored), dict | list | tuple)
        or not _is_same(getattr(instance, name, None), stored)
    }


def run_post_init(instance: object) -> None:
    """Call the hook that a dataclass or an attrs class runs after its fields are set."""
    for hook in POST_INIT_HOOKS:
        if hasattr(instance, hook):
            getattr(instance, hook)()


def _validate(cls: Any, attributes: Attributes) -> Any:
    keys = {name: key for name, key, _ in list_sent_fields(cls, cls.__pydantic_validator__)}
    given = {keys.get(name, name): attributes[name] for name in attributes}
    with suppress(msgspec.ValidationError):
        model = from_plain(attributes["root"] if cls.__pydantic_root_model__ else given, cls)
        return model if type(model) is cls else None
    return None


def _has_fields(model: Any, attributes: Attributes) -> bool:
    fields = attributes.keys() & type(model).model_fields.keys()
    return all(_is_same(getattr(model, name), attributes[name]) for name in fields)


def _is_same(first: object, second: object) -> bool:
    # Plain forms are compared, because the links of constructed objects make them unequal.
    return first is second or (
        type(first) is type(second) and _snapshot(first) == _snapshot(second)
    )


def _snapshot(value: object) -> object:
    """Return a value's plain form, or else an object that equals nothing."""
    try:
        return to_plain(value)
    except Exception:  # noqa: BLE001 - the value's own code may raise anything
        return object()
