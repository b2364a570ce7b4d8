"""Names built from a job's arguments, such as "tenant.{tenant}"."""

from collections.abc import Collection, Mapping
from string import Formatter

from coord.workers.jobs.job import BadArguments
from coord.workers.jobs.names import check_name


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
        raise BadArguments(f"{job}: {template!r} cannot be filled in: {error!r}") from None


def limit_names(
    job: str, templates: tuple[str, ...], args: Mapping[str, object]
) -> tuple[str, ...]:
    """Return the names of a job's limits, without duplicates.

    Raises:
        BadArguments: see `filled`.
        Misuse: a resulting name is invalid for a limit.
    """
    if not templates:
        return ()
    named = (check_name("limit", filled(job, template, args)) for template in templates)
    return tuple(dict.fromkeys(named))


def named_early(
    job: str, templates: tuple[str, ...], args: Mapping[str, object]
) -> tuple[str, ...]:
    """Return the names of a job's limits; templates whose arguments are missing stay unchanged.

    Raises:
        BadArguments, Misuse: see `limit_names`.
    """
    return tuple(
        each if _arguments(each) - args.keys() else limit_names(job, (each,), args)[0]
        for each in templates
    )


def without(templates: tuple[str, ...], awaited: Collection[str]) -> tuple[str, ...]:
    """Return the templates that need none of the arguments in `awaited`."""
    return tuple(each for each in templates if not _arguments(each) & set(awaited))


def _arguments(template: str) -> set[str]:
    try:
        fields = [field for _, field, _, _ in Formatter().parse(template) if field is not None]
    except ValueError:  # invalid template; `filled` reports it
        return set()
    return {field.partition(".")[0].partition("[")[0] for field in fields}
