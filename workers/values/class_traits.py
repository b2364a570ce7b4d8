"""Finds out whether creating an object runs code, and which attributes its plain form lacks."""

import functools
import typing
import zlib
from collections.abc import Mapping
from typing import Any

import attrs
import msgspec

from coord.workers.values.allowed_classes import (
    Allowed,
    allowed_by,
    fields_of,
    is_data_class,
    is_model,
    walk_annotations,
)
from coord.workers.values.annotation_forms import extra_items_of
from coord.workers.values.classes import SCALARS, field_defaults
from coord.workers.values.plain import from_plain
from coord.workers.values.pydantic_types import (
    is_of_pydantic,
    list_excluded_fields,
    list_sent_fields,
    validator_of,
)
from coord.workers.values.rebuilding import POST_INIT_HOOKS
lazy from coord.workers.values.excluded_fields import exclusions_of

_CACHE_SIZE = 4096
_REWRITING_SETTINGS = ("str_", "revalidate_instances")  # prefixes in Pydantic's configuration
_VALIDATOR_KINDS = ("validators", "field_validators", "root_validators", "model_validators")


class ClassTraits(msgspec.Struct, frozen=True, eq=False):
    """What matters for sending the objects of a data class.

    Attributes:
        is_validated: whether Pydantic checks each object when it is created. The fields of any
            other object are checked against their annotations when it is sent.
        is_table: whether it is a table of SQLModel, whose objects are validated only on arrival.
        runs_code: whether it has validators, converters, constraints or a hook such as
            `__post_init__`, which may refuse or change a value the second time.
        has_union_with_code: whether `union_runs_code` is true for one of its fields.
        hidden: the fields whose values cannot be read from the plain form.
        excluded: those of them that a model declares with `exclude=True`.
        has_exclusions: whether it excludes any field, always or for some values.
        has_private: whether it is a model with private attributes.
        invalid_defaults: by field, a default that the field's annotation does not allow.
        digest: a hash of the names and types of its fields; never 0.
        partial_digest: the digest for an object whose excluded fields are not stored. Outside
            models, 0.13.0 cannot give such fields their defaults, so this makes it validate them.
    """

    is_validated: bool
    is_table: bool
    runs_code: bool
    has_union_with_code: bool
    hidden: tuple[str, ...]
    excluded: tuple[str, ...]
    has_exclusions: bool
    has_private: bool
    invalid_defaults: Mapping[str, object]
    digest: int
    partial_digest: int

    @property
    def is_passive(self) -> bool:
        """Whether validating the plain form of a well-typed object gives an equal object."""
        return self.is_table or not (
            self.runs_code
            or self.has_union_with_code
            or self.hidden
            or self.has_exclusions
            or self.invalid_defaults
        )


@functools.lru_cache(_CACHE_SIZE)
def traits_of(cls: Any) -> ClassTraits:
    """Return the traits of a dataclass, attrs class, struct, named tuple or Pydantic model."""
    fields = fields_of(cls)
    defaults = field_defaults(cls) or {}
    outline = sorted((field.name, _outline(field.hint)) for field in fields)
    exclusions = exclusions_of(cls)
    return ClassTraits(
        is_validated=hasattr(cls, "__pydantic_validator__"),
        is_table=is_model(cls) and bool(cls.model_config.get("table")),
        runs_code=_class_runs_code(cls),
        has_union_with_code=any(union_runs_code(allowed_by(field.hint)) for field in fields),
        hidden=_list_hidden_fields(cls),
        excluded=list_excluded_fields(cls),
        has_exclusions=bool(exclusions),
        has_private=is_model(cls) and bool(cls.__private_attributes__),
        invalid_defaults={
            field.name: default
            for field in fields
            if _is_invalid_default(default := defaults.get(field.name, ...), field.hint)
            and not (default is None and is_model(cls))  # its plain form omits that
        },
        digest=_hash(outline),
        partial_digest=_hash(
            [each for each in outline if is_model(cls) or each[0] not in exclusions]
        ),
    )


def digest_of_annotation(hint: Any) -> int:
    """Return a hash of an annotation, like `ClassTraits.digest`."""
    return _hash(_outline(hint))


