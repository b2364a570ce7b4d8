"""Names built from a job's arguments, such as "tenant.{tenant}"."""

import re
from collections.abc import Collection, Mapping
from functools import lru_cache
from string import Formatter

from coord.errors import ErrorCode, error_from
from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.limit_names import limit_name, name_of_text

_FIELDS_MAX = 32  # of a template whose fillings are compared; it may come from an outbox
_ATTRIBUTE = re.compile(r"\.([^\W\d]\w*)(?=[^{}]*\})")  # inside a field


def filled(job: str, template: str, args: Mapping[str, object]) -> str:
    """Return a template filled in with arguments.

    Raises:
        BadArguments: an argument, or the used part of it, is missing; the message names the job.
    """
    if "{" not in template:
        return template
    try:
        return template.format_map(args)
    except (KeyError, IndexError, AttributeError, ValueError, TypeError) as error:
        cause = repr(error)
        if isinstance(error, KeyError) and (missing := named_arguments(template) - args.keys()):
            cause = f"pass the argument {min(missing)!r}; templates do not use default values"
        elif isinstance(error, AttributeError) and isinstance(error.obj, dict):
            corrected = _ATTRIBUTE.sub(r"[\1]", template)
            cause = f"templates see an object as a dict of its fields; write {corrected!r}"
        raise BadArguments(f"{job}: {template!r} cannot be filled in: {cause}") from None


def limit_of(job: str, template: str, args: Mapping[str, object]) -> str:
    """Return the name of the limit that a template gives; the arguments may be any text.

    The name has no braces, and gives itself if it is used as a template.

    Raises:
        BadArguments: see `filled`.
        Misuse: it has no arguments, and is empty, a pattern, or has a blank at either end.
    """
    if "{" in template:
        return name_of_text(filled(job, template, args))
    if template.endswith(".*") or template != template.strip(" "):
        detail = (
            f"{job}: limit {template!r:.200} must not be a pattern, or begin or end with a space"
        )
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    return limit_name(template)


def limit_names(
    job: str, templates: tuple[str, ...], args: Mapping[str, object]
) -> tuple[str, ...]:
    """Return the names of a job's limits, without duplicates.

    Raises:
        BadArguments, Misuse: see `limit_of`.
    """
    if not templates:
        return ()
    return tuple(dict.fromkeys(limit_of(job, template, args) for template in templates))


def fill_known_limits(
    job: str, templates: tuple[str, ...], args: Mapping[str, object]
) -> tuple[str, ...]:
    """Return the names of a job's limits; templates whose arguments are missing stay unchanged.

    Raises:
        BadArguments, Misuse: see `limit_names`.
    """
    return tuple(
        template if named_arguments(template) - args.keys() else limit_of(job, template, args)
        for template in templates
    )


def templates_not_using(templates: tuple[str, ...], awaited: Collection[str]) -> tuple[str, ...]:
    """Return the templates that need none of the arguments in `awaited`."""
    return tuple(template for template in templates if not named_arguments(template) & set(awaited))


def ambiguous_values(template: str, args: Mapping[str, object]) -> list[str]:
    """Return the formatted field values if other values could give the same filled text.

    Return [] if the text is unambiguous, because no value contains the first character of a
    separator.
    """
    fields, separators = _split_template(template) if "{" in template else ((), ())
    if not separators:
        return []
    values = [field.format_map(args) for field in fields]
    joined_values = "".join(values)
    return values if any(separator[:1] in joined_values for separator in separators) else []


@lru_cache(maxsize=1024)
def _split_template(template: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Split a template into one template per field, and the separators between the fields."""
    fields: list[str] = []
    texts = [""]
    for text, field, spec, conversion in Formatter().parse(template):
        texts[-1] += text
        if field is not None:
            fields.append("{" + field + (f"!{conversion}" if conversion else "") + f":{spec}}}")
            texts.append("")
    return tuple(fields), tuple(texts[1:-1])


def args_clash(template: str, args: Mapping[str, object], other: Mapping[str, object]) -> bool:
    """Tell whether different arguments fill a template to the same text, unless encoded."""
    parts = _render_parts(template, args)
    other_parts = _render_parts(template, other)
    return (
        parts != other_parts
        and "".join(parts) == "".join(other_parts)
        and bool(parts and other_parts)
    )


def _render_parts(template: str, args: Mapping[str, object]) -> list[str]:
    """Return a template's separators and values alternately; [] if a value is missing."""
    texts: list[str] = []
    try:
        for separator, field in _parse_plain_fields(template):
            texts += (separator, str(Formatter().get_field(field, (), args)[0]))
    except LookupError, ValueError, TypeError:
        return []
    return texts


@lru_cache(maxsize=1024)
def _parse_plain_fields(template: str) -> tuple[tuple[str, str], ...]:
    """Return (preceding text, field name) for the plain fields; () unless there are several.

    A field with a format is skipped, because it is meant to give one text for several values.
    """
    pieces: list[tuple[str, str]] = []
    separator = ""
    try:
        for text, field, spec, conversion in Formatter().parse(template):
            separator += text
            if field and "." not in field and not spec and conversion in (None, "s"):
                pieces.append((separator, field))
                separator = ""
    except ValueError:  # invalid template; `filled` reports it
        return ()
    return tuple(pieces) if 1 < len(pieces) <= _FIELDS_MAX else ()


def named_arguments(template: str) -> set[str]:
    """Return the names of the arguments that a template contains."""
    try:
        fields = [field for _, field, _, _ in Formatter().parse(template) if field is not None]
    except ValueError:  # invalid template; `filled` reports it
        return set()
    return {field.partition(".")[0].partition("[")[0] for field in fields}
