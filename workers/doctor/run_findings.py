"""Findings about lost runs, missed deadlines and failed pipelines. Pure functions."""

from collections.abc import Iterator

from attrs import evolve

from coord.doctor.finding import Finding, Remedy, Subject, error, fix, note, see, warning
from coord.workers.doctor.missed_runs import LostDue
from coord.workers.doctor.outdated_runs import OutdatedRuns
from coord.workers.doctor.run_health import RunHealth, ScheduleHealth
from coord.workers.doctor.waiting_runs import advise_merged_holes
from coord.workers.formatting.run_text import backfill_text
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.run_info import due_text, local_time
from coord.workers.pipelines.cause_codes import IMPOSSIBLE_GATE
from coord.workers.pipelines.replacement import describe_replacement
from coord.workers.pipelines.run import Run
from coord.workers.reconcile.reconciler import conflict_text

RECENT_MS = 7 * DAY_MS  # how long a past problem is still mentioned


def run_findings(health: RunHealth, now_unix_ms: int) -> Iterator[Finding]:
    """Yield the findings about schedules, failed pipelines and conflicting declarations."""
    for schedule_health in health.schedules:
        yield from _check_schedule(schedule_health, now_unix_ms)
    yield from map(_describe_lost_run, health.lost)
    yield from map(_describe_outdated_runs, health.outdated)
    yield from (runs.finding() for runs in health.incomplete)
    yield from (missed.finding() for missed in health.missed_corrections)
    yield from (stopped.finding() for stopped in health.stopped)
    yield from (work.finding() for work in health.outdated_work)
    failed_ids = {pipeline for pipeline, _ in health.failed}
    yield from (old.finding() for old in health.replaced.values() if old.id not in failed_ids)
    for name, stage, unix_ms in health.carried:
        if now_unix_ms - unix_ms < RECENT_MS:
            yield warning(
                Subject("schedule", name),
                f"stage {stage} has counted jobs that may be those of another run, so its runs may "
                "begin too early or late. Give the jobs a partition, or the stage a gate_timeout",
                remedy=see(f"schedule intervals {name} --outdated"),
            )
    for name in health.unreadable:
        text = "cannot be read by this version of coord, which will not run it"
        yield error(Subject("schedule", name), text).named("unrunnable")
    for change in health.conflicts:
        remedy = see("diff -A MODULE (or coord diff FILE)")
        finding = warning(Subject(change.kind, change.name), conflict_text(change), remedy=remedy)
        yield evolve(finding, reason=finding.summary).named("conflict")
    for pipeline, run in health.failed:
        yield _describe_failed_pipeline(health, pipeline, run)


def _describe_failed_pipeline(health: RunHealth, pipeline: str, run: Run) -> Finding:
    """Return the finding for a failed pipeline, with what must happen before or instead of a retry.

    Missing input and a gate's cause may quote user data, so alerts get only the plain summary.
    """
    where = f" in stage {', '.join(run.causes)}" if run.causes else ""
    summary = f"{run.title} has failed{where}"
    remedy = fix(f"pipeline retry {pipeline}")
    private_suffix = ""
    safe_remedy: Remedy = ()
    if replaced := health.replaced.get(pipeline):  # a retry would be refused
        summary += f", and {describe_replacement(replaced.replacement.run_id)}"
        remedy = see(f"schedule runs {run.schedule}")
    elif missing := health.missing.get(pipeline):
        private_suffix = f"; {missing}"
    elif cause := _find_impossible_gate(run):  # a retry alone would fail again
        private_suffix = f": {cause}. After that, use coord pipeline retry {pipeline}"
        remedy = ()
        safe_remedy = see(f"pipeline show {pipeline}")
    finding = evolve(
        warning(Subject("pipeline", pipeline), summary + private_suffix, remedy=remedy),
        reason=run.name + where,
        safe_summary=summary if private_suffix else "",
        safe_remedy=safe_remedy,
    )
    failure_times = (run.stages[name].since_unix_ms for name in run.causes if name in run.stages)
    return finding.named("failed", run.retries, max(failure_times, default=0))


