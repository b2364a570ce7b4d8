"""Keeps the child jobs of an earlier run from overwriting the results of a new run.

The waiting children of a failed function are cancelled. They run no undos, because an undo could
revert the work of their successors.

Every unfinished child that would not be cancelled blocks the new run. A unique key does not exempt
it, because the new run may use another key. The exception is a child with a recorded owner that is
not a durable function: somebody has enqueued it too, or has called `keep_children`.

The transaction that starts the new run requires that the checked children are unchanged, and stores
a cancellation request for each. A worker receives that request with its claim, so the child cannot
run even if `cancel_replaced`, which ends it afterwards, is never called.

A descendant blocks `coord job redo` and `--again` in these cases:

- It is running, it has its own `group`, or its parent has succeeded.
- It has a unique key, and is a durable function that has started, has a `window`, or is shared with
  another durable function.
- It has a unique key, and the request is `coord job redo`, or a rolling upgrade is in progress.
- It has more than eight ancestors.

After any restart, dead descendants are either deleted or can only be retried with `force`. Dead
children older than 400 days also need `force`. A bulk retry also skips the descendants of a
function that was undone. For this, a custom role needs read access to `flow/`, and read and write
access to `group/@restart/`.
"""

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import compress

import msgspec
from attrs import evolve
from msgspec.structs import replace

from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.owners import ANYONE, owner_of, owners_in
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import DEAD, FlowKeys, job_under
from coord.workers.jobs.lifecycle.transitions import EMPTY_TXN, PendingTxn, ask_to_end
from coord.workers.jobs.operations.cancellation import WAITING, cancel, cancelled
from coord.workers.jobs.operations.ownership import cancel_unless_shared, keep_child
from coord.workers.jobs.operations.purge import newest_first
from coord.workers.jobs.queries.lookup import find, find_moved
from coord.workers.jobs.queries.queues import queues
from coord.workers.jobs.queries.restarts import read_child_entries, read_dead_children
from coord.workers.jobs.queries.search import find_all
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State

NAMED_MAX = 5
REPLACED = "its parent job or stage has restarted"
STOPPED_MAX = 400  # each needs up to two of the 1,024 conditions of a transaction
_RECORDED_BYTES_MAX = 1_024  # larger jobs leave shorter outcomes, so that all fit one request
_REQUESTS_PER_LIST = 20  # nested lists share the length limit of the enclosing transaction


class OldChild(msgspec.Struct, frozen=True):
    """A waiting job that a new run replaces, and the conditions that it is still as checked."""

    found: JobStatus
    unchanged: tuple[Compare, ...]

    def is_below(self, jobs: Collection[JobId]) -> bool:
        """Tell whether this child is one of `jobs`, or a descendant of one."""
        return any(job in jobs for job in _lineage_of(self.found))


async def read_unfinished_children(job_space: JobSpace, parent: JobId) -> list[JobId]:
    """Return a durable function's open and dead children; [] if it is undoing its work."""
    keys = FlowKeys(job_space.places, parent)
    if await is_undoing(job_space.client, keys):
        return []
    open_children = await read_child_entries(job_space.client, keys, "open")
    return [*open_children, *await read_dead_children(job_space.client, keys)]


async def read_all_unfinished_children(job_space: JobSpace) -> list[JobStatus]:
    """Return the waiting and running children of all durable functions; this reads every queue."""
    states = {State.RUNNING, *WAITING}
    return await find_all(
        job_space, await queues(job_space), states, lambda status: bool(_ancestors_of(status))
    )


async def read_unfinished_descendants(
    job_space: JobSpace, jobs: Collection[JobId]
) -> list[JobStatus]:
    """Return the unfinished children among these jobs and their descendants."""
    children = await read_all_unfinished_children(job_space) if jobs else []
    return [child for child in children if any(job in jobs for job in _lineage_of(child))]


async def keep_children(job_space: JobSpace, job: JobId) -> list[JobId]:
    """Exempt the children with unique keys from `blocking_children`; return their IDs."""
    children = await read_unfinished_descendants(job_space, {job})
    kept = await with_each(children, partial(keep_child, job_space))
    return [child.id for child, is_kept in zip(children, kept, strict=True) if is_kept]


async def blocking_children(
    job_space: JobSpace, children: Sequence[JobStatus], redone: JobStatus | None = None
) -> list[JobId]:
    """Return those unfinished children of an earlier run that must end before a new run starts.

    A child does not block if `cancel_replaced` would reach and end it, or if it or an ancestor has
    the owner ANYONE, which means that it is needed regardless of its parent.

    `redone` is their ancestor, if the new run is a redo of that job.
    """
    entries = await _read_unique_entries(job_space, children)
    owners = {job: owners_in(entry.value) for job, entry in entries.items()}
    may_cancel_keyed = redone is None
    # `cancel_replaced` reaches a child only through parents that have failed or are unfinished.
    reachable = {
        child.id
        for child in children
        if _is_replaceable(child, owners.get(child.id, []) if may_cancel_keyed else [])
    }
    if redone is not None and redone.job is not None:
        reachable.update(_ancestors_of(redone), [redone.id])
    reachable.update(await _find_dead_parents(job_space, children))

    def is_blocking(child: JobStatus) -> bool:
        lineage = _lineage_of(child)
        if any(ANYONE in owners.get(job, ()) for job in lineage):
            return False
        has_unknown_ancestors = child.job is not None and "" in child.job.origins
        return has_unknown_ancestors or not reachable.issuperset(lineage)

    return [child.id for child in children if is_blocking(child)]


