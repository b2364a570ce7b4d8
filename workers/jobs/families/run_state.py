"""The state of a scheduled run whose job has succeeded, and has spawned others.

The job's success stores the state "sending", with a request under ``review/``. So does whatever
enqueues a member again. The steward answers with the final state once no member holds the run.
Every reader of a run's outcome thus sees the same state.
"""

from collections.abc import Sequence
from typing import cast

import msgspec

from coord.client import ops
from coord.protocol.requests import RangeReply, SortOrder, SortTarget, TxnOp
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import Pages, read_each
from coord.workers.jobs.families.counts import Space
from coord.workers.jobs.families.index import (
    HOLDS_RUN,
    Added,
    EntryKind,
    FamilyKeys,
    build_review_op,
    decode_fan_out,
)
from coord.workers.jobs.families.membership import CHILDREN
from coord.workers.jobs.job import Job, JobId, JobOutcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.run_info import (
    INCOMPLETE,
    RunOutcome,
    RunStatus,
    record_job_outcome,
    record_outcome,
    run_of,
)
from coord.workers.jobs.states import State

JUDGED_STATES = ("sending", *INCOMPLETE)
"""The stored states of a run that the steward can replace."""
_COUNTED: tuple[EntryKind, ...] = ("dead", "failed", "stopped", "background")
_NO_MATCH = "nothing was sent, because no new job has the unique key of a stopped or failed job"


def build_run_outcome_ops(
    places: Places, job_id: JobId, job: Job, outcome: JobOutcome
) -> list[TxnOp]:
    """Build the operations that store the outcome of a run, if a schedule has enqueued the job."""
    final_ops = record_job_outcome(places, job_id, job, outcome)
    branch = outcome._branch
    if not final_ops or branch is None or outcome.state is not State.DONE:
        return final_ops
    sending = RunOutcome("sending", _job_ended_unix_ms=outcome.ended_unix_ms)
    sending_ops = [
        *record_outcome(places, run_of(job), job_id, sending, [places.cancel(job_id)]),
        build_review_op(places, branch.family),
    ]
    if branch.holds_run:
        return sending_ops
    if not job.is_durable:
        return final_ops
    # Its children may have spawned jobs.
    for family in (CHILDREN + branch.family, branch.family):
        has_no_members = ops.missing(FamilyKeys(places).added(family), prefix=True)
        sending_ops = [ops.txn([has_no_members], final_ops, sending_ops)]
    return sending_ops


async def judge_run(space: Space, run: str, stored: RunOutcome) -> tuple[RunOutcome | bytes, int]:
    """Return the final outcome of a run, or a key prefix that must change first; and a revision.

    The steward may call this late, so a success has the time at which the last job has ended.
    """
    keys = FamilyKeys(space.places)
    reads = [
        ops.get(keys.resumes(run), prefix=True, limit=1),
        ops.get(keys.fan_outs(run), prefix=True),
        ops.get(keys.stop(run), prefix=True),
        ops.get(keys.added(run), prefix=True),
        ops.get(keys.taken_over(run)),
        *(ops.get(keys.entries(run, kind), prefix=True, count_only=True) for kind in _COUNTED),
    ]
    reply = await space.client.txn(success=reads)
    revision = reply.revision
    replies = cast("Sequence[RangeReply]", reply.replies)
    resumes, fan_outs, stops, added, taken_over, *counts = replies
    if resumes.kvs:
        return keys.resumes(run), revision
    stops_by_key = {kv.key: kv for kv in stops.kvs}
    in_pages = 0
    for kv in fan_outs.kvs:
        fan_out = decode_fan_out(kv.value)
        if not fan_out.find_stop(keys, run, stops_by_key):
            return kv.key, revision
        in_pages += fan_out.waiting
    # The newest job usually ends last, so this is rarely repeated.
    async for page in Pages(
        space.client, keys.entries(run, "open"), limit=1, sort_order=SortOrder.DESCEND,
        value_prefix=HOLDS_RUN, revision=revision,
    ):  # fmt: skip
        if entry := only(page):
            return entry.key, revision
    dead, failed, stopped, background = (count.count for count in counts)
    total = sum(msgspec.json.decode(kv.value, type=Added).jobs for kv in added.kvs)
    now_unix_ms = space.timer.now_unix_ms()
    if added.kvs and not (total or taken_over.kvs):  # see `operations.unsent_jobs`
        return RunOutcome("failed", now_unix_ms, _NO_MATCH), revision
    if (missing := dead + failed + stopped + in_pages - background) <= 0:
        ended_unix_ms = max(stored._job_ended_unix_ms, await _read_last_end(space, run))
        return RunOutcome("done", min(ended_unix_ms or now_unix_ms, now_unix_ms)), revision
    error = f"{missing:,} of {total:,} spawned jobs did not succeed"
    state: RunStatus = "stopped" if stopped + in_pages else "partly_failed"
    return RunOutcome(state, now_unix_ms, error), revision


async def _read_last_end(space: Space, run: str) -> int:
    """Return when a member last ended, on a worker or by a cancellation; 0 if none has."""
    keys = FamilyKeys(space.places)
    last_cancellation = ops.get(
        keys.entries(run, "cancelled"), prefix=True, limit=1,
        sort_order=SortOrder.DESCEND, sort_target=SortTarget.MOD,
    )  # fmt: skip
    replies = await read_each(space.client, [ops.get(keys.last_end(run)), last_cancellation])
    # An entry that the steward has written has no time.
    times = (int(kv.value or space.timer.now_unix_ms()) for reply in replies for kv in reply.kvs)
    return max(times, default=0)
