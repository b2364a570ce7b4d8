"""All limits and defaults, with units in their names and reasons in comments.

Relations between them are asserted at import, so that a node cannot start with inconsistent limits.
"""

KIB = 1024
MIB = 1024 * KIB

# --- what a client may send -------------------------------------------------------------------
KEY_BYTES_MAX = 4 * KIB  # every member keeps all keys in memory, in an index
VALUE_BYTES_MAX = 1 * MIB  # store larger data in files, and their location in the key
REQUEST_BYTES_MAX = 1536 * KIB  # one encoded operation, a transaction included (etcd: 1.5 MiB)
FRAME_BYTES_MAX = 8 * MIB  # one message on a client socket: many packed requests
FRAME_OPS_MAX = 4096  # operations in one frame; limits the time to decode it
TXN_OPS_MAX = 1024  # for compares and for operations (etcd: 128)
TXN_DEPTH_MAX = 8  # nested transactions
RANGE_LIMIT_MAX = 100_000  # keys in one answer; read more page by page
# Size of one answer; larger ones are refused with the advice to read page by page.
REPLY_BYTES_MAX = 32 * MIB
REPLY_BYTES_MIN = 4 * MIB  # the lowest value of that limit, on members with little memory
ANSWER_WINDOW_BYTES = 64 * MIB  # unprocessed answers per connection; then the node waits
SCAN_KEYS_MAX = 250_000  # after this many, a transaction starts no further scan of a large range
EXPIRY_KEYS_MAX = 4096  # leases and their keys that one entry ends; the next one continues
CLAIM_KEYS_MAX = 1024  # keys taken by one claim
LEASE_TTL_MS_MIN = 100  # a shorter lease could end between two heartbeats
LEASE_TTL_MS_MAX = 9_000_000_000_000  # etcd's cap of 9e9 seconds
LEASES_MAX = 1_000_000  # number of active leases
LEASE_KEYS_MAX = 1_000_000  # keys attached to one lease

# --- numbered writes --------------------------------------------------------------------------
WRITER_TTL_MS = 600_000  # a silent writer is deleted after this cluster time
WRITERS_MAX = 100_000  # number of registered writers
WRITER_PENDING_MAX = 16_384  # answers kept for one writer until it acknowledges them

# --- users ------------------------------------------------------------------------------------
USER_NAME_MAX = 128  # characters in the name of a user or role
USERS_MAX = 10_000  # users and roles together: every node reads all of them after each change

# --- snapshots taken by clients ---------------------------------------------------------------
SNAPSHOT_FETCHES_MAX = 2  # concurrent, per node; each keeps removed part files open
SNAPSHOT_FETCH_IDLE_MS = 30_000  # then a fetch counts as abandoned

# --- watches ----------------------------------------------------------------------------------
WATCHES_PER_CLIENT_MAX = 1_000_000  # high, because a gateway holds the watches of all its clients
WATCH_WINDOW_BYTES = 8 * MIB  # unconsumed events per connection; then the watch lags behind
WATCH_BATCH_REVISIONS_MAX = 1000  # catch-up reads at most this many revisions at a time
WATCH_BATCH_BYTES_MAX = 1 * MIB
WATCH_SILENCE_MS = 30_000  # a client with watches that is silent for this long is disconnected
WATCH_PROGRESS_MS = 1_000  # interval at which an idle watch receives the current revision

# --- waiting claims ---------------------------------------------------------------------------
CLAIM_SOURCES_MAX = 1024  # names and patterns of one claim
CLAIM_GROUPS_MAX = 10_000  # distinct lists of such names on one node
CLAIM_REPEAT_MS = 1_000  # a client repeats its claim at this interval
CLAIM_SILENCE_MS = 3_000  # without that, a node drops it: its client may be frozen or cut off

# --- history ----------------------------------------------------------------------------------
HISTORY_REVISIONS = 100_000  # kept behind the newest by automatic compaction; 0 keeps all
HISTORY_BYTES = 256 * MIB  # maximum size of the history; 0 for no limit

