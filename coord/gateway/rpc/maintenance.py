"""The service Maintenance: state, contents and leadership of a member."""

import asyncio
import hashlib
import itertools
from collections.abc import AsyncIterator

from coord.gateway.caller import Caller
from coord.gateway.faults import Code, fault
from coord.gateway.messages import Message, etcdserverpb
from coord.gateway.rpc.snapshot_pages import padding
from coord.protocol.member_warnings import MEMORY_ALARM

API_VERSION = "3.6.0"
"""The etcd version of this API; clients parse it as three numbers."""

_BLOB_BYTES = 32 * 1024
_POLL_S = 0.05
_TRANSFER_S = 5.0
# The actions of etcd's AlarmRequest.
_GET = 0
_ACTIVATE = 1
_NO_SPACE = 1
_DOWNGRADE_CANCEL = 2

_Alarm = etcdserverpb.AlarmResponse
_AlarmMember = etcdserverpb.AlarmMember
_Status = etcdserverpb.StatusResponse
_Defragment = etcdserverpb.DefragmentResponse
_Hash = etcdserverpb.HashResponse
_HashKV = etcdserverpb.HashKVResponse
_Snapshot = etcdserverpb.SnapshotResponse
_MoveLeader = etcdserverpb.MoveLeaderResponse


class Maintenance:
    """Uses the member beside the gateway."""

    async def status(self, request: Message, caller: Caller) -> Message:
        """Return the state of the member."""
        status = await caller.member.status(caller.client)
        voters = {member.node: member.voter for member in status.members}
        errors = [f"memberID:{node} alarm:NOSPACE " for node in status.short_of_space]
        if status.machine.memory_alarm:
            errors.append(f"memberID:{status.node} {MEMORY_ALARM}")
        if not status.leader:
            errors.append("etcdserver: no leader")
        return _Status(
            header=caller.member.header(status.revision),
            version=API_VERSION,
            leader=status.leader,
            raftIndex=status.commit_index,
            raftTerm=status.term,
            raftAppliedIndex=status.applied_index,
            errors=errors,
            isLearner=not voters.get(status.node, True),
            storageVersion=API_VERSION,
        )

    async def alarm(self, request: Message, caller: Caller) -> Message:
        """List members with a space alarm. Members raise and clear their alarms themselves.

        A memory alarm is left out: probes that fail on any alarm would cut off the clients that
        can end it.
        """
        status = await caller.member.status(caller.client)
        if request.action == _ACTIVATE:
            raise fault(
                Code.UNIMPLEMENTED,
                "alarms cannot be activated manually; members raise them automatically",
            )
        wanted = request.action == _GET and request.alarm in {0, _NO_SPACE}
        active = status.short_of_space if wanted else ()
        alarms = [_AlarmMember(memberID=node, alarm=_NO_SPACE) for node in active]
        return _Alarm(header=caller.member.header(status.revision), alarms=alarms)

    async def defragment(self, request: Message, caller: Caller) -> Message:
        """No effect, because compaction frees space without it."""
        return _Defragment()

    async def hash(self, request: Message, caller: Caller) -> Message:
        """Return a hash of the member's contents."""
        reply = await caller.client.hash_state(caller.member.endpoint)
        return _Hash(header=caller.member.header(reply.revision), hash=_short(reply.digest))

    async def hash_kv(self, request: Message, caller: Caller) -> Message:
        """Return a hash of the keys at a revision, equal on all members that have reached it."""
        status = await caller.member.status(caller.client)
        revision = request.revision or status.revision
        reply = await caller.client.hash_state(caller.member.endpoint, revision=max(revision, 0))
        return _HashKV(
            header=caller.member.header(reply.revision),
            hash=_short(reply.digest),
            compact_revision=status.compact_revision,
            hash_revision=revision,
        )

    async def snapshot(self, request: Message, caller: Caller) -> AsyncIterator[Message]:
        """Send the member's snapshot, padded to whole pages, followed by its SHA-256."""
        digest = hashlib.sha256()
        size_bytes = number = 0
        for count in itertools.count():
            part = await caller.client.snapshot_part(number, count, caller.member.endpoint)
            number = part.snapshot
            chunk = part.chunk
            size_bytes += len(chunk)
            if part.last:
                chunk += padding(size_bytes)
            digest.update(chunk)
            for start in range(0, len(chunk), _BLOB_BYTES):
                # The remaining size is unknown, so 1 means that more follows.
                yield _Snapshot(remaining_bytes=1, blob=chunk[start : start + _BLOB_BYTES])
            if part.last:
                break
        yield _Snapshot(blob=digest.digest())

    async def move_leader(self, request: Message, caller: Caller) -> Message:
        """Transfer the leadership, and return once it is complete."""
        status = await caller.member.status(caller.client)
        if status.leader != status.node:
            raise fault(Code.FAILED_PRECONDITION, "not leader")
        voters = {member.node for member in status.members if member.voter}
        if request.targetID not in voters:
            raise fault(Code.FAILED_PRECONDITION, "bad leader transferee")
        if request.targetID != status.leader:
            await caller.client.transfer_leader(request.targetID)
            await _led_by(request.targetID, caller)
        return _MoveLeader()

    async def downgrade(self, request: Message, caller: Caller) -> Message:
        """Refuse: members of several versions work together without it."""
        if request.action == _DOWNGRADE_CANCEL:
            raise fault(Code.FAILED_PRECONDITION, "no inflight downgrade job")
        raise fault(Code.INVALID_ARGUMENT, "invalid downgrade target version")


def _short(digest: bytes) -> int:
    return int.from_bytes(digest[:4], "big")


async def _led_by(target: int, caller: Caller) -> None:
    try:
        async with asyncio.timeout(_TRANSFER_S):
            # Members do not report leadership changes, so ask regularly.
            while (await caller.member.status(caller.client)).leader != target:  # noqa: ASYNC110
                await asyncio.sleep(_POLL_S)
    except TimeoutError:
        raise fault(Code.UNAVAILABLE, "request timed out") from None
