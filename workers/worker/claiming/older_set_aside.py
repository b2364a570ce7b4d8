"""Gives its schedule's overlap lock back to a failing job that 0.13.0 has set aside.

That release let later runs start between the attempts of such a job, and took its unique key for
that. The job must not overlap with them, so it waits until no other run is unfinished. It then
keeps the lock, like any other run.
"""

from functools import partial

from coord.client import ops
from coord.client.retrying import until_answered
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.fields.headers import SCHEDULE_RULE
from coord.workers.jobs.job import Job, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.worker.held_job import Defer, HeldJob
from coord.workers.worker.outage_log import warn
from coord.workers.worker.session_context import SessionContext

RECHECK_MS = 60_000
LOCK_WAIT_MS_MAX = 900_000  # the run that has the lock may be retried early or cancelled


def may_lack_lock(job: Job) -> bool:
    """Tell whether a job is the run of a schedule that was set aside at its last failure."""
    is_aside = job._failing is not None and job._failing.verdict == "aside"
    return is_aside and SCHEDULE_RULE in job.headers and bool(job.unique)


async def take_lock(context: SessionContext, held: HeldJob) -> Defer | None:
    """Take the overlap lock for a job that gave it up; return how long it waits if it cannot."""
    if held.cancel_reason is not None:
        return None
    prefix = context.places.unique(held.job.unique)
    own_key = prefix + held.id.encode()
    take = partial(
        context.client.txn,
        [ops.missing(prefix, prefix=True)],
        [ops.put(own_key)],
        [ops.get(prefix, prefix=True)],
    )
    reply = await until_answered(take, warn("cluster unavailable", worker=context.settings.name))
    keys = [] if reply.succeeded else [kv.key for kv in range_replies(reply)[0].kvs]
    # Its own key remains from a lost claim, or from a request whose answer was lost.
    if not keys or own_key in keys:
        return None
    holder = keys[0].removeprefix(prefix).decode(errors="replace")
    due_unix_ms = await until_answered(partial(_read_due_unix_ms, context.job_space, holder))
    now_unix_ms = context.timer.now_unix_ms()
    return Defer(now_unix_ms + min(max(due_unix_ms - now_unix_ms, RECHECK_MS), LOCK_WAIT_MS_MAX))


async def _read_due_unix_ms(job_space: JobSpace, run_id: str) -> int:
    """Return the time until which the job of a run is delayed; 0 if it is not."""
    queue, _, item = run_id.rpartition(":")
    kv = only(await job_space.client.get(job_space.places.queue(queue).later + item.encode()))
    job = decode_job(kv.value) if kv else None
    return job.due_unix_ms if job else 0
