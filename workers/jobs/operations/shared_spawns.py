"""Applies stops to spawned jobs, which other callers may share through a unique key.

The invariant: such a job stops if a stop applies to each of its owners; see `fields.owners`.
Joining and stopping both compare the entry of the key, so nobody joins a job that is being stopped.

The job is a member of only one family. Each other family that has asked for it gets a copy when it
stops, so that continuing any of them brings it back.
"""

from collections.abc import Sequence
from enum import Enum, auto

import msgspec

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.families.index import FamilyKeys, Stops, build_stopped_copy_ops
from coord.workers.jobs.fields.owners import SPAWNER, Spawner, owners_in, parse_spawner
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.cancellation import try_cancel
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.run_info import is_shared_by_runs
from coord.workers.jobs.states import State

_NO_STOPS: Stops = frozendict()


class Verdict(Enum):
    """What `stop_member` has done with a job."""

    CANCELLED = auto()
    ASKED = auto()  #: it is claimed or must undo its work, and was asked to end
    SPARED = auto()
    CHANGED = auto()  #: nothing, because the job, its owners or a stop have changed meanwhile


class _Agreement(msgspec.Struct, frozen=True):
    """No owner wants a job while `guards` hold. `others` are the owners besides its parent."""

    guards: Sequence[Compare] = ()
    others: Sequence[Spawner] = ()


async def stop_member(
    job_space: JobSpace, status: JobStatus, stop: KeyValue, guards: Sequence[Compare] = ()
) -> Verdict:
    """Try once to cancel a job, given the stop of its own branch, unless others need the job."""
    assert status.job is not None
    agreement = await _read_agreement(job_space, status.id, status.job, stop)
    if agreement is None:
        return Verdict.SPARED
    state = await try_cancel(
        job_space,
        status,
        stop.value.decode(errors="replace"),
        guards=[*guards, ops.exists(stop.key), *agreement.guards],
        stops_run=True,
        extra_ops=build_stopped_copy_ops(job_space.places, status.id, status.job, agreement.others),
    )
    if state is None:
        return Verdict.CHANGED
    return Verdict.ASKED if state is State.RUNNING else Verdict.CANCELLED


async def is_spared(
    job_space: JobSpace,
    job_id: JobId,
    job: Job,
    stop: KeyValue,
    planned: Stops = _NO_STOPS,
    revision: int = 0,
) -> bool:
    """Tell whether other callers need a job, given the stop of its own branch.

    The `planned` stops count like stored ones. The owners are those at `revision`; 0 for now.
    """
    return await _read_agreement(job_space, job_id, job, stop, planned, revision) is None


async def read_stop(
    job_space: JobSpace, spawner: Spawner, planned: Stops = _NO_STOPS
) -> KeyValue | None:
    """Return a stored or planned stop that applies to the jobs of a parent; None if none does."""
    keys = FamilyKeys(job_space.places)
    stop_keys = [keys.stop(spawner.family, member) for member in ("", *spawner.ancestors)]
    stops = {kv.key: kv for kv in await read_keys(job_space.client, stop_keys) if kv}
    stops |= {key: planned[key] for key in stop_keys if key in planned}
    return keys.find_stop(stops, spawner.family, spawner.ancestors, spawner.resumed_revision)


async def _read_agreement(
    job_space: JobSpace,
    job_id: JobId,
    job: Job,
    stop: KeyValue,
    planned: Stops = _NO_STOPS,
    revision: int = 0,
) -> _Agreement | None:
    """Read the stops of a job's other owners; return None if one of them still needs it."""
    places = job_space.places
    if not FamilyKeys(places).depends_on_owners(job, stop):
        return _Agreement()
    entry_key = places.unique(job.unique) + job_id.encode()
    spawn_key = places.spawns_of(job.unique) + job_id.encode()
    reads = [ops.get(key, revision=revision) for key in (entry_key, spawn_key)]
    entry, pending_spawn = map(only, range_replies(await job_space.client.txn(success=reads)))
    guards = [ops.modified(entry_key, "==", entry.mod_revision if entry else 0)]
    owners = owners_in(entry.value) if entry else []
    if not owners:  # nobody has joined a pending spawn; otherwise the record is lost
        return _Agreement(guards) if pending_spawn or not is_shared_by_runs(job) else None
    others = [parse_spawner(owner) for owner in owners if owner != SPAWNER]
    if None in others:
        return None
    spawners = [*filter(None, others)]
    for spawner in spawners:
        if (other_stop := await read_stop(job_space, spawner, planned)) is None:
            return None
        guards.append(ops.exists(other_stop.key))
    return _Agreement(guards, spawners)
