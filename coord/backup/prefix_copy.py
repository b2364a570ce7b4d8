"""Writes the keys of a prefix from a snapshot into a running cluster, as new writes.

Keys are written in the order of their revisions, and those of one revision together. Programs
compare revisions: to order signals and waiters, and to tell that an index entry belongs to a job.
Each job space that the prefix touches is held until the last key is written.

- One transaction has up to 256 keys or 256 KiB.
- A key with a lease gets that lease again. If the lease has ended, the key is skipped and counted.
- A claimed key, such as a running job, is selected and restored under the name that it had before
  the claim. Each claim of a job counts as an attempt, so one with `max_attempts=1` is dead instead
  of running twice. The delivery count of any other claimed key is reset.
- If a job now has another state, such as done or cancelled, it is skipped, provided that the prefix
  lies within its queue. A wider prefix is then refused without `--rewind`, because it would bring
  back the job's indexes.
- In another cluster, keys with a lease are skipped.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from itertools import groupby
from struct import Struct

import attrs
from msgspec.structs import replace

from coord.auth.places import is_system
from coord.backup.job_spaces import JOB_KEY, JobSpaces, value_with_attempts
from coord.backup.scratch import ScratchFile
from coord.client import ops
from coord.client.blocking import Client
from coord.errors import CoordError, ErrorCode, NotDone, Refused
from coord.protocol import backup_position
from coord.protocol.limits import KIB
from coord.protocol.model import KeyValue
from coord.protocol.requests import Put, Txn, TxnReply
from coord.store.snapshots.blocks import KeyRows, OriginRows, UndoRows
from coord.store.snapshots.blockstream import BlockReader
from coord.workers.jobs.fleet import holds
from coord.workers.jobs.keys import Places

_PAGE_KEYS = 1_000
_TXN_KEYS = 256
_TXN_BYTES = 256 * KIB  # and one more key, which must still fit into a request
_PLACE = Struct("<QI")  # offset and length of a value in the scratch file

_Saved = dict[bytes, KeyValue]
"""The snapshot's keys, by the name to write: for a claimed key, its name before the claim.