# --- packed keys ------------------------------------------------------------------------------
UNPACKED_KEYS = 200_000  # about 120 MB of jobs, loaded in half a second; 0 never packs
PACK_IDLE_MS = 30_000  # a key that was written since then is not packed

# --- the loop ---------------------------------------------------------------------------------
CLIENTS_MAX = 100_000  # connections with active requests or watches on one node
CLIENT_QUEUE_MESSAGES = 10_000  # queued messages after which a client counts as slow
PEER_QUEUE_MESSAGES = 4096  # queued messages per peer; more are dropped, and Raft repeats them
# Client data read in one loop iteration: limits the size of an entry and the duration.
DRAIN_BYTES_MAX = 2 * MIB
DRAIN_FRAMES_MAX = 4096
PROPOSALS_BYTES_MAX = 64 * MIB  # proposed and not yet applied; more gets "too many requests"
APPLY_SLICE_ENTRIES = 64  # entries applied before the loop checks its sockets again
APPLY_SLICE_OPS = 4096  # the same limit in operations: about ten milliseconds
READS_WAITING_MAX = 500_000  # reads waiting for a leader or for the store, per node; about 100 MB
REQUEST_TIMEOUT_MS = 7_000  # a request without an answer by then ends as "maybe done"

# --- Raft -------------------------------------------------------------------------------------
TICK_MS = 20
HEARTBEAT_TICKS = 5  # 100 ms: etcd's default for a LAN
ELECTION_TICKS = 30  # between 600 ms and twice that, at random each time
APPEND_BYTES_MAX = 4 * MIB  # entries in one message to a peer
APPEND_INFLIGHT_MAX = 64  # messages to one peer not yet acknowledged
APPEND_INFLIGHT_BYTES_MAX = 16 * MIB  # the same limit in bytes
ENTRY_BYTES_MAX = 12 * MIB  # size of one log entry
LOG_BYTES_IN_MEMORY = 32 * MIB  # applied entries kept for slow followers; then the disk
LOG_READ_BYTES = 1 * MIB  # entries in one answer to a backup; a single one may be larger
BACKUP_SPOOL_BYTES = 1024 * MIB  # entries kept on disk for a backup that is behind
SNAPSHOT_CHUNK_BYTES = 1 * MIB
SNAPSHOT_CHUNK_BYTES_MIN = 8 * KIB  # while the speed of a link is unknown
SNAPSHOT_WINDOW_BYTES = 8 * MIB  # sent to one peer and not yet stored there
LEARNERS_MAX = 4

# --- disk -------------------------------------------------------------------------------------
SEGMENT_BYTES = 64 * MIB
SNAPSHOT_LOG_BYTES = 128 * MIB  # size of the log after which the next snapshot is taken
SNAPSHOT_REPLAY_MS = 1_000  # or the time that a restart would need to apply the log
DISK_RESERVE_BYTES = 64 * MIB  # kept free in addition to the next snapshot's size
# Space is checked between entries, so the reserve must hold the largest one, and deletes after it.
DISK_RESERVE_BYTES_MIN = 16 * MIB
SLOW_SYNC_MS = 100.0  # a disk on which half of the log writes take longer is slow
HASH_SLICE_BYTES = 8 * MIB  # data that members compare at a time, in a fraction of a second

assert KEY_BYTES_MAX < VALUE_BYTES_MAX < REQUEST_BYTES_MAX < FRAME_BYTES_MAX
assert REPLY_BYTES_MAX < ANSWER_WINDOW_BYTES  # a single answer always fits
assert DRAIN_BYTES_MAX + FRAME_BYTES_MAX < ENTRY_BYTES_MAX < PROPOSALS_BYTES_MAX
assert ENTRY_BYTES_MAX < SEGMENT_BYTES
assert 2 * HEARTBEAT_TICKS < ELECTION_TICKS
