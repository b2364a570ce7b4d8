"""Ends the retries of a failing job when a person asks for that: its next attempt is the last.

That attempt starts immediately, and a worker decides on its outcome as usual. So all effects are
those of retries that have ended by themselves, and hooks and `except` clauses get a real exception.

A suspended function has already made its last attempt. Its next run ends it as dead, without
calling it, so no step is repeated and no undo runs.

Only its worker may change a running job. For such a job, a request is stored, which the steward
carries out when the attempt has failed; see `steward.last_attempts`.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply
from coord.recipes.errors import Contended
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import UntilCompacted, only
from coord.recipes.parts.paging import read_page
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fields.stored_fields import NEWEST_LEVEL
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.lifecycle import attempts, retry_time, unanswered
from coord.workers.jobs.lifecycle.durable import END_RETRIES, FlowKeys
from coord.workers.jobs.lifecycle.error_kinds import is_retrying, kind_of
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.operations.purge import find_readable
from coord.workers.jobs.operations.wakeup import (
    build_resume_txn,
    build_update_txn,
    make_user_action,
)
from coord.workers.jobs.queries.lookup import find_moved
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted, send
from coord.workers.jobs.states import ENDED, State

PAGE_JOBS = 256


class _Head(msgspec.Struct, array_like=True):
    """The first fields of a journal record, whose class is in a higher layer."""

    kind: int
    status: int
    order: int
    unix_ms: int  # its start


def advise_giving_up(job_id: str) -> str:
    """Return the advice to end the retries of a job."""
    return f"to give up: coord job end-retries {job_id}"


def is_failing(status: JobStatus) -> bool:
    """Tell whether a job waits for a retry of its own or of a step, or is making that retry."""
    return status.state not in ENDED and _find_kind_hash(status.job) is not None


def _find_kind_hash(job: Job | None) -> str | None:
    """Return the kind of a job's error, ignoring an attempt that has begun; None if it has none."""
    job = job and attempts.released(job)
    return kind_of(job).hash if job and is_retrying(job) else None


async def find_obstacle(job_space: JobSpace, status: JobStatus) -> str:
    """Return why the retries of a job cannot be ended; "" if they can."""
    job = status.job
    if job is None or status.state in ENDED:
        return f"job {status.id} has ended: it is {status.state.label}"
    if job.is_durable and status.state is State.RUNNING:
        return ""  # a replay clears `failed_step`, so only its end shows whether the step fails
    if await _read_suspension(job_space, status):
        return ""
    if unanswered.needs_person(job):
        return f"job {status.id} is {unanswered.CAUSE}"
    if not is_failing(status):
        return (
            f"job {status.id} is not failing, so it has no retries to end; if it waits for a "
            "failing job, end the retries of that job, which `coord doctor` reports"
        )
    return ""


async def can_end_retries(job_space: JobSpace, status: JobStatus) -> bool:
    """Tell whether a job is known to be failing or suspended, and nothing is in the way."""
    is_stuck = is_failing(status) or await _read_suspension(job_space, status) is not None
    return is_stuck and not await find_obstacle(job_space, status)


async def _read_suspension(job_space: JobSpace, status: JobStatus) -> KeyValue | None:
    if status.job is None or not status.job.is_durable:
        return None
    return only(await job_space.client.get(FlowKeys(job_space.places, status.id).suspension))


async def end_retries(job_space: JobSpace, job_id: JobId, by: str) -> None:
    """Make the next attempt of a failing job its last; see `JobStore.end_retries`."""
    await _require_level(job_space)
    if obstacle := await _end_if_possible(job_space, job_id, by):
        raise Refused(obstacle)


async def _require_level(job_space: JobSpace) -> None:
    with if_permitted():  # a role for some queues cannot list the workers
        level = FormatLevel(job_space.client, job_space.places)
        await level.require(NEWEST_LEVEL, "ending retries")


async def _end_if_possible(job_space: JobSpace, job_id: JobId, by: str) -> str:
    """End the retries of a job and return "", or else return the obstacle."""
    for _ in range(TRIES_MAX):
        status = await find_moved(job_space, job_id)
        if obstacle := await find_obstacle(job_space, status):
            return obstacle
        assert status.job is not None
        if await _try_to_end(job_space, status, status.job, by):
            return ""
    raise Contended


async def _try_to_end(job_space: JobSpace, status: JobStatus, job: Job, by: str) -> bool:
    """End the retries of a job, or ask the steward to. Return False if the job has changed."""
    commit = partial(send, job_space.client, job_space.places)
    request = _build_request_txn(job_space, status, job)
    is_running = status.state is State.RUNNING
    txn = request if is_running else await build_last_attempt_txn(job_space, status, job)
    if not job.is_durable:
        return (await commit(txn.compare, txn.ops)).succeeded
    action = make_user_action(job_space, "end retries", by)
    journal_op = FlowKeys(job_space.places, status.id).build_record_action_op(action)
    with if_permitted():  # a role may cancel a durable function without writing its journal
        return (await commit(txn.compare, (*txn.ops, journal_op))).succeeded
    return (await commit(request.compare, request.ops)).succeeded


