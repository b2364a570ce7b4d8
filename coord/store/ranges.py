"""Reading ranges, with every option of etcd's Range.

Current keys are read from the sorted live keys. For an earlier revision, each live or deleted
candidate is followed back to that revision. The count uses the candidates or the history since
then, whichever is shorter. Long reads are done in parts, while the store continues.

Packed keys are the same at every revision that can be read. They are searched separately, and
merged with the others.
"""

from bisect import bisect_right
from collections.abc import Generator, Iterator
from itertools import repeat

from msgspec.structs import replace

from coord.errors import ErrorCode
from coord.protocol import limits
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, RangeReply, SortOrder, SortTarget
from coord.store.by_number import wants_an_end
from coord.store.keyspace import Keyspace
from coord.store.packed.search import Search, search
from coord.store.packed.table import PackedKeys, merged
from coord.store.rejection import Rejection
from coord.store.scan import next_bytes
from coord.store.selection import has_filters, passing, sort, sorts
from coord.store.sizes import check_bytes, check_count, kvs_bytes
from coord.store.spans import high_of

_SIZE_CHECK_KEYS = 16  # fewer keys than this cannot reach REPLY_BYTES_MAX
_BLOCK_KEYS = 1024
PART_KEYS = 2048  # keys processed per part of a long read: a few milliseconds
PART_BLOCKS = 32  # the same for packed blocks; a read that opens more is long
FEW_KEYS = 1024  # smaller ranges are sorted each time, without an index
LONG_KEYS = 10_000  # a read that processes more keys is long


def read_range(space: Keyspace, op: Range) -> RangeReply:
    """Answer a range read.

    Raises:
        Rejection: the revision is compacted or in the future, or the answer is too large.
    """
    if op.revision > 0:
        check_revision(space, op.revision)
    packed = space.packed
    others = packed.count_of(op.key, high_of(op.range_end)) if packed.count and op.range_end else 0
    kvs, count = _read_unpacked(space, op, others)
    if others:
        # A refusal names the number of keys found, which must not depend on what is packed.
        is_capped = _is_now(space, op) and _is_last_by_key(op)
        want = _most(op) if is_capped else op.limit + 1 if op.limit else others
        found = _run(_with_packed(packed, op, kvs, want), None)
        assert found is not None
        kvs = found[-want:] if is_capped else found
    return _finish(space, op, kvs, count + others)


def _is_now(space: Keyspace, op: Range) -> bool:
    return op.revision <= 0 or (op.revision == space.revision and not space.pending)


def _read_unpacked(space: Keyspace, op: Range, packed_count: int) -> tuple[list[KeyValue], int]:
    if _is_now(space, op):
        return _read_now(space, op, packed_count)
    return _read_past(space, op, op.revision)


def _with_packed(packed: PackedKeys, op: Range, kvs: list[KeyValue], want: int) -> Search:
    """Add the packed keys that can be part of the answer: `want` of them, if it needs all keys."""
    if op.count_only:
        return kvs
    limit = _fetch_limit(op)
    if limit is None:
        return merged(kvs, (yield from search(packed, op, want)))
    end = next_bytes(kvs[-1].key) if len(kvs) == limit else op.range_end
    return merged(kvs, (yield from search(packed, Range(op.key, end), limit)))[:limit]


def _run(steps: Search, steps_max: int | None) -> list[KeyValue] | None:
    """Continue a search; return its result, or None if it needs more steps."""
    try:
        for _ in repeat(None) if steps_max is None else range(steps_max):
            next(steps)
    except StopIteration as end:
        found: list[KeyValue] = end.value
        return found
    return None


def check_revision(space: Keyspace, at: int) -> None:
    """Refuse to read a revision that is not kept.

    Raises:
        Rejection: it is compacted or in the future.
    """
    if at > space.revision:
        detail = f"{at}; the newest is {space.revision}"
        raise Rejection(ErrorCode.FUTURE_REVISION, detail)
    if at < space.history.compact_revision:
        detail = f"{at}; compacted up to {space.history.compact_revision}"
        raise Rejection(ErrorCode.COMPACTED, detail)


def _fetch_limit(op: Range) -> int | None:
    """Return how many keys must be read, None for all.

    One more than the limit is needed for `more`; one more than an answer may contain, to refuse it.
    """
    in_key_order = op.sort_order is SortOrder.ASCEND and op.sort_target is SortTarget.KEY
    if has_filters(op) or (op.sort_order and not in_key_order):
        return None
    return _most(op)


