"""The requests of the store and their replies, as sent and as stored in the log.

Each is a frozen msgspec struct, encoded as an array that begins with its tag. Tags and field order
define the wire and log format: new fields are only added at the end, with a default, and tags are
never reused. Size limits are part of the types, so that the decoder refuses oversized keys.

Writes go through the log (`WriteOp`); reads do not (`ReadOp`). Semantics are those of etcd's v3
API (rpc.proto, etcd 3.6) unless a docstring says otherwise.
"""

from enum import IntEnum
from typing import Annotated

import msgspec
from msgspec import Meta

from coord.protocol import limits
from coord.protocol.model import KeyValue

Key = Annotated[bytes, Meta(min_length=1, max_length=limits.KEY_BYTES_MAX)]
RangeEnd = Annotated[bytes, Meta(max_length=limits.KEY_BYTES_MAX + 1)]
Value = Annotated[bytes, Meta(max_length=limits.VALUE_BYTES_MAX)]
Count = Annotated[int, Meta(ge=0, le=2**63 - 1)]
Id = Annotated[int, Meta(ge=0, le=2**63 - 1)]


class SortOrder(IntEnum):
    """The sort order of a range read. NONE means ASCEND if the target is not KEY."""

    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(IntEnum):
    """The field by which a range read is sorted."""

    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class CompareTarget(IntEnum):
    """Field of a key that a compare checks."""

    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4
    COUNT = 5  #: no field, but the number of keys in the range
    SUM = 6  #: the sum of the numbers at the ends of their values; 1 for a value without one


class CompareResult(IntEnum):
    """Relation between the field and the given value."""

    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


# --- operations on keys -------------------------------------------------------------------------


