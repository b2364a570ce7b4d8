"""Checks the promises about single jobs: how they are made, when they start, and how they end."""

from collections import Counter, defaultdict
from fnmatch import fnmatchcase
from itertools import pairwise

from coord.workers.jobs.calls.new_job import WhenTaken
from coord.workers.jobs.job import Attempt, JobId, JobOutcome
from coord.workers.jobs.lifecycle.attempts import MAY_HAVE_BEGUN
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import PipelinePlaces, stage_of
from coord.workers.pipelines.run import StageState, decode_run
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.history import PLACES, JobTrace, Stay, run_ms
from simulation.jobs.combinations.plan import TENANT
from simulation.jobs.combinations.record import (
    Cancel,
    EnqueueMethod,
    Record,
    Request,
    Start,
    StartOutcome,
)

ROUNDING_MS = 2  # clocks show whole milliseconds


def check_jobs(record: Record) -> None:
    """Check all jobs of a run.

    Raises:
        Violation: a promise does not hold.
    """
    _check_calls(record)
    _check_unique_keys(record)
    _check_cancels(record)
    for trace in record.history.traces.values():
        for stay in trace.stays:
            _check_options(record.requests[stay.label], trace, stay)
            _check_causes(trace, stay)
            if stay.ending is not None:
                _check_outcome(record, trace, stay, stay.ending)
        for claim in trace.entries(State.RUNNING):
            _check_claim(record, trace, claim)
        _check_attempts(record, trace)
        if time_ms := record.requests[trace.first.label].retry_for_ms:
            _check_retry_for(record, trace, time_ms)
    for start in record.starts:
        _check_start(record, start)
    for call, size in Counter(start.call for start in record.starts).items():
        if size > max(1, record.requests[record.starts[call].label].function.batch):
            raise Violation(f"{size} jobs share the call of {record.starts[call]}")


def serves(record: Record, worker: str, queue: str) -> bool:
    """Tell whether a worker was started for a queue, by its name or by a pattern."""
    seat = record.plan.seats[record.lives[worker].seat]
    return any(fnmatchcase(queue, pattern) for pattern in seat.queues)


# --- how jobs are made ----------------------------------------------------------------------------


def _check_calls(record: Record) -> None:
    """Check that each call has made one job if it was acknowledged, and never two."""
    traces_by_label: dict[str, list[JobTrace]] = defaultdict(list)
    for trace in record.history.accepted:
        for label in dict.fromkeys(stay.label for stay in trace.stays):
            traces_by_label[label].append(trace)
    for label, request in record.requests.items():
        if len(traces_by_label[label]) > 1 and request.way in (
            EnqueueMethod.ENQUEUE,
            EnqueueMethod.SPAWN,
        ):
            raise Violation(
                f"{label} was made twice: {[trace.id for trace in traces_by_label[label]]}"
            )
        if request.answer is None:
            continue
        if request.answer not in record.history.traces:
            raise Violation(f"{label} was told of {request.answer}, which is not in the log")
        trace = record.history.traces[request.answer]
        if request.is_rejected and traces_by_label[label]:
            raise Violation(f"{label} was rejected, and made {traces_by_label[label][0].id}")
        if trace not in traces_by_label[label] and not _shares_key(record, request, trace):
            raise Violation(f"{label} was told of {trace.id}, the job of another call")
        if request.function.is_debounced and not request.is_rejected:
            _check_debounced(record, request, trace)
    for start in record.starts:
        if start.spawned:
            _check_spawned(record, start, traces_by_label[start.spawned])


def _shares_key(record: Record, request: Request, trace: JobTrace) -> bool:
    key = request.unique_key
    other = record.requests[trace.first.label]
    # The job of a schedule or a stage takes its declared key only once a worker has claimed it.
    holds_declared_key = (
        other.way in (EnqueueMethod.SCHEDULE, EnqueueMethod.STAGE)
        and not other.function.is_debounced
        and any(trace.entries(State.RUNNING))
    )
    return bool(key) and (other.declared_key if holds_declared_key else other.unique_key) == key