def _is_last_by_key(op: Range) -> bool:
    """Whether the last few keys in key order are requested."""
    is_last = op.limit and op.sort_order is SortOrder.DESCEND and not op.sort_target
    return bool(is_last) and not has_filters(op)


def _read_now(space: Keyspace, op: Range, packed_count: int) -> tuple[list[KeyValue], int]:
    """Return the keys read, in key order, and the count of the range; of a range only unpacked."""
    latest = space.latest
    if not op.range_end:
        kv = space.current(op.key)
        return ([], 0) if kv is None else ([kv], 1)
    high = high_of(op.range_end)
    if op.count_only:
        return [], space.live.count(op.key, high)
    limit = _fetch_limit(op)
    if _is_last_by_key(op):
        keys = space.live.slice_last(op.key, high, _most(op))
        keys.reverse()
        return [latest[key] for key in keys], space.live.count(op.key, high)
    if limit is None and wants_an_end(op):
        count = space.live.count(op.key, high)
        if count > FEW_KEYS and (found := space.orders.find(space, op)) is not None:
            return found, count
    keys = space.live.slice(op.key, high, limit)
    count = len(keys) if limit is None or len(keys) < limit else space.live.count(op.key, high)
    if limit is None and not op.limit and not has_filters(op):
        check_count(count + packed_count)
    return [latest[key] for key in keys], count


def _read_past(space: Keyspace, op: Range, at: int) -> tuple[list[KeyValue], int]:
    """Like `_read_now`, at an earlier revision."""
    if not op.range_end:
        kv = space.value_at(op.key, at)
        return ([], 0) if kv is None else ([kv], 1)
    high = high_of(op.range_end)
    if op.count_only:
        return [], _count_past(space, op.key, high, at)
    limit = _fetch_limit(op)
    found: list[KeyValue] = []
    for key in _candidates(space, op.key, high):
        kv = space.value_at(key, at)
        if kv is not None:
            found.append(kv)
            if len(found) == limit:
                return found, _count_past(space, op.key, high, at)
    return found, len(found)


def _candidates(space: Keyspace, low: bytes, high: bytes | None) -> Iterator[bytes]:
    """Yield the live and deleted keys of a range in order, without building long lists."""
    following: bytes | None = low
    while following is not None:
        keys, following = _block(space, following, high, _BLOCK_KEYS)
        yield from keys


def _block(
    space: Keyspace, low: bytes, high: bytes | None, keys_max: int
) -> tuple[list[bytes], bytes | None]:
    """Return the first live and deleted keys of a range, and where to continue; None at its end."""
    live = space.live.slice(low, high, keys_max)
    deleted = space.deleted_keys(low, high, keys_max)
    keys = sorted({*live, *deleted}) if deleted else live
    ends = [some[-1] for some in (live, deleted) if len(some) == keys_max]
    if not ends:
        return keys, None
    return keys[: bisect_right(keys, min(ends))], next_bytes(min(ends))


def _count_past(space: Keyspace, low: bytes, high: bytes | None, at: int) -> int:
    """Return the number of keys of a range at an earlier revision."""
    history = space.history
    now = space.live.count(low, high)
    changes = space.revision - at
    if at < history.bulky_revision:
        changes += history.change_count(history.bulky_revision)
    if space.pending or now + space.deleted_count(low, high) <= changes:
        existing = (space.value_at(key, at) for key in _candidates(space, low, high))
        return sum(kv is not None for kv in existing)
    seen: set[bytes] = set()
    for kv, before in history.changes_since(at + 1):
        key = kv.key
        if key in seen or key < low or (high is not None and key >= high):
            continue
        seen.add(key)
        now += (before is not None and before.version > 0) - (space.current(key) is not None)
    return now


def _finish(space: Keyspace, op: Range, kvs: list[KeyValue], count: int) -> RangeReply:
    """Filter, sort, limit and strip the keys that were read."""
    shown = space.shown_revision
    if op.count_only:
        return RangeReply(shown, (), False, count)
    kvs = passing(op, kvs)
    if sorts(op):
        sort(op, kvs)
    more = 0 < op.limit < len(kvs)
    if more:
        del kvs[op.limit :]
    if op.keys_only:
        kvs = [_nameplate(kv) for kv in kvs]
    if len(kvs) > _SIZE_CHECK_KEYS:
        check_count(len(kvs))
        check_bytes(kvs_bytes(kvs))
    return RangeReply(shown, tuple(kvs), more, count)


