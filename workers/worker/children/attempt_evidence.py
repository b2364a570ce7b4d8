"""Reads what the outcome of an attempt says about the child in which it ran. No I/O."""

import re

from coord.workers.child_protocol import Failed, Finished, Outcome, Snoozed
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.failure_streaks import Failure
from coord.workers.worker.held_call import HeldCall, jobs_of
from coord.workers.worker.held_job import HeldJob

_ERROR_TYPE = re.compile(r"[\w.]+(?=:|$)")


def has_succeeded(held: HeldJob, outcome: Outcome) -> bool:
    """Return whether an attempt shows that its function works in this child."""
    if type(outcome) is Finished:
        if type(held) is HeldCall:
            return not all(
                type(member_outcome) is Failed and member_outcome.again
                for member_outcome in held.outcomes.values()
            )
        return True
    sleep = held.flow.left.sleep if held.flow else None
    return sleep is not None and sleep.failed_step is None


def find_failure(
    child: ChildProcess, held: HeldJob, outcome: Outcome, now_s: float
) -> Failure | None:
    """Return the failure of an attempt, or None if it says nothing about its process."""
    started_s = now_s - outcome.took_us / 1e6 if child.concurrent else now_s
    if isinstance(held, HeldCall) and isinstance(outcome, Finished):
        outcome = next(iter(held.outcomes.values()), outcome)
    if held.stop.is_interrupted or held.cancel_reason is not None:
        return None
    if held.flow and (sleep := held.flow.left.sleep) and (step := sleep.failed_step):
        error = headline(step.cause)
        attempt = step.number
        is_requested = _read_error_type(error).rpartition(".")[2] == "Retry"
    elif isinstance(outcome, Failed) and outcome.again:
        error = headline(outcome.cause)
        attempt = held.attempt
        is_requested = outcome.is_requested
    else:
        return None
    if is_requested:
        return None
    return Failure(
        held.job.name,
        held.id,
        attempt == 1,
        started_s,
        now_s,
        _read_error_type(error),
        can_wait=held.job.attempts_max - attempt > 1 and child.is_busy_shared,
        company=tuple(member.id for member in jobs_of(held)[1:]),
        error=error,
        is_only_attempt=held.job.attempts_max == 1 and held.flow is None,
        uses_index=isinstance(outcome, Failed | Snoozed) and outcome.uses_index,
    )


def _read_error_type(error: str) -> str:
    """Return the name of the exception in the last line of a traceback, or "" if it has none."""
    name = _ERROR_TYPE.match(error)
    return name[0] if name else ""
