"""Reads the backlogs of jobs that have started: those that run, keep failing or snooze."""

from collections import defaultdict
from collections.abc import Iterable
from itertools import islice

from attrs import evolve

from coord.doctor.finding import Subject, fix, see
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_keys
from coord.workers.doctor.backlog import (
    HOUR_MS,
    PATIENCE_MS,
    Backlog,
    is_progressing,
)
from coord.workers.doctor.due_retries import DueRetries, read_due_retries
from coord.workers.doctor.successes import Successes
from coord.workers.jobs.families.membership import is_run_key
from coord.workers.jobs.fields.names import BUILT_IN_LIMITS
from coord.workers.jobs.fields.tracebacks import short_headline
from coord.workers.jobs.job import DAY_MS, Job, JobId, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle import attempts, retry_time, unanswered
from coord.workers.jobs.lifecycle.error_kinds import (
    TEXT_CHARS_MAX,
    is_retrying,
    kind_of,
    last_failure,
)
from coord.workers.jobs.queries.error_groups import ErrorGroup, find_longest_retrying, jobs_of
from coord.workers.jobs.queries.lookup import read_delayed
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.states import State
from coord.workers.overview.blocked_work import BlockedWork, BlockedWorkReader
from coord.workers.overview.values import Overview
from coord.workers.statistics.writer import SNOOZING_PATIENCE_MS, only_snoozes
from coord.workers.worker_registry import CurrentJob

EXAMINED_MAX = 200  # delayed jobs of all error groups, for the work that waits for them
# Values for `Backlog.extent`, the size of a problem. Acknowledging that some jobs of a function
# fail does not silence the finding that all of them do.
_SOME_JOBS = (0,)
_ALL_JOBS = (1,)


