"""The record of a bulk action, which is kept for 30 days.

The record has the names of the schedules. What the action did to each is in that schedule's
history, where the edit has the action's ID. A record therefore cannot claim an edit that was not
made.

While an action runs, it has a marker and a leased key. Each of its edits requires the leased key,
so a process that is presumed dead can change nothing more. The steward cleans up an action that has
a marker but no leased key.

A role that is limited to some schedules can only use IDs that begin with "@NAME:", where NAME is
one of its schedules.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Literal, Self

import msgspec
from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Unavailable
from coord.protocol.model import KeyValue
from coord.protocol.requests import PutReply, TxnOp, TxnReply
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.errors import NothingToUndo
from coord.workers.jobs.activity import KEPT_MS, NAMES_MAX
from coord.workers.jobs.fields.unknown_fields import Rewritten, decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.schedules.keys import ALL_OR_NOTHING, SchedulePlaces

ALIVE_MS = 30_000
NAMES_IN_A_KEY = 2_000
ActionState = Literal["running", "done", "interrupted", "rolled back"]


class ScheduleAction(Rewritten, msgspec.Struct, frozen=True, omit_defaults=True):
    """The record of a bulk action on schedules.

    Attributes:
        what: "pause", "resume", "skip", "remove", "run", "edit", "import" or "undo".
        state: "running" or "done". After a failure it is "rolled back" if it has left nothing
            behind, and otherwise "interrupted".
        names: the first 20 of its schedules.
        count: the total number of its schedules.
        selection: a hash of the names that it was given.
        by, user, why, at_unix_ms: as for an edit.
        id: the id for `undo_action`; see `position_of` for their order.
        undoes, undone_by: the IDs of the action that this one reverts, and of the action that
            reverted this one; "" for none.
    """

    what: str
    state: ActionState
    names: tuple[str, ...]
    count: int
    selection: str
    by: str = ""
    user: str = ""
    why: str = ""
    at_unix_ms: int = 0
    id: str = ""
    undoes: str = ""
    undone_by: str = ""


def selection_of(names: Sequence[str]) -> str:
    """Return the hash by which two actions are known to be on the same schedules."""
    return hashlib.sha256(" ".join(sorted(names)).encode()).hexdigest()[:16]


async def find_action(
    client: KeyStore, places: SchedulePlaces, action: str
) -> ScheduleAction | None:
    """Return the record of an action; None if the ID is unknown or the record has expired."""
    kv = only(await client.get(places.actions + action.encode()))
    return _decode_action(places, kv) if kv else None


async def read_action(client: KeyStore, places: SchedulePlaces, action: str) -> ScheduleAction:
    """Like `find_action`, but raise NothingToUndo if there is none."""
    if (record := await find_action(client, places, action)) is None:
        raise NothingToUndo(f"no action {action!r:.100}; actions are kept for 30 days")
    return record


async def read_names(client: KeyStore, places: SchedulePlaces, action: str) -> dict[str, str]:
    """Return the schedules of an action, each with the id of the run that it started, or ""."""
    kvs, _ = await read_all(client, places.action_names(action), prefix=True)
    parts = (msgspec.json.decode(kvs[key].value, type=dict[str, str]) for key in sorted(kvs))
    return {name: run_id for part in parts for name, run_id in part.items()}


async def newest_actions(client: KeyStore, places: SchedulePlaces) -> list[ScheduleAction]:
    """Return all records, newest first."""
    kvs, _ = await read_all(client, places.actions, prefix=True)
    records = filter(None, (_decode_action(places, kv) for kv in kvs.values()))
    return sorted(records, key=lambda record: position_of(record.id), reverse=True)


def position_of(action: str) -> str:
    """Return the part of an id that is higher for later actions."""
    return action.rpartition(":")[2]


@frozen
class OpenAction:
    """An action that has not ended, and the revision at which it began."""

    job_space: JobSpace
    record: ScheduleAction
    revision: int

    @classmethod
    async def begin(
        cls,
        job_space: JobSpace,
        record: ScheduleAction,
        names: Sequence[str],
        scope: str,
        *,
        is_whole: bool,
    ) -> Self:
        """Store a new action and its names; with `is_whole`, a crash causes a rollback."""
        places = SchedulePlaces(job_space.places)
        id_prefix = scope.encode()

        async def write() -> TxnReply:
            record_lease = await job_space.leases.lease_for(KEPT_MS)
            alive_lease = await job_space.leases.lease_for(ALIVE_MS)
            return await job_space.client.txn(
                success=[
                    ops.put(
                        places.actions + id_prefix,
                        msgspec.json.encode(record),
                        lease=record_lease,
                        sequence=True,
                    ),
                    ops.put(
                        places.action_marks + id_prefix,
                        ALL_OR_NOTHING * is_whole,
                        same_sequence=True,
                    ),
                    ops.put(places.live_actions + id_prefix, lease=alive_lease, same_sequence=True),
                ]
            )

        reply = await job_space.leases.retrying(write)
        put = reply.replies[0]
        assert isinstance(put, PutReply)
        action = cls(job_space, replace(record, id=_action_id_of(places, put.key)), reply.revision)
        await action.put_names(dict.fromkeys(names, ""))
        return action

    async def put_names(self, names: Mapping[str, str]) -> None:
        """Store the action's schedules with their run IDs. Pass the same order each time."""
        prefix = self._places.action_names(self.record.id)
        entries = list(names.items())
        for offset in range(0, len(entries), NAMES_IN_A_KEY):
            part = msgspec.json.encode(dict(entries[offset : offset + NAMES_IN_A_KEY]))
            lease = await self.job_space.leases.lease_for(KEPT_MS)
            await self._commit_if_alive([ops.put(prefix + b"%08x" % offset, part, lease=lease)])

    async def keep_alive(self) -> None:
        """Keep the steward from treating the action as abandoned for another ALIVE_MS."""
        lease = await self.job_space.leases.lease_for(ALIVE_MS)
        await self._commit_if_alive(
            [ops.put(self._places.live_action(self.record.id), lease=lease)]
        )

    async def give_up(self) -> None:
        """Delete the action's leased key, so that none of its edits succeeds from now on."""
        await self.job_space.client.txn(
            success=[ops.delete(self._places.live_action(self.record.id))]
        )

    async def end(self, changed: Sequence[str]) -> None:
        """Record the action as done, or delete its record if no schedule has `changed`."""
        places = self._places
        record = self.record
        steps: list[TxnOp] = [
            ops.delete(places.live_action(record.id)),
            ops.delete(places.action_mark(record.id)),
        ]
        if not changed:
            steps.append(ops.delete(places.actions + record.id.encode()))
            steps.append(ops.delete(places.action_names(record.id), prefix=True))
        else:
            first_names = tuple(changed[:NAMES_MAX])
            final_record = replace(record, state="done", names=first_names, count=len(changed))
            steps.append(await build_store_record_op(self.job_space, final_record))
        await self._commit_if_alive(steps)

    @property
    def _places(self) -> SchedulePlaces:
        return SchedulePlaces(self.job_space.places)

    async def _commit_if_alive(self, steps: Sequence[TxnOp]) -> None:
        """Commit operations, or raise Unavailable if the action's lease has expired."""
        alive = ops.exists(self._places.live_action(self.record.id))
        if not (await self.job_space.client.txn([alive], steps)).succeeded:
            raise Unavailable("the action stalled for too long, and was aborted")


async def build_store_record_op(job_space: JobSpace, record: ScheduleAction) -> TxnOp:
    """Return the operation that stores a changed record."""
    key = SchedulePlaces(job_space.places).actions + record.id.encode()
    value = msgspec.json.encode(replace(record, id=""))
    return ops.put(key, value, lease=await job_space.leases.lease_for(KEPT_MS))


def _action_id_of(places: SchedulePlaces, key: bytes) -> str:
    return key.removeprefix(places.actions).decode(errors="replace")


def _decode_action(places: SchedulePlaces, kv: KeyValue) -> ScheduleAction | None:
    record = decode_as(kv.value, ScheduleAction)
    return record and replace(record, id=_action_id_of(places, kv.key))
