"""Keeps a job that fails whole calls, or crashes their process, from killing its neighbours.

Some attempts are calls of their own. That is not enough for a job with a single attempt, nor where
calls share a process. So a crash among other jobs does not use up a last attempt: the job is a
suspect, and repeats that attempt once with no other job of its function in the process. No I/O.
"""

from collections.abc import Iterable, Iterator, Mapping

from coord.errors import Misuse
from coord.workers.child_protocol import Failed
from coord.workers.jobs.job import Attempt, encode_job
from coord.workers.worker.child_pool import IN_CHILD
from coord.workers.worker.held_call import HeldCall
from coord.workers.worker.held_job import HeldJob, PutBack

ALONE_EVERY = 5
SPARED = "its process crashed with other jobs in it; not counted"


def is_suspect(held: HeldJob) -> bool:
    """Tell whether a job repeats its last attempt after a crash."""
    history = held.job.history
    return any(run.number == held.attempt and run.cause.startswith(SPARED) for run in history)


def runs_alone(held: HeldJob) -> bool:
    """Tell whether a job gets a call of its own, so that no other job can fail this attempt."""
    if held.attempt == 1:
        return is_suspect(held)
    return held.attempt >= held.job.attempts_max or held.attempt % ALONE_EVERY == 0


def spared(held: HeldJob, crash: Failed, worker: str, now_unix_ms: int) -> PutBack | None:
    """Return the verdict that makes a job a suspect; None if the crash counts as any failure."""
    is_wanted = held.cancel_reason is None and not (held.is_overdue or held.is_interrupted)
    if not is_wanted or held.attempt < held.job.attempts_max or is_suspect(held):
        return None
    cause = f"{SPARED}\n{crash.cause}"
    run = Attempt(held.attempt, cause, worker, held.started_unix_ms, now_unix_ms, crash.log)
    try:
        encode_job(held.job.with_run(run))
    except Misuse:  # it has no room for the record, without which it would be spared for ever
        return None
    return PutBack(run)


def startable(
    waiting: Iterable[HeldCall], running: Iterable[HeldCall], run_in: Mapping[str, str]
) -> Iterator[HeldCall]:
    """Yield the calls that may start, in order; `run_in` tells where each function runs."""
    has_suspect = {call.job.name: is_suspect(call.members[0]) for call in running}
    for call in waiting:
        name, is_suspected = call.job.name, is_suspect(call.members[0])
        shares_process = name in has_suspect and run_in.get(name) != IN_CHILD
        if shares_process and (is_suspected or has_suspect[name]):
            has_suspect[name] = True  # later calls do not overtake a suspect
        else:
            has_suspect[name] = is_suspected
            yield call
