"""Validates schedules, and warns of rules that do not mean what they seem to.

`check_schedule` refuses an invalid schedule, whether it is being set or read from the store.
`as_meant` and `long_steps` look for misleading rules only when a schedule is set, so schedules
already stored are not affected.

Special cases of a rule:

- A step longer than its field, as in `*/90 * * * *`, matches only the first value of the field. The
  schedule is accepted with a warning. Use `Every` for such intervals.
- coord also warns about expressions that other schedulers read differently. Quartz counts numbered
  weekdays after `?` from 1. If you combine the day of month `*/2` with a weekday, Airflow requires
  only one of them to match, while coord requires both.
- The zone `localtime` is stored under its real name, because it differs between machines. If that
  name cannot be determined, it is refused.

croniter expects the seconds of a six-field expression last, and coord first. An expression that
could be read either way is stored with a warning that shows both meanings.
"""

import logging
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import datetime
from functools import lru_cache
from pathlib import Path

import msgspec

from coord.errors import CoordError, ErrorCode, Misuse, Refused, error_from
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.workers.gates.conditions import RunDone, leaves
from coord.workers.gates.partitions import partition_leaves
from coord.workers.jobs.calls.checks import UNIX_MS_MAX, YEAR_MS, check_job, check_types
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import DAY_MS, encode_job, rank
from coord.workers.jobs.run_info import plain_params
from coord.workers.pipelines.checks import check as check_pipeline
from coord.workers.pipelines.gating.run_gates import can_be_outdated
from coord.workers.pipelines.run import encode as encode_pipeline
from coord.workers.pipelines.run import encode_run
from coord.workers.pipelines.spec import Pipeline
from coord.workers.pipelines.start import build_initial_run
from coord.workers.schedules.keys import KEPT_RUNS_MIN
from coord.workers.schedules.schedule import (
    CATCH_UP_MS,
    CatchUp,
    Cron,
    Every,
    Once,
    Overlap,
    Recurring,
    Rule,
    Schedule,
    decode,
)
from coord.workers.timetable.calendar import as_stored, check_calendar
from coord.workers.timetable.coverage import parse_covers
from coord.workers.timetable.cron_syntax import CRON_FIELDS, check_line, misplaced_seconds
from coord.workers.timetable.intervals import KEPT_MS, KEPT_RUNS_MAX
from coord.workers.timetable.recurrence import check_start
from coord.workers.timetable.relative_time import parse_relative
from coord.workers.timetable.zones import find_zone

INTERVAL_MS_MIN = 100
CATCH_UP_MS_MIN = 1_000  # every run starts slightly late
RECOMPUTE_MS_MIN = 600_000  # anything shorter is probably a number of days without its unit
NOTE_CHARS_MAX = 1_000
TITLE_CHARS_MAX = 200
DESCRIPTION_CHARS_MAX = 2_000
JOB_BYTES_MAX = 32 * 1024  # several are enqueued in one transaction; store larger data elsewhere
PIPELINE_BYTES_MAX = 448 * 1024  # an edit stores it three times in one transaction
KEEP_RUNS_MAX = KEPT_RUNS_MAX
# The size of the decoding cache. Reports read all schedules in turn, so all must fit.
REMEMBERED = 65_536
LARGE_REMEMBERED = 256

_UNITS_IN_TEN_YEARS = {"days": 3_650, "weeks": 520, "months": 120}
_MACHINE_ZONE_NAMES = frozenset({"localtime", "posixrules"})
_MACHINE_ZONE = Path("/etc/localtime")
_STEP = re.compile(r"(?:\*|(\d+)(?:-(\d+))?)/(\d+)")

log = logging.getLogger("coord.workers")


# --- what is not allowed --------------------------------------------------------------------------


def is_large(schedule: Schedule) -> bool:
    """Tell whether one transaction can start only one run of a schedule."""
    if (pipeline := schedule.pipeline) is None:
        return False
    run = build_initial_run(pipeline, UNIX_MS_MAX)
    return len(encode_pipeline(pipeline)) + len(encode_run(run)) > JOB_BYTES_MAX


def check_schedule(schedule: Schedule) -> None:
    """Check a schedule completely.

    Raises:
        Misuse: it is invalid; the message names the field and what is allowed.
    """
    times = (getattr(schedule.rule, field, 0) for field in ("at_unix_ms", "anchor_unix_ms"))
    if any(isinstance(time, datetime) for time in times):
        detail = (
            "a rule takes Unix milliseconds. To use a datetime, pass it to app.schedule "
            "as `when` or `anchor`"
        )
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    check_types("schedule", schedule)
    _check_values(schedule)


