"""Sends snapshots from the leader to followers, in a window of chunks (section 7).

The leader sends chunks, the follower stores them and reports how much it has. It keeps its
old state until the whole snapshot is verified and durable. Entries already in the log are never
replaced: a snapshot that ends at or before the commit index, or at an entry in the log, is
acknowledged at once.
"""

import attrs
from msgspec.structs import replace

from coord.protocol import limits
from coord.protocol.ids import LogIndex, NodeId
from coord.raft.messages import (
    ChunkRead,
    ChunkReceived,
    ChunkStored,
    ChunkWanted,
    InstallSnapshot,
    Role,
    SnapshotAvailable,
    SnapshotInstalled,
    SnapshotMeta,
    SnapshotReply,
    SnapshotWanted,
)
from coord.raft.progress import Progress, ProgressEvent, ProgressState, SnapshotTransfer
from coord.raft.state import State

_STALLED_TIMEOUTS = 50  # a transfer survives this much silence: half a minute


class SnapshotSender:
    """The leader's side, for all its followers."""

    __slots__ = ("_available", "_size_bytes", "_state")

    def __init__(self, state: State) -> None:
        self._state = state
        self._available: SnapshotMeta | None = None
        self._size_bytes = 0

    def begin(self, progress: Progress) -> None:
        """Start a snapshot for a follower whose next entry was compacted.

        Silent followers are skipped until their next heartbeat reply.
        """
        if not progress.is_active:
            progress.is_probing = True
            return
        progress.change(ProgressEvent.COMPACTED)
        self.ship(progress)

    def ship(self, progress: Progress) -> None:
        """Request the first chunk, or a snapshot that is new enough."""
        meta = self._available
        if meta is None or meta.index < self._state.log.base_index:
            self._state.snapshot_wanted = SnapshotWanted(LogIndex(self._state.log.base_index))
            return
        progress.transfer = SnapshotTransfer(meta, self._size_bytes)
        self._fill_window(progress.node, progress.transfer)

    def on_available(self, event: SnapshotAvailable, followers: list[Progress]) -> None:
        """Start sending to all followers that wait for a snapshot."""
        self._available = event.meta
        self._size_bytes = event.size_bytes
        for progress in followers:
            if progress.state is ProgressState.SNAPSHOT and progress.transfer is None:
                self.ship(progress)

    def on_chunk_read(self, event: ChunkRead, progress: Progress) -> None:
        """Send the chunk, unless it is no longer needed."""
        transfer = progress.transfer
        if transfer is None or transfer.meta != event.meta or transfer.next_offset != event.offset:
            return
        if event.total_bytes == 0:
            if self._available == event.meta:
                self._available = None
            progress.transfer = None
            self.ship(progress)
            return
        transfer.total_bytes = event.total_bytes
        state = self._state
        # While the snapshot travels, the log grows by less than its size, unless the link is too
        # slow for the writes themselves.
        progress.catch_up_bytes = event.total_bytes + state.settings.append_inflight_bytes_max
        head = (state.settings.cluster, progress.node, state.node, state.term)
        state.send(InstallSnapshot(*head, event.meta, event.total_bytes, event.offset, event.chunk))
        transfer.next_offset += len(event.chunk)
        self._fill_window(progress.node, transfer)

    def on_reply(self, message: SnapshotReply, progress: Progress) -> bool:
        """Continue with the next chunk, or finish.

        Returns:
            Whether the follower now has the snapshot, so that entries can follow.
        """
        if message.done:
            progress.accept(message.index)
            if progress.state is ProgressState.SNAPSHOT:
                progress.change(ProgressEvent.ACCEPTED)
            return True
        transfer = progress.transfer
        if transfer is None or message.index != transfer.meta.index:
            return False
        if message.rejected:
            self.abandon(progress)
            return False
        # A lower offset is a late reply, unless the follower has nothing, or answers a repeat.
        offset = message.next_offset
        if transfer.offset < offset < transfer.total_bytes:
            transfer.acknowledge(offset, message.window_bytes)
            self._fill_window(progress.node, transfer)
        elif offset < transfer.offset and (offset == 0 or transfer.peer_window_bytes is None):
            progress.transfer = None
            self.ship(progress)
        return False

    def on_tick(self, progress: Progress) -> None:
        """Repeat a chunk that was not answered for an election timeout, and later for several."""
        transfer = progress.transfer
        if transfer is None:
            return
        transfer.idle_ticks += 1
        transfer.ticks += 1
        if (
            transfer.idle_ticks % (transfer.retry_timeouts * self._state.settings.election_ticks)
            == 0
        ):
            transfer.rewind()
            self._fill_window(progress.node, transfer)

    def on_period(self, progress: Progress) -> None:
        """Once per election timeout, abandon the transfer to a silent follower.

        A follower that already has part of the snapshot gets much longer. For an active follower
        that is still waiting for a snapshot, repeat the request, which may have been missed.
        """
        if progress.state is not ProgressState.SNAPSHOT:
            return
        transfer = progress.transfer
        if transfer is not None and transfer.offset:
            transfer.last_period_bytes = transfer.period_bytes
            transfer.period_bytes = 0
            if transfer.idle_ticks < _STALLED_TIMEOUTS * self._state.settings.election_ticks:
                return
        if not progress.is_active:
            self.abandon(progress)
        elif transfer is None:
            self.ship(progress)

    def compact_limit(self, progress: Progress, index: int) -> int:
        """Return how far up to `index` the log may be compacted for a follower.

        Without the entries after its snapshot it would need another one, and so on for ever.
        """
        log = self._state.log
        transfer = progress.transfer
        needed = progress.match if transfer is None else transfer.meta.index
        if log.base_index <= needed < index and (transfer or progress.catch_up_bytes):
            allowed_bytes = (
                progress.catch_up_bytes or self._state.settings.append_inflight_bytes_max
            )
            allowed_bytes = min(allowed_bytes, self._state.settings.catch_up_bytes_max)
            if log.payload_bytes(needed + 1, index) <= allowed_bytes:
                return needed
        if transfer is None:
            progress.catch_up_bytes = 0
        return index

    def abandon(self, progress: Progress) -> None:
        """Stop sending; begin again after the follower's next heartbeat reply."""
        progress.change(ProgressEvent.ABANDONED)
        progress.next = progress.match + 1
        progress.is_probing = True  # wait for its next heartbeat reply, to avoid a busy loop

    def _fill_window(self, node: int, transfer: SnapshotTransfer) -> None:
        if size_bytes := transfer.next_chunk_bytes():
            offset = transfer.reading = transfer.next_offset
            wanted = ChunkWanted(NodeId(node), transfer.meta, offset, size_bytes)
            self._state.chunks_wanted.append(wanted)


