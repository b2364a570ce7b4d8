"""The metrics of a worker, and those of all jobs, which only the steward reports."""

from coord.monitoring.metrics import Kind, Metric
from coord.workers.jobs.states import State
from coord.workers.monitoring.job_counts import JobNumbers
from coord.workers.worker.worker import Worker

GAUGE, COUNTER, HISTOGRAM = Kind
_STATES = (State.READY, State.HELD, State.LATER, State.PARKED, State.DEAD, State.DONE)


def _by_state(numbers: JobNumbers) -> dict[tuple[str, ...], float]:
    return {
        (queue.name, state.value): queue.counts[state]
        for queue in numbers.queues
        for state in _STATES
    }


def _shut(numbers: JobNumbers) -> dict[tuple[str, ...], float]:
    return {(queue.name, why): 1 for queue in numbers.queues for why in queue.shut}


def _ended(worker: Worker) -> dict[str, float]:
    tally = worker.tally
    return {
        "done": tally.done,
        "dead": tally.dead,
        "cancelled": tally.cancelled,
        "expired": tally.expired,
    }


OF_WORKER: tuple[Metric[Worker], ...] = (
    Metric("coord_worker_slots", GAUGE, "Jobs that this worker can run at the same time.",
           lambda it: it.entry().slots),
    Metric("coord_worker_jobs_held", GAUGE, "Jobs that this worker has claimed.",
           lambda it: it.entry().held),
    Metric("coord_worker_jobs_running", GAUGE, "Jobs that this worker is running.",
           lambda it: it.running_count),
    Metric("coord_worker_jobs_ended_total", COUNTER,
           "Jobs that ended on this worker, by final state.",
           _ended, labels=("state",)),
    Metric("coord_worker_attempts_failed_total", COUNTER, "Failed attempts.",
           lambda it: it.tally.failed),
    Metric("coord_worker_job_wait_seconds", HISTOGRAM,
           "Time from when a job was ready to the start of its first attempt.",
           lambda it: it.tally.wait_times),
    Metric("coord_worker_job_run_seconds", HISTOGRAM, "Duration of an attempt.",
           lambda it: it.tally.run_times),
    Metric("coord_worker_sessions_lost_total", COUNTER,
           "How often this worker's session expired.", lambda it: it.tally.sessions_lost),
    Metric("coord_worker_is_steward", GAUGE, "Whether this worker is the steward.",
           lambda it: it.is_steward),
)  # fmt: skip

OF_ALL_JOBS: tuple[Metric[JobNumbers], ...] = (
    Metric("coord_jobs", GAUGE, "Jobs of a queue, by state.", _by_state,
           labels=("queue", "state")),
    Metric("coord_queue_oldest_ready_seconds", GAUGE,
           "How long the oldest ready job has waited.",
           lambda it: it.waiting_s, labels=("queue",)),
    Metric("coord_queue_shut", GAUGE, "1 for each pause or gate that closes a queue.",
           _shut, labels=("queue", "by")),
    Metric("coord_limit_waiting", GAUGE, "Jobs that wait for a limit.",
           lambda it: {name: waiting for name, (waiting, _) in it.limits.items()},
           labels=("limit",)),
    Metric("coord_limit_full", GAUGE, "Whether a limit currently admits no job.",
           lambda it: {name: is_full for name, (_, is_full) in it.limits.items()},
           labels=("limit",)),
    Metric("coord_workers", GAUGE, "Workers that are alive.", lambda it: it.workers),
    Metric("coord_schedules_late", GAUGE, "Schedules that are overdue by more than ten seconds.",
           lambda it: it.schedules_late),
)  # fmt: skip
