"""The plans for changing schedules: each schedule before and after, and what it then sends."""

from collections import Counter
from collections.abc import Collection, Sequence
from functools import partial
from itertools import islice

import msgspec
from attrs import evolve

from coord.workers.actions.plan import Plan
from coord.workers.actions.schedule_runs import (
    describe_resend,
    describe_sending,
    describe_time,
    describe_unknown_recipients,
)
from coord.workers.console.schedule_answers import (
    ChangedSetting,
    ScheduleRun,
    UpcomingTime,
    diff_settings,
    upcoming_times,
)
from coord.workers.formatting.schedule_text import rule_words
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.run_info import INCOMPLETE, local_time
from coord.workers.schedules.bulk_actions.action_plans import Planned
from coord.workers.schedules.edits.edits import OLD_RUNS
from coord.workers.schedules.edits.repeated_sends import (
    UnknownRecipients,
    describe_next_send,
    due_of_single_push,
)
from coord.workers.schedules.manual_runs.overdue import STEWARD_DELAY_MS
from coord.workers.schedules.message import details_of, text_of
from coord.workers.schedules.occurrences.rescheduling import OccurrenceChange
from coord.workers.schedules.pauses.gaps import paused_until, skipped_due_times
from coord.workers.schedules.pauses.stops import is_paused
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.scheduler.runs import RunRecord
from coord.workers.schedules.scheduler.unfinished_runs import read_active_runs
from coord.workers.schedules.sheets.schedule_labels import schedule_label
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.times import dues

SHOWN_MAX = 5  # entries per list in a preview
FREQUENT_MS = 60_000  # the next of more frequent runs could pass while a person reads the plan
_EFFECTS_ON_MANY = {
    "pause": "Nothing is sent by {} until the pause ends. A longer pause is not shortened.",
    "remove": "Nothing more is sent by {}. You can undo the whole removal in one step.",
    "resume": "One pause is removed. Unless another pause applies, {} will run again from the next "
    "occurrence.",
    "skip": "The next run of {} is skipped.",
    "run": "This runs {} as soon as a worker can.",
    "stop runs": "The runs that this action started for {} are stopped, unless they have finished.",
}
_EDIT_OF_MANY = "From now on, {} will run as shown. Messages already sent cannot be recalled."


class ScheduleSide(msgspec.Struct):
    """A schedule before or after a change."""

    text: str
    details: dict[str, str]
    runs: str
    rule_words: str
    zone: str
    paused: bool
    paused_until_unix_ms: int | None
    skips_unix_ms: list[int]
    next: list[UpcomingTime]


class ScheduleComparison(msgspec.Struct):
    """What an action changes in one schedule. A side is null if the schedule does not exist."""

    name: str
    title: str
    what: str
    before: ScheduleSide | None
    after: ScheduleSide | None
    changes: list[ChangedSetting]
    occurrences: Sequence[OccurrenceChange]


class UnchangedSchedule(msgspec.Struct):
    """Why an action leaves a schedule unchanged."""

    name: str
    title: str
    why: str


class UnfinishedRun(ScheduleRun):
    """A run that waits, runs or is sending, with the name and title of its schedule."""

    name: str
    title: str


class ActionPreview(msgspec.Struct):
    """What an action would do. Each list has its first five entries, and a count of all."""

    schedules: list[ScheduleComparison]
    count: int
    runs: dict[str, int]
    left: list[UnchangedSchedule]
    left_count: int
    unended: list[UnfinishedRun]
    unended_count: int
    warnings: list[str]
    warning_count: int
    repeats: bool
    stops: bool


class ChangeDetails(ActionPreview):
    """The `details` of a plan that changes schedules.

    `repeats` means that `next_period` makes a difference. `outdated_run` is the run that the
    option `resend` would replace, and `resends` tells whether the plan does so.
    `outdated_jobs` is the number of spawned jobs that still wait with the old arguments.
    With `is_partly_sent`, a push goes to everybody again only if `next_period` is false.
    """

    outdated_run: ScheduleRun | None = None
    resends: bool = False
    outdated_jobs: int = 0
    is_partly_sent: bool = False