def _check_debounced(record: Record, request: Request, trace: JobTrace) -> None:
    """Check that a run has started after a debounced call, if its job has succeeded."""
    starts = (start for start in record.starts if start.job == trace.id)
    if trace.last.state is State.DONE and all(start.at_ms < request.at_ms for start in starts):
        raise Violation(f"no run of {trace.id} has followed the debounced call {request.label}")


def _check_spawned(record: Record, start: Start, spawned_traces: list[JobTrace]) -> None:
    """Check that a job is spawned in the transaction that completes its parent, and only then."""
    parent = record.history.traces[start.job]
    request = record.requests[start.spawned]
    done = next((stay for stay in parent.stays if _result(stay) == start.number), None)
    traces = record.history.traces.values()
    stays = (stay for trace in traces for stay in trace.stays if stay.label == start.spawned)
    first = min((stay.revision for stay in stays), default=None)
    if first is not None and (done is None or first != done.revision):
        raise Violation(f"{start.spawned} was spawned at {first}, apart from its parent's end")
    if done is None or spawned_traces:
        return
    # Another call with its key stands for it, unless it is still pending or was cancelled then.
    pending = next((trace for trace in traces if trace.first.label == start.spawned), None)
    if pending is not None and pending.last.state is not None:
        return
    dropped = done.revision if pending is None else pending.last.revision
    rivals = (
        rival for rival in traces if rival is not pending and _shares_key(record, request, rival)
    )
    # The steward decides by a read, at some time between the spawn and its deletion.
    if not any(_has_key(rival, at) for rival in rivals for at in range(done.revision, dropped + 1)):
        raise Violation(f"{start.job} is done, and has not spawned {start.spawned}")


def _result(stay: Stay) -> int | None:
    is_done = stay.ending is not None and stay.state is State.DONE
    return int(bytes(stay.ending.result)) if stay.ending and is_done else None


def _has_key(trace: JobTrace, revision: int) -> bool:
    """Tell whether a job may have had its unique key at a revision, or just before it."""
    if trace.first.job.unique_until_unix_ms:  # the steward frees the key, maybe late
        return trace.first.revision <= revision
    return trace.is_open_at(revision - 1) or trace.is_open_at(revision)


def _check_options(request: Request, trace: JobTrace, stay: Stay) -> None:
    """Check that a job has what its function and its call have declared, however it was made."""
    function = request.function
    job = stay.job
    limits = {
        f"tenant.{request.account}" if limit == TENANT else limit for limit in function.limits
    }
    attempts_max = job.attempts_max if request.retry_for_ms else function.attempts_max
    wanted = function.name, request.queue, request.priority, attempts_max, request.retry_for_ms
    actual = job.name, trace.id.queue, trace.id.priority, job.attempts_max, job.retry_for_ms
    if actual != wanted or not limits <= set(job.limits):
        raise Violation(f"{trace.id} is {job}, but was called as {request}")


def _check_unique_keys(record: Record) -> None:
    """Check that no job is made while another has its unique key, and only that one is replaced."""
    by_key: dict[str, list[JobTrace]] = defaultdict(list)
    for trace in record.history.accepted:
        if key := record.requests[trace.first.label].unique_key:
            by_key[key].append(trace)
    for key, traces in by_key.items():
        for old, new in pairwise(traces):
            stay = old.at(new.accepted.revision)
            until_unix_ms = old.accepted.job.unique_until_unix_ms
            assert stay is not None
            if _policy(record, new.accepted) is WhenTaken.DEBOUNCE or _is_replaced(
                record, old, stay
            ):
                continue
            if (
                _policy(record, old.accepted) is WhenTaken.DEBOUNCE
                and stay.state is not State.LATER
            ):
                continue  # once it is due, it may pass its key on
            if stay.state in (State.CANCELLED, State.EXPIRED) and not any(
                start.job == old.id and start.revision < stay.revision for start in record.starts
            ):
                continue  # a job that never started frees its window
            is_taken = stay.is_open and not old.replayed(stay.revision)
            if new.accepted.at_ms < run_ms(until_unix_ms) if until_unix_ms else is_taken:
                raise Violation(f"{new.id} was made while {old.id} had the unique key {key}")


