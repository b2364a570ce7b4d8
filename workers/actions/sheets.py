"""The plan for applying an import or a bulk edit of schedules."""

from attrs import evolve

from coord.workers.actions.approvals import with_schedule_approvals
from coord.workers.actions.plan import Plan
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job_space import JobSpace
from coord.workers.schedules.bulk_actions.action_plans import Planned
from coord.workers.schedules.edits.edits import OLD_RUNS
from coord.workers.schedules.pauses.stops import has_same_settings
from coord.workers.schedules.scheduler.unfinished_runs import read_unfinished_runs
from coord.workers.schedules.sheets.changes import ChangePlan
from coord.workers.schedules.sheets.schedule_labels import schedule_label

SCHEDULES_LISTED = 20


async def plan_changes(
    job_space: JobSpace, changes: ChangePlan, *, stop_runs: bool, stop_paused_runs: bool = False
) -> Plan:
    """Plan to apply `changes`. `stop_paused_runs` is `stop_runs` without corrected schedules.

    `prepared` is `changes` without its warnings about unfinished runs, which the notes replace.
    Runs start and end all the time, so the token covers only what will be done to them.
    """
    now_unix_ms = job_space.timer.now_unix_ms()
    stopping = [row for row in changes.planned if row.stops_it(now_unix_ms)]
    corrected = [row for row in changes.planned if _is_correction(row, now_unix_ms)]
    effects = []
    notes = []
    stopped_names = []
    for rows, subject, is_stopped, otherwise in (
        (stopping, "paused and removed", stop_runs or stop_paused_runs, "continue"),
        (corrected, "corrected", stop_runs, "continue with the old text"),
    ):
        if rows:
            outcome = "are stopped" if is_stopped else otherwise
            effects.append(f"Unfinished runs of {subject} schedules {outcome}.")
            notes += await _describe_runs(job_space, rows, is_stopped=is_stopped)
            stopped_names += [row.name for row in rows if is_stopped]
    shown = evolve(
        changes,
        changes=tuple(
            evolve(row, warnings=tuple(text for text in row.warnings if text != OLD_RUNS))
            for row in changes.changes
        ),
    )
    created = sum(change.is_new for change in changes.changes)
    changed = len(changes.changes) - created
    removal = f", and remove {len(changes.removed)}" if changes.removed else ""
    refusal = "" if changes.planned or changes.recorded else "Nothing would change."
    only_pauses = all(
        row.stops_it(now_unix_ms) and has_same_settings(row.before, row.after)
        for row in changes.planned
    )
    plan = Plan(
        question=f"Create {created} and change {changed} schedules{removal}?",
        effects=effects,
        notes=notes,
        refusal=f"Nothing is changed: {changes.bad_rows[0]}" if changes.bad_rows else refusal,
        targets=(
            shown.fingerprint,
            [(row.name, row.choice) for row in changes.conflicts],
            [(row.name, row.revision) for row in changes.recorded],
        ),
        only_stops=bool(stopping) and only_pauses and not changes.conflicts,
        prepared=shown,
    )
    return await with_schedule_approvals(job_space, plan, stopped_names)


def _is_correction(row: Planned, now_unix_ms: int) -> bool:
    """Tell whether a schedule stays active, and starts something else from now on."""
    if row.before is None or row.after is None or row.stops_it(now_unix_ms):
        return False
    return not row.before.starts_the_same(row.after)


async def _describe_runs(
    job_space: JobSpace, rows: list[Planned], *, is_stopped: bool
) -> list[str]:
    """Return a sentence for each of the first schedules that have unfinished runs."""
    found = await with_each(rows, lambda row: read_unfinished_runs(job_space, row.name))
    outcome = "will be stopped" if is_stopped else "will continue"
    notes = []
    for row, runs in zip(rows, found, strict=True):
        if runs:
            count = "1 unfinished run" if len(runs) == 1 else f"{len(runs)} unfinished runs"
            retrying = ", retrying after an error," if runs[-1].error else ""
            label = schedule_label(row.before) if row.before else row.name
            notes.append(f"{label}: {count}{retrying} {outcome}.")
    if more := notes[SCHEDULES_LISTED:]:
        notes[SCHEDULES_LISTED:] = [f"The runs of {len(more):,} more schedules {outcome}."]
    return notes
