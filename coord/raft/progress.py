"""The leader's state of a follower, and flow control.

PROBE: it is unknown up to where the logs agree; one message at a time. REPLICATE: it is known;
messages are streamed, within a window of messages and bytes. SNAPSHOT: the required entries are
neither in memory nor on disk; snapshot chunks are sent instead.

Invariant: match < next. `match` only grows within a term; a rejection never lowers it.
"""

from collections import deque
from enum import IntEnum

import msgspec

from coord.protocol import limits
from coord.raft.messages import EntriesWanted, SnapshotMeta

GRACE_HEARTBEATS = 2  # after a check of the quorum: one until a follower is asked, one to answer
_WINDOW_CHUNKS = 8
_RETRY_TIMEOUTS_MAX = 4


class ProgressState(IntEnum):
    """The replication states of a follower."""

    PROBE = 0
    REPLICATE = 1
    SNAPSHOT = 2


class ProgressEvent(IntEnum):
    """The events that change the replication state."""

    ACCEPTED = 0  #: the logs agree up to an index we still hold
    REJECTED = 1  #: the logs differ before the entries sent
    COMPACTED = 2  #: the next entries are no longer in our log
    ABANDONED = 3  #: the snapshot will not be finished


_PROBE, _REPLICATE, _SNAPSHOT = ProgressState

TRANSITIONS: dict[tuple[ProgressState, ProgressEvent], ProgressState] = {
    (_PROBE, ProgressEvent.ACCEPTED): _REPLICATE,
    (_PROBE, ProgressEvent.REJECTED): _PROBE,
    (_PROBE, ProgressEvent.COMPACTED): _SNAPSHOT,
    (_REPLICATE, ProgressEvent.ACCEPTED): _REPLICATE,
    (_REPLICATE, ProgressEvent.REJECTED): _PROBE,
    (_REPLICATE, ProgressEvent.COMPACTED): _SNAPSHOT,
    (_SNAPSHOT, ProgressEvent.ACCEPTED): _REPLICATE,
    # An answer to something sent before the snapshot.
    (_SNAPSHOT, ProgressEvent.REJECTED): _SNAPSHOT,
    (_SNAPSHOT, ProgressEvent.ABANDONED): _PROBE,
}
"""Missing pairs cannot occur."""


class Inflights:
    """Messages sent and not acknowledged, bounded in number and payload bytes."""

    __slots__ = ("_bytes_max", "_messages_max", "_sent", "size_bytes")

    def __init__(self, messages_max: int, bytes_max: int) -> None:
        self._messages_max = messages_max
        self._bytes_max = bytes_max
        self._sent: deque[tuple[int, int]] = deque()  # (last index, bytes)
        self.size_bytes = 0

    def __len__(self) -> int:
        return len(self._sent)

    @property
    def is_full(self) -> bool:
        """Whether the window is full. The last message may exceed the byte limit."""
        return len(self._sent) >= self._messages_max or self.size_bytes >= self._bytes_max

    def add(self, last_index: int, size_bytes: int) -> None:
        """Note a sent message that ends at `last_index`."""
        self._sent.append((last_index, size_bytes))
        self.size_bytes += size_bytes

    def free_to(self, match: int) -> None:
        """Forget messages that end at or before `match`."""
        sent = self._sent
        while sent and sent[0][0] <= match:
            self.size_bytes -= sent.popleft()[1]

    def clear(self) -> None:
        """Forget all."""
        self._sent.clear()
        self.size_bytes = 0


