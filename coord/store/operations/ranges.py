"""Reading ranges, with every option of etcd's Range.

Current keys are read from the sorted live keys. For an earlier revision, each live or deleted
candidate is followed back to that revision. The count uses the candidates or the history since
then, whichever is shorter. Long reads are done in parts, while the store continues.

Packed keys are the same at every revision whose history is in memory. They are searched separately.
A `Selection` gathers both kinds, so that no read holds much more than an answer may have. For an
older revision, all keys of the range are read in order, and the archive undoes their changes.
"""

from bisect import bisect_right
from collections.abc import Generator, Iterator
from heapq import nlargest, nsmallest
from itertools import chain, islice
from operator import itemgetter

from coord.errors import ErrorCode
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, RangeReply, SortOrder
from coord.store.budget import SMALL_SCAN_KEYS, Account
from coord.store.mvcc.by_number import wants_an_end
from coord.store.mvcc.history import Record, growth_by
from coord.store.mvcc.keyspace import Keyspace
from coord.store.packed.search import search
from coord.store.packed.table import PackedKeys
from coord.store.rejection import Rejection
from coord.store.scan import next_bytes
from coord.store.selection import (
    SORT_KEY,
    Selection,
    has_filters,
    needs_values,
    passing,
    sort,
    sorts,
    takes_first_keys,
)
from coord.store.sizes import check_bytes, check_count, kvs_bytes
from coord.store.spans import high_of

_BLOCK_KEYS = 256  # keys read together at an old revision; deleted ones may need unpacking
_STEP_WORK = 16  # work per step of a search, in addition to the keys that it opens
PART_KEYS = 2048  # keys processed per part of a long read: a few milliseconds
PART_BLOCKS = 32  # the same for packed blocks; a read that opens more is long
FEW_KEYS = 1024  # smaller ranges are sorted each time, without an index
LONG_KEYS = 10_000  # a read that processes more keys is long


def read_range(space: Keyspace, op: Range) -> RangeReply:
    """Answer a range read, and charge it to the account.

    Raises:
        Rejection: the revision is compacted or in the future, or the budget is exceeded.
    """
    is_plain = not (op.revision or op.sort_order or op.sort_target or has_filters(op))
    if is_plain and (reply := _read_plainly(space, op)):
        return reply
    if op.revision > 0:
        check_revision(space, op.revision)
    account = space.account
    is_now = _is_now(space, op)
    if op.range_end:
        kvs, count = _select(space, op, is_now)
        account.charge_scan(_scanned_keys(space, op, is_now, count))
    else:
        kv = space.current(op.key) if is_now else _value_at(space, op.key, op.revision)
        kvs, count = ([], 0) if kv is None else (passing(op, [kv]), 1)
    try:
        reply = _finish(account, op, kvs, space.shown_revision, count)
    except Rejection:
        if account.budget is None and op.range_end:
            _refuse_with_size(space, op, is_now)
        raise
    account.charge_answer(reply.kvs)
    return reply


def _read_plainly(space: Keyspace, op: Range) -> RangeReply | None:
    """Answer a read of current keys in their order; None if they are packed, or too many."""
    account = space.account
    if op.range_end:
        high = high_of(op.range_end)
        if space.packed.count and space.packed.count_of(op.key, high):
            return None
        if op.count_only:
            return RangeReply(space.shown_revision, (), False, space.live.count(op.key, high))
        most = min(op.limit or FEW_KEYS, FEW_KEYS, account.reply_keys)
        keys = space.live.slice(op.key, high, most)
        count = len(keys) if len(keys) < most else space.live.count(op.key, high)
        if most < min(count, op.limit or count):
            return None
        space.meter.spend(len(keys))
        kvs = tuple(map(space.latest.__getitem__, keys))
        if op.keys_only:
            kvs = tuple(map(_nameplate, kvs))
        if (size_bytes := kvs_bytes(kvs)) > account.reply_bytes:
            return None
    elif op.keys_only or op.count_only:
        return None
    elif (kv := space.current(op.key)) is None:
        return RangeReply(space.shown_revision)
    else:
        kvs = (kv,)
        count = 1
        size_bytes = len(kv.key) + len(kv.value)
    account.charge_answer(kvs, size_bytes)
    return RangeReply(space.shown_revision, kvs, count > len(kvs), count)


def _is_now(space: Keyspace, op: Range) -> bool:
    return op.revision <= 0 or (op.revision == space.revision and not space.pending)


def _is_archived(space: Keyspace, revision: int) -> bool:
    """Whether a read at a revision needs the archive."""
    history = space.history
    return revision >= max(history.compact_revision, 1) and not history.can_read(revision)


