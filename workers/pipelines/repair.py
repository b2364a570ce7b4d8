"""Commits a prepared retry, and enforces the schedule's overlap policy."""

import logging
from collections.abc import Iterable

import msgspec

from coord.client import ops
from coord.errors import Misuse
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.errors import NotEnded
from coord.workers.gates.run_reads import read_schedule_as
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import EMPTY_TXN, PendingTxn
from coord.workers.jobs.operations.cancellation import take
from coord.workers.jobs.operations.old_children import build_stop_children_txn
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import ERROR_CHARS_MAX, record_outcome
from coord.workers.pipelines.dependents import collect_downstream_warnings
from coord.workers.pipelines.keys import PipelinePlaces, group_of, start_revision
from coord.workers.pipelines.retries import PreparedRetry
from coord.workers.pipelines.run import Run, StageState
from coord.workers.timetable.rules import Rule

PAGE_KEYS = 2_000

log = logging.getLogger("coord.workers")


async def try_commit_retry(
    job_space: JobSpace,
    retry: PreparedRetry,
    *,
    overlap: bool,
    beside: PendingTxn = EMPTY_TXN,
    is_quiet: bool = False,
    said: set[str] | None = None,
) -> bool:
    """Commit a prepared retry; return False if a guard failed.

    Args:
        job_space: the space of the pipeline.
        retry: the retry.
        overlap: whether it may run concurrently with another run of its schedule.
        beside: more conditions and operations for the same transaction.
        is_quiet: whether to omit the retry's warnings, which are otherwise logged first.
        said: the warnings that were already logged; new ones are added.

    Raises:
        NotEnded: `overlap` is false, and the schedule has another active run and forbids overlaps.
    """
    run = retry.run
    pipeline = retry.pipeline
    resume_txn = retry.build_resume_txn(PipelinePlaces(job_space.places))
    guards = [*resume_txn.compare, *beside.compare]
    txn_ops = [
        *resume_txn.ops,
        *beside.ops,
        *record_outcome(job_space.places, run.info, pipeline, None),
    ]
    stop_children_txn = await build_stop_children_txn(job_space, retry.old_children)
    guards += stop_children_txn.compare
    txn_ops += stop_children_txn.ops
    if run.schedule and not run.may_overlap and not retry.is_live:
        active_runs_prefix = job_space.places.schedule_unique(run.schedule)
        txn_ops.append(ops.put(active_runs_prefix + pipeline.encode()))
        if not overlap and _must_run_alone(retry):
            await check_no_overlap(job_space, retry)
            # The schedule may start another run between that check and this transaction.
            guards.append(ops.missing(active_runs_prefix, prefix=True))
    with if_permitted():
        await _warn_of_unique_keys(job_space, retry)
    if not is_quiet:
        log_new_warnings(
            await collect_retry_warnings(job_space, retry), set() if said is None else said
        )
    if await take(job_space, PendingTxn(tuple(guards), tuple(txn_ops))):
        return True
    if not overlap:
        await check_no_overlap(job_space, retry)
    return False


def log_new_warnings(warnings: Iterable[str], logged: set[str]) -> None:
    """Log the warnings that are not in `logged` yet, and add them to it."""
    for text in (warning for warning in warnings if warning not in logged):
        logged.add(text)
        log.warning("%s", text)


async def collect_retry_warnings(job_space: JobSpace, retry: PreparedRetry) -> list[str]:
    """Return warnings about work that a retry repeats or skips, and schedules it affects."""
    info = retry.run.info
    if info is None or not info.schedule:
        return retry.warnings
    changed_stages = {step.stage for step in retry.plan if step.action != "keep"}
    downstream_warnings = await collect_downstream_warnings(
        job_space, info.schedule, [info.due_unix_ms], changed_stages
    )
    return await read_schedule_warnings(job_space, retry.run) + retry.warnings + downstream_warnings


class _PauseSettings(msgspec.Struct, frozen=True):
    rule: Rule
    paused: bool = False
    note: str = ""


