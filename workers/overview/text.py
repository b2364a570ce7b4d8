"""Formats an overview: as tables for `coord top`, and for JSON. Pure functions."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

import attrs
import msgspec
from attrs import frozen

from coord.doctor.members import Member, leader_text
from coord.durations import span_text as span_text
from coord.workers.jobs.queries.error_groups import KINDS_MAX, ErrorGroup, group_json
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.states import State
from coord.workers.overview.values import (
    PROGRESS_MAX,
    SCHEDULES_MAX,
    Overview,
    Rates,
    soonest_schedules,
    worst_queues,
)
from coord.workers.pipelines.run import STAGE_ENDED, Run, StageState
from coord.workers.worker_registry import CurrentJob, WorkerEntry

QUEUE_STATES = (State.READY, State.RUNNING, State.LATER, State.PARKED, State.DEAD, State.DONE)
ERROR_CHARS = 40
UNRUNNABLE_LISTED = 10
ROWS_MAX = {"queues": 15, "errors": 6, "workers": 12, "running": 12, "pipelines": 6, "schedules": 6}


@frozen
class Part:
    """One table of `coord top`.

    Attributes:
        title: its title.
        columns: the names of its columns.
        rows: as many rows as are shown.
        more: number of further rows.
    """

    title: str
    columns: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    more: int = 0


def head(overview: Overview) -> Iterator[tuple[str, bool]]:
    """Yield the lines above the tables, and whether each is a problem."""
    steward = overview.steward or "nobody"
    yield f"revision {overview.revision}, steward {steward}", not overview.steward
    answering = [member for member in overview.members if member.status is not None]
    if overview.members:
        answering_count = len(answering)
        member_count = len(overview.members)
        yield (
            f"{answering_count} of {member_count} members answer; {leader_text(overview.members)}",
            answering_count < member_count,
        )
    for member in overview.members:
        if member.status is None:
            yield f"{member.endpoint} is not responding: {member.error}", True
        elif member.status.alarms:
            yield f"{member.status.name} reports {', '.join(member.status.alarms)}", True
    for state in overview.listed:
        if state.role == "expected":
            yield f"{state.name} is expected and has not started yet", False
        elif state.role == "learner":
            behind = f", {state.behind} log entries behind" if state.behind else ""
            yield f"{state.name} is a non-voting member{behind}", False
    for unrunnable in overview.unrun[:UNRUNNABLE_LISTED]:
        yield f"{unrunnable.about}: {unrunnable.text}", True
    if more := len(overview.unrun[UNRUNNABLE_LISTED:]):
        yield f"no live worker can run the jobs of {more} more; see coord doctor", True


def parts(overview: Overview, rates: Rates, now_unix_ms: int) -> Iterator[Part]:
    """Yield the tables that have rows, the most important rows first."""
    busiest = sorted(overview.queues, key=lambda queue: (-_count_open_jobs(queue), queue.name))
    rows = [_queue_row(queue, rates) for queue in busiest]
    columns = ("queue", *(state.label for state in QUEUE_STATES), "ended/s", "closed by")
    yield from _build_table("queues", columns, rows, overview.queues_count)
    rows = [_error_row(group, now_unix_ms) for group in overview.errors]
    yield from _build_table(
        "errors", ("error", "job", "queue", "dead", "retrying", "last"), rows, len(rows)
    )
    rows = [_worker_row(worker, rates, now_unix_ms) for worker in overview.workers]
    columns = (
        "worker",
        "host",
        "queues",
        "slots",
        "running",
        "done",
        "failed",
        "ended/s",
        "up",
        "",
    )
    yield from _build_table("workers", columns, rows, len(rows))
    rows = [
        _running_row(overview, *worker_and_job, now_unix_ms)
        for worker_and_job in _list_running_jobs(overview.workers)
    ]
    columns = ("running", "job", "attempt", "worker", "for", "progress", "")
    yield from _build_table(
        "running", columns, rows, sum(worker.held for worker in overview.workers)
    )
    rows = [_pipeline_row(*id_and_run, now_unix_ms) for id_and_run in overview.pipelines]
    columns = ("pipeline", "name", "state", "stages", "at", "for")
    yield from _build_table("pipelines", columns, rows, overview.pipelines_count)
    rows = list(_schedule_rows(overview, now_unix_ms))
    yield from _build_table(
        "schedules", ("schedule", "job", "queue", "due in"), rows, overview.schedules_count
    )


def fit_tables(tables: Iterable[Part], lines: int) -> tuple[list[Part], str]:
    """Shorten tables to fit into `lines`. Return them, and a line about the omitted ones.

    The longest table loses rows first. Each needs an empty line and its heading.
    """
    shown = list(tables)
    omitted = list[Part]()
    while (
        sum(2 + len(table.rows) + bool(table.more) for table in shown) + bool(omitted) > lines
        and shown
    ):
        index, longest = max(
            enumerate(shown), key=lambda numbered: (len(numbered[1].rows), numbered[0])
        )
        if len(longest.rows) > 1:
            shown[index] = attrs.evolve(longest, rows=longest.rows[:-1], more=longest.more + 1)
        else:
            omitted.insert(0, shown.pop())
    counts = ", ".join(f"{table.title} {len(table.rows) + table.more}" for table in omitted)
    return shown, f"not shown: {counts}" if counts else ""


def as_json(overview: Overview, rates: Rates) -> dict[str, Any]:
    """Return the overview for JSON."""
    return {
        "unix_ms": overview.unix_ms,
        "revision": overview.revision,
        "steward": overview.steward,
        "members": [member_json(member) for member in overview.members],
        "listed": [msgspec.to_builtins(state) for state in overview.listed],
        "queues": [
            {
                "name": queue.name,
                **{state.value: queue.counts[state] for state in QUEUE_STATES},
                "shut": queue.shut,
                "limit": queue.limit,
                "ended_per_s": rates.queues.get(queue.name, 0.0),
            }
            for queue in worst_queues(overview.queues)
        ],
        "jobs": {
            state.value: sum(queue.counts[state] for queue in overview.queues)
            for state in QUEUE_STATES
        },
        "workers": [msgspec.to_builtins(worker) for worker in overview.workers],
        "unrun": [attrs.asdict(unrunnable) for unrunnable in overview.unrun[:SCHEDULES_MAX]],
        "unrun_count": len(overview.unrun),
        "errors": [group_json(group) for group in overview.errors[:KINDS_MAX]],
        "progress": {
            job: msgspec.to_builtins(progress)
            for job, progress in islice(overview.progress.items(), PROGRESS_MAX)
        },
        "pipelines": [_pipeline_json(pipeline_id, run) for pipeline_id, run in overview.pipelines],
        "pipelines_count": overview.pipelines_count,
        "schedules": [
            {"name": listed.schedule.name, "next_unix_ms": listed.next_unix_ms}
            for listed in soonest_schedules(overview.schedules)
        ],
        "schedules_count": overview.schedules_count,
    }


def _build_table(
    title: str, columns: tuple[str, ...], rows: Sequence[tuple[str, ...]], count: int
) -> Iterator[Part]:
    """Yield one table cut to its maximum rows, or nothing if empty. `count` is the total."""
    shown = tuple(rows[: ROWS_MAX[title]])
    if shown or count:
        yield Part(title, columns, shown, max(0, count - len(shown)))


def _count_open_jobs(queue: QueueView) -> int:
    """Return the number of jobs in a queue that still need work or attention."""
    return sum(queue.counts[state] for state in QUEUE_STATES if state is not State.DONE)


def _queue_row(queue: QueueView, rates: Rates) -> tuple[str, ...]:
    counts = (str(queue.counts[state]) for state in QUEUE_STATES)
    closed_by = ", ".join(
        f"{why} {summary}".rstrip() for why, summary in sorted(queue.shut.items())
    )
    return (queue.name, *counts, _format_rate(rates.queues.get(queue.name)), closed_by)


def _error_row(group: ErrorGroup, now_unix_ms: int) -> tuple[str, ...]:
    message = group.message or group.text
    text = message if len(message) <= ERROR_CHARS else f"{message[: ERROR_CHARS - 1]}…"
    last = f"{span_text(now_unix_ms - group.last_unix_ms)} ago" if group.last_unix_ms else ""
    return (text, group.name, group.queue, str(group.dead), str(group.retrying), last)


def _worker_row(worker: WorkerEntry, rates: Rates, now_unix_ms: int) -> tuple[str, ...]:
    return (
        worker.name, worker.host, ", ".join(worker.given_queues), str(worker.slots),
        str(worker.held), str(worker.done), str(worker.failed),
        _format_rate(rates.workers.get(worker.name)),
        span_text(now_unix_ms - worker.started_unix_ms),
        worker.ending,
    )  # fmt: skip


def _list_running_jobs(workers: Iterable[WorkerEntry]) -> list[tuple[WorkerEntry, CurrentJob]]:
    """Return the running jobs, the longest-running first."""
    running_jobs = [
        (worker, job) for worker in workers for job in worker.jobs if job.started_unix_ms
    ]
    return sorted(running_jobs, key=lambda worker_and_job: worker_and_job[1].started_unix_ms)


def _running_row(
    overview: Overview, worker: WorkerEntry, job: CurrentJob, now_unix_ms: int
) -> tuple[str, ...]:
    progress = overview.progress.get(job.id)
    done = message = ""
    if progress is not None:
        done = f"{progress.done}/{progress.total}" if progress.total else str(progress.done)
        message = progress.message
    since = span_text(now_unix_ms - job.started_unix_ms)
    return (job.id, job.name, str(job.attempt), worker.name, since, done, message)


def _pipeline_json(pipeline_id: str, run: Run) -> dict[str, Any]:
    fields = {"id": pipeline_id, **msgspec.to_builtins(run)}
    fields.get("info", {}).pop("params", None)  # an overview has no data of users
    return fields


def _pipeline_row(pipeline_id: str, run: Run, now_unix_ms: int) -> tuple[str, ...]:
    ended = sum(stage.state in STAGE_ENDED for stage in run.stages.values())
    active_stages = [
        name
        for name, stage in run.stages.items()
        if stage.state in (StageState.OPEN, StageState.RUNNING)
    ]
    since = span_text(now_unix_ms - run.started_unix_ms)
    return (
        pipeline_id, run.title, run.state.value, f"{ended}/{len(run.stages)}",
        ", ".join(active_stages) or "waits",
        since,
    )  # fmt: skip


def _schedule_rows(overview: Overview, now_unix_ms: int) -> Iterator[tuple[str, ...]]:
    upcoming = [
        (listed.next_unix_ms, listed.schedule)
        for listed in overview.schedules
        if listed.next_unix_ms is not None
    ]
    for next_unix_ms, schedule in sorted(upcoming, key=lambda pair: (pair[0], pair[1].name)):
        remaining_ms = next_unix_ms - now_unix_ms
        time_text = (
            span_text(remaining_ms) if remaining_ms >= 0 else f"{span_text(-remaining_ms)} ago"
        )
        yield (schedule.name, schedule.runs, "" if schedule.pipeline else schedule.queue, time_text)


def _format_rate(rate: float | None) -> str:
    if not rate:
        return ""
    return f"{rate:.0f}" if rate >= 10 else f"{rate:.1f}"


def member_json(member: Member) -> dict[str, Any]:
    """Return one member for JSON."""
    if member.status is None:
        return {"endpoint": member.endpoint, "error": member.error}
    return {"endpoint": member.endpoint, **msgspec.to_builtins(_status_fields(member))}


def _status_fields(member: Member) -> dict[str, Any]:
    """Return the fields of a member's status by name, without its list of members."""
    assert member.status is not None
    status = member.status
    return {name: getattr(status, name) for name in status.__struct_fields__ if name != "members"}
