"""Lets an object's own code create the attributes that are not stored, such as private ones.

Only the fields of an argument or result are stored. Its class may also derive other attributes,
such as an index or a lock, in `__post_init__` or in a Pydantic validator. The receiver runs that
code again to create them.

The code has already run in the sender, so running it again must not change a field: a hook that
adds tax to a price would add it twice. The fields therefore get their stored values afterwards.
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

    A Pydantic model is validated. If validation fails or changes a field, its private attributes
    might not fit the stored fields. The model is then restored like any other class: its fields are
    set directly, and only its hooks run.

    Args:
        cls: a data class.
        read: returns new copies of the stored attributes.
        restore: creates an object from attributes, without validation.
    """
    attributes = read()
    original = _comparable(attributes)

    def unmodified(used: Attributes) -> Attributes:
        """Read the attributes again if the code of the class has changed a value in place."""
        return used if _comparable(used) == original else read()

    is_model = hasattr(cls, "model_construct")
    instance = _validate(cls, attributes) if is_model else None
    is_usable = instance is not None and (
        cls.__pydantic_custom_init__ or _has_stored_fields(instance, attributes)
    )
    if not is_usable:
        attributes = unmodified(attributes)
        instance = restore(dict(attributes))
        run_hooks = run_after_validators if is_model else run_post_init
        with suppress(TypeError, ValueError, AssertionError):  # the object was valid when sent
            run_hooks(instance)
    return instance, select_changes(instance, unmodified(attributes))


def select_changes(instance: object, attributes: Mapping[str, Any]) -> Attributes:
    """Return the stored attributes that have to replace those of a newly constructed object.

    The object keeps a collection or nested object that equals the stored one, because its code may
    have linked to it, as from an index. Single values, such as numbers, are always replaced.
    """
    return {
        name: stored
        for name, stored in attributes.items()
        if not (_has_parts(stored) and _is_same(getattr(instance, name, None), stored))
    }


def run_post_init(instance: object) -> None:
    """Call the hook that a dataclass or an attrs class runs after its fields are set."""
    for hook in POST_INIT_HOOKS:
        if hasattr(instance, hook):
            getattr(instance, hook)()


def _validate(cls: Any, attributes: Attributes) -> Any:
    """Return the model that Pydantic makes of the attributes; None if it fails."""
    keys = {name: key for name, key, _ in list_sent_fields(cls, cls.__pydantic_validator__)}
    given = {keys.get(name, name): attributes[name] for name in attributes}
    with suppress(msgspec.ValidationError):
        model = from_plain(attributes["root"] if cls.__pydantic_root_model__ else given, cls)
        return model if type(model) is cls else None
    return None


def _has_stored_fields(model: Any, attributes: Attributes) -> bool:
    fields = attributes.keys() & type(model).model_fields.keys()
    return all(_is_same(getattr(model, name), attributes[name]) for name in fields)


def _has_parts(value: object) -> bool:
    """Tell whether a value is a collection or an object with fields."""
    try:
        return isinstance(to_plain(value), dict | list | tuple)
    except Exception:  # noqa: BLE001 - the value's own code may raise anything
        return False


def _is_same(first: object, second: object) -> bool:
    return first is second or (
        type(first) is type(second) and _comparable(first) == _comparable(second)
    )


def _comparable(value: object) -> object:
    """Return a copy of a value's stored parts, or if that fails, an object that equals nothing.

    The value's own `==` would not do, because it may also compare attributes that are not stored.
    """
    try:
        return to_plain(value)
    except Exception:  # noqa: BLE001 - the value's own code may raise anything
        return object()
