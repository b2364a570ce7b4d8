"""The random requests of a simulated client: few keys, and unique values.

There are three separate groups of keys, each with its own checks: `r/` has plain registers, `l/`
keys with leases, `q/` and `c/` jobs that are claimed, completed and returned. No delete covers
several groups.
"""

from collections.abc import Callable
from itertools import accumulate
from random import Random

import attrs

from coord.protocol.requests import (
    Claim,
    ClaimReply,
    Column,
    Compact,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    ForEach,
    GiveBack,
    LeaseGrant,
    LeaseGrantReply,
    LeaseKeepAlive,
    LeaseKeepAliveReply,
    LeaseRevoke,
    LeaseTimeToLive,
    Put,
    PutReply,
    Range,
    RangeReply,
    ReadOp,
    Reply,
    SortOrder,
    SortTarget,
    TransferLeader,
    Txn,
    WriteOp,
)
from simulation.cluster.faults import ALL_REQUESTS, Requests

REGISTERS = b"r/"
LEASED = b"l/"
QUEUE = b"q/"
CLAIMS = b"c/"
_LEASES_HELD_MAX = 3
_CLAIMS_HELD_MAX = 6


@attrs.frozen
class PlannedWrite:
    """A write request."""

    op: WriteOp


@attrs.frozen
class PlannedRead:
    """A read request, and its consistency."""

    op: ReadOp
    serializable: bool = False


PlannedRequest = PlannedWrite | PlannedRead


