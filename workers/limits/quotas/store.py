"""QuotaStore: sets quotas, and reads them with their usage."""

from collections.abc import Sequence

from coord.client import ops
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.activity import ActivityLog, recorded
from coord.workers.jobs.admission.quota_usage import read_quotas, read_views
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.quota import Quota, QuotaView, check_quota_name
from coord.workers.limits.quotas.kind import QuotaKind
from coord.workers.reconcile.reconciler import collect


class QuotaStore:
    """The quotas of one space, accessed through one client."""

    def __init__(
        self,
        client: JobClient | JobSpace,
        places: Places | None = None,
        timer: Timer | None = None,
    ) -> None:
        job_space = JobSpace.of(client, places, timer)
        self._client = job_space.client
        self._places = job_space.places
        self._kind = QuotaKind(self._client, self._places)
        self._guard = job_space.quotas
        self.activity: ActivityLog = job_space.activity

    @recorded("quota")
    async def set(self, name: str, quota: Quota) -> None:
        """Set or replace a quota. It takes effect within a second, and removes no jobs.

        Args:
            name: "queue.Q" for the queue Q, or "space" for all queues together.
            quota: what is allowed.

        Raises:
            Misuse: the name or the quota is invalid.
            Refused: the quota has `max_bytes`, but the member's coord version cannot report sizes.
        """
        if not collect(self._kind.definition(name, quota)):
            txn = await self._kind.write(name, None, quota, by="", why="")
            await self._client.txn(success=txn.ops)
            self._guard.invalidate()

    @recorded("quota")
    async def remove(self, name: str) -> bool:
        """Remove a quota, and return whether it existed; raise Misuse for an invalid name."""
        key = self._places.quota(check_quota_name(name))
        reply = await self._client.txn([ops.exists(key)], [ops.delete(key)])
        self._guard.invalidate()
        return reply.succeeded

    async def list(self) -> Sequence[QuotaView]:
        """Return the quotas and their usage by name, except for queues the user cannot read."""
        quotas, _ = await read_quotas(self._client, self._places)
        return await read_views(self._client, self._places, quotas)
