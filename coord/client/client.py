"""The asyncio API: each method builds a request and awaits its answer.

Retries, numbering and routing are in the core, sockets in the driver.
"""

import asyncio
from collections.abc import Callable, Generator, Iterable
from contextlib import AbstractAsyncContextManager
from types import TracebackType
from typing import Any, cast

import attrs

from coord.aliases import Duration, milliseconds, refuses_bare_ms, to_ms
from coord.client import locks, ops
from coord.client.auth import Auth
from coord.client.concurrency.portal import Portal
from coord.client.config.settings import Settings, check_blocked
from coord.client.driver import RUNNING, Driver
from coord.client.locks import Held
from coord.client.node_calls import NodeCalls
from coord.client.ops import Text
from coord.client.reserve import may_use_reserve
from coord.client.sans_io.claims import ClaimSink
from coord.client.session import Session
from coord.client.waiting_claim import Carrier
from coord.client.watch import Watch
from coord.errors import ErrorCode, NotDone, Refused
from coord.process import forks as process
from coord.protocol.frames import WatchCreate
from coord.protocol.requests import (
    ClaimReply,
    Compact,
    CompactReply,
    Compare,
    DeleteReply,
    GiveBackReply,
    LeaseGrantReply,
    LeaseKeepAlive,
    LeaseKeepAliveReply,
    LeaseList,
    LeaseListReply,
    LeaseRevoke,
    LeaseRevokeReply,
    LeaseTimeToLive,
    LeaseTimeToLiveReply,
    PutReply,
    RangeReply,
    SortOrder,
    SortTarget,
    Txn,
    TxnOp,
    TxnReply,
    WriteOp,
)