async def plan_changes(
    store: ScheduleStore,
    question: str,
    plans: Sequence[Planned],
    *,
    given: Collection[str] = (),
    resend: bool | None = None,
) -> Plan:
    """Return the plan for changes of schedules. Its `prepared` has their targets by name.

    `given` is as for `build_preview`. `resend` is that option of an edit; None for other actions.
    """
    now_unix_ms = store.timer.now_unix_ms()
    plans = [
        plan if plan.target or plan.left or plan.error else evolve(plan, left="nothing changes")
        for plan in plans
    ]
    details = ChangeDetails(**msgspec.structs.asdict(await build_preview(store, plans, given)))
    targets = {plan.name: plan.target for plan in plans if plan.target}
    details.is_partly_sent = any(plan.sends_to for plan in plans)
    if len(plans) == 1 and isinstance(error := plans[0].error, UnknownRecipients):
        details.repeats = True
        details.is_partly_sent = True
        return Plan(question=question, refusal=describe_unknown_recipients(error), details=details)
    if not targets:
        return Plan(question=question, refusal="Nothing would change.", details=details)
    details.repeats |= any(
        change.effect == "not_repeated" for plan in plans for change in plan.occurrences
    )
    # The details list the unfinished runs, with the choice to stop them.
    warnings = [text for text in details.warnings if not text.endswith(OLD_RUNS)]
    if omitted := details.warning_count - len(details.warnings):
        warnings.append(f"And {omitted:,} more like these.")
    first = next(plan for plan in plans if plan.target)
    if len(plans) == 1:
        effects, notes = await _describe_one(store, first)
        waiting = sum(run.progress.waiting for run in details.unended if run.progress)
        if waiting and (first.after is None or first.after.paused):
            effects = ["No new run starts, but the waiting jobs are sent unless you stop them."]
        if resend is not None and first.before and first.after:
            details.outdated_jobs = 0 if first.before.starts_the_same(first.after) else waiting
        if first.what == "resume" and (last := (await store.runs(first.name, 1))):
            notes += [
                f"Resuming does not send the rest of the last run: {run.progress}."
                for run in last
                if run.state in INCOMPLETE
            ]
        if first.what == "resume" and first.after and not due_of_single_push(first.after):
            warnings += await describe_next_send(store.job_space, first.after)
    else:
        these = "this schedule" if len(targets) == 1 else f"these {len(targets):,} schedules"
        effects, notes = [_EFFECTS_ON_MANY.get(first.what, _EDIT_OF_MANY).format(these)], []
    run = None if resend is None else await find_outdated_run(store, first.before, first.after)
    if run and first.after:
        details.outdated_run = ScheduleRun.of(run)
        details.resends = bool(resend)
        effects += describe_resend(run, first.after, now_unix_ms) if resend else []
    return Plan(
        question=question,
        effects=effects,
        notes=notes,
        warnings=warnings,
        details=details,
        targets=(targets, str(run.id) if run and resend else ""),
        prepared=targets,
    )


def ask_for_time(question: str) -> Plan:
    """Return what a dialog shows while its field for a time is still empty."""
    return Plan(question=question, notes=["Choose a time to see what will change."])


async def find_outdated_run(
    store: ScheduleStore, before: Schedule | None, after: Schedule | None
) -> RunRecord | None:
    """Return an active schedule's only unfinished job, if an edit corrects what that sends."""
    if not (before and after) or before.pipeline or after.pipeline or before.starts_the_same(after):
        return None
    runs = () if is_paused(after, store.timer.now_unix_ms()) else await store.unended(after.name)
    return runs[0] if len(runs) == 1 else None


