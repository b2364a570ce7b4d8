"""The blocking stores of an application, such as `app.jobs`.

Each is imported on first use, so that a program that only enqueues starts quickly.
"""

import functools
import inspect
import warnings
from collections.abc import (
    Callable,
    Mapping,
    Sequence,
)
from typing import (
    Any,
    cast,
)

from coord.errors import Misuse
from coord.workers.app.base import AppBase
from coord.workers.functions.context import body_here, refuse_in_body
from coord.workers.functions.hooks import Hooks
lazy from coord.client.concurrency.event_loop import refuse_to_stop_loop
lazy from coord.recipes.blocking_proxy import BlockingProxy, face, wrap
lazy from coord.workers import blocking
lazy from coord.workers.app import operations
lazy from coord.workers.app.body_guard import changing_methods
lazy from coord.workers.app.django_setup import BuildOperation, find_transaction_support
lazy from coord.workers.flows.store import FlowStore
lazy from coord.workers.gates.store import GateStore
lazy from coord.workers.jobs.queries.uncommitted import refuse_uncommitted_change
lazy from coord.workers.limits.quotas.store import QuotaStore
lazy from coord.workers.limits.store import LimitStore
lazy from coord.workers.pipelines.building.stages import with_codecs, with_hooks
lazy from coord.workers.pipelines.spec import Pipeline
lazy from coord.workers.pipelines.store import PipelineStore
lazy from coord.workers.schedules.store import ScheduleStore


class Stores(AppBase):
    """The properties of `App` that return stores."""

    @property
    def jobs(self) -> blocking.JobStore:
        """The job store, with blocking versions of all methods of JobStore."""
        return cast("blocking.JobStore", self._wrap_as_blocking(self.wait(self.store())))

    @property
    def flows(self) -> blocking.FlowStore:
        """The journals of durable functions, with blocking versions of all methods of FlowStore."""
        return cast("blocking.FlowStore", self._get_blocking_store(FlowStore, codecs=self.codecs))

    @property
    def schedules(self) -> blocking.ScheduleStore:
        """The schedules, with blocking versions of all methods of ScheduleStore."""
        return cast("blocking.ScheduleStore", self._get_blocking_store(ScheduleStore, app=self))

    @property
    def pipelines(self) -> blocking.PipelineStore:
        """The pipelines, with blocking versions of all methods of PipelineStore."""
        store = self._get_blocking_store(
            PipelineStore, before_start=self.before_start, codecs=self.codecs
        )
        return cast("blocking.PipelineStore", store)

    @property
    def gates(self) -> blocking.GateStore:
        """The gates, with blocking versions of all methods of GateStore."""
        return cast("blocking.GateStore", self._get_blocking_store(GateStore))

    @property
    def limits(self) -> blocking.LimitStore:
        """The limits, with blocking versions of all methods of LimitStore."""
        return cast("blocking.LimitStore", self._get_blocking_store(LimitStore))

    @property
    def quotas(self) -> blocking.QuotaStore:
        """The quotas, with blocking versions of all methods of QuotaStore."""
        return cast("blocking.QuotaStore", self._get_blocking_store(QuotaStore))

    @property
    def before_start(self) -> Callable[[Pipeline], Pipeline] | None:
        """Applies hooks and codecs to a pipeline, for a `PipelineStore`; None without any."""
        return self._prepare_pipeline if self.hooks or self.codecs else None

    def _prepare_pipeline(
        self, pipeline: Pipeline, hooks: Sequence[Hooks] | None = None
    ) -> Pipeline:
        """Return a pipeline with hooks (by default, the application's) and codecs applied."""
        pipeline = with_hooks(pipeline, self.hooks if hooks is None else hooks)
        plain_result_names = {
            name for name, runnable in self._runnables.items() if runnable.plain_result
        }
        return (
            pipeline
            if self.codecs is None
            else with_codecs(pipeline, self.codecs, plain_result_names)
        )

    def _defer(self, build: BuildOperation) -> str:
        """Attach an operation to Django's open transaction; return its row's ID, or else ""."""
        django = find_transaction_support()
        return django.defer_operation(self, build) if django else ""

    async def _defer_async(self, build: BuildOperation) -> str:
        """Like `_defer`, on an event loop."""
        django = find_transaction_support()
        return await django.defer_operation_async(self, build) if django else ""

    def _get_blocking_store(
        self, store_type: Callable[..., object], **options: object
    ) -> BlockingProxy:
        """Return a blocking proxy for a store, which is created once per client and arguments."""

        async def get_or_create() -> object:
            jobs = await self.store()
            stores = self._stores.setdefault(jobs, {})
            key = store_type, tuple(options.values())
            if key not in stores:
                stores[key] = store_type(jobs.job_space, **options)
            return stores[key]

        return self._wrap_as_blocking(self.wait(get_or_create()))

    def _wrap_as_blocking(self, store: object) -> BlockingProxy:
        store_type: type = type(store)
        proxy = wrap(self._connections.portal, store, _define_guarded_proxy(store_type))
        vars(proxy)["_cluster_of"] = None if self._is_borrowed else self
        vars(proxy)["_app"] = self
        return proxy


