"""Cancels the open jobs of a stage, and returns its failed ones to their queues."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.names import SPAWNING_QUEUE
from coord.workers.jobs.job import Job, JobId, JobOutcome, decode_job, encode_outcome
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import (
    PendingTxn,
    ask_to_end,
    enqueue,
    limits_of,
    purge_dead,
)
from coord.workers.jobs.operations.cancellation import cancelled
from coord.workers.jobs.queries.business_keys import build_replay_txn
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.restarts import build_retry_note_ops
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import ENDED, State
from coord.workers.pipelines.keys import group_of
from coord.workers.pipelines.option_changes import apply_changes_to_job
from coord.workers.pipelines.run import OptionChange
from coord.workers.pipelines.spec import JobTemplate
from coord.workers.steward.chore import Tenure, commit_txns

JOBS_AT_ONCE = 256

RetryChildren = Callable[[Tenure, JobSpace, JobId], Awaitable[None]]
"""Retries the dead children of a durable function; journals are known only to a higher layer."""


class JobsGone(Exception):
    """Failed jobs are no longer stored and cannot be retried."""


@frozen
class StageJobs:
    """Cancels the open jobs of a stage, or retries its failed ones, many at once.

    Both read all jobs first, and each job has its own conditions, so a job that changes its state
    meanwhile is simply handled again. The run is not changed, because the groups of the jobs show
    the progress.
    """

    tenure: Tenure
    job_space: JobSpace
    pipeline: str
    stage: str
    children: RetryChildren | None = None
    changes: Sequence[OptionChange] = ()

    async def end(self, jobs: Sequence[str], cause: str) -> list[str]:
        """Cancel waiting jobs immediately, and ask the workers of running jobs to stop them.

        Returns:
            The jobs whose workers were asked, and the fan-outs.

        Raises:
            NotLeader: this process is no longer the steward.
        """
        # A fan-out continues, so that a retry finds all its jobs. Each is cancelled as it arrives.
        requested_ids = [name for name in jobs if name.startswith(f"{SPAWNING_QUEUE}:")]
        jobs = [name for name in jobs if name not in requested_ids]
        for offset in range(0, len(jobs), JOBS_AT_ONCE):
            names = jobs[offset : offset + JOBS_AT_ONCE]
            statuses = await asyncio.gather(
                *(find(self.job_space, JobId.parse(name)) for name in names)
            )
            txns = []
            for name, status in zip(names, statuses, strict=True):
                txns.append(await self._build_cancel_txn(name, status, cause))
                if status is not None and status.state is State.RUNNING:
                    requested_ids.append(name)
            await commit_txns(self.tenure, txns)
        return requested_ids

    async def put_back(self, jobs: Sequence[str]) -> bool:
        """Return jobs that ended without success to their queues.

        Returns:
            False if a job was skipped, because it has changed since it was read.

        Raises:
            JobsGone: some of them are no longer stored; the message names one.
            NotReplayable, Misuse: see `build_revive_txn`.
            NotLeader: this process is no longer the steward.
        """
        missing_ids: list[str] = []
        is_complete = True
        for offset in range(0, len(jobs), JOBS_AT_ONCE):
            names = jobs[offset : offset + JOBS_AT_ONCE]
            unique_owners: dict[str, JobId] = {}
            retry_txns = await asyncio.gather(
                *(self._prepare_job_retry(name, unique_owners) for name in names)
            )
            missing_ids += [
                name for name, txn in zip(names, retry_txns, strict=True) if txn is None
            ]
            txns = [txn for txn in retry_txns if txn is not None and txn.ops]
            is_complete &= all(await commit_txns(self.tenure, txns))
        if missing_ids:
            raise JobsGone(
                f"{len(missing_ids)} jobs are no longer stored, {missing_ids[0]} among them; "
                "`coord pipeline give-up` skips such a job"
            )
        return is_complete

    async def _build_cancel_txn(
        self, name: str, status: JobStatus | None, cause: str
    ) -> PendingTxn:
        """Build the transaction that cancels a job, or asks its worker to if it is running."""
        if status is None or status.state in ENDED:
            return self._build_close_missing_txn(name)
        code = cause_codes.PIPELINE_STOPPED
        if status.state is State.RUNNING:
            return ask_to_end(self.job_space.places, status.id, status.kv, cause, code)
        # Use the same text as for a running job.
        reason = cause_codes.encode_cancel_request(cause, code)
        return await cancelled(self.job_space, status, reason, code=code)

    def _build_close_missing_txn(self, name: str) -> PendingTxn:
        """Build the transaction that cancels an open job which was deleted from its queue."""
        places = self.job_space.places
        group = group_of(self.pipeline, self.stage)
        key = name.encode()
        outcome = JobOutcome(State.CANCELLED, "", cause="it was removed by hand")
        queue_keys = places.queue(JobId.parse(name).queue)
        job_suffix = JobId.parse(name).item.encode()
        return PendingTxn(
            (
                # The job may have finished since the stage's counts were read, and its real outcome
                # must not be overwritten. It may also be back in its queue after a retry.
                ops.exists(places.group_open(group) + key),
                *(
                    ops.missing(prefix + job_suffix)
                    for prefix in (queue_keys.ready, queue_keys.later, queue_keys.parked)
                ),
            ),
            (
                ops.delete(places.group_open(group) + key),
                ops.put(places.group_ended(group) + key, encode_outcome(outcome)),
            ),
        )

    async def _prepare_job_retry(
        self, name: str, unique_owners: dict[str, JobId]
    ) -> PendingTxn | None:
        """Build a job's retry transaction; empty if already retried, None if the job is gone.

        This also retries a durable function's dead children immediately. `unique_owners` tracks the
        unique keys that the jobs of the same batch take.
        """
        places = self.job_space.places
        job_id = JobId.parse(name)
        group = group_of(self.pipeline, self.stage)
        queue_keys = places.queue(job_id.queue)
        job_suffix = job_id.item.encode()
        key = name.encode()
        reads: list[TxnOp] = [
            ops.get(queue_keys.dead + job_suffix),
            ops.get(places.group_kept(group) + key),
            ops.get(places.group_ended(group) + key),
        ]
        reply = await self.job_space.client.txn(success=reads)
        dead_kv, kept_kv, outcome_kv = map(only, reply.replies)
        if outcome_kv is None:
            return PendingTxn((), ())
        kv = dead_kv or kept_kv
        job = None if kv is None else decode_job(kv.value)
        if kv is None or job is None:
            return None
        if job.is_durable and job.unique and unique_owners.setdefault(job.unique, job_id) != job_id:
            raise NotReplayable(
                f"jobs {unique_owners[job.unique]} and {job_id} have the same unique key; "
                "retry one with `coord job retry`, or skip it with `coord pipeline give-up`"
            )
        if job._declared_key and unique_owners.setdefault(job._declared_key, job_id) != job_id:
            job = replace(job, _declared_key="")  # it takes the key at its claim, as at first
        revive_txn = await build_revive_txn(self.job_space, job_id, kv, job, self.changes)
        if job.is_durable and self.children is not None:
            await self.children(self.tenure, self.job_space, job_id)
        return revive_txn


async def build_revive_txn(
    job_space: JobSpace, job_id: JobId, kv: KeyValue, job: Job, changes: Sequence[OptionChange]
) -> PendingTxn:
    """Build the transaction that requeues a stage's failed job (`kv`) with its current options.

    If the queue or priority has changed, a new job replaces it. A durable function keeps both,
    because its journal is tied to its ID, and it takes its unique key again.

    Raises:
        NotReplayable: another job has that key now.
        Misuse: the name of a new limit cannot be built from its arguments.
    """
    places = job_space.places
    stored_job = job
    queue = job_id.queue
    priority = job_id.priority
    if changes:
        job, new_queue, new_priority = apply_changes_to_job(job_id, job, changes)
        # With a new ID, an old job would become the newest of its partition.
        if not (job.is_durable or job.latest_wins):
            queue = new_queue
            priority = new_priority
    if (queue, priority) == (job_id.queue, job_id.priority):
        replay_txn = await build_replay_txn(job_space.client, places, job_id, kv, job)
        retry_ops = await build_retry_note_ops(job_space, job_id, job, kv.mod_revision)
        return PendingTxn(replay_txn.compare, (*replay_txn.ops, *retry_ops))
    is_limited = bool((await job_space.client.get(places.queue(queue).limit)).kvs)
    now_unix_ms = job_space.timer.now_unix_ms()
    new_job = JobTemplate.of(queue, priority, job).job(job.group, now_unix_ms, job.feeds)
    new_job = replace(new_job, _type_notes=job._type_notes)
    new_job = replace(
        new_job, limits=limits_of(new_job, queue, queue_limited=is_limited), headers=job.headers
    )
    new_job = replace(
        new_job, checked=job.checked, needs_hooks=job.needs_hooks, position=job.position
    )
    note = job._stage_note and job._stage_note.after_retry()
    new_job = replace(new_job, retry_for_ms=job.retry_for_ms, _stage_note=note)
    remove_txn = build_remove_failed_txn(job_space, job_id, kv, stored_job)
    enqueue_txn = enqueue(places, queue, priority, new_job, now_unix_ms)
    delete_outcome = ops.delete(places.group_ended(job.group) + job_id.encode())
    return PendingTxn(
        (*remove_txn.compare, *enqueue_txn.compare),
        (*remove_txn.ops, delete_outcome, *enqueue_txn.ops),
    )


def build_remove_failed_txn(
    job_space: JobSpace, job_id: JobId, kv: KeyValue, job: Job | None
) -> PendingTxn:
    """Build the transaction that deletes a failed job, but keeps its outcome in its stage."""
    if kv.key.startswith(job_space.places.queue(job_id.queue).dead):
        return purge_dead(job_space.places, job_id, kv, job)
    return PendingTxn((ops.modified(kv.key, "==", kv.mod_revision),), (ops.delete(kv.key),))