def _value_at(space: Keyspace, key: bytes, at: int) -> KeyValue | None:
    if not _is_archived(space, at):
        return space.value_at(key, at)
    return space.archive.value_at(key, at, space.value_at(key, space.archive.last))


def slices_at(space: Keyspace, low: bytes, high: bytes | None, at: int) -> Iterator[list[KeyValue]]:
    """Return all keys of a range at a kept revision in order, some at a time.

    Callers that let the store go on in between must pin the history at once.
    """
    if _is_archived(space, at):
        archive = space.archive
        return archive.slices_at(low, high, at, slices_at(space, low, high, archive.last))
    return space.packed.frozen().beside(past_slices(space, low, high, at), low, high)


def _count_archived(space: Keyspace, op: Range) -> int:
    low = op.key
    high = high_of(op.range_end)
    archive = space.archive
    count = _count_past(space, low, high, archive.last) + space.packed.count_of(low, high)
    return count - archive.growth(low, high, op.revision)


def _select_archived(space: Keyspace, selection: Selection) -> Iterator[None]:
    """Add the keys that a selection needs of an archived revision; yield after each part."""
    op = selection.op
    meter = space.meter
    if op.count_only:
        return
    pinned = space.history.pin()
    began = meter.work
    try:
        for kvs in slices_at(space, op.key, high_of(op.range_end), op.revision):
            selection.add(kvs)
            if selection.last is not None and not sorts(selection.order):
                break
            if meter.work - began >= PART_KEYS:
                yield None
                began = meter.work
    finally:
        space.history.unpin(pinned)


def _select(space: Keyspace, op: Range, is_now: bool) -> tuple[list[KeyValue], int]:
    """Return the keys that the answer needs, as `Selection.result`, and the count of the range."""
    if not is_now and _is_archived(space, op.revision):
        selection = Selection(op, space.account, space.meter)
        for _ in _select_archived(space, selection):
            pass
        return selection.result(), _count_archived(space, op)
    packed = space.packed
    high = high_of(op.range_end)
    packed_count = packed.count_of(op.key, high) if packed.count else 0
    unpacked_count = _count_unpacked(space, op, is_now)
    if op.count_only or not unpacked_count + packed_count:
        return [], unpacked_count + packed_count
    if is_now and _is_refused(space, op, unpacked_count + packed_count):
        space.account.check_answer(unpacked_count + packed_count)
    if is_now and not packed_count and (takes_first_keys(op) or _is_last_by_key(op)):
        return _first_or_last(space, op), unpacked_count  # the usual case, which copies no value
    selection = Selection(op, space.account, space.meter)
    _select_unpacked(space, selection, is_now, unpacked_count)
    for _ in search(packed, selection) if packed_count else ():
        space.meter.spend(_STEP_WORK)
    return selection.result(), unpacked_count + packed_count


def _scanned_keys(space: Keyspace, op: Range, is_now: bool, count: int) -> int:
    """Return the charge for the keys that a read looks at beside those of its answer."""
    if op.count_only or takes_first_keys(op) or (is_now and _is_last_by_key(op)):
        if is_now:
            return 0
        return count if space.pending else min(count, space.revision - op.revision)
    return min(count, SMALL_SCAN_KEYS) if is_now and wants_an_end(op) else count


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


def _is_last_by_key(op: Range) -> bool:
    """Whether the last few keys in key order are requested."""
    is_last = op.limit and op.sort_order is SortOrder.DESCEND and not op.sort_target
    return bool(is_last) and not has_filters(op)


def _count_unpacked(space: Keyspace, op: Range, is_now: bool) -> int:
    high = high_of(op.range_end)
    return (
        space.live.count(op.key, high) if is_now else _count_past(space, op.key, high, op.revision)
    )


def _select_unpacked(space: Keyspace, selection: Selection, is_now: bool, count: int) -> None:
    """Add the unpacked keys that a selection needs, of the `count` in its range."""
    op = selection.op
    if is_now:
        slices = _present_slices(space, op, count)
    else:
        slices = past_slices(space, op.key, high_of(op.range_end), op.revision)
    for kvs in slices:
        selection.add(kvs)
        if selection.last is not None and not sorts(selection.order):
            break


def _first_or_last(space: Keyspace, op: Range) -> list[KeyValue]:
    """Return the first unpacked keys of a read's range, or the last ones if it descends."""
    take = space.live.slice_last if op.sort_order is SortOrder.DESCEND else space.live.slice
    keys = take(op.key, high_of(op.range_end), _most(space, op))
    space.meter.spend(len(keys))
    return list(map(space.latest.__getitem__, keys))