async def _describe_one(store: ScheduleStore, plan: Planned) -> tuple[list[str], list[str]]:
    """Return the effects and the notes for the change of one schedule."""
    after = plan.after
    now_unix_ms = store.timer.now_unix_ms()
    if plan.what in ("run", "stop runs"):
        return [_EFFECTS_ON_MANY[plan.what].format("this schedule")], []
    if after is None:
        return ["Nothing more is sent. You can restore the schedule later."], []
    if after.paused:
        return ["Nothing is sent until the schedule is resumed."], []

    def when(unix_ms: int) -> str:
        return describe_time(local_time(unix_ms, after.rule.zone), now_unix_ms)

    sends = describe_sending(after)
    times = list(islice(dues(after.rule, now_unix_ms, 2**63), 2))
    match times:
        case []:
            upcoming = "There are no upcoming runs."
        case [_, following] if following - now_unix_ms < FREQUENT_MS:
            upcoming = f"From now on it {sends}."
        case _:
            upcoming = f"On {when(times[0])} it {sends}."
    if plan.skipped_unix_ms:
        return [f"Nothing is sent on {when(plan.skipped_unix_ms)}."], [upcoming]
    # A time that waits for a worker survives an edit that keeps the rule.
    listed = await store.get(plan.name) if plan.before and plan.before.rule == after.rule else None
    if (
        listed
        and (due_unix_ms := listed.next_unix_ms)
        and due_unix_ms < now_unix_ms - STEWARD_DELAY_MS
    ):
        late = "" if after.runs_however_late else ", unless it is too late by then"
        overdue = (
            f"The run of {when(due_unix_ms)} is overdue. It {sends} when a worker starts{late}."
        )
        return [overdue, upcoming] if times else [overdue], []
    return [upcoming], []


async def build_preview(
    store: ScheduleStore, plans: Sequence[Planned], given: Collection[str] = ()
) -> ActionPreview:
    """Summarize a planned action: changed and unchanged schedules, and unfinished runs.

    Of a new schedule, it lists the settings in `given`.
    """
    unchanged_rows = [
        UnchangedSchedule(plan.name, _title_of(plan), plan.left or str(plan.error))
        for plan in plans
        if plan.left or plan.error
    ]
    changing_plans = [plan for plan in plans if not (plan.left or plan.error)]
    warnings = [
        text if len(plans) == 1 else f"{_title_of(plan) or plan.name}: {text}"
        for plan in changing_plans
        for text in plan.warnings
    ]
    existing = [plan for plan in changing_plans if plan.before]
    runs = await with_each(existing, partial(_read_active_runs, store))
    unfinished_runs = [
        (plan, run) for plan, plan_runs in zip(existing, runs, strict=True) for run in plan_runs
    ]
    now_unix_ms = store.timer.now_unix_ms()
    return ActionPreview(
        schedules=[_compare(plan, given, now_unix_ms) for plan in changing_plans[:SHOWN_MAX]],
        count=len(changing_plans),
        runs=Counter(side.runs for plan in changing_plans if (side := plan.before or plan.after)),
        left=unchanged_rows[:SHOWN_MAX],
        left_count=len(unchanged_rows),
        unended=[
            UnfinishedRun.of(run, name=plan.name, title=_title_of(plan))
            for plan, run in unfinished_runs[:SHOWN_MAX]
        ],
        unended_count=len(unfinished_runs),
        warnings=warnings[:SHOWN_MAX],
        warning_count=len(warnings),
        repeats=any(plan.repeats for plan in changing_plans),
        stops=any(plan.stops_it(now_unix_ms) for plan in changing_plans),
    )


async def _read_active_runs(store: ScheduleStore, plan: Planned) -> list[RunRecord]:
    zone = plan.before.rule.zone if plan.before else "UTC"
    return await read_active_runs(store.job_space, plan.name, zone)


def _title_of(plan: Planned) -> str:
    schedule = plan.before or plan.after
    label = schedule_label(schedule) if schedule else plan.name
    return "" if label == plan.name else label


def _compare(plan: Planned, given: Collection[str], now_unix_ms: int) -> ScheduleComparison:
    before = plan.before
    after = plan.after
    return ScheduleComparison(
        name=plan.name,
        title=_title_of(plan),
        what=plan.what,
        before=_to_side(before, now_unix_ms) if before else None,
        after=_to_side(after, now_unix_ms) if after else None,
        changes=diff_settings(before, after, given) if after and (before or given) else [],
        occurrences=plan.occurrences,
    )


def _to_side(schedule: Schedule, now_unix_ms: int) -> ScheduleSide:
    rule = schedule.rule
    return ScheduleSide(
        text=text_of(schedule),
        details=details_of(schedule),
        runs=schedule.runs,
        rule_words=rule_words(rule),
        zone=rule.zone,
        paused=schedule.paused,
        paused_until_unix_ms=paused_until(rule, now_unix_ms),
        skips_unix_ms=skipped_due_times(rule, now_unix_ms),
        next=[] if schedule.paused else upcoming_times(rule, now_unix_ms),
    )
