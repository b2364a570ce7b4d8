"""Options for a schedule, and the schedule that they describe."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import click
import msgspec
from attrs import frozen

from coord.cli.arguments import SECONDS
from coord.cli.jobs.parts.application import named_codecs
from coord.cli.jobs.parts.job_flags import SPAN, job_flags
from coord.cli.jobs.parts.job_options import option_changes, split_pairs, typed_args
from coord.cli.jobs.parts.pipeline_source import find_pipeline
from coord.errors import Misuse
from coord.workers.app.load import load_app
from coord.workers.codecs.params import decode_run_params
from coord.workers.functions.catalog import Catalog, guess
from coord.workers.schedules.job_settings import JOB_OPTIONS
from coord.workers.schedules.schedule import (
    CatchUp,
    Once,
    Overlap,
    Schedule,
)
from coord.workers.schedules.settings import (
    RULE_KINDS,
    check_fixed_interval,
    checked_settings,
    default_overlap,
    settings_of,
    with_default_overlap,
    with_entries,
    with_settings,
)

_DEFAULTS = {field.name: field.default for field in msgspec.structs.fields(Schedule)}


def _option(*names: str, **settings: Any) -> Callable[..., Any]:
    return click.option(*names, **settings)


def _one_of(kind: type[Overlap] | type[CatchUp]) -> dict[str, Any]:
    return {
        "type": click.Choice([policy.value for policy in kind]),
        "callback": lambda context, parameter, value: None if value is None else kind(value),
    }


class _FixedInterval(click.ParamType[Any]):
    """A duration; the error for "2 weeks" points to --repeat."""

    name = SECONDS.name

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            check_fixed_interval(value)
        except Misuse:
            self.fail(f"use --repeat {value!r} with --start, the time of the first run", param, ctx)
        return SECONDS.convert(value, param, ctx)


_OPTIONS = (
    _option("--title", metavar="TEXT", help="Display name, in any language."),
    _option("--description", metavar="TEXT", help="Description shown in the console."),
    _option("--cron", metavar="LINE", help="Scheduled times as a cron expression: '*/5 * * * *'."),
    _option("--zone", help=f"Time zone, such as Europe/Berlin. Default: {Once(0).zone}."),
    _option(
        "--every", "every_ms", type=_FixedInterval(), help="Fixed time between runs: 30s, 5m, 2h."
    ),
    _option(
        "--anchor", metavar="TIME", help="With --every: the first scheduled time, as for --at."
    ),
    _option("--repeat", metavar="STEP", help="Repeat at the same local time: '2 weeks', monthly."),
    _option("--start", metavar="TIME", help="With --repeat: the first run, 2027-03-02T18:00."),
    _option("--at", metavar="TIME", help="Due once: 2026-12-31T23:00, in --zone, or with +01:00."),
    _option(
        "--first-day", metavar="DAY", help="First day on which it runs: 2027-01-04; '' for none."
    ),
    _option("--last-day", metavar="DAY", help="Last day on which it runs; '' for none."),
    _option("--exclude", metavar="DAY", multiple=True, help="Do not run on this day."),
    _option("--include", metavar="DAY", multiple=True, help="Undo --exclude for this day."),
    _option(
        "--holidays", metavar="REGION", help="Skip this region's holidays: US, DE-BY; '' for none."
    ),
    _option("--working-days/--all-days", default=None, help="Whether to skip weekends."),
    _option("--job", metavar="NAME", help="Name of the job to enqueue."),
    _option(
        "--pipeline",
        metavar="SOURCE",
        help="Start a pipeline instead: a file, - or module:attribute.",
    ),
    _option("--json", "given", metavar="OBJECT", help="All arguments, as a JSON object or @FILE."),
    _option("--replace-args", is_flag=True, help="Delete the arguments that are not given."),
    _option("--unset", metavar="NAME", multiple=True, help="Delete an argument, or params.NAME."),
    _option(
        "--overlap",
        **_one_of(Overlap),
        help=f"What to do if the previous job is unfinished. Default: {default_overlap(()).value}, "
        f"or {default_overlap(['catch_up']).value} with --catch-up or --catch-up-window.",
    ),
    _option(
        "--hard-cancel/--soft-cancel",
        default=None,
        help="With cancel_old: whether the previous pipeline skips its cleanup. Default: soft.",
    ),
    _option(
        "--catch-up",
        **_one_of(CatchUp),
        help=f"Which missed runs to catch up on. Default: {_DEFAULTS['catch_up'].value}.",
    ),
    _option(
        "--catch-up-window",
        "catch_up_ms",
        type=SECONDS,
        help="How late a missed run may start, in seconds. "
        f"Default: {_DEFAULTS['catch_up_ms'] // 1000}.",
    ),
    _option("--jitter", "jitter_ms", type=SPAN, help="Delay each run by up to this many seconds."),
    _option("--param", "params", metavar="NAME=VALUE", multiple=True, help="Set a run parameter."),
    _option(
        "--covers", metavar="PERIOD", help="The data of each run: 'previous day'; '' for none."
    ),
    _option(
        "--covers-interval/--no-covers-interval",
        default=None,
        help="Whether a late run also does the work of its earlier days. Default: no.",
    ),
    _option(
        "--recompute",
        "recompute_ms",
        type=SPAN,
        help="Rerun outdated runs automatically up to this age: 35d; 0 for never.",
    ),
    _option("--start-by", metavar="TIME", help="Deadline for the start of a run: 07:00 or 90m."),
    _option("--finish-by", metavar="TIME", help="Deadline for a run to succeed; '' for none."),
    _option(
        "--keep-runs",
        type=int,
        help=f"Number of runs in the history. Default: {_DEFAULTS['keep_runs']}.",
    ),
    _option(
        "--forget-after",
        "forget_after_ms",
        type=SPAN,
        help="Delete the schedule this long after its final run succeeds: 7d; 0 for never.",
    ),
    job_flags(JOB_OPTIONS),
)


def schedule_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add every option of a schedule."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


@frozen
class GivenOptions:
    """The options given for a schedule; `catalog` has the declarations, instead of `app`."""

    name: str
    app: str | None
    arguments: Sequence[str]
    options: Mapping[str, Any]
    catalog: Catalog | None = None

    def schedule(self, old: Schedule | None) -> Schedule:
        """Return a new schedule, or the old one with the given changes.

        Raises:
            UsageError: options are missing or mutually exclusive.
            Misuse: the schedule is invalid.
        """
        catalog = self.catalog or Catalog(load_app(self.app) if self.app else None)
        given = {name: value for name, value in self.options.items() if value not in (None, ())}
        _check_usage(given, is_new=old is None)
        before = settings_of(old) if old else {}
        json = given.pop("given", None)
        unset = given.pop("unset", ())
        has_all_args = given.pop("replace_args", False) or json is not None
        if self.arguments or has_all_args:
            function = given.get("job", before.get("job", ""))
            given["args"] = typed_args(function, self.arguments, json, catalog)
        if "pipeline" in given:
            given["pipeline"] = find_pipeline(given["pipeline"], catalog)
        if "params" in given:
            catalog.add_source("\n".join(given["params"]))
            given["params"] = _params(given["params"], before.get("params", {}))
        given |= option_changes({name: given.pop(name, None) for name in ("order_key", "on_dead")})
        settings = checked_settings(_with_days(given, before.get("exclude", ())))
        if old is not None:
            all_args = {"args": settings["args"]} if has_all_args else {}
            settings = with_entries(old, settings, unset) | all_args
        else:
            settings = with_default_overlap(settings)
        return with_settings(self.name, old, settings, catalog)


def _check_usage(given: Mapping[str, Any], *, is_new: bool) -> None:
    rules = given.keys() & RULE_KINDS
    if len(rules) > 1:
        raise click.UsageError("--repeat, --cron, --every and --at are mutually exclusive")
    if "anchor" in given and rules - {"every_ms"}:
        raise click.UsageError("--anchor needs --every")
    if is_new and not rules:
        raise click.UsageError("one of --cron, --every and --at is required, or --repeat")
    if is_new and not given.keys() & {"job", "pipeline"}:
        raise click.UsageError("--job is missing; a new schedule needs --job or --pipeline")
    if is_new and "unset" in given:
        raise click.UsageError("--unset needs a schedule that exists")


def _params(pairs: Sequence[str], before: Mapping[str, object]) -> dict[str, object]:
    """Return typed parameters; one that is a text stays one, also if it looks like a number."""
    texts = split_pairs(pairs).items()
    before = decode_run_params(named_codecs(), before)
    return {
        name: text if isinstance(before.get(name), str) else guess(text) for name, text in texts
    }


def _with_days(given: dict[str, Any], excluded: Sequence[object]) -> dict[str, Any]:
    """Return options as settings: excluded days add up, and an empty text stands for none."""
    options: dict[str, Any] = given | {
        name: given[name] or None for name in given.keys() & {"first_day", "last_day"}
    }
    options |= {name: () for name in ("limits", "tags") if given.get(name) == ("",)}
    if given.keys() & {"exclude", "include"}:
        days = {*map(str, excluded), *given.get("exclude", ())}
        included = {*options.pop("include", ())}
        if included - days:
            raise click.UsageError(f"--include {min(included - days)}: that day is not excluded")
        options["exclude"] = sorted(days - included)
    return options
