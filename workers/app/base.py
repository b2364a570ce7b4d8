"""The settings, hooks and connections of an application, on which its other parts build."""

import functools
import inspect
import os
import sys
from collections.abc import (
    AsyncIterator,
    Collection,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
)
from contextlib import (
    AbstractAsyncContextManager,
    asynccontextmanager,
    contextmanager,
    nullcontext,
)
from contextvars import copy_context
from types import TracebackType
from typing import (
    TYPE_CHECKING,
    Any,
    ClassVar,
    Self,
    Unpack,
    cast,
)
from weakref import WeakKeyDictionary
lazy import asyncio
lazy import logging

from coord.client.ops import Text, key_bytes
from coord.errors import Misuse
from coord.process import under_test
from coord.recipes.parts.timer import Timer, WallTimer
from coord.workers.app.connections import Connect, Connections
from coord.workers.app.project import claim_space, find_calling_file, find_calling_modules
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.sealing import make_sealer
from coord.workers.functions.context import body_here
from coord.workers.functions.function import (
    JobType,
    Origin,
)
from coord.workers.functions.hooks import Hooks, checked_hooks
from coord.workers.functions.migration_hints import (
    OF_APP,
    missing_attribute,
    refuse_unknown_settings,
)
from coord.workers.functions.runnable import Runnable
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import SPACE_DEFAULT, Places
lazy from coord import aio
lazy from coord.client.config.connection import Connection
lazy from coord.client.config.credentials import Access
lazy from coord.client.config.settings import (
    REQUIRED,
    ReadFrom,
    connection_value,
    endpoints_from,
    endpoints_to_connect,
)
lazy from coord.testing.local import LocalCluster
lazy from coord.workers.app.body_guard import GuardedStore
lazy from coord.workers.codecs.codec import Codec
lazy from coord.workers.events.subscription import Subscription
lazy from coord.workers.functions.call import Call
lazy from coord.workers.jobs.queries.queue_patterns import check_queue_or_pattern
lazy from coord.workers.jobs.store import JobStore
lazy from coord.workers.jobs.waiting_rows import OutboxRead, RowFilter


def _is_called_by_coord() -> bool:
    """Return whether the calling function was itself called from a coord module."""
    return str(sys._getframe(2).f_globals.get("__name__")).startswith("coord.")


