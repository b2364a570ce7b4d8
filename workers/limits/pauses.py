"""A limit admits no job while it has a pause: a key that ends with a lease of its own."""

from coord.client import ops
from coord.protocol.limits import LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN
from coord.protocol.model import KeyValue
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places


async def pause_limit(client: JobClient, places: Places, limit: str, for_ms: int) -> None:
    """Pause a limit for `for_ms` from now. It resumes when the last of its pauses ends."""
    ttl_ms = min(max(for_ms, LEASE_TTL_MS_MIN), LEASE_TTL_MS_MAX)
    lease = (await client.grant(ttl=ttl_ms / 1000)).lease
    await client.txn(
        success=[ops.put(places.pauses(limit) + b"%x" % lease, b"%d" % ttl_ms, lease=lease)]
    )


def length_ms(pause: KeyValue) -> int:
    """Return the duration of a pause; 0 if it was stored by 0.6.0, which records none."""
    return int(pause.value) if pause.value.isdigit() else 0
