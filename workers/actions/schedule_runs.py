"""The plans for starting, stopping and repairing the runs of schedules.

Each plan's `prepared` names the scheduled times or runs that it has shown, so that the action
changes no others.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any

import msgspec
from attrs import evolve, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Refused
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_keys
from coord.workers.actions.approvals import with_schedule_approvals
from coord.workers.actions.jobs import describe_continuation
from coord.workers.actions.plan import Change, Plan, read_conditions
from coord.workers.errors import NoBackfill
from coord.workers.formatting.redaction import redacted
from coord.workers.formatting.run_text import runs_text
from coord.workers.jobs.families.index import ResumeKind
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets
from coord.workers.jobs.run_info import local_time
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.bulk_actions.occurrence_actions import (
    OccurrenceAction,
    OccurrenceResult,
)
from coord.workers.schedules.edits.repeated_sends import (
    UnknownRecipients,
    describe_repeat,
    read_repeated_runs,
)
from coord.workers.schedules.manual_runs.continuations import (
    find_outdated_version,
    why_not_correctable,
)
from coord.workers.schedules.manual_runs.run_arguments import span
from coord.workers.schedules.manual_runs.single_run import RepairLine, RestLine, ResumeLine
from coord.workers.schedules.message import text_of
from coord.workers.schedules.pauses.stops import is_paused
from coord.workers.schedules.schedule import Backfill, Schedule
from coord.workers.schedules.scheduler.corrections import (
    count_reached,
    find_correction,
    with_corrected_runs,
)
from coord.workers.schedules.scheduler.runs import RunRecord
from coord.workers.schedules.scheduler.spawned_jobs import find_resumable_run
from coord.workers.schedules.scheduler.unfinished_runs import runs_up_to
from coord.workers.schedules.sheets.schedule_labels import is_derived_name, schedule_label
from coord.workers.schedules.store import ScheduleStore

QUOTED_MAX = 120  # characters of a message
RUNS_SHOWN = 10
PAST_TENSES = {"send": "sent", "skip": "skipped", "move": "moved", "restore": "restored"}
_ORIGINAL_MESSAGE = "They send their original message, even if you have edited it since."
_OCCURRENCE_EFFECTS = {
    "send": "These runs are queued now, with the text below, and do not run again at their own "
    "time. You cannot undo this.",
    "skip": "These runs are not sent. Other runs are not affected.",
    "move": "These runs are sent at the new time only. The schedules do not change.",
    "restore": "These runs are no longer skipped or moved.",
}


class RunDetails(msgspec.Struct, frozen=True):
    """What a plan starts, so that a page can tell whether a worker would run it.

    `arguments` are those of the job, without secrets. `dues` are the times of a period's runs.
    `is_partly_sent` means that the push goes to everybody only with `again`.
    """

    runs: str
    queue: str
    zone: str
    arguments: dict[str, Any] = {}
    dues: Sequence[datetime] = ()
    is_partly_sent: bool = False


@frozen
class SelectedTimes:
    """The scheduled times of a plan, and the revision of their schedule."""

    revision: int
    dues: Sequence[datetime]


def describe_schedule(schedule: Schedule) -> str:
    """Return a schedule as a question names it."""
    label = schedule_label(schedule)
    if label == schedule.name:
        return f"schedule {label}"
    return f"“{label}”" if is_derived_name(schedule.name) else f"“{label}” ({schedule.name})"


def describe_sending(schedule: Schedule) -> str:
    """Return what a run does, as the end of a sentence."""
    text = hide_url_secrets(text_of(schedule))
    shown = f"{text[:QUOTED_MAX]}…" if len(text) > QUOTED_MAX else text
    # The isolates keep a text in a right-to-left script from reordering the sentence.
    return f"sends “\u2068{shown}\u2069”" if shown else f"starts {schedule.runs}"


def describe_day(time: datetime, now_unix_ms: int) -> str:
    """Return a day such as "Sat 3 Apr", with the year unless it is the current one."""
    year = "" if time.year == local_time(now_unix_ms, "UTC").year else f" {time.year}"
    return f"{time:%a} {time.day} {time:%b}{year}"


def describe_time(time: datetime, now_unix_ms: int) -> str:
    """Return a time such as "Sat 3 Apr, 10:00 CEST"."""
    clock = f"{time:%H:%M:%S}".removesuffix(":00")
    return f"{describe_day(time, now_unix_ms)}, {clock} {time:%Z}"


def describe_unknown_recipients(error: UnknownRecipients) -> str:
    """Return the refusal of a dialog in which a person can choose everybody instead."""
    return f"{error.reason}. Continue its last run instead, or choose everybody below."


async def plan_run(store: ScheduleStore, name: str, **options: Any) -> Plan:
    """Plan `store.run`. `prepared` is the scheduled time to pass as `due`, or None."""
    keys = store.places.spec(check_name("schedule", name)), store.places.state(name)
    conditions = await read_conditions(store.client, *keys)
    listed = await store.find(name)
    schedule = listed.schedule
    arguments = redacted(schedule.job.args, full=True)
    details = RunDetails(schedule.runs, schedule.queue, schedule.rule.zone, arguments)
    question = f"Run {describe_schedule(schedule)} now?"
    try:
        purpose, *remarks = await store.plan_run(name, **options)
    except UnknownRecipients as error:
        details = replace(details, is_partly_sent=True)
        return Plan(question=question, refusal=describe_unknown_recipients(error), details=details)
    due = purpose.due if isinstance(purpose, RepairLine) and purpose.due else options.get("due")
    now_unix_ms = store.timer.now_unix_ms()
    runs = await store.runs(name)
    rows = [Change("Starts", None, schedule.runs)]
    if due:
        first, last = span(due, schedule.rule.zone)
        states = [run.state for run in runs if first <= run.due_unix_ms <= last]
        time = local_time(first, schedule.rule.zone)
        when = (describe_time if first == last else describe_day)(time, now_unix_ms)
        rows.insert(0, Change(f"Run of {when}", states[-1] if states else "not run", "queued now"))
        question = f"Run {describe_schedule(schedule)} for {when} now?"
    despite = ", although it is paused" if is_paused(schedule, now_unix_ms) else ""
    effects = [
        f"The schedule {describe_sending(schedule)} as soon as a worker can run it{despite}.",
        f"{purpose[0].upper()}{purpose[1:]}.",
    ]
    if rest := next((line for line in remarks if isinstance(line, RestLine)), None):
        remarks.remove(rest)
        effects[1] = f"{rest[0].upper()}{rest[1:]}."
    if rows[0].before == "done":
        effects.append("This run has succeeded. Anything that it sent is sent a second time.")
    repeated = [run for run in runs if not due or first <= run.due_unix_ms <= last][-1:]
    if isinstance(purpose, ResumeLine):
        effects = [effects[1]]
        remarks += [f"finished jobs do not run again: {run.progress}" for run in repeated]
    else:  # `plan_run` warns about a run that has not succeeded
        remarks += [
            describe_repeat(
                run, await with_corrected_runs(store.job_space, name, run.number, run.progress)
            )
            for run in repeated
            if run.progress and run.state == "done"
        ]
    # If a colleague has requested a run meanwhile, that may be the one that this person wanted.
    requested = [fired.number for fired in await store.firings(name) if fired.firing.is_requested]
    return Plan(
        question=question,
        rows=rows,
        effects=effects,
        warnings=[*map(str, remarks)],
        details=replace(details, is_partly_sent=rest is not None),
        targets=(listed.revision, requested[-1:], rest is None),
        conditions=conditions,
        prepared=due,
    )


async def plan_resend(store: ScheduleStore, name: str, run_id: str) -> Plan:
    """Plan `store.resend`. `prepared` is the revision of the settings to send."""
    listed = await store.find(name)
    question = f"Send the unfinished run of {describe_schedule(listed.schedule)} again?"
    runs = await store.unended(name)
    if [run.id for run in runs] != [run_id]:
        return Plan(question=question, refusal=f"Run {run_id} is not the only unfinished run.")
    return Plan(
        question=question,
        effects=describe_resend(runs[0], listed.schedule, store.timer.now_unix_ms()),
        targets=(listed.revision, run_id),
        prepared=listed.revision,
    )


def describe_resend(run: RunRecord, schedule: Schedule, now_unix_ms: int) -> list[str]:
    """Return the effects of replacing a run with one that has the settings of `schedule`."""
    return [
        f"The run of {describe_time(run.due, now_unix_ms)} is stopped. A new run "
        f"{describe_sending(schedule)} now.",
        "If an attempt is running at that moment, or it is a durable function, the run is only "
        "asked to stop. It may already have sent the old text.",
    ]


async def plan_stop_runs(store: ScheduleStore, name: str, shown: int) -> Plan:
    """Plan to stop the runs that have started so far. `prepared` selects them.

    The token carries the number of the next run as its `revision`, which comes back as `shown`. So
    only an approval makes it stale, and no later run is stopped.
    """
    listed = await store.get(name)
    subject = describe_schedule(listed.schedule) if listed else f"schedule {name}"
    recorded = await store.runs(name) if listed else ()
    runs = {run.number: run for run in (*await store.unended(name), *recorded)}
    next_number = shown or max(runs, default=0) + 1
    now_unix_ms = store.timer.now_unix_ms()
    rows = []
    for number, run in sorted(runs.items()):
        waiting = run.progress.waiting if run.progress else 0
        if number < next_number and (waiting or not run.has_ended):
            state = "retrying" if run.is_retrying else run.state
            before = f"waiting jobs: {waiting:,}" if waiting else state
            rows.append(Change(f"Run of {describe_time(run.due, now_unix_ms)}", before, "stopped"))
    if listed and (backfill := await store.get_backfill(name)) and not backfill.paused:
        rows.append(Change("Backfill", "running", "paused"))
    plan = Plan(
        question=f"Stop the runs of {subject}?",
        rows=rows[-RUNS_SHOWN:],
        effects=[
            "Waiting and dead jobs are cancelled. Running jobs are asked to stop, but may still "
            "send their messages. You can continue a run's spawned jobs later."
        ],
        notes=[f"{runs_text(len(rows) - RUNS_SHOWN)} more will stop."] * (len(rows) > RUNS_SHOWN),
        refusal="" if rows else "These runs have finished.",
        targets=name,
        revision=next_number,
        prepared=runs_up_to(next_number - 1),
    )
    return await with_schedule_approvals(store.job_space, plan, [name])


async def plan_continue(store: ScheduleStore, name: str, run_id: str, kind: ResumeKind) -> Plan:
    """Plan `store.continue_run`. `prepared` is the ID of the run."""
    schedule = (await store.find(name)).schedule
    fired, counts = await find_resumable_run(store.job_space, name, run_id, kind)
    now_unix_ms = store.timer.now_unix_ms()
    when = describe_time(local_time(fired.firing.due_unix_ms, schedule.rule.zone), now_unix_ms)
    plan = describe_continuation(counts, kind, f"the run of {when}")
    effects = [*plan.effects, _ORIGINAL_MESSAGE]
    warnings = [
        f"The later run of {describe_time(run.due, now_unix_ms)} has reached "
        f"{run.progress.done:,} of {run.progress.total:,} recipients. Those among these jobs get "
        "a second message."
        for run in await store.runs(name)
        if run.number > fired.number and run.progress
    ][-RUNS_SHOWN:]
    if any(
        run.number == fired.number for run, _ in await read_repeated_runs(store.job_space, schedule)
    ):
        warnings.append(
            "An edit has scheduled this run again for all recipients, so those among these jobs "
            "get a second message then. To prevent that, skip the next run."
        )
    if original := await find_outdated_version(store.job_space, name, fired):
        effects.append(f"The run {describe_sending(original)}.")
        if why := await why_not_correctable(store.job_space, name, fired.job_id):
            warnings.append(f"The corrected text cannot be sent only to the rest: {why}.")
        else:
            warnings.append("To send the current text to them instead, use “Send corrected text”.")
    targets = str(fired.job_id), [run.number for run in await store.runs(name, 1)]
    return evolve(
        plan, effects=effects, warnings=warnings, targets=targets, prepared=str(fired.job_id)
    )


async def plan_correction(store: ScheduleStore, name: str, run_id: str) -> Plan:
    """Plan `store.correct_run`. `prepared` is the ID of the stopped run."""
    listed = await store.find(name)
    fired, counts = await find_resumable_run(store.job_space, name, run_id, "stopped", "failed")
    question = f"Send the current text of {describe_schedule(listed.schedule)} to the rest?"
    try:
        await find_correction(store.job_space, name, fired)
    except Refused as error:
        return Plan(question=question, refusal=f"The rest cannot be selected: {error}.")
    reached = await count_reached(store.job_space, name, fired)
    return Plan(
        question=question,
        rows=[Change("Recipients", None, f"at most {counts.stopped + counts.failed:,}")],
        effects=[
            f"A new run {describe_sending(listed.schedule)}, only to the recipients of the "
            "stopped and failed jobs. The earlier run cannot be continued afterwards.",
            f"Left out, because they have or may have an earlier text: {reached:,}.",
        ],
        targets=(listed.revision, str(fired.job_id)),
        prepared=str(fired.job_id),
    )


async def plan_signal(store: ScheduleStore, name: str, signal: str, due: str) -> Plan:
    """Plan `store.signal`. For an approval, it is bound to the present results of the run."""
    schedule = (await store.find(name)).schedule
    pipeline = await store.plan_signal(name, signal, due)
    subject = f"{describe_schedule(schedule)} on {due}"
    if not pipeline:
        return Plan(
            question=f"Send {signal} to {subject}?",
            rows=[Change(signal, None, "given")],
            effects=[f"No run of {due} waits for {signal} any longer, even if it starts later."],
        )
    run_key = PipelinePlaces(store.job_space.places).run(pipeline)
    conditions = await read_conditions(store.client, run_key)
    run = await PipelineStore(store.job_space).status(pipeline)
    return Plan(
        question=f"Approve {signal} for {subject}?",
        rows=[Change(signal, None, "approved")],
        effects=[f"The stages of {run.title} that wait for {signal} continue."],
        targets=(pipeline, run.retries),
        conditions=conditions,
    )


async def plan_mark_done(store: ScheduleStore, name: str, first: str, last: str | None) -> Plan:
    """Plan `store.mark_done`. `prepared` is a `SelectedTimes`."""
    listed = await store.find(name)
    dues = await store.plan_mark_done(name, first, last)
    count = "1 occurrence" if len(dues) == 1 else f"{len(dues)} occurrences"
    schedule = listed.schedule
    return Plan(
        question=f"Mark {count} as done?",
        rows=[Change(_describe_period(store, dues), "failed or missing", "done")] if dues else [],
        effects=["No jobs run for these occurrences. Work that is waiting for them continues."],
        refusal="" if dues else "Nothing has failed or is missing in this period.",
        details=RunDetails(schedule.runs, schedule.queue, schedule.rule.zone, dues=dues),
        targets=dues,
        prepared=SelectedTimes(listed.revision, dues),
    )


async def plan_backfill(store: ScheduleStore, name: str, shown: int, **selection: Any) -> Plan:
    """Plan `store.start_backfill`. `prepared` is a `SelectedTimes`.

    The token carries the time of the preview as its `revision`, which comes back as `shown`. Times
    that have become due since then are not selected, and do not make the plan stale.
    """
    listed = await store.find(name)
    schedule = listed.schedule
    until_unix_ms = shown or store.timer.now_unix_ms()
    warnings: list[str] = []
    selected = await store.plan_backfill(name, **selection, warn=warnings.append)
    dues = [due for due in selected if due.timestamp() <= until_unix_ms / 1000]
    kinds = " or ".join(kind for kind in ("failed", "missing", "outdated") if selection.get(kind))
    again = bool(selection.get("again"))
    effects = [f"Each run {describe_sending(schedule)}."]
    if again and not kinds:
        effects.append(
            "Occurrences that have already run will run again, so their messages are sent a second "
            "time."
        )
    if again:
        effects.append("Finished jobs and the steps of durable functions are repeated.")
    refusal = "" if dues else "This period has no matching occurrences."
    may_join = selection.get("outdated") and not selection.get("stage")
    if not may_join and await store.get_backfill(name):
        refusal = f"The previous backfill of schedule {name} has not ended."
    before = kinds or ("in any state" if again else "not successful")
    return Plan(
        question=f"Start {runs_text(len(dues))} of {name}?",
        rows=[Change(_describe_period(store, dues), before, "run now")] if dues else [],
        effects=effects,
        warnings=[*map(str, warnings)],
        refusal=refusal,
        details=RunDetails(schedule.runs, schedule.queue, schedule.rule.zone, dues=dues),
        targets=(listed.revision, dues, again),
        revision=until_unix_ms,
        prepared=SelectedTimes(listed.revision, dues),
    )


async def plan_recomputation(store: ScheduleStore, name: str, first: str, *, again: bool) -> Plan:
    """Plan `store.backfill_outdated`. `prepared` has the scheduled times by schedule."""
    chain = await store.backfill_outdated(name, first, again=again, dry_run=True)
    rows = [
        Change(
            f"{schedule}: {runs_text(len(dues))}, {_describe_period(store, dues)}",
            "outdated",
            "run again",
        )
        for schedule, dues in chain.items()
        if dues
    ]
    effects = ["Upstream runs go first. Their jobs run again, and approvals are requested again."]
    effects += [
        f"The runs of {schedule} join its unfinished backfill."
        for schedule, dues in chain.items()
        if dues and await store.get_backfill(schedule)
    ]
    return Plan(
        question=f"Recompute the outdated runs of {name}, and the runs that depend on them?",
        rows=rows,
        effects=effects,
        refusal="" if rows else "No run is outdated any more.",
        targets=chain,
        prepared=chain,
    )


async def plan_backfill_pause(store: ScheduleStore, name: str) -> Plan:
    """Plan `store.pause_backfill`."""
    plan, backfill = await _plan_for_backfill(store, name, "Pause the backfill?")
    return evolve(
        plan,
        rows=[Change("Backfill", "running", "paused")],
        effects=["It starts no more runs until it is resumed. Runs that have started continue."],
        refusal="The backfill is already paused." if backfill.paused else "",
        only_stops=True,
    )


async def plan_backfill_resume(store: ScheduleStore, name: str) -> Plan:
    """Plan `store.resume_backfill`."""
    question = "Start the remaining runs of the backfill?"
    conditions = await read_conditions(
        store.client, store.places.backfill(check_name("schedule", name))
    )
    plan, backfill = await _plan_for_backfill(store, name, question)
    return evolve(
        plan,
        rows=[Change("Backfill", "paused", "running")],
        effects=[f"The backfill will start {runs_text(backfill.total - backfill.started)} more."],
        refusal="" if backfill.paused else "The backfill is not paused.",
        conditions=conditions,
    )


async def plan_backfill_cancel(store: ScheduleStore, name: str) -> Plan:
    """Plan `store.cancel_backfill`. Progress does not make it stale, but another backfill does."""
    question = "Cancel the backfill, including its unfinished runs?"
    plan, _ = await _plan_for_backfill(store, name, question)
    plan = evolve(
        plan,
        rows=[Change("Backfill", "unfinished", "cancelled")],
        effects=["Finished runs are not affected."],
    )
    return await with_schedule_approvals(store.job_space, plan, [name])


async def _plan_for_backfill(
    store: ScheduleStore, name: str, question: str
) -> tuple[Plan, Backfill]:
    """Return a plan that is bound to the present backfill, and that backfill."""
    key = store.places.backfill(check_name("schedule", name))
    kv = only(await store.client.get(key))
    backfill = await store.get_backfill(name)
    if kv is None or backfill is None:
        raise NoBackfill(name)
    plan = Plan(
        question=question,
        notes=[f"It has started {backfill.started} of {runs_text(backfill.total)}."],
        targets=kv.create_revision,
        conditions=[ops.created(key, "==", kv.create_revision)],
    )
    return plan, backfill


async def plan_occurrences(
    store: ScheduleStore, action: OccurrenceAction, occurrences: Iterable[str], **options: Any
) -> Plan:
    """Plan `store.act_on_occurrences`, for `apply_to_occurrences`. `details` is its dry run."""
    preview = await store.act_on_occurrences(action, occurrences, dry_run=True, **options)
    refusal = "" if preview.done else f"Nothing can be {PAST_TENSES[action]}."
    is_unmoved = all(each.before_unix_ms == each.after_unix_ms for each in preview.done)
    if action == "move" and preview.done and is_unmoved:
        refusal = "Choose another day or time."
    if refusal:
        question = f"{action.title()} {runs_text(len(preview.done) + len(preview.rejected))}?"
        return Plan(question=question, refusal=refusal, details=preview, prepared=preview)
    # A send depends on the settings too, and a repetition on the runs since the preview.
    names = sorted({outcome.name for outcome in preview.done}) if action == "send" else []
    key_of = store.places.state if options.get("again") else store.places.spec
    versions = [
        kv and kv.mod_revision for kv in await read_keys(store.client, [*map(key_of, names)])
    ]
    zone = options.get("zone") or "UTC"
    now_unix_ms = store.timer.now_unix_ms()
    times = [outcome.before_unix_ms for outcome in preview.done]
    first, last = (describe_day(local_time(end(times), zone), now_unix_ms) for end in (min, max))
    period = f"on {first}" if first == last else f"from {first} to {last}"
    scheduled = "scheduled " if action in ("send", "move") else ""
    again = " again" if options.get("again") else ""
    effects = [_OCCURRENCE_EFFECTS[action]]
    if new_times := [outcome.after_unix_ms for outcome in preview.done if outcome.after_unix_ms]:
        first, last = (
            describe_time(local_time(end(new_times), zone), now_unix_ms) for end in (min, max)
        )
        text = f"New time: {first}." if first == last else f"New times: from {first} to {last}."
        effects.insert(0, text)
    warnings = [*preview.warnings[:RUNS_SHOWN]]
    pipelines = {
        each.title or each.name for each in preview.done if each.runs.startswith("pipeline ")
    }
    if action == "skip" and pipelines:
        warnings.append(
            f"Pipelines that will not run: {', '.join(sorted(pipelines))}. Their days will be "
            "listed as missing."
        )
    return Plan(
        question=f"{action.title()} {runs_text(len(times))} {scheduled}{period}{again}?",
        effects=effects,
        warnings=warnings,
        details=preview,
        targets=(
            versions,
            [(each.occurrence, each.before_unix_ms, each.after_unix_ms) for each in preview.done],
        ),
        prepared=preview,
    )


async def apply_to_occurrences(
    store: ScheduleStore, plan: Plan, action: OccurrenceAction, **options: Any
) -> OccurrenceResult:
    """Act on the occurrences that a plan has accepted, unless their schedule has changed since."""
    preview: OccurrenceResult = plan.prepared
    accepted = [outcome.occurrence for outcome in preview.done]
    options["until_revision"] = preview.revision
    result = await store.act_on_occurrences(action, accepted, **options)
    return evolve(result, rejected=(*preview.rejected, *result.rejected))


def _describe_period(store: ScheduleStore, dues: Sequence[datetime]) -> str:
    days = (describe_day(due, store.timer.now_unix_ms()) for due in (dues[0], dues[-1]))
    return " to ".join(dict.fromkeys(days))