_OPERATIONS = {
    "JobStore": {"signal": "signal_job", "signal_or_start": "signal_or_start"},
    "PipelineStore": {"start": "start_pipeline", "signal": "signal_pipeline"},
    "ScheduleStore": {"signal": "signal_schedule"},
    "GateStore": {"signal": "signal_gate"},
}
"""The methods that follow Django's transactions, each with its function in `operations`."""


_SCHEDULE_CHANGES = (
    "set", "edit", "update", "duplicate", "pause", "resume", "skip", "unskip", "remove", "undo",
    "forget",
)  # fmt: skip
"""The methods that change one schedule. They follow Django's transactions too."""


def _defer_call(proxy: BlockingProxy, build: BuildOperation) -> str:
    """Attach a proxy's call to Django's open transaction; return its row's ID, or else ""."""
    app = vars(proxy)["_app"]
    # The proxy refuses a call in a durable function's body, and one that would leave a test kit.
    leaves_kit = vars(proxy)["_cluster_of"] is not None and app._is_borrowed
    return "" if leaves_kit or body_here.get() is not None else str(app._defer(build))


def _follow_transaction(method: Callable[..., Any], builder: str) -> Callable[..., Any]:
    """Return a proxy's method that waits for the commit if Django has an open transaction."""

    @functools.wraps(method)
    def change(self: BlockingProxy, /, *args: Any, **kwargs: Any) -> Any:
        app = vars(self)["_app"]

        def build() -> Any:
            arguments = inspect.signature(method).bind(self, *args, **kwargs).arguments
            del arguments["self"]
            return getattr(operations, builder)(app, **arguments)

        if row_id := _defer_call(self, build):
            return None if method.__name__ == "signal" else row_id
        return method(self, *args, **kwargs)

    return change


def _follow_with_schedule(method: Callable[..., Any], name: str) -> Callable[..., Any]:
    """Like `_follow_transaction`, for a change of one schedule. A deferred change returns 0."""

    @functools.wraps(method)
    def change(self: BlockingProxy, /, *args: Any, **kwargs: Any) -> Any:
        build = functools.partial(operations.change_schedule, vars(self)["_app"])
        if not _defer_call(self, functools.partial(build, name, *args, **kwargs)):
            return method(self, *args, **kwargs)
        # The change stops the runs after it has its receipt, so a crash could come between them.
        if kwargs.get("stop_runs"):
            schedule = args[0] if args else kwargs["name"]
            _defer_call(self, functools.partial(build, "stop_runs", schedule))
        return 0

    return change


def _refuse_outdated_schedule(method: Callable[..., Any]) -> Callable[..., Any]:
    """Return a proxy's method that refuses a schedule whose change still waits for a commit."""

    @functools.wraps(method)
    def use(self: BlockingProxy, /, *args: Any, **kwargs: Any) -> Any:
        refuse_uncommitted_change(args[0] if args else kwargs.get("name", ""))
        return method(self, *args, **kwargs)

    return use


