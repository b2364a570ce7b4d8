"""Judges health, for `coord doctor`, the console, the metrics and so the alerts. Pure functions.

Stalled work (see `backlog`) is reported until it makes progress again. Lost work is reported until
it is repaired or acknowledged.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import zip_longest

from attrs import evolve

from coord.doctor.cluster_findings import (
    cluster_checks,
    off_text,
    version_findings,
)
from coord.doctor.finding import (
    Finding,
    Severity,
    Subject,
    error,
    fix,
    note,
    see,
    warning,
    with_scope,
)
from coord.durations import span_text
from coord.workers.builds.reports import build_findings
from coord.workers.doctor.acknowledgements import as_acknowledged, name_of
from coord.workers.doctor.backlog import (
    HORIZON_MS,
    PATIENCE_MS,
    WEEKEND_MS,
    stall_findings,
)
from coord.workers.doctor.causes import with_causes
from coord.workers.doctor.facts import Facts, QueueFacts
from coord.workers.doctor.import_failures import import_findings
from coord.workers.doctor.isolation import describe_failure, run_isolated
from coord.workers.doctor.relays import relay_findings
from coord.workers.doctor.run_findings import run_findings
from coord.workers.doctor.run_health import RunHealth
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.stored_fields import NEWEST_LEVEL, RELEASES, newer_parts
from coord.workers.jobs.lifecycle.error_kinds import last_failure
from coord.workers.jobs.queries.error_groups import ErrorGroup
from coord.workers.jobs.queries.queues import PAUSE
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.quota import QUEUE_PREFIX
from coord.workers.jobs.run_info import local_time
from coord.workers.jobs.states import State
from coord.workers.overview.values import Overview
from coord.workers.schedules.scheduler.plan import is_settled_ahead

__all__ = ["Finding", "Severity", "findings", "is_healthy"]

AHEAD_MS = 2_000  # difference to this machine's clock
SLOW_READ_MS = 250.0
QUOTA_SHARE = 0.8
CAUSES_LISTED = 5


def findings(facts: Facts) -> list[Finding]:
    """Return all findings, the most severe first, and effects after their cause."""
    all_findings = list[Finding]()
    for name, check in CHECKS.items():
        all_findings += run_isolated(name, partial(check, facts))
    all_findings = [
        as_acknowledged(finding, facts.acknowledgements, facts.unix_ms) for finding in all_findings
    ]
    try:
        return with_causes(all_findings, facts)
    except Exception as failure:  # noqa: BLE001 - it is reported as a finding
        return [*all_findings, describe_failure("causes", failure)]


def is_healthy(found: list[Finding]) -> bool:
    """Tell whether there are only notes."""
    return all(finding.severity is Severity.NOTE for finding in found)


def _format_jobs_are(count: int) -> str:
    """Return "1 job is" or "N jobs are"."""
    return f"{count} job is" if count == 1 else f"{count} jobs are"


def _check_members(facts: Facts) -> Iterator[Finding]:
    for name, found in cluster_checks(facts.members, facts.cluster):
        yield from run_isolated(name, found.__iter__)


def _check_bulk_actions(facts: Facts) -> Iterator[Finding]:
    text = "an import or bulk action was interrupted, and may block its schedules; undo it"
    for action in facts.abandoned:
        yield error(
            Subject("schedules"), f"{text} with coord schedule undo --action {action}", scope=action
        )


def _check_holds(facts: Facts) -> Iterator[Finding]:
    for hold in facts.holds:
        yield error(Subject("hold"), f"workers cannot start: {hold}").named("held")


def _check_quotas(facts: Facts) -> Iterator[Finding]:
    """Yield a warning for each quota that is full or nearly full."""
    closed_by = {QUEUE_PREFIX + queue.view.name: queue.view.shut for queue in facts.queues}
    for view in facts.quotas:
        if view.is_full:
            causes = ", ".join(sorted(closed_by.get(view.name, ())))
            drain_advice = f"open its queue (closed by {causes})" if causes else "add workers"
            advice = f"{drain_advice}, cancel jobs, or raise the quota: coord quota set {view.name}"
            # The command replaces the whole quota, so it needs each maximum.
            advice += " --max-jobs N" if view.quota.max_jobs else ""
            advice += " --max-bytes SIZE" if view.quota.max_bytes else ""
            text = f"is full ({view}), and rejects new jobs; {advice}"
            yield warning(Subject("quota", view.name), text).named("full")
        elif view.share >= QUOTA_SHARE:
            text = f"is {view.share:.0%} used ({view})"
            yield warning(Subject("quota", view.name), text).named("nearly_full")


def _check_store(facts: Facts) -> Iterator[Finding]:
    """Yield a finding if the store does not answer, or if its reads are slow."""
    if facts.store_error:
        yield error(Subject("store"), f"does not answer: {facts.store_error}", scope="unreachable")
    if facts.read_ms and (median := facts.read_ms[len(facts.read_ms) // 2]) > SLOW_READ_MS:
        yield warning(Subject("store"), f"a read takes {median:.0f} ms", scope="slow")


# --- workers and queues -------------------------------------------------------------------------


def _check_imports(facts: Facts, overview: Overview) -> Iterable[Finding]:
    return import_findings(facts.import_failures, overview.workers, facts.unix_ms)


def _check_stalls(facts: Facts, overview: Overview) -> Iterator[Finding]:
    """Yield the stalled backlogs, and an error if a steward is needed but missing."""
    now = facts.unix_ms
    stalled = [backlog for backlog in facts.backlogs if backlog.is_stalled(now)]
    # The hold is already reported as the error, so its effects are only notes.
    if facts.holds:
        yield note(
            Subject("hold"), "waiting workers are not listed; queues and schedules are stopped"
        )
        yield from (
            note(finding.subject, finding.summary, remedy=finding.remedy)
            for finding in stall_findings(stalled, now)
        )
        return
    if not overview.steward:
        is_steward_needed = any(
            "steward" in (backlog.about, *backlog.awaits) for backlog in stalled
        )
        is_overdue = any(now - worker.started_unix_ms > PATIENCE_MS for worker in overview.workers)
        if is_steward_needed or is_overdue:
            text = (
                "no worker is the steward, so delayed jobs, limits, schedules and pipelines are"
                " stalled"
            )
            text += f"; live workers: {len(overview.workers)}"
            yield error(Subject("steward"), text, remedy=fix("worker start -A MODULE"))
    yield from stall_findings(stalled, now)


def _check_workers(facts: Facts, overview: Overview) -> Iterator[Finding]:
    """Yield findings about the workers' versions, warnings, shutdowns and clocks."""
    if not overview.workers:
        yield note(Subject("workers"), "no workers are running")
    versions = {worker.name: worker.version for worker in overview.workers}
    yield from version_findings("workers", versions)
    yield from _check_format_level(facts.limiting_workers, overview)
    for worker in overview.workers:
        about = Subject("worker", worker.name)
        if worker.version_fault:
            yield error(about, worker.version_fault, scope="version")
        for text, kind in zip_longest(worker.warnings, worker.warning_kinds, fillvalue=""):
            finding = warning(about, text, scope=kind).named("strained")
            # After the colon, a worker may quote an exception of the application.
            yield evolve(finding, safe_summary=text.partition(": ")[0])
        if worker.ending:
            yield note(about, f"was asked to {worker.ending}; it holds {worker.held} jobs")
        times = [worker.started_unix_ms, *(job.started_unix_ms for job in worker.jobs)]
        ahead_ms = max(times) - facts.unix_ms
        if abs(worker.clock_ahead_ms) >= AHEAD_MS:
            yield warning(
                about,
                f"its clock is {off_text(worker.clock_ahead_ms)} the members' clocks",
                scope="clock",
            )
        elif ahead_ms > AHEAD_MS:
            text = f"its clock is at least {span_text(ahead_ms)} ahead of this machine's"
            yield warning(about, text, scope="clock")


