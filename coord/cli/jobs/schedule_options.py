"""Options for a schedule, and the schedule that they describe."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import click
import msgspec
from attrs import frozen

from coord.cli.arguments import SECONDS
from coord.cli.jobs.job_options import guess, json_object, split_pairs, typed_call
from coord.cli.jobs.pipeline_source import find_pipeline
from coord.workers.jobs.job import Job
from coord.workers.jobs.order import order_limit
from coord.workers.schedules.schedule import (
    CatchUp,
    Cron,
    Every,
    Once,
    Overlap,
    Rule,
    Schedule,
    schedule_for,
)
from coord.workers.schedules.times import parse_time


class SpanType(click.ParamType):  # type: ignore[type-arg]  # generic only in newer clicks
    """A time in seconds, with decimals, converted to milliseconds; 0 removes it."""

    name = "seconds"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return milliseconds."""
        return 0 if value in ("0", 0) else SECONDS.convert(value, param, ctx)


SPAN = SpanType()
_ZONE_ALONE = "--zone needs --cron, --at or --anchor"
_JOB_FIELDS = (
    "attempts_max",
    "soft_limit_ms",
    "hard_limit_ms",
    "total_limit_ms",
    "result_ttl_ms",
    "limits",
    "tags",
)
_TIME_FIELDS = ("overlap", "hard_cancel", "catch_up", "catch_up_ms", "jitter_ms", "paused")
_OWN_FIELDS = (
    "queue", "priority", "overlap", "catch_up", "catch_up_ms", "jitter_ms", "expires_ms",
    "hard_cancel",
)  # fmt: skip


def _option(*names: str, **settings: Any) -> Callable[..., Any]:
    return click.option(*names, **settings)


def _one_of(kind: type[Overlap] | type[CatchUp]) -> dict[str, Any]:
    return {
        "type": click.Choice([each.value for each in kind]),
        "callback": lambda context, parameter, value: None if value is None else kind(value),
    }


_OPTIONS = (
    _option("--cron", metavar="LINE", help="Due times as a cron expression: '*/5 * * * *'."),
    _option("--zone", help="Time zone, such as Europe/Berlin. Default: UTC."),
    _option("--every", "every_ms", type=SECONDS, help="Interval between due times, in seconds."),
    _option("--anchor", metavar="TIME", help="With --every: the first due time, as for --at."),
    _option("--at", metavar="TIME", help="Due once: 2026-12-31T23:00, in --zone, or with +01:00."),
    _option("--job", metavar="NAME", help="Name of the job to enqueue."),
    _option(
        "--pipeline",
        metavar="SOURCE",
        help="Start a pipeline instead: a file, - or module:attribute.",
    ),
    _option("--json", "given", metavar="OBJECT", help="Arguments as a JSON object or @FILE."),
    _option(
        "--queue", metavar="NAME", help="Queue of the job. Default: the declared one, or 'default'."
    ),
    _option(
        "--priority", type=click.IntRange(0, 9), help="0 to 9; higher runs sooner. Default: 4."
    ),
    _option(
        "--overlap", **_one_of(Overlap), help="If the previous job has not ended. Default: skip."
    ),
    _option(
        "--hard-cancel/--soft-cancel",
        default=None,
        help="With cancel_old: whether the previous pipeline skips its clean-up. Default: soft.",
    ),
    _option("--catch-up", **_one_of(CatchUp), help="Missed due times to fire later. Default: all."),
    _option(
        "--catch-up-window",
        "catch_up_ms",
        type=SECONDS,
        help="Maximum delay of a firing, in seconds. Default: 3600.",
    ),
    _option(
        "--jitter", "jitter_ms", type=SPAN, help="Delay each firing by up to this many seconds."
    ),
    _option(
        "--expires",
        "expires_ms",
        type=SPAN,
        help="Drop a job that was not started within this many seconds.",
    ),
    _option(
        "--attempts", "attempts_max", type=click.IntRange(1), help="Attempts before a job is dead."
    ),
    _option(
        "--soft-limit",
        "soft_limit_ms",
        type=SPAN,
        help="Seconds after which an attempt is asked to stop.",
    ),
    _option(
        "--hard-limit", "hard_limit_ms", type=SPAN, help="Seconds after which an attempt is killed."
    ),
    _option(
        "--total-limit",
        "total_limit_ms",
        type=SPAN,
        help="Seconds from the first start after which the job is dead.",
    ),
    _option("--keep", "result_ttl_ms", type=SPAN, help="Seconds to keep the result."),
    _option("--limit", "limits", multiple=True, help="Name of a limit. May be repeated."),
    _option("--tag", "tags", multiple=True, help="A label to search for. May be repeated."),
)


