"""Random operations on a store with few keys and leases, so that they often conflict."""

from random import Random
from typing import Any

from coord.protocol.requests import (
    Claim,
    Column,
    Compact,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    ForEach,
    GiveBack,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseList,
    LeaseRevoke,
    LeaseTimeToLive,
    Put,
    Range,
    SetAlarm,
    SortOrder,
    SortTarget,
    Txn,
)
from simulation.cluster.checks.reference_store import DumbStore

KEYS = [
    b"a", b"a\0", b"ab", b"b", b"c/1", b"c/2", b"q/1", b"q/2", b"q/3", b"q/4", b"r/1", b"r/2",
    b"\xff", b"\xff\xff",
]  # fmt: skip
PREFIXES = [b"q/", b"c/", b"r/", b"a"]
ENDS = [b"", b"", b"\0", b"a\0", b"b", b"c0", b"q0", b"q/3", b"s", b"\xff\xff"]


class Draws:
    """Draws operations that are likely to have an effect in the current state of the store.

    `twin` is the reference model of that store, from which existing keys and leases are chosen.
    """

    def __init__(self, random: Random, twin: DumbStore) -> None:
        self._random = random
        self._twin = twin

    def _one(self, choices: list[Any]) -> Any:
        return choices[self._random.randrange(len(choices))]

    def _often(self, outcome: Any, instead: Any, odds: int = 3) -> Any:
        """Return `outcome`, except that once in `odds` times return `instead`."""
        return instead if self._random.randrange(odds) == 0 else outcome

    def key(self) -> bytes:
        """A possible name, or that of an existing key."""
        return bytes(self._one(self._often(KEYS, sorted(self._twin.keys) or KEYS)))

    def lease(self) -> int:
        """Usually an existing lease."""
        return int(self._one([*sorted(self._twin.leases), 1, 2]))

    def revision(self) -> int:
        """The current revision, or any other, compacted or not."""
        newest = self._twin.revision
        return int(self._often(0, self._random.randrange(-1, newest + 2)))

    def write(self) -> Any:
        """Any write operation except those for writers."""
        kinds = [
            self.put, self.put, self.put, self.delete, self.txn, self.txn, self.claim,
            self.give_back, self.grant, self.revoke, self.keep_alive, self.compact, self.alarm,
        ]  # fmt: skip
        return self._one(kinds)()

    def put(self) -> Put:
        """A put with random options."""
        if self._often(False, True, 12):
            return self.put_claimed()
        flags = [self._often(False, True, 6) for _ in range(4)]
        flags.append(self._often(False, True, 30))
        value = b"%d" % self._random.randrange(4)
        return Put(self.key(), value, self._often(0, self.lease()), *flags)

    def put_claimed(self) -> Put:
        """A put that creates a claimed key."""
        source = self._one(PREFIXES[:3])
        target = PREFIXES[3]
        return Put(target, b"c", self.lease(), sequence=True, claimed_from=source)

    def delete(self) -> DeleteRange:
        """A delete of a key or a range."""
        end = self._often(b"", self._one(ENDS))
        return DeleteRange(self.key(), end, self._often(False, True))

    def claim(self) -> Claim:
        """A claim between prefixes that do not overlap."""
        source = self._one(PREFIXES[:3])
        target = self._one([prefix for prefix in PREFIXES if prefix != source])
        return Claim(source, target, self.lease(), self._one([1, 1, 2, 5]))

    def give_back(self) -> GiveBack:
        """The end of a claim, which may not exist."""
        claimed = [self._twin.keys[key] for key in sorted(self._twin.origins)]
        if claimed and self._random.randrange(4):
            kv = self._one(claimed)
            return GiveBack(kv.key, kv.create_revision)
        return GiveBack(self.key(), self._random.randrange(self._twin.revision + 1))

    def for_each(self) -> ForEach:
        """Sequenced rows, or fenced ones, whose keys mostly exist and whose fences mostly hold."""
        random = self._random
        keys = self._twin.keys
        prefixes = random.sample([*PREFIXES, b"q/", b"ab"], random.randint(1, 3))
        first = prefixes[0]
        known = {key.removeprefix(first) for key in keys if key.startswith(first) and key != first}
        items = random.sample([*sorted(known), b"1", b"2", b"5"], random.randint(1, 3))
        values = tuple(b"%d" % random.randrange(4) for _ in items)
        is_fenced = self._often(True, False)
        columns = tuple(
            Column(prefix, delete=True)
            if is_fenced and random.randrange(2)
            else Column(
                prefix, self._often(values, ()) if at else values, self._often(0, self.lease())
            )
            for at, prefix in enumerate(prefixes)
        )
        if not is_fenced:
            return ForEach(columns)
        kvs = [keys.get(first + item) for item in items]
        fences = tuple(self._often(kv.create_revision if kv else 0, 2, 12) for kv in kvs)
        target = self._often(CompareTarget.CREATE, CompareTarget.MOD)
        return ForEach(columns, tuple(items), fences, target)

    def compare(self) -> Compare:
        """A compare, whose value nearly always has the right type."""
        target = self._one([target for target in CompareTarget if target is not CompareTarget.SUM])
        result = self._one(list(CompareResult))
        is_value = target is CompareTarget.VALUE
        if self._random.randrange(40) == 0:
            is_value = not is_value
        value: bytes | int = self._random.randrange(self._twin.revision + 1)
        if is_value:
            value = b"%d" % self._random.randrange(4)
        elif target in (CompareTarget.VERSION, CompareTarget.COUNT):
            if target is CompareTarget.COUNT and self._twin.revision % 2:
                target = CompareTarget.SUM
            value = self._random.randrange(3)
        return Compare(self.key(), target, result, value, self._often(b"", self._one(ENDS)))

    def txn(self, depth: int = 0) -> Txn:
        """A transaction, sometimes nested."""
        lists = [[self._txn_op(depth) for _ in range(self._random.randrange(4))] for _ in "ab"]
        compares = [self.compare() for _ in range(self._random.randrange(3))]
        return Txn(tuple(compares), tuple(lists[0]), tuple(lists[1]))

    def _txn_op(self, depth: int) -> Any:
        kinds = [self.put, self.put, self.delete, self.range, self.claim, self.give_back]
        if depth < 3 and self._random.randrange(4) == 0:
            return self.txn(depth + 1)
        return self._one([*kinds, self.for_each])()

    def grant(self) -> LeaseGrant:
        """A lease with a short time to live."""
        ttl_ms = self._one([0, 100, 500, 2000, 10**15])
        return LeaseGrant(ttl_ms, self._often(0, self.lease()))

    def revoke(self) -> LeaseRevoke:
        """The end of a lease."""
        return LeaseRevoke(self.lease())

    def keep_alive(self) -> LeaseKeepAlive:
        """A renewal."""
        return LeaseKeepAlive(self.lease())

    def compact(self) -> Compact:
        """A compaction, rarely of the whole history."""
        newest = self._twin.revision
        oldest = self._twin.compact_revision
        return Compact(self._random.randrange(oldest, max(oldest, newest - 3) + 1))

    def alarm(self) -> SetAlarm:
        """An alarm, cleared more often than raised."""
        return SetAlarm(self._one([1, 2]), self._often(False, True, 12))

    def range(self) -> Range:
        """A range read with random options."""
        bounds = [self._often(0, self._random.randrange(self._twin.revision + 1), 6)
                  for _ in range(4)]  # fmt: skip
        return Range(
            self.key(),
            self._often(self._one(ENDS), b"\0"),
            self._often(0, self._random.randrange(4)),
            self.revision(),
            self._often(SortOrder.NONE, self._one(list(SortOrder))),
            self._often(SortTarget.KEY, self._one(list(SortTarget))),
            self._often(False, True, 8),
            self._often(False, True, 8),
            min_mod_revision=bounds[0],
            max_mod_revision=bounds[1],
            min_create_revision=bounds[2],
            max_create_revision=bounds[3],
            value_prefix=self._often(b"", b"%d" % self._random.randrange(4), 6),
        )

    def read(self) -> Any:
        """Any read operation."""
        kind = self._random.randrange(8)
        if kind == 3 and self._twin.origins:
            return Range(self._one(sorted(self._twin.origins.values())), claimed=True)
        if kind == 0:
            return LeaseTimeToLive(self.lease(), bool(self._random.randrange(2)))
        if kind == 1:
            return LeaseList()
        if kind == 2:
            ranges = tuple(self.range() for _ in range(2))
            return Txn((self.compare(),), ranges, (Txn((), ranges, ()),))
        return self.range()