def _check_format_level(workers: tuple[str, ...], overview: Overview) -> Iterator[Finding]:
    """Yield a finding if workers keep the format level down.

    That is normal in an upgrade. It is an error if schedules already use the newest level, because
    a steward of the previous release starts their runs without the options that it does not know.
    """
    if not workers:
        return
    cause = f"is kept below {NEWEST_LEVEL} by {_join_names(workers)}"
    advice = (
        f"run these workers with coord {RELEASES[NEWEST_LEVEL]} or later, without --format-level"
    )
    schedules = (view.schedule for view in overview.schedules)
    if affected := [schedule.name for schedule in schedules if any(newer_parts(schedule))]:
        effect = f"new options of these schedules may be ignored: {_join_names(affected)}"
        yield error(Subject("format", "level"), f"{cause}, so {effect}; {advice}")
    else:
        yield note(Subject("format", "level"), f"{cause}, so new features are rejected; {advice}")


def _join_names(names: Sequence[str]) -> str:
    return ", ".join(names[:CAUSES_LISTED]) + (", ..." if len(names) > CAUSES_LISTED else "")


def _check_queues(facts: Facts) -> Iterator[Finding]:
    stalled = _find_stalled_subjects(facts)
    for queue in facts.queues:
        yield from _check_queue(facts, queue, stalled)


