"""Rebuilds a stored object, so that it also has the attributes that were not stored.

Private attributes, locks and indexes are not stored. The code of the class has to create them
again, in `__init__`, `__post_init__` or a validator. But that code has already run in the sender,
and a second run may change the fields:

    def __post_init__(self):
        self.cents += SHIPPING_CENTS   # must not be added twice
        self._lock = Lock()            # must be created again

Rebuilding therefore has two steps. First the code runs. Then every stored attribute gets its stored
value back. `unstored_attributes` lets the sender check that this gives the object that it has sent.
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
    cls: Any,
    read_stored: Callable[[], Attributes],
    create_without_code: Callable[[Attributes], Any],
) -> tuple[Any, Attributes]:
    """Run the code of a class; return the new object, and the attributes to set on it afterwards.

    Args:
        cls: a data class.
        read_stored: returns new copies of the stored attributes.
        create_without_code: creates an object with these attributes, without validating them.
    """
    stored = read_stored()
    stored_form = _plain_form_or_none(stored)

    def read_again_if_edited(used: Attributes) -> Attributes:
        """The code may edit a value in place. Unedited ones are reused, as it may link to them."""
        is_unedited = stored_form is not None and _plain_form_or_none(used) == stored_form
        return used if is_unedited else read_stored()

    instance = _construct_model(cls, stored) if hasattr(cls, "model_construct") else None
    if instance is None:
        stored = read_again_if_edited(stored)
        instance = create_without_code(dict(stored))
        with suppress(TypeError, ValueError, AssertionError):  # the object was valid when sent
            run_post_init(instance)
            run_after_validators(instance)
    return instance, select_attributes_to_reset(instance, read_again_if_edited(stored))


def select_attributes_to_reset(instance: object, stored: Mapping[str, Any]) -> Attributes:
    """Return the stored attributes that have to replace those of a newly constructed object.

    The object keeps a collection or nested object that equals the stored one, because its code may
    have linked to it, as from an index. Single values, such as numbers, are always replaced.
    """
    return {
        name: value
        for name, value in stored.items()
        if not (_is_composite(value) and _is_stored_alike(getattr(instance, name, None), value))
    }


def run_post_init(instance: object) -> None:
    """Call the hook that a dataclass or an attrs class runs after its fields are set."""
    for hook in POST_INIT_HOOKS:
        if hasattr(instance, hook):
            getattr(instance, hook)()


def _construct_model(cls: Any, stored: Attributes) -> Any:
    """Create a model by validation, which runs all its code; None if that model is not usable.

    If a validator has changed a field, the private attributes were derived from the wrong value.
    Such a model is used only if it has its own `__init__`, because nothing else can run that.
    """
    keys = {name: key for name, key, _ in list_sent_fields(cls, cls.__pydantic_validator__)}
    given = {
        keys.get(name, name): value
        for name, value in stored.items()
        if name not in cls.__private_attributes__
    }
    try:
        model = from_plain(stored["root"] if cls.__pydantic_root_model__ else given, cls)
    except msgspec.ValidationError:
        return None
    if type(model) is not cls:
        return None
    is_usable = cls.__pydantic_custom_init__ or all(
        _is_stored_alike(getattr(model, name), stored[name])
        for name in stored.keys() & cls.model_fields.keys()
    )
    return model if is_usable else None


def _is_composite(value: object) -> bool:
    """Tell whether a value is a collection or an object with fields."""
    return isinstance(_plain_form_or_none(value), dict | list | tuple)


def _is_stored_alike(first: object, second: object) -> bool:
    """Tell whether two values have the same class and the same plain form.

    Their own `==` would not do, because it may also compare attributes that are not stored.
    """
    if first is second:
        return True
    plain = _plain_form_or_none(first) if type(first) is type(second) else None
    return plain is not None and plain == _plain_form_or_none(second)


def _plain_form_or_none(value: object) -> object:
    try:
        return to_plain(value)
    except Exception:  # noqa: BLE001 - the value's own code may raise anything
        return None
