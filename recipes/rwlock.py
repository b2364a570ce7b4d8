"""Read-write lock: held by any number of readers or by one writer, in order of arrival.

docs/recipes/rwlock.md has the guarantees.

Cost: one round trip if it is free, one to release. A writer needs one more, which checks whether
its session is reading. Waiting takes one read and one watch. The release of a writer wakes the
readers behind it, and the release of the last reader wakes one writer. Not for: short holds, for
which a plain lock is simpler; reads at one revision, which need no lock.

Keys: `NAME/read/LEASE` and `NAME/write/LEASE`.
"""

from collections.abc import Callable

from coord.aliases import Duration, refuses_bare_ms, to_ms
from coord.client import ops
from coord.client.ops import Text
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply
from coord.recipes.parts.hold import Hold, Holds
from coord.recipes.parts.interfaces import KeptLease, KeyStore, only
from coord.recipes.parts.line import (
    Entered,
    is_leased_place,
    line_of,
    nearest_ahead,
    read_first,
    wait_in_line,
)
from coord.recipes.parts.waits import check_wait, within

READ = b"read/"
WRITE = b"write/"


class RWLock:
    """A distributed read-write lock. Its keys are NAME/read/LEASE and NAME/write/LEASE.

    As with `Lock`, tasks that share a session hold the lock together, and each must release it.

    Args:
        client: sends the requests.
        name: the name of the lock.
        value: identifies the holder to other clients.
        threads_share: let threads that share a session hold the lock together, as tasks do.

    Raises:
        Misuse: the name is invalid (see `Lock`).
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
    async def read(self, session: KeptLease, *, timeout: Duration | None = None) -> Hold:
        """Acquire the lock in shared mode, after all earlier writers have finished.

        Raises:
            StillHeld: the lock did not become free in time; the caller has left the wait queue.
            Unavailable: no member answered for `timeout`; the caller has left the wait queue.
            SessionLost: the session ended, which removed it from the wait queue.
        """
        timeout_ms = to_ms("timeout", timeout)
        check_wait(timeout_ms)
        return await within(timeout_ms, self._read(session, patient=timeout_ms != 0))

    async def try_read(self, session: KeptLease) -> Hold | None:
        """Acquire the read lock if that needs no waiting; otherwise return None."""
        return await self._read(session, patient=False)

    @refuses_bare_ms("timeout")
    async def write(self, session: KeptLease, *, timeout: Duration | None = None) -> Hold:
        """Acquire the lock exclusively, after all earlier holders and waiters have finished.

        Raises:
            StillHeld: the lock did not become free in time; the caller has left the wait queue.
            Unavailable: no member answered for `timeout`; the caller has left the wait queue.
            SessionLost: the session ended, which removed it from the wait queue.
            Misuse: this session holds it for reading; release that first.
        """
        timeout_ms = to_ms("timeout", timeout)
        check_wait(timeout_ms)

        async def writing() -> Hold | None:
            await self._check_not_reading(session)
            return await self._write(session, patient=timeout_ms != 0)

        return await within(timeout_ms, writing())

    async def try_write(self, session: KeptLease) -> Hold | None:
        """Acquire the write lock if that needs no waiting; otherwise return None."""
        await self._check_not_reading(session)
        return await self._write(session, patient=False)

    async def _read(self, session: KeptLease, *, patient: bool) -> Hold | None:
        if self._holds.has(session, self._folder + WRITE + self._name(session)):
            # A separate place could be behind a writer that waits for this session.
            return await self._write(session, patient=patient)
        excluding = self._folder + WRITE

        def blocks(kv: KeyValue) -> bool:
            return is_leased_place(excluding, kv)

        return await self._take(session, READ, excluding, blocks, patient=patient)

    async def _write(self, session: KeptLease, *, patient: bool) -> Hold | None:
        reading = self._folder + READ
        writing = self._folder + WRITE

        def blocks(kv: KeyValue) -> bool:
            return is_leased_place(reading, kv) or is_leased_place(writing, kv)

        return await self._take(session, WRITE, self._folder, blocks, patient=patient)

    async def _take(
        self,
        session: KeptLease,
        kind: bytes,
        excluding: bytes,
        blocks: Callable[[KeyValue], bool],
        *,
        patient: bool,
    ) -> Hold | None:
        async def turn_come(entered: Entered) -> bool:
            place = entered.place
            (first,) = entered.answers
            assert isinstance(first, RangeReply)
            first_kv = only(first)
            # Equal: a writer has found its own place. Greater: only writers that came later.
            if first_kv is None or first_kv.create_revision >= place.token:
                return True
            if not patient:
                return await nearest_ahead(self._client, place, excluding, blocks) is None
            await wait_in_line(self._client, session, place, excluding, blocks)
            return True

        key = self._folder + kind + self._name(session)
        return await self._holds.take(session, key, self._value, [read_first(excluding)], turn_come)

    def _name(self, session: KeptLease) -> bytes:
        return self._holds.place_name(session, self._folder + READ, self._folder + WRITE)

    async def _check_not_reading(self, session: KeptLease) -> None:
        key = self._folder + READ + self._name(session)
        is_known = self._holds.thread is not None and not getattr(session, "_resume", False)
        if is_known and not self._holds.has(session, key):
            return  # a read could find the place that another thread takes meanwhile
        # The place of a cancelled read may still be there, and would be taken for a hold.
        await self._holds.settled(session, key)
        reading = await self._client.get(key)
        if reading.kvs:
            raise Misuse(
                "this session already holds the read lock, so it would wait for itself; release "
                "it first"
            )