def _policy(record: Record, stay: Stay) -> WhenTaken | None:
    unique = record.requests[stay.label].function.unique
    return unique.policy if unique else None


def _is_replaced(record: Record, trace: JobTrace, stay: Stay) -> bool:
    """Tell whether a stay is the end of a job for another one with its unique key."""
    request = record.requests[trace.first.label]
    if stay.ending and stay.ending.moved_to:  # the other job may have had its ID before
        other = record.history.traces[JobId.parse(stay.ending.moved_to)]
        first = other.at(stay.revision)
        if first and first.is_open and first.revision == stay.revision:
            is_debounced = _policy(record, first) is WhenTaken.DEBOUNCE
            return is_debounced and _shares_key(record, request, other)
    return stay.state is State.CANCELLED and any(
        other.accepted.revision == stay.revision
        and _shares_key(record, request, other)
        and _policy(record, other.accepted) in (WhenTaken.REPLACE, WhenTaken.DEBOUNCE)
        for other in record.history.accepted
    )


# --- how they start -------------------------------------------------------------------------------


def _check_claim(record: Record, trace: JobTrace, claim: Stay) -> None:
    """Check that a worker claims from its queues, by priority and then by arrival."""
    queue = trace.id.queue
    if not serves(record, claim.worker, queue):
        raise Violation(f"{trace.id} was claimed by {claim.worker}, which is not for its queue")
    if claim.was_claimed or record.history.closed_by(queue, claim.revision):
        return  # released jobs take two steps to claim, between which another worker may be faster
    for other, stay in record.history.jobs(claim.revision, State.READY, queue=queue):
        if other.id < trace.id and stay.revision < claim.revision:
            raise Violation(f"{trace.id} was claimed before {other.id} ({claim.revision})")


def _check_start(record: Record, start: Start) -> None:
    trace = record.history.traces[start.job]
    claim = record.claim_of(start)
    request = record.requests[start.label]
    job = claim.job
    if claim.label != start.label:
        raise Violation(f"{start} has other arguments than the claimed job {job}")
    if start.attempt > job.attempts_max:
        raise Violation(f"{start} is beyond {job.attempts_max} attempts")
    if trace.replayed(claim.revision):
        return  # a replay drops both times
    if start.at_ms < _earliest_ms(request, trace) - ROUNDING_MS:
        raise Violation(f"{start} is before its delay of {request.delay_ms} ms")
    # A claim that was lost with its worker counts as a start, as nobody can know better.
    is_first = start.attempt == 1 and not any(
        earlier_start.job == start.job for earlier_start in record.starts[: start.number]
    )
    if is_first and request.expires_after_ms and not job.was_started:
        suspended_ms = record.suspended_ms(start.worker, claim.at_ms, start.began_ms)
        if start.began_ms > run_ms(job.expires_unix_ms) + ROUNDING_MS + suspended_ms:
            raise Violation(f"{start} is after its expiry at {run_ms(job.expires_unix_ms)} ms")


def _earliest_ms(request: Request, trace: JobTrace) -> float:
    """Return the earliest time at which a job may start for a request."""
    due_ms = request.at_ms + request.delay_ms
    unique = request.function.unique
    if not request.function.is_debounced or unique is None:
        return due_ms
    own = next(stay for stay in trace.stays if stay.label == request.label and not stay.is_pending)
    if own.state is not State.LATER:
        return request.at_ms  # it has joined a job that keeps its position, or the wait is over
    first_ms = run_ms(own.job.created_unix_ms)
    return min(due_ms, first_ms + unique.wait_max_ms) if unique.wait_max_ms else due_ms