async def check_none_continues(
    job_space: JobSpace, children: Sequence[JobStatus], what: str, redone: JobStatus | None = None
) -> list[OldChild]:
    """Check that no child of an earlier run of `what` blocks a new run.

    Returns:
        The children to pass to `build_stop_children_txn`.

    Raises:
        Refused: some children block the run, or they are too many to cancel at its start.
    """
    # Read these first, so that a caller who joins a child after the check is detected.
    entries = await _read_unique_entries(job_space, children)
    blocking_ids = await blocking_children(job_space, children, redone)
    if not blocking_ids:
        replaced = await _select_replaced_children(job_space, children, entries)
        if len(replaced) > STOPPED_MAX:
            raise Refused(
                f"an earlier run of {what} has {len(replaced)} waiting child jobs, and a new run "
                f"can cancel only {STOPPED_MAX}. {_advise_cancelling(replaced)}"
            )
        return replaced
    and_more = f" and {len(blocking_ids) - NAMED_MAX} more" if blocking_ids[NAMED_MAX:] else ""
    message = (
        f"an earlier run of {what} has unfinished child jobs, which could overwrite the new "
        f"results: {', '.join(blocking_ids[:NAMED_MAX])}{and_more}. Wait for them, or cancel them "
        "with `coord job cancel`, and then repeat this request"
    )
    blocking = set(blocking_ids)
    keyed_children = [
        child for child in children if child.id in blocking and child.job and child.job.unique
    ]
    if keyed_children:
        message += (
            ". If the new run will use the same unique keys, you can let those jobs continue with "
            "`coord job keep-children "
            f"{redone.id if redone else _ancestors_of(keyed_children[0])[0]}`"
        )
    raise Refused(message)


def _advise_cancelling(children: Sequence[OldChild]) -> str:
    parent = _ancestors_of(children[0].found)[-1]
    return (
        f"Cancel them with their parent: `coord job cancel {parent}`, or `coord job retry --undo "
        f"{parent}` if it is dead. Or wait for them. Then repeat this request"
    )


async def _select_replaced_children(
    job_space: JobSpace, children: Sequence[JobStatus], entries: dict[JobId, KeyValue]
) -> list[OldChild]:
    """Return the children that are neither kept nor part of an undo, given that none blocks."""
    exempt = {job for job, entry in entries.items() if ANYONE in owners_in(entry.value)}
    functions = {*_ancestors_of(child) for child in children}
    functions.update(child.id for child in children if child.job and child.job.is_durable)
    flows = [FlowKeys(job_space.places, job) for job in sorted(functions)]
    undo_flags = await with_each(flows, partial(is_undoing, job_space.client))
    exempt.update(flow.id for flow in compress(flows, undo_flags))
    replaced = []
    for child in children:
        if exempt.isdisjoint(_lineage_of(child)):
            kvs = filter(None, (child.kv, entries.get(child.id)))
            unchanged = tuple(ops.modified(kv.key, "==", kv.mod_revision) for kv in kvs)
            replaced.append(OldChild(child, unchanged))
    return replaced


async def build_stop_children_txn(job_space: JobSpace, children: Sequence[OldChild]) -> PendingTxn:
    """Build the part of a rerun's transaction that keeps old children from starting.

    Its operations must come before those that delete a parent. `check_none_continues` has limited
    the children of one run to `STOPPED_MAX`, and a caller with several runs must keep that limit.

    Raises:
        Refused: the caller's role may not cancel them.
    """
    if not children:
        return EMPTY_TXN
    by_id = {child.found.id: child for child in children}
    assert len(by_id) <= STOPPED_MAX
    children = [by_id[job] for job in newest_first(by_id)]
    requests = [await _build_stop_op(job_space, child.found) for child in children]
    nested_txns = [
        ops.txn((), requests[start : start + _REQUESTS_PER_LIST])
        for start in range(0, len(requests), _REQUESTS_PER_LIST)
    ]
    with if_permitted():
        never = ops.modified(children[0].found.kv.key, "<", 0)
        await job_space.client.txn([never], nested_txns)  # only tests the permission
        guards = tuple(*child.unchanged for child in children)
        return PendingTxn(guards, tuple(nested_txns))
    raise Refused(
        f"permission denied: this role may not cancel {children[0].found.id} and the other waiting "
        f"child jobs of the earlier run. {_advise_cancelling(children)}",
        ErrorCode.PERMISSION_DENIED,
    )