def _wrap_schedule_methods(
    store: type, changes: Mapping[str, Callable[..., Any]]
) -> dict[str, Callable[..., Any]]:
    """Return the methods that name one schedule, made aware of Django's transactions."""
    methods = {name: _follow_with_schedule(changes[name], name) for name in _SCHEDULE_CHANGES}
    for name, method in inspect.getmembers(store, inspect.iscoroutinefunction):
        takes_name = [*inspect.signature(method).parameters][1:2] == ["name"]
        is_deferred = name in methods or name in _OPERATIONS["ScheduleStore"]
        if takes_name and not is_deferred and not name.startswith("_"):
            methods[name] = _refuse_outdated_schedule(changes.get(name, getattr(face(store), name)))
    return methods


def _find_signal_warning(app: Any, arguments: Mapping[str, Any]) -> str:
    """Return the warning for the arguments of `JobStore.signal` or `signal_or_start`, or ""."""
    if "new" in arguments:
        return str(app._find_signal_name_warning(arguments["new"].job.name, arguments["name"]))
    return str(app.wait(app._find_signal_warning(arguments["job_id"], arguments["name"])))


@functools.cache
def _define_guarded_proxy(store: type) -> type[BlockingProxy]:
    """Return the blocking proxy class for a store class, with checks for common mistakes.

    The proxy refuses to wait for jobs on a running event loop, to make changes from a durable
    function's body, and to use the real cluster while the application is in a test kit.
    """
    base_proxy = face(store)
    kind = store.__name__

    def guard_wait(name: str) -> Callable[..., Any]:
        method = getattr(base_proxy, name)

        @functools.wraps(method)
        def wait(*args: Any, **kwargs: Any) -> Any:
            hint = f"the awaitable `{kind}((await app.store()).client, app.places).{name}()`"
            refuse_to_stop_loop(f"{name}() of a blocking {kind}", hint)
            return method(*args, **kwargs)

        return wait

    def guard_change(name: str) -> Callable[..., Any]:
        method = getattr(base_proxy, name)

        @functools.wraps(method)
        def change(*args: Any, **kwargs: Any) -> Any:
            refuse_in_body(f"{kind}.{name}()")
            return method(*args, **kwargs)

        return change

    def check_signal(name: str) -> Callable[..., Any]:
        method = changes[name]

        @functools.wraps(method)
        def send(self: BlockingProxy, /, *args: Any, **kwargs: Any) -> Any:
            refuse_in_body(f"{kind}.{name}()")
            bound = inspect.signature(getattr(store, name)).bind(self, *args, **kwargs)
            if warning := _find_signal_warning(vars(self)["_app"], bound.arguments):
                warnings.warn(warning, stacklevel=2)
            return method(self, *args, **kwargs)

        return send

    def portal(self: BlockingProxy) -> object:
        if (app := vars(self)["_cluster_of"]) is not None and app._is_borrowed:
            detail = (
                f"this {kind} was created before the test kit started, and would use the "
                "real cluster"
            )
            raise Misuse(f"{detail}; get it from the application again inside the kit")
        return super(proxy_class, self)._portal

    changes = {name: guard_change(name) for name in changing_methods(store)}
    builders = {**_OPERATIONS.get(base.__name__, {}) for base in store.__mro__}
    changes |= {name: _follow_transaction(changes[name], to) for name, to in builders.items()}
    if "unskip" in changes:  # a store of schedules
        changes |= _wrap_schedule_methods(store, changes)
    if "signal_or_start" in changes:  # a store of jobs
        changes |= {name: check_signal(name) for name in ("signal", "signal_or_start")}
    waits = {name: guard_wait(name) for name in ("wait", "endings") if hasattr(base_proxy, name)}
    proxy_class: Any = type(kind, (base_proxy,), {**changes, **waits, "_portal": property(portal)})
    return cast("type[BlockingProxy]", proxy_class)