def _check_values(schedule: Schedule) -> None:
    """Raise Misuse for an invalid field of a schedule whose types are already checked."""
    check_name("schedule", schedule.name)
    check_name("queue", schedule.queue)
    rank(schedule.priority)
    check_rule(schedule.rule)
    _check_range("catch_up_ms", schedule.catch_up_ms, CATCH_UP_MS_MIN, 10 * YEAR_MS)
    _check_range("jitter_ms", schedule.jitter_ms, 0, YEAR_MS)
    _check_range("expires_ms", schedule.expires_ms, 0, 10 * YEAR_MS)
    _check_range("keep_runs", schedule.keep_runs, KEPT_RUNS_MIN, KEEP_RUNS_MAX)
    _check_range("forget_after_ms", schedule.forget_after_ms, 0, 10 * YEAR_MS)
    _check_range("characters of title", len(schedule.title), 0, TITLE_CHARS_MAX)
    _check_range("characters of description", len(schedule.description), 0, DESCRIPTION_CHARS_MAX)
    if "\n" in schedule.title:
        raise error_from(
            ErrorCode.INVALID_OPTION, "the title must be one line; put the rest in description"
        )
    if schedule.params:
        plain_params(schedule.params)
    for kind, text in schedule.deadlines.items():
        parse_relative(kind, text)
    for field in ("note", "edited_by"):
        _check_range(f"characters of {field}", len(getattr(schedule, field)), 0, NOTE_CHARS_MAX)
    has_catch_up = (schedule.catch_up, schedule.catch_up_ms) != (CatchUp.ALL, CATCH_UP_MS)
    if has_catch_up and schedule.overlap is Overlap.MERGE:
        detail = "the overlap policy merge drops no late run; catch_up and catch_up_window need"
        raise error_from(ErrorCode.INVALID_OPTION, f"{detail} another policy, such as skip")
    if schedule.hard_cancel and not (schedule.pipeline and schedule.overlap is Overlap.CANCEL_OLD):
        detail = "hard_cancel of a schedule needs a pipeline, and the overlap policy cancel_old"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    if schedule.pipeline is None:
        _check_job(schedule)
    else:
        _check_pipeline(schedule, schedule.pipeline)
    if schedule.covers and schedule.covers_interval:
        detail = "with covers, each period has its own run; remove covers or covers_interval"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    if schedule.covers:
        _check_covers(schedule)
    if schedule.recompute_ms:
        _check_recompute(schedule)


def _check_recompute(schedule: Schedule) -> None:
    """Raise Misuse if `recompute` is out of range, has no effect, or would loop forever."""
    if not RECOMPUTE_MS_MIN <= schedule.recompute_ms <= KEPT_MS:
        raise Misuse(
            f"recompute is {schedule.recompute_ms / 1000:.0f} seconds, but must be from 10 minutes "
            f'to {KEPT_MS // DAY_MS} days. Write it with a unit, such as "35d"'
        )
    pipeline = schedule.pipeline
    if pipeline is None or not any(map(can_be_outdated, pipeline.stages)):
        raise Misuse(
            "recompute needs a pipeline with a gate that waits for partitions, RunDone or a "
            "Signal. Other runs never become outdated"
        )
    for stage in pipeline.stages:
        awaited = {leaf.queue for leaf in partition_leaves(stage.gate)}
        for later in sorted(pipeline.later_than(stage.name)) if awaited else ():
            if any(
                call.partition and call.queue in awaited for call in pipeline.stage(later).calls
            ):
                raise Misuse(
                    f"with recompute, each run would outdate itself: stage {later} adds partitions "
                    f"to a queue that stage {stage.name} waits for. Give its jobs another queue"
                )


def _check_covers(schedule: Schedule) -> None:
    """Reject an invalid `covers`, and older options that contradict it."""
    coverage = parse_covers(schedule.covers)
    ends_yesterday = coverage.start == -1 and coverage.unit != "hour"
    for stage in schedule.pipeline.stages if schedule.pipeline else ():
        if stage.partition_days_ago > (1 if ends_yesterday else 0):
            option = f"partition_days_ago={stage.partition_days_ago}"
        elif any(isinstance(leaf, RunDone) and not leaf.same_day for leaf in leaves(stage.gate)):
            option = "same_day=False"
        else:
            continue
        raise Misuse(
            f'stage {stage.name} has {option}, but covers="{schedule.covers}" already decides '
            f"which input it waits for. Remove {option}"
        )


