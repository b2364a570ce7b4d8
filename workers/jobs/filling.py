"""Marks that a queue has got only some of the jobs that belong together; a batch gate then waits.

    group/@filling/ID/STAGE/QUEUE  of a stage of a pipeline               value: QUEUE/
    group/@filling/many/SEQ        of `enqueue_many`, under a lease       value: QUEUE/

The marks of stages sort first, as the id of a pipeline is hexadecimal.
"""

from collections.abc import Iterable
from contextlib import suppress

from coord.client import ops
from coord.errors import CoordError
from coord.protocol.requests import PutReply, Range, TxnReply
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.site import Site

MARK_MS = 5_000  # so long does a mark outlast a call that has died or lost the cluster
CALL_MS_MAX = 30_000  # so long does a gate wait for calls, which may overlap without end
_QUEUES_MAX = 500  # marked by one call; renewing a mark takes two operations


def filling_prefix(places: KeyLayout) -> bytes:
    """Return the prefix of all marks."""
    return places.groups + b"@filling/"


def filling_read(places: KeyLayout, queue: str, revision: int = 0) -> Range:
    """Return a read that finds a mark for one queue."""
    return ops.get(
        filling_prefix(places), prefix=True, limit=1, value_prefix=_value(queue), revision=revision
    )


def _value(queue: str) -> bytes:
    return queue.encode() + b"/"


class CallMarks:
    """The marks of one call of `enqueue_many`."""

    def __init__(self, site: Site, queues: Iterable[str]) -> None:
        self._site = site
        self._unread = iter(queues)  # used up by the first `put`
        self._gated: list[str] = []
        self._keys: list[bytes] = []
        self._renew_unix_ms = 0

    async def put(self) -> None:
        """Mark those of the queues that a gate has closed, if the user's role allows it.

        Further calls renew the marks when that is due.
        """
        site, now_unix_ms = self._site, self._site.timer.now_unix_ms()
        if now_unix_ms < self._renew_unix_ms:
            return
        self._renew_unix_ms = now_unix_ms + MARK_MS // 5
        with if_permitted():
            if queues := list(dict.fromkeys(self._unread))[:_QUEUES_MAX]:
                reasons = (site.places.queue(queue).shut + b"gate-" for queue in queues)
                reads = [ops.get(each, prefix=True, limit=1) for each in reasons]
                found = (await site.client.txn(success=reads)).replies
                self._gated = [queue for queue, at in zip(queues, found, strict=True) if only(at)]
            if self._gated:
                reply = await site.leases.retrying(self._write)
                self._keys = [each.key for each in reply.replies if isinstance(each, PutReply)]

    async def _write(self) -> TxnReply:
        site = self._site
        prefix = filling_prefix(site.places) + b"many/"
        lease = await site.leases.lease_for(MARK_MS, len(self._gated))
        puts = [ops.put(prefix, _value(each), lease=lease, sequence=True) for each in self._gated]
        return await site.client.txn(success=[*puts, *map(ops.delete, self._keys)])

    async def delete(self) -> None:
        """Let the gates go on. The call must not fail for this: the marks expire anyway."""
        keys, self._keys, self._gated, self._unread = self._keys, [], [], iter(())
        if keys:
            with suppress(CoordError):
                await self._site.client.txn(success=[ops.delete(key) for key in keys])