def _check_attempts(record: Record, trace: JobTrace) -> None:
    """Check that no more attempts fail in a row than are allowed, by the function's own count."""
    failures: Counter[tuple[int, str, int]] = Counter()
    snoozes = 0
    for start in record.starts:
        if start.job != trace.id or record.requests[start.label].function.is_durable:
            continue
        claim = record.claim_of(start)
        snoozes += start.fate is StartOutcome.SNOOZED
        end = next((stay for stay in trace.stays if stay.revision > claim.revision), claim)
        # A replay, a new call's arguments or a snooze starts a new count of failures.
        streak = trace.replayed(claim.revision), start.label, snoozes
        if failures[streak] >= claim.job.attempts_max:
            raise Violation(f"{start} follows {failures[streak]} failed attempts")
        failures[streak] += start.fate is StartOutcome.FAILED and end.state is State.LATER


def _check_retry_for(record: Record, trace: JobTrace, time_ms: int) -> None:
    """Check that a job with `retry_for` is retried for that time, and no longer.

    The time starts with the first failure. The last attempt is the first one that is due after it
    has passed. A job may end earlier only by `NoRetry` or after four crashes.
    """
    failures: list[Attempt] = []
    due_unix_ms = 0
    for before, stay in pairwise(trace.stays):
        if not before.is_open or stay.job.snoozes > before.job.snoozes:
            failures = []  # a replay and a snooze restart the time
            continue
        if before.state is not State.RUNNING or stay.state not in (State.LATER, State.DEAD):
            continue
        is_over = bool(failures) and due_unix_ms >= failures[0].ended_unix_ms + time_ms
        if stay.ending is not None:
            starts = (
                start
                for start in record.starts
                if start.job == trace.id and start.at_ms <= stay.at_ms
            )
            is_hopeless = any(start.fate is StartOutcome.HOPELESS for start in starts)
            crashes = stay.ending.attempt - 1 - (failures[-1].number if failures else 0)
            if not (is_over or is_hopeless or crashes >= 4):
                raise Violation(f"{trace.id} is dead at {stay.revision}, before its {time_ms} ms")
            record.counts["jobs that were retried for their whole time"] += is_over
        elif stay.job.tries > before.job.tries and "on purpose" in stay.job.history[-1].cause:
            if is_over:
                raise Violation(f"{trace.id} is retried at {stay.revision}, after its {time_ms} ms")
            failures = [*failures, stay.job.history[-1]]
            due_unix_ms = stay.job.due_unix_ms


# --- how they end ---------------------------------------------------------------------------------


def _check_causes(trace: JobTrace, stay: Stay) -> None:
    """Check that a job fails only with the errors that its function raises on purpose."""
    causes = (
        [stay.ending.cause] if stay.ending else [attempt.cause for attempt in stay.job.history[-1:]]
    )
    for cause in causes:
        if "Traceback" in cause and "on purpose" not in cause:
            raise Violation(f"{trace.id} has failed by accident: {cause}")