def check_rule(rule: Rule) -> None:
    """Check the rule of a schedule.

    Raises:
        Misuse: it is invalid or never due.
    """
    find_zone(rule.zone)
    if rule.calendar is not None:
        check_calendar(rule.calendar)
    match rule:
        case Cron():
            check_line(rule.line)
        case Every():
            _check_range("interval_ms", rule.interval_ms, INTERVAL_MS_MIN, 10 * YEAR_MS)
            _check_range("anchor_unix_ms", rule.anchor_unix_ms, 0, UNIX_MS_MAX)
        case Once():
            _check_range("at_unix_ms", rule.at_unix_ms, 1, UNIX_MS_MAX)
        case Recurring():
            if rule.unit not in _UNITS_IN_TEN_YEARS:
                detail = f"unit {rule.unit!r}: use days, weeks or months"
                raise error_from(ErrorCode.INVALID_OPTION, detail)
            _check_range(f"number of {rule.unit}", rule.interval, 1, _UNITS_IN_TEN_YEARS[rule.unit])
            check_start(rule.start)


def decode_schedule(value: bytes) -> Schedule | None:
    """Return a decoded schedule; None if the value is not a valid one."""
    return (_decode_small if len(value) <= JOB_BYTES_MAX else _decode_large)(value)


def _decode(value: bytes) -> Schedule | None:
    """Decode and validate a schedule without caching; None if it is invalid."""
    schedule = decode(value, Schedule)
    if schedule is None:
        return None
    try:
        _check_values(schedule)  # decoding has checked the types
    except CoordError:
        return None
    return schedule


_decode_small = lru_cache(maxsize=REMEMBERED)(_decode)
_decode_large = lru_cache(maxsize=LARGE_REMEMBERED)(_decode)


def forget_decoded() -> None:
    """Empty the caches of `decode_schedule`, as in a new process."""
    _decode_small.cache_clear()
    _decode_large.cache_clear()


def _check_job(schedule: Schedule) -> None:
    """Raise Misuse if the job is invalid, too large, or sets a field that it must not."""
    job = schedule.job
    check_name("job", job.name)
    check_job(job)
    for field, why in (
        ("unique", "use the schedule's overlap policy instead"),
        ("unique_until_unix_ms", "use the schedule's overlap policy instead"),
        ("due_unix_ms", "the schedule's rule sets the due time"),
        ("expires_unix_ms", "set the schedule's expires_ms instead"),
        ("tries", "pass a job that has not run"),
        ("snoozes", "pass a job that has not run"),
        ("history", "pass a job that has not run"),
    ):
        if getattr(job, field):
            raise error_from(
                ErrorCode.INVALID_OPTION, f"job.{field} of a schedule cannot be set; {why}"
            )
    check_args_size(job.args)
    _check_size(len(encode_job(job)))


def check_args_size(args: Mapping[str, object]) -> None:
    """Refuse very large arguments with a schedule's limit, before a job's higher one applies."""
    with suppress(TypeError, OverflowError, RecursionError):  # storing them reports that
        if (size_bytes := len(msgspec.json.encode(args))) > VALUE_BYTES_MAX // 2:
            _check_size(size_bytes)


def _check_size(size_bytes: int) -> None:
    if size_bytes > JOB_BYTES_MAX:
        detail = f"job.args of a schedule: {size_bytes} bytes; {JOB_BYTES_MAX} are allowed"
        raise error_from(ErrorCode.VALUE_TOO_LARGE, detail)


def _check_pipeline(schedule: Schedule, pipeline: Pipeline) -> None:
    """Raise Misuse if the pipeline is invalid or too large, or job options are set."""
    check_pipeline(pipeline)
    bare = Schedule.of_pipeline(schedule.name, pipeline, schedule.rule)
    for field in ("job", "queue", "priority", "expires_ms"):
        if getattr(schedule, field) != getattr(bare, field):
            detail = f"{field} of a schedule for a pipeline cannot be set; set it on the jobs"
            raise error_from(ErrorCode.INVALID_OPTION, detail)
    size_bytes = len(encode_pipeline(pipeline))
    if size_bytes > PIPELINE_BYTES_MAX:
        detail = (
            f"pipeline of a schedule: {size_bytes} bytes; {PIPELINE_BYTES_MAX} are allowed: "
            "return the list from a job, and process it in a for_each stage"
        )
        raise error_from(ErrorCode.VALUE_TOO_LARGE, detail)