def has_validators(hint: Any) -> bool:
    """Tell whether Pydantic runs code for an annotation, apart from its data classes."""
    try:
        return _has_validators(hint)
    except TypeError:  # the hint cannot be hashed
        return _has_validators.__wrapped__(hint)


@functools.lru_cache(_CACHE_SIZE)
def _has_validators(hint: Any) -> bool:
    return any(
        (allowed_by(part).has_metadata and validator_of(part))
        or any(
            is_of_pydantic(member.cls) and not (member.container or is_data_class(member.cls))
            for member in allowed_by(part).members
        )
        for part in walk_annotations(hint, into_classes=False)
    )


@functools.lru_cache(_CACHE_SIZE)
def union_runs_code(allowed: Allowed) -> bool:
    """Tell whether an annotation has a union in which some class, at any depth, runs code.

    Pydantic tries every member of a union. A validator therefore also gets the values of the other
    members, and can change or refuse them.
    """
    parts = [*walk_annotations(each.hint, into_classes=False) for each in allowed.members]
    return any(
        _class_runs_code(member.cls)
        for union in (allowed, *map(allowed_by, parts))
        if union.is_union
        for alternative in union.members
        for part in walk_annotations(alternative.hint, into_classes=True)
        for member in allowed_by(part).members
        if is_data_class(member.cls)
    )


def _class_runs_code(cls: type) -> bool:
    return _has_hooks(cls) or any(has_validators(field.hint) for field in fields_of(cls))


def _has_hooks(cls: Any) -> bool:
    if is_model(cls):
        decorators = cls.__pydantic_decorators__
        return bool(
            cls.__pydantic_post_init__  # which private attributes also need
            or cls.__pydantic_custom_init__
            or any(getattr(decorators, kind, None) for kind in _VALIDATOR_KINDS)
            or any(field.metadata for field in cls.model_fields.values())
            or any(setting.startswith(_REWRITING_SETTINGS) for setting in cls.model_config)
            or any(_defines_schema(base) for base in cls.__mro__)
        )
    if attrs.has(cls) and any(field.validator or field.converter for field in attrs.fields(cls)):
        return True
    return any(hasattr(cls, name) for name in (*POST_INIT_HOOKS, "__pydantic_validator__"))


def _defines_schema(cls: type) -> bool:
    return "__get_pydantic_core_schema__" in vars(cls) and cls.__module__ != "pydantic.main"


def _list_hidden_fields(cls: Any) -> tuple[str, ...]:
    if attrs.has(cls):
        return tuple(field.name for field in attrs.fields(cls) if field.name.startswith("_"))
    if not is_model(cls):
        return ()
    sent_fields = list_sent_fields(cls, cls.__pydantic_validator__)
    # An alias that is another field's name makes the keys of the plain form ambiguous.
    if any(key != name and key in cls.model_fields for name, key, _ in sent_fields):
        return tuple(cls.model_fields)
    readable = {name for name, _, is_decoded in sent_fields if not is_decoded}
    return tuple(name for name in cls.model_fields if name not in readable)


def _is_invalid_default(default: object, hint: Any) -> bool:
    if type(default) not in SCALARS or has_validators(hint):
        return default is None and not _allows_none(hint)
    try:
        from_plain(default, allowed_by(hint).checked)
    except msgspec.ValidationError:
        return True
    return False


def _allows_none(hint: Any) -> bool:
    return hint is type(None) or any(map(_allows_none, typing.get_args(hint)))


def _outline(hint: Any, depth: int = 4) -> list[str]:
    """Describe an annotation in the same way in every program and version of Python.

    Data classes have no name here, because each has its own digest and may be renamed. Stored notes
    depend on this outline, so it has no details of the forms that were added in format level 9.
    """
    outlines = set()
    allowed = allowed_by(hint)
    for member in allowed.members if depth and not allowed.has_new_form else ():
        if member.container and member.cls is not frozendict:
            hints = member.part_hints()[: -1 if extra_items_of(member.hint) else None]
            parts = [_outline(part, depth - 1) for part in hints]
            outlines.add(f"{member.container.__name__}{parts}")
        else:
            outlines.add("object" if is_data_class(member.cls) else member.cls.__name__)
    return sorted(outlines)


def _hash(outline: object) -> int:
    return zlib.crc32(repr(outline).encode()) or 1