class AppBase:
    """The state of `App`, and its life cycle."""

    outer_hooks: ClassVar[tuple[Hooks, ...]] = ()
    """Hooks for every application in this process, for instrumentation. They are outermost."""

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        name: str | None = None,
        former_names: Iterable[str] = (),
        space: Text = SPACE_DEFAULT,
        hooks: Iterable[Hooks] = (),
        timer: Timer | None = None,
        connect: Connect | None = None,
        read_from: ReadFrom = "leader",
        include: Iterable[str] = (),
        codecs: Iterable[Codec] = (),
        bind_queues: bool | Mapping[str, Iterable[str]] | None = None,
        outbox_queues: Iterable[str] | None = None,
        strict: bool = False,
        **access: Unpack[Access],
    ) -> None:
        """Create an application without job functions.

        Args:
            endpoints: as for `coord.connect`. None: COORD_ENDPOINTS, else the embedded store of
                this machine.
            name: distinguishes this application's declarations from those of other applications in
                the same space. The default is the name of the module that creates the App.
                Applications with explicit names also leave each other's jobs alone, even if their
                functions have the same names.
            former_names: earlier values of `name`, whose jobs this application still runs.
            space: the prefix of all its keys; applications and workers with the same space share
                queues.
            hooks: code to run around every job; the first hook is the outermost.
            timer: another clock, for tests.
            connect: another way to create clients, for tests; `endpoints` is then ignored.
            read_from: as for `coord.connect`. Reading from the leader gives results soonest. If
                many programs wait for results, use "any" to spread them over all nodes.
            include: other modules that contain job functions, such as "shop.mail". A package
                includes all its modules except tests and `__main__`. They are imported by workers,
                by commands that load the application, and by `job_type`.
            codecs: encode arguments and results, in this order: Compression, Encryption,
                LargeValues.
            bind_queues: run each function only from its declared queue. A job in another queue
                fails permanently. A mapping from function names to queues or patterns also turns
                this on for all functions, and allows those additional queues. By default, this
                applies only to queues to which a role is restricted; with `strict`, to all.
            outbox_queues: the queues or patterns that an outbox may enqueue into. Its jobs may use
                only the unique keys, order keys and groups that belong to those queues. None allows
                everything; with `strict`, it allows the queues and keys that your functions
                declare.
            strict: turn on the restrictions that some correct programs cannot follow:
                `bind_queues`, `outbox_queues`, the Encryption option `required`, and `--known` for
                commands that load this App.
            access: `user`, `password`, `cacert` and so on, as for `coord.connect`.

        Workers and commands import the application and use its addresses, login and certificates.
        Their own options and environment variables take precedence.

        Raises:
            Misuse: an argument is unknown or invalid.
        """
        _check_connection(endpoints, access)
        self._module = find_calling_modules()[0]
        self._name = self._module if name is None else check_name("application", name)
        self._explicit_name = name or ""
        self._former_names = _parse_former_names(former_names, name)
        self.places = Places(key_bytes(space))
        self.timer = timer or WallTimer()
        self._hooks = checked_hooks(hooks)
        codec_chain = tuple(codecs)
        if not isinstance(strict, bool):
            raise Misuse(f"strict {strict!r:.100}: must be True or False")
        self.strict = strict
        self.codecs = Codecs(codec_chain, strict=strict) if codec_chain else None
        self._further_queues = _parse_bind_queues(strict if bind_queues is None else bind_queues)
        self._binds_restricted_queues = bind_queues is None and not strict
        self.outbox_queues = outbox_queues
        self.include = _parse_module_names(include)
        self._endpoints = tuple(endpoints) if isinstance(endpoints, Iterator) else endpoints
        self._declared_in = find_calling_file()
        self._read_from = read_from
        self._access = access
        self._connections = Connections(
            connect or self._connect,
            self.places,
            self.timer,
            make_sealer(self.codecs),
            self._read_outboxes,
        )
        self._own_connections = self._connections
        self._stores: WeakKeyDictionary[JobStore, dict[object, object]] = WeakKeyDictionary()
        self._jobs: dict[str, JobType[..., Any]] = {}
        self._runnables: dict[str, Runnable] = {}
        self._subscriptions: dict[str, Subscription] = {}
        self._origins: dict[str, Origin] = {}
        self._variables = copy_context()
        """The context variables at the last declaration, which the test kit restores for jobs."""
        self._outboxes: list[Any] = []
        """Each `Outbox` that names its database, and that workers therefore relay."""
        self._outbox_tables: set[str] = set()
        """The table of every `Outbox`, including those that name no database."""
        self._relays: dict[Any, tuple[Any, Any]] = {}
        """The table and the database of each `Relay` that runs in this process."""
        # Django imports some modules of a project only during its tests.
        is_in_test = under_test.is_unittest_running() and not _is_django_testing()
        self._is_configured_by_test = bool(endpoints) and is_in_test

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            return missing_attribute(self, name, OF_APP)

    def configure(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        space: Text | None = None,
        **access: Unpack[Access],
    ) -> None:
        """Set the connection settings after creation, for example in an application factory.

        See the constructor for the arguments. Omitted settings keep their values. Handles that were
        created before this call may stop working.

        Raises:
            Misuse: an address is invalid, or an event loop is still connected with other settings;
                nothing is changed.
        """
        _check_connection(endpoints, access)
        new_endpoints = _normalize_endpoints(self._endpoints if endpoints is None else endpoints)
        places = self.places if space is None else Places(key_bytes(space))
        merged_access: Access = {**self._access, **access}
        is_testing = _is_django_testing() or under_test.is_unittest_running()
        is_by_test = bool(endpoints) and not self._is_configured_by_test and is_testing
        current_settings = _normalize_endpoints(self._endpoints), self.places, self._access
        if is_by_test or (new_endpoints, places, merged_access) != current_settings:
            self._own_connections.move_to(places)
            self._is_configured_by_test |= is_by_test
            self._endpoints = new_endpoints or None
            self.places = places
            self._access = merged_access

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The configured cluster addresses; empty if they come from the environment.

        Raises:
            Misuse: an address is invalid.
        """
        return endpoints_from(self._endpoints or None, {})

    @property
    def _connection(self) -> Connection:
        """The connection settings that currently apply, including environment variables."""
        endpoints_text = connection_value(self._endpoints, {}) or ",".join(self.endpoints)
        return Connection.of(endpoints_text or None, self._access, os.environ)

    @property
    def outbox_queues(self) -> tuple[str, ...] | None:
        """The queues or patterns that an outbox may enqueue into; None for all."""
        if self._outbox_queues is not None or not self.strict:
            return self._outbox_queues
        declared_queues = (job.default_options.queue for job in self._jobs.values())
        extra_queues = (*queues for queues in (self._further_queues or {}).values())
        return tuple(dict.fromkeys((*declared_queues, *extra_queues)))

    @outbox_queues.setter
    def outbox_queues(self, queues: Iterable[str] | None) -> None:
        self._outbox_queues = None if queues is None else _parse_queues(queues)

    @property
    def _unprotected(self) -> tuple[str, ...]:
        """The names of the protections that `coord doctor` has to check for this application."""
        is_off = {
            "required": self.codecs is not None and self.codecs.follows_space,
            "bind_queues": self._further_queues is None and not self._binds_restricted_queues,
            "outbox_queues": self._outbox_queues is None and not self.strict,
        }
        return tuple(name for name in is_off if is_off[name])

    @property
    def hooks(self) -> tuple[Hooks, ...]:
        """All hooks of the application, outermost first."""
        return self.outer_hooks + self._hooks

    @hooks.setter
    def hooks(self, hooks: Iterable[Hooks]) -> None:
        self._hooks = checked_hooks(hook for hook in hooks if hook not in self.outer_hooks)

    def add_hooks(self, *hooks: Hooks) -> None:
        """Add hooks inside the existing ones. They also apply to functions declared earlier."""
        self._hooks += checked_hooks(hooks)

    async def store(self) -> JobStore:
        """Return the job store for the running event loop."""
        is_for_body = body_here.get() is not None and not _is_called_by_coord()
        store = await self._connections.store()
        return cast("JobStore", GuardedStore(store)) if is_for_body else store

    def wait[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Run a coroutine in the application's background thread and wait for its result."""
        # The background thread may inherit this context, but never runs a durable function's body.
        reset_token = body_here.set(None)
        try:
            return self._connections.wait(work)
        finally:
            body_here.reset(reset_token)

    @contextmanager
    def _borrowed(self, connections: Connections, timer: Timer) -> Iterator[Self]:
        """Use another cluster and clock within a `with` block, for the test kit.

        Args:
            connections: used instead of the application's connections; they are not closed.
            timer: used instead of the application's timer.
        """
        saved = self._connections, self.timer
        self._connections = connections
        self.timer = timer
        try:
            yield self
        finally:
            self._connections, self.timer = saved

    @property
    def _is_borrowed(self) -> bool:
        """Whether a test kit is currently using the application."""
        return self._connections is not self._own_connections

    @property
    def _kit_outboxes(self) -> Any:
        """The test kit's outbox relay, or None outside a test kit."""
        return getattr(self._connections, "outboxes", None)

    def close(self) -> None:
        """Close the connections that blocking methods use. The next call reconnects."""
        self._connections.close()

    async def aclose(self) -> None:
        """Close the connection of the running event loop."""
        await self._connections.leave()

    @asynccontextmanager
    async def lifespan(self, web_app: object = None) -> AsyncIterator[None]:
        """The lifespan for Starlette, FastAPI and Litestar: closes all connections at the end.

        It opens no connection, so the web application can start while the cluster is down.
        """
        try:
            yield
        finally:
            await self.aclose()
            await asyncio.to_thread(self.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        await self.store()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.aclose()

    def _declared_options(self, name: str) -> JobOptions | None:
        """Return the options that a function declares; None if there is no such function."""
        job = self._jobs.get(name)
        return job.default_options if job else None

    def _arguments_for_keys(self, name: str, args: dict[str, object]) -> dict[str, object]:
        """Return the stored arguments of a function as its templates and keys use them."""
        return args

    def _check_waiting_call(
        self, name: str, args: dict[str, object], unseen: Collection[str], *, was_checked: bool
    ) -> None:
        """Raise BadArguments if a worker would refuse a stored call; see `Signature.check`."""
        self._jobs[name].signature.check(args, unseen)

    async def _read_outboxes(self, wanted: RowFilter) -> list[OutboxRead]:
        """Find the selected jobs in the application's outboxes."""
        return []

    def _find_misspelt_limits(self, calls: Iterable[Call[Any]]) -> dict[str, str]:
        """Return an error for each limit that resembles a declared one, by the name of its rule."""
        return {}

    def _prepare_for_worker(self) -> None:
        """Prepare a framework in a worker's process; raise AppNotFound if its checks fail."""

    def _connect(self) -> AbstractAsyncContextManager[JobClient]:
        """Return a client context for the cluster, or an in-memory store in Django tests."""
        if _is_django_testing() and not self._is_configured_by_test:
            return _store_for_django_tests()
        if under_test.is_guarded() and not self._is_configured_by_test:
            raise Misuse(
                "a test, or a process that it has started, uses a real cluster; use a Kit, or set "
                f"{under_test.GUARD_VARIABLE}=off"
            )
        uses_embedded = not endpoints_to_connect(self._endpoints or None, os.environ)
        if uses_embedded and (warning := claim_space(self.places.space, self._declared_in)):
            logging.getLogger("coord.workers").warning(warning)
        return aio.connect(self._endpoints, read_from=self._read_from, **self._access)


def _is_django_testing() -> bool:
    """Tell whether `manage.py test` runs; like Django's mail, jobs must not leave its process."""
    return sys.argv[1:2] == ["test"] and hasattr(sys.modules.get("django.core.mail"), "outbox")


def _store_for_django_tests() -> AbstractAsyncContextManager[JobClient]:
    return nullcontext(_cluster_for_django_tests().client())


@functools.cache
def _cluster_for_django_tests() -> LocalCluster:
    logging.getLogger("coord.workers").warning(
        "a test uses coord outside of a Kit, so its jobs go to an in-memory store and never run"
    )
    return LocalCluster()


def _normalize_endpoints(endpoints: str | Iterable[str] | None) -> str | tuple[str, ...]:
    """Validate addresses and return a comparable form; a URL keeps its credentials."""
    addresses = endpoints_from(endpoints or None, {})
    return connection_value(endpoints, {}) or addresses


def _check_connection(endpoints: object, access: Iterable[str]) -> None:
    """Reject unknown options, and `endpoints` that are an application name or a broker URL."""
    if unknown := [name for name in access if name not in Access.__annotations__]:
        functions = (AppBase.__init__, aio.connect)
        valid_names = [*inspect.signature(function).parameters for function in functions]
        valid_names = [
            name
            for name in (*valid_names, *Access.__annotations__)
            if name not in ("self", "access")
        ]
        refuse_unknown_settings(unknown, list(dict.fromkeys(valid_names)))
    if isinstance(endpoints, str) and endpoints.strip().lower() not in ("", REQUIRED):
        if ":" not in endpoints and not connection_value(endpoints, {}):
            detail = (
                f"{endpoints!r:.100} is not an address such as tcp://host:7412; to set a "
                "name, write"
            )
            raise Misuse(f"{detail} App(name=...)")
        if endpoints.startswith(("redis", "amqp")) and "://" in endpoints.partition(",")[0]:
            detail = (
                "coord needs no broker; omit the broker URL, or pass a coord address such as"
                " tcp://host:7412"
            )
            raise Misuse(detail)


def _parse_former_names(former_names: Iterable[str], name: str | None) -> tuple[str, ...]:
    names = (former_names,) if isinstance(former_names, str) else tuple(former_names)
    if names and name is None:
        raise Misuse(f"former_names {former_names!r:.100}: also pass the current name as name=")
    return tuple(check_name("application", former_name) for former_name in names)


def _parse_module_names(include: Iterable[str]) -> tuple[str, ...]:
    names: tuple[object, ...] = (include,) if isinstance(include, str) else tuple(include)
    valid_names = tuple(name for name in names if isinstance(name, str) and name)
    if len(valid_names) < len(names):
        raise Misuse(f"include {include!r:.100}: must be module names")
    return valid_names


def _parse_bind_queues(bind_queues: object) -> dict[str, tuple[str, ...]] | None:
    """Parse `bind_queues` into extra queues by function name; None if binding is off."""
    if isinstance(bind_queues, bool):
        return {} if bind_queues else None
    if not isinstance(bind_queues, Mapping):
        detail = (
            f"bind_queues {bind_queues!r:.100} must be a bool, or a dict that maps function "
            "names to additional queues"
        )
        raise Misuse(detail)
    return {name: _parse_queues(queues) for name, queues in bind_queues.items()}


def _parse_queues(queues: object) -> tuple[str, ...]:
    patterns = queues if isinstance(queues, Iterable) and not isinstance(queues, str) else [queues]
    return tuple(map(check_queue_or_pattern, patterns))
