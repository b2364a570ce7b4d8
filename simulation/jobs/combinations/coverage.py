"""Finds the pairs of features that have met in a run: both have acted on the same job.

A feature that was only drawn or declared does not count; `_job_feature_pairs` says what does.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from itertools import pairwise

from coord.workers.jobs.job import JobId
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import stage_of
from simulation.jobs.combinations.conditions import runs
from simulation.jobs.combinations.features import REFUSED, JobFeature, Pair, pairs_of
from simulation.jobs.combinations.gate_checks import GATE
from simulation.jobs.combinations.history import IN_LINE, JobTrace, run_ms
from simulation.jobs.combinations.limit_checks import ahead_of, starts_under_rates
from simulation.jobs.combinations.record import EnqueueMethod, Record
from simulation.jobs.combinations.run_requests import SCHEDULE
from simulation.jobs.combinations.schedule_checks import ScheduleLog

PAIR = "pair: "


def pair_name(pair: Pair) -> str:
    """Return the name of the counter of a pair."""
    return f"{PAIR}{pair[0]} + {pair[1]}"


def count_pairs(record: Record) -> Counter[str]:
    """Return for each pair of features, and each feature, on how many jobs it has acted."""
    acted: dict[JobId, set[JobFeature]] = defaultdict(set)
    for job_id, feature in _job_feature_pairs(record):
        acted[job_id].add(feature)
    counts: Counter[str] = Counter()
    for features in acted.values():
        counts.update(f"jobs with {feature}" for feature in features)
        counts.update(map(pair_name, pairs_of(features)))
    return counts


def uncovered(totals: Mapping[str, int]) -> list[Pair]:
    """Return the pairs that have never acted on the same job, although they can be combined."""
    pairs = pairs_of(JobFeature)
    return [pair for pair in pairs if pair not in REFUSED and not totals.get(pair_name(pair))]


def table(totals: Mapping[str, int]) -> Iterator[str]:
    """Yield the lines of a table with the number of jobs for each pair, and a summary."""
    features = list(JobFeature)
    pairs = list(pairs_of(JobFeature))
    yield " " * 21 + "".join(f"{number:6}" for number in range(1, len(features)))
    for number, row in enumerate(features, 1):
        cells = (
            "-" if (column, row) in REFUSED else totals.get(pair_name((column, row)), 0)
            for column in features[: number - 1]
        )
        yield f"{number:2} {row:18}{''.join(f'{cell:>6}' for cell in cells)}".rstrip()
    for first, second in REFUSED:
        yield f"refused when declared: {first} + {second}"
    met = len(pairs) - len(REFUSED) - len(uncovered(totals))
    yield f"of {len(pairs)} pairs, {met} have met on a job and {len(REFUSED)} are refused"


def _job_feature_pairs(record: Record) -> Iterator[tuple[JobId, JobFeature]]:
    """Yield each job with each feature that has acted on it, maybe several times."""
    for trace in record.history.accepted:
        for find in (_from_its_call, _from_its_waits, _from_its_claims):
            yield from ((trace.id, feature) for feature in find(record, trace))
        for other in ahead_of(record, trace, trace.first.revision):
            yield from ((ordered_trace.id, JobFeature.ORDER) for ordered_trace in (trace, other))
    for cancel in record.cancels:
        if record.history.traces[cancel.job].last.state is State.CANCELLED:
            yield cancel.job, JobFeature.CANCELS
    yield from _from_starts(record)
    yield from ScheduleLog(record, SCHEDULE).read().acting()


def _from_starts(record: Record) -> Iterator[tuple[JobId, JobFeature]]:
    for (_, rule, _), starts in starts_under_rates(record).items():
        for before, start in pairwise(starts):  # it has started with the next token
            if 0.5 < (start.at_ms - before.at_ms) * rule.rate / rule.period_ms < 1.5:
                yield start.job, JobFeature.RATES
    sizes = Counter(s.call for s in record.starts)
    runs_of = Counter(s.job for s in record.starts)
    for start in record.starts:
        if sizes[start.call] > 1:
            yield start.job, JobFeature.BATCH
        if runs_of[start.job] > 1 and record.requests[start.label].function.is_durable:
            yield start.job, JobFeature.DURABLE
        if start.spawned and record.history.traces[start.job].last.state is State.DONE:
            yield start.job, JobFeature.SPAWN


def _from_its_call(record: Record, trace: JobTrace) -> Iterator[JobFeature]:
    first = trace.accepted
    request = record.requests[trace.first.label]
    end_ms = next((s.at_ms for s in trace.stays if not s.is_open), record.schedule.now_ms)
    if first.state is State.LATER:
        yield JobFeature.DELAY
    if request.expires_after_ms and run_ms(first.job.expires_unix_ms) <= end_ms:
        yield JobFeature.EXPIRY  # it has expired, or was spared because it had started
    if request.way is EnqueueMethod.SPAWN:
        yield JobFeature.SPAWN
    if family := stage_of(first.job.group):
        yield JobFeature.PIPELINES
    if request.way is EnqueueMethod.SCHEDULE or (
        family and runs(record.history, first.revision)[family[0]].schedule
    ):
        yield JobFeature.SCHEDULES
    # Another call had its key before it had ended; pipelines and schedules must ignore that.
    for other in record.requests.values() if request.declared_key else ():
        is_rival = other is not request and other.declared_key == request.declared_key
        if (
            is_rival
            and other.way not in (EnqueueMethod.STAGE, EnqueueMethod.SCHEDULE)
            and first.at_ms < other.at_ms < end_ms
        ):
            for function in (request.function, other.function):
                yield JobFeature.DEBOUNCE if function.is_debounced else JobFeature.UNIQUE


def _from_its_waits(record: Record, trace: JobTrace) -> Iterator[JobFeature]:
    history = record.history
    ends = [*(stay.revision - 1 for stay in trace.stays[1:]), record.revision]
    for stay, end in zip(trace.stays, ends, strict=True):
        if stay.state not in IN_LINE:
            continue
        for revision in (stay.revision, end):
            for why in history.closed_by(trace.id.queue, revision):
                yield JobFeature.GATES if why.startswith(GATE) else JobFeature.PAUSE
        for limit in stay.job.limits if stay.state is State.PARKED else ():
            ruled = history.rule(limit, stay.revision)
            if ruled and 0 < ruled[0].concurrency <= len(history.admitted(limit, stay.revision)):
                yield JobFeature.LIMITS


def _from_its_claims(record: Record, trace: JobTrace) -> Iterator[JobFeature]:
    history = record.history
    queue = trace.id.queue
    releases = set()
    for claim in trace.entries(State.RUNNING):
        life = record.lives[claim.worker]
        seat = record.plan.seats[life.seat]
        waiting = history.jobs(claim.revision, *IN_LINE, queue=queue)
        if any(
            other.id.priority < trace.id.priority and other.first.revision < trace.first.revision
            for other, _ in waiting
        ):
            yield JobFeature.PRIORITY
        before = [
            other
            for other, stay in history.jobs(claim.revision, State.RUNNING)
            if stay.worker == claim.worker
            if (stay.revision, other.id) < (claim.revision, trace.id)
            if not record.requests[stay.label].function.batch  # those share a slot
        ]
        if seat.ahead and len(before) >= seat.slots:
            yield JobFeature.PREFETCH
        if queue not in seat.queues:
            yield JobFeature.PATTERNS
        releases.add(life.is_old)
        if claim.job.name not in life.functions or len(releases) > 1:
            yield JobFeature.DEPLOYS
