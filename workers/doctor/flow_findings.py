"""Finds durable functions that need attention, for `coord doctor`."""

from collections.abc import Iterable, Iterator
from contextlib import suppress

from attrs import evolve

from coord.doctor.finding import Finding, Subject, note, see, warning
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.doctor.signal_waits import describe_signal_waits, may_await_signal
from coord.workers.errors import UnknownJob
from coord.workers.flows.records import (
    JOURNAL_BYTES_MAX,
    RECORDS_MAX,
    Kind,
    Record,
    decode_record,
    short_name,
)
from coord.workers.flows.store import FlowStore, FlowView
from coord.workers.flows.suspensions import SuspendedGroup, suspended_groups
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.job import DAY_MS, JobId
from coord.workers.jobs.lifecycle.durable import DEAD, RECORDS, FlowKeys, job_under, undo_advice
from coord.workers.jobs.operations.last_attempts import advise_giving_up
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.overview.text import span_text

JOBS_LOOKED_AT = 200  # examined individually; the others are only counted
PAGE_RECORDS = 2_000
REPLAYS_MANY = 1_000  # each replay reads all records, so the total cost is quadratic


async def find_flow_findings(
    store: JobStore, queues: Iterable[str] | None = None
) -> tuple[Finding, ...]:
    """Return the findings about all durable jobs; `queues` are those with suspended ones."""
    flows = FlowStore(store.job_space)
    findings = list[Finding]()
    groups = await suspended_groups(
        store.job_space, await store.queues() if queues is None else queues
    )
    for group in groups:
        verb = "is" if group.count == 2 else "are"
        more = f", and so {verb} {group.count - 1} more" if group.count > 1 else ""
        text = f"{group.name} is suspended{more}"
        remedy = (*see(f"job show {group.sample}"), advise_giving_up(group.sample))
        count = sum(other_group.count for other_group in groups if other_group.queue == group.queue)
        detail = (
            f"{group.cause}; {_describe_next_attempt(group, store.job_space.timer.now_unix_ms())}"
        )
        findings.append(
            warning(
                Subject("queue", group.queue), text, detail, scope=group.name, remedy=remedy
            ).named("suspended", count)
        )
    may_warn, waits = await _scan_journals(store)
    findings += await describe_signal_waits(store, waits)
    ids = sorted(may_warn, key=lambda job_id: not may_warn[job_id])
    for job_id in ids[:JOBS_LOOKED_AT]:
        with suppress(UnknownJob):  # it has just ended
            job_findings = flow_findings(
                await flows.view(job_id), store.job_space.timer.now_unix_ms()
            )
            findings += (job_finding.named("durable") for job_finding in job_findings)
    if unexamined := ids[JOBS_LOOKED_AT:]:
        description = (
            "have stopped, or have large journals"
            if may_warn[unexamined[0]]
            else "are waiting without a time limit"
        )
        make_finding = warning if may_warn[unexamined[0]] else note
        findings.append(
            make_finding(
                Subject("durable", "functions"), f"up to {len(unexamined)} more {description}"
            )
        )
    return tuple(findings)


def _describe_next_attempt(group: SuspendedGroup, now_unix_ms: int) -> str:
    """Say when suspended jobs are tried again, or that they wait for a person."""
    next_attempt = f"next attempt in {span_text(max(group.next_attempt_unix_ms - now_unix_ms, 0))}"
    if group.needing_person == group.count:
        return "waiting for a person"
    if group.needing_person:
        return f"{group.needing_person} waiting for a person; for the others, {next_attempt}"
    return next_attempt


