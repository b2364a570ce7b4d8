"""The schedules, runs and upcoming times that the API's responses contain."""

from collections.abc import Collection, Sequence
from datetime import datetime
from itertools import islice
from typing import Any, Self

import attrs
import msgspec
from msgspec import UNSET, UnsetType

from coord.workers.console.operation import JsonObject
from coord.workers.console.schedule_titles import ScheduleTitles
from coord.workers.formatting.redaction import redacted
from coord.workers.formatting.schedule_text import gap_changes, rule_words
from coord.workers.jobs.families.counts import RunProgress
from coord.workers.jobs.families.membership import is_run_key, parse_run_key
from coord.workers.jobs.queries.descendants import find_branch
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunStatus, due_text
from coord.workers.jobs.states import State
from coord.workers.json_form import as_json
from coord.workers.reconcile.merge import same
from coord.workers.schedules.manual_runs.continuations import Remedy, read_remedies
from coord.workers.schedules.schedule import Cause, Edit, Rule, Schedule
from coord.workers.schedules.scheduler.runs import RunRecord, read_runs_of
from coord.workers.schedules.scheduler.spawned_jobs import with_progress
from coord.workers.schedules.settings import MAPPINGS, shown_settings
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.intervals import read_fired
from coord.workers.timetable.times import dues, iso, with_gaps

NEXT_TIMES = 10

_SCHEDULE_TAG = "schedule:"


class ScheduleRun(msgspec.Struct):
    """One run of a schedule. `id` is that of its job or pipeline."""

    number: int
    id: str
    due: datetime
    due_text: str
    due_unix_ms: int
    zone: str
    cause: Cause
    fired_unix_ms: int
    state: RunStatus
    ended_unix_ms: int
    error: str
    unchanged_at: str
    is_rejected: bool
    progress: RunProgress | None

    @classmethod
    def of(cls, run: RunRecord, **more_fields: Any) -> Self:
        """Return the description of a run."""
        fields: JsonObject = attrs.asdict(run, recurse=False) | {"id": str(run.id)}
        return cls(**fields, due=run.due, due_text=due_text(run.due), **more_fields)


class UpcomingTime(msgspec.Struct):
    """A scheduled time. `there` has it in ISO 8601, in the schedule's time zone."""

    unix_ms: int
    there: str
    zone: str


class ChangedSetting(msgspec.Struct):
    """A setting, or an entry such as "args.NAME". A side on which it is not set is omitted."""

    setting: str
    before: Any = UNSET
    after: Any = UNSET


class EditChanges(msgspec.Struct):
    """What an edit has changed. `times` has the rule in words before and after, if it differs."""

    settings: list[ChangedSetting] = []
    times: tuple[str, str] | None = None
    stops: list[str] = []


class ScheduleRow(msgspec.Struct):
    """A schedule in a list."""

    name: str
    title: str
    revision: int
    runs: str
    queue: str
    text: str
    details: dict[str, str]
    tags: Sequence[str]
    rule_text: str
    rule_words: str
    zone: str
    next_unix_ms: int | None
    paused: bool
    paused_until_unix_ms: int | None
    skips_unix_ms: Sequence[int]
    note: str
    edited_by: str
    edited_unix_ms: int
    declared: JsonObject | None
    firings: int
    skipped: int
    skipped_in_a_row: int
    missed: int
    missed_unix_ms: int | None
    last_run: ScheduleRun | None


class ScheduleDetails(msgspec.Struct):
    """A schedule with its runs and history. A removed schedule has only the required fields."""

    name: str
    removed: bool
    history: list[JsonObject]
    declared: JsonObject | None
    text: str
    details: dict[str, str]
    unended_runs: list[ScheduleRun]
    pauses: list[int]
    undo_to: int | UnsetType = UNSET
    revision: int | UnsetType = UNSET
    title: str | UnsetType = UNSET
    description: str | UnsetType = UNSET
    runs: str | UnsetType = UNSET
    job: JsonObject | UnsetType = UNSET
    pipeline: JsonObject | UnsetType | None = UNSET
    params: JsonObject | UnsetType = UNSET
    queue: str | UnsetType = UNSET
    priority: int | UnsetType = UNSET
    tags: Sequence[str] | UnsetType = UNSET
    rule: JsonObject | UnsetType = UNSET
    rule_text: str | UnsetType = UNSET
    rule_words: str | UnsetType = UNSET
    next: list[UpcomingTime] | UnsetType = UNSET
    next_unix_ms: int | UnsetType | None = UNSET
    paused: bool | UnsetType = UNSET
    paused_until_unix_ms: int | UnsetType | None = UNSET
    skips_unix_ms: list[int] | UnsetType = UNSET
    overlap: str | UnsetType = UNSET
    hard_cancel: bool | UnsetType = UNSET
    catch_up: str | UnsetType = UNSET
    catch_up_ms: int | UnsetType = UNSET
    jitter_ms: int | UnsetType = UNSET
    expires_ms: int | UnsetType = UNSET
    start_by: str | UnsetType = UNSET
    finish_by: str | UnsetType = UNSET
    covers: str | UnsetType = UNSET
    covers_interval: bool | UnsetType = UNSET
    recompute_ms: int | UnsetType = UNSET
    keep_runs: int | UnsetType = UNSET
    forget_after_ms: int | UnsetType = UNSET
    note: str | UnsetType = UNSET
    edited_by: str | UnsetType = UNSET
    edited_user: str | UnsetType = UNSET
    edited_unix_ms: int | UnsetType = UNSET
    state: JsonObject | UnsetType = UNSET
    fired: list[JsonObject] | UnsetType = UNSET
    unended: str | UnsetType | None = UNSET
    missed_unix_ms: int | UnsetType | None = UNSET


