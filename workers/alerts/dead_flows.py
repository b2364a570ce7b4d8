"""Leaves dead durable jobs to the alert of their function, although the doctor lists each."""

from collections import Counter
from collections.abc import Iterable, Mapping
from functools import partial

from msgspec.structs import replace

from coord.doctor.finding import Finding
from coord.workers.alerts.alert import Alert
from coord.workers.doctor.acknowledgements import problem_name
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import undo_advice
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State


async def read_dead_flows(
    job_space: JobSpace, flow_findings: Iterable[Finding]
) -> dict[Finding, JobStatus]:
    """Return those findings that are about a dead job, each with that job."""
    about_jobs = [finding for finding in flow_findings if finding.problem == "durable"]
    ids = [JobId.parse(finding.about.removeprefix("job ")) for finding in about_jobs]
    statuses = await with_each(ids, partial(find, job_space))
    return {
        finding: status
        for finding, status in zip(about_jobs, statuses, strict=True)
        if status and status.state is State.DEAD
    }


def combine_dead_flows(
    alerts: Mapping[str, Alert], dead_flows: Mapping[Finding, JobStatus]
) -> dict[str, Alert]:
    """Return the alerts, with those of dead jobs as effects of their function's alert.

    They are not removed, because that would resolve the ones that 0.10.0 has already sent.
    """
    combined = dict(alerts)
    not_undone = Counter[str]()
    for finding, job in dead_flows.items():
        queue = f"queue {job.id.queue}"
        function_name = problem_name(queue, "dead", job.name)
        function_alert = alerts.get(function_name)
        name = problem_name(finding.about, finding.problem)
        if alert := alerts.get(name):
            is_covered = function_alert is not None and function_alert.is_acknowledged
            is_acknowledged = alert.is_acknowledged or is_covered
            combined[name] = replace(alert, cause=queue, is_acknowledged=is_acknowledged)
        if function_alert and finding.detail == undo_advice(job.id):
            not_undone[function_name] += 1
    for name, count in not_undone.items():
        text = f"{alerts[name].text} (undos have not run for {count}; see coord doctor)"
        combined[name] = replace(alerts[name], text=text)
    return combined
