"""Stores what a receiver has been told.

    alerts/RECEIVER/record/HASH   the name of an alert, and its `Record`
    alerts/RECEIVER/record6/HASH  the same, as 0.10.0 writes most records; it takes precedence

Alerts matter most when the cluster is down or full. The records therefore live in memory, and
updates are saved when possible. Workers never read these keys, so any format level will do.
"""

import hashlib
from itertools import islice
from pathlib import Path

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.process.event_log import EventLog
from coord.protocol.requests import TxnOp
from coord.recipes.mirror import read_all
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import SessionStore
from coord.workers.alerts.records import Record, Updates
from coord.workers.alerts.state_file import StateFile
from coord.workers.jobs.keys import Places

_WRITTEN_AT_ONCE = 100

log = EventLog("alerts")


class RecordStore:
    """The records of one receiver. Methods with a client raise its errors, and can be repeated."""

    def __init__(self, places: Places, receiver_id: str, state_dir: Path | None) -> None:
        self.records: dict[str, Record] = {}
        self._unsaved: Updates = {}
        self._prefix = places.alerts + f"{receiver_id}/record/".encode()
        self._former_prefix = places.alerts + f"{receiver_id}/record6/".encode()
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
                    incidents = tuple(dict.fromkeys(unsaved.incidents + record.incidents))
                    self._unsaved[name] = replace(unsaved, incidents=incidents)
        self.update(self._unsaved)

    async def save(self, client: SessionStore) -> None:
        """Store the unsaved updates."""
        while names := list(islice(self._unsaved, _WRITTEN_AT_ONCE)):
            await client.txn(success=[*self._build_writes(name) for name in names])
            for name in names:
                del self._unsaved[name]

    async def save_locally(self) -> None:
        """Write the updates that are still unsaved to the state file, if there is one."""
        if self._file is not None:
            await self._file.write(self._unsaved)

    def _build_writes(self, name: str) -> list[TxnOp]:
        """Build the operations that store or delete the unsaved record of an alert."""
        digest = _digest(name.encode()).encode()
        delete_former = ops.delete(self._former_prefix + digest)
        if (record := self._unsaved[name]) is None:
            return [ops.delete(self._prefix + digest), delete_former]
        return [ops.put(self._prefix + digest, msgspec.json.encode((name, record))), delete_former]


def _digest(name: bytes) -> str:
    return hashlib.sha256(name).hexdigest()[:32]
