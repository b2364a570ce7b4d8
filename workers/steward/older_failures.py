"""Deletes the keys from which 0.13.0 has judged whether a job was failing alone.

    group/@aside/Q/ITEM              `Drained` ignored this job
    statistics/.last/failed/NAME     the jobs of a function that had most recently begun to fail
    statistics/.last/recovered/NAME  when one of its jobs had succeeded after five failures

Only the workers of 0.13.0 read them, so the first steward that is elected without such workers
deletes them.
"""

from coord.client import ops
from coord.recipes.parts.paging import read_each
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.steward.chore import Tenure, commit_txns

LEVEL = 10


async def delete_verdict_keys(tenure: Tenure) -> None:
    """Delete the keys, unless a worker may still need them.

    Raises:
        NotLeader: the term is over.
    """
    places = tenure.places
    prefixes = (
        places.groups + b"@aside/",
        places.statistics + b".last/failed/",
        places.statistics + b".last/recovered/",
    )
    with if_permitted():
        reads = [ops.get(prefix, prefix=True, limit=1) for prefix in prefixes]
        has_keys = any(reply.kvs for reply in await read_each(tenure.client, reads))
        if has_keys and await tenure.job_space.levels.is_reached(LEVEL):
            deletions = tuple(ops.delete(prefix, prefix=True) for prefix in prefixes)
            await commit_txns(tenure, [PendingTxn((), deletions)])
