"""The index of suspended jobs, by which they are counted, grouped by cause and woken.

The write that stores or deletes the record of a suspension does the same to the entry of the job,
and so does the end of the job.
"""

from collections.abc import AsyncIterator, Container, Iterable

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.parts.paging import Pages, read_each
from coord.workers.flows.records import RELOAD, Record, decode_record, encode_record
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import FlowKeys, UserAction
from coord.workers.jobs.lifecycle.error_kinds import ErrorKind
from coord.workers.jobs.lifecycle.transitions import PendingTxn, wake
from coord.workers.jobs.queries.error_groups import ErrorGroup
from coord.workers.jobs.queries.lookup import find_all
from coord.workers.jobs.states import State

PAGE_JOBS = 500


class SuspendedGroup(msgspec.Struct, frozen=True):
    """The jobs of one queue and function that are suspended for the same cause.

    Attributes:
        queue, name: the queue and the job function.
        cause: what keeps them from continuing, with its line.
        count: their number.
        first_unix_ms, last_unix_ms: when the first and the last of them were suspended.
        sample: the id of one; `coord job show` tells what helps.
        choices: what `FlowStore.resolve_all` accepts for them.
        next_attempt_unix_ms: when the first of them is tried again; 0 if none is.
        needing_person: how many are not tried again before a person has acted.
    """

    queue: str
    name: str
    cause: str
    count: int
    first_unix_ms: int
    last_unix_ms: int
    sample: str
    choices: tuple[str, ...]
    next_attempt_unix_ms: int = 0
    needing_person: int = 0


def index_op(keys: FlowKeys, stored: bytes) -> TxnOp:
    """Build the operation that indexes a stored suspension, or removes the entry for b""."""
    if not stored or (record := decode_record(stored)) is None:
        return ops.delete(keys.suspended)
    return ops.put(keys.suspended, encode_record(replace(record, error="", note="", arguments=b"")))


def check_retry(job: JobId, stored: bytes) -> None:
    """Refuse to retry a suspended job if one of its steps may already have taken effect.

    Raises:
        NotReplayable: the suspension needs a decision; the message lists the choices.
    """
    record = decode_record(stored)
    if record is not None and b"again" in record.hint.split():
        raise NotReplayable(f"job {job} needs a decision instead of a retry: {record.note}")


async def suspended_jobs(
    job_space: JobSpace, queue: str, until_revision: int = 0
) -> AsyncIterator[dict[JobId, Record]]:
    """Yield the suspended jobs of a queue in pages, each with its suspension in short.

    With `until_revision`, skip those that were suspended later.
    """
    prefix = job_space.places.queue(check_name("queue", queue)).suspended
    async for page in Pages(job_space.client, prefix, limit=PAGE_JOBS):
        yield {
            JobId(queue, kv.key.removeprefix(prefix).decode()): record
            for kv in page.kvs
            if not 0 < until_revision < kv.create_revision and (record := decode_record(kv.value))
        }


async def build_replay_txns(
    job_space: JobSpace, queue: str, jobs: list[JobId], repeated: Container[JobId] = ()
) -> list[PendingTxn]:
    """Build transactions that wake suspended jobs, or remove ended ones from the index.

    For the `repeated` jobs, a reload is recorded, which permits one more attempt of their step.
    """
    reload = UserAction("wake", RELOAD, job_space.timer.now_unix_ms())
    places = job_space.places
    txns = list[PendingTxn]()
    is_limited = bool((await job_space.client.get(places.queue(queue).limit)).kvs)
    for job, status in zip(jobs, await find_all(job_space, jobs), strict=True):
        if status is None or status.ending is not None:  # version 0.4.0 has ended it
            sleeping_key = places.queue(queue).later + job.item.encode()
            index_key = FlowKeys(places, job).suspended
            txns.append(PendingTxn((ops.missing(sleeping_key),), (ops.delete(index_key),)))
        elif status.job is not None and status.state is State.LATER:
            txn = wake(places, job, status.kv, status.job, queue_limited=is_limited)
            if job in repeated:
                record_reload = FlowKeys(places, job).build_record_action_op(reload)
                txn = PendingTxn(txn.compare, (*txn.ops, record_reload))
            txns.append(txn)
    return txns


async def suspended_groups(job_space: JobSpace, queues: Iterable[str]) -> list[SuspendedGroup]:
    """Return the suspended jobs of some queues by cause, the largest group first."""
    groups: dict[tuple[str, str, str], SuspendedGroup] = {}
    places = {
        queue: job_space.places.queue(check_name("queue", queue)).suspended for queue in queues
    }
    reads = [ops.get(place, prefix=True, count_only=True) for place in places.values()]
    counted = zip(places, await read_each(job_space.client, reads), strict=True)
    for queue in (queue for queue, reply in counted if reply.count):
        async for page in suspended_jobs(job_space, queue):
            for job, record in page.items():
                key = (queue, record.function, record.cause)
                since_unix_ms = record.started_unix_ms
                choices = tuple(record.hint.decode().split())
                group = groups.get(key) or SuspendedGroup(
                    *key, 0, since_unix_ms, since_unix_ms, str(job), choices
                )
                due_times = (
                    group.next_attempt_unix_ms,
                    not record.needs_person and record.due_unix_ms,
                )
                groups[key] = replace(
                    group,
                    count=group.count + 1,
                    next_attempt_unix_ms=min(filter(None, due_times), default=0),
                    needing_person=group.needing_person + record.needs_person,
                    first_unix_ms=min(group.first_unix_ms, since_unix_ms),
                    last_unix_ms=max(group.last_unix_ms, since_unix_ms),
                )
    return sorted(groups.values(), key=lambda group: -group.count)


def as_error_group(group: SuspendedGroup) -> ErrorGroup:
    """Return a group as it is listed among the kinds of errors."""
    return ErrorGroup(
        id=f"{group.queue}:{ErrorKind(group.name, group.cause).hash}",
        queue=group.queue,
        name=group.name,
        text=group.cause,
        dead=0,
        retrying=0,
        first_unix_ms=group.first_unix_ms,
        last_unix_ms=group.last_unix_ms,
        sample=group.sample,
        suspended=group.count,
        message=group.cause,
    )
