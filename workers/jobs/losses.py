"""Tells which claims of a job were lost before it had started, so that they are no attempts.

The store counts claims, and returns a job with its last value when the lease of its worker ends. A
worker writes `Job.started_claim` into that value before every start that must not be overlooked.

A missing record proves nothing about workers of 0.4.0, which write none. So a worker that keeps
records holds one more claimed key, its tombstone. That returns in the same revision as its jobs.
A lost claim without a tombstone counts as a start.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.protocol.limits import TXN_OPS_MAX, VALUE_BYTES_MAX
from coord.protocol.model import KeyValue
from coord.protocol.requests import Put, SortOrder, SortTarget, Txn
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.keys import KeyLayout

TOMBSTONES_MAX = 1_000
RECORD_BYTES = 256  # what the record of a start adds to a job, at most
MAY_HAVE_BEGUN = "a worker that was lost may have begun it"


def tombstone(places: KeyLayout, worker: str, lease: int) -> Put:
    """Return the operation by which a session promises to record starts."""
    own = worker.encode() + b"/"
    return ops.put(
        places.sessions + own, lease=lease, sequence=True, claimed_from=places.tombstones + own
    )


def without_tombstone(places: KeyLayout, worker: str, queues: Iterable[str]) -> Txn:
    """Return the step that deletes the tombstone of a worker that leaves and holds no job."""
    none_held = [ops.missing(places.queue(each).held_by(worker), prefix=True) for each in queues]
    own = places.sessions + worker.encode() + b"/"
    return ops.txn(none_held[:TXN_OPS_MAX], [ops.delete(own, prefix=True)])


async def prune_tombstones(client: KeyStore, places: KeyLayout) -> None:
    """Delete the oldest tombstones beyond TOMBSTONES_MAX."""
    count = (await client.get(places.tombstones, prefix=True, count_only=True)).count
    if count > TOMBSTONES_MAX:
        oldest = await client.get(
            places.tombstones, prefix=True, limit=min(count - TOMBSTONES_MAX, TXN_OPS_MAX),
            sort_order=SortOrder.ASCEND, sort_target=SortTarget.CREATE,
        )  # fmt: skip
        await client.txn(success=[ops.delete(kv.key) for kv in oldest.kvs])


def has_room_for_record(kv: KeyValue) -> bool:
    """Tell whether the start of a job can be recorded; if not, each of its claims counts."""
    return len(kv.value) + RECORD_BYTES <= VALUE_BYTES_MAX


def is_unexplained(kv: KeyValue, job: Job) -> bool:
    """Tell whether a job that is claimed as `kv` has lost a claim without a record of its start."""
    return (kv.claims - 1 > job.started_claim or bool(job.lost_at)) and has_room_for_record(kv)


async def count_unstarted(
    client: KeyStore, places: KeyLayout, job_id: JobId, kv: KeyValue, job: Job
) -> int:
    """Return how many lost claims of a job that is claimed as `kv` are no attempts.

    A claim whose revisions were compacted counts as an attempt.
    """
    if not is_unexplained(kv, job):
        return 0
    at, item, count = places.queue(job_id.queue), job_id.item.encode(), 0
    for revision in job.lost_at:
        ready = await _former(client, at.ready + item, revision)
        before = ready and decode_job(ready.value)
        claims = ready.claims - before.started_claim if ready and before else 1
        count += await _count_back(client, places, job_id, revision, claims)
    claims = kv.claims - 1 - job.started_claim
    if claims > 0 and (returned := await _returned_before(client, places, job_id, kv)):
        count += await _count_back(client, places, job_id, returned, claims)
    return count


async def _count_back(
    client: KeyStore, places: KeyLayout, job_id: JobId, returned: int, claims: int
) -> int:
    """Return how many `claims` in a row had tombstones, from the one lost in `returned` back."""
    at, item, count = places.queue(job_id.queue), job_id.item.encode(), 0
    while returned and (worker := await _lost_worker(client, places, returned)):
        count += 1
        if count >= claims:
            break
        claim = await _former(client, at.held_by(worker) + item, returned - 1)
        returned = await _returned_before(client, places, job_id, claim) if claim else 0
    return count


async def _returned_before(
    client: KeyStore, places: KeyLayout, job_id: JobId, claim: KeyValue
) -> int:
    """Return the revision in which a job had returned before this claim; 0 if that is unknown."""
    at, item = places.queue(job_id.queue), job_id.item.encode()
    for place in (at.ready, at.parked):  # a job that was left to other workers is claimed parked
        if kv := await _former(client, place + item, claim.create_revision - 1):
            return kv.create_revision
    return 0


async def _former(client: KeyStore, key: bytes, revision: int) -> KeyValue | None:
    """Return a key as it was in a revision; None if it was missing, or that is compacted."""
    try:
        return only(await client.get(key, revision=revision))
    except Refused as error:
        if error.code is not ErrorCode.COMPACTED:
            raise
        return None


def after_losses(job: Job, claims: int, unstarted: int = 0) -> Job:
    """Return a job that itself counts its lost `claims`, as it must under a new key."""
    if not claims and not job.lost_at:
        return job
    lost = job.lost + claims - max(job.started_claim - 1, 0) - unstarted
    return replace(
        job, tries=job.tries + claims - unstarted, lost=max(lost, 0), started_claim=0,
        lost_at=(), was_lost=True,
    )  # fmt: skip


def expiry_cause(job: Job, cause: str) -> str:
    """Return why a job has expired. A short run leaves no record if its worker is lost."""
    return f"{cause}, but {MAY_HAVE_BEGUN}" if job.was_lost or job.lost_at else cause


async def _lost_worker(client: KeyStore, places: KeyLayout, revision: int) -> str:
    """Return the worker whose tombstone has appeared in a revision; "" if there is none."""
    read = ops.get(
        places.tombstones, prefix=True, min_create_revision=revision, max_create_revision=revision
    )
    kv = only((await client.txn(success=[read])).replies[0])
    return kv.key.removeprefix(places.tombstones).rpartition(b"/")[0].decode() if kv else ""