@attrs.define
class _Incoming:
    """A snapshot being received. Chunks of different senders are never mixed."""

    sender: int
    term: int
    meta: SnapshotMeta
    total_bytes: int
    next_offset: int = 0
    waiting: dict[int, InstallSnapshot] = attrs.Factory(dict)  #: chunks not yet stored, by offset

    def add(self, message: InstallSnapshot) -> None:
        """Keep a chunk until it is its turn, unless the window is full."""
        waiting_bytes = sum(len(waiting_message.chunk) for waiting_message in self.waiting.values())
        has_room = waiting_bytes < limits.SNAPSHOT_WINDOW_BYTES
        if has_room or message.offset <= self.next_offset:
            self.waiting.setdefault(message.offset, message)

    def take(self) -> InstallSnapshot | None:
        """Remove and return the bytes at `next_offset`. Repeated chunks may overlap others."""
        for offset in sorted(self.waiting):
            if offset > self.next_offset:
                break
            message = self.waiting.pop(offset)
            if chunk := message.chunk[self.next_offset - offset :]:
                return replace(message, offset=self.next_offset, chunk=chunk)
        return None

    def is_of(self, message: InstallSnapshot) -> bool:
        return (
            self.sender == message.sender
            and self.term == message.term
            and self.meta == message.meta
            and self.total_bytes == message.total_bytes
        )


