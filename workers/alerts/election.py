"""Elects the process that sends to a receiver.

alerts/RECEIVER/sender       exists under the lease of the process that sends
alerts/RECEIVER/line/LEASE   exists for each process; the oldest key is next to send
"""

from contextlib import AsyncExitStack

from coord.client import ops
from coord.errors import CoordError
from coord.recipes.parts.interfaces import KeptLease, SessionStore, only
from coord.recipes.parts.line import lease_name
from coord.workers.jobs.keys import Places

SENDER_TTL_MS = 20_000


class SenderElection:
    """One process's part in the election for one receiver.

    The sender keeps its role while it can deliver. If processes always took turns, one would keep
    resolving a problem that only the other can see. A sender that resigns goes to the end of the
    line, so every other process gets its turn, whenever it checks.
    """

    def __init__(self, places: Places, receiver_id: str) -> None:
        self._sender_key = places.alerts + f"{receiver_id}/sender".encode()
        self._line = places.alerts + f"{receiver_id}/line/".encode()
        self._sessions = AsyncExitStack()
        self._session: KeptLease | None = None

    async def elect(self, client: SessionStore) -> bool:
        """Become the sender if it is this process's turn, and tell whether it is the sender.

        Raises:
            CoordError: there may be no sender, and none can be elected. This can be repeated.
        """
        sender = only(await client.get(self._sender_key))
        if sender and self._session and sender.lease == self._session.lease:
            return True
        try:
            lease, is_first = await self._stand_in_line(client)
        except CoordError:
            if sender:
                return False  # a full cluster rejects new keys, but the sender still works
            raise
        if sender or not is_first:
            return False
        # The line may have changed since it was read. The condition lets only one process win.
        claim = ops.put(self._sender_key, lease=lease)
        return (await client.txn([ops.missing(self._sender_key)], [claim])).succeeded

    async def resign(self) -> None:
        """Leave the line, and let another process become the sender."""
        self._session = None
        await self._sessions.aclose()

    async def _stand_in_line(self, client: SessionStore) -> tuple[int, bool]:
        """Join the line if necessary. Return this process's lease, and whether it is first."""
        line = (await client.get(self._line, prefix=True)).kvs
        if self._session is None or all(kv.lease != self._session.lease for kv in line):
            await self.resign()
            self._session = await self._sessions.enter_async_context(
                client.session(ttl=SENDER_TTL_MS / 1000)
            )
            lease = self._session.lease
            await client.txn(success=[ops.put(self._line + lease_name(lease), lease=lease)])
            line = (await client.get(self._line, prefix=True)).kvs
        first = min(line, key=lambda kv: kv.create_revision, default=None)
        return self._session.lease, first is not None and first.lease == self._session.lease