def _check_outcome(record: Record, trace: JobTrace, stay: Stay, outcome: JobOutcome) -> None:
    """Check that a job has a reason to end as it does."""
    job = stay.job
    starts = [
        start for start in record.starts if start.job == trace.id and start.at_ms <= stay.at_ms
    ]
    match outcome.state:
        case State.DONE:
            is_right = any(
                (start.number, start.fate, start.worker)
                == (_result(stay), StartOutcome.RETURNED, outcome.worker)
                and outcome.token in trace.tokens(record.claim_of(start))
                for start in starts
            )
        case State.DEAD:
            is_hopeless = any(start.fate is StartOutcome.HOPELESS for start in starts)
            is_durable = record.requests[stay.label].function.is_durable  # its steps count, too
            failures = (
                sum(start.fate is StartOutcome.FAILED for start in starts) if is_durable else 0
            )
            # An interrupted attempt of a step counts too, but only a failure ends the job.
            step_attempts = sum(start.step_attempts for start in starts) if failures else 0
            # Its undos reset the count in the outcome, so a lost attempt shows only in the starts.
            last_attempt = starts[-1].attempt if failures else 0
            attempts = max(outcome.attempt, failures, step_attempts, last_attempt)
            is_right = is_hopeless or attempts >= job.attempts_max
        case State.EXPIRED:
            if record.requests[stay.label].way is EnqueueMethod.SCHEDULE and not job.is_durable:
                # A dead run that a person retries must start in time again.
                replay = trace.replayed(stay.revision)
                starts = [
                    start
                    for start in starts
                    if trace.replayed(record.claim_of(start).revision) == replay
                ]
            has_started = any(
                start.label == stay.label
                and start.fate is not StartOutcome.UNKNOWN
                and record.is_valid(start)
                for start in starts
            )
            is_late = job.expires_unix_ms > 0 and stay.at_ms >= run_ms(job.expires_unix_ms)
            is_right = is_late and (not has_started or MAY_HAVE_BEGUN in outcome.cause)
        case _:
            is_right = any(
                is_cause(record, trace, stay)
                for is_cause in (_is_replaced, _is_superseded, _is_cancelled)
            )
    if not is_right:
        raise Violation(f"{trace.id} has no reason to end at {stay.revision} as {outcome}")


def _is_superseded(record: Record, trace: JobTrace, stay: Stay) -> bool:
    """Tell whether a debounced job has failed after another job had taken its key."""
    request = record.requests[trace.first.label]
    return (
        request.function.is_debounced
        and any(
            start.job == trace.id and start.fate is StartOutcome.FAILED for start in record.starts
        )
        and any(
            trace.accepted.revision < other.accepted.revision < stay.revision
            and _shares_key(record, request, other)
            for other in record.history.accepted
        )
    )


def _is_cancelled(record: Record, trace: JobTrace, stay: Stay) -> bool:
    """Tell whether a user, a pipeline, a schedule or a parent may have cancelled a job."""
    request = record.requests[stay.label]
    if request.way is EnqueueMethod.SCHEDULE or any(
        trace.id in _ids_reached_by(record, cancel) for cancel in record.cancels
    ):
        return True
    if family := stage_of(stay.job.group):
        pipeline, stage = family
        places = PipelinePlaces(PLACES)
        run = decode_run(record.history.value(places.run(pipeline), stay.revision) or b"")
        is_rerun = run is not None and run.stages[stage].state is StageState.CLEARING
        return is_rerun or bool(record.history.keys(places.stops_of(pipeline)))
    parents = {
        start.job
        for start in record.starts
        if trace.id in (start.awaits or ()) or start.spawned == stay.label
    }
    return stay.job.has_parent or any(cancel.job in parents for cancel in record.cancels)


def _ids_reached_by(record: Record, cancel: Cancel) -> set[JobId]:
    """Return the job that a cancel names, and those that have replaced it since it was chosen."""
    ids = {cancel.job}
    pending = [cancel.job]
    while pending:
        for stay in record.history.traces[pending.pop()].stays:
            if stay.ending and stay.ending.moved_to and stay.revision >= cancel.asked_revision:
                replacement = JobId.parse(stay.ending.moved_to)
                pending += {replacement} - ids
                ids.add(replacement)
    return ids


def _check_cancels(record: Record) -> None:
    """Check that a job is not claimed and started after its cancellation was acknowledged."""
    for cancel in record.cancels:
        trace = record.history.traces[cancel.job]
        if cancel.answer is None:
            continue
        if cancel.answer is not State.RUNNING:
            if all(stay.state is not cancel.answer for stay in trace.stays):
                raise Violation(f"{cancel}, but the job was never in that state")
            continue
        for start in record.starts:
            if start.job != cancel.job or record.requests[start.label].function.is_durable:
                continue  # a durable function runs to undo its work
            claim = record.claim_of(start)
            is_replayed = trace.replayed(claim.revision) > cancel.asked_revision
            if claim.revision > cancel.revision and not is_replayed:
                raise Violation(f"{start} was claimed after {cancel}")