class Workload:
    """The requests of one client, drawn one by one from what it knows at that time."""

    def __init__(
        self,
        name: str,
        keys: int,
        luck: Random,
        requests: Requests = ALL_REQUESTS,
        time_scale: float = 1.0,
    ) -> None:
        self._time_scale = time_scale
        self.name = name
        self._keys = keys
        self._rng = luck
        self._made = 0
        self._leases: list[int] = []
        self._claims: dict[bytes, int] = {}
        self._seen: dict[bytes, bytes | None] = {}
        self.revision = 1
        """The newest revision in any answer."""
        self._must_look = False
        kinds: tuple[tuple[float, Callable[[], PlannedRequest], Requests], ...] = (
            (18, self._put, Requests.REGISTERS),
            (18, self._get, Requests.REGISTERS),
            (4, self._delete, Requests.REGISTERS),
            (8, self._swap, Requests.REGISTERS),
            (4, self._two_puts, Requests.LISTS),
            (3, self._list, Requests.LISTS),
            (2, self._get_past, Requests.REGISTERS),
            (3, self._grant, Requests.LEASES),
            (5, self._put_leased, Requests.LEASES),
            (6, self._keep_alive, Requests.LEASES),
            (1, self._revoke, Requests.LEASES),
            (1, self._time_to_live, Requests.LEASES),
            (5, self._enqueue, Requests.JOBS),
            (6, self._claim, Requests.JOBS),
            (5, self._complete, Requests.JOBS),
            (2, self._give_back, Requests.JOBS),
            (0.7, self._compact, Requests.COMPACTIONS),
            (0.5, self._transfer, Requests.TRANSFERS),
        )
        chosen = [(weight, draw) for weight, draw, group in kinds if group in requests]
        self._weights = list(accumulate(weight for weight, _ in chosen))
        self._kinds = [draw for _, draw in chosen]

    def next(self) -> PlannedRequest:
        """Draw the next request."""
        if self._must_look:
            self._must_look = False
            return self._get()
        return self._rng.choices(self._kinds, cum_weights=self._weights)[0]()

    def observe(self, wish: PlannedRequest, reply: Reply) -> None:
        """Learn from an answer."""
        op = wish.op
        self.revision = max(self.revision, getattr(reply, "revision", 0))
        if isinstance(reply, LeaseGrantReply):
            self._leases.append(reply.lease)
            del self._leases[:-_LEASES_HELD_MAX]
        elif isinstance(reply, LeaseKeepAliveReply) and reply.ttl_ms == 0:
            self._drop_lease(reply.lease)
        elif isinstance(reply, ClaimReply):
            self._claims.update((kv.key, kv.create_revision) for kv in reply.kvs)
            while len(self._claims) > _CLAIMS_HELD_MAX:
                del self._claims[next(iter(self._claims))]
        elif isinstance(op, Range) and isinstance(reply, RangeReply) and not op.range_end:
            self._seen[op.key] = reply.kvs[0].value if reply.kvs else None
        elif isinstance(op, Put) and isinstance(reply, PutReply):
            self._seen[op.key] = op.value

    def refused(self) -> None:
        """The last request failed or has an unknown result: read something next."""
        self.read_next()

    def read_next(self) -> None:
        """Let the next request be a read."""
        self._must_look = True

    # --- registers --------------------------------------------------------------------------

    def _value(self) -> bytes:
        self._made += 1
        value = b"%s-%d" % (self.name.encode(), self._made)
        return value + b"." * self._rng.choice((0, 0, 0, 20, 300, 1_200))

    def _register(self) -> bytes:
        return REGISTERS + b"%d" % self._rng.randrange(self._keys)

    def _put(self) -> PlannedRequest:
        return PlannedWrite(Put(self._register(), self._value(), prev_kv=self._rng.random() < 0.2))

    def _get(self) -> PlannedRequest:
        stale = self._rng.random() < 0.2
        return PlannedRead(Range(self._register()), serializable=stale)

    def _delete(self) -> PlannedRequest:
        return PlannedWrite(DeleteRange(self._register()))

    def _swap(self) -> PlannedRequest:
        key = self._register()
        expected = self._seen.get(key)
        if expected is None:
            guard = Compare(key, CompareTarget.CREATE, CompareResult.EQUAL, 0)
        else:
            guard = Compare(key, CompareTarget.VALUE, CompareResult.EQUAL, expected)
        return PlannedWrite(Txn((guard,), (Put(key, self._value()),)))

    def _two_puts(self) -> PlannedRequest:
        first = b"m/a"
        second = b"m/b"
        value = self._value()
        ops = (Put(first, value), Put(second, value), Range(first))
        return PlannedWrite(Txn((), ops))

    def _list(self) -> PlannedRequest:
        rng = self._rng
        prefix = rng.choice((REGISTERS, LEASED, QUEUE, CLAIMS, b"m/"))
        op = Range(
            prefix,
            prefix[:-1] + b"0",
            limit=rng.choice((0, 0, 2)),
            sort_order=rng.choice(tuple(SortOrder)),
            sort_target=rng.choice((SortTarget.KEY, SortTarget.KEY, SortTarget.MOD)),
            keys_only=rng.random() < 0.1,
            count_only=rng.random() < 0.1,
        )
        return PlannedRead(op, serializable=rng.random() < 0.2)

    def _get_past(self) -> PlannedRequest:
        revision = max(1, self.revision - self._rng.randrange(40))
        return PlannedRead(Range(self._register(), revision=revision))

    def _compact(self) -> PlannedRequest:
        back = self._rng.choice((-2, 0, 1, 20, 60))
        return PlannedWrite(Compact(max(1, self.revision - back)))

    def _transfer(self) -> PlannedRequest:
        return PlannedRead(TransferLeader(0), serializable=True)

    # --- leases -----------------------------------------------------------------------------

    def _lease(self) -> int | None:
        return self._rng.choice(self._leases) if self._leases else None

    def _drop_lease(self, lease: int) -> None:
        if lease in self._leases:
            self._leases.remove(lease)

    def _grant(self) -> PlannedRequest:
        return PlannedWrite(
            LeaseGrant(round(self._time_scale * self._rng.choice((200, 600, 2_000))))
        )

    def _put_leased(self) -> PlannedRequest:
        lease = self._lease()
        if lease is None:
            return self._grant()
        key = LEASED + b"%s/%d" % (self.name.encode(), self._rng.randrange(4))
        return PlannedWrite(Put(key, self._value(), lease=lease))

    def _keep_alive(self) -> PlannedRequest:
        lease = self._lease()
        return self._grant() if lease is None else PlannedWrite(LeaseKeepAlive(lease))

    def _revoke(self) -> PlannedRequest:
        lease = self._lease()
        if lease is None:
            return self._grant()
        self._drop_lease(lease)
        return PlannedWrite(LeaseRevoke(lease))

    def _time_to_live(self) -> PlannedRequest:
        lease = self._lease()
        if lease is None:
            return self._grant()
        return PlannedRead(LeaseTimeToLive(lease, keys=True))

    # --- jobs -------------------------------------------------------------------------------

    def _enqueue(self) -> PlannedRequest:
        if self._rng.randrange(3) == 0:
            values = (self._value(), self._value())
            return PlannedWrite(Txn((), (ForEach((Column(QUEUE, values),)),)))
        return PlannedWrite(Put(QUEUE, self._value(), sequence=True))

    def _claim(self) -> PlannedRequest:
        lease = self._lease()
        if lease is None:
            return self._grant()
        target = CLAIMS + self.name.encode() + b"/"
        return PlannedWrite(Claim(QUEUE, target, lease, self._rng.choice((1, 1, 3))))

    def _complete(self) -> PlannedRequest:
        if not self._claims:
            return self._claim()
        if len(self._claims) > 1:
            claims = (self._take_claim(), self._take_claim())
            items = tuple(key.removeprefix(CLAIMS) for key, _ in claims)
            tokens = tuple(token for _, token in claims)
            return PlannedWrite(Txn((), (ForEach((Column(CLAIMS, delete=True),), items, tokens),)))
        key, token = self._take_claim()
        guard = Compare(key, CompareTarget.CREATE, CompareResult.EQUAL, token)
        return PlannedWrite(Txn((guard,), (DeleteRange(key),)))

    def _give_back(self) -> PlannedRequest:
        if not self._claims:
            return self._claim()
        key, token = self._take_claim()
        return PlannedWrite(GiveBack(key, token))

    def _take_claim(self) -> tuple[bytes, int]:
        key = self._rng.choice(list(self._claims))
        return key, self._claims.pop(key)
