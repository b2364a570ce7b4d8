"""Formats schedules: as one line, as a page of text, or as JSON."""

import json
import zlib
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any

from msgspec.structs import replace

from coord.durations import seconds_text, span_text
from coord.workers import json_form
from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.fields.encoded import MARK, describe_encoded_args, describe_encoded_values
from coord.workers.jobs.job import JobId
from coord.workers.pipelines.run import encode
from coord.workers.pipelines.spec import Pipeline
from coord.workers.schedules.edits.history import Version
from coord.workers.schedules.pauses.gaps import gaps_of, moves_of, without_stops
from coord.workers.schedules.schedule import Cron, Every, Once, Recurring, Rule, Schedule
from coord.workers.schedules.store import Fired, Listed
from coord.workers.timetable.calendar import Calendar, Gap
from coord.workers.timetable.cron_syntax import line_in_words
from coord.workers.timetable.recurrence import step_text
from coord.workers.timetable.times import iso, next_due

NOTE_CHARS = 40


def who(by: str, user: str) -> str:
    """Return the author: the given name and the logged-in user."""
    if by and user and by != user:
        return f"{by} (user {user})"
    return by or user or "?"


def rule_text(rule: Rule) -> str:
    """Return a rule in one line."""
    zone = "" if rule.zone == "UTC" else f" {rule.zone}"
    days = _format_calendar_suffix(rule)
    match rule:
        case Cron():
            return f"cron {rule.line} {rule.zone}{days}"
        case Every():
            after = f" from {iso(rule.anchor_unix_ms)}" if rule.anchor_unix_ms else ""
            return f"every {seconds_text(rule.interval_ms)}s{after}{zone}{days}"
        case Once():
            return f"once {iso(rule.at_unix_ms)}{days}"
        case Recurring():
            return f"every {step_text(rule)} from {rule.start} {rule.zone}{days}"


def rule_words(rule: Rule) -> str:
    """Return a rule in English, with its zone and calendar."""
    match rule:
        case Cron():
            words = line_in_words(rule.line)
        case Every():
            is_exact = rule.interval_ms % 60_000 == 0 and (
                rule.interval_ms < 86_400_000 or rule.interval_ms % 3_600_000 == 0
            )
            span = (
                span_text(rule.interval_ms) if is_exact else f"{seconds_text(rule.interval_ms)} s"
            )
            after = (
                f" from {_describe_time(rule.anchor_unix_ms, rule.zone)}"
                if rule.anchor_unix_ms
                else ""
            )
            words = f"Every {span}{after}"
        case Once():
            words = _describe_once(rule)
        case Recurring():
            words = _describe_recurring(rule)
    return f"{words}, {rule.zone}" + _format_calendar_suffix(rule)


def _describe_once(rule: Once) -> str:
    original = _describe_time(rule.at_unix_ms, rule.zone)
    if moved_unix_ms := moves_of(rule).get(rule.at_unix_ms):
        return f"Once, at {_describe_time(moved_unix_ms, rule.zone)} (moved from {original})"
    return f"Once, at {original}"


def _describe_recurring(rule: Recurring) -> str:
    start = datetime.fromisoformat(rule.start)
    day = {"days": "", "weeks": f" on {start:%A}", "months": f" on day {start.day}"}[rule.unit]
    if rule.unit == "months" and start.day > 28:
        day += " (or the last day of a shorter month)"
    clock = start.time().isoformat().removesuffix(":00")
    return f"Every {step_text(rule).removeprefix('1 ')}{day} at {clock}, from {start.date()}"


def _describe_time(unix_ms: int, zone: str) -> str:
    day, _, rest = iso(unix_ms, zone).partition("T")
    return f"{rest[:8].removesuffix(':00')} on {day}"


def _format_calendar_suffix(rule: Rule) -> str:
    return f", {days}" if (days := str(rule.calendar or "")) else ""


def zone_of(rule: Rule) -> str:
    """Return the time zone in which a rule's times are shown."""
    return rule.zone


def next_text(listed: Listed) -> str:
    """Return the next scheduled time of a schedule, or why there is none."""
    if listed.schedule.paused:
        return "paused"
    zone = zone_of(listed.schedule.rule)
    text = "never" if listed.next_unix_ms is None else iso(listed.next_unix_ms, zone)
    if until := listed.paused_until_unix_ms:
        return f"{text} (paused until {iso(until, zone)})"
    return text


COLUMNS = ("name", "job", "rule", "next", "fired", "skipped", "missed", "note")


