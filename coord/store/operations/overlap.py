"""Finds keys that a transaction would put twice, or put and delete, which etcd forbids.

Within one branch no key may be put twice, nor put and deleted, nested branches included. Deletes
may overlap each other. Only one branch of a transaction runs, so both may use the same key. As in
etcd, it is not detected if a later nested transaction deletes the put of an earlier one. Sequenced
puts create unique names, and claims and give-backs skip keys written by the transaction, so they
are not checked.
"""

from bisect import bisect_right

from coord.protocol.expansion import expand_all
from coord.protocol.requests import DeleteRange, ForEach, Put, Txn, TxnOp
from coord.store.spans import high_of


class _Duplicate(Exception):
    """Carries the key that was found."""

    def __init__(self, key: bytes) -> None:
        super().__init__(key)
        self.key = key


def find_duplicate(op: Txn) -> bytes | None:
    """Return a key that breaks the rule, None if there is none."""
    puts: list[bytes] = []
    deletes: list[bytes] = []
    if _collect_keys(op, puts, deletes):
        # Large batches rarely use a key twice, and this is much faster than checking each branch.
        distinct_puts = set(puts)
        if len(distinct_puts) == len(puts) and distinct_puts.isdisjoint(deletes):
            return None
    op = expand_all(op)
    try:
        for branch in (op.success, op.failure):
            _check(branch)
    except _Duplicate as duplicate:
        return duplicate.key
    return None


def _collect_keys(op: Txn, puts: list[bytes], deletes: list[bytes]) -> bool:
    """Add the keys of all branches to the lists; return False if a range is deleted."""
    for branch in (op.success, op.failure):
        for step in branch:
            if type(step) is Put:
                if not (step.sequence or step.same_sequence):
                    puts.append(step.key)
            elif type(step) is DeleteRange:
                if step.range_end:
                    return False
                deletes.append(step.key)
            elif type(step) is ForEach:
                for column in step.columns:
                    (deletes if column.delete else puts).extend(_keys(column.prefix, step))
            elif type(step) is Txn and not _collect_keys(step, puts, deletes):
                return False
    return True


def _keys(prefix: bytes, op: ForEach) -> list[bytes]:
    return [prefix + item for item in op.items]


class _Deletes:
    """The deleted keys and ranges, sorted for fast lookup."""

    def __init__(self) -> None:
        self._keys: set[bytes] = set()
        # Ranges that neither overlap nor touch, ascending.
        self._lows: list[bytes] = []
        self._highs: list[bytes | None] = []

    def __bool__(self) -> bool:
        return bool(self._keys or self._lows)

    def add(self, op: DeleteRange) -> None:
        """Add one operation."""
        if op.range_end:
            self._add_range(op.key, high_of(op.range_end))
        else:
            self._keys.add(op.key)

    def join(self, other: _Deletes) -> None:
        """Add the keys and ranges of `other`."""
        self._keys |= other._keys
        for low, high in zip(other._lows, other._highs, strict=True):
            self._add_range(low, high)

    def _add_range(self, low: bytes, high: bytes | None) -> None:
        """Add a range, and merge it with those that it touches."""
        lows = self._lows
        highs = self._highs
        first = bisect_right(lows, low)
        if first and ((existing_high := highs[first - 1]) is None or existing_high >= low):
            first -= 1
            low = lows[first]
        end = first
        while end < len(lows) and (high is None or lows[end] <= high):
            existing_high = highs[end]
            high = None if existing_high is None or high is None else max(existing_high, high)
            end += 1
        lows[first:end] = [low]
        highs[first:end] = [high]

    def check(self, key: bytes) -> None:
        """Raise if the key is deleted."""
        if key in self._keys:
            raise _Duplicate(key)
        index = bisect_right(self._lows, key) - 1
        if index >= 0:
            high = self._highs[index]
            if high is None or key < high:
                raise _Duplicate(key)


def _check(ops: tuple[TxnOp, ...]) -> tuple[set[bytes], _Deletes]:
    """Check a branch; return the keys that it puts and deletes, including nested ones."""
    deletes = _Deletes()
    if not ops:
        return set(), deletes
    for op in ops:
        if type(op) is DeleteRange:
            deletes.add(op)
    puts: set[bytes] = set()
    for op in ops:
        if type(op) is Txn:
            _join_nested(op, puts, deletes)
    for op in ops:
        if type(op) is Put and not (op.sequence or op.same_sequence):
            if op.key in puts:
                raise _Duplicate(op.key)
            deletes.check(op.key)
            puts.add(op.key)
    return puts, deletes


def _join_nested(op: Txn, puts: set[bytes], deletes: _Deletes) -> None:
    """Add a nested transaction's puts and deletes to those of the branch it is in."""
    then_puts, then_deletes = _check(op.success)
    else_puts, else_deletes = _check(op.failure)
    for key in sorted(then_puts | else_puts):
        if key in puts:
            raise _Duplicate(key)
        deletes.check(key)
    puts |= then_puts | else_puts
    for nested in (then_deletes, else_deletes):
        if nested:
            deletes.join(nested)