class Client(NodeCalls):
    """A client of a cluster, for one event loop. Created by `coord.aio.connect`.

    The client connects on its first request, or immediately if you `await client`. `async with`
    closes it at the end of the block. Leader changes and reconnects only delay requests.

    Any request can raise:

    * NotDone (Unavailable, Refused) if it certainly had no effect,
    * MaybeDone if its outcome is unknown at the deadline (check before you retry a write),
    * Misuse if it is invalid; this is usually detected before anything is sent.

    If the awaiting task is cancelled, the request may still take effect. `timeout` counts from
    the call; None means the client's default. Every duration is a `timedelta`, a number of
    seconds, or a string such as "90s".
    """

    def __init__(self, settings: Settings) -> None:
        self._driver = Driver(settings)
        self._endpoints = settings.endpoints
        self._sessions: set[Session] = set()
        self._settings = settings
        self._find_portal: Callable[[], Portal] | None = None  # set by a blocking client

    def __await__(self) -> Generator[object, None, Client]:
        yield from self._driver.start().__await__()
        return self

    async def __aenter__(self) -> Client:
        return await self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """End sessions (revoking their leases, for at most a second), watches and connections.

        Pending requests raise NotDone if they were never sent, and MaybeDone otherwise. A running
        partitioner first stops its work, and this waits for that.
        """
        # In two steps, because work that is stopping may hold a lock under another session.
        await asyncio.gather(*(session._prepare_close() for session in list(self._sessions)))
        await asyncio.gather(*(session._revoke() for session in list(self._sessions)))
        await self._driver.close()

    @property
    def user(self) -> str:
        """The user name of this client, from its login or certificate.

        It is "" if the client has neither, if authentication is disabled, or if the cluster has not
        responded yet.
        """
        return self._driver.user

    @property
    def location(self) -> str:
        """A description of the store that this client uses, for use in messages."""
        if self._endpoints:
            return f"the cluster at {','.join(self._endpoints)}"
        return "the embedded store of this machine, because COORD_ENDPOINTS is not set"

    @property
    def leader(self) -> str:
        """The name of the leader, as far as known; available without a login.

        It is "" before the first response, while there is no leader, and until the client address
        of a new leader is known. Call `status` to refresh it.
        """
        return self._driver.leader

    async def whoami(self) -> str:
        """Return `user`, after waiting for the first answer if necessary."""
        if not self._driver.is_greeted:
            await self.status()
        return self.user

    @refuses_bare_ms("ttl")
    async def token(self, *, ttl: Duration, lease: int = 0) -> str:
        """Return a token with which others can log in as this user, without its password.

        Pass it to `connect(token=...)`. Changing the password invalidates it. Calls without a lease
        return the same token for a period of up to 5% of `ttl`.

        Args:
            ttl: the minimum lifetime of the token. It may be valid for up to 5% longer.
            lease: once this lease has ended, members reject new logins with the token. Members
                before 0.8.0 ignore it.

        Raises:
            Misuse: this client did not log in with a password.
            Refused: NOT_SUPPORTED; the member runs an older version.
        """
        ttl_ms = milliseconds("ttl", ttl)
        try:
            await self.status()  # logs in if necessary
        except Refused as error:
            if error.code is not ErrorCode.PERMISSION_DENIED:  # a user without roles
                raise
        ops.natural(lease=lease)
        return self._driver.token(ttl_ms, lease)

    # --- keys ---

    async def put(
        self,
        key: Text,
        value: Text = b"",
        *,
        lease: int = 0,
        prev_kv: bool = False,
        ignore_value: bool = False,
        ignore_lease: bool = False,
        sequence: bool = False,
        timeout: Duration | None = None,
    ) -> PutReply:
        """Write one key.

        Args:
            key: 1 to 4096 bytes.
            value: at most 1 MiB.
            lease: the key is deleted when this lease ends; 0 for no lease.
            prev_kv: include the previous key and value in the answer.
            ignore_value: keep the current value; the key must exist.
            ignore_lease: keep the current lease; the key must exist.
            sequence: append the revision to the key as a fixed-width number. The reply contains the
                resulting key.
            timeout: how long to wait; None for the client's default.

        Raises:
            Refused: LEASE_NOT_FOUND, KEY_NOT_FOUND.
        """
        # The most frequent requests save the call.
        timeout_ms = None if timeout is None else to_ms("timeout", timeout)
        request = ops.put(
            key,
            value,
            lease=lease,
            prev_kv=prev_kv,
            ignore_value=ignore_value,
            ignore_lease=ignore_lease,
            sequence=sequence,
        )
        if self._driver.phase is not RUNNING:
            await self._driver.start()
        reply: PutReply = await self._driver.write(request, timeout_ms)
        return reply

    async def get(
        self,
        key: Text,
        *,
        range_end: Text | None = None,
        prefix: bool = False,
        from_key: bool = False,
        limit: int = 0,
        revision: int = 0,
        sort_order: SortOrder = SortOrder.NONE,
        sort_target: SortTarget = SortTarget.KEY,
        serializable: bool = False,
        keys_only: bool = False,
        count_only: bool = False,
        min_mod_revision: int = 0,
        max_mod_revision: int = 0,
        min_create_revision: int = 0,
        max_create_revision: int = 0,
        value_prefix: Text = b"",
        endpoint: str | None = None,
        timeout: Duration | None = None,
    ) -> RangeReply:
        """Read a key, or the keys of a range.

        Args:
            key: the key, or the start of the range.
            range_end: read [key, range_end).
            prefix: read every key that starts with `key`; empty for all.
            from_key: read every key from `key` on.
            limit: maximum number of keys; 0 for all. `more` in the answer tells whether there are
                others.
            revision: read at this revision; 0 for the current one.
            serializable: read the state of one node: faster, but may be stale.
            keys_only: return keys without their values.
            count_only: return only the number of keys.
            sort_order: NONE, ASCEND or DESCEND.
            sort_target: what to sort by.
            min_mod_revision: omit keys last written before this revision.
            max_mod_revision: omit keys last written after this revision.
            min_create_revision: omit keys created before this revision.
            max_create_revision: omit keys created after this revision.
            value_prefix: return only keys whose values begin with this. Cannot be combined with
                `keys_only` or `count_only`. With a limit, the cost depends on the keys returned,
                not on the keys skipped. Members older than 0.2 ignore this option.
            endpoint: use only the node at this address.
            timeout: how long to wait; None for the client's default.

        Raises:
            Refused: COMPACTED, FUTURE_REVISION, REPLY_TOO_LARGE.
        """
        timeout_ms = None if timeout is None else to_ms("timeout", timeout)
        request = ops.get(
            key,
            range_end=range_end,
            prefix=prefix,
            from_key=from_key,
            limit=limit,
            revision=revision,
            sort_order=sort_order,
            sort_target=sort_target,
            keys_only=keys_only,
            count_only=count_only,
            min_mod_revision=min_mod_revision,
            max_mod_revision=max_mod_revision,
            min_create_revision=min_create_revision,
            max_create_revision=max_create_revision,
            value_prefix=value_prefix,
        )
        if self._driver.phase is not RUNNING:
            await self._driver.start()
        reply: RangeReply = await self._driver.read(
            request, timeout_ms, serializable, endpoint or ""
        )
        return reply

    async def delete(
        self,
        key: Text,
        *,
        range_end: Text | None = None,
        prefix: bool = False,
        from_key: bool = False,
        prev_kv: bool = False,
        timeout: Duration | None = None,
    ) -> DeleteReply:
        """Delete a key or a range of keys. See `get` for how to specify a range."""
        timeout_ms = to_ms("timeout", timeout)
        request = ops.delete(
            key, range_end=range_end, prefix=prefix, from_key=from_key, prev_kv=prev_kv
        )
        return cast(DeleteReply, await self._write(request, timeout_ms))

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
        *,
        timeout: Duration | None = None,
    ) -> TxnReply:
        """Run `success` if all compares are true, else `failure`; atomically, at one revision.

        Build the parts with `coord.ops`.
        """
        timeout_ms = None if timeout is None else to_ms("timeout", timeout)
        request = ops.txn(compare, success, failure)
        ops.check_nesting(request)
        ask = self._read if ops.is_read_only(request) else self._write_txn
        return cast(TxnReply, await ask(request, timeout_ms))

    async def claim(
        self,
        source: Text,
        target: Text,
        lease: int,
        limit: int = 1,
        *,
        timeout: Duration | None = None,
    ) -> ClaimReply:
        """Move the first `limit` keys under `source`, in key order, to `target` under `lease`.

        Each key moves back to its old name when the lease ends. The reply contains the keys under
        their new names. The `create_revision` of each key is the token that identifies its claim.
        """
        timeout_ms = to_ms("timeout", timeout)
        return cast(
            ClaimReply, await self._write(ops.claim(source, target, lease, limit), timeout_ms)
        )

    async def give_back(
        self, key: Text, create_revision: int, *, timeout: Duration | None = None
    ) -> GiveBackReply:
        """Return a claimed key to its old name, if the claim with that token is still valid."""
        timeout_ms = to_ms("timeout", timeout)
        return cast(
            GiveBackReply, await self._write(ops.give_back(key, create_revision), timeout_ms)
        )

    async def compact(self, revision: int, *, timeout: Duration | None = None) -> CompactReply:
        """Delete the history before `revision`."""
        timeout_ms = to_ms("timeout", timeout)
        ops.natural(revision=revision)
        return cast(CompactReply, await self._write(Compact(revision), timeout_ms))

    # --- leases ---

    @refuses_bare_ms("ttl")
    async def grant(
        self, *, ttl: Duration, lease: int = 0, timeout: Duration | None = None
    ) -> LeaseGrantReply:
        """Create a lease that lives for `ttl`; with `lease` 0, the store chooses the id.

        It is not renewed automatically; for that, see `session`.
        """
        timeout_ms = to_ms("timeout", timeout)
        return cast(LeaseGrantReply, await self._write(ops.grant(ttl=ttl, lease=lease), timeout_ms))

    async def revoke(self, lease: int, *, timeout: Duration | None = None) -> LeaseRevokeReply:
        """Revoke a lease, which deletes its keys and gives back the keys that it claimed.

        Raises Refused (LEASE_NOT_FOUND) if the lease does not exist.
        """
        timeout_ms = to_ms("timeout", timeout)
        ops.natural(lease=lease)
        return cast(LeaseRevokeReply, await self._write(LeaseRevoke(lease), timeout_ms))

    async def keep_alive(
        self, lease: int, *, timeout: Duration | None = None
    ) -> LeaseKeepAliveReply:
        """Renew a lease once.

        A `ttl_ms` of 0 in the answer means that the lease does not exist or has ended.
        """
        timeout_ms = to_ms("timeout", timeout)
        ops.natural(lease=lease)
        return cast(LeaseKeepAliveReply, await self._write(LeaseKeepAlive(lease), timeout_ms))

    async def time_to_live(
        self, lease: int, keys: bool = False, *, timeout: Duration | None = None
    ) -> LeaseTimeToLiveReply:
        """Return the remaining time of a lease and, if `keys` is true, its keys."""
        timeout_ms = to_ms("timeout", timeout)
        ops.natural(lease=lease)
        return cast(
            LeaseTimeToLiveReply, await self._read(LeaseTimeToLive(lease, keys), timeout_ms)
        )

    async def leases(self, *, timeout: Duration | None = None) -> LeaseListReply:
        """List the ids of all leases, in order of expiry."""
        timeout_ms = to_ms("timeout", timeout)
        return cast(LeaseListReply, await self._read(LeaseList(), timeout_ms))

    @refuses_bare_ms("ttl")
    def session(
        self,
        *,
        ttl: Duration | None = None,
        lease: int = 0,
        resume: bool = False,
        on_lost: Callable[[], None] | None = None,
        max_blocked: Duration | None = None,
        patient: bool = False,
    ) -> Session:
        """Create or resume a lease, and renew it in the background.

        Args:
            ttl: time to live: how long after the last renewal the lease ends.
            lease: the id to use; 0 lets the store choose.
            resume: take over the existing lease with this ID, including its keys and time to live.
                Another process may have created it.
            on_lost: a plain function, called once on the event loop if the lease is lost (not after
                `close`).
            max_blocked: approximately how long a background thread keeps renewing the lease while
                your code blocks the event loop. With 0, only the loop renews it; `math.inf` means
                no limit. None uses the value given to `connect`, which defaults to ten minutes.
            patient: survive an outage of any length. The session is lost only when the cluster says
                so, which means that a disconnected program keeps running after others have taken
                over. Use this for work whose result is written with a guard, such as an elected
                build. Do not use it for locks.

        Returns:
            A session. Start it with `await` or `async with`, which raise Refused (LEASE_NOT_FOUND)
            if the lease to resume has ended.

        Raises:
            Misuse: `resume` without a lease, or a negative `max_blocked`.
        """
        ttl_ms = to_ms("ttl", ttl, 10_000)
        blocked_ms_max = to_ms("max_blocked", max_blocked, self._driver.settings.blocked_ms_max)
        check_blocked(blocked_ms_max)
        return Session(self, ttl_ms, lease, on_lost, resume, blocked_ms_max, patient)

    def lock(
        self, name: Text, *, timeout: Duration | None = None, ttl: Duration = 10, value: Text = b""
    ) -> AbstractAsyncContextManager[Held]:
        """Return a lock that is held inside `async with`, under a lease of its own.

        The lock excludes all other tasks, threads and processes, including those that use
        `coord.recipes.Lock` with the same name. It is reentrant for the task that holds it. It is
        released at the end of the block or, during an outage, as soon as the cluster is available
        again.

        Args:
            name: the name of the lock.
            timeout: the maximum wait. None waits indefinitely; 0 takes the lock only if it is free.
            ttl: how long the lock stays held after this process dies or loses its connection.
            value: identifies the holder to other clients; by default, HOST-PID.

        Raises:
            StillHeld: on entry, if the lock did not become free before the timeout.
            Unavailable: on entry, if no member responded.
            SessionLost: on exit, if the lease ended, so another client may have held the lock. Not
                raised if the block raised its own exception.
            NotHolder: like SessionLost, but because somebody deleted the lock's key.
        """
        return locks.TaskLock(self, name, timeout, ttl, value)

    # --- users ---

    @property
    def auth(self) -> Auth:
        """Manage users and roles, and enable or disable authentication."""
        return Auth(self, self._prove)

    # --- watches ---

    def watch(
        self,
        key: Text,
        *,
        range_end: Text | None = None,
        prefix: bool = False,
        from_key: bool = False,
        start_revision: int = 0,
        prev_kv: bool = False,
        no_put: bool = False,
        no_delete: bool = False,
        progress: bool = False,
        subfolder: Text = b"",
    ) -> Watch:
        """Watch a key or a range for changes. See `get` for how to specify a range.

        Args:
            key: the key, or the start of the range.
            range_end: as in `get`.
            prefix: as in `get`.
            from_key: as in `get`.
            start_revision: the first revision to report. 0 reports changes from now on: none
                that any client has already written or read. Such a watch needs a leader to start.
            prev_kv: events include the previous key and value.
            no_put: skip puts.
            no_delete: skip deletes.
            progress: also return batches without events that report the revision up to which the
                watch is complete.
            subfolder: report only keys that continue with this text after the first slash that
                follows `key`. For example, key "orders/" and subfolder "state" match
                "orders/17/state", but not "orders/17/items/1".

        Returns:
            A watch that may not be active yet. Iterate over it, or `await` it first to be sure that
            it is active.
        """
        start, end = ops.key_range(key, range_end, prefix, from_key)
        ops.natural(start_revision=start_revision)
        subfolder = ops.key_bytes(subfolder) if subfolder else b""
        return self._driver.watch(
            WatchCreate(
                watch=0,
                key=start,
                range_end=end,
                start_revision=start_revision,
                prev_kv=prev_kv,
                no_put=no_put,
                no_delete=no_delete,
                progress=progress,
                subfolder=subfolder,
            )
        )

    # --- what the face's own parts need ---

    def _carry_claims(self, sources: bytes, lease: int, target: bytes, sink: ClaimSink) -> Carrier:
        return self._driver.open_claims(sources, lease, target, sink)

    def _leave_parent(self) -> None:
        """In a forked child, begin again without the parent's connections and sessions."""
        process.keep_inherited(self._driver, self._sessions)
        self._driver, self._sessions = Driver(self._settings), set()

    async def _prove(self) -> str:
        """Log in on a separate connection, even if it is not required; return the user."""
        async with Client(attrs.evolve(self._driver.settings, always_logs_in=True)) as client:
            return await client.whoami()

    async def _write(self, request: WriteOp, timeout_ms: float | None) -> Any:
        if self._driver.phase is not RUNNING:
            await self._driver.start()
        return await self._driver.write(request, timeout_ms)

    async def _write_txn(self, request: Txn, timeout_ms: float | None) -> Any:
        try:
            return await self._write(request, timeout_ms)
        except NotDone as error:
            if error.code is not ErrorCode.NO_SPACE or not may_use_reserve.get():
                raise
            return await self._driver.write_with_reserve(request, timeout_ms)

    def _start_renewing(self, session: Session, sent_ms: float, lose: Callable[[], None]) -> None:
        self._sessions.add(session)
        session._explain = self._driver.start_renewing(
            session.lease, session.ttl_ms, sent_ms, lose, session.blocked_ms_max, session.patient
        )

    def _release(self, session: Session) -> None:
        self._sessions.discard(session)
        self._driver.release(session.lease)

    def _has_ended(self, lease: int) -> bool:
        return self._driver.has_ended(lease)

    def _sure_for_ms(self, lease: int) -> float:
        return self._driver.sure_for_ms(lease)

    def _now_ms(self) -> float:
        return self._driver.now_ms()
