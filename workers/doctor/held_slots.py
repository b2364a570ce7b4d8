"""Finds workers whose slots are all held by long-running jobs. Pure functions."""

from collections import Counter
from collections.abc import Sequence

from attrs import evolve

from coord.doctor.finding import fix, see
from coord.durations import span_text
from coord.workers.doctor.backlog import PATIENCE_MS, Backlog
from coord.workers.worker_registry import CurrentJob, WorkerEntry

HUNG_MS = PATIENCE_MS // 2


def is_occupied(worker: WorkerEntry, since_unix_ms: int) -> bool:
    """Tell whether a worker has no free slot, and has started no job since a time."""
    last_start_unix_ms = max((job.started_unix_ms for job in worker.jobs), default=0)
    return worker.held >= worker.slots and 0 < last_start_unix_ms <= since_unix_ms


def find_slot_holders(workers: Sequence[WorkerEntry], now_unix_ms: int) -> list[CurrentJob]:
    """Return the running jobs of these workers, if they have held every slot for minutes."""
    if not all(is_occupied(worker, now_unix_ms - HUNG_MS) for worker in workers):
        return []
    return [job for worker in workers for job in worker.jobs if job.started_unix_ms]


def with_slot_holder(backlog: Backlog, jobs: Sequence[CurrentJob], now_unix_ms: int) -> Backlog:
    """Return `backlog` with a reason that names the function with the most slots, and advice."""
    hung = [job for job in jobs if now_unix_ms - job.progressed_unix_ms >= HUNG_MS]
    suspects = sorted(hung or jobs, key=lambda job: job.started_unix_ms)
    ((name, count),) = Counter(job.name for job in suspects).most_common(1)
    oldest = next(job for job in suspects if job.name == name)
    duration = span_text(now_unix_ms - oldest.started_unix_ms)
    why = f"every slot is taken, {count} by jobs of {name} that have run for up to {duration}"
    remedy = see(f"job show {oldest.id}")
    if hung:
        why += f" and report no progress, so {name} may need a time limit"
        remedy += fix(f"job cancel {oldest.id}")
    else:
        why += f", so {name} may need its own workers"
    queue = oldest.id.partition(":")[0]
    return evolve(backlog, why=why, remedy=remedy, slot_holder=(queue, name))