def schedule_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add every option of a schedule."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


@frozen
class Said:
    """The options given for a schedule."""

    name: str
    app: str | None
    arguments: Sequence[str]
    options: Mapping[str, Any]

    def schedule(self, old: Schedule | None) -> Schedule:
        """Return a new schedule, or the old one with the given changes.

        Raises:
            UsageError: options are missing or mutually exclusive.
            Misuse: the schedule is invalid.
        """
        rule = self._rule(None if old is None else old.rule)
        keeps_pipeline = old is not None and old.pipeline is not None and not self.options["job"]
        if self.options.get("pipeline") or keeps_pipeline:
            made = self._of_pipeline(rule, old)
        else:
            made = self._from_app(rule, old) if self.app else self._made(rule, old)
            made = msgspec.structs.replace(made, pipeline=None)
        changes = {
            field: self.options[field] for field in _OWN_FIELDS if self.options[field] is not None
        }
        return msgspec.structs.replace(made, **changes)

    def _of_pipeline(self, rule: Rule, old: Schedule | None) -> Schedule:
        if self.options["job"] or self.options["given"] or self.arguments or self._job_changes():
            raise click.UsageError("a pipeline has its jobs, arguments and options in its source")
        if not (source := self.options.get("pipeline")):
            assert old is not None
            return msgspec.structs.replace(old, rule=rule)
        kept = {field: getattr(old, field) for field in _TIME_FIELDS} if old else {}
        return Schedule.of_pipeline(self.name, find_pipeline(source), rule, **kept)

    def _made(self, rule: Rule, old: Schedule | None) -> Schedule:
        job = self._job(None if old is None else old.job)
        if old is None:
            return Schedule(self.name, job, rule)
        return msgspec.structs.replace(old, job=job, rule=rule)

    def _from_app(self, rule: Rule, old: Schedule | None) -> Schedule:
        """Return the schedule with its job checked by the application, and its declared options."""
        name = self.options["job"] or (old.job.name if old else None)
        if name is None:
            raise click.UsageError("--job is missing")
        assert self.app is not None
        changes: Any = self._job_changes()
        call = typed_call(name, self.app, self.arguments, self.options["given"], changes)
        made = schedule_for(self.name, rule, call.new_job(0))
        if old is None:
            return made
        return msgspec.structs.replace(
            old, rule=rule, job=made.job, queue=made.queue, expires_ms=made.expires_ms
        )

    def _job(self, old: Job | None) -> Job:
        name = self.options["job"] or (old.name if old else None)
        if name is None:
            raise click.UsageError("--job is missing")
        args: dict[str, object] = {} if old is None else old.args
        texts, given = split_pairs(self.arguments), self.options["given"]
        if given is not None and texts:
            raise click.UsageError("--json and NAME=VALUE are mutually exclusive")
        if given is not None:
            args = json_object(given)
        elif texts:
            args = {each: guess(texts[each]) for each in texts}
        changes = self._job_changes()
        if old is not None and "limits" in changes and (ordered := order_limit(old)):
            changes["limits"] += (ordered,)
        return msgspec.structs.replace(old or Job(name), name=name, args=args, **changes)

    def _job_changes(self) -> dict[str, Any]:
        said = ((field, self.options[field]) for field in _JOB_FIELDS)
        return {field: value for field, value in said if value not in (None, ())}

    def _rule(self, old: Rule | None) -> Rule:
        cron, every_ms, at = (self.options[each] for each in ("cron", "every_ms", "at"))
        zone, anchor = self.options["zone"], self.options["anchor"]
        if sum(each is not None for each in (cron, every_ms, at)) > 1:
            raise click.UsageError("--cron, --every and --at are mutually exclusive")
        if anchor is not None and every_ms is None:
            raise click.UsageError("--anchor needs --every")
        if cron is not None:
            old_zone = old.zone if isinstance(old, Cron) else "UTC"
            return Cron(" ".join(cron.split()), zone or old_zone)
        if every_ms is not None:
            if zone is not None and anchor is None:
                raise click.UsageError(_ZONE_ALONE)
            return Every(every_ms, parse_time(anchor, zone or "UTC") if anchor else 0)
        if at is not None:
            return Once(parse_time(at, zone or "UTC"))
        if old is None:
            raise click.UsageError("one of --cron, --every and --at is required")
        if zone is not None:
            if not isinstance(old, Cron):
                raise click.UsageError(_ZONE_ALONE)
            return Cron(old.line, zone)
        return old