def _present_slices(space: Keyspace, op: Range, count: int) -> Iterator[list[KeyValue]]:
    """Yield those of the `count` unpacked keys of a read's range that it may need."""
    high = high_of(op.range_end)
    if takes_first_keys(op) or _is_last_by_key(op):
        yield _first_or_last(space, op)
    elif (
        count > FEW_KEYS
        and wants_an_end(op)
        and (ordered_kvs := space.orders.find(space, op)) is not None
    ):
        yield ordered_kvs
    else:
        yield from space.unpacked_slices(op.key, high)


def past_slices(
    space: Keyspace, low: bytes, high: bytes | None, at: int
) -> Iterator[list[KeyValue]]:
    """Yield the keys of a range at a kept revision in order, without those that are packed.

    Callers that let the store go on in between must pin the history.
    """
    following: bytes | None = low
    while following is not None:
        keys, following = _block(space, following, high, min(_BLOCK_KEYS, PART_KEYS))
        space.meter.spend(len(keys))
        yield [kv for key in keys if (kv := space.value_at(key, at)) is not None]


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
    pending = space.pending_record()
    changes = space.revision - at + pending.single_count
    if (
        at < history.bulky_revision
        and type(bulky := history.entry(history.bulky_revision)) is Record
    ):
        changes += bulky.single_count
    # Take the cheaper way: look up each candidate key, or undo the changes since that revision.
    if now + space.deleted_count(low, high) <= changes:
        return sum(map(len, past_slices(space, low, high, at)))
    for revision in range(at + 1, space.revision + 2):
        entry = pending if revision > space.revision else history.entry(revision)
        if type(entry) is Record:
            space.meter.spend(1 + entry.single_count)
            now -= entry.growth(low, high)
        elif type(entry) is KeyValue:
            space.meter.spend(1)
            now -= growth_by(entry, history.before(revision), low, high)
    return now


def _finish(
    account: Account, op: Range, kvs: list[KeyValue], revision: int, count: int
) -> RangeReply:
    """Sort, limit and strip the selected keys."""
    if op.count_only or not kvs:
        return RangeReply(revision, (), False, count)
    if sorts(op):
        sort(op, kvs)
    more = 0 < op.limit < len(kvs)
    if more:
        del kvs[op.limit :]
    shown = [_nameplate(kv) if kv.value else kv for kv in kvs] if op.keys_only else kvs
    if op.range_end:
        # Values that are only sorted take memory too.
        held = kvs if account.budget and needs_values(op) else shown
        account.check_answer(len(held), kvs_bytes(held))
    return RangeReply(revision, tuple(shown), more, count)


def _refuse_with_size(space: Keyspace, op: Range, is_now: bool) -> None:
    """Refuse a read with the exact size of its answer, as an entry without a budget must."""
    low = op.key
    high = high_of(op.range_end)

    def iter_matches() -> Iterator[KeyValue]:
        slices = (
            space.packed.beside(space.unpacked_slices(low, high), low, high)
            if is_now
            else slices_at(space, low, high, op.revision)
        )
        most = _most(space, op) if takes_first_keys(op) else None
        return islice(chain.from_iterable(passing(op, kvs) for kvs in slices), most)

    def size_of(kv: KeyValue) -> int:
        return len(kv.key) + (0 if op.keys_only else len(kv.value))

    count = size_bytes = 0
    for kv in iter_matches():
        count = count + 1
        size_bytes = size_bytes + size_of(kv)
    shown = min(count, op.limit or count)
    check_count(min(shown, _most(space, op)) if is_now and _is_last_by_key(op) else shown)
    if shown < count:
        field = SORT_KEY[op.sort_target]
        first = nlargest if op.sort_order is SortOrder.DESCEND else nsmallest
        sizes = first(shown, ((field(kv), size_of(kv)) for kv in iter_matches()), key=itemgetter(0))
        size_bytes = sum(map(itemgetter(1), sizes))
    check_bytes(size_bytes)


# --- in parts -----------------------------------------------------------------------------------


