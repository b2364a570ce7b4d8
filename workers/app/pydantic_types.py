"""Takes models and other types of Pydantic 2 apart, and validates them. It is optional."""

import dataclasses
import functools
import inspect
import re
import sys
import typing
from collections.abc import Callable
from typing import Any

import msgspec

_DECODING = frozenset({"Json", "EncodedBytes", "EncodedStr"})  # fields that Pydantic decodes
_MENDING = re.compile(
    r"function-(before|wrap|plain)|validat\w+_(alias|by_name)|populate_by_name|strip_whitespace"
    r"|to_(lower|upper)|coerce_numbers|on_error|'custom_init': True|'type': '(json|chain)'"
)
_SCALARS = frozenset({type(None), bool, int, float, str})


def is_of_pydantic(found: object) -> bool:
    """Tell whether this is a model or another type of Pydantic, or an object of one."""
    return hasattr(found, "__get_pydantic_core_schema__")


class Validator:
    """Lets Pydantic check a type hint."""

    def __init__(self, adapter: Any) -> None:
        self._adapter = adapter
        self._options = {"strict": False}  # plain form has texts for dates, and lists for tuples
        if "by_name" in inspect.signature(adapter.validate_python).parameters:  # since 2.11
            self._options["by_name"] = True

    def validated(self, plain: object) -> object:
        """Return a value of the type.

        Raises:
            msgspec.ValidationError: the value does not match; the message names the fields.
        """
        try:
            found = self._adapter.validate_python(plain, **self._options)
            if "sqlmodel" in sys.modules:
                _validate_tables(found)
            return found
        except ValueError as error:
            faults: Any = getattr(error, "errors", tuple)()
            raise msgspec.ValidationError(
                "; ".join(map(_error_text, faults)) or str(error)
            ) from None

    @property
    def may_mend(self) -> bool:
        """Whether it may accept values that its JSON schema refuses."""
        return _MENDING.search(repr(self._adapter.core_schema)) is not None

    def schema(self) -> object:
        """Return the JSON schema of the type; raises if it has none."""
        return self._adapter.json_schema()


def _validate_tables(found: Any) -> None:
    """Validate the table models of SQLModel within a value, whose constructors do not."""
    kind = type(found)
    if hasattr(kind, "model_validate"):
        if kind.model_config.get("table"):
            fields = kind.model_fields
            given = fields.keys() & found.model_fields_set
            valid = kind.model_validate(
                {_given_name(name, fields[name]): getattr(found, name) for name in given}
            )
            for name in given:
                setattr(found, name, getattr(valid, name))
        found = [getattr(found, name, None) for name in kind.model_fields]
    elif dataclasses.is_dataclass(kind):
        found = [getattr(found, each.name, None) for each in dataclasses.fields(kind)]
    if isinstance(found, dict | list | tuple):
        for each in found.values() if isinstance(found, dict) else found:
            _validate_tables(each)


def validator_of(hint: Any) -> Validator | None:
    """Return the validator of a hint that mentions anything of Pydantic, if that supports it."""
    if "pydantic" not in sys.modules:
        return None
    try:
        return _validator(hint)
    except TypeError:  # the hint cannot be hashed
        return _validator.__wrapped__(hint)


@functools.lru_cache(1024)
def _validator(hint: Any) -> Validator | None:
    pydantic = sys.modules["pydantic"]
    if not (_mentions_pydantic(hint) and hasattr(pydantic, "TypeAdapter")):
        return None
    try:
        return Validator(pydantic.TypeAdapter(hint))
    except pydantic.PydanticUserError:  # it also has types that only msgspec knows
        return None


def _mentions_pydantic(hint: object) -> bool:
    return (
        is_of_pydantic(hint)
        or type(hint).__module__ in ("pydantic.fields", "annotated_types")
        or any(map(_mentions_pydantic, typing.get_args(hint)))
    )


def _error_text(fault: dict[str, Any]) -> str:
    return ": ".join(filter(None, (".".join(map(str, fault["loc"])), fault["msg"])))


def plain_form(found: Any, to_plain: Callable[[object], object]) -> object:
    """Return the plain form that Pydantic validates as an equal object.

    This is not what it dumps: serializers may leave out or hide what the job needs.
    """
    kind: Any = type(found)
    if not hasattr(kind, "model_validate"):
        is_secret = hasattr(found, "get_secret_value")
        return to_plain(found.get_secret_value()) if is_secret else str(found)
    if kind.__pydantic_root_model__:
        return to_plain(found.root)
    given = {name: to_plain(value) for name, value in (found.model_extra or {}).items()}
    for name, given_name, is_decoded in _fields(kind, kind.__pydantic_validator__):
        value = getattr(found, name)
        # A partial update must still tell "not given" from "set to None".
        if value is None and name not in found.model_fields_set:
            continue
        try:
            if is_decoded:
                value = _dumped(found, name)
            elif type(value) not in _SCALARS:
                value = to_plain(value)
        except TypeError:  # a type that only Pydantic knows, such as an IP address
            value = _dumped(found, name)
        given[given_name] = value
    return given


@functools.lru_cache(1024)
def _fields(model: Any, validator: object) -> list[tuple[str, str, bool]]:
    """Return each field's name, the name that it is given by, and whether Pydantic decodes it.

    `validator` is only part of the cache's key: rebuilding a model replaces it.
    """
    return [
        (
            name,
            _given_name(name, field),
            any(type(each).__name__ in _DECODING for each in field.metadata),
        )
        for name, field in model.model_fields.items()
        if not field.exclude
    ]


def _dumped(model: Any, name: str) -> object:
    return model.model_dump(mode="json", include={name}, round_trip=True, by_alias=False)[name]


def _given_name(name: str, field: Any) -> str:
    """Return the name by which a field is validated."""
    alias = field.validation_alias or field.alias
    choices = getattr(alias, "choices", (alias,))
    return next((each for each in choices if isinstance(each, str)), name)
