"""Claims the jobs of a lost lease again, so that their work is kept.

A job is regained only if it is exactly where the end of that lease has left it: nobody has claimed,
parked or cancelled it since. Its limits have then counted it all along. It gets a new token, so
whatever is still under way with the old one changes nothing. A closed queue does not matter,
because no job starts.

A job that another worker had left loses its admission with the lease. The admission is restored,
unless another job has taken its slot of a concurrency limit or is waiting for it.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from coord.client import ops
from coord.client.retrying import until_answered
from coord.errors import ErrorCode, Refused
from coord.protocol.limits import REPLY_BYTES_MIN
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.errors import session_ends
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.fields.limit_names import rule_names
from coord.workers.jobs.fleet.functions import RELEASED
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.lifecycle.transitions import PendingTxn, admission_entry, unchanged_since
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.outage_log import warn
lazy from coord.workers.limits.rule import Limit
lazy from coord.workers.limits.store import read_rules

JOBS_MAX = 64  # per transaction
BYTES_MAX = REPLY_BYTES_MIN // 4  # the reply has each job twice

_on_error = warn("cannot reclaim this worker's jobs")


async def reclaim(
    client: JobClient, places: Places, lease: int, jobs: Sequence[HeldJob]
) -> dict[HeldJob, KeyValue]:
    """Return the new claims of those jobs of an ended lease that could be regained.

    Raises:
        SessionLost: the new `lease` has ended too.
    """
    claims: dict[HeldJob, KeyValue] = {}
    for batch in _split_into_batches(jobs):
        returned_kvs = await until_answered(
            partial(_read_untouched_jobs, client, places, batch), _on_error
        )
        if not returned_kvs:
            continue
        limits = sorted({*held.job.limits for held in returned_kvs if held.taken})
        rules = await until_answered(partial(read_rules, client, places, limits), _on_error)
        txn_ops = [
            _build_reclaim_txn(places, lease, held, kv, rules) for held, kv in returned_kvs.items()
        ]
        txn_ops += [ops.get(held.kv.key) for held in returned_kvs]  # also after a lost answer
        with session_ends():
            reply = await until_answered(partial(client.txn, success=txn_ops), _on_error)
        for held, kv in zip(
            returned_kvs, map(only, reply.replies[len(returned_kvs) :]), strict=True
        ):
            if kv is not None and kv.lease == lease:
                claims[held] = kv
    return claims


def _split_into_batches(jobs: Sequence[HeldJob]) -> Iterator[list[HeldJob]]:
    """Yield batches that fit in a transaction, keeping only the newest claim of each job."""
    batch: list[HeldJob] = []
    size_bytes = 0
    newest_by_id = {held.id: held for held in sorted(jobs, key=lambda held: held.token)}
    for held in newest_by_id.values():
        size_bytes += len(held.kv.value)
        if batch and (len(batch) == JOBS_MAX or size_bytes > BYTES_MAX):
            yield batch
            batch = []
            size_bytes = len(held.kv.value)
        batch.append(held)
    if batch:
        yield batch


async def _read_untouched_jobs(
    client: JobClient, places: Places, jobs: Sequence[HeldJob]
) -> dict[HeldJob, KeyValue]:
    """Read the queue keys of the jobs that nobody has touched since their lease ended."""
    reads = [ops.get(_origin_key(places, held), keys_only=True) for held in jobs]
    jobs_and_kvs = zip(jobs, map(only, (await client.txn(success=reads)).replies), strict=True)
    waiting_kvs = {held: kv for held, kv in jobs_and_kvs if kv and kv.claims == held.kv.claims}
    # If our claim still existed one revision before the key's last write, no other worker has held
    # the job in between.
    reads = [
        ops.get(held.kv.key, keys_only=True, revision=kv.mod_revision - 1)
        for held, kv in waiting_kvs.items()
    ]
    try:
        claims = map(only, (await client.txn(success=reads)).replies)
    except Refused as error:
        if error.code is not ErrorCode.COMPACTED:
            raise
        return {}
    return {
        held: kv
        for (held, kv), claim in zip(waiting_kvs.items(), claims, strict=True)
        if claim is not None and claim.create_revision == held.token
    }


def _origin_key(places: Places, held: HeldJob) -> bytes:
    """Return the key to which a job returns when its lease ends: ready or parked."""
    queue_keys = places.queue(held.id.queue)
    return (queue_keys.parked if held.was_left else queue_keys.ready) + held.id.item.encode()


def _build_reclaim_txn(
    places: Places, lease: int, held: HeldJob, kv: KeyValue, rules: Mapping[str, Limit | None]
) -> TxnOp:
    """Build the transaction that claims a returned job under the new lease."""
    # The conditions fail if the job was claimed, moved or cancelled after it was read.
    conditions = [
        ops.modified(kv.key, "==", kv.mod_revision),
        ops.missing(places.cancel(held.id)),
        ops.missing(FlowKeys(places, held.id).undo),
    ]
    txn_ops: list[TxnOp] = [ops.claim(kv.key, held.kv.key, lease)]
    if held.taken is not None:  # the entry by which it was found has returned too
        wanted, taken_key = held.taken
        entry_key = places.queue(held.id.queue).left(wanted.kind) + held.id.item.encode()
        if wanted is RELEASED:
            txn_ops.append(ops.delete(entry_key))
        else:  # if this lease ends too, only the entry leads to the parked job
            admission = _restore_admission(places, lease, held, kv, rules)
            conditions += (ops.exists(entry_key), *admission.compare)
            txn_ops += (ops.claim(entry_key, taken_key, lease), *admission.ops)
    return ops.txn(conditions, txn_ops)


def _restore_admission(
    places: Places, lease: int, held: HeldJob, kv: KeyValue, rules: Mapping[str, Limit | None]
) -> PendingTxn:
    """Build the part of a left job's claim that counts it in its limits again."""
    conditions: list[Compare] = []
    puts: list[TxnOp] = []
    for limit in held.job.limits:
        admitted = places.admitted(limit)
        entry = admission_entry(held.job.costs, limit)
        puts.append(ops.put(admitted + held.id.encode(), entry, lease=lease))
        for name in rule_names(limit):
            conditions.append(ops.modified(places.rule(name), "<", held.token))
        rule = rules[limit]
        if rule and rule.concurrency:  # the steward may be about to give the slot to a waiting job
            conditions.append(unchanged_since(admitted, kv.mod_revision))
            conditions.append(ops.missing(places.waiting(limit), prefix=True))
    return PendingTxn(tuple(conditions), tuple(puts))
