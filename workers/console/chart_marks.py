"""Selects the changes in the activity log that concern a chart."""

from collections.abc import Sequence, Set
from contextlib import suppress

import msgspec
from attrs import frozen

from coord.errors import Misuse
from coord.recipes.parts.paging import read_keys
from coord.workers.console.console import Console
from coord.workers.jobs.activity import Activity
from coord.workers.jobs.job import JobId
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.schedules.checks import decode_schedule

MARKS_MAX = 200
_LOAD_KINDS = ("job", "queue", "limit", "quota", "gate", "worker")
_STARTING_ACTIONS = ("run", "send", "backfill")


class ChartMark(msgspec.Struct):
    """A marker on a chart. Its `kind` is "act" for a change, or "release"."""

    unix_ms: int
    kind: str
    text: str


@frozen
class ChartSubject:
    """The jobs of a chart: those of a function ("" for all), with their queues and limits."""

    function: str
    queues: Set[str]
    limits: Set[str]


async def read_activity_marks(
    console: Console, unix_ms: int, subject: ChartSubject | None = None
) -> list[ChartMark]:
    """Return markers for the changes since `unix_ms` that concern a subject, newest first.

    A chart of all jobs has no subject. It gets the changes that start, stop or limit work.
    """
    records: list[Activity] = []
    async for _, record in console.jobs.activity.newest():
        if not record.unix_ms:
            continue  # unreadable; the list shows it
        if record.unix_ms < unix_ms:
            break
        if subject or record.kind in _LOAD_KINDS or record.action in _STARTING_ACTIONS:
            records.append(record)
        if not subject and len(records) == MARKS_MAX:
            break
    if subject:
        related = await _find_related(console, subject, records)
        records = [
            record
            for record in records
            if any((record.kind, name) in related for name in record.names)
        ]
    return [ChartMark(record.unix_ms, "act", _describe(record)) for record in records[:MARKS_MAX]]


async def _find_related(
    console: Console, subject: ChartSubject, records: Sequence[Activity]
) -> set[tuple[str, str]]:
    """Return the kind and name of everything in the records that belongs to a subject."""
    related = {(kind, queue) for kind in ("queue", "quota") for queue in subject.queues}
    related |= {("limit", f"queue.{queue}") for queue in subject.queues}
    related |= {("limit", limit) for limit in subject.limits}
    names = {*record.names for record in records if record.kind == "schedule"}
    with if_permitted():
        keys = [console.schedules.places.spec(name) for name in names]
        for kv in filter(None, await read_keys(console.jobs.client, keys)):
            schedule = decode_schedule(kv.value)
            if schedule and _includes(subject, schedule.queue, schedule.runs):
                related.add(("schedule", schedule.name))
    if any(record.kind == "gate" for record in records):
        with if_permitted():
            gates = await console.gates.list()
            related |= {("gate", gate.name) for gate, _ in gates if gate.queue in subject.queues}
    for name in [record.names[0] for record in records if record.kind == "job"][:MARKS_MAX]:
        with if_permitted(), suppress(Misuse):  # a program may write any name into the log
            job_id = JobId.parse(name)
            if job_id.queue not in subject.queues:
                continue
            status = await find(console.jobs.job_space, job_id) if subject.function else None
            if _includes(subject, job_id.queue, status.name if status else ""):
                related.add(("job", name))
    return related


def _includes(subject: ChartSubject, queue: str, function: str) -> bool:
    return queue in subject.queues and subject.function in ("", function)


def _describe(record: Activity) -> str:
    subject = (
        f"{record.kind} {record.names[0]}"
        if record.count == 1
        else f"{record.count} {record.kind}s"
    )
    return f"{record.by}: {record.action} {subject}"