# --- in parts -----------------------------------------------------------------------------------


def read_in_parts(space: Keyspace, op: Range) -> Iterator[RangeReply | None]:
    """Answer a range read in parts, between which the store may change.

    Yields:
        None after each part, and finally the reply, with the revision at which it is consistent.

    Raises:
        Rejection: as `read_range` does.
    """
    is_end = op.revision <= 0 and wants_an_end(op)
    if is_end and _is_long_unpacked(space, op):
        order = space.orders.order_for(op)
        while not order.extend(space, PART_KEYS):
            yield None
    at = op.revision if op.revision > 0 else space.revision
    check_revision(space, at)
    packed = space.packed.frozen()
    if is_end or not _is_long_unpacked(space, op):
        found, count = _read_unpacked(space, op, 0)
    else:
        found, count = yield from _unpacked_in_parts(space, op, at, packed)
    steps = _with_packed(packed, op, found, _most(op))
    while (kvs := _run(steps, PART_BLOCKS)) is None:
        yield None
    reply = _finish(space, op, kvs, count + packed.count_of(op.key, high_of(op.range_end)))
    yield reply if op.revision > 0 else replace(reply, revision=at)


def _unpacked_in_parts(
    space: Keyspace, op: Range, at: int, packed: PackedKeys
) -> Generator[None, None, tuple[list[KeyValue], int]]:
    """Read and count the keys of a revision that are not in `packed`, the table as of now."""
    pinned = space.history.pin()
    try:
        found: list[KeyValue] = []
        count = 0
        following: bytes | None = op.key
        while following is not None:
            keys, following = _block(space, following, high_of(op.range_end), PART_KEYS)
            kvs = [kv for key in keys if (kv := space.value_at(key, at)) is not None]
            if packed.count:  # some may have been unpacked meanwhile
                kvs = [kv for kv in kvs if packed.get(kv.key) is None]
            count += len(kvs)
            if not op.count_only:
                _gather(op, found, kvs)
            yield None
    finally:
        space.history.unpin(pinned)
    return found, count


def _most(op: Range) -> int:
    return min(op.limit or limits.RANGE_LIMIT_MAX, limits.RANGE_LIMIT_MAX) + 1


def _gather(op: Range, found: list[KeyValue], kvs: list[KeyValue]) -> None:
    """Add the next keys, and keep only those that can be part of the answer."""
    found += passing(op, kvs)
    most = _most(op)
    if _fetch_limit(op) is None and sorts(op):
        if len(found) < 2 * most + PART_KEYS:
            return
        sort(op, found)  # stable, so that equal ones stay in key order
    del found[most:]


def is_long(space: Keyspace, op: Range) -> bool:
    """Whether a range read processes so many keys that it should be done in parts."""
    if not op.range_end:
        return False
    if space.packed.count and not op.count_only:
        high = high_of(op.range_end)
        if _is_now(space, op) and _is_refused(op, space.count(op.key, high)):
            return False
        if _run(_with_packed(space.packed, op, [], _most(op)), PART_BLOCKS) is None:
            return True
    return _is_long_unpacked(space, op)


def _is_refused(op: Range, count: int) -> bool:
    """Whether a read of the current keys is refused by their number alone."""
    is_all = _fetch_limit(op) is None and not op.limit and not has_filters(op)
    return is_all and count > limits.RANGE_LIMIT_MAX


def _is_long_unpacked(space: Keyspace, op: Range) -> bool:
    is_past = 0 < op.revision < space.revision
    if not (is_past or (_fetch_limit(op) is None and not op.count_only)):
        return False
    high = high_of(op.range_end)
    count = space.live.count(op.key, high)
    if not is_past:
        if wants_an_end(op):
            return count > FEW_KEYS and space.orders.find(space, op) is None
        return count > LONG_KEYS and not _is_refused(op, count) and not _is_last_by_key(op)
    count += space.deleted_count(op.key, high)
    since = space.revision - op.revision
    is_near = since <= LONG_KEYS and op.revision >= space.history.bulky_revision
    return count > LONG_KEYS and not (is_near and (_fetch_limit(op) or count) <= LONG_KEYS)


def _nameplate(kv: KeyValue) -> KeyValue:
    """Return a key without its value."""
    return KeyValue(
        kv.key, b"", kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.claims
    )
