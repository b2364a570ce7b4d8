"""Converts and validates models and other types of Pydantic 2, an optional dependency."""

import dataclasses
import functools
import inspect
import re
import sys
import types
import typing
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import msgspec

lazy from coord.workers.values.excluded_fields import list_omitted_fields

_DECODING = frozenset({"Json", "EncodedBytes", "EncodedStr"})  # fields that Pydantic decodes
_COERCING_FEATURES = re.compile(
    r"function-(before|wrap|plain)|validat\w+_(alias|by_name)|populate_by_name|strip_whitespace"
    r"|to_(lower|upper)|coerce_numbers|on_error|'custom_init': True|'type': '(json|chain)'"
)
_SCALARS = frozenset({type(None), bool, int, float, str})


def is_of_pydantic(candidate: object) -> bool:
    """Return whether `candidate` is a Pydantic model or type, or an instance of one."""
    return hasattr(candidate, "__get_pydantic_core_schema__")


def missing_sentinel() -> object:
    """Return the default with which Pydantic marks a field as absent; None without Pydantic."""
    return getattr(sys.modules.get("pydantic_core"), "MISSING", None)


class Validator:
    """Lets Pydantic check a type hint."""

    def __init__(self, adapter: Any) -> None:
        self._adapter = adapter
        self._options = {"strict": False}  # plain form has texts for dates, and lists for tuples
        if "by_name" in inspect.signature(adapter.validate_python).parameters:  # since 2.11
            self._options["by_name"] = True

    @functools.cached_property
    def _calls_functions(self) -> bool:
        return "'function-" in repr(self._adapter.core_schema)

    def validated(self, plain: object) -> object:
        """Validate a plain value, and convert it to the validator's type.

        Raises:
            msgspec.ValidationError: the value does not match; the message names the fields.
        """
        if self._calls_functions:  # they may edit their input, which is stored or read again
            plain = copy_containers(plain)
        try:
            instance = self._adapter.validate_python(plain, **self._options)
            if "sqlmodel" in sys.modules:
                _validate_tables(instance, {})
            return instance
        except ValueError as error:
            field_errors: Any = getattr(error, "errors", tuple)()
            raise msgspec.ValidationError(
                "; ".join(map(_format_error, field_errors)) or str(error)
            ) from None
        except (TypeError, AttributeError, LookupError) as error:
            # A validator has met a value of a shape that it does not expect. Other errors, such as
            # that of a database, are not the value's fault.
            raise msgspec.ValidationError(
                f"a validator raised {type(error).__name__}: {error}"
            ) from None

    def serialized(self, instance: object) -> object:
        """Return what the type's serializer makes of an object, for JSON."""
        return self._adapter.dump_python(instance, mode="json", warnings=False)

    @property
    def can_coerce(self) -> bool:
        """Whether the validator may accept values that its JSON schema rejects."""
        return _COERCING_FEATURES.search(repr(self._adapter.core_schema)) is not None

    def schema(self) -> object:
        """Return the JSON schema of the type; raises if it has none."""
        return self._adapter.json_schema()


def copy_containers(plain: Any) -> Any:
    """Return a plain value with new lists and dicts, for code that may change them in place."""
    if type(plain) is dict:
        return {key: copy_containers(item) for key, item in plain.items()}
    return list(map(copy_containers, plain)) if type(plain) is list else plain


def _validate_tables(instance: Any, visited: dict[int, object]) -> None:
    """Validate the table models of SQLModel within a value, whose constructors do not."""
    if id(instance) in visited:  # a validator may have linked an object to its parent
        return
    visited[id(instance)] = instance  # the reference keeps its ID from being reused
    kind = type(instance)
    if hasattr(kind, "model_validate"):
        if kind.model_config.get("table"):
            fields = kind.model_fields
            set_fields = fields.keys() & instance.model_fields_set
            validated = kind.model_validate(
                {
                    _get_input_name(name, fields[name]): getattr(instance, name)
                    for name in set_fields
                }
            )
            for name in set_fields:
                setattr(instance, name, getattr(validated, name))
        instance = [getattr(instance, name, None) for name in kind.model_fields]
    elif dataclasses.is_dataclass(kind):
        instance = [getattr(instance, field.name, None) for field in dataclasses.fields(kind)]
    if isinstance(instance, dict | list | tuple):
        for part in instance.values() if isinstance(instance, dict) else instance:
            _validate_tables(part, visited)


def validator_of(hint: Any) -> Validator | None:
    """Return a validator for a hint that uses Pydantic; None for any other or unsupported."""
    if "pydantic" not in sys.modules:
        return None
    try:
        return _build_validator(hint)
    except TypeError:  # the hint cannot be hashed
        return _build_validator.__wrapped__(hint)


@functools.lru_cache(1024)
def _build_validator(hint: Any) -> Validator | None:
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