async def _build_stop_op(job_space: JobSpace, child: JobStatus) -> TxnOp:
    """Build the operation that cancels a child with a unique key, or asks any other to stop."""
    job = child.job
    assert job is not None
    if job.unique:  # it must end now, because the new run may need its key
        if len(child.kv.value) > _RECORDED_BYTES_MAX:
            child = evolve(child, job=replace(job, args={}, history=()))
        txn = await cancelled(job_space, child, REPLACED)
    else:
        code = cause_codes.WITHOUT_UNDO if job.is_durable else cause_codes.OTHER
        txn = ask_to_end(job_space.places, child.id, child.kv, REPLACED, code)
    return ops.txn((), txn.ops)


async def _find_dead_parents(job_space: JobSpace, children: Sequence[JobStatus]) -> list[JobId]:
    """Return the failed ancestors of these jobs whose children `cancel_replaced` would reach."""
    roots = {_ancestors_of(child)[0] for child in children}
    parents = sorted({*_ancestors_of(child) for child in children})
    keys = [FlowKeys(job_space.places, parent) for parent in parents]
    deaths = await read_keys(job_space.client, [flow.prefix + DEAD.encode() for flow in keys])
    reachable_parents = []
    for flow, death in zip(keys, deaths, strict=True):
        if not death or await is_undoing(job_space.client, flow):
            continue
        status = None if flow.id in roots else await find(job_space, flow.id)
        job = status.job if status else None
        if flow.id in roots or (job and job.has_parent and not job.unique):
            reachable_parents.append(flow.id)
    return reachable_parents


async def _read_unique_entries(
    job_space: JobSpace, children: Sequence[JobStatus]
) -> dict[JobId, KeyValue]:
    """Return the entries of the children that hold a unique key; these record their owners."""
    keys = {
        child.id: job_space.places.unique(child.job.unique) + child.id.encode()
        for child in children
        if child.job and child.job.unique
    }
    entries = await read_keys(job_space.client, list(keys.values()))
    return {job: entry for job, entry in zip(keys, entries, strict=True) if entry}


def _is_replaceable(child: JobStatus, owners: list[str]) -> bool:
    """Tell whether `cancel_replaced` would end a child immediately."""
    job = child.job
    if job is None or not job.has_parent or child.state not in WAITING:
        return False
    return not job.unique or (_can_pass_on_key(job) and owners == [owner_of(job.group)])


def _can_pass_on_key(job: Job) -> bool:
    """Tell whether a job can be cancelled in favour of a new job with its unique key.

    It cannot if the new job would repeat recorded steps, or be dropped by the key's window.
    """
    return not (job.is_durable or job.unique_until_unix_ms)


def _ancestors_of(status: JobStatus) -> list[JobId]:
    """Return the ids of a job's ancestor durable functions, outermost first."""
    origins = status.job.origins if status.job else ()
    return [parent for origin in origins if (parent := job_under(b"", origin.encode()))]


def _lineage_of(status: JobStatus) -> list[JobId]:
    """Return the ids of a job's ancestor durable functions, followed by its own id."""
    return [*_ancestors_of(status), status.id]


async def cancel_replaced(
    job_space: JobSpace, children: Iterable[JobId], *, is_redo: bool = False
) -> None:
    """Cancel some children and their descendants; running jobs are only asked to stop.

    In a redo, the parent keeps its ID, so the owners of a child do not show whether the new run has
    joined it. All children with a unique key continue then.
    """
    cancel_one = partial(_cancel, job_space, is_redo=is_redo)
    # The newest go first, or each end would let the next child of a fan-out start.
    while jobs := newest_first(children):
        children = [*grandchildren for grandchildren in await with_each(jobs, cancel_one)]


async def _cancel(job_space: JobSpace, child: JobId, *, is_redo: bool) -> list[JobId]:
    """Cancel one replaced child unless it is shared or undoing; return its own children.

    The children are read first, because they are no longer listed once their parent has ended.
    """
    grandchildren: list[JobId] = []
    with suppress(UnknownJob):  # it has ended, and kept no record
        status = await find_moved(job_space, child)
        if status.job is None:
            return []
        if status.job.unique:
            if status.state in WAITING and _can_pass_on_key(status.job) and not is_redo:
                await cancel_unless_shared(job_space, status, REPLACED)
            return []
        if status.job.is_durable:
            if await is_undoing(job_space.client, FlowKeys(job_space.places, status.id)):
                return []
            grandchildren = await read_unfinished_children(job_space, status.id)
        await cancel(job_space, status.id, REPLACED, now=status.job.is_durable)
    return grandchildren


async def is_undoing(client: KeyStore, keys: FlowKeys) -> bool:
    """Whether a function undoes its work, or has been asked to."""
    return any(await read_keys(client, [keys.undo, keys.undoing]))
