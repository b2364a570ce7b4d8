"""A limit admits no job while it has a pause: a key that ends with a lease of its own."""

from coord.client import ops
from coord.protocol.limits import LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN
from coord.workers.interfaces import JobClient
from coord.workers.jobs.features import Feature, Features
from coord.workers.jobs.keys import KeyLayout


async def pause_limit(client: JobClient, places: KeyLayout, limit: str, for_ms: int) -> None:
    """Pause a limit for so long from now; of several pauses, the one that ends last counts.

    Raises:
        Refused: a worker of an older version is running, which would not heed it.
    """
    await Features(client, places).require(Feature.LIMIT_COSTS, "the pause of a limit")
    ttl_ms = min(max(for_ms, LEASE_TTL_MS_MIN), LEASE_TTL_MS_MAX)
    lease = (await client.grant(ttl_ms=ttl_ms)).lease
    await client.txn(success=[ops.put(places.pauses(limit) + b"%x" % lease, lease=lease)])