def _find_stalled_subjects(facts: Facts) -> set[str]:
    """Return the subjects for which `_check_stalls` reports a problem."""
    backlogs = () if facts.holds else facts.backlogs
    return {backlog.about for backlog in backlogs if backlog.is_stalled(facts.unix_ms)}


def _check_queue(facts: Facts, queue: QueueFacts, reported_subjects: set[str]) -> Iterator[Finding]:
    """Yield findings for a queue that is closed, unserved, or has suspended or future jobs.

    The note about a closed or unserved queue is omitted for `reported_subjects`.
    """
    view = queue.view
    about = Subject("queue", queue.view.name)
    ready = view.counts[State.READY]
    parked = view.counts[State.PARKED]
    if queue.oldest and (ahead_ms := queue.oldest.created_unix_ms - facts.unix_ms) > AHEAD_MS:
        text = (
            f"its first job has an enqueue time {span_text(ahead_ms)} in the future: the machines'"
            " clocks differ"
        )
        yield warning(about, text)
    if str(about) not in reported_subjects and (
        view.shut or ((ready or parked) and not queue.served_by)
    ):
        closed_text = f"is closed by {', '.join(sorted(view.shut))}"
        state_text = closed_text if view.shut else "no live worker runs this queue"
        counts = f"{_format_jobs_are(ready)} ready" + (f", {parked} parked" if parked else "")
        yield Finding(
            Severity.NOTE, about, f"{state_text}; {counts}", view.shut.get(PAUSE.decode(), "")
        )
    # `facts.flows` reports suspended jobs by cause, but `quick_facts` does not read it.
    if view.suspended and not any(finding.problem == "suspended" for finding in facts.flows):
        text = f"{_format_jobs_are(view.suspended)} suspended until a fix or a decision"
        yield warning(about, text, remedy=see("errors")).named("suspended", view.suspended)


def _check_unrunnable(facts: Facts, overview: Overview) -> Iterator[Finding]:
    """Yield an error for each unrunnable schedule or handler, and a note for waiting jobs.

    A deployment may still bring the jobs' function, so they become a problem only as a backlog.
    But if every worker has the function and refuses the values, that is an error immediately.
    """
    stalled = _find_stalled_subjects(facts)
    for unrunnable in overview.unrun:
        if not unrunnable.jobs:
            finding = error(unrunnable.subject, unrunnable.text).named("unrunnable")
            yield evolve(finding, reason=f"{unrunnable.name} {unrunnable.why}")
        elif unrunnable.has_bad_arguments:
            if unrunnable.about not in stalled:
                yield error(
                    unrunnable.subject, unrunnable.text, scope=f"{unrunnable.name}/waiting"
                ).named("unrunnable", unrunnable.jobs)
        elif unrunnable.about not in stalled:
            yield note(unrunnable.subject, unrunnable.text)


