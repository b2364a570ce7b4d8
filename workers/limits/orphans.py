"""Deletes entries from the lines of order keys whose jobs have ended.

Programs of older versions leave them behind when they cancel or delete a job. The key would then
be blocked for ever.
"""

from collections.abc import Iterable

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.order import job_in_line
from coord.workers.jobs.states import ENDED, State
from coord.workers.jobs.store import JobStore
from coord.workers.jobs.transitions import Move
from coord.workers.steward.chore import Tenure, make_moves


async def remove_orphans(term: Tenure, timer: Timer, limits: Iterable[str]) -> None:
    """Delete the entries at the start of these lines that stand for no job.

    Raises:
        NotLeader: the term is over.
    """
    store = JobStore(term.client, term.places, timer)
    for limit in limits:
        line = term.places.line(limit)
        while first := only(await term.client.get(line, prefix=True, limit=1)):
            if await _is_there(store, first):
                break
            unchanged = ops.modified(first.key, "==", first.mod_revision)
            await make_moves(term, [Move((unchanged,), (ops.delete(first.key),))])


async def _is_there(store: JobStore, entry: KeyValue) -> bool:
    try:
        found = await store.find(job_in_line(entry))
    except Misuse:  # not an entry
        return False
    return found is not None and (found.state is State.DEAD or found.state not in ENDED)
