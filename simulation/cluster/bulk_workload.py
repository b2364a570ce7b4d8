"""The requests of a client that fills a large prefix, and makes the store work hard on it."""

from random import Random

from coord.protocol.requests import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    LeaseGrant,
    LeaseRevoke,
    Put,
    Range,
    Reply,
    SortOrder,
    SortTarget,
    Txn,
)
from simulation.cluster.faults import Load
from simulation.cluster.workload import PlannedRead, PlannedRequest, PlannedWrite, Workload

BULK_KEYS = 512
_BATCH_KEYS = 32
_VALUE_BYTES = 400
_TRANSFER_KEYS = 128
_LEASE = 7
_MISSING_LEASE = 8
_LEASE_TTL_MS = 10**9  # outlives the run, so that its keys are packed


def _key(number: int) -> bytes:
    return b"z/%05d" % number


class BulkWorkload(Workload):
    """Draws the requests for one kind of load; its client must have a single lane."""

    def __init__(self, name: str, rng: Random, load: Load) -> None:
        super().__init__(name, 1, rng)
        self._load = load
        self._written = 0  # keys below this number have been acknowledged
        self._batch: PlannedRequest | None = None
        self._wants_lease = load is Load.RANGES and rng.random() < 0.3
        self._batch_lease = 0

    def next(self) -> PlannedRequest:
        """See Workload."""
        if self._wants_lease:
            self._wants_lease = False
            return PlannedWrite(LeaseGrant(_LEASE_TTL_MS, _LEASE))
        if self._load is Load.BACKLOG:
            drain = PlannedWrite(
                DeleteRange(_key(0), _key(self._rng.randint(1, self._written + 1)))
            )
            return drain if self._rng.random() < 0.04 else self._next_batch()
        if self._load is Load.TRANSFER:
            return self._next_batch() if self._written < _TRANSFER_KEYS else self._put()
        return self._next_batch() if self._written < BULK_KEYS else self._expensive()

    def observe(self, planned: PlannedRequest, reply: Reply) -> None:
        """See Workload."""
        super().observe(planned, reply)
        if planned is self._batch:
            self._written += _BATCH_KEYS
        elif isinstance(planned.op, LeaseGrant):
            self._batch_lease = _LEASE

    def _next_batch(self) -> PlannedRequest:
        numbers = range(self._written, self._written + _BATCH_KEYS)
        puts = [Put(_key(n), self._bulk_value(), lease=self._batch_lease) for n in numbers]
        self._batch = PlannedWrite(Txn((), tuple(puts)))
        return self._batch

    def _bulk_value(self) -> bytes:
        """Return a value; only those for large ranges become smaller when they are packed."""
        if self._load is Load.RANGES:
            return (b"%d" % self._rng.randrange(100)).ljust(_VALUE_BYTES, b".")
        return self._rng.randbytes(_VALUE_BYTES)

    def _expensive(self) -> PlannedRequest:
        rng = self._rng
        mark = Put(b"m/a", self._value())
        fail = Put(b"m/a", b"", lease=_MISSING_LEASE)
        delete = DeleteRange(*self._span())
        weights: dict[PlannedRequest, float] = {
            PlannedRead(self._read()): 4,
            PlannedWrite(Txn((), (mark, self._read()))): 3,
            PlannedWrite(Txn((self._compare(),), (mark,))): 3,
            PlannedWrite(Txn((), (delete, fail))): 2,
            PlannedWrite(Txn((), (delete, self._read()))): 0.5,
            PlannedWrite(delete): 1.5,
            PlannedWrite(LeaseRevoke(_LEASE)): 0.5,
            PlannedWrite(Put(_key(rng.randrange(BULK_KEYS)), self._bulk_value())): 3,
        }
        return rng.choices(list(weights), list(weights.values()))[0]

    def _span(self) -> tuple[bytes, bytes]:
        some = sorted(self._rng.sample(range(BULK_KEYS), 2))
        low, high = self._rng.choice((some, [0, BULK_KEYS]))
        return _key(low), _key(high)

    def _read(self) -> Range:
        rng = self._rng

        def bound() -> int:
            return rng.randint(1, self.revision) if rng.random() < 0.2 else 0

        return Range(
            *self._span(),
            limit=rng.choice((0, 0, 1, 10)),
            revision=rng.choice((0, 0, max(1, self.revision - rng.randrange(3)))),
            sort_order=rng.choice(tuple(SortOrder)),
            sort_target=rng.choice(tuple(SortTarget)),
            keys_only=rng.random() < 0.2,
            count_only=rng.random() < 0.15,
            min_mod_revision=bound(),
            max_mod_revision=bound(),
            min_create_revision=bound(),
            max_create_revision=bound(),
            value_prefix=rng.choice((b"", b"", b"1", b"42")),
        )

    def _compare(self) -> Compare:
        """Return a compare of a range that mostly holds, so that it cannot stop early."""
        rng = self._rng
        low, high = self._span()
        tests: tuple[tuple[CompareTarget, CompareResult, int | bytes], ...] = (
            (CompareTarget.MOD, CompareResult.LESS, self.revision + 1 - rng.randrange(4)),
            (CompareTarget.VERSION, CompareResult.EQUAL, 1),
            (CompareTarget.CREATE, CompareResult.NOT_EQUAL, rng.randint(1, self.revision)),
            (CompareTarget.VALUE, CompareResult.GREATER, b"/"),
            (CompareTarget.LEASE, CompareResult.EQUAL, self._batch_lease),
        )
        return Compare(low, *rng.choice(tests), range_end=high)