async def _scan_journals(store: JobStore) -> tuple[dict[JobId, bool], dict[JobId, Record]]:
    """Scan the journals of unfinished jobs, and return two dicts by job ID.

    The first has the jobs that may have a finding, with True if that may be a warning. The second
    has the jobs that may be waiting for a signal, with the record of that wait.
    """
    prefix = store.places.flows
    now_unix_ms = store.job_space.timer.now_unix_ms()
    may_warn: dict[JobId, bool] = {}
    waits: dict[JobId, Record] = {}
    previous_job = None
    record_count = 0
    size_bytes = 0
    was_dead = False
    async for page in Pages(store.client, prefix, limit=PAGE_RECORDS):
        for kv in page.kvs:
            if (job := job_under(prefix, kv.key)) is None:
                continue
            if job != previous_job:
                previous_job = job
                record_count = 0
                size_bytes = 0
                was_dead = False
            # The DEAD key of a job sorts before its records.
            was_dead |= kv.key[len(prefix) + len(job) + 1 :] == DEAD.encode()
            is_record = kv.key.startswith(RECORDS.encode(), len(prefix) + len(job) + 1)
            record = decode_record(kv.value) if is_record else None
            record_count = record_count + is_record
            size_bytes = size_bytes + len(kv.value)
            if record and not was_dead and may_await_signal(record):
                waits[job] = record
            is_large = record_count > REPLAYS_MANY or _is_large(record_count, size_bytes)
            if is_large or (record and _may_need_operator(record, was_dead)):
                may_warn[job] = True
            elif record and _is_unbounded_wait(record, now_unix_ms):
                may_warn.setdefault(job, False)
    jobs = list(may_warn | waits)
    histories = await read_keys(store.client, [FlowKeys(store.places, job).history for job in jobs])
    for job, history in zip(jobs, histories, strict=True):
        if history:
            may_warn.pop(job, None)
            waits.pop(job, None)
    return may_warn, waits


def _may_need_operator(record: Record, was_dead: bool) -> bool:
    """Tell whether a record is fatal, unreadable, a skipped undo or an unindexed suspension."""
    is_unindexed = record.kind is Kind.SUSPENSION and not record.cause
    is_skipped = was_dead and record.is_pending_undo
    is_stuck = record.is_fatal or record.is_unreadable
    return is_unindexed or is_skipped or is_stuck


def _is_unbounded_wait(record: Record, now_unix_ms: int) -> bool:
    """Tell whether a record has waited over a day for a signal, without a time limit."""
    is_open = record.kind is Kind.SIGNAL and not (record.is_final or record.due_unix_ms)
    return is_open and now_unix_ms - record.started_unix_ms > DAY_MS


def _is_large(records: int, size_bytes: int) -> bool:
    """Tell whether a journal exceeds a tenth of its maximum number of records or bytes."""
    return records > RECORDS_MAX // 10 or size_bytes > JOURNAL_BYTES_MAX // 10


def flow_findings(view: FlowView, now_unix_ms: int) -> Iterator[Finding]:
    """Yield the findings about one durable job."""
    about = Subject("job", str(view.found.id))
    name = view.found.name
    job = view.found.job
    remedy = see(f"job show {view.found.id}")
    if view.skipped_undos:
        text = f"{name} is dead, and {view.skipped_undos_text}"
        yield warning(about, text, undo_advice(view.found.id))
    if suspension := view.suspension:
        # Version 0.4.0 stored neither a cause nor an entry in the index of suspensions.
        if not suspension.cause:
            yield warning(
                about, f"{name} is suspended at {suspension.line}", suspension.note, remedy=remedy
            )
        return
    for step, record in view.records.items():
        where = f"{short_name(step)} at {record.line}"
        waited_ms = now_unix_ms - record.started_unix_ms
        if record.is_fatal and record.kind is not Kind.ENDING and view.found.state is State.DEAD:
            finding = warning(
                about, f"{name} has stopped at {where}", headline(record.error), remedy=remedy
            )
            # The name of a step or signal may be made from the job's arguments.
            yield evolve(finding, safe_summary=f"{name} has stopped at {record.line}")
        elif record.is_unreadable and not (job and job.failed_step):
            text = f"{name} is waiting for a release that can read"
            finding = warning(about, f"{text} {where}", remedy=remedy)
            yield evolve(finding, safe_summary=f"{text} the step at {record.line}")
        elif _is_unbounded_wait(record, now_unix_ms) and view.found.state is State.LATER:
            waited = f"has waited {span_text(waited_ms)} for a signal, without a time limit"
            yield note(about, f"{name} {waited}: {where}")
    is_large = _is_large(len(view.records), view.size_bytes)
    if is_large or (job is not None and min(job.snoozes, len(view.records)) > REPLAYS_MANY):
        size = f"{len(view.records)} journal records ({view.size_bytes >> 10} KiB)"
        yield warning(about, f"{name} has {size}, which each replay reads: use flow.repeat")