def _check_range(field: str, number: int, lowest: int, highest: int) -> None:
    if not lowest <= number <= highest:
        detail = f"{field} {number}: {lowest} to {highest} are allowed"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


# --- rules that mislead ---------------------------------------------------------------------------


def as_meant(schedule: Schedule) -> Schedule:
    """Return a schedule with a time zone and holidays that are the same on every machine.

    Steps longer than their field, and seconds or days that may be meant otherwise, are logged.

    Raises:
        Misuse: its zone is that of this machine, and has no known name.
    """
    rule = schedule.rule
    if isinstance(rule, Cron):
        for warning in (
            *long_steps(rule.line),
            *misplaced_seconds(rule.line),
            *misleading_days(rule),
        ):
            log.warning("schedule %s: cron line %r: %s", schedule.name, rule.line, warning)
    calendar = None if rule.calendar is None else as_stored(rule.calendar)
    portable_rule = msgspec.structs.replace(
        rule, zone=_resolve_machine_zone(rule.zone), calendar=calendar
    )
    return (
        schedule if portable_rule == rule else msgspec.structs.replace(schedule, rule=portable_rule)
    )


def long_steps(line: str) -> list[str]:
    """Return a warning for each step in a cron line that is longer than its range."""
    fields = line.split()
    warnings: list[str] = []
    for field, (name, lowest, highest) in zip(fields, CRON_FIELDS[-len(fields) :], strict=False):
        for part in field.split(","):
            if step := _STEP.fullmatch(part):
                first = int(step[1] or lowest)
                last = int(step[2] or highest)
                if int(step[3]) > last - first + 1:
                    words = f"the step {step[3]} is beyond {name} {first}-{last}"
                    warnings.append(
                        f"{words}, so only {first} is due; for longer intervals use Every"
                    )
    return warnings


def misleading_days(rule: Cron) -> Iterator[str]:
    """Yield warnings about a valid cron rule that may run on other days than it seems to."""
    fields = rule.line.split()
    if len(fields) < 5:
        return
    day, _, weekday = fields[-3:]
    if day == "?" and re.search(r"(?<![#/\d])\d", weekday):
        yield "Sunday is 0 or 7 here, but 1 in Quartz; names such as MON-FRI mean the same in both"
    if day not in ("*", "?") and weekday not in ("*", "?") and "*" in (day[0], weekday[0]):
        yield (
            "day of month and day of week must both match, because one begins with *; "
            "in Airflow one is enough. For that, write a range such as 1-31/2"
        )
    days_off = rule.calendar is not None and (rule.calendar.working_days or rule.calendar.holidays)
    if days_off and weekday in ("*", "?") and re.fullmatch(r"(\d+|L)(,(\d+|L))*", day.upper()):
        yield (
            f"if the calendar excludes day {day} of a month, that run is dropped, and not moved "
            "to the next working day; its time becomes part of the following interval"
        )


def _resolve_machine_zone(zone: str) -> str:
    """Replace a zone such as "localtime" with its IANA name; raise Misuse if it has none."""
    if zone not in _MACHINE_ZONE_NAMES:
        return zone
    _, is_link, name = str(_MACHINE_ZONE.resolve()).rpartition("/zoneinfo/")
    if not is_link or name in _MACHINE_ZONE_NAMES:
        detail = f"zone {zone!r} differs between machines; use a name such as Europe/Berlin"
        raise Misuse(detail)
    find_zone(name)
    return name


@contextmanager
def as_editor(name: str) -> Iterator[None]:
    """Reword a permission error in the block to name the schedule instead of a key."""
    try:
        yield
    except Refused as error:
        if error.code is not ErrorCode.PERMISSION_DENIED:
            raise
        raise not_permitted(name) from error


def not_permitted(name: str) -> CoordError:
    """Return the error for a user who may not edit a schedule."""
    return error_from(ErrorCode.PERMISSION_DENIED, f"your role may not change schedule {name}")
