"""The metrics of a worker, and those of all jobs, which only the steward reports."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping

from coord.monitoring.metrics import Kind, Metric
from coord.workers.builds.reports import BuildReport
from coord.workers.doctor.relays import RelayReport
from coord.workers.doctor.run_health import ScheduleHealth
from coord.workers.jobs.states import State
from coord.workers.monitoring.job_counts import JobNumbers
from coord.workers.overview.values import QUEUES_MAX
from coord.workers.worker.worker import Worker

GAUGE, COUNTER, HISTOGRAM = Kind
_STATES = (State.READY, State.RUNNING, State.LATER, State.PARKED, State.DEAD, State.DONE)


def _count_by_state(numbers: JobNumbers) -> dict[tuple[str, ...], float]:
    """Count jobs by queue and state.

    With many queues, zeros are omitted, because they would be most of the series.
    """
    has_zeros = len(numbers.queues) <= QUEUES_MAX
    return {
        (queue.name, state.value): queue.counts[state]
        for queue in numbers.queues
        for state in _STATES
        if has_zeros or queue.counts[state]
    }


def _count_suspended(numbers: JobNumbers) -> dict[str, float]:
    """Count the suspended jobs of each queue. With many queues, zeros are omitted."""
    has_zeros = len(numbers.queues) <= QUEUES_MAX
    return {queue.name: queue.suspended for queue in numbers.queues if has_zeros or queue.suspended}


def _count_unrunnable(numbers: JobNumbers, kind: str) -> Counter[str]:
    """Count unrunnable jobs by the name of their queue or schedule, depending on `kind`."""
    counts = Counter[str]()
    for unrunnable in numbers.unrun:
        if unrunnable.subject.kind == kind:
            counts[unrunnable.subject.name] += unrunnable.jobs or 1
    return counts


def _iter_quotas(numbers: JobNumbers) -> Iterator[tuple[tuple[str, ...], int, int]]:
    """Yield the labels, the usage and the maximum of each resource that a quota limits."""
    for view in numbers.quotas:
        if view.quota.max_jobs:
            yield (view.name, "jobs"), view.jobs, view.quota.max_jobs
        if view.quota.max_bytes:
            yield (view.name, "bytes"), view.size_bytes, view.quota.max_bytes


def _count_problems(numbers: JobNumbers) -> Counter[tuple[str, ...]]:
    """Count problems by kind of subject, name, problem and severity.

    A pipeline is labelled with its name and a job with its queue, because each ID would be a new
    series.
    """
    pipelines = {key: run.name for key, run in (*numbers.runs.failed, *numbers.runs.stalled)}
    counts = Counter[tuple[str, ...]]()
    for finding in numbers.problems:
        kind = finding.subject.kind
        name = finding.subject.name
        if kind == "job":
            kind = "queue"
            name = name.partition(":")[0]
        name = pipelines.get(name, name) if kind == "pipeline" else name
        counts[kind, name, finding.problem or "other", finding.severity.value] += 1
    return counts


def _to_seconds(unix_ms: Mapping[str, int]) -> dict[str, float]:
    return {name: time_ms / 1000 for name, time_ms in unix_ms.items()}


def _list_closed_queues(numbers: JobNumbers) -> dict[tuple[str, ...], float]:
    """Return 1 for each pair of a queue and a pause or gate that closes it."""
    return {(queue.name, why): 1 for queue in numbers.queues for why in queue.shut}


def _by_schedule(
    read: Callable[[ScheduleHealth], float],
) -> Callable[[JobNumbers], dict[str, float]]:
    """Return a metric reader that applies `read` to each schedule."""
    return lambda numbers: {health.schedule.name: read(health) for health in numbers.runs.schedules}


def _by_outbox(read: Callable[[RelayReport], float]) -> Callable[[JobNumbers], dict[str, float]]:
    """Return a metric reader that applies `read` to the report of each outbox."""
    return lambda numbers: {report.name: read(report) for report in numbers.relays}


def _by_readable_outbox(
    read: Callable[[RelayReport], float],
) -> Callable[[JobNumbers], dict[str, float]]:
    """Like `_by_outbox`, but omit unreadable outboxes, which would look empty."""
    return lambda numbers: {
        report.name: read(report) for report in numbers.relays if report.rows or not report.failure
    }


def _by_build(
    read: Callable[[BuildReport], float | None],
) -> Callable[[JobNumbers], dict[str, float]]:
    """Return a metric reader that applies `read` to each build, and omits None."""
    return lambda numbers: {
        build.name: value for build in numbers.builds if (value := read(build)) is not None
    }


def _count_ended(worker: Worker) -> dict[str, float]:
    """Return the number of jobs that have ended on this worker, by final state."""
    tally = worker.tally
    return {
        "done": tally.done,
        "dead": tally.dead,
        "cancelled": tally.cancelled,
        "expired": tally.expired,
    }


OF_WORKER: tuple[Metric[Worker], ...] = (
    Metric("coord_worker_slots", GAUGE, "Jobs that this worker can run at the same time.",
           lambda worker: worker.entry().slots),
    Metric("coord_worker_jobs_held", GAUGE, "Jobs that this worker has claimed.",
           lambda worker: worker.entry().held),
    Metric("coord_worker_jobs_running", GAUGE, "Jobs that this worker is running.",
           lambda worker: worker.running_count),
    Metric("coord_worker_jobs_ended_total", COUNTER,
           "Jobs that ended on this worker, by final state.",
           _count_ended, labels=("state",)),
    Metric("coord_worker_attempts_failed_total", COUNTER, "Failed attempts.",
           lambda worker: worker.tally.failed),
    Metric("coord_worker_job_wait_seconds", HISTOGRAM,
           "Time from when a job was ready to the start of its first attempt.",
           lambda worker: worker.tally.wait_times),
    Metric("coord_worker_job_run_seconds", HISTOGRAM, "Duration of an attempt.",
           lambda worker: worker.tally.run_times),
    Metric("coord_worker_sessions_lost_total", COUNTER,
           "Number of times that this worker's session has expired.",
           lambda worker: worker.tally.sessions_lost),
    Metric("coord_worker_is_steward", GAUGE, "Whether this worker is the steward.",
           lambda worker: worker.is_steward),
)  # fmt: skip

OF_ALL_JOBS: tuple[Metric[JobNumbers], ...] = (
    Metric("coord_problems", GAUGE, "Errors and warnings that nobody has acknowledged.",
           _count_problems, labels=("kind", "name", "problem", "level")),
    Metric("coord_jobs", GAUGE, "Jobs of a queue, by state.", _count_by_state,
           labels=("queue", "state")),
    Metric("coord_jobs_suspended", GAUGE,
           "Durable jobs that are suspended until a code fix or an operator's decision.",
           _count_suspended, labels=("queue",)),
    Metric("coord_jobs_unrunnable", GAUGE, "Waiting jobs whose function no live worker can run.",
           lambda numbers: _count_unrunnable(numbers, "queue"), labels=("queue",)),
    Metric("coord_queue_oldest_ready_seconds", GAUGE,
           "How long the oldest ready job has waited.",
           lambda numbers: numbers.waiting_s, labels=("queue",)),
    Metric("coord_queue_demand", GAUGE,
           "Jobs that are running or could start now; for autoscalers.",
           lambda numbers: numbers.demand, labels=("queue",)),
    Metric("coord_queue_shut", GAUGE, "1 for each pause or gate that closes a queue.",
           _list_closed_queues, labels=("queue", "by")),
    Metric("coord_gate_stuck", GAUGE, "1 for each gate that has failed, or may never open.",
           lambda numbers: {name: 1 for name, _ in numbers.runs.gates}, labels=("gate",)),
    Metric("coord_limit_waiting", GAUGE, "Jobs that are waiting for a limit.",
           lambda numbers: {name: waiting for name, (waiting, _) in numbers.limits.items()},
           labels=("limit",)),
    Metric("coord_limit_full", GAUGE, "Whether a limit currently lets no more jobs start.",
           lambda numbers: {name: is_full for name, (_, is_full) in numbers.limits.items()},
           labels=("limit",)),
    Metric("coord_outbox_rows", GAUGE, "Outbox rows that are waiting for the relay.",
           _by_readable_outbox(lambda report: report.rows), labels=("outbox",)),
    Metric("coord_outbox_rows_set_aside", GAUGE, "Outbox rows that could not be enqueued.",
           _by_readable_outbox(lambda report: report.set_aside), labels=("outbox",)),
    Metric("coord_outbox_oldest_row_seconds", GAUGE, "How long the oldest outbox row has waited.",
           _by_readable_outbox(lambda report: report.oldest_ms / 1000), labels=("outbox",)),
    Metric("coord_outbox_relay_failing", GAUGE,
           "Whether the outbox relay is failing with an error.",
           _by_outbox(lambda report: bool(report.failure)), labels=("outbox",)),
    Metric("coord_outbox_report_timestamp_seconds", GAUGE,
           "When an outbox relay last reported its status.",
           _by_outbox(lambda report: report.unix_ms / 1000), labels=("outbox",)),
    Metric("coord_quota_used", GAUGE, "Jobs or bytes that count against a quota.",
           lambda numbers: {labels: used for labels, used, _ in _iter_quotas(numbers)},
           labels=("quota", "resource")),
    Metric("coord_quota_max", GAUGE, "Jobs or bytes that a quota allows.",
           lambda numbers: {labels: maximum for labels, _, maximum in _iter_quotas(numbers)},
           labels=("quota", "resource")),
    Metric("coord_quota_full", GAUGE,
           "Whether a quota is too full to accept a job of average size.",
           lambda numbers: {quota.name: quota.is_full for quota in numbers.quotas},
           labels=("quota",)),
    Metric("coord_build_version", GAUGE, "The newest version of an elected build; 0 for none.",
           _by_build(lambda build: build.status.version), labels=("build",)),
    Metric("coord_build_published_timestamp_seconds", GAUGE,
           "When the newest version of a build was published.",
           _by_build(lambda build: build.status.stamp.unix_ms / 1000 or None), labels=("build",)),
    Metric("coord_build_attempts", GAUGE,
           "Attempts to build the next version, including a running attempt.",
           _by_build(lambda build: build.status.attempts), labels=("build",)),
    Metric("coord_build_progress_ratio", GAUGE, "The reported progress of a build, from 0 to 1.",
           _by_build(lambda build: build.share_done), labels=("build",)),
    Metric("coord_workers", GAUGE, "Number of live workers.", lambda numbers: numbers.workers),
    Metric("coord_schedules_late", GAUGE, "Schedules that are overdue by more than ten seconds.",
           lambda numbers: numbers.schedules_late),
    Metric("coord_schedule_unrunnable", GAUGE,
           "1 for each schedule that is unreadable, or whose jobs no live worker can run.",
           lambda numbers: dict.fromkeys(
               (*_count_unrunnable(numbers, "schedule"), *numbers.runs.unreadable), 1),
           labels=("schedule",)),
    Metric("coord_function_success_timestamp_seconds", GAUGE,
           "When a job of a function last succeeded.",
           lambda numbers: _to_seconds(numbers.functions_unix_ms), labels=("function",)),
    Metric("coord_schedule_success_timestamp_seconds", GAUGE,
           "When a run of a schedule last succeeded; 0 if its history has no success.",
           lambda numbers: _to_seconds(numbers.schedules_unix_ms), labels=("schedule",)),
    Metric("coord_schedule_skipped_total", COUNTER,
           "Scheduled runs skipped because the previous run had not finished.",
           _by_schedule(lambda health: health.state.skipped), labels=("schedule",)),
    Metric("coord_schedule_skipped_in_a_row", GAUGE,
           "Scheduled runs skipped since the schedule last started a run.",
           _by_schedule(lambda health: health.skipping), labels=("schedule",)),
    Metric("coord_schedule_missed_total", COUNTER,
           "Scheduled runs that were missed because it was too late to start them.",
           _by_schedule(lambda health: health.state.missed), labels=("schedule",)),
    Metric("coord_schedule_deadlines_missed_total", COUNTER,
           "Number of times that a run had not started or succeeded by its deadline.",
           _by_schedule(
               lambda health: health.missed_deadline.count if health.missed_deadline else 0),
           labels=("schedule",)),
    Metric("coord_schedule_overdue", GAUGE,
           "Whether a deadline was missed, and no run has caught up.",
           _by_schedule(lambda health: health.is_overdue), labels=("schedule",)),
    Metric("coord_schedule_backfill_remaining", GAUGE,
           "Runs that a backfill has yet to start.",
           _by_schedule(
               lambda health: health.backfill.total - health.backfill.started
               if health.backfill else 0),
           labels=("schedule",)),
    Metric("coord_pipelines_failed", GAUGE,
           "Failed pipelines that were not retried, replaced by a later run, or deleted.",
           lambda numbers: Counter(run.name for _, run in numbers.runs.failed),
           labels=("pipeline",)),
    Metric("coord_pipelines_stalled", GAUGE,
           "Pipelines that have made no progress for a day.",
           lambda numbers: Counter(run.name for _, run in numbers.runs.stalled),
           labels=("pipeline",)),
)  # fmt: skip