def _check_expired_jobs(facts: Facts) -> Iterator[Finding]:
    """Yield a finding for each queue in which jobs have recently expired.

    An expiry is often intended, so the warning becomes a note once the function succeeds again. For
    several expired jobs, `WEEKEND_MS` must also have passed.
    """
    for queue, expired in facts.expiries.items():
        ago_ms = max(0, facts.unix_ms - expired.unix_ms)
        if ago_ms >= HORIZON_MS:
            continue
        finding = warning(Subject("queue", queue), "").named(
            "expired", expired.unix_ms, expired.count
        )
        acknowledgement = facts.acknowledgements.get(name_of(finding))
        count = expired.count
        if acknowledgement and acknowledgement.extent and acknowledgement.extent[-1] < count:
            count -= acknowledgement.extent[-1]
        jobs = "1 job has" if count == 1 else f"{count} jobs have"
        text = (
            f"{jobs} expired without running, most recently {expired.name} {span_text(ago_ms)} ago"
        )
        remedy = see(f"job list {queue} --state expired")
        success = facts.successes.get(expired.name)
        if success and success.unix_ms >= expired.unix_ms and (count == 1 or ago_ms >= WEEKEND_MS):
            yield note(finding.subject, text, remedy=remedy)
        else:
            yield evolve(finding, summary=text, remedy=remedy)


def _has_unknown_function(status: JobStatus) -> bool:
    """Tell whether a job last failed because its worker did not have the function."""
    failure = status.ending or (last_failure(status.job) if status.job else None)
    return failure is not None and cause_codes.code_of(failure) == cause_codes.UNKNOWN_FUNCTION


def _check_dead_queues(facts: Facts, overview: Overview) -> Iterator[Finding]:
    groups = defaultdict[str, list[ErrorGroup]](list)
    for group in overview.errors:
        groups[group.queue].append(group)
    for queue in facts.queues:
        yield from _check_dead_functions(queue, groups[queue.view.name])


def _check_dead_functions(queue: QueueFacts, groups: list[ErrorGroup]) -> Iterator[Finding]:
    """Yield findings about dead jobs: by function if they were read that way, else together."""
    about = Subject("queue", queue.view.name)
    if not queue.by_function:
        yield from _check_dead_jobs(about, queue, groups)
    for name, part in queue.by_function.items():
        own_groups = [group for group in groups if group.name == name]
        yield from with_scope(name, _check_dead_jobs(about, part, own_groups))


def _describe_dead_group(group: ErrorGroup) -> str:
    message = group.message or group.text
    is_example = message != group.text and group.dead + group.retrying > 1
    return f"{group.dead} x {message}" + (" (example)" if is_example else "")


def _check_dead_jobs(
    about: Subject, queue: QueueFacts, groups: list[ErrorGroup]
) -> Iterator[Finding]:
    """Yield findings about the dead jobs of a queue, with their errors and advice."""
    dead_count = queue.view.counts[State.DEAD]
    if not dead_count:
        return
    if queue.is_repaired:
        yield note(
            about,
            f"{_format_jobs_are(dead_count)} dead, but the work has since been run again, or is "
            "no longer needed",
        )
        return
    end_times = (status.ending.ended_unix_ms for status in queue.dead if status.ending)
    extent = (dead_count, max((*end_times, queue.last_dead_unix_ms)))
    missing_functions = sorted(
        {status.name for status in queue.dead if _has_unknown_function(status)}
    )
    if missing_functions:
        text = f"jobs failed because workers have no function named {', '.join(missing_functions)}"
        text += ": start workers with the application that declares it"
        yield evolve(error(about, text), reason=text).named("dead", *extent)
    shown_groups = [group for group in groups if group.dead and not group.is_stopped][
        :CAUSES_LISTED
    ]
    lines = [_describe_dead_group(group) for group in shown_groups]
    if (other_count := dead_count - sum(group.dead for group in shown_groups)) > 0:
        lines.append(
            f"{other_count} x other errors" if shown_groups else "not yet grouped by their errors"
        )
    names = ", ".join(
        sorted({group.name for group in shown_groups} or {status.name for status in queue.dead})[
            :CAUSES_LISTED
        ]
    )
    text = f"{_format_jobs_are(dead_count)} dead ({names})"
    if queue.blocked_keys:
        at_least = "at least " * (dead_count > len(queue.dead))  # only a sample was checked
        blocked = _format_jobs_are(sum(key.jobs for key in queue.blocked_keys))
        text += f", and {at_least}{blocked} blocked by an order key until a retry or a deletion"
        lines += [
            f"order key {key.key} is blocked by {key.dead_job.id}"
            for key in queue.blocked_keys[:CAUSES_LISTED]
        ]
    remedy = see("errors")
    if queue.replay_risk:
        text += f"; {queue.replay_risk}. Delete superseded jobs, because a retry could overwrite"
        text += " newer data"
    elif queue.failed_push_unix_ms:
        # Only the latest day is named, so that nobody sends old pushes by accident.
        day = local_time(queue.failed_push_unix_ms, "UTC").date()
        remedy += fix(
            f"schedule occurrences send {day} --outcome failed --search {queue.view.name}"
        )
        remedy += ("if it is too late: coord errors --discard ID",)
    else:
        remedy += fix("errors --retry ID")
    finding = warning(about, text, "\n".join(lines), remedy=remedy)
    yield evolve(finding, reason=names).named("dead", *extent)


