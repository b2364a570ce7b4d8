"""A limit admits no job while it has a pause: a key that ends with a lease of its own."""

from coord.client import ops
from coord.protocol.limits import LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN
from coord.protocol.model import KeyValue
from coord.workers.interfaces import JobClient
from coord.workers.jobs.keys import Places


async def pause_limit(client: JobClient, places: Places, limit: str, for_ms: int) -> None:
    """Pause a limit for so long from now; of several pauses, the one that ends last counts."""
    ttl_ms = min(max(for_ms, LEASE_TTL_MS_MIN), LEASE_TTL_MS_MAX)
    lease = (await client.grant(ttl_ms=ttl_ms)).lease
    await client.txn(
        success=[ops.put(places.pauses(limit) + b"%x" % lease, b"%d" % ttl_ms, lease=lease)]
    )


def length_ms(pause: KeyValue) -> int:
    """Return for how long a pause was made; 0 for one of 0.6.0, which does not tell."""
    return int(pause.value) if pause.value.isdigit() else 0
