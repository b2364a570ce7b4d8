"""The options of a job as part of a request body, derived from their table."""

from types import NoneType, UnionType
from typing import TYPE_CHECKING, Annotated, Any, get_type_hints

import msgspec

from coord.aliases import alias_of, unit_of
from coord.workers.console.v1.operation import Body
from coord.workers.jobs.options import OPTIONS, JobOptions

_DURATION = 'In seconds, or a text such as "500ms" or "2h".'
_TEXTS = {"at": "In RFC 3339, with an offset.", "key": 'A text, or a template such as "{user}".'}


def _as_body(source: Any, doc: str) -> type:
    """Return a body with the fields of a class, all optional and under their standard names."""
    fields: list[tuple[str, Any, Any]] = []
    for name, annotation in get_type_hints(source).items():
        if source is JobOptions and name not in OPTIONS:  # a cached property
            continue
        row = OPTIONS.get(name) if source is JobOptions else None
        kind, note = annotation, ""
        if unit_of(name):
            kind, note = float | str, _DURATION
        elif name in _TEXTS:
            kind, note = str, _TEXTS[name]
        elif row and row.from_dict:
            kind = _as_body(row.from_dict, row.help)
        if isinstance(annotation, UnionType) and NoneType in annotation.__args__:
            kind |= None
        about = msgspec.Meta(description=f"{row.help if row else ''} {note}".strip() or None)
        fields.append((alias_of(name) or name, Annotated[kind, about], msgspec.UNSET))
    return msgspec.defstruct(source.__name__, fields, bases=(Body,), namespace={"__doc__": doc})


if TYPE_CHECKING:
    Options = Body
else:
    Options = _as_body(JobOptions, "Options that replace those the function is declared with.")
