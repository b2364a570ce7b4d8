"""Turns the findings of `coord doctor` and the waiting approvals into alerts."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from attrs import frozen
from msgspec.structs import replace

from coord.doctor.finding import Finding, Severity, Subject
from coord.errors import CoordError
from coord.workers.alerts.alert import EXAMPLES, Alert
from coord.workers.alerts.blind_spots import BlindSpots
from coord.workers.alerts.dead_flows import combine_dead_flows, read_dead_flows
from coord.workers.alerts.errors import find_kinds, hash_of, limit_kinds
from coord.workers.doctor.acknowledgements import problem_name
from coord.workers.doctor.approvals import APPROVAL
from coord.workers.doctor.dead_functions import split_dead_jobs
from coord.workers.doctor.facts import build_outage_facts, find_facts, with_failures
from coord.workers.doctor.findings import findings
from coord.workers.doctor.isolation import CHECK_FAILED, Isolation
from coord.workers.doctor.problems import find_approval_findings
from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import KEEP_MS_DEFAULT

TEXT_CHARS_MAX = 1_000


@frozen
class Check:
    """The result of one check.

    Attributes:
        alerts: the alerts by name.
        is_complete: whether the store answered.
        intervals: the number of regular intervals since the previous check; more than 1 if checks
            are slow.
        blind_spots: what could not be observed although the store answered.
    """

    alerts: Mapping[str, Alert]
    is_complete: bool = True
    intervals: int = 1
    blind_spots: BlindSpots | None = None

    @property
    def failed_checks(self) -> frozenset[str]:
        """The names of the alerts about checks of the doctor that have failed."""
        return frozenset(
            name for name, alert in self.alerts.items() if alert.problem == CHECK_FAILED
        )

    def can_observe(self, name: str, alert: Alert) -> bool:
        """Tell whether the absence of an earlier alert shows that its problem has ended."""
        scope = name.removeprefix(problem_name(alert.subject, alert.problem)).removeprefix("/")
        return not (self.blind_spots and self.blind_spots.covers(alert.about, alert.problem, scope))


async def run_check(store: JobStore, *, with_approvals: bool = True) -> Check:
    """Return the current alerts. An unreachable cluster is an alert, not an exception."""
    facts = await find_facts(store, with_disk_usage=False)
    job_space = store.job_space
    isolation = Isolation(job_space)
    approvals = list[Finding]()
    dead_flows = dict[Finding, JobStatus]()
    try:
        facts = await isolation.read("dead_functions", split_dead_jobs(job_space, facts), facts)
        dead_flows = await isolation.read("dead_flows", read_dead_flows(job_space, facts.flows), {})
        if with_approvals:
            reading = find_approval_findings(job_space, facts)
            approvals = await isolation.read("approvals", reading, [])
    except CoordError as error:
        facts = build_outage_facts(facts.unix_ms, error)
    all_findings = findings(with_failures(facts, isolation))
    if facts.store_error:
        # The acknowledgements are unknown, so only problems that cannot have one are reported.
        all_findings = [finding for finding in all_findings if not finding.problem]
    series = {
        problem_name(Subject("pipeline", pipeline), "failed"): hash_of(
            run.name, run.schedule, *sorted(run.causes)
        )
        for pipeline, run in facts.runs.failed
    }
    alerts = combine_dead_flows(build_alerts(all_findings, approvals, series), dead_flows)
    for name, kinds in find_kinds(facts).items():
        if name in alerts:
            alerts[name] = replace(alerts[name], kinds=limit_kinds(kinds))
    return Check(
        _with_expiry(alerts, facts.runs.failed),
        is_complete=not facts.store_error,
        blind_spots=BlindSpots(facts, all_findings),
    )


def build_alerts(
    all_findings: Iterable[Finding],
    approvals: Sequence[Finding] = (),
    series: Mapping[str, str] | None = None,
) -> dict[str, Alert]:
    """Return alerts under names that stay the same for as long as a problem lasts.

    `series` maps the alert name of each failed run to a hash that runs with the same failure share.
    An effect is a finding that names another subject as its `cause`. Effects are added to the alert
    of that subject here, except for failed runs, for which `combine_series` does it.
    """
    by_name = defaultdict[str, list[Finding]](list)
    effects = defaultdict[str, list[Finding]](list)
    for finding in all_findings:
        if finding.severity is not Severity.NOTE or finding.acknowledged_by:
            by_name[problem_name(finding.subject, finding.problem, finding.scope)].append(finding)
            if finding.cause:
                effects[finding.cause].append(finding)
    # A finding names only the subject of its cause. One alert of that subject gets the effects.
    alerts = {}
    for name, group in sorted(by_name.items(), key=lambda item: _rank_as_cause(item[1][0])):
        alert = _merge(group)
        if series and name in series:
            alerts[name] = replace(alert, series=series[name])
            continue
        own_effects = effects.pop(alert.about, [])
        alerts[name] = alert.with_effects(
            [effect.about for effect in own_effects],
            has_error=any(effect.severity is Severity.ERROR for effect in own_effects),
        )
    # After a day the doctor reports the same wait as stalled. Acknowledging either silences both.
    stalled = {alert.about: name for name, alert in alerts.items() if alert.problem == "stalled"}
    for approval in approvals:
        alerts[problem_name(approval.subject, APPROVAL, approval.scope)] = Alert(
            APPROVAL,
            approval.about,
            APPROVAL,
            approval.text,
            approval.extent,
            summary=approval.summary,
            cause=approval.about if approval.about in stalled else "",
            is_acknowledged=bool(approval.acknowledged_by),
        )
    unacknowledged = {approval.about for approval in approvals if not approval.acknowledged_by}
    for about in {approval.about for approval in approvals} - unacknowledged:
        if stall := stalled.get(about):
            alerts[stall] = replace(alerts[stall], is_acknowledged=True)
    return alerts


def _with_expiry(
    alerts: Mapping[str, Alert], failed: Iterable[tuple[str, Run]]
) -> dict[str, Alert]:
    """Set `expires_unix_ms` for failed runs that are kept for less than the default time."""
    expiries = {
        problem_name(Subject("pipeline", pipeline), "failed"): run.ended_unix_ms + run.keep_ms
        for pipeline, run in failed
        if run.ended_unix_ms and run.keep_ms < KEEP_MS_DEFAULT
    }
    return {
        name: replace(alert, expires_unix_ms=expiries.get(name, 0))
        for name, alert in alerts.items()
    }


def _rank_as_cause(finding: Finding) -> tuple[bool, ...]:
    """Return a key that sorts the finding first that best explains its subject's effects."""
    return (
        bool(finding.acknowledged_by or finding.cause),
        finding.problem == "dead",
        finding.severity is not Severity.ERROR,
    )


def _merge(group: list[Finding]) -> Alert:
    """Return one alert for the findings that have the same name."""
    first = group[0]
    shown = [finding.without_user_data() for finding in group[:EXAMPLES]]
    text = redacted(". ".join(finding.text for finding in shown), full=True)[:TEXT_CHARS_MAX]
    summary = redacted(shown[0].summary, full=True)[:TEXT_CHARS_MAX]
    if "coord " not in text:
        text += "; see coord doctor"
    is_error = any(finding.severity is Severity.ERROR for finding in group)
    return Alert(
        "error" if is_error else "warning",
        first.about,
        first.problem,
        text,
        extent=(len(group), 0, *first.extent),
        cause=first.cause if all(finding.cause for finding in group) else "",
        is_acknowledged=all(finding.acknowledged_by for finding in group),
        summary="" if summary == text else summary,
        count=sum(finding.count for finding in group),
    )
