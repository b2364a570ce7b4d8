"""Finds durable functions that need attention, for `coord doctor`."""

from collections.abc import Iterator
from contextlib import suppress

from coord.diagnostics.finding import Finding, note, warning
from coord.workers.errors import UnknownJob
from coord.workers.flows.records import JOURNAL_BYTES_MAX, RECORDS_MAX, Kind, short_name
from coord.workers.flows.store import FlowStore, FlowView
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.jobs.tracebacks import headline
from coord.workers.overview.text import span_text

JOBS_LOOKED_AT = 200
REPLAYS_MANY = 1_000  # each passes all records, so their cost grows with the square


async def find_flow_findings(store: JobStore) -> tuple[Finding, ...]:
    """Return the findings about all suspended jobs of a space, and its first other durable ones."""
    flows, found = FlowStore(store.client, store.places, store.site.timer), list[Finding]()
    for group in await flows.suspended():
        more = f", and so are {group.count - 1} more" if group.count > 1 else ""
        text = f"{group.name} is suspended{more}; see coord job show {group.sample}"
        found.append(warning(f"job {group.sample}", text, group.cause))
    ids = [job_id async for job_id in flows.ids(JOBS_LOOKED_AT + 1)]
    for job_id in ids[:JOBS_LOOKED_AT]:
        with suppress(UnknownJob):  # it has just ended
            found += flow_findings(await flows.view(job_id), store.site.timer.now_unix_ms())
    if ids[JOBS_LOOKED_AT:]:
        text = f"only the first {JOBS_LOOKED_AT} were looked at for long waits and large journals"
        found.append(note("durable functions", text))
    return tuple(found)


def flow_findings(view: FlowView, now_unix_ms: int) -> Iterator[Finding]:
    """Yield what is wrong with one durable job."""
    about, name, job = f"job {view.found.id}", view.found.name, view.found.job
    see = f"see coord job show {view.found.id}"
    if suspension := view.suspension:
        if not suspension.cause:  # version 0.4.0 has written it, and no entry of the index
            yield warning(
                about, f"{name} is suspended at {suspension.line}; {see}", suspension.note
            )
        return
    for step, record in view.records.items():
        where = f"{short_name(step)} at {record.line}"
        waited_ms = now_unix_ms - record.started_unix_ms
        is_endless = record.kind is Kind.SIGNAL and not (record.is_final or record.due_unix_ms)
        if record.is_fatal and record.kind is not Kind.ENDING and view.found.state is State.DEAD:
            yield warning(about, f"{name} has stopped at {where}; {see}", headline(record.error))
        elif record.is_unreadable:
            yield warning(about, f"{name} waits for a release that can read {where}; {see}")
        elif is_endless and waited_ms > DAY_MS and view.found.state is State.LATER:
            waited = f"has waited {span_text(waited_ms)} for a signal, without a time limit"
            yield note(about, f"{name} {waited}: {where}")
    is_large = len(view.records) > RECORDS_MAX // 10 or view.size_bytes > JOURNAL_BYTES_MAX // 10
    if is_large or (job is not None and min(job.snoozes, len(view.records)) > REPLAYS_MANY):
        size = f"{len(view.records)} records of {view.size_bytes >> 10} KiB"
        yield warning(about, f"{name} has {size}, which each replay reads: use flow.save")
