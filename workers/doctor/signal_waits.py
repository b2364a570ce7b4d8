"""Notes on the durable functions that wait for a signal, such as an approval."""

from collections import defaultdict
from collections.abc import Mapping

from coord.doctor.finding import Finding, Subject, note, see
from coord.durations import span_text
from coord.workers.doctor.backlog import waiting_text
from coord.workers.flows.records import Kind, Record, Status
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import JobId
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.store import JobStore

NOTES_MAX = 20


def may_await_signal(record: Record) -> bool:
    """Tell whether a record is an open `flow.wait`, or an open `flow.first`."""
    return record.status is Status.WAITING and record.kind in (Kind.SIGNAL, Kind.FIRST)


async def describe_signal_waits(store: JobStore, waits: Mapping[JobId, Record]) -> list[Finding]:
    """Return a note for each line of code at which jobs wait, the longest wait first.

    Nothing records whether a person or a program sends the signal, so a wait is not a problem.
    """
    now_unix_ms = store.job_space.timer.now_unix_ms()
    jobs_by_line = defaultdict[tuple[str, str], list[JobId]](list)
    for job_id in sorted(waits, key=lambda job_id: waits[job_id].started_unix_ms):
        jobs_by_line[job_id.queue, waits[job_id].line].append(job_id)

    async def describe(jobs: list[JobId]) -> Finding | None:
        oldest = jobs[0]
        record = waits[oldest]
        status = await find(store.job_space, oldest)
        if not (status and status.job and status.job.signals):
            return None  # it waits only for times and jobs, or has just continued
        waited = span_text(max(0, now_unix_ms - record.started_unix_ms))
        text = f"{waiting_text(len(jobs), f'{status.name} job')} for {waited}"
        text += f", for the signal {' or '.join(status.job.signals)}"
        if record.due_unix_ms:
            text += (
                f"; its time limit ends in {span_text(max(0, record.due_unix_ms - now_unix_ms))}"
            )
        return note(Subject("queue", oldest.queue), text, remedy=see(f"job show {oldest}"))

    return list(filter(None, await with_each([*jobs_by_line.values()][:NOTES_MAX], describe)))