class SnapshotTransfer(msgspec.Struct):
    """A snapshot being sent to a follower, as fast as the link has lately carried it.

    The window is twice what arrived in one election timeout, so it grows until the link is full. A
    chunk then takes a quarter of a timeout, and stands in for the heartbeats queued behind it.
    """

    meta: SnapshotMeta
    total_bytes: int
    offset: int = 0  #: bytes that the follower has stored
    idle_ticks: int = 0  #: since the last progress of the follower
    ticks: int = 0  #: since the start
    retry_timeouts: int = 1  #: election timeouts without progress before chunks are repeated
    next_offset: int = 0  #: first byte not yet sent
    reading: int | None = None  #: offset of the chunk that the disk was asked for
    peer_window_bytes: int | None = None  #: see SnapshotReply; None: waiting for a sign of progress
    period_bytes: int = 0  #: stored in this election timeout
    last_period_bytes: int = 0
    rewound_offset: int = 0  #: the highest `next_offset` before a rewind

    def acknowledge(self, offset: int, window_bytes: int) -> None:
        """Note that the follower has stored more, or skips bytes that it already had."""
        sent_offset = max(self.next_offset, self.rewound_offset)
        self.period_bytes += min(offset, sent_offset) - self.offset  # only this has used the link
        self.offset = offset
        self.next_offset = max(self.next_offset, offset)
        self.peer_window_bytes = window_bytes
        self.idle_ticks = 0

    def rewind(self) -> None:
        """Go back to the first missing byte, with one small chunk: the link may just be slow."""
        self.rewound_offset = max(self.rewound_offset, self.next_offset)
        self.next_offset = self.offset
        self.reading = self.peer_window_bytes = None
        self.retry_timeouts = min(2 * self.retry_timeouts, _RETRY_TIMEOUTS_MAX)

    def next_chunk_bytes(self) -> int:
        """Return the size of the chunk to read now; 0 for none."""
        if self.reading == self.next_offset or 0 < self.total_bytes <= self.next_offset:
            return 0
        least = limits.SNAPSHOT_CHUNK_BYTES_MIN
        in_flight = self.next_offset - self.offset
        if self.peer_window_bytes is None:
            return 0 if in_flight else least
        if self.peer_window_bytes == 0:
            return 0 if in_flight else limits.SNAPSHOT_CHUNK_BYTES
        wanted = max(2 * self.period_bytes, 2 * self.last_period_bytes, _WINDOW_CHUNKS * least)
        window = min(wanted, self.peer_window_bytes)
        size = window // _WINDOW_CHUNKS
        return size if in_flight + size <= window else 0


class Progress:
    """The leader's state of one follower."""

    __slots__ = (
        "catch_up_bytes",
        "catch_up_index",
        "commit_sent",
        "has_answered",
        "hint_term",
        "is_active",
        "is_probing",
        "is_quiet",
        "is_spared",
        "match",
        "next",
        "node",
        "reading",
        "state",
        "transfer",
        "was_active",
        "window",
    )

    def __init__(self, node: int, next_index: int, window: Inflights) -> None:
        self.node = node
        self.match = 0  #: highest index known to be durable there
        self.next = next_index  #: first index not yet sent
        self.state = ProgressState.PROBE
        self.window = window
        self.is_probing = False  #: a probe is out; wait for its answer or a heartbeat's
        self.is_active = False  #: heard from since the last check of the quorum
        self.was_active = False  #: before that check, if it has had no time to answer since
        self.has_answered = False  #: an append was answered in this period of heartbeats
        self.is_quiet = False  #: none was in the period before
        self.is_spared = False  #: it gets heartbeats only; see coord.raft.messages.PauseReplication
        self.commit_sent = 0  #: highest commit index told in an Append
        self.transfer: SnapshotTransfer | None = None
        self.reading: EntriesWanted | None = None  #: the unanswered read of the log on disk
        self.hint_term = 0  #: after a rejection, its highest possible term before `next`; else 0
        self.catch_up_index = 0  #: the end of the log when it last got entries from the disk
        self.catch_up_bytes = 0  #: how much log may be kept for it during and after a snapshot

    @property
    def is_responsive(self) -> bool:
        """Whether it answers. Unlike `is_active`, this holds right after a check of the quorum."""
        return self.is_active or self.was_active

    def change(self, event: ProgressEvent) -> None:
        """Change the state according to the table."""
        state = TRANSITIONS[self.state, event]
        if state is self.state:
            return
        self.state = state
        self.is_probing = False
        self.window.clear()
        self.transfer = None

    def accept(self, match: int) -> bool:
        """Note that the follower has durable entries up to `match`.

        Returns:
            Whether this is new information.
        """
        if match <= self.match:
            return False
        self.match = match
        self.hint_term = 0
        self.next = max(self.next, match + 1)
        self.window.free_to(match)
        return True

    def reject(self, prev_index: int, probe_index: int) -> bool:
        """Note that the logs differ at `prev_index`.

        Args:
            prev_index: what the follower rejected.
            probe_index: the next place where they may agree.

        Returns:
            Whether to probe again; False for an answer to an older question.
        """
        if self.state is ProgressState.SNAPSHOT:
            return False
        if self.state is ProgressState.REPLICATE:
            if prev_index <= self.match:
                return False
        elif prev_index != self.next - 1:
            return False
        self.change(ProgressEvent.REJECTED)
        self.next = max(self.match + 1, min(prev_index, probe_index + 1))
        self.is_probing = False
        return True