async def read_schedule_warnings(job_space: JobSpace, run: Run) -> list[str]:
    """Return a warning if the schedule of a run is paused or removed.

    That is no reason to refuse a repair, because operators pause a schedule in order to make one.
    """
    if not run.schedule:
        return []
    with if_permitted():
        schedule = await read_schedule_as(
            job_space.client, job_space.places, run.schedule, _PauseSettings
        )
        if schedule is None:
            return [f"it runs although its schedule {run.schedule} was removed"]
        gaps = schedule.rule.calendar.gaps if schedule.rule.calendar else ()
        now_unix_ms = job_space.timer.now_unix_ms()
        if schedule.paused or any(
            gap.kind == "pause" and gap.last_unix_ms > now_unix_ms for gap in gaps
        ):
            note = schedule.note and f" ({schedule.note})"
            return [f"it runs although its schedule {run.schedule} is paused{note}"]
    return []


async def check_no_overlap(job_space: JobSpace, retry: PreparedRetry) -> None:
    """Refuse to resume a pipeline while its non-overlapping schedule has another run.

    Raises:
        NotEnded: there is such a run.
    """
    if _must_run_alone(retry):
        active_runs_prefix = job_space.places.schedule_unique(retry.run.schedule)
        active_kv = only(await job_space.client.get(active_runs_prefix, prefix=True, limit=1))
        if active_kv:
            active_id = active_kv.key.removeprefix(active_runs_prefix).decode()
            if active_id != retry.pipeline:
                raise NotEnded(retry.run.schedule, active_id)


def _must_run_alone(retry: PreparedRetry) -> bool:
    """Return whether a retry has to wait until its schedule has no other active run."""
    run = retry.run
    if not run.schedule or run.may_overlap or retry.is_live:
        return False
    # If the schedule waits for its own runs, the active run may be waiting for this repair.
    return not retry.spec.waits_for_runs_of(run.schedule)


async def _warn_of_unique_keys(job_space: JobSpace, retry: PreparedRetry) -> None:
    """Log a warning for each restarting stage whose old jobs still hold unique keys.

    The keys are not released, because a uniqueness window promises at most one job within it.
    """
    restarting_stages = {
        name
        for name, stage_run in retry.after.stages.items()
        if stage_run.state is StageState.CLEARING
    }
    holding_stages = await find_stages_holding_keys(
        job_space.client, job_space.places, retry.pipeline, restarting_stages, retry.kv.mod_revision
    )
    for stage in sorted(holding_stages):
        log.warning(
            "stage %s: spawned jobs of its last run hold unique keys; "
            "they cannot run again before their windows end",
            stage,
        )


async def format_decision(job_space: JobSpace, action: str, reason: str, by: str) -> str:
    """Format a user's decision as "ACTION by USER: REASON".

    Raises:
        Misuse: the reason is empty or too long.
    """
    if not 0 < len(reason.strip()) <= ERROR_CHARS_MAX:
        raise Misuse(f"give a reason of 1 to {ERROR_CHARS_MAX} characters")
    user = by or await user_of(job_space.client)
    return f"{action}{f' by {user}' if user else ''}: {reason.strip()}"


async def find_stages_holding_keys(
    client: KeyStore, places: Places, pipeline: str, stages: set[str], ended_revision: int
) -> set[str]:
    """Return the stages among `stages` with a finished job that still holds its unique key."""
    lifetime = range(start_revision(pipeline), ended_revision + 1)
    holding_stages: set[str] = set()
    pages = Pages(client, places.uniques, limit=PAGE_KEYS)
    while holding_stages != stages and (page := await anext(pages, None)):
        jobs = [kv.key.rpartition(b"/")[2] for kv in page.kvs if kv.create_revision in lifetime]
        for stage in sorted(stages - holding_stages):
            outcomes_prefix = places.group_ended(group_of(pipeline, stage))
            if any(await read_keys(client, [outcomes_prefix + job for job in jobs])):
                holding_stages.add(stage)
    return holding_stages
