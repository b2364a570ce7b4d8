"""The blocking API, which runs the asyncio client on a background thread.

Every method calls the asyncio method on that thread's event loop. Many threads may use one client
at the same time. In a forked child, it connects again; sessions and watches stay with the parent.
"""

import atexit
import functools
import threading
from collections.abc import Callable, Coroutine, Iterable
from contextlib import AbstractContextManager
from types import TracebackType
from typing import Any, Concatenate, Unpack

from coord.aliases import Duration, refuses_bare_ms
from coord.client import auth, factory, locks, session, watch
from coord.client import client as aio
from coord.client.concurrency.callbacks import check_callback
from coord.client.concurrency.greenlets import new_caller
from coord.client.concurrency.portal import Portal
from coord.client.config.credentials import Access
from coord.client.config.settings import ReadFrom
from coord.client.locks import Held
from coord.client.ops import Text
from coord.process import forks as process


def _portal_method[**P, R](
    method: Callable[Concatenate[aio.Client, P], Coroutine[Any, Any, R]],
) -> Callable[Concatenate[Client, P], R]:
    @functools.wraps(method)
    def call(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._portal.run(method(self._client, *args, **kwargs))

    return call


def _portal_watch[**P](
    method: Callable[Concatenate[aio.Client, P], watch.Watch],
) -> Callable[Concatenate[Client, P], Watch]:
    @functools.wraps(method)
    def call(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> Watch:
        async def create_watch() -> watch.Watch:
            return await method(self._client, *args, **kwargs)

        return Watch(self._portal, self._portal.run(create_watch()))

    return call


def _portal_auth[**P, R](
    method: Callable[Concatenate[auth.Auth, P], Coroutine[Any, Any, R]],
) -> Callable[Concatenate[Auth, P], R]:
    @functools.wraps(method)
    def call(self: Auth, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._portal.run(method(self._auth, *args, **kwargs))

    return call


class Auth:
    """Manages users and roles; see `coord.aio.Client.auth`."""

    def __init__(self, portal: Portal, calls: auth.Auth) -> None:
        self._portal = portal
        self._auth = calls

    add_user = _portal_auth(auth.Auth.add_user)
    set_password = _portal_auth(auth.Auth.set_password)
    remove_user = _portal_auth(auth.Auth.remove_user)
    grant_role = _portal_auth(auth.Auth.grant_role)
    revoke_role = _portal_auth(auth.Auth.revoke_role)
    users = _portal_auth(auth.Auth.users)
    user = _portal_auth(auth.Auth.user)
    add_token = _portal_auth(auth.Auth.add_token)
    revoke_token = _portal_auth(auth.Auth.revoke_token)
    tokens = _portal_auth(auth.Auth.tokens)
    add_role = _portal_auth(auth.Auth.add_role)
    update_role = _portal_auth(auth.Auth.update_role)
    remove_role = _portal_auth(auth.Auth.remove_role)
    grant_permission = _portal_auth(auth.Auth.grant_permission)
    revoke_permission = _portal_auth(auth.Auth.revoke_permission)
    roles = _portal_auth(auth.Auth.roles)
    role = _portal_auth(auth.Auth.role)
    enable = _portal_auth(auth.Auth.enable)
    disable = _portal_auth(auth.Auth.disable)
    status = _portal_auth(auth.Auth.status)


class Watch:
    """An iterator over changes to keys, active as soon as it is created. See `coord.aio.Watch`."""

    def __init__(self, portal: Portal, following: watch.Watch) -> None:
        self._portal = portal
        self._watch = following

    @property
    def revision(self) -> int:
        """The current revision when the watch was created."""
        return self._watch.revision

    @property
    def ended(self) -> bool:
        """Whether the watch has ended."""
        return self._watch.ended

    def __enter__(self) -> Watch:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.cancel()

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> watch.WatchBatch:
        batch = self.take()
        if batch is None:
            raise StopIteration
        return batch

    @refuses_bare_ms("timeout")
    def take(self, *, timeout: Duration | None = None) -> watch.WatchBatch | None:
        """Return the next batch, or None if the timeout expires or the watch has ended."""
        return self._portal.run(self._watch.take(timeout=timeout))

    def cancel(self) -> None:
        """Stop the watch. This also ends an iteration in another thread."""
        if self._portal.alive:
            self._portal.run(self._watch.cancel())


class Lost(threading.Event):
    """Set once a session has ended; `is_set` also checks the clock, as in `coord.aio`."""

    def __init__(self) -> None:
        super().__init__()
        self.has_ended: Callable[[], bool] = lambda: False
        self.explain: Callable[[], str] = str

    def is_set(self) -> bool:
        """Tell whether the session has ended."""
        return super().is_set() or self.has_ended()

    @property
    def cause(self) -> str:
        """If the session has ended while the client's thread could not run, a text about that."""
        return self.explain()


class Session:
    """A lease that is renewed automatically; see `coord.aio.Session`.

    `lost` is a `threading.Event`. `on_lost` runs in the client's own thread, so it must return
    quickly and must not call the client.
    """

    def __init__(
        self,
        portal: Portal,
        client: aio.Client,
        ttl: Duration | None,
        lease: int,
        on_lost: Callable[[], None] | None,
        resume: bool = False,
        max_blocked: Duration | None = None,
        patient: bool = False,
    ) -> None:
        check_callback("on_lost", on_lost)
        self.lost = Lost()
        self._portal = portal
        self._on_lost = on_lost
        self._call_back = new_caller()

        async def started() -> session.Session:
            return await client.session(
                ttl=ttl,
                lease=lease,
                resume=resume,
                on_lost=self._lose,
                max_blocked=max_blocked,
                patient=patient,
            )

        self._session = portal.run(started())
        self.lost.has_ended = self._session.lost.is_set
        self.lost.explain = lambda: self._session.lost.cause
        self.lease = self._session.lease
        self.ttl_ms = self._session.ttl_ms

    def __enter__(self) -> Session:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Stop renewing and revoke the lease; see `coord.aio.Session.close`."""
        if self._portal.alive:
            self._portal.run(self._session.close())

    def suspend(self) -> None:
        """Stop renewing without revoking the lease; see `coord.aio.Session.suspend`."""

        async def suspended() -> None:
            self._session.suspend()

        if self._portal.alive:
            self._portal.run(suspended())

    def _lose(self) -> None:
        self._call_back(self._notify_lost)

    def _notify_lost(self) -> None:
        self.lost.set()
        if self._on_lost is not None:
            self._on_lost()


class Client:
    """A thread-safe client of a cluster. Created by `coord.connect`.

    Same methods, arguments and errors as the asyncio client, `coord.aio.Client`.
    """

    def __init__(self, make: Callable[[], aio.Client]) -> None:
        self._is_closed = False
        self._renewing: dict[int, threading.Lock] = {}  # by process: a fork may inherit a held one
        self._thread = Portal(lambda: self._portal)

        async def create_client() -> aio.Client:
            return await make()

        try:
            self._client = self._thread.run(create_client())
        except BaseException:
            self._thread.stop()
            raise
        self._client._find_portal = self._thread.find_current
        atexit.register(self.close)

    @property
    def _portal(self) -> Portal:
        """The background thread. A forked child gets a new one, and connections of its own."""
        if self._thread.is_inherited and not self._is_closed:
            with self._renewing.setdefault(process.pid, threading.Lock()):
                if self._thread.is_inherited:
                    process.keep_inherited(self._thread)
                    self._client._leave_parent()
                    self._thread = Portal(self._thread.find_current)
        return self._thread

    def __enter__(self) -> Client:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """End sessions, watches, connections and the thread. A second call has no effect."""
        atexit.unregister(self.close)
        self._is_closed = True
        if self._thread.alive:
            self._thread.run(self._client.close())
            self._thread.stop()

    @property
    def user(self) -> str:
        """The user name of this client; see `coord.aio.Client.user`."""
        return self._client.user

    @property
    def leader(self) -> str:
        """The name of the leader; see `coord.aio.Client.leader`."""
        return self._client.leader

    whoami = _portal_method(aio.Client.whoami)
    token = _portal_method(aio.Client.token)
    put = _portal_method(aio.Client.put)
    get = _portal_method(aio.Client.get)
    delete = _portal_method(aio.Client.delete)
    txn = _portal_method(aio.Client.txn)
    claim = _portal_method(aio.Client.claim)
    give_back = _portal_method(aio.Client.give_back)
    compact = _portal_method(aio.Client.compact)
    grant = _portal_method(aio.Client.grant)
    revoke = _portal_method(aio.Client.revoke)
    keep_alive = _portal_method(aio.Client.keep_alive)
    time_to_live = _portal_method(aio.Client.time_to_live)
    leases = _portal_method(aio.Client.leases)
    status = _portal_method(aio.Client.status)
    statuses = _portal_method(aio.Client.statuses)
    hash_state = _portal_method(aio.Client.hash_state)
    snapshot_part = _portal_method(aio.Client.snapshot_part)
    read_log = _portal_method(aio.Client.read_log)
    transfer_leader = _portal_method(aio.Client.transfer_leader)
    members = _portal_method(aio.Client.members)
    add_member = _portal_method(aio.Client.add_member)
    remove_member = _portal_method(aio.Client.remove_member)
    promote_member = _portal_method(aio.Client.promote_member)
    move_member = _portal_method(aio.Client.move_member)
    replace_member = _portal_method(aio.Client.replace_member)
    watch = _portal_watch(aio.Client.watch)

    @property
    def auth(self) -> Auth:
        """Manage users and roles, and enable or disable authentication."""
        return Auth(self._portal, self._client.auth)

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
        """Create or resume a lease and renew it; see `coord.aio.Client.session`."""
        return Session(
            portal=self._portal,
            client=self._client,
            ttl=ttl,
            lease=lease,
            on_lost=on_lost,
            resume=resume,
            max_blocked=max_blocked,
            patient=patient,
        )

    def lock(
        self, name: Text, *, timeout: Duration | None = None, ttl: Duration = 10, value: Text = b""
    ) -> AbstractContextManager[Held]:
        """Return a lock that is held inside `with`; see `coord.aio.Client.lock`.

        The lock is reentrant for the thread that holds it. Threads may share the returned object.
        """
        return locks.ThreadLock(self._client, name, timeout, ttl, value)


def connect(
    endpoints: str | Iterable[str] | None = None,
    *,
    timeout: Duration | None = None,
    read_from: ReadFrom = "any",
    max_blocked: Duration | None = None,
    use_reserve: bool = False,
    **access: Unpack[Access],
) -> Client:
    """Create a client of a cluster; see `coord.aio.connect` for the arguments.

    Returns:
        A client. Use it in a `with` block, or call `close` when you are done.
    """

    def make() -> aio.Client:
        return factory.connect(
            endpoints,
            timeout=timeout,
            read_from=read_from,
            max_blocked=max_blocked,
            use_reserve=use_reserve,
            **access,
        )

    return Client(make)
