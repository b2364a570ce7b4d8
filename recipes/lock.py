"""Lock: at most one session holds it at a time, in order of arrival.

docs/recipes/lock.md has the guarantees and caveats.

Cost: one round trip to take a free lock, and one to release it. Waiting takes one read and one
watch of the predecessor only, regardless of the number of waiters, and one more read to acquire the
lock.

Not for: changes that fit in a single transaction.
"""

from attrs import frozen

from coord.aliases import Duration, refuses_bare_ms, to_ms
from coord.client import ops
from coord.client.ops import Text
from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply
from coord.recipes.mirror import read_all
from coord.recipes.parts.hold import Hold, Holds
from coord.recipes.parts.interfaces import KeptLease, KeyStore
from coord.recipes.parts.line import (
    Entered,
    is_leased_place,
    line_of,
    nearest_ahead,
    read_first,
    wait_in_line,
)
from coord.recipes.parts.waits import check_wait, within


@frozen
class Contender:
    """One session in the line of a lock, with the value it gave."""

    key: bytes
    value: bytes
    token: int
    lease: int


class Lock:
    """A distributed lock. Its keys are NAME/LEASE, as in etcd's lock.

    Tasks that share a session hold the lock together, even if they acquired it through different
    objects. The lock is free once every acquisition has been released. Threads that use a blocking
    lock exclude each other.

    Args:
        client: sends the requests.
        name: the name of the lock.
        value: identifies the holder to other clients.
        threads_share: let threads that share a session hold the lock together, as tasks do.

    Raises:
        Misuse: the name is empty or too long, ends with "/", "/read", "/write", "/inside" or
            "/permits", or contains "/permits/".
    """

    _outlives_fork = True

    def __init__(
        self, client: KeyStore, name: Text, value: Text = b"", *, threads_share: bool = False
    ) -> None:
        self._client = client
        self._folder = line_of(name)
        self._value = ops.text_bytes(value)
        self._holds = Holds(client, threads_share=threads_share)

    @refuses_bare_ms("timeout")
    async def acquire(self, session: KeptLease, *, timeout: Duration | None = None) -> Hold:
        """Wait until this session holds the lock. If cancelled, the caller leaves the wait queue.

        Args:
            session: owns the position in the wait queue. A session that already waits for the lock
                or holds it keeps its position.
            timeout: the maximum wait. None waits indefinitely; 0 takes the lock only if it is free.

        Raises:
            StillHeld: the lock did not become free in time; the caller has left the wait queue.
            Unavailable: no member answered before the deadline; the caller has left the wait queue.
            SessionLost: the session ended, which removed it from the wait queue.
        """
        timeout_ms = to_ms("timeout", timeout)
        check_wait(timeout_ms)
        return await within(timeout_ms, self._take(session, patient=timeout_ms != 0))

    async def try_acquire(self, session: KeptLease) -> Hold | None:
        """Acquire the lock if it is free and has no waiters; otherwise return None.

        Raises:
            SessionLost: the session has ended.
        """
        return await self._take(session, patient=False)

    async def contenders(self) -> tuple[Contender, ...]:
        """Return the holder, then the waiting sessions in order."""
        kvs, _ = await read_all(self._client, self._folder, prefix=True)
        line = sorted(filter(self._is_place, kvs.values()), key=lambda kv: kv.create_revision)
        return tuple(Contender(kv.key, kv.value, kv.create_revision, kv.lease) for kv in line)

    async def _take(self, session: KeptLease, *, patient: bool) -> Hold | None:
        async def turn_come(entered: Entered) -> bool:
            (first,) = entered.answers
            assert isinstance(first, RangeReply)
            if first.kvs and first.kvs[0].create_revision == entered.place.token:
                return True
            if not patient:
                ahead = await nearest_ahead(
                    self._client, entered.place, self._folder, self._is_place
                )
                return ahead is None
            await wait_in_line(self._client, session, entered.place, self._folder, self._is_place)
            return True

        key = self._folder + self._holds.place_name(session, self._folder)
        reads = [read_first(self._folder)]
        return await self._holds.take(session, key, self._value, reads, turn_come)

    def _is_place(self, kv: KeyValue) -> bool:
        """Exclude data, and the keys of locks with names like NAME/something."""
        return is_leased_place(self._folder, kv)
