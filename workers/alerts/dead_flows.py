"""Leaves dead durable jobs to the alert of their function, although the doctor lists each."""

from collections.abc import Iterable, Mapping
from functools import partial

from msgspec.structs import replace

from coord.doctor.finding import Finding, Subject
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
    ids = [JobId.parse(finding.subject.name) for finding in about_jobs]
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
    # Undos that have not run are a problem of their own.
    not_undone = {
        job.id for finding, job in dead_flows.items() if finding.detail == undo_advice(job.id)
    }
    for finding, job in dead_flows.items():
        name = problem_name(finding.subject, finding.problem)
        if job.id not in not_undone and (alert := alerts.get(name)):
            queue = Subject("queue", job.id.queue)
            cause = alerts.get(problem_name(queue, "dead", job.name))
            is_acknowledged = alert.is_acknowledged or bool(cause and cause.is_acknowledged)
            combined[name] = replace(alert, cause=str(queue), is_acknowledged=is_acknowledged)
    return combined