Each value is only the _PLACE of the real one in a scratch file.
"""


@attrs.define
class Copied:
    """Numbers of keys."""

    written: int = 0
    existing: int = 0
    """Left as they are in the cluster."""
    expired: int = 0
    """Left out, because their lease has ended."""
    moved: int = 0
    """Left out, because they are jobs that the cluster has in another state."""
    deleted: int = 0
    jobs: int = 0
    """Among those written: jobs that had not ended, and will run."""
    leased: int = 0
    """Among those written: other keys with a lease, such as locks."""


def copy_prefix(
    snapshot: Iterable[bytes],
    client: Client,
    prefix: bytes,
    *,
    overwrite: bool,
    rewind: bool,
    dry_run: bool,
    is_same_cluster: bool,
    holds_spaces: bool = True,
    keeps_held: bool = False,
    report_hold: Callable[[str], object] = lambda _: None,
) -> Copied:
    """Write the keys that begin with `prefix` and are missing.

    A claim cannot be recreated, so a claimed key counts under the name it was claimed from, unless
    it is still claimed. Users and roles are left out. The keys go in many transactions: after an
    error, some are written, their job spaces stay held, and the call can be repeated.

    Args:
        snapshot: its chunks.
        client: of the cluster to write to.
        prefix: of the keys.
        overwrite: also write the keys that have changed.
        rewind: do that, and delete the keys that the snapshot does not have.
        dry_run: only count.
        is_same_cluster: if not, all leases count as ended and all keys as changed.
        holds_spaces: False lets workers run meanwhile, except for a rewind.
        keeps_held: leave the job spaces held afterwards, until `coord backup release`.
        report_hold: gets the description of each hold that is left.

    Raises:
        NotDone: the copy would leave jobs inconsistent, or a worker runs; nothing was written.
    """
    values = ScratchFile()
    spaces = JobSpaces()
    saved = _saved_keys(snapshot, prefix, values, spaces)
    copied = Copied()
    if not saved:  # a mistyped prefix or time must delete nothing
        return copied
    live = dict(_live_revisions(client, prefix))
    # Find the job spaces that the prefix overlaps, and refuse a copy that would corrupt them.
    spaces.found.update(job["space"] for job in _jobs(live))
    touched = [
        Places(space)
        for space in sorted(spaces.found)
        if space.startswith(prefix) or (space and prefix.startswith(space))
    ]
    touched += {Places(b"") for job in _jobs(saved) if prefix and not job["space"]}
    own_holds = tuple(places.holds for places in touched)
    saved = {key: kv for key, kv in saved.items() if not key.startswith(own_holds)}
    if rewind:
        _check_whole_spaces(prefix, [*saved, *live])
    moved = [] if rewind else _moved_jobs(client, prefix, saved)
    # Hold those spaces: a hold is a key that keeps workers from running the space's jobs.
    held = touched if (holds_spaces or rewind) and not dry_run else []
    if held:
        _hold(client, held, prefix, rewind)
        if is_same_cluster:
            _end_sessions(client, spaces, held)
        # Workers may have changed something until now.
        live = dict(_live_revisions(client, prefix))
        moved = [] if rewind else _moved_jobs(client, prefix, saved)
    live = {key: revision for key, revision in live.items() if not key.startswith(own_holds)}
    copied.moved = len([saved.pop(key) for key in moved])
    copied.expired = _drop_expired(client if is_same_cluster else None, saved)
    # Delete the newer keys for a rewind, write the saved keys, and release the holds.
    with nullcontext() if dry_run else _report_if_interrupted(copied, held):
        if rewind:
            newer = sorted(live.keys() - saved.keys() - {kv.key for kv in saved.values()})
            copied.deleted = len(newer)
            for at in range(0, 0 if dry_run else len(newer), _TXN_KEYS):
                client.txn(success=[ops.delete(key) for key in newer[at : at + _TXN_KEYS]])
        replaces = overwrite or rewind
        for batch in _transactions(saved):
            is_unchanged = all(live.get(kv.key) == kv.mod_revision for kv in batch.values())
            if (is_unchanged and is_same_cluster) if replaces else batch.keys() <= live.keys():
                copied.existing += len(batch)
            else:
                loaded = {key: _loaded(key, kv, values) for key, kv in batch.items()}
                _write(client, loaded, copied, replaces=replaces, dry_run=dry_run)
        if held:
            ends = [ops.delete(places.holds + holds.COPY + prefix) for places in held]
            kept = [ops.put(places.holds + holds.RESTORE) for places in held if keeps_held]
            epochs = [ops.delete(places.data_epoch) for places in held]
            client.txn(success=[*ends, *kept, *epochs])
            for places in held if keeps_held else ():
                report_hold(holds.describe_hold(places, places.holds + holds.RESTORE))
        elif not dry_run:
            _end_data_epochs(client, touched, saved)
    return copied


@contextmanager
def _report_if_interrupted(copied: Copied, held: list[Places]) -> Iterator[None]:
    """Add to an error what the copy leaves behind; the error alone says that nothing was done."""
    try:
        yield
    except CoordError as error:
        text = f"{error}. The copy is incomplete after {copied.written} keys; run it again"
        if held:
            spaces = ", ".join(_text(places.space) for places in held)
            text += f". Until then, no worker runs jobs of {spaces}"
        error.args = (text,)
        raise


def _hold(client: Client, spaces: list[Places], prefix: bytes, rewind: bool) -> None:
    """Hold all these spaces, or none."""
    worker_prefixes = [places.workers for places in spaces]
    puts = [ops.put(places.holds + holds.COPY + prefix) for places in spaces]
    if client.txn(
        [ops.missing(worker_prefix, prefix=True) for worker_prefix in worker_prefixes], puts
    ).succeeded:
        return
    workers = (
        key
        for worker_prefix in worker_prefixes
        for key, _ in _live_revisions(client, worker_prefix)
    )
    other = "" if rewind else " If no job depends on these keys, use --no-hold."
    raise NotDone(
        f"nothing was copied: stop all workers first; {_text(next(workers, b'one'))} is running. "
        f"Workers that start during the copy wait until it finishes.{other}"
    )


def _end_data_epochs(client: Client, spaces: list[Places], saved: _Saved) -> None:
    """Invalidate the data versions of the spaces into which stale ones may have been copied."""
    for places in spaces:
        if any(key.startswith(places.groups) for key in saved):
            client.txn(success=[ops.delete(places.data_epoch)])


def _end_sessions(client: Client, spaces: JobSpaces, held: list[Places]) -> None:
    """End the sessions of the saved workers: one may be frozen, and unaware of a delete."""
    for lease, space in spaces.sessions.items():
        if Places(space) in held:
            try:
                client.revoke(lease)
            except Refused as error:
                if error.code is not ErrorCode.LEASE_NOT_FOUND:
                    raise


def _loaded(key: bytes, kv: KeyValue, values: ScratchFile) -> KeyValue:
    """Return a saved key with its real value, which is read from the scratch file."""
    kv = replace(kv, value=values.read(*_PLACE.unpack(kv.value)))
    return replace(kv, value=value_with_attempts(key, kv))


def _is_internal(key: bytes) -> bool:
    return is_system(key) or key.startswith(backup_position.PREFIX)


def _saved_keys(
    snapshot: Iterable[bytes], prefix: bytes, values: ScratchFile, spaces: JobSpaces
) -> _Saved:
    reader = BlockReader()
    origins: dict[bytes, bytes] = {}
    saved: _Saved = {}
    for block in (*reader.feed(piece) for piece in snapshot):
        if isinstance(block, UndoRows):
            break
        if isinstance(block, OriginRows):
            origins.update(block.rows)
        for kv in block.rows if isinstance(block, KeyRows) else ():
            spaces.look_at(kv)
            key = origins.get(kv.key, kv.key)
            # A key that was written under the old name of a claimed one is newer.
            is_newest = key == kv.key or key not in saved
            if is_newest and key.startswith(prefix) and not _is_internal(key):
                saved[key] = replace(kv, value=_PLACE.pack(values.append(kv.value), len(kv.value)))
    return saved


def _live_revisions(client: Client, prefix: bytes) -> Iterator[tuple[bytes, int]]:
    start, end = ops.key_range(prefix, None, prefix=True, from_key=False)
    while True:
        page = client.get(start, range_end=end, limit=_PAGE_KEYS, keys_only=True)
        yield from ((kv.key, kv.mod_revision) for kv in page.kvs if not _is_internal(kv.key))
        if not page.more:
            return
        start = ops.key_after(page.kvs[-1].key)


def _jobs(keys: Iterable[bytes]) -> Iterator[re.Match[bytes]]:
    return filter(None, map(JOB_KEY.fullmatch, keys))


def _moved_jobs(client: Client, prefix: bytes, saved: _Saved) -> list[bytes]:
    """Return the saved jobs that have another state now, if they can simply be left out."""
    keys = {job.group("queue", "item"): job.string for job in _jobs(saved)}
    moved = set()
    for queue in sorted({queue for queue, _ in keys}):
        for job in _jobs(key for key, _ in _live_revisions(client, queue)):
            key = keys.get(job.group("queue", "item"))
            if key is None or job.string in (key, saved[key].key):
                continue
            if not prefix.startswith(queue):  # its indexes and its journal would come back
                raise NotDone(
                    f"nothing was copied, because jobs would be in two states: {_text(key)} is now "
                    f"{_text(job.string)}. To revert all jobs to that point and delete newer "
                    f"ones, stop the workers and use --prefix {_text(job['space'])} --rewind"
                )
            moved.add(key)
    return sorted(moved)


def _check_whole_spaces(prefix: bytes, keys: Iterable[bytes]) -> None:
    """Refuse to rewind a part of a job space."""
    for space in {job["space"] for job in _jobs(keys)}:
        if not space.startswith(prefix):
            raise NotDone(
                f"jobs have keys outside their queue; to rewind them, use --prefix {_text(space)}"
            )


def _text(key: bytes) -> str:
    return repr(key.decode(errors="replace"))


def _drop_expired(client: Client | None, saved: _Saved) -> int:
    """Remove and count the keys whose lease has ended; without a client, all with a lease."""
    leases = {key: kv.lease for key, kv in saved.items() if kv.lease and key == kv.key}
    ended = {
        lease
        for lease in set(leases.values())
        if client is None or client.time_to_live(lease).remaining_ms < 0
    }
    return len([saved.pop(key) for key, lease in leases.items() if lease in ended])


def _transactions(saved: _Saved) -> Iterator[_Saved]:
    """Yield the keys in batches, oldest revision first. A batch has keys of only one revision."""

    def revision(key: bytes) -> int:
        return saved[key].mod_revision

    for _, keys in groupby(sorted(saved, key=revision), revision):
        batch: _Saved = {}
        size_bytes = 0
        for key in keys:
            if len(batch) == _TXN_KEYS or size_bytes >= _TXN_BYTES:
                yield batch
                batch = {}
                size_bytes = 0
            kv = batch[key] = saved[key]
            size_bytes += 2 * len(key) + len(kv.key) + _PLACE.unpack(kv.value)[1]
        yield batch


def _write(client: Client, some: _Saved, copied: Copied, *, replaces: bool, dry_run: bool) -> None:
    """Write one batch, and count it in `copied`. Skip keys whose lease has ended meanwhile."""

    def step(key: bytes, kv: KeyValue) -> Txn:
        is_claimed = key != kv.key
        absent = ([] if replaces else [key]) + ([kv.key] if is_claimed else [])
        put = Put(key, kv.value) if is_claimed else Put(key, kv.value, kv.lease)
        return Txn(tuple(map(ops.missing, absent)), () if dry_run else (put,))

    while some:
        try:
            replies = client.txn(success=[step(*pair) for pair in some.items()]).replies
        except Refused as error:
            expired = _drop_expired(client, some) if error.code is ErrorCode.LEASE_NOT_FOUND else 0
            if not expired:
                raise
            copied.expired += expired
        else:
            for (key, kv), reply in zip(some.items(), replies, strict=True):
                if isinstance(reply, TxnReply) and reply.succeeded:
                    _count_written(copied, key, kv)
                else:
                    copied.existing += 1
            return


def _count_written(copied: Copied, key: bytes, kv: KeyValue) -> None:
    copied.written += 1
    if job := JOB_KEY.fullmatch(key):
        copied.jobs += not key.startswith((b"done/", b"dead/"), len(job["queue"]))
    elif kv.lease and key == kv.key:
        copied.leased += 1
