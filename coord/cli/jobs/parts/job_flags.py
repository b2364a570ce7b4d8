"""The command-line flags of job options, made from their table."""

from collections.abc import Callable, Iterable
from typing import Any, get_origin

import attrs
import click

from coord.aliases import unit_of
from coord.cli.arguments import SECONDS
from coord.cli.jobs.parts.job_options import split_pairs
from coord.errors import Misuse
from coord.workers.jobs.calls.new_job import WhenTaken
from coord.workers.jobs.calls.options import OPTIONS, JobOptions, Unique
from coord.workers.jobs.calls.order import Order


class SpanType(click.ParamType[int]):
    """A time in seconds, with decimals, converted to milliseconds; 0 removes it."""

    name = "seconds"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return milliseconds."""
        return 0 if value in ("0", 0) else SECONDS.convert(value, param, ctx)


SPAN = SpanType()
_COMPOUND = {
    "order": (
        click.option(
            "--order",
            "order_key",
            metavar="KEY",
            help="Order key, or a template such as account.{id}. Jobs with the same key "
            "run one at a time, in order.",
        ),
        click.option(
            "--on-dead",
            type=click.Choice(["block", "skip"]),
            help="Whether a dead job blocks later jobs with the same order key. "
            f"Default: {Order('key').on_dead}.",
        ),
    ),
    "unique": (
        click.option(
            "--unique",
            "unique_key",
            metavar="KEY",
            help="Unique key: 'args', a text, or a template such as {user}.",
        ),
        click.option(
            "--unique-for",
            "unique_for_ms",
            type=SECONDS,
            help="Seconds to reserve the unique key. Default: until the job ends.",
        ),
        click.option(
            "--unique-per-queue",
            is_flag=True,
            default=None,
            help="Use a separate unique key for each queue.",
        ),
        click.option(
            "--when-taken",
            "unique_policy",
            type=click.Choice([policy.value for policy in WhenTaken]),
            help=f"What to do if the unique key is taken. Default: {Unique().policy.value}.",
        ),
        click.option(
            "--debounce-max",
            "unique_wait_max_ms",
            type=SECONDS,
            help="With debounce: maximum seconds from the first call until the job is due.",
        ),
    ),
}
"""Options whose value `option_changes` puts together from several flags."""


def job_flags[F: Callable[..., Any]](names: Iterable[str]) -> Callable[[F], F]:
    """Give a command the flags of some job options; one that is not given is None or empty."""
    flags = [*(_COMPOUND.get(name) or _flags(name)) for name in names]

    def add(command: F) -> F:
        for flag in reversed(flags):
            command = flag(command)
        return command

    return add


def _flags(name: str) -> list[Callable[[Any], Any]]:
    row = OPTIONS[name]
    field = attrs.fields_dict(JobOptions)[name]
    kind = field.type
    if not row.flag:
        return []
    settings: dict[str, Any]
    note = f"Default: {row.default}."
    if unit_of(name):
        settings = {"type": SPAN}
    elif name == "at":
        settings = {"metavar": "TIME"}
        note = "For example 2026-12-31T23:00. Local time, unless you add an offset such as +01:00."
    elif get_origin(kind) is tuple:
        settings = {"multiple": True}
        note = "May be repeated."
    elif get_origin(kind) is dict:
        settings = {"multiple": True, "metavar": "NAME=VALUE", "callback": _pairs}
        note = "May be repeated."
    elif isinstance(field.default, bool):
        settings = {"is_flag": True, "default": None}
    elif kind is str:
        settings = {"metavar": "NAME"}
    else:
        settings = {"type": kind, "callback": _checked}
    return [click.option(row.flag, name, help=f"{row.help} {note}", **settings)]


def _pairs(context: click.Context, flag: click.Parameter, pairs: tuple[str, ...]) -> object:
    return split_pairs(pairs) or None


def _checked(context: click.Context, flag: click.Parameter, value: object) -> object:
    if value is not None and (check := OPTIONS[str(flag.name)].check):
        try:
            check(value)
        except Misuse as error:
            raise click.BadParameter(str(error)) from None
    return value