# --- schedules and limits -----------------------------------------------------------------------


def _check_schedules(facts: Facts, overview: Overview) -> Iterator[Finding]:
    """Yield a note about paused schedules, and an error for each that a wrong clock blocks."""
    if paused := [listed.schedule for listed in overview.schedules if listed.schedule.paused]:
        longest_paused = min(paused, key=lambda schedule: schedule.edited_unix_ms)
        since = span_text(max(0, facts.unix_ms - longest_paused.edited_unix_ms))
        yield note(
            Subject("schedules"),
            f"{len(paused)} paused; {longest_paused.name} for at least {since}",
        )
    for listed in overview.schedules:
        if is_settled_ahead(listed.state, facts.unix_ms):
            until = span_text(listed.state.settled_unix_ms - facts.unix_ms)
            text = (
                f"will not run for the next {until}, because a clock was wrong; the steward"
                " corrects this"
            )
            yield error(Subject("schedule", listed.schedule.name), text).named("settled_ahead")


def _check_limits(facts: Facts) -> Iterator[Finding]:
    """Yield a note for each full or paused limit for which jobs are waiting."""
    for limit in facts.limits:
        if limit.waiting_count and limit.room == 0:
            state = "is paused by a job" if limit.is_paused else "is full"
            waiting = f"{_format_jobs_are(limit.waiting_count)} waiting for it"
            yield note(Subject("limit", limit.name), f"{state}; {waiting}")


def gate_findings(health: RunHealth, now_unix_ms: int) -> Iterator[Finding]:
    """Yield a warning for each gate that is stuck, or that was manually opened and left open."""
    for name, why in health.gates:
        finding = warning(Subject("gate", name), why, remedy=see(f"gate show {name}"))
        yield evolve(finding, reason=why).named("stuck")
    for gate, state in health.open:
        if state.by_hand and gate.rearm != "never":
            since = span_text(now_unix_ms - state.since_unix_ms)
            text = f"was opened manually {since} ago, and lets every job pass until it is closed"
            finding = warning(
                Subject("gate", gate.name), text, remedy=fix(f"gate shut {gate.name}")
            )
            yield finding.named("held_open", state.openings)


# --- all checks ---------------------------------------------------------------------------------

_Check = Callable[[Facts], Iterable[Finding]]


def _with_overview(check: Callable[[Facts, Overview], Iterable[Finding]]) -> _Check:
    """Return a check that is skipped if the overview could not be read."""
    return lambda facts: check(facts, facts.overview) if facts.overview else ()


CHECKS: dict[str, _Check] = {
    "members": _check_members,
    "store": _check_store,
    "bulk_actions": _check_bulk_actions,
    "holds": _check_holds,
    "imports": _with_overview(_check_imports),
    "stalls": _with_overview(_check_stalls),
    "workers": _with_overview(_check_workers),
    "queues": _check_queues,
    "dead_jobs": _with_overview(_check_dead_queues),
    "unrunnable": _with_overview(_check_unrunnable),
    "expired_jobs": _check_expired_jobs,
    "schedules": _with_overview(_check_schedules),
    "runs": lambda facts: run_findings(facts.runs, facts.unix_ms),
    "gates": lambda facts: gate_findings(facts.runs, facts.unix_ms),
    "limits": _check_limits,
    "quotas": _check_quotas,
    "reads": lambda facts: (*facts.flows, *facts.found, *facts.protections, *facts.disk_usage),
    "relays": lambda facts: relay_findings(facts.relays, facts.unix_ms),
    "builds": lambda facts: build_findings(facts.builds, facts.unix_ms),
}
"""The checks that judge the facts, by name. See `READING_CHECKS` for those that read the store."""
