"""Groups effects under their cause: a finding that another one explains follows it. Pure."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from attrs import evolve

from coord.doctor.cluster_findings import MEMBERSHIP, own_statuses
from coord.doctor.finding import Finding, Severity
from coord.doctor.network_findings import CONTACT
from coord.workers.doctor.facts import Facts
from coord.workers.jobs.queries.queue_patterns import is_served
from coord.workers.pipelines.keys import stage_of
from coord.workers.pipelines.run import RUN_ENDED, Run

_RANKS = {severity: rank for rank, severity in enumerate(Severity)}
_HELD_UP = ("late", "skipping", "overdue", "expired", "failing")  # a schedule's run can cause these

_Suspects = dict[tuple[str, str, str], tuple[str, ...]]
"""The subjects that may have caused a finding, by its subject, problem and scope."""


def with_causes(findings: Sequence[Finding], facts: Facts) -> list[Finding]:
    """Return the findings, the most severe first, each cause followed by its effects."""
    problems = [finding for finding in findings if finding.severity is not Severity.NOTE]
    suspects = _CauseIndex(facts, findings)
    direct_causes = {finding: next(suspects.of(finding), "") for finding in problems}
    # A subject is a root cause if it has a problem that no other subject explains.
    roots = {finding.about for finding, cause in direct_causes.items() if not cause}
    # Follow each finding's chain of causes to its root.
    next_causes = {
        finding.about: cause
        for finding, cause in direct_causes.items()
        if finding.about not in roots
    }
    effects = defaultdict[str, list[Finding]](list)
    causes = list[Finding]()
    for finding in findings:
        cause = direct_causes.get(finding, "")
        for _ in range(4):  # the longest chain: schedule, pipeline, queue, steward, application
            cause = next_causes.get(cause, cause)
        if cause in roots and cause != finding.about:
            effects[cause].append(evolve(finding, cause=cause))
        else:
            causes.append(finding)
    # List the effects after the last problem of their root's subject.
    last_by_subject = {
        finding.about: finding for finding in causes if finding.severity is not Severity.NOTE
    }
    groups = [
        [
            finding,
            *(effects[finding.about] if last_by_subject.get(finding.about) is finding else ()),
        ]
        for finding in causes
    ]
    groups.sort(key=lambda group: min(_RANKS[finding.severity] for finding in group))
    return [*group for group in groups]


def _find_cluster_causes(facts: Facts, problems: Sequence[Finding]) -> _Suspects:
    """Return the possible causes of findings about members."""
    errors = [
        (finding.about, finding.scope) for finding in problems if finding.severity is Severity.ERROR
    ]
    members = tuple(about for about, scope in errors if scope in (CONTACT, MEMBERSHIP))
    if facts.store_error and not any(member.status for member in facts.members):
        return {(member, "", CONTACT): ("store",) for member in members}
    if facts.store_error and ("cluster", "quorum") in errors:
        effects = [("store", "", "unreachable"), *((member, "", CONTACT) for member in members)]
        return dict.fromkeys(effects, ("cluster",))
    return {("cluster", "", "tolerance"): members, **_find_backup_causes(facts, members)}


def _find_backup_causes(facts: Facts, down: Sequence[str]) -> _Suspects:
    """Return the causes of lagging backups whose followers run on the servers of `down` members."""
    suspects: _Suspects = {}
    for status in own_statuses(facts.members):
        addresses = {member.name: member.client for member in status.members}
        for backup in status.backups:
            subjects = (f"member {backup.host}", f"member {addresses.get(backup.host)}")
            key = "backup", "lagging", f"{backup.host}:{backup.place}"
            suspects[key] = tuple(subject for subject in subjects if subject in down)
    return suspects


def _find_held_slot_causes(facts: Facts, problems: Sequence[Finding]) -> _Suspects:
    """Group the backlogs that name the same long-running function under the earliest of them."""
    reported = {(finding.about, finding.problem, finding.scope) for finding in problems}
    backlogs = sorted(
        (backlog for backlog in facts.backlogs if backlog.slot_holder),
        key=lambda backlog: (backlog.since_unix_ms + backlog.patience_ms, backlog.about),
    )
    earliest: dict[tuple[str, str] | None, str] = {}
    suspects: _Suspects = {}
    for backlog in backlogs:
        key = backlog.about, backlog.problem, backlog.scope
        if key in reported:
            cause = earliest.setdefault(backlog.slot_holder, backlog.about)
            if cause != backlog.about:
                suspects[key] = (*backlog.awaits, cause)
    return suspects


def _find_missing_worker_causes(facts: Facts) -> _Suspects:
    """Return the possible causes of a missing steward, and of queues without a worker."""
    failures = facts.import_failures
    steward = ("steward",) if facts.overview and not facts.overview.workers else ()
    suspects: _Suspects = {("steward", "", ""): tuple(str(failure.subject) for failure in failures)}
    for backlog in facts.backlogs:
        if backlog.scope == "unserved":
            queue = backlog.subject.name
            apps = (
                str(failure.subject) for failure in failures if is_served(failure.queues, (), queue)
            )
            suspects[backlog.about, backlog.problem, backlog.scope] = (
                *apps,
                *steward,
                *backlog.awaits,
            )
    return suspects


class _CauseIndex:
    """Finds the subjects, such as a queue or the steward, that may have caused a problem."""

    def __init__(self, facts: Facts, findings: Sequence[Finding]) -> None:
        problems = [finding for finding in findings if finding.severity is not Severity.NOTE]
        self._acknowledged = {finding.about for finding in findings if finding.acknowledged_by}
        self._problem_subjects = {
            finding.about for finding in problems if finding.problem != "dead"
        }
        # Each subject with its stalled function, or with "" if all its functions are affected.
        self._stalled = {
            (finding.about, finding.scope.rpartition("/")[0])
            for finding in problems
            if finding.problem in ("waiting", "unrunnable")
        }
        self._awaits = {
            (backlog.about, backlog.problem, backlog.scope): backlog.awaits
            for backlog in facts.backlogs
        }
        self._awaits |= _find_cluster_causes(facts, problems) | _find_missing_worker_causes(facts)
        self._awaits |= _find_held_slot_causes(facts, problems)
        self._dead = {f"queue {queue.view.name}": queue for queue in facts.queues if queue.dead}
        self._deadlines = {
            f"schedule {health.schedule.name}": health.missed_deadline.deadline
            for health in facts.runs.schedules
            if health.missed_deadline
        }
        self._runs = defaultdict[str, list[tuple[str, Run]]](list)
        for pipeline, run in (*facts.runs.stalled, *facts.runs.failed):
            self._runs[f"schedule {run.schedule}"].append((f"pipeline {pipeline}", run))
        listed = facts.overview.schedules if facts.overview and self._stalled else ()
        names = {finding.subject.name for finding in problems if finding.subject.kind == "schedule"}
        affected_schedules = (
            listed_schedule.schedule
            for listed_schedule in listed
            if listed_schedule.schedule.name in names
        )
        self._schedules = {f"schedule {schedule.name}": schedule for schedule in affected_schedules}

    def of(self, effect: Finding) -> Iterator[str]:
        """Yield the subjects with a problem that explains a finding."""
        about = effect.about
        problem = effect.problem
        suspects = [*self._awaits.get((about, problem, effect.scope), ())]
        # Pipelines explain dead jobs only if every sampled job belongs to a pipeline that has a
        # reported or acknowledged problem.
        if problem == "dead" and (queue := self._dead.get(about)):
            queue = queue.by_function.get(effect.scope, queue)
            dead = (*queue.dead, *queue.latest_dead)
            stages = [stage_of(status.job.group) if status.job else None for status in dead]
            pipelines = sorted({f"pipeline {stage[0]}" for stage in stages if stage}, reverse=True)
            if all(stages) and all(
                pipeline in self._problem_subjects or pipeline in self._acknowledged
                for pipeline in pipelines
            ):
                suspects += pipelines
        elif effect.subject.kind == "schedule" and problem in _HELD_UP:
            runs = self._runs.get(about, ())
            suspects += (subject for subject, run in runs if self._explains(run, effect))
            if schedule := self._schedules.get(about):
                for queue_name, job in schedule.kinds_of_jobs:
                    subject = f"queue {queue_name}"
                    if self._stalled & {(subject, ""), (subject, job.name)}:
                        suspects.append(subject)
        return (subject for subject in suspects if subject in self._problem_subjects)

    def _explains(self, run: Run, effect: Finding) -> bool:
        """Tell whether a run has missed its schedule's deadline itself, or blocks later runs."""
        is_blocking = run.state not in RUN_ENDED and not run.may_overlap
        if effect.problem == "overdue" and (deadline := self._deadlines.get(effect.about)):
            is_that_run = run.info is not None and run.info.due_unix_ms == deadline.due_unix_ms
            return is_that_run or (is_blocking and run.started_unix_ms <= deadline.at_unix_ms)
        return is_blocking and effect.problem in ("late", "skipping")
