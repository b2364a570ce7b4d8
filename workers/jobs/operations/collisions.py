"""Tells whether the job that has a unique key can stand for a further call with that key.

It cannot while it is being cancelled, nor if other values have filled the template of the key to
the same text. The entry of the key tells the latter (see `fillings`), unless a release before
format level 3 had a part in it; only then is the holder read.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from coord.client import ops
from coord.errors import CoordError
from coord.protocol.limits import TXN_OPS_MAX
from coord.protocol.model import KeyValue
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.errors import BeingCancelled, KeyClash
from coord.workers.jobs.fields.fillings import clashes, digest_in
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.operations.ownership import add_owner
from coord.workers.jobs.queries.business_keys import has_key, has_other_values
from coord.workers.jobs.queries.lookup import JobStatus, find_all, range_replies
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.site import Site

_READ_AT_ONCE = TXN_OPS_MAX // 4


class Collision(NamedTuple):
    """A call, the entry of its unique key as it was read, and the job that this names."""

    new: NewJob
    entry: KeyValue
    holder: JobId

    @property
    def digest(self) -> str:
        """The digest of the holder's values; "" if the entry has none."""
        return digest_in(self.entry.value.decode(errors="replace"))


def collision(site: Site, new: NewJob, entry: KeyValue) -> Collision:
    """Return the collision of a call with the job that an entry of its unique key names."""
    return Collision(new, entry, has_key(site.places.unique(new.job.unique), entry))


async def objections(site: Site, collisions: Sequence[Collision]) -> dict[str, CoordError | None]:
    """Return, by unique key, why its holder stands for no such call; None if it can.

    A key is left out if its holder has lost it meanwhile, so that the call is to be tried again.
    """
    doubtful = [each for each in collisions if each.new.job.key_filling and not each.digest]
    holders: dict[JobId, JobStatus | None] = {}
    for some in _by_queue(doubtful):
        with if_permitted():
            ids = [each.holder for each in some]
            holders.update(zip(ids, await find_all(site, ids), strict=True))
    # Afterwards, as this also shows that a holder which was not found still has its key.
    asked = [each for each in collisions if each.holder in holders or _minds_cancel(each.new)]
    unasked = {each.holder for each in collisions} - {each.holder for each in asked}
    cancelling = dict.fromkeys(unasked, False) | await being_cancelled(site, asked)
    found: dict[str, CoordError | None] = {}
    for each in collisions:
        new, _, holder = each
        if clashes(new.job.key_filling, each.digest):
            found[new.job.unique] = KeyClash(new.job, holder)
        elif (clash := clash_with(new, holders.get(holder))) is not None:
            found[new.job.unique] = clash
        elif holder in cancelling:
            is_refused = cancelling[holder] and _minds_cancel(new)
            found[new.job.unique] = BeingCancelled(holder) if is_refused else None
    return found


async def join_holders(site: Site, collisions: Sequence[Collision]) -> dict[str, CoordError | None]:
    """Return the `objections`, after the calls with the policy KEEP have joined their holders."""
    objected = await objections(site, collisions)
    for new, entry, holder in collisions:
        is_accepted = new.job.unique in objected and objected[new.job.unique] is None
        joins = is_accepted and new.when_taken is WhenTaken.KEEP
        if joins and not await add_owner(site, new.job, entry, holder):
            del objected[new.job.unique]
    return objected


def clash_with(new: NewJob, holder: JobStatus | None) -> KeyClash | None:
    """Return the error for a call whose key the holder is known to have for other values."""
    if holder is None or not has_other_values(holder, new.job.key_filling, new.job.args):
        return None
    return KeyClash(new.job, holder.id)


async def being_cancelled(site: Site, collisions: Sequence[Collision]) -> dict[JobId, bool]:
    """Return for the holders that still have their keys whether they were asked to stop."""
    found = dict.fromkeys((each.holder for each in collisions), False)
    for some in _by_queue(collisions):
        reads = [
            ops.get(key, keys_only=True)
            for _, entry, holder in some
            for key in (entry.key, site.places.cancel(holder), FlowKeys(site.places, holder).undo)
        ]
        with if_permitted():  # a role for some queues can share a key with a job that it cannot see
            answers = iter(range_replies(await site.client.txn(success=reads)))
            for each, kept, cancel, undo in zip(some, answers, answers, answers, strict=True):
                found[each.holder] = bool(cancel.kvs or undo.kvs)
                if not kept.kvs:
                    del found[each.holder]
    return found


def _minds_cancel(new: NewJob) -> bool:
    """Tell whether a call would be dropped unseen; a window outlasts the holder anyway."""
    is_dropped = new.when_taken is WhenTaken.KEEP or (
        new.when_taken is WhenTaken.REJECT and new.origin is not None
    )
    return is_dropped and not new.job.unique_until_unix_ms


def _by_queue(collisions: Iterable[Collision]) -> Iterator[list[Collision]]:
    """Yield as many as one transaction reads, with holders in one queue, as rights go by queue."""
    by_queue = defaultdict[str, list[Collision]](list)
    for each in collisions:
        by_queue[each.holder.queue].append(each)
    for alike in by_queue.values():
        for start in range(0, len(alike), _READ_AT_ONCE):
            yield alike[start : start + _READ_AT_ONCE]
