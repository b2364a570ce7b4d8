"""Fills in the tags that a function declares, such as "customer:{customer}".

Any other tag is literal, because it may contain a user's text. The job of a stage gets some of its
arguments later, so its unfinished tags are stored with a mark.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from string import Formatter

from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.templates import filled, named_arguments

_UNFINISHED = "@template:"

type Tags = tuple[str, ...]


def fill_tags(job: str, tags: Tags, templates: Collection[str], args: Mapping[str, object]) -> Tags:
    """Return `tags`, with those among `templates` filled in.

    Raises:
        BadArguments: a template is invalid, or uses an argument that was not given.
    """
    return tuple([filled(job, tag, args) if tag in templates else tag for tag in tags])


def recover_templates(job: str, tags: Tags, templates: Tags, args: Mapping[str, object]) -> Tags:
    """Undo `fill_tags`, so that the tags can follow other arguments."""
    template_by_tag = {}
    for template in templates:
        with suppress(BadArguments):  # this template has produced none of the tags
            template_by_tag[filled(job, template, args)] = template
    return tuple(template_by_tag.get(tag, tag) for tag in tags)


def fill_known_tags(job: str, tags: Tags, templates: Tags, args: Mapping[str, object]) -> Tags:
    """Like `fill_tags`, but leave the missing arguments to `finish_tags`."""
    unfinished = {
        template: _UNFINISHED + _fill_known_fields(job, template, args)
        for template in templates
        if template in tags and named_arguments(template) - args.keys()
    }
    return fill_tags(job, tuple(unfinished.get(tag, tag) for tag in tags), templates, args)


def finish_tags(job: str, tags: Tags, args: Mapping[str, object]) -> Tags:
    """Complete the result of `fill_known_tags`; raise like `fill_tags`."""
    return tuple(
        filled(job, tag.removeprefix(_UNFINISHED), args) if tag.startswith(_UNFINISHED) else tag
        for tag in tags
    )


def tags_not_using(tags: Tags, awaited: Collection[str]) -> Tags:
    """Return a result of `fill_known_tags` without the tags that need one of these arguments."""
    return tuple(
        tag
        for tag in tags
        if not (tag.startswith(_UNFINISHED) and named_arguments(tag) & {*awaited})
    )


def _fill_known_fields(job: str, template: str, args: Mapping[str, object]) -> str:
    """Return a template of the missing arguments. The others may be stored encoded."""
    parts = []
    for text, name, spec, conversion in Formatter().parse(template):
        parts.append(_escape(text))
        if name is not None:
            field = "{" + name + f"!{conversion}" * bool(conversion) + f":{spec}" * bool(spec) + "}"
            is_known = named_arguments(field) <= args.keys()
            parts.append(_escape(filled(job, field, args)) if is_known else field)
    return "".join(parts)


def _escape(text: str) -> str:
    return text.replace("{", "{{").replace("}", "}}")
