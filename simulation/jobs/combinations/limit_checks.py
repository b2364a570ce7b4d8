"""Checks limits and order keys against the real starts of functions.

`JobRules` counts the slots of the limits that a job names, and `job_checks` that it names them.
"""

from collections import defaultdict
from itertools import pairwise

from coord.workers.jobs.lifecycle.transitions import queue_limit
from coord.workers.jobs.states import State
from coord.workers.limits.rule import Limit
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.history import JobTrace
from simulation.jobs.combinations.job_checks import ROUNDING_MS
from simulation.jobs.combinations.record import EnqueueMethod, Record, Start


def check_limits(record: Record) -> None:
    """Check the rates, the limits of queues, the order keys and the debounce keys of a run.

    Raises:
        Violation: a promise does not hold.
    """
    for (limit, rule, _), starts in starts_under_rates(record).items():
        _check_rate(limit, rule, starts)
    _check_enqueued_in_order(record)
    for trace in record.history.traces.values():
        for claim in trace.entries(State.RUNNING):
            limit = queue_limit(trace.id.queue)
            rule_and_revision = record.history.rule(limit, claim.revision)
            if (
                rule_and_revision
                and rule_and_revision[1] < trace.first.revision
                and limit not in claim.job.limits
            ):
                raise Violation(f"{trace.id} was claimed without the limit of its queue")
    for start in record.starts:
        _check_turn(record, start)


def starts_under_rates(record: Record) -> dict[tuple[str, Limit, int], list[Start]]:
    """Return the starts by limit, rule and the revision of the rule.

    A job counts for the rule that has admitted it. A worker that has lost its claim unawares is
    beyond the reach of any limit.
    """
    starts_by_rule: dict[tuple[str, Limit, int], list[Start]] = defaultdict(list)
    for start in filter(record.is_valid, record.starts):
        claim = record.claim_of(start)
        charged = record.history.traces[start.job].charged(claim.revision)
        for limit in claim.job.limits:
            ruled = record.history.rule(limit, charged)
            if ruled and ruled[0].rate and ruled == record.history.rule(limit, start.revision):
                starts_by_rule[limit, *ruled].append(start)
    return starts_by_rule


def _check_rate(limit: str, rule: Limit, starts: list[Start]) -> None:
    for index, first in enumerate(starts):
        for count, last in enumerate(starts[index:], 1):
            window_ms = last.at_ms - first.at_ms
            if count > rule.burst_max + (window_ms + ROUNDING_MS) * rule.rate / rule.period_ms:
                raise Violation(
                    f"{count} jobs started within {window_ms:.0f} ms under {limit} ({rule}, burst "
                    f"{rule.burst_max}): from {first} to {last}"
                )


def _check_enqueued_in_order(record: Record) -> None:
    """Check that the jobs of one order key are numbered as they were called, also in one list."""
    by_key: dict[str, list[JobTrace]] = defaultdict(list)
    for request in record.requests.values():
        trace = record.history.traces.get(request.answer) if request.answer else None
        is_own = trace is not None and trace.first.label == request.label
        if trace and is_own and request.order_key and request.way is EnqueueMethod.ENQUEUE:
            by_key[request.order_key].append(trace)
    for traces in by_key.values():
        for earlier, later in pairwise(traces):
            if not is_older(earlier, later):
                raise Violation(f"{later.id} is ahead of {earlier.id}, which was called first")


def is_older(trace: JobTrace, other: JobTrace) -> bool:
    """Tell whether a job was enqueued before another, whatever their priorities."""
    return trace.id.item[1:] < other.id.item[1:]


def ahead_of(record: Record, trace: JobTrace, revision: int) -> list[JobTrace]:
    """Return the older jobs with a job's order key that it has to wait for at a revision."""
    key = record.requests[trace.first.label].order_key
    earlier_traces = []
    for other in record.history.traces.values() if key else ():
        request = record.requests[other.first.label]
        stay = other.at(revision)
        if stay is not None and request.order_key == key and is_older(other, trace):
            blocks = stay.state is State.DEAD and request.function.on_dead == "block"
            earlier_traces += [other] if stay.is_open or blocks else []
    return earlier_traces


def _check_turn(record: Record, start: Start) -> None:
    """Check that a job starts alone under its order key or debounce key, and in its turn."""
    history = record.history
    request = record.requests[start.label]
    trace = history.traces[start.job]
    claim = record.claim_of(start)
    for other in ahead_of(record, trace, claim.revision):
        # A replayed job does not call back one that was admitted while it had ended.
        if other.replayed(claim.revision) <= trace.admitted(claim.revision):
            raise Violation(f"{start} is out of order: {other.id} has the same key and is older")
    for other, stay in history.jobs(claim.revision, State.RUNNING):
        rival = record.requests[stay.label]
        is_ordered = request.order_key and request.order_key == rival.order_key
        is_debounced = request.function.is_debounced and rival.function.is_debounced
        is_kept_apart = (
            is_debounced and request.unique_key and request.unique_key == rival.unique_key
        )
        if other is not trace and (is_ordered or is_kept_apart):
            raise Violation(f"{start} is beside {other.id}, which has the same key")