def _find_impossible_gate(run: Run) -> str:
    """Return why the gate of a failed stage could not open; "" if no stage has failed so."""
    stages = run.stages.values()
    return next((stage.cause for stage in stages if stage.cause_code == IMPOSSIBLE_GATE), "")


def _describe_outdated_runs(runs: OutdatedRuns) -> Finding:
    summary = f"the run of {runs.first} is outdated"
    suffix = f"; {runs.count} runs are outdated in total" if runs.count > 1 else ""
    origin = runs.origin
    remedy = fix(f"schedule backfill {origin.schedule} --from {origin.day} --outdated --downstream")
    finding = warning(
        Subject("schedule", runs.first.schedule),
        f"{summary}, because {runs.reason}{suffix}",
        remedy=remedy,
    )
    finding = evolve(finding, safe_summary=summary + suffix)  # the reason may name a partition
    return finding.named("outdated", runs.count, runs.last_number)


def _describe_merged_runs(lost: LostDue) -> Finding:
    """Describe the holes of a late run that has read its interval."""
    name = lost.listed.schedule.name
    first = local_time(lost.first_unix_ms, lost.listed.schedule.rule.zone).isoformat()
    text = (
        f"the run of {due_text(lost.due)} did not take place, but a late run may include its work"
    )
    if lost.count > 1:
        text += f"; earlier ones: {lost.count - 1}"
    remedy = advise_merged_holes(name, first, lost.due.isoformat(), has_read_interval=True)
    finding = warning(Subject("schedule", name), text, remedy=remedy)
    return finding.named(lost.how, lost.due_unix_ms, lost.number)


def _describe_lost_run(lost: LostDue) -> Finding:
    if lost.may_be_covered:
        return _describe_merged_runs(lost)
    name = lost.listed.schedule.name
    due = due_text(lost.due)
    why = "it was not started in time" if lost.how == "missed" else "it expired while waiting"
    text = f"the run of {due} did not take place: {why}"
    remedy: Remedy = ()
    if lost.count > 1:
        text += f"; earlier ones: {lost.count - 1}"
        remedy += see(f"schedule intervals {name} --holes")
    if lost.first_unix_ms and lost.count > 1:
        first = local_time(lost.first_unix_ms, lost.listed.schedule.rule.zone).isoformat()
        remedy += fix(f"schedule backfill {name} --from {first} --missing")
    elif lost.is_for_now:
        remedy += fix(f"schedule run {name}")
    else:
        remedy += fix(f"schedule run {name} --due {lost.due.isoformat()}")
    if lost.listed.schedule.expires_ms:
        remedy += (f"if it is too late: coord acknowledge schedule {name}",)
    finding = warning(Subject("schedule", name), text, remedy=remedy)
    return finding.named(lost.how, lost.due_unix_ms, lost.number)


def _check_schedule(health: ScheduleHealth, now_unix_ms: int) -> Iterator[Finding]:
    """Yield findings about a schedule's missed deadline, skipped runs and backfill."""
    name = health.schedule.name
    state = health.state
    missed = health.missed_deadline
    about = Subject("schedule", name)
    remedy = see(f"schedule runs {name}")
    if missed is not None and health.is_overdue:
        yield error(about, missed.cause, remedy=remedy).named("overdue", missed.count)
    elif missed is not None and now_unix_ms - missed.deadline.at_unix_ms < RECENT_MS:
        yield note(about, f"{missed.cause}; that run or a later one has caught up")
    last_skipped = due_text(local_time(state.last_skipped_unix_ms, health.schedule.rule.zone))
    if state.last_skipped_unix_ms and now_unix_ms - state.last_skipped_unix_ms < RECENT_MS:
        yield note(about, f"has skipped runs: {state.skipped} so far, the last was {last_skipped}")
    if health.backfill is not None:
        yield note(about, backfill_text(health.backfill))
