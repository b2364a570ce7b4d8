"""Records the parents of many duplicate spawns together; a shortcut for `spawns`.

It handles only the usual duplicate, whose key belongs to a job that is neither stopped, failing nor
being cancelled. For such a spawn, `try_enqueue` would only add an owner, but with six requests.
"""

from collections.abc import Mapping, Sequence

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_each
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.index import spawner_of
from coord.workers.jobs.fields.fillings import clashes, digest_in
from coord.workers.jobs.fields.headers import SCHEDULED_CALLER
from coord.workers.jobs.fields.owners import ANYONE, SPAWNER, owners_in
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.standbys import is_failing_holder, is_standby
from coord.workers.jobs.operations.ownership import build_join_txn
from coord.workers.jobs.operations.purge import find_readable
from coord.workers.jobs.operations.shared_spawns import read_stop
from coord.workers.jobs.queries.business_keys import key_holder
from coord.workers.jobs.states import ENDED
from coord.workers.steward.chore import Tenure, commit_txns


async def join_usual_holders(tenure: Tenure, spawns: Mapping[str, Sequence[Job]]) -> list[str]:
    """Add the parents of pending spawns, given by unique key, to the owners of the keys' holders.

    Returns:
        The keys whose spawns can now be dropped. Nothing was changed for the other keys.
    """
    places = tenure.places
    keys = [key for key, jobs in spawns.items() if all(job._has_owners for job in jobs)]
    reads = [ops.get(places.unique(key), prefix=True, limit=1) for key in keys]
    taken = {
        key: (entry, key_holder(places.unique(key), entry))
        for key, reply in zip(keys, await read_each(tenure.client, reads), strict=True)
        if (entry := only(reply)) and all(_is_duplicate(job, entry) for job in spawns[key])
    }
    families = await _read_families(tenure.job_space, [holder for _, holder in taken.values()])
    txns = {
        key: build_join_txn(places, spawns[key], entry, holder, families[holder])
        for key, (entry, holder) in taken.items()
        if holder in families
    }
    successes = await commit_txns(tenure, [*txns.values()])
    return [key for key, has_joined in zip(txns, successes, strict=True) if has_joined]


def _is_duplicate(job: Job, entry: KeyValue) -> bool:
    """Tell whether the entry of a key shows that a spawn only has to join the key's holder."""
    owners = owners_in(entry.value)
    digest = digest_in(entry.value.decode(errors="replace"))
    may_clash = bool(job.key_filling) and (not digest or clashes(job.key_filling, digest))
    belongs_to_functions = bool(owners) and SPAWNER not in owners and ANYONE not in owners
    has_own_rules = is_standby(job) or SCHEDULED_CALLER in job.headers
    return not (may_clash or belongs_to_functions or has_own_rules)


async def _read_families(job_space: JobSpace, holders: Sequence[JobId]) -> dict[JobId, str]:
    """Return the family of each holder that is unfinished, and is neither failing nor stopped."""
    jobs = {
        status.id: job
        async for status in find_readable(job_space, holders)
        if (job := status.job)
        and status.state not in ENDED
        and not is_failing_holder(job, attempts.finished(job))
    }
    parents = [*{spawner_of(job) for job in jobs.values() if job._spawned_in}]
    stops = await with_each(parents, lambda parent: read_stop(job_space, parent))
    stopped = {parent for parent, stop in zip(parents, stops, strict=True) if stop}
    return {
        holder: job._spawned_in for holder, job in jobs.items() if spawner_of(job) not in stopped
    }
