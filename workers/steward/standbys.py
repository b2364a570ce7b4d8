"""The chore that gives a standby its key, or ends it as a duplicate; see `lifecycle.standbys`.

It watches all unique keys while there is a standby, because any program can end a key's holder.
"""

from collections.abc import Iterable
from functools import partial
from itertools import compress

from msgspec.structs import replace

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import UntilCompacted, next_batch, only
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.names import STANDBY_KEYS
from coord.workers.jobs.job import JobId, encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import standbys
from coord.workers.jobs.lifecycle.transitions import DueKind, PendingTxn, due_delete, due_put
from coord.workers.jobs.operations.standbys import build_duplicate_txn
from coord.workers.jobs.queries.business_keys import key_holder
from coord.workers.jobs.queries.lookup import find, range_replies
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.steward.chore import Tenure, commit_txns

PAGE_ENTRIES = 256


class StandbyChore:
    """Reviews a standby whenever its entry, or that of its key's holder, changes."""

    name = "standbys"

    async def run(self, tenure: Tenure) -> None:
        """Review standbys until cancelled."""
        while True:
            with UntilCompacted():
                await _follow(tenure)


async def _follow(tenure: Tenure) -> None:
    """Review all standbys, and follow them until the first one appears or the last one is gone."""
    client, places = tenure.client, tenure.places
    prefix = standbys.standbys_prefix(places)
    revision = (await client.get(prefix)).revision
    awaited_keys: set[str] = set()
    async for page in Pages(client, prefix, limit=PAGE_ENTRIES):
        awaited_keys |= await _review_all(tenure, _unique_keys(places, page.kvs))
    watched = places.uniques if awaited_keys else prefix
    async with client.watch(watched, prefix=True, start_revision=revision + 1) as watch:
        while bool(awaited_keys) == (watched == places.uniques):
            kvs = [event.kv for event in (await next_batch(watch)).events]
            changed_keys = _unique_keys(places, kvs) & awaited_keys
            changed_keys |= _unique_keys(places, (kv for kv in kvs if kv.key.startswith(prefix)))
            awaited_keys -= changed_keys
            awaited_keys |= await _review_all(tenure, changed_keys)


def _unique_keys(places: Places, kvs: Iterable[KeyValue]) -> set[str]:
    """Return the unique keys, as called, that entries under ``unique/`` belong to."""
    names = (kv.key.removeprefix(places.uniques).partition(b"/")[0] for kv in kvs)
    return {
        name.decode(errors="replace").removeprefix(STANDBY_KEYS).removesuffix(standbys.SUCCEEDED)
        for name in names
    }


async def _review_all(tenure: Tenure, unique_keys: set[str]) -> set[str]:
    """Review the standbys of some keys, and return the keys whose standbys still wait."""
    keys = sorted(unique_keys)
    return set(compress(keys, await with_each(keys, partial(_review, tenure))))


async def _review(tenure: Tenure, unique: str) -> bool:
    """Apply the invariant to the standby of one key, and return whether one still waits."""
    job_space, places = tenure.job_space, tenure.places
    holder_prefix = places.unique(unique)
    standby_prefix = places.unique(STANDBY_KEYS + unique)
    success_key = standbys.success_key(places, unique)
    reads = [ops.get(prefix, prefix=True, limit=1) for prefix in (holder_prefix, standby_prefix)]
    while True:  # a transaction fails only if another program has changed what was read
        reply = await tenure.client.txn(success=[*reads, ops.get(success_key)])
        holder, entry, success = map(only, range_replies(reply))
        standby = await find(job_space, key_holder(standby_prefix, entry)) if entry else None
        if not (entry and standby and standby.job and standbys.is_standby(standby.job)):
            standby = None
        if success and entry and standby and success.mod_revision > entry.create_revision:
            txn = await build_duplicate_txn(job_space, standby, JobId.parse(success.value.decode()))
        elif success:
            is_unchanged = ops.modified(success_key, "==", success.mod_revision)
            txn = PendingTxn((is_unchanged,), (ops.delete(success_key),))
        elif entry is None or standby is None:
            return False
        elif holder is None:
            txn = _build_take_key_txn(tenure, standby, entry)
        elif _is_newer_call(holder, holder_id := key_holder(holder_prefix, holder), standby.id):
            txn = await build_duplicate_txn(job_space, standby, holder_id)
        else:
            return True
        await commit_txns(tenure, [txn])


def _is_newer_call(holder: KeyValue, holder_id: JobId, standby_id: JobId) -> bool:
    """Tell whether a later call has taken the free key; it may be behind in the same order key."""
    is_borrowed = bool(holder.lease)  # see `scheduled_keys`
    return not is_borrowed and holder_id.item[1:] > standby_id.item[1:]


def _build_take_key_txn(tenure: Tenure, standby: JobStatus, entry: KeyValue) -> PendingTxn:
    """Build the transaction that turns a standby into a delayed job with the key of its call."""
    assert standby.job is not None
    places = tenure.places
    job = standbys.as_called(standby.job)
    job = replace(job, due_unix_ms=max(job.due_unix_ms, tenure.job_space.timer.now_unix_ms()))
    holder_prefix = places.unique(job.unique)
    return PendingTxn(
        (
            ops.missing(holder_prefix, prefix=True),
            ops.missing(standbys.success_key(places, job.unique)),
            *(ops.modified(kv.key, "==", kv.mod_revision) for kv in (standby.kv, entry)),
        ),
        (
            ops.delete(entry.key),
            ops.put(holder_prefix + standby.id.encode(), entry.value),
            ops.put(standby.kv.key, encode_job(job)),
            due_delete(places, standby.job.due_unix_ms, standby.id, DueKind.RUN),
            due_put(places, job.due_unix_ms, standby.id, DueKind.RUN),
        ),
    )
