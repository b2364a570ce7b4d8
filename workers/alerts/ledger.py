"""Stores what a receiver has been told, and elects the process that sends to it.

    alerts/RECEIVER/sender        exists under the lease of the process that sends
    alerts/RECEIVER/record/HASH   the name of an alert, and its `Record`
    alerts/RECEIVER/record6/HASH  the same, as 0.10.0 writes most records; it takes precedence

Alerts matter most when the cluster is down or full. The ledger therefore works in memory, and
saves its updates when it can. Workers never read these keys, so any format level will do.
"""

import hashlib
from contextlib import AsyncExitStack
from itertools import islice
from pathlib import Path

import msgspec
import structlog
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.mirror import read_all
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeptLease, SessionStore, only
from coord.workers.alerts.changes import Record, Updates
from coord.workers.alerts.state_file import StateFile
from coord.workers.jobs.keys import Places

SENDER_TTL_MS = 20_000
_WRITTEN_AT_ONCE = 100

log = structlog.get_logger("alerts")


class Ledger:
    """The records of one receiver. Methods with a client raise its errors, and can be repeated."""

    def __init__(self, places: Places, receiver_id: str, state_dir: Path | None) -> None:
        self.records: dict[str, Record] = {}
        self._unsaved: Updates = {}
        self._sender_key = places.alerts + f"{receiver_id}/sender".encode()
        self._prefix = places.alerts + f"{receiver_id}/record/".encode()
        self._former_prefix = places.alerts + f"{receiver_id}/record6/".encode()
        self._sessions = AsyncExitStack()
        self._session: KeptLease | None = None
        self._file: StateFile | None = None
        if state_dir is not None:
            self._file = StateFile(state_dir / f"{_digest(self._prefix)}.json")
            self.update(self._file.read())

    def update(self, updates: Updates) -> None:
        """Change records in memory."""
        self._unsaved |= updates
        merged = {**self.records, **updates}
        self.records = {name: record for name, record in merged.items() if record is not None}

    async def load(self, client: SessionStore) -> None:
        """Read the stored records. Unsaved updates take precedence over them."""
        stored, _ = await read_all(client, self._prefix.removesuffix(b"/"), prefix=True)
        self.records = {}
        for _, kv in sorted(stored.items()):  # record6/ comes last
            try:
                name, record = msgspec.json.decode(kv.value, type=tuple[str, Record])
            except UNREADABLE:
                log.warning("ignoring an unreadable record", key=kv.key)
            else:
                self.records[name] = record
                if unsaved := self._unsaved.get(name):
                    # The sender must also close the incidents that other processes have opened.
                    incidents = tuple(dict.fromkeys(record.incidents + unsaved.incidents))
                    self._unsaved[name] = replace(unsaved, incidents=incidents)
        self.update(self._unsaved)

    async def save(self, client: SessionStore) -> None:
        """Store the unsaved updates."""
        while names := list(islice(self._unsaved, _WRITTEN_AT_ONCE)):
            await client.txn(success=[op for name in names for op in self._build_writes(name)])
            for name in names:
                del self._unsaved[name]

    async def save_locally(self) -> None:
        """Write the updates that are still unsaved to the state file, if there is one."""
        if self._file is not None:
            await self._file.write(self._unsaved)

    async def elect(self, client: SessionStore) -> bool:
        """Become the sender if there is none, and tell whether this process is the sender.

        The sender keeps its role. If processes took turns, one would keep resolving a problem that
        only the other can see.
        """
        if sender := only(await client.get(self._sender_key)):
            return self._session is not None and sender.lease == self._session.lease
        await self.resign()
        self._session = await self._sessions.enter_async_context(client.session(SENDER_TTL_MS))
        claim = ops.put(self._sender_key, lease=self._session.lease)
        # If two processes find no sender at the same time, the condition lets only one of them win.
        return (await client.txn([ops.missing(self._sender_key)], [claim])).succeeded

    async def resign(self) -> None:
        """Let another process become the sender."""
        self._session = None
        await self._sessions.aclose()

    def _build_writes(self, name: str) -> list[TxnOp]:
        """Build the operations that store or delete the unsaved record of an alert."""
        digest = _digest(name.encode()).encode()
        delete_former = ops.delete(self._former_prefix + digest)
        if (record := self._unsaved[name]) is None:
            return [ops.delete(self._prefix + digest), delete_former]
        return [ops.put(self._prefix + digest, msgspec.json.encode((name, record))), delete_former]


def _digest(name: bytes) -> str:
    return hashlib.sha256(name).hexdigest()[:32]
