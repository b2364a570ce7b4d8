"""Findings about skipped and late runs, and about failed and stalled pipelines. Pure functions."""

from collections.abc import Iterator

from coord.diagnostics.finding import Finding, error, note, warning
from coord.durations import span_text
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.run_info import due_text, local_time
from coord.workers.overview.run_health import RunHealth, ScheduleHealth, advanced_unix_ms
from coord.workers.reconcile.reconciler import conflict_text
from coord.workers.views.run_text import backfill_text

RECENT_MS = 7 * DAY_MS  # for so long, trouble that is over remains a note
PIPELINES_NAMED = 10


def run_findings(health: RunHealth, now_unix_ms: int) -> Iterator[Finding]:
    """Yield what is wrong with schedules and pipelines."""
    for each in health.schedules:
        yield from _schedule(each, now_unix_ms)
    for name in health.unreadable:
        yield error(f"schedule {name}", "cannot be read by this version, and never fires with it")
    for change in health.conflicts:
        yield warning(f"{change.kind} {change.name}", f"{conflict_text(change)}; see coord diff")
    for gate, why in health.gates:
        yield warning(f"gate {gate}", f"{why}; see coord gate show {gate}")
    for pipeline, run in health.failed[:PIPELINES_NAMED]:
        where = f" in stage {', '.join(run.causes)}" if run.causes else ""
        text = f"{run.title} has failed{where}; see coord pipeline show {pipeline}"
        yield warning(f"pipeline {pipeline}", text)
    for pipeline, run in health.stalled[:PIPELINES_NAMED]:
        idle = span_text(now_unix_ms - advanced_unix_ms(run))
        text = f"no stage of {run.title} has begun or ended for {idle}"
        yield warning(f"pipeline {pipeline}", f"{text}; see coord pipeline show {pipeline}")
    for found, what in ((health.failed, "have failed"), (health.stalled, "do not advance")):
        if more := len(found[PIPELINES_NAMED:]):
            yield warning("pipelines", f"at least {more} more {what}")


def _schedule(health: ScheduleHealth, now_unix_ms: int) -> Iterator[Finding]:
    name, state, missed = health.schedule.name, health.state, health.missed_deadline
    about, see = f"schedule {name}", f"see coord schedule runs {name}"
    if missed is not None and health.is_overdue:
        yield error(about, f"{missed.cause}; {see}")
    elif missed is not None and now_unix_ms - missed.deadline.at_unix_ms < RECENT_MS:
        yield note(about, f"has caught up after a missed deadline: {missed.cause}")
    last = due_text(local_time(state.last_skipped_unix_ms, health.schedule.rule.zone))
    if health.skipping:
        which = (
            last if health.skipping == 1 else f"{health.skipping} due times in a row, up to {last},"
        )
        yield warning(about, f"has skipped {which} because the previous run had not ended; {see}")
    elif state.last_skipped_unix_ms and now_unix_ms - state.last_skipped_unix_ms < RECENT_MS:
        yield note(about, f"has skipped due times: {state.skipped} so far, the last was {last}")
    if state.dropped and now_unix_ms - state.dropped_unix_ms < RECENT_MS:
        text = (
            f"a program of an older version has dropped waiting due times: {state.dropped} so far"
        )
        yield warning(about, f"{text}; see coord schedule intervals {name} --holes")
    if health.backfill is not None:
        finding = warning if health.backfill.paused else note
        yield finding(about, backfill_text(health.backfill))