def _format_error(field_error: dict[str, Any]) -> str:
    return ": ".join(filter(None, (".".join(map(str, field_error["loc"])), field_error["msg"])))


def plain_form(
    instance: Any,
    to_plain: Callable[[object], object],
    dump_custom: Callable[[object], object] = str,
) -> object:
    """Return the plain form that Pydantic validates as an equal object.

    This differs from `model_dump`, whose serializers may omit or hide data that the job needs.
    `dump_custom` converts an object that is no model, but has its own schema.
    """
    kind: Any = type(instance)
    if not hasattr(kind, "model_validate"):
        if hasattr(kind, "read") and kind.__str__ is object.__str__:  # as FastAPI's UploadFile
            detail = "save its contents, and pass the path or the ID of the row"
            raise TypeError(f"{kind.__name__} is an open file; {detail}")
        is_secret = hasattr(instance, "get_secret_value")
        return to_plain(instance.get_secret_value()) if is_secret else dump_custom(instance)
    if kind.__pydantic_root_model__:
        return to_plain(instance.root)
    plain_fields = {
        name: to_plain(value) for name, value in (instance.__pydantic_extra__ or {}).items()
    }
    missing = missing_sentinel()
    for name, input_name, is_decoded in list_sent_fields(kind, kind.__pydantic_validator__):
        value = getattr(instance, name)
        # A partial update must still tell "not given" from "set to None".
        if (value is None or value is missing) and name not in instance.__pydantic_fields_set__:
            continue
        try:
            if is_decoded:
                value = _dump_field(instance, name)
            elif type(value) not in _SCALARS:
                value = to_plain(value)
        except TypeError:  # a type that only Pydantic knows, such as an IP address
            value = _dump_field(instance, name)
        plain_fields[input_name] = value
    return plain_fields


@functools.lru_cache(1024)
def list_sent_fields(model: Any, validator: object) -> list[tuple[str, str, bool]]:
    """Return each field's name, the name that it is given by, and whether Pydantic decodes it.

    `validator` is only part of the cache's key: rebuilding a model replaces it.
    """
    return [
        (
            name,
            _get_input_name(name, field),
            any(type(marker).__name__ in _DECODING for marker in field.metadata),
        )
        for name, field in model.model_fields.items()
        if not field.exclude
    ]


def list_excluded_fields(cls: type) -> tuple[str, ...]:
    """Return the fields that a model declares with `exclude=True`; () for any other class."""
    fields = getattr(cls, "__pydantic_fields__", {}) if hasattr(cls, "model_construct") else {}
    return tuple(name for name, field in fields.items() if field.exclude)


def remove_omitted_fields(model: Any, plain: Any) -> None:
    """Delete from a model's `plain_form` the fields that `exclude_if` omits."""
    omitted = list_omitted_fields(model)
    cls: type = type(model)
    for name, key, _ in list_sent_fields(cls, model.__pydantic_validator__):
        if name in omitted:
            plain.pop(key, None)


def run_after_validators(model: Any) -> None:
    """Call the validators that get a finished model or dataclass, if any, without a context."""
    decorators = getattr(type(model), "__pydantic_decorators__", None)
    for validator in decorators.model_validators.values() if decorators else ():
        if validator.info.mode == "after":
            takes_info = len(inspect.signature(validator.func).parameters) > 1
            info = types.SimpleNamespace(context=None, config=None, mode="python")
            validator.func(model, *[info] * takes_info)


def dump_custom_type(instance: object) -> object:
    """Return an object with its own schema as text, or serialized if text does not restore it."""
    text = str(instance)
    validator = validator_of(type(instance))
    try:
        serialized = validator.serialized(instance) if validator else text
    except ValueError:  # it has no serializer
        return text
    with suppress(ValueError, msgspec.ValidationError):
        if (
            validator
            and serialized != text
            and validator.serialized(validator.validated(text)) == serialized
        ):
            return text
    return serialized


def _dump_field(model: Any, name: str) -> object:
    return model.model_dump(mode="json", include={name}, round_trip=True, by_alias=False)[name]


def map_names_to_aliases(cls: object) -> dict[str, str]:
    """Return the alias of each field, if a model or a dataclass of Pydantic accepts both."""
    config = getattr(cls, "model_config", None) or getattr(cls, "__pydantic_config__", {})
    if not config.get("validate_by_name", config.get("populate_by_name")):
        return {}
    fields = getattr(cls, "__pydantic_fields__", {})
    return {name: field.alias or _get_input_name(name, field) for name, field in fields.items()}


def _get_input_name(name: str, field: Any) -> str:
    """Return the name by which a field is validated."""
    alias = field.validation_alias or field.alias
    choices = getattr(alias, "choices", (alias,))
    return next((choice for choice in choices if isinstance(choice, str)), name)
