"""Finds everything that needs the attention of a person, with the actions that can help.

These are the findings of `coord doctor`, and gates and pipelines that wait for an approval.
"""

from collections import defaultdict
from collections.abc import Container, Iterator
from typing import Annotated

import msgspec

from coord.doctor.finding import Finding, Severity, Subject
from coord.errors import Refused
from coord.workers.console.console import Console
from coord.workers.console.offers import (
    Offer,
    build_catch_up_offer,
    build_close_offer,
    build_continue_offer,
    build_queue_offers,
    build_recompute_offer,
    build_retry_offer,
)
from coord.workers.doctor.facts import quick_facts
from coord.workers.doctor.findings import findings
from coord.workers.doctor.missed_runs import LostDue
from coord.workers.doctor.run_health import RunHealth
from coord.workers.formatting.pipeline_text import at_work
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.run_info import RunLabel
from coord.workers.jobs.states import State
from coord.workers.overview.values import Overview
from coord.workers.pipelines.run import RUN_ENDED, Run, label_of
from coord.workers.schedules.manual_runs.overdue import STEWARD_DELAY_MS
from coord.workers.schedules.sheets.schedule_labels import schedule_label

SHOWN_MAX = 200  # findings, and as many approvals
ACKNOWLEDGED = "acknowledged"
_SEVERITY_ORDER = ("error", "warning", "waits", ACKNOWLEDGED)


class Seen(msgspec.Struct, frozen=True):
    """A problem as it was shown; see `Finding`."""

    about: Annotated[str, msgspec.Meta(min_length=1, max_length=500)]
    problem: Annotated[str, msgspec.Meta(pattern="^[a-z_]{0,40}$")]
    extent: Annotated[tuple[int, ...], msgspec.Meta(max_length=8)] = ()
    scope: Annotated[str, msgspec.Meta(max_length=500)] = ""


class Need(msgspec.Struct, frozen=True):
    """Something that needs attention.

    Attributes:
        severity: "error", "warning", "waits" (for an approval) or "acknowledged".
        kind: "queue", "schedule", "gate", "pipeline", "worker", "member" or another word.
        name: its name; "" if there is only one of its kind.
        texts: what is wrong.
        details: more text, which may contain user data.
        offers: actions that can help.
        title: the name to show instead of `name`, if any.
        dead: the number of dead jobs, if it is a queue.
        suspended: the number of suspended jobs, if it is a queue.
        problems: those of its problems that can be acknowledged, or are.
        count: the number of subjects it represents; more than 1 only for the kind "others".
        pattern: the same for needs that differ only in names and numbers.
        cause: the kind and name of the need that explains it; "" for none.
        run: its name and scheduled time, if it is a pipeline.
    """

    severity: str
    kind: str
    name: str
    texts: tuple[str, ...]
    details: tuple[str, ...] = ()
    offers: tuple[Offer, ...] = ()
    title: str = ""
    dead: int = 0
    suspended: int = 0
    problems: tuple[Seen, ...] = ()
    count: int = 1
    pattern: str = ""
    cause: str = ""
    run: RunLabel | None = None


async def find_needs(console: Console, overview: Overview) -> list[Need]:
    """Return everything that needs attention, worst first, and then what is acknowledged."""
    facts = await quick_facts(console.jobs, overview)
    unacknowledged = defaultdict[Subject, list[Finding]](list)
    acknowledged = defaultdict[Subject, list[Finding]](list)
    for finding in findings(facts):
        if finding.acknowledged_by or finding.severity is not Severity.NOTE:
            (acknowledged if finding.acknowledged_by else unacknowledged)[finding.subject].append(
                finding
            )
    subjects = _Subjects(
        overview, facts.runs, {queue.view.name for queue in facts.queues if queue.replay_risk}
    )
    approvals = [
        *_find_gate_approvals(facts.runs),
        *await _find_pipeline_approvals(console, facts.runs),
    ]
    needs = _truncate_needs(approvals)
    for group in (unacknowledged, acknowledged):
        shown_needs = _truncate_needs(
            [subjects.build_need(subject, group[subject]) for subject in sorted(group, key=str)]
        )
        needs += map(subjects.with_offers, shown_needs)
    # Sort a cause as if it were as severe as its worst effect, and before that effect.
    ranks = defaultdict[str, int](lambda: len(_SEVERITY_ORDER))
    for effect in (need for need in needs if need.cause):
        ranks[effect.cause] = min(ranks[effect.cause], _SEVERITY_ORDER.index(effect.severity))

    def sort_key(need: Need) -> tuple[object, ...]:
        rank = _SEVERITY_ORDER.index(need.severity)
        if need.severity != ACKNOWLEDGED:
            rank = min(rank, ranks[f"{need.kind} {need.name}".strip()])
        return rank, bool(need.cause), -need.dead, need.kind == "others", need.kind, need.name

    return sorted(needs, key=sort_key)