def row(listed: Listed) -> tuple[object, ...]:
    """Return a table row for a schedule."""
    schedule = listed.schedule
    state = listed.state
    return (
        schedule.name, schedule.runs, rule_text(schedule.rule), next_text(listed),
        state.firings, state.skipped, state.missed, schedule.note[:NOTE_CHARS],
    )  # fmt: skip


def line(listed: Listed) -> str:
    """Return a schedule in one line: name, job, rule, when next."""
    schedule = listed.schedule
    rule = rule_text(schedule.rule)
    title = f"  {schedule.title}" if schedule.title else ""
    return f"{schedule.name}  {schedule.runs}  {rule}  next {next_text(listed)}{title}"


def as_json(
    listed: Listed, fired: Sequence[Fired] = (), active_run: JobId | None = None
) -> dict[str, Any]:
    """Return all details of a schedule for JSON."""
    return {
        **json_form.as_json(listed.schedule),
        "revision": listed.revision,
        "next_unix_ms": listed.next_unix_ms,
        "paused_until_unix_ms": listed.paused_until_unix_ms,
        "skips_unix_ms": list(listed.skips_unix_ms),
        "state": json_form.as_json(listed.state),
        "unended": None if active_run is None else str(active_run),
        "fired": [_run_to_json(run) for run in fired],
    }


def _format_data_settings(schedule: Schedule) -> Iterator[str]:
    if schedule.covers:
        yield f"covers    {schedule.covers}"
    if schedule.covers_interval:
        yield "covers    the whole interval of each run"
    if schedule.recompute_ms:
        yield f"recompute outdated runs of the last {span_text(schedule.recompute_ms)}"


def lines(listed: Listed, fired: Sequence[Fired], active_run: JobId | None) -> Iterator[str]:
    """Yield the details of a schedule, line by line."""
    schedule = listed.schedule
    state = listed.state
    job = schedule.job
    zone = zone_of(schedule.rule)
    yield f"schedule  {schedule.name}"
    texts = (schedule.title, *schedule.description.splitlines())
    yield from (f"          {text}" for text in texts if text)
    if schedule.pipeline is None:
        args = json_form.as_json(describe_encoded_args(job.args))
        yield f"job       {job.name} {json.dumps(args, ensure_ascii=False)}"
        yield f"queue     {schedule.queue}, priority {schedule.priority}"
        limits = f", limits {' '.join(job.limits)}" if job.limits else ""
        attempts = "for up to 6h" if job.backoff.patient else f"at most {job.attempts_max}"
        yield f"attempts  {attempts}{limits}"
    else:
        yield f"pipeline  {pipeline_text(schedule.pipeline)}"
    yield f"rule      {rule_text(schedule.rule)}"
    yield f"          {rule_words(schedule.rule)}"
    yield f"next      {next_text(listed)}"
    for skip_unix_ms in listed.skips_unix_ms:
        yield f"skips     {iso(skip_unix_ms, zone)}"
    yield from _format_data_settings(schedule)
    if schedule.forget_after_ms:
        yield (
            f"cleanup   deleted {span_text(schedule.forget_after_ms)} after its last run has"
            " succeeded"
        )
    yield f"overlap   {schedule.overlap.value}{', hard' if schedule.hard_cancel else ''}"
    window = f"{schedule.catch_up.value}, within {seconds_text(schedule.catch_up_ms)}s"
    yield f"catch up  {'however late' if schedule.runs_however_late else window}"
    if schedule.jitter_ms:
        yield f"jitter    {seconds_text(schedule.jitter_ms)}s"
    if schedule.expires_ms:
        yield f"expires   {seconds_text(schedule.expires_ms)}s after it was enqueued"
    if schedule.params:
        params_json = json.dumps(schedule.params, ensure_ascii=False)
        yield f"params    {describe_encoded_values(params_json)}"
    for kind, deadline in schedule.deadlines.items():
        yield f"{kind.replace('_', ' '):<10}{deadline}"
    yield f"fired     {state.firings}, skipped {state.skipped}, missed {state.missed}"
    if state.buffered_unix_ms:
        yield f"waits     due {iso(state.buffered_unix_ms, zone)}, until the previous job ends"
    if state.owed and state.owed[-1].last_unix_ms > state.buffered_unix_ms:
        yield f"pending   more runs, scheduled up to {iso(state.owed[-1].last_unix_ms, zone)}"
    if active_run is not None:
        yield f"active    {active_run}"
    yield from _format_last_edit(schedule)
    for run in fired:
        due = iso(run.firing.due_unix_ms, zone)
        yield f"#{run.number} {run.firing.cause.value} {due} {run.job_id}"