def read_in_parts(space: Keyspace, op: Range) -> Iterator[RangeReply | None]:
    """Answer a range read in parts, between which the store may change.

    Yields:
        None after each part, and finally the reply, with the revision at which it is consistent.

    Raises:
        Rejection: as `read_range` does.
    """
    while _is_archived(space, op.revision) and not space.archive.prepare(op.revision + 1):
        yield None
    if not op.range_end:
        yield read_range(space, op)
        return
    # A read of the first or last few keys by revision or version may need an index built first.
    is_end = op.revision <= 0 and wants_an_end(op)
    if is_end and _is_long_unpacked(space, op):
        order = space.orders.order_for(op)
        while not order.extend(space, PART_KEYS):
            yield None
    at = op.revision if op.revision > 0 else space.revision
    check_revision(space, at)
    packed = space.packed.frozen()
    account = space.account
    selection = Selection(op, account, space.meter)
    if _is_archived(space, at):
        count = _count_archived(space, op)
        yield from _select_archived(space, selection)
        yield _finish(account, op, selection.result(), space.revision, count)
        return
    if is_end or not _is_long_unpacked(space, op):
        count = _count_unpacked(space, op, _is_now(space, op))
        _select_unpacked(space, selection, _is_now(space, op), count)
    else:
        count = yield from _unpacked_in_parts(space, selection, at, packed)
    if not op.count_only:
        yield from islice(search(packed, selection), PART_BLOCKS, None, PART_BLOCKS)
    count += packed.count_of(op.key, high_of(op.range_end))
    yield _finish(account, op, selection.result(), space.revision if op.revision > 0 else at, count)


def _unpacked_in_parts(
    space: Keyspace, selection: Selection, at: int, packed: PackedKeys
) -> Generator[None, None, int]:
    """Select and count the keys of a revision that are not in `packed`, the table as of now."""
    op = selection.op
    meter = space.meter
    pinned = space.history.pin()
    try:
        count = 0
        began = meter.work
        for kvs in past_slices(space, op.key, high_of(op.range_end), at):
            if packed.count:  # some may have been unpacked meanwhile
                kvs = [kv for kv in kvs if packed.get(kv.key) is None]
            count += len(kvs)
            if not op.count_only:
                selection.add(kvs)
            if meter.work - began >= PART_KEYS:
                yield None
                began = meter.work
    finally:
        space.history.unpin(pinned)
    return count


def _most(space: Keyspace, op: Range) -> int:
    """Return how many keys a read must fetch: one more than its answer may have.

    The extra key shows whether to set `more`, or to refuse the answer as too large.
    """
    keys_max = space.account.reply_keys
    return min(op.limit or keys_max, keys_max) + 1


def is_long(space: Keyspace, op: Range) -> bool:
    """Whether a range read processes so many keys that it should be done in parts."""
    if op.revision and not op.claimed and _is_archived(space, op.revision):
        return _is_long_archived(space, op)
    if not op.range_end:
        return False
    if space.packed.count and not op.count_only:
        high = high_of(op.range_end)
        if _is_now(space, op) and _is_refused(space, op, space.count(op.key, high)):
            return False
        steps = search(space.packed, Selection(op, space.account, space.meter))
        if len([*islice(steps, PART_BLOCKS)]) == PART_BLOCKS:
            return True
    return _is_long_unpacked(space, op)


def _is_long_archived(space: Keyspace, op: Range) -> bool:
    archive = space.archive
    if not op.range_end:
        kv = space.current(op.key)
        is_unchanged = kv is not None and kv.mod_revision <= op.revision
        return not (is_unchanged or archive.prepare(op.revision + 1))
    low = op.key
    high = high_of(op.range_end)
    return (
        not archive.prepare(op.revision + 1)
        or space.count(low, high) + space.deleted_count(low, high) > PART_KEYS
        or archive.change_count(low, high, op.revision) > PART_BLOCKS
    )


def _is_refused(space: Keyspace, op: Range, count: int) -> bool:
    """Whether a read of the current keys is refused by their number alone."""
    is_over = not op.limit and count > space.account.reply_keys
    return is_over and not (takes_first_keys(op) or has_filters(op))


def _is_long_unpacked(space: Keyspace, op: Range) -> bool:
    is_past = 0 < op.revision < space.revision
    if not is_past and (takes_first_keys(op) or op.count_only):
        return False
    high = high_of(op.range_end)
    count = space.live.count(op.key, high)
    if not is_past:
        if wants_an_end(op):
            return count > FEW_KEYS and space.orders.find(space, op) is None
        return count > LONG_KEYS and not _is_refused(space, op, count) and not _is_last_by_key(op)
    count += space.deleted_count(op.key, high)
    since = space.revision - op.revision
    is_near = since <= LONG_KEYS and op.revision >= space.history.bulky_revision
    return count > LONG_KEYS and not (
        is_near and takes_first_keys(op) and _most(space, op) <= LONG_KEYS
    )


def _nameplate(kv: KeyValue) -> KeyValue:
    """Return a key without its value."""
    return KeyValue(
        kv.key, b"", kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.claims
    )