class Put(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """Write one key.

    With `sequence`, the stored key is `key` followed by 20 hexadecimal digits: 16 for the revision
    and 4 for the position within the transaction, so that keys sort in order of arrival. With
    `same_sequence`, it is followed by the digits of the previous sequenced put in the same
    transaction, for an index entry of that key.

    With `claimed_from`, a sequenced put creates a key that is already claimed, as if it had been
    put under that prefix and claimed from there. It needs a lease. When the lease ends, the key
    moves to `claimed_from` with the same digits.
    """

    key: Key
    value: Value = b""
    lease: Id = 0
    prev_kv: bool = False
    ignore_value: bool = False
    ignore_lease: bool = False
    sequence: bool = False
    same_sequence: bool = False
    claimed_from: Annotated[bytes, Meta(max_length=limits.KEY_BYTES_MAX)] = b""


class DeleteRange(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """Delete a key, or all keys of [key, range_end)."""

    key: Key
    range_end: RangeEnd = b""
    prev_kv: bool = False


class Range(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    r"""Read a key, or the keys of [key, range_end). `range_end` b"\0" means "from key on".

    With `claimed`, this reads the key that was claimed from `key`, wherever it is now. There can be
    several, if the name was written and claimed again. The answer is a ClaimReply. Transactions
    that write, and members of older versions, ignore `claimed` and answer with a RangeReply.

    `value_prefix` omits keys whose values do not begin with it. `size` requests a SizeReply about
    the current keys, regardless of the other options. `folder_depth` requests a FoldersReply, in
    which a folder is the part of a key up to that number of slashes. Transactions that write, and
    members of older versions, ignore these three options too.
    """

    key: Key
    range_end: RangeEnd = b""
    limit: Count = 0
    revision: int = 0
    sort_order: SortOrder = SortOrder.NONE
    sort_target: SortTarget = SortTarget.KEY
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: Count = 0
    max_mod_revision: Count = 0
    min_create_revision: Count = 0
    max_create_revision: Count = 0
    claimed: bool = False
    value_prefix: Annotated[bytes, Meta(max_length=limits.KEY_BYTES_MAX)] = b""
    size: bool = False
    folder_depth: Count = 0


class Compare(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One condition of a transaction; with `range_end`, every key of the range must satisfy it.

    `value` is bytes for CompareTarget.VALUE and an int for every other target.
    """

    key: Key
    target: CompareTarget
    result: CompareResult
    value: bytes | int
    range_end: RangeEnd = b""


class Claim(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5):
    """Move the first `limit` keys under prefix `source`, in key order, to `target` under a lease.

    In each name, `source` is replaced by `target`. The key keeps its value, and its `claims`
    increases by one. When the lease ends, the key returns to its old name in the same revision.
    Keys written by the same transaction, and keys whose target exists, are skipped.
    """

    source: Key
    target: Key
    lease: Annotated[int, Meta(ge=1, le=2**63 - 1)]
    limit: Annotated[int, Meta(ge=1, le=limits.CLAIM_KEYS_MAX)] = 1


class GiveBack(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=6):
    """Return a claimed key to its old name, before its lease ends.

    `create_revision` is the claim's token: the create revision of the claimed key. If it does not
    match, nothing happens.
    """

    key: Key
    create_revision: Count


class Column(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One key of each row of a ForEach, which is put or deleted; no `values` means empty ones."""

    prefix: Key
    values: tuple[Value, ...] = ()
    lease: Id = 0
    delete: bool = False

    def value(self, row: int) -> bytes:
        """Return the value to put in a row."""
        return self.values[row] if self.values else b""


_NO_FENCES = (CompareTarget.VALUE, CompareTarget.COUNT, CompareTarget.SUM)


class ForEach(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=15):
    """A short form of a nested transaction that repeats the same edits; see expansion.py.

    With `items`, the keys of a row are the prefixes followed by its item. A row is skipped unless
    the field `target` of its first key equals its fence. Without `items`, a row is a sequenced put
    in the first column, and puts with the same sequence in the others.

    The reply is the same as for the expanded transaction. If no row was skipped, `replies` contains
    only the reply to the first sequenced put. The sequence number increases by the number of
    columns with each row.
    """

    columns: Annotated[tuple[Column, ...], Meta(min_length=1, max_length=limits.TXN_OPS_MAX)]
    items: Annotated[tuple[Key, ...], Meta(max_length=limits.TXN_OPS_MAX)] = ()
    fences: tuple[Count, ...] = ()
    target: CompareTarget = CompareTarget.CREATE

    def __post_init__(self) -> None:
        """Reject values that cannot be expanded. This also runs after decoding."""
        rows = self.rows
        if not rows or any(len(each.values) not in (0, rows) for each in self.columns):
            raise ValueError(
                "ForEach needs at least one row, and each column needs either one value per row "
                "or no values"
            )
        if len(self.fences) != len(self.items) or self.target in _NO_FENCES:
            raise ValueError("ForEach needs a number as the fence of each item")
        if not self.items and any(each.delete for each in self.columns):
            raise ValueError("ForEach needs items to delete")
        if any(each.prefix.startswith(b"\xff") for each in self.columns):
            raise ValueError("a prefix of ForEach must not begin like the keys of users and roles")

    @property
    def rows(self) -> int:
        """The number of rows."""
        return len(self.items or self.columns[0].values)


class Txn(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """If all compares are true, run `success` in order, else `failure`; all at one revision."""

    compare: Annotated[tuple[Compare, ...], Meta(max_length=limits.TXN_OPS_MAX)] = ()
    success: Annotated[
        tuple[Put | DeleteRange | Range | Txn | Claim | GiveBack | ForEach, ...],
        Meta(max_length=limits.TXN_OPS_MAX),
    ] = ()
    failure: Annotated[
        tuple[Put | DeleteRange | Range | Txn | Claim | GiveBack | ForEach, ...],
        Meta(max_length=limits.TXN_OPS_MAX),
    ] = ()


# --- operations on leases, writers and history --------------------------------------------------


class Compact(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=7):
    """Delete the history before `revision`."""

    revision: int


class LeaseGrant(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=8):
    """Create a lease of `ttl_ms` milliseconds of cluster time.

    With `lease` 0, the store chooses the id.
    """

    ttl_ms: int
    lease: Id = 0


class LeaseRevoke(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=9):
    """Revoke a lease: in one revision, its keys are deleted and claimed keys return."""

    lease: Id


class LeaseKeepAlive(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=10):
    """Renew a lease for its full time to live."""

    lease: Id


class OpenWriter(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=11):
    """Register the frame's writer, so that its numbered writes are applied once."""

    ttl_ms: Annotated[int, Meta(ge=1000, le=limits.WRITER_TTL_MS * 100)] = limits.WRITER_TTL_MS


class CloseWriter(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=12):
    """Delete the frame's writer and its stored answers."""


class Invalid(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=13):
    """A placeholder for an operation refused before it was proposed; answered by that error.

    It keeps the numbering of the other operations in the frame.
    """

    code: int
    detail: str = ""


class SetAlarm(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=14):
    """Raise or clear a member's space alarm.

    While there is any, the store refuses all puts. Only leaders up to version 0.6.0 raise one.
    """

    member: Id
    raised: bool


# --- reads beside Range -------------------------------------------------------------------------


class LeaseTimeToLive(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=20):
    """Get the remaining time of a lease, and with `keys` its keys."""

    lease: Id
    keys: bool = False


class LeaseList(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=21):
    """Get all lease ids."""


class Status(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=22):
    """Get the state of the answering node and its view of the cluster; always answered locally."""


class HashState(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=23):
    """Get the hash of the answering node's store at its applied index.

    With `revision`, the hash covers the keys at that revision. It is equal on all members that have
    reached it, regardless of later writes.
    """

    revision: Count = 0
    timeout_ms: Count = 0
    """How long the client waits. The node then stops hashing; 0: it never does."""


class HashSlice(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=29):
    """Like HashState with a revision, for the keys from `start` on until they reach `size_bytes`.

    The node remembers `start` until it restarts. None stands for the remembered one, or else for
    the first key. A size of 0 only reads or sets that position.
    """

    revision: Count
    start: bytes | None
    size_bytes: Count
    timeout_ms: Count = 0
    sealed: bool = False
    """Reveal no keys or values, so that any role may ask. `start` and the reply's `next_key` are
    then opaque positions of this user, and the size must be 0 or `limits.HASH_SLICE_BYTES`.
    """


class TransferLeader(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=24):
    """Transfer leadership to `target`; with 0, the leader chooses."""

    target: Id = 0


class SnapshotNext(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=25):
    """Get part `part` of a snapshot from the answering node; snapshot 0 starts a new one.

    Parts must be requested in order. The last part can be requested again, in case its answer was
    lost. A snapshot without requests for SNAPSHOT_FETCH_IDLE_MS is dropped.
    """

    snapshot: Id = 0
    part: Id = 0


class MemberAct(IntEnum):
    """The kinds of membership changes."""

    ADD = 1  #: expect a new member with this name and address
    REMOVE = 2
    PROMOTE = 3  #: let a learner vote
    MOVE = 4  #: change its address
    REPLACE = 5  #: its data folder is lost: remove it, and expect a new member with the same name


class ChangeMembers(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=26):
    """Change the members of the cluster; answered by MembersReply once the change is committed.

    `address` is the member's peer address. `learner`: it stays a learner.
    """

    act: MemberAct
    name: Annotated[str, Meta(min_length=1, max_length=63)]
    address: Annotated[str, Meta(max_length=1024)] = ""
    learner: bool = False


class ListMembers(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=27):
    """Get the members of the cluster and their state from the leader."""


class ReadLog(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=28):
    """Get the applied entries of the answering node from index `first` on; with 0, none."""

    first: Id = 0


TxnOp = Put | DeleteRange | Range | Txn | Claim | GiveBack | ForEach
WriteOp = (
    Put
    | DeleteRange
    | Txn
    | Claim
    | GiveBack
    | Compact
    | LeaseGrant
    | LeaseRevoke
    | LeaseKeepAlive
    | OpenWriter
    | CloseWriter
    | Invalid
    | SetAlarm
)
ReadOp = (
    Range
    | Txn
    | LeaseTimeToLive
    | LeaseList
    | Status
    | HashState
    | HashSlice
    | TransferLeader
    | SnapshotNext
    | ChangeMembers
    | ListMembers
    | ReadLog
)

# --- replies ------------------------------------------------------------------------------------


class PutReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """The result of a put. `key` is the created key, and is set only for a sequenced put."""

    revision: int
    prev_kv: KeyValue | None = None
    key: bytes = b""


class DeleteReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """The result of a delete. If nothing was deleted, `revision` is the current revision."""

    revision: int
    deleted: int
    prev_kvs: tuple[KeyValue, ...] = ()


class RangeReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """The result of a read.

    `revision` is the store's revision at the time of the read, even if you requested an older one.
    """

    revision: int
    kvs: tuple[KeyValue, ...] = ()
    more: bool = False
    count: int = 0


class TxnReply(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The result of a transaction, with a reply for each operation that ran, in order."""

    revision: int
    succeeded: bool
    replies: tuple[TxnOpReply, ...]


class ClaimReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5):
    """The claimed keys with their new names; the create_revision of each is its claim's token."""

    revision: int
    kvs: tuple[KeyValue, ...] = ()


class GiveBackReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=6):
    """`moved` tells whether the claim was still valid and the key has returned."""

    revision: int
    moved: bool


class SizeReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=19):
    """The number of keys in a range, and the size of keys and values before `next_key`.

    `next_key` is empty at the end of the range. The size may lack up to a byte per key.
    """

    revision: int
    count: int
    size_bytes: int
    next_key: bytes = b""


class FoldersReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=18):
    """The folders of a range before `next_key`, and the number of keys that each has in the range.

    `next_key` is empty at the end of the range.
    """

    revision: int
    folders: tuple[bytes, ...]
    counts: tuple[int, ...]
    next_key: bytes = b""


class CompactReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=7):
    """The history before the requested revision was deleted."""

    revision: int


class LeaseGrantReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=8):
    """`ttl_ms` is the granted time to live, which may have been raised to the minimum."""

    lease: int
    ttl_ms: int


class LeaseRevokeReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=9):
    """The lease and its keys were deleted."""

    revision: int


class LeaseKeepAliveReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=10):
    """`ttl_ms` 0 means the lease is unknown or has ended (etcd's convention)."""

    lease: int
    ttl_ms: int


class WriterReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=11):
    """The writer is registered, or closed."""

    ttl_ms: int


class AlarmReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=12):
    """Members with an active alarm."""

    members: tuple[int, ...]


class LeaseTimeToLiveReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=20):
    """`remaining_ms` -1 means the lease is unknown (etcd's convention)."""

    lease: int
    remaining_ms: int
    granted_ms: int
    keys: tuple[bytes, ...] = ()


class LeaseListReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=21):
    """The IDs of all leases, in order of expiry."""

    leases: tuple[int, ...]


class MemberStatus(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One member as the answering node sees it."""

    node: int
    name: str
    peer: str
    client: str
    voter: bool


class Caller(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A node that recently contacted the answering node as a member, but is not one."""

    name: str
    peer: str = ""
    """The peer address that it reports."""
    cluster: int = 0
    """The cluster it belongs to, if another; 0: it wants to join this one."""
    answer: str = ""
    """The answer it got: why it must wait, or what to do."""
    is_refused: bool = False
    """Whether it was refused permanently."""
    since_ms: int = 0
    """Time since its first message."""
    ago_ms: int = 0
    """Time since its last message."""


class PeerStatus(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a member knows of its connection to another one."""

    node: int
    silent_ms: int = -1
    """Time since the other member was heard, which is every second; -1: not since the start."""
    connected: bool | None = None
    """Whether the answering member can send to it; None: unknown."""
    since_ms: int = -1
    """How long that has been so; -1: unknown."""
    fault: str = ""
    """Why it is not connected, if known."""
    round_trip_ms: float = 0.0
    """Round-trip time of packets; 0: unknown."""
    resent_share: float = 0.0
    """Share of the packets in the last half minute that had to be sent again."""
    ending: str = ""
    """Why it has ended and what helps, if it said so."""


class MachineStatus(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The resources of a member."""

    data_dir: str = ""
    """Its data folder, which tells the disk."""
    slow_disk_ms: int = 0
    """For how long the disk has been slow; 0: it is not."""
    files_open: int = 0
    files_max: int = 0
    """Limit of open files, connections included; 0: unknown."""
    memory_bytes: int = 0
    """Memory of the process; 0: unknown."""
    memory_left_bytes: int = -1
    """Memory that it can still get; -1: unknown."""
    troubles: tuple[tuple[str, int], ...] = ()
    """Why it steps back, as labels of node.peers.Degradation, each with its duration in ms."""
    store_bytes: int = 0
    """Estimated memory of its keys and history; 0: unknown."""
    keys_grow_bytes_s: float = 0.0
    """How fast the memory of its keys has grown in the last ten minutes; 0: not, or unknown."""
    unpacked_keys: int = 0
    """Keys that are not compressed."""
    cpu_wait_share: float = 0.0
    """Share of the time that it waited for a processor, at worst in the last minute; 0: unknown."""
    memory_limit_bytes: int = 0
    """Memory that the process may take; 0: unknown."""
    data_bytes: int = 0
    """Estimated memory of its data, which counts towards `data_limit_bytes`."""
    data_limit_bytes: int = 0
    """From so much data on, the cluster refuses growth; 0: unknown."""
    memory_alarm: int = 0
    """1: growth is refused; 2: also that of workers."""
    disk_id: str = ""
    """Identifies the file system of its data folder; "": unknown."""
    snapshot_lacks_bytes: int = 0
    """How much more disk space it needs for the leader's snapshot; 0 unless it refuses one."""


class BackupStatus(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One continuous backup, as a member knows it. Times are those of the members."""

    keys: tuple[bytes, ...]
    """Those that stand for it in the store."""
    place: str
    host: str
    """The member or machine that has it; empty for a URL, or if it is unknown."""
    since_unix_ms: int
    """From when on it is watched."""
    saved_unix_ms: int = 0
    """Up to when it has saved everything; 0: nothing yet."""
    checked_unix_ms: int = 0
    """When it was last checked; 0: never."""
    faults: int = 0
    """What that check has found."""
    failure: str = ""
    """The last error of its follower, if that has not saved since."""
    pruned_unix_ms: int = 0
    """Its oldest point, while a lack of disk space keeps it shorter than its retention; else 0."""

    @property
    def unsaved_since_unix_ms(self) -> int:
        """Since when it has saved nothing."""
        return self.saved_unix_ms or self.since_unix_ms

    @property
    def unchecked_since_unix_ms(self) -> int:
        """Since when it has had no check."""
        return max(self.checked_unix_ms, self.since_unix_ms)


class CatchUpStatus(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The progress of a member that applies the log entries that it has missed."""

    done_entries: int
    left_entries: int
    left_ms: int = -1
    """Estimated from the last half minute; -1 at first, and while it does not gain."""


class StatusReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=22):
    """The current state of the answering node."""

    cluster: int
    node: int
    name: str
    role: str
    leader: int
    term: int
    commit_index: int
    applied_index: int
    revision: int
    compact_revision: int
    keys: int
    leases: int
    watches: int
    cluster_time_ms: int
    alarms: tuple[str, ...]
    members: tuple[MemberStatus, ...]
    version: str
    longest_turn_ms: float = 0.0
    """Longest iteration of the node's event loop in the last one to two minutes."""
    unix_ms: int = 0
    """The member's wall clock time. Here and in the following fields, 0 means unknown."""
    applied_time_ms: int = 0
    """Cluster time of the last applied entry."""
    installs_snapshot: bool = False
    """Whether it is receiving a snapshot from the leader, and applies nothing meanwhile."""
    disk_free_bytes: int = -1
    disk_reserve_bytes: int = 0
    """The minimum free disk space: the reserve plus the space for the next snapshot."""
    disk_shrinks_bytes_s: float = 0.0
    """Decrease of free space in the last ten minutes."""
    sync_ms: float = 0.0
    """Median duration of log writes in the last ten seconds, or more if one is taking longer."""
    short_of_space: tuple[int, ...] = ()
    """Members with an active alarm."""
    callers: tuple[Caller, ...] = ()
    peers: tuple[PeerStatus, ...] = ()
    """The connections to all other members. Empty if the member runs an older version."""
    standing_ms: int = -1
    """How long the member's role and its view of the leader have been unchanged; -1 if unknown."""
    machine: MachineStatus = MachineStatus()
    backup_unix_ms: int = 0
    """The time up to which the slowest continuous backup is complete; 0 if there is no backup."""
    backup_faults: int = 0
    """The number of problems found by the last verification of the continuous backups."""
    exposed_pages: tuple[str, ...] = ()
    """The consoles and gateways that report that they use a member's certificate."""
    backups: tuple[BackupStatus, ...] = ()
    """The continuous backups, including those that are declared but have not run."""
    certificates: tuple[tuple[str, int], ...] = ()
    """Its certificate files, each with the earliest expiry in Unix ms, or 0 if unreadable."""
    disk_used_bytes: int = 0
    """Estimated size of its keys and history on disk."""
    page_certificates: tuple[tuple[str, str, int], ...] = ()
    """Consoles and gateways whose certificates expire soon: name, file and expiry in Unix ms."""
    catch_up: CatchUpStatus | None = None
    """None unless it is catching up from the log."""


class HashReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=23):
    """A hash of a store. `digest` covers the canonical snapshot bytes at `applied_index`.

    If `of_revision` is set, `digest` covers the keys at that revision instead. A member that does
    not support this returns 0 for `of_revision`.
    """

    applied_index: int
    revision: int
    digest: bytes
    of_revision: int = 0


class HashSliceReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=29):
    """The hash of `keys` keys, and of the name of the next key."""

    hash: HashReply
    start: bytes | None
    """The position that the node now remembers."""
    next_key: bytes
    """The first key after the slice; empty if there is none."""
    keys: int


class TransferReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=24):
    """The transfer of leadership to `target` has started."""

    target: int


class SnapshotPartReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=25):
    """One part; the parts in order are the canonical snapshot of the store at `index`."""

    snapshot: int
    index: int
    term: int
    revision: int
    chunk: bytes
    last: bool


class MemberState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One member as the leader sees it."""

    node: int
    """0: expected, not started yet."""
    name: str
    peer: str
    client: str
    role: str
    """`leader`, `voter`, `learner` or `expected`."""
    observer: bool = False
    """Whether it is a permanent learner."""
    behind: int = 0
    """Log entries that it has not confirmed yet."""
    silent_ms: int = 0
    """Time since its last message; -1: this leader has not heard from it."""
    version: str = ""
    since_ms: int = -1
    """Minimum time since it has been expected, a learner or a voter; -1: unknown."""
    receives_snapshot: bool = False
    """Whether the leader is sending it a snapshot, because the entries it needs were compacted."""
    etcd_urls: tuple[str, ...] = ()
    """Where clients of etcd reach the gateways beside it."""
    snapshot_bytes: int = 0
    """Size of the snapshot that it receives; 0: none, or not known yet."""
    snapshot_sent_bytes: int = 0
    """How much of that it has stored."""
    snapshot_ms: int = 0
    """How long that has taken."""


class MembersReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=26):
    """The members of the cluster, by name."""

    cluster: int
    members: tuple[MemberState, ...]


class LogReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=28):
    """Consecutive entries; none if the first one is not applied yet, or no longer kept."""

    lineage: int
    """The cluster id used by clients, which a restore keeps."""
    cluster: int
    """Differs after each restore."""
    applied_index: int
    revision: int
    """That at `applied_index`."""
    unix_ms: int
    """The member's wall clock."""
    previous_term: int
    """Term of the entry before the first; 0: unknown."""
    last_term: int
    payloads: tuple[bytes, ...]
    """Empty for an entry that does not concern the store."""


class ErrorReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=31):
    """An ErrorCode with details, in place of the reply."""

    code: int
    detail: str = ""


TxnOpReply = (
    PutReply
    | DeleteReply
    | RangeReply
    | TxnReply
    | ClaimReply
    | GiveBackReply
    | SizeReply
    | FoldersReply
)
Reply = (
    TxnOpReply
    | CompactReply
    | LeaseGrantReply
    | LeaseRevokeReply
    | LeaseKeepAliveReply
    | WriterReply
    | AlarmReply
    | LeaseTimeToLiveReply
    | LeaseListReply
    | StatusReply
    | HashReply
    | HashSliceReply
    | TransferReply
    | SnapshotPartReply
    | MembersReply
    | LogReply
    | ErrorReply
)