def version_line(version: Version, before: Schedule | None) -> str:
    """Return an edit in one line: number, time, author, action, reason and changes."""
    edit = version.edit
    action = edit.what if edit.restores is None else f"{edit.what} to {edit.restores}"
    words = [str(version.number), iso(edit.at_unix_ms), who(edit.by, edit.user), action]
    changed = ", ".join(changes(before, edit.schedule))
    return "  ".join([*words, *([edit.why] if edit.why else []), *([changed] if changed else [])])


def version_json(version: Version) -> dict[str, Any]:
    """Return an edit for JSON."""
    return {
        "number": version.number,
        "revision": version.revision,
        # The imported row is a whole schedule, whose secrets would not be hidden.
        **json_form.as_json(replace(version.edit, imported=None, layout=None, row_key="")),
    }


def changes(
    before: Schedule | None, after: Schedule | None, *, redact: bool = False
) -> Iterator[str]:
    """Yield the differences between two versions, by field; with `redact`, without secrets."""
    if before is None or after is None:
        return
    yield from gap_changes(before.rule, after.rule)
    old_fields = _flatten_fields(before)
    new_fields = _flatten_fields(after)
    shown_old = redacted(old_fields, full=True) if redact else old_fields
    shown_new = redacted(new_fields, full=True) if redact else new_fields
    for field in new_fields | old_fields:
        if (
            field not in old_fields
            or field not in new_fields
            or old_fields[field] != new_fields[field]
        ):
            to_text = repr if field.startswith("job.args.") else str
            sides = (
                to_text(fields[field]) if field in fields else "not set"
                for fields in (shown_old, shown_new)
            )
            yield describe_encoded_values(f"{field}: {' -> '.join(sides)}")


def gap_changes(before: Rule, after: Rule) -> Iterator[str]:
    """Describe added and removed pauses, skips and moves, ignoring the cleanup of old ones."""
    old_gaps = gaps_of(before)
    new_gaps = gaps_of(after)
    added = [gap for gap in new_gaps if gap not in old_gaps]
    starts = {gap.first_unix_ms for gap in added}
    for gap in old_gaps if len(new_gaps) < len(old_gaps) or not added else ():
        if gap not in new_gaps and gap.first_unix_ms not in starts:
            yield f"no longer: {_describe_gap(gap, before)}"
    yield from (_describe_gap(gap, after) for gap in added)


def _describe_gap(gap: Gap, rule: Rule) -> str:
    if gap.kind == "pause":
        return f"paused until {iso(gap.last_unix_ms + 1, rule.zone)}"
    if gap.kind == "move":
        return f"moves {iso(gap.first_unix_ms, rule.zone)} to {iso(gap.to_unix_ms, rule.zone)}"
    due = next_due(without_stops(rule), gap.first_unix_ms - 1)
    return f"skips {iso(due, rule.zone) if due and gap.covers(due) else 'nothing'}"


def _flatten_fields(schedule: Schedule) -> dict[str, object]:
    fields = {**json_form.as_json(schedule), "rule": rule_text(schedule.rule)}
    if schedule.pipeline is not None:
        fields["pipeline"] = pipeline_text(schedule.pipeline)
    fields["exclude"] = " ".join(map(str, (schedule.rule.calendar or Calendar()).exclude))
    job = fields.pop("job")
    args = job.pop("args")
    job |= {
        f"args.{name}": argument for name, argument in args.items() if not name.startswith(MARK)
    }
    for field in ("note", "edited_by", "edited_unix_ms", "edited_user"):
        del fields[field]
    return {**fields, **{f"job.{field}": value for field, value in job.items()}}


def pipeline_text(pipeline: Pipeline) -> str:
    """Return a pipeline in one line; the checksum shows that its jobs were changed."""
    stages = " ".join(stage.name for stage in pipeline.stages)
    return f"{pipeline.name} (stages {stages}; checksum {zlib.crc32(encode(pipeline)):08x})"


def _format_last_edit(schedule: Schedule) -> Iterator[str]:
    if schedule.edited_unix_ms:
        why = f": {schedule.note}" if schedule.note else ""
        by = who(schedule.edited_by, schedule.edited_user)
        yield f"edited    {iso(schedule.edited_unix_ms)} by {by}{why}"


def _run_to_json(fired: Fired) -> dict[str, Any]:
    return {"number": fired.number, "job": str(fired.job_id), **json_form.as_json(fired.firing)}
