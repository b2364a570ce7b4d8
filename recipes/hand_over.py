"""Handover: asks the holder of a lock or leadership to release it voluntarily.

docs/recipes/hand_over.md has the guarantees and caveats.

Cost: one round trip each to ask and to withdraw. Listening takes one read and one watch. Not for:
stopping a holder that hangs; revoke its lease instead.

Keys: `NAME~asked/` + the requester's lease.
"""

import contextlib

import msgspec
from attrs import frozen

from coord.aliases import Duration, refuses_bare_ms, to_ms
from coord.client import ops
from coord.client.ops import Text
from coord.errors import CoordError
from coord.recipes.errors import session_ends
from coord.recipes.lock import Lock
from coord.recipes.mirror import Mirror
from coord.recipes.parts.decoding import UNREADABLE, encoded
from coord.recipes.parts.hold import Hold
from coord.recipes.parts.interfaces import KeptLease, KeyStore
from coord.recipes.parts.line import lease_name


class _Asked(msgspec.Struct, frozen=True):
    token: int
    message: str = ""


@frozen
class Request:
    """A request to release a lock or leadership, with the requester's lease and message."""

    lease: int
    message: str


class HandOver:
    """Lets a client ask the current holder to release a lock or leadership.

    Requests are stored in the keys NAME~asked/LEASE.

    Works with everything that has a token: holds of locks, semaphores and read-write locks, and
    leaderships.
    """

    def __init__(self, client: KeyStore, name: Text) -> None:
        self._client = client
        self._prefix = ops.key_bytes(name) + b"~asked/"
        ops.key_bytes(self._prefix + lease_name(0))

    async def ask(self, session: KeptLease, token: int, message: str = "") -> None:
        """Ask the holder with this token to release it. Replaces the session's previous request.

        Raises:
            Misuse: the token is not an int, or the message is not text or too long; nothing was
                sent.
            SessionLost: the session has ended; nothing was written.
        """
        value = encoded(_Asked(token, message))
        with session_ends(session):
            await self._client.put(self._key(session), value, lease=session.lease)

    async def withdraw(self, session: KeptLease) -> None:
        """Withdraw this session's request, if there is one."""
        await self._client.txn(success=[ops.delete(self._key(session))])

    async def asked(self, token: int) -> Request:
        """Wait for a request to the holder with this token, and return the first one."""
        async with Mirror(self._client, self._prefix) as requests:
            while True:
                for kv in sorted(requests.keys.values(), key=lambda kv: kv.mod_revision):
                    asked = _read(kv.value)
                    if asked is not None and asked.token == token:
                        return Request(kv.lease, asked.message)
                await requests.change()

    @refuses_bare_ms("timeout")
    async def take_over(
        self, lock: Lock, session: KeptLease, message: str = "", *, timeout: Duration | None = None
    ) -> Hold:
        """Acquire `lock`, asking its holder to release it. Earlier waiters still come first.

        Raises:
            StillHeld: others held it for `timeout`; the request is withdrawn.
            Unavailable: no member answered in time.
            SessionLost: the session ended.
        """
        to_ms("timeout", timeout)  # refuses an invalid one before the holder is asked
        line = await lock.contenders()
        if line and line[0].lease != session.lease:
            await self.ask(session, line[0].token, message)
        hold: Hold | None = None
        try:
            hold = await lock.acquire(session, timeout=timeout)
        finally:
            try:
                # The request is deleted with the session at the latest.
                with contextlib.suppress(CoordError):
                    await self.withdraw(session)
            except BaseException:
                if hold is not None:
                    await hold.abandon()
                raise
        return hold

    def _key(self, session: KeptLease) -> bytes:
        return self._prefix + lease_name(session.lease)


def _read(value: bytes) -> _Asked | None:
    try:
        return msgspec.json.decode(value, type=_Asked)
    except UNREADABLE:
        return None