class SnapshotReceiver:
    """The follower's side. Only one chunk is being stored at a time."""

    __slots__ = ("_held", "_incoming", "_is_storing", "_state")

    def __init__(self, state: State) -> None:
        self._state = state
        self._incoming: _Incoming | None = None
        self._is_storing = False
        self._held: InstallSnapshot | None = None

    def on_chunk(self, message: InstallSnapshot) -> None:
        """Store the chunk if it is the next one, else keep it and tell the leader which one is."""
        state = self._state
        meta = message.meta
        if state.is_installing:
            return
        if self._is_held(meta):
            self._incoming = None
            reply = self._reply(message.sender, meta.index, message.total_bytes, done=True)
            # The leader counts this as an acknowledgement, and the entries may be only in memory.
            state.send_when_durable(reply, meta.index)
            return
        if self._is_storing:
            if self._incoming is not None and self._incoming.is_of(message):
                self._incoming.add(message)
            return  # its answer will report our progress
        if self._incoming is None or not self._incoming.is_of(message):
            self._incoming = None
            if message.offset == 0:
                self._incoming = _Incoming(message.sender, message.term, meta, message.total_bytes)
        if self._incoming is None:
            state.send(self._reply(message.sender, meta.index, 0))
            return
        self._incoming.add(message)
        if (following := self._incoming.take()) is not None:
            self._store(following)
        else:
            state.send(self._reply(message.sender, meta.index, self._incoming.next_offset))

    def on_durable(self) -> None:
        """Continue with a last chunk that had to wait for the log."""
        message = self._held
        if message is None or self._state.log.is_writing:
            return
        self._held = None
        self._resume(message)

    def _resume(self, message: InstallSnapshot) -> None:
        """Handle a chunk that has waited, with all checks: the log may have changed since."""
        state = self._state
        if message.term == state.term and message.sender == state.leader:
            self.on_chunk(message)

    def on_stored(self, event: ChunkStored) -> None:
        """Report the progress to the leader, if it is still the sender."""
        self._is_storing = False
        self._state.is_installing = False  # also a last chunk, if the earlier ones have expired
        incoming = self._incoming
        if incoming is None or incoming.meta != event.meta:
            return
        incoming.next_offset = event.next_offset
        self._send_reply(
            incoming, self._reply(incoming.sender, event.meta.index, event.next_offset)
        )
        if (following := incoming.take()) is not None:
            self._resume(following)

    def on_installed(self, event: SnapshotInstalled) -> None:
        """Use the installed snapshot, or keep the old state if it was damaged."""
        state = self._state
        incoming = self._incoming
        self._incoming = None
        self._is_storing = False
        state.is_installing = False
        meta = event.meta
        if event.accepted:
            state.log.restart_at(meta.index, meta.term)
            state.members.restart_at(meta.index, meta.membership)
            # The store is loaded from the snapshot, so none of its entries is to be applied.
            state.handed = meta.index
        if incoming is not None:
            size = incoming.total_bytes if event.accepted else 0
            reply = self._reply(
                incoming.sender, meta.index, size, done=event.accepted, rejected=not event.accepted
            )
            self._send_reply(incoming, reply)

    def _is_held(self, meta: SnapshotMeta) -> bool:
        """Whether the log already has the end of the snapshot; then commit advances to it."""
        log = self._state.log
        if meta.index <= log.commit:
            return True
        if log.term_at(meta.index) != meta.term:
            return False
        log.commit_to(meta.index)
        return True

    def _store(self, message: InstallSnapshot) -> None:
        state = self._state
        is_last = message.offset + len(message.chunk) == message.total_bytes
        if is_last and state.log.is_writing:
            # Entries that reached the disk after the snapshot would look like its suffix.
            self._held = message
            return
        self._is_storing = True
        state.is_installing = is_last
        # The log does not contain the snapshot's last entry, so nothing after it can be kept.
        state.chunk_received = ChunkReceived(
            message.meta,
            message.total_bytes,
            message.offset,
            message.chunk,
            is_last,
            keep_suffix=False,
        )

    def _send_reply(self, incoming: _Incoming, reply: SnapshotReply) -> None:
        state = self._state
        if state.role is not Role.FOLLOWER or state.term != incoming.term:
            return
        if state.leader == incoming.sender:
            state.send(reply)

    def _reply(
        self, to: int, index: int, next_offset: int, done: bool = False, rejected: bool = False
    ) -> SnapshotReply:
        state = self._state
        head = (state.settings.cluster, to, state.node, state.term)
        return SnapshotReply(
            *head, index, next_offset, done, rejected, limits.SNAPSHOT_WINDOW_BYTES
        )