def find_overdue_pushes(overview: Overview, needs: list[Need]) -> list[Need]:
    """Return a need for each overdue schedule that has none yet.

    The doctor waits for ten minutes, so that a deployment alerts nobody. A person who is looking
    at the overview should not be told meanwhile that there is no problem.
    """
    reported = {f"{need.kind} {need.name}" for need in needs}
    reported.update(seen.about for need in needs for seen in need.problems)
    text = "is overdue" if overview.workers else "is overdue, because no worker is running"
    return _truncate_needs(
        [
            Need(
                severity="warning",
                kind="schedule",
                name=listed.schedule.name,
                texts=(text,),
                title=schedule_label(listed.schedule),
                pattern="warning schedule overdue",
            )
            for listed in overview.schedules
            if listed.next_unix_ms is not None
            and listed.next_unix_ms < overview.unix_ms - STEWARD_DELAY_MS
            and f"schedule {listed.schedule.name}" not in reported
        ]
    )


def _truncate_needs(needs: list[Need]) -> list[Need]:
    """Limit a list to SHOWN_MAX needs, and add summaries of the omitted needs.

    Needs are picked round-robin by `pattern`, so that one widespread problem does not hide others.
    """
    needs_by_pattern = defaultdict[str, list[Need]](list)
    for need in needs:
        needs_by_pattern[need.pattern].append(need)
    turns = sorted(
        (
            (turn, need)
            for similar_needs in needs_by_pattern.values()
            for turn, need in enumerate(similar_needs)
        ),
        key=lambda turn_and_need: (
            turn_and_need[0],
            bool(turn_and_need[1].cause),
            _SEVERITY_ORDER.index(turn_and_need[1].severity),
        ),
    )
    shown_needs = [need for _, need in turns[:SHOWN_MAX]]
    omitted_by_pattern = defaultdict[str, list[Need]](list)
    patterns = {need.pattern for need in shown_needs}
    for _, need in turns[SHOWN_MAX:]:
        omitted_by_pattern[need.pattern if need.pattern in patterns else ""].append(need)
    summaries = [
        _summarize_omitted(pattern, omitted) for pattern, omitted in omitted_by_pattern.items()
    ]
    return shown_needs + summaries


def _summarize_omitted(pattern: str, omitted: list[Need]) -> Need:
    return Need(
        omitted[0].severity,
        "others",
        "",
        (f"{len(omitted)} more; coord doctor lists them all",),
        problems=tuple(*need.problems for need in omitted),
        count=len(omitted),
        pattern=pattern,
        cause=omitted[0].cause if pattern else "",
    )


class _Subjects:
    """An index of the queues, schedules, pipelines and gates that findings refer to."""

    def __init__(
        self, overview: Overview, runs: RunHealth, unsafe_to_retry: Container[str] = ()
    ) -> None:
        self._unsafe_to_retry = unsafe_to_retry
        self._queues = {f"queue {queue.name}": queue for queue in overview.queues}
        self._error_texts = defaultdict[str, list[str]](list)
        for group in overview.errors:
            if group.dead:
                self._error_texts[f"queue {group.queue}"].append(group.text)
        self._runs = {f"pipeline {key}": run for key, run in (*runs.failed, *runs.stalled)}
        self._lost_runs: dict[tuple[str, str], LostDue] = {
            (lost_run.listed.schedule.name, lost_run.how): lost_run for lost_run in runs.lost
        }
        self._schedules = {listed.schedule.name: listed for listed in runs.schedules}
        self._origins = {outdated.first.schedule: outdated.origin for outdated in runs.outdated}
        self._held_open_gates = {gate.name: gate for gate, _ in runs.open}

    def build_need(self, subject: Subject, subject_findings: list[Finding]) -> Need:
        """Return the need for the findings of one subject."""
        about = str(subject)
        queue = self._queues.get(about)
        run = self._runs.get(about)
        title = run.title if run else ""
        if subject.kind == "schedule" and subject.name in self._schedules:
            title = schedule_label(self._schedules[subject.name].schedule)
        details = tuple(
            dict.fromkeys(
                filter(None, (_format_detail(finding, queue) for finding in subject_findings))
            )
        )
        # Findings name a command. The page has links and buttons instead.
        texts = tuple(finding.summary for finding in subject_findings)
        worst_severity = min(
            (finding.severity.value for finding in subject_findings),
            key=lambda level: level != "error",
        )
        severity = ACKNOWLEDGED if subject_findings[0].acknowledged_by else worst_severity
        cause = (
            subject_findings[0].cause if all(finding.cause for finding in subject_findings) else ""
        )
        # Messages differ from job to job, so dead jobs are compared by their kinds of error.
        other_details = (
            _format_detail(finding, queue)
            for finding in subject_findings
            if finding.problem != "dead" or finding.acknowledged_by
        )
        shape = (
            *map(_identify_problem, subject_findings),
            *self._error_texts[about],
            *other_details,
        )
        return Need(
            severity=severity,
            kind=subject.kind,
            name=subject.name,
            texts=texts,
            details=details,
            pattern=" ".join((severity, subject.kind, cause, *shape)),
            cause=cause,
            title=title,
            run=label_of(run) if run else None,
            dead=queue.counts[State.DEAD] if queue else 0,
            suspended=queue.suspended if queue else 0,
            problems=tuple(
                Seen(about, finding.problem, finding.extent, finding.scope)
                for finding in subject_findings
                if finding.problem
            ),
        )

    def with_offers(self, need: Need) -> Need:
        """Return a need with the actions that can help."""
        if need.kind == "others":
            return need
        problems = {seen.problem for seen in need.problems}
        offers = [*self._find_offers(Subject(need.kind, need.name), problems)]
        offers += [
            build_continue_offer(need.name, seen.scope, failed=seen.problem == "partial_run")
            for seen in need.problems
            if seen.problem in ("stopped_run", "partial_run") and need.kind == "schedule"
        ]
        return msgspec.structs.replace(need, offers=tuple(offers))

    def _find_offers(self, subject: Subject, problems: set[str]) -> Iterator[Offer]:
        about = str(subject)
        name = subject.name
        if about in self._queues:
            may_retry = name not in self._unsafe_to_retry
            yield from build_queue_offers(self._queues[about], may_retry=may_retry)
        if "failed" in problems:
            yield build_retry_offer(name, self._runs[about])
        if subject.kind == "schedule":
            lost_runs = [self._lost_runs[name, how] for how in problems & {"missed", "expired"}]
            yield from map(
                build_catch_up_offer,
                sorted(lost_runs, key=lambda lost_run: lost_run.due_unix_ms)[-1:],
            )
        if "outdated" in problems and name in self._origins:
            yield build_recompute_offer(self._origins[name])
        if "held_open" in problems:
            yield build_close_offer(self._held_open_gates[name])