def upcoming_times(rule: Rule, now_unix_ms: int) -> list[UpcomingTime]:
    """Return the next scheduled times of a rule."""
    times = islice(dues(rule, now_unix_ms, 2**63), NEXT_TIMES)
    return [UpcomingTime(due, iso(due, rule.zone), rule.zone) for due in times]


def describe_edit(old: Schedule | None, edit: Edit) -> EditChanges:
    """Describe how an edit changed the settings, the rule, and the pauses and skips."""
    new = edit.schedule
    if old is None or new is None:
        return EditChanges()
    # Moves are listed with the stops.
    times = rule_words(with_gaps(old.rule, ())), rule_words(with_gaps(new.rule, ()))
    return EditChanges(
        settings=diff_settings(old, new, ()) if edit.what in ("set", "undo") else [],
        times=None if times[0] == times[1] else times,
        stops=[*gap_changes(old.rule, new.rule)],
    )


def diff_settings(
    old: Schedule | None, new: Schedule, given: Collection[str]
) -> list[ChangedSetting]:
    """Return the settings that differ between two schedules, with secrets hidden.

    If `old` is None, only the queue and the settings named in `given` are listed.
    """
    sides = {"before": _flatten_settings(old) if old else {}, "after": _flatten_settings(new)}
    changed_settings = []
    for name in sides["before"] | sides["after"]:
        values = {side: entries[name] for side, entries in sides.items() if name in entries}
        is_same = len(values) == len(sides) and same(values["before"], values["after"])
        if not is_same and (old or name.partition(".")[0] in (*given, "queue")):
            redacted_values = {
                side: redacted({name: setting}, full=True)[name] for side, setting in values.items()
            }
            changed_settings.append(ChangedSetting(name, **redacted_values))
    return changed_settings


def _flatten_settings(schedule: Schedule) -> dict[str, Any]:
    """Return the settings of a schedule, with each argument by itself as "args.NAME"."""
    settings: dict[str, Any] = as_json(shown_settings(schedule))
    for name in MAPPINGS:
        settings |= {
            f"{name}.{key}": nested_value for key, nested_value in settings.pop(name, {}).items()
        }
    return settings


class ScheduleOfJob(msgspec.Struct):
    """The schedule that has started a job or one of its ancestors.

    If the schedule's own job has succeeded, `run_state` also considers the jobs that it spawned.
    `remedies` are as in the list of runs.
    """

    name: str
    title: str
    run_state: RunStatus | None = None
    remedies: list[Remedy] = []


async def read_schedule_of_job(
    store: ScheduleStore, status: JobStatus, tags: list[str]
) -> ScheduleOfJob | None:
    """Return the schedule that a job's tags name; None if there is none."""
    name = next(
        (tag.removeprefix(_SCHEDULE_TAG) for tag in tags if tag.startswith(_SCHEDULE_TAG)), ""
    )
    if not name:
        return None
    schedule = ScheduleOfJob(name, (await ScheduleTitles(store).read([name])).get(name, name))
    branch = find_branch(status) if status.state is State.DONE else None
    if branch is None or branch.ancestors or not is_run_key(branch.family):
        return schedule
    job_space = store.job_space
    name, number = parse_run_key(branch.family)
    with if_permitted():
        fired_runs = await read_fired(job_space.client, job_space.places, name, number - 1)
        own = [fired for fired in fired_runs if fired.number == number]
        runs = await with_progress(job_space, name, await read_runs_of(job_space, name, "UTC", own))
        for run in runs:
            schedule.run_state = run.state
            schedule.remedies = (await read_remedies(job_space, name, runs)).get(str(run.id), [])
    return schedule