def _build_request_txn(job_space: JobSpace, status: JobStatus, job: Job) -> PendingTxn:
    """Build the request to the steward. Its value is the latest start of the failing step."""
    step = job.failed_step
    started_unix_ms = step.started_unix_ms if step else job_space.timer.now_unix_ms()
    request = ops.put(job_space.places.end_retries_request(status.id), str(started_unix_ms))
    return PendingTxn((ops.created(status.kv.key, "==", status.kv.create_revision),), (request,))


async def is_requested_failure(
    job_space: JobSpace, request: KeyValue, status: JobStatus, job: Job
) -> bool:
    """Tell whether a request still applies: never to a later step, undo or suspension."""
    requested_unix_ms = int(request.value) if request.value.isdigit() else -1
    if suspension := await _read_suspension(job_space, status):
        with suppress(*UNREADABLE):
            return msgspec.msgpack.decode(suspension.value, type=_Head).unix_ms < requested_unix_ms
        return False
    return job.failed_step is None or job.failed_step.started_unix_ms <= requested_unix_ms


async def build_last_attempt_txn(job_space: JobSpace, status: JobStatus, job: Job) -> PendingTxn:
    """Build the transaction that gives a waiting job, or its failing steps, one last attempt."""
    if await _read_suspension(job_space, status):
        txn = await build_resume_txn(job_space, status)
    elif job.failed_step is None or attempts.used(attempts.released(job)):
        last = retry_time.end_retries(job, attempts.used(job))
        return await build_update_txn(job_space, status, last)
    else:
        txn = await build_update_txn(job_space, status, job)
    marker = ops.put(FlowKeys(job_space.places, status.id).prefix + END_RETRIES.encode())
    return PendingTxn(txn.compare, (*txn.ops, marker))


async def end_retries_with_same_error(job_space: JobSpace, job_id: JobId, by: str) -> int:
    """End the retries of all jobs in the error group of a job, and return their number."""
    await _require_level(job_space)
    sample = await find_moved(job_space, job_id)
    if (kind_hash := _find_kind_hash(sample.job)) is None:
        raise Refused(f"job {sample.id} has no error at present; name a job that has failed")

    async def try_one(status: JobStatus) -> bool:
        with suppress(UnknownJob):  # it has ended meanwhile
            return not await _end_if_possible(job_space, status.id, by)
        return False

    group_id = f"{sample.id.queue}:{kind_hash}"
    count = 0
    after = ""
    while True:
        statuses, after = await find_failing(job_space, group_id, after)
        count += sum(await with_each(statuses, try_one))
        if not after:
            return count


async def find_failing(
    job_space: JobSpace, group_id: str, after: str, revision: int = 0
) -> tuple[Sequence[JobStatus], str]:
    """Return the next failing jobs of an error group, and the next cursor; "" at the end.

    The error index lists only delayed jobs, so this reads all unfinished jobs of the queue. All
    pages are read at one revision, so that a job is found once even if its state changes. Jobs that
    have recovered since then, or have another error, are skipped.
    """
    queue, _, kind_hash = group_id.partition(":")
    keys = job_space.places.queue(check_name("queue", queue))
    revision_text, _, last_key = after.partition(":")
    if revision_text.isdecimal():
        revision = int(revision_text)

    for prefix in sorted((keys.held, keys.later, keys.parked, keys.ready)):
        start = max(prefix, ops.key_after(keys.prefix + last_key.encode()))
        end = ops.prefix_end(prefix)
        while start < end:
            page = await _read_page(job_space, start, end, revision)
            revision = revision or page.revision
            ids = [
                JobId(queue, kv.key.rpartition(b"/")[2].decode())
                for kv in page.kvs
                if _find_kind_hash(decode_job(kv.value)) == kind_hash
            ]
            if ids:
                statuses = [
                    status
                    async for status in find_readable(job_space, ids)
                    if status.state not in ENDED and _find_kind_hash(status.job) == kind_hash
                ]
                return statuses, f"{revision}:{page.kvs[-1].key.removeprefix(keys.prefix).decode()}"
            start = ops.key_after(page.kvs[-1].key) if page.more else end
    return (), ""


async def _read_page(job_space: JobSpace, start: bytes, end: bytes, revision: int) -> RangeReply:
    """Read jobs at a revision. If that was compacted, read those that have not changed since."""
    with UntilCompacted():
        return (await read_page(job_space.client, start, end, PAGE_JOBS, revision=revision))[0]
    page, _ = await read_page(job_space.client, start, end, PAGE_JOBS)
    kvs = [kv if kv.mod_revision <= revision else replace(kv, value=b"") for kv in page.kvs]
    return replace(page, kvs=tuple(kvs))