def _identify_problem(finding: Finding) -> str:
    """Return a text that is the same for problems that differ only in subjects and numbers."""
    if finding.problem or finding.scope:
        return f"{finding.problem}/{finding.scope}/{finding.reason}"
    return finding.summary


def _format_detail(finding: Finding, queue: QueueView | None) -> str:
    if author := finding.acknowledged_by:
        return f"Acknowledged by {author}" + (f": {finding.detail}" if finding.detail else "")
    is_paused = queue and "pause" in queue.shut and finding.scope == "paused"
    return _describe_pause(queue) if queue and is_paused else finding.detail


def _describe_pause(queue: QueueView) -> str:
    reason = queue.shut["pause"]
    if reason == f"by {queue.paused_by}":  # the console's default would repeat the name
        return f"Paused {reason}"
    paused = f"Paused by {queue.paused_by}" if queue.paused_by else "Paused"
    return f"{paused}: {reason}" if reason else paused


def _find_gate_approvals(runs: RunHealth) -> Iterator[Need]:
    """Yield a `Need` for each closed gate that waits for a signal."""
    for explanation in runs.shut:
        if explanation.signals:
            gate = explanation.gate
            backlog = (
                f"; {_describe_ready_jobs(explanation.ready)} behind the gate" if gate.queue else ""
            )
            path = f"/api/v1/gates/{gate.name}/signal"
            yield Need(
                severity="waits",
                kind="gate",
                name=gate.name,
                texts=(
                    f"waiting for someone to approve {' and '.join(explanation.signals)}{backlog}",
                ),
                details=(gate.note,) if gate.note else (),
                offers=tuple(
                    Offer(f"Approve {signal}", path, {"signal": signal})
                    for signal in explanation.signals
                ),
                pattern=f"waits gate {explanation.signals} {gate.note}",
            )


async def _find_pipeline_approvals(console: Console, runs: RunHealth) -> list[Need]:
    """Return a `Need` for each idle, unfinished pipeline that waits for a signal."""

    async def find_need(id_and_run: tuple[str, Run]) -> Need | None:
        pipeline_id, run = id_and_run
        try:
            if not (await console.pipelines.spec(pipeline_id)).signal_names:
                return None
            explanation = await console.pipelines.explain(pipeline_id, brief=True)
        except Refused:
            return None  # it was removed in the meantime
        signals = dict.fromkeys(*stage.signals for stage in explanation.stages)
        approvals = [*stage.approvals for stage in explanation.stages]
        path = f"/api/v1/pipelines/{pipeline_id}"
        texts = (f"waits: {explanation.waits_for}",)
        offers = tuple(
            Offer(f"{verb} {name}", f"{path}/{action}", {"name": name}, subject=run.title)
            for verb, action, names in (
                ("Approve", "signals", signals),
                ("Reject", "reject", approvals),
            )
            for name in names
        )
        need = Need(
            severity="waits",
            kind="pipeline",
            name=pipeline_id,
            texts=texts,
            details=(),
            offers=offers,
            title=run.title,
            run=label_of(run),
        )
        pattern = f"waits pipeline {run.name} {list(signals)}"
        return msgspec.structs.replace(need, pattern=pattern) if offers else None

    waiting = [
        (pipeline_id, run)
        for pipeline_id, run in runs.living
        if run.state not in RUN_ENDED and not at_work(run)
    ]
    return list(filter(None, await with_each(waiting, find_need)))


def _describe_ready_jobs(ready: int) -> str:
    return f"{ready} jobs are ready" if ready != 1 else "1 job is ready"