async def read_started_backlogs(
    job_space: JobSpace, overview: Overview, successes: Successes
) -> list[Backlog]:
    """Return the stalled backlogs of jobs that run too long, keep failing or keep snoozing.

    Only the oldest backlog of each kind is returned for each queue and function.
    """
    now = overview.unix_ms
    places = job_space.places
    # Read the jobs to examine: running ones that are old or retried, and waiting retries.
    running = [
        (worker.name, JobId(*job.id.split(":", 1)), job)
        for worker in overview.workers
        for job in worker.jobs
        if job.started_unix_ms and (job.attempt > 1 or now - job.started_unix_ms >= PATIENCE_MS)
    ]
    groups = [group for group in overview.errors if group.retrying]
    retrying = await find_longest_retrying(job_space, groups)
    keys = [
        places.queue(job_id.queue).held_by(worker) + job_id.item.encode()
        for worker, job_id, _ in running
    ]
    keys += [places.queue(job_id.queue).later + job_id.item.encode() for job_id in retrying]
    ids = [*(job_id for _, job_id, _ in running), *retrying]
    ids_and_kvs = zip(ids, await read_keys(job_space.client, keys), strict=True)
    jobs = {job_id: job for job_id, kv in ids_and_kvs if kv and (job := decode_job(kv.value))}
    # Group the retrying jobs by queue and function, except those that now make progress.
    recovered = {job_id for _, job_id, current_job in running if is_progressing(current_job, now)}
    failing = defaultdict[tuple[str, str], dict[JobId, Job]](dict)
    for job_id, job in jobs.items():
        if is_retrying(job) and job_id not in recovered and not unanswered.needs_person(job):
            failing[job_id.queue, job.name][job_id] = job
    # The error index counts only the retries that are not due yet.
    due_retries = defaultdict(DueRetries, await read_due_retries(job_space, overview))
    for job_id in {job_id for _, job_id, _ in running} - {*retrying}:
        if (job := jobs.get(job_id)) and job_id in failing.get((job_id.queue, job.name), ()):
            due_retries[job_id.queue, job.name].count += 1
    for function, retries in due_retries.items():
        failing[function] |= retries.sample
    await successes.read(HOUR_MS if failing else 0)
    backlogs = []
    blocked_work = BlockedWorkReader(job_space)
    sample_size = max(1, EXAMINED_MAX // max(1, len(groups)))
    for function, sample in failing.items():
        backlog = _build_failing_backlog(sample, due_retries[function], overview, successes)
        if backlog and backlog.is_stalled(now):
            own_groups = (group for group in groups if (group.queue, group.name) == function)
            examined = await _read_retrying(job_space, own_groups, sample_size)
            examined |= islice(sample.items(), sample_size)
            if report := await blocked_work.read(examined):
                backlog = _with_blocked_work(backlog, report, len(examined))
            backlogs.append(_with_bounding_option(backlog, sample.values(), now))
    backlogs += [
        _build_unanswered_backlog(job_id, job, overview)
        for job_id in retrying
        if (job := jobs.get(job_id)) and unanswered.needs_person(job)
    ]
    backlogs += await _read_snoozing_backlogs(job_space, overview, successes)
    waiting_queues = {
        queue.name
        for queue in overview.queues
        if queue.counts[State.READY] or queue.counts[State.PARKED]
    }
    backlogs += [
        _build_running_backlog(worker, current_job, jobs[job_id], waiting_queues, successes)
        for worker, job_id, current_job in running
        if job_id in jobs
    ]
    stalled = [backlog for backlog in backlogs if backlog.is_stalled(now)]
    # Newest first, so that the oldest backlog of each subject and scope wins in the dict.
    stalled.sort(key=lambda backlog: -backlog.since_unix_ms)
    return [*{(backlog.about, backlog.scope): backlog for backlog in stalled}.values()]


async def _read_snoozing_backlogs(
    job_space: JobSpace, overview: Overview, successes: Successes
) -> list[Backlog]:
    """Return the backlogs of jobs that keep snoozing.

    Only the jobs that workers have recorded as a function's last snooze are read.
    """
    places = job_space.places
    now = overview.unix_ms
    marks, _ = await read_all(job_space.client, places.last_snoozes, prefix=True)
    queues = {view.name for view in overview.queues if view.counts[State.LATER]} if marks else ()
    marked_jobs = (
        (
            key.removeprefix(places.last_snoozes).partition(b"/")[0].decode(errors="replace"),
            kv.value,
        )
        for key, kv in marks.items()
    )
    ids = [
        JobId(queue, item.decode(errors="replace"))
        for queue, item in marked_jobs
        if queue in queues
    ]
    backlogs = []
    for job_id, job in (await read_delayed(job_space, ids)).items():
        if only_snoozes(job, job.snoozes, now):
            await successes.read(DAY_MS)
            backlog = Backlog(
                Subject("queue", job_id.queue), "waiting",
                f"job {job_id} of {job.name} has kept snoozing",
                job.started_unix_ms, SNOOZING_PATIENCE_MS, remedy=see(f"job show {job_id}"),
                is_held=True, scope=f"{job.name}/snoozing",
                done=successes.rate(job_id.queue, job.name, DAY_MS, DAY_MS, job.started_unix_ms),
            )  # fmt: skip
            backlogs.append(backlog)
    return backlogs


def _first_failure_unix_ms(job: Job) -> int:
    """Return when a job's current series of failures began, as far as its history shows."""
    if job.failed_step is not None and not attempts.used(job):
        return job.failed_step.started_unix_ms or job.failed_step.ended_unix_ms
    if job.retry_until_unix_ms and job.retry_for_ms:
        return job.retry_until_unix_ms - job.retry_for_ms
    used = attempts.used(job)
    if used > len(job.history) and job.started_unix_ms and not (job.snoozes or job.position):
        return job.started_unix_ms
    return job.history[-used:][0].ended_unix_ms


def _failing_ms(job: Job) -> int:
    """Return the time between a retrying job's first and last failure; else 0.

    The wait for the next retry is intended, so it does not count.
    """
    if not is_retrying(job) or (last := last_failure(job)).number < 2:
        return 0
    return last.ended_unix_ms - (_first_failure_unix_ms(job) or last.ended_unix_ms)


def _build_failing_backlog(
    sample: dict[JobId, Job], due: DueRetries, overview: Overview, successes: Successes
) -> Backlog | None:
    """Return the backlog of a function that keeps failing; None if it is too early to tell.

    `sample` holds some retrying jobs of one function in one queue.
    """
    now = overview.unix_ms
    starts = {job_id: _first_failure_unix_ms(job) or now for job_id, job in sample.items()}
    job_id = min(starts, key=starts.__getitem__)
    job = sample[job_id]
    queue = job_id.queue
    groups = [group for group in overview.errors if (group.queue, group.name) == (queue, job.name)]
    count = max(1, due.count + sum(group.retrying for group in groups))
    jobs_text = "about " * due.is_estimate + _jobs_text(count, job.name)
    backlog = Backlog(
        Subject("queue", queue), "waiting", f"{jobs_text} kept failing", starts[job_id],
        count=count, remedy=see(f"job show {job_id}"), scope=f"{job.name}/failing",
        extent=_SOME_JOBS, detail=short_headline(last_failure(job).cause, TEXT_CHARS_MAX),
    )  # fmt: skip
    # An outage begins with the first job that starts to fail after the function's last success.
    last_success_unix_ms = successes.last_unix_ms(queue, job.name)
    onsets = [start for start in starts.values() if start >= last_success_unix_ms]
    onset = min(
        [now, *onsets, *successes.new_failures_since(queue, job.name, last_success_unix_ms)]
    )
    failures = [last_failure(other).ended_unix_ms for other in sample.values()]
    last_failure_unix_ms = max([*failures, *(group.last_unix_ms for group in groups)])
    # A brief failure followed by a long backoff does not show that the outage continues.
    if now - onset >= PATIENCE_MS and last_failure_unix_ms - onset >= PATIENCE_MS // 2:
        return evolve(backlog, since_unix_ms=onset, extent=_ALL_JOBS if count > 1 else _SOME_JOBS)
    for job_id, other in sample.items():
        if retry_time.is_beyond_plain_attempts(other, last_failure(other).number):
            remedy = see(f"job show {job_id}")
            return evolve(backlog, patience_ms=0, remedy=remedy, is_held=True)
    # These jobs cannot fail again, because their failures have used up their limit.
    last_success = successes.last.get(job.name)
    if any(
        last_failure(other).ended_unix_ms > (last_success.unix_ms if last_success else 0)
        and not all(limit.startswith(BUILT_IN_LIMITS) for limit in other.limits)
        and now - other.due_unix_ms >= PATIENCE_MS
        for other in due.parked
    ):
        why = "none has succeeded since, and their retries wait for a limit"
        return evolve(backlog, why=why, is_held=True)
    if _failing_ms(job) < PATIENCE_MS:
        return None
    age_ms = max(1, now - backlog.since_unix_ms)
    # After this long, the successes of other jobs no longer suggest that this job will succeed.
    if age_ms > max(DAY_MS, job.retry_for_ms + HOUR_MS):
        return backlog
    success_rate = successes.rate(queue, job.name, min(age_ms, HOUR_MS), HOUR_MS)
    return evolve(backlog, done=success_rate, added=count / age_ms if success_rate else 0.0)


async def _read_retrying(
    job_space: JobSpace, groups: Iterable[ErrorGroup], count: int
) -> dict[JobId, Job]:
    """Return up to `count` delayed jobs of each group."""
    ids = [*(await jobs_of(job_space, group.id, count, state=State.LATER))[0] for group in groups]
    return await read_delayed(job_space, ids)


def _with_blocked_work(backlog: Backlog, report: BlockedWork, examined: int) -> Backlog:
    """Add the work that waits for failing jobs, and the ways to end that wait."""
    scope = f"this check has examined {examined} of them" if examined < backlog.count else ""
    return evolve(
        backlog,
        why="; ".join(filter(None, (backlog.why, scope, report.describe()))),
        safe_why="; ".join(filter(None, (backlog.why, scope, report.describe(is_safe=True)))),
        remedy=(*backlog.remedy, report.remedy),
    )


def _with_bounding_option(backlog: Backlog, jobs: Iterable[Job], now_unix_ms: int) -> Backlog:
    """Name the unique key with which the failing jobs that runs spawn would not pile up."""
    runs = (run_of(job) for job in jobs if is_run_key(job._spawned_in) and not job.unique)
    has_later_run = any(
        0 < run.due_unix_ms - run.previous_unix_ms <= now_unix_ms - run.due_unix_ms
        for run in filter(None, runs)
    )
    if backlog.count < 2 or not has_later_run:
        return backlog
    advice = 'if each run replaces the jobs of the last one, give them Unique(policy="replace")'
    return evolve(backlog, remedy=(*backlog.remedy, advice))


def _build_unanswered_backlog(job_id: JobId, job: Job, overview: Overview) -> Backlog:
    """Return the backlog of a function's jobs that must not repeat a request by themselves."""
    group_id = f"{job_id.queue}:{kind_of(job).hash}"
    count = max(1, sum(group.retrying for group in overview.errors if group.id == group_id))
    return Backlog(
        Subject("queue", job_id.queue), "waiting",
        f"{_jobs_text(count, job.name)} waited for a person", last_failure(job).ended_unix_ms, 0,
        count=count, why=unanswered.CAUSE, remedy=see(f"job show {job_id}"),
        scope=f"{job.name}/unanswered",
    )  # fmt: skip


def _jobs_text(count: int, name: str) -> str:
    return f"{count} jobs of {name} have" if count > 1 else f"1 job of {name} has"


def _build_running_backlog(
    worker: str, running: CurrentJob, job: Job, waiting_queues: set[str], successes: Successes
) -> Backlog:
    """Build the backlog of one running job, counted from its last progress.

    The allowed time comes from the job's time limit, or else from its function's usual duration.
    `waiting_queues` are the queues that have ready or parked jobs.
    """
    queue = running.id.partition(":")[0]
    patience_ms = successes.usual_ms(job.name) if job.name in successes.last else DAY_MS
    if declared_ms := job.hard_limit_ms or job.soft_limit_ms or job.total_limit_ms:
        patience_ms = declared_ms + PATIENCE_MS
    elif queue in waiting_queues:
        patience_ms = successes.usual_ms(job.name)
    # Otherwise it may simply be a long job that does not report its progress.
    is_harmful = bool(declared_ms) or queue in waiting_queues
    return Backlog(
        Subject("queue", queue), "waiting",
        f"job {running.id} of {job.name} has run without progress",
        max(running.started_unix_ms, running.progressed_unix_ms), patience_ms,
        why=f"worker {worker} has it", scope=f"{job.name}/running", is_held=not is_harmful,
        remedy=fix(f"job cancel {running.id}") if is_harmful else see(f"job show {running.id}"),
        slot_holder=(queue, job.name),
    )  # fmt: skip
