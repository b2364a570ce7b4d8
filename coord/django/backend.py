"""The backend for Django's tasks. Each task is a job function, by default named by its path.

If a task waits for a commit, the `task_enqueued` signal is sent at that commit. If another job
already holds the task's unique key, the task gets that job's result, and `DuplicateJob` is not
raised.
"""

import importlib
import logging
import threading
import uuid
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from functools import cached_property, partial
from typing import Any, ClassVar, cast

from asgiref.sync import sync_to_async
from attrs import evolve
from django.apps import apps
from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import connections, transaction
from django.utils.module_loading import import_string, module_has_submodule

from coord.client.config.credentials import Access
from coord.django.commits import (
    enqueue_at_commit,
    find_other_transaction,
    is_forbidden,
    on_commit,
    open_transaction,
    write_row_at_commit,
)
from coord.django.databases import databases_of, mode_of, prepare_sqlite
from coord.django.deferred_jobs import has_order
from coord.django.framework import (
    MAIN,
    Framework,
    framework_of,
    frameworks,
    is_task,
)
from coord.django.options import (
    DEFAULTS,
    OF_FUNCTION,
    function_options,
    job_name_of,
    options_of,
    refuse_task_fields,
    task_class,
)
from coord.django.results import (
    change,
    new_result,
    replace_unchecked,
    result_for,
    set_running,
    waiting_result,
)
from coord.django.running import job_function
from coord.django.schedules import check_schedules, scheduled_tasks
from coord.django.shortcut import take_shortcut
from coord.django.signals import send, send_async
from coord.django.signatures import is_decorated, misfit, pack
from coord.django.sync_thread import call_on_sync_thread
from coord.django.task_app import TaskApp
from coord.errors import Misuse
from coord.workers.app.app import App
from coord.workers.app.django_setup import DjangoConnections
from coord.workers.app.importing import import_all
from coord.workers.errors import BadArguments
from coord.workers.functions.call import NO_DEFAULTS, Call, PackedArguments
from coord.workers.functions.context import body_here
from coord.workers.functions.function import JobType
from coord.workers.functions.own_modules import OwnModules
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.fields.headers import ROW_ID
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.ids import is_row_id, parse_job_id, resolved
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State
from coord.workers.outbox.outbox import Outbox, Pending
from coord.workers.outbox.restrictions import check_and_encode_row
from coord.workers.outbox.rows import decode_row
from coord.workers.worker_registry import read_entry
lazy from coord.config import address_fault

QUEUE_CHARS_MAX = 41  # Django's ids have at most 63 characters, and ours 22 beside the queue
_OF_APP = (
    "endpoints",
    "space",
    "hooks",
    "codecs",
    "include",
    "bind_queues",
    "outbox_queues",
    "strict",
    *Access.__annotations__,
)
_OPTIONS = (*_OF_APP, "defaults", "console_url", "enqueue", "databases", "schedules")
_BaseTaskBackend: Any = MAIN.BaseTaskBackend

log = logging.getLogger("coord.django")


class _Shared:
    """The state shared by all backends of one alias; Django creates a backend in each thread."""

    def __init__(self, alias: str, options: Mapping[str, Any]) -> None:
        if unknown := sorted(options.keys() - set(_OPTIONS)):
            detail = f"unknown coord option {unknown[0]!r}; valid options: {', '.join(_OPTIONS)}"
            raise ImproperlyConfigured(detail)
        given = {name: options[name] for name in _OF_APP if name in options}
        for name in ("hooks", "codecs"):
            given[name] = [_instance(setting) for setting in given.get(name, ())]
        self.options = dict(options)
        self.mode = mode_of(options)
        self.databases = databases_of(options)
        prepare_sqlite(options)
        self.app = TaskApp(alias, lambda: backend_of(alias), self.mode, self.databases, **given)
        self.app.add_hooks(DjangoConnections(self.app))
        for database in self.databases if self.mode == "outbox" else ():
            Outbox(self.app, database=f"django:{database}")  # which every worker then relays
        defaults = dict(options.get("defaults", {}))
        self.of_function = {name: defaults.pop(name, usual) for name, usual in OF_FUNCTION.items()}
        self.defaults = DEFAULTS.changed(defaults)
        refuse_task_fields(defaults)
        self.validated: dict[str, tuple[Any, JobOptions]] = {}


def _instance(given: object) -> object:
    class_or_instance = import_string(given) if isinstance(given, str) else given
    return class_or_instance() if isinstance(class_or_instance, type) else class_or_instance


class _TaskClass:
    """A class attribute that depends on the framework of each backend."""

    def __get__(self, backend: Backend | None, owner: type) -> type[Any]:
        return task_class(MAIN if backend is None else backend._framework)


class Backend(_BaseTaskBackend):  # type: ignore[misc]
    """Runs Django tasks on coord. Creating the backend does not open a connection."""

    task_class = _TaskClass()
    supports_defer = supports_async_task = supports_get_result = supports_priority = True
    _all_shared: ClassVar[dict[str, _Shared]] = {}
    _sharing = threading.RLock()

    @property
    def app(self) -> App:
        """The coord `App` in which this backend declares its tasks."""
        return self._shared.app

    @property
    def tasks(self) -> Mapping[str, Any]:
        """The tasks that have been imported, by the names of their jobs."""
        return self._shared.app._tasks

    @property
    def outbox_databases(self) -> tuple[str, ...]:
        """The databases whose outbox `enqueue` writes to; empty if the outbox is not used."""
        return self._shared.databases if self._shared.mode == "outbox" else ()

    @cached_property
    def _framework(self) -> Framework:
        """The framework that created this backend: Django's own tasks, or their backport."""
        for framework in frameworks():
            if self in framework.root.task_backends.all(initialized_only=True):
                return framework
        return MAIN

    @property
    def _shared(self) -> _Shared:
        with self._sharing:
            shared = self._all_shared.get(self.alias)
            if shared is None or shared.options != self.options:  # tests override settings
                if shared is not None:
                    shared.app.close()
                shared = self._all_shared[self.alias] = _Shared(self.alias, self.options)
            return shared

    def validate_task(self, task: Any) -> None:
        """Check that coord can run a task, and declare the task as a job function."""
        self._options_of(task)

    def _options_of(self, task: Any) -> JobOptions:
        """Validate a task, and return its job options, cached for the last task object seen."""
        shared = self._shared
        last, options = shared.validated.get(task.module_path, (None, shared.defaults))
        is_delayed = isinstance(task.run_after, timedelta)  # documented, but Django's check fails
        framework = framework_of(task)
        plain = replace_unchecked(task, run_after=None) if is_delayed else task
        framework.BaseTaskBackend.validate_task(self, plain)
        try:
            if last is not task or is_delayed:
                _check_queue(task.queue_name)
                options = options_of(task, shared.defaults)
            self._declare(task)
        except Misuse as error:
            raise framework.InvalidTask(f"{task.module_path}: {error}") from None
        shared.validated[task.module_path] = task, options
        return options

    def job_type_of(self, task: Any) -> JobType[..., Any]:
        """Return the job function of a task, with the changes from `task.using`."""
        options = self._options_of(task)
        job_type = self.app.job_type(job_name_of(task)).options(queue=options.queue)
        job_type.default_options = options
        return job_type

    def declared_call(self, task: Any, args: Any, kwargs: Any) -> Call[Any]:
        """Return the call of a task in both stored forms, checked against its annotations."""
        call = self._checked_call(task, args, kwargs)
        if call.checked:
            named = self.job_type_of(task).call(*args, **kwargs)
            cast("PackedArguments", call.args).by_name = named.args
        return call

    def call_of(self, task: Any, args: Any, kwargs: Any) -> Call[Any]:
        """Return the call of a task's job function, with packed arguments.

        Raises:
            InvalidTask: the task cannot run here.
            TypeError, ValueError: an argument is not JSON-serializable.
        """
        options = self._options_of(task)
        name = job_name_of(task)
        job_type = self.app.job_type(name)
        job_type._check_queue(options.queue)
        at = options.at and _exact_unix_ms(options.at)
        using = {"priority": task.priority, "run_after_unix_ms": at}
        stored = pack(task, args, kwargs)
        if using := {field: value for field, value in using.items() if value}:
            stored["using"] = using
        fits = not misfit(task, args, kwargs)  # or it would wait for a release that takes it
        defaults = job_type.signature.defaults if options.unique else NO_DEFAULTS
        return Call(
            name,
            stored,
            options,
            Any,
            fits,
            self.app.codecs,
            defaults=defaults,
            tag_templates=options.tags,
        )

    def check_arguments(self, task: Any, args: Any, kwargs: Any) -> None:
        """Raise BadArguments for a call that a worker would certainly refuse."""
        if why := misfit(task, args, kwargs, below_decorators=False):
            raise BadArguments(f"{task.module_path}: {why}")

    def _checked_call(self, task: Any, args: Any, kwargs: Any) -> Call[Any]:
        """Return `call_of`, after `check_arguments` unless that can find nothing new."""
        call = self.call_of(task, args, kwargs)
        if not call.checked or is_decorated(task):
            self.check_arguments(task, args, kwargs)
        return call

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Enqueue a task.

        The backend option `enqueue` decides whether this happens immediately, on commit, or through
        the outbox. Raises the same errors as `App.enqueue`.
        """
        shared = self._shared
        app = self.app
        databases = () if shared.mode == "immediate" else shared.databases
        using = open_transaction(databases, skip_tests=app._is_borrowed)
        if using is None and body_here.get() is None:
            using = find_other_transaction(databases)
        # A durable function records the enqueue in its journal, and so bypasses the outbox.
        is_recorded = using is None and body_here.get() is not None
        if shared.mode == "outbox" and not is_recorded:
            if using is None and is_forbidden(databases[0]):
                return self._enqueue_without_database(task, args, kwargs)
            if using is not None and using not in databases:
                return self._add_to_outbox_after(using, task, args, kwargs)
            return self.add_to_outbox(task, args, kwargs, using or databases[0])[1]
        call = self._dated_call(task, args, kwargs)
        if using is None:
            return self.enqueued(task, call, app.enqueue(call).id)
        row_id = uuid.uuid4().hex
        enqueue_at_commit(app, call.with_headers({ROW_ID: row_id}), row_id, using)
        on_commit(app, lambda: self.enqueued(task, call, row_id), using, robust=True)
        return self._new_result(task, call, row_id)

    def _enqueue_without_database(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Enqueue directly, in a test that may not use the database; still check the outbox row."""
        app = self.app
        call = self._dated_call(task, args, kwargs)
        check_and_encode_row(app, uuid.uuid4().hex, app._new_jobs([call])[0])
        return self.enqueued(task, call, app.enqueue(call).id)

    def _add_to_outbox_after(self, using: str, task: Any, args: Any, kwargs: Any) -> Any:
        """Add a task to the first outbox when `using`, a database without one, has committed."""
        self._check_own_space()
        call = self._dated_call(task, args, kwargs)
        row_id = uuid.uuid4().hex
        write = partial(self._add_row, task, call, row_id, self.outbox_databases[0])
        write_row_at_commit(self.app, call, row_id, using, write)
        return self._new_result(task, call, row_id)

    def add_to_outbox(
        self, task: Any, args: Any, kwargs: Any, using: str
    ) -> tuple[Pending[Any], Any]:
        """Add a task to the outbox of the database `using`; return the row and task result.

        Raises:
            ImproperlyConfigured: a relay could not distinguish this backend's rows from the rows of
                another backend.
        """
        self._check_own_space()
        return self._add_row(task, self._dated_call(task, args, kwargs), uuid.uuid4().hex, using)

    def _add_row(
        self, task: Any, call: Call[Any], row_id: str, using: str
    ) -> tuple[Pending[Any], Any]:
        app = self.app
        is_outbox_mode = bool(self.outbox_databases)
        sent = call.with_headers({ROW_ID: row_id}) if is_outbox_mode else call
        pending = Outbox(app).add(connections[using], sent, row_id=row_id)
        is_ordered = has_order(call.options) or bool(call.options.unique and is_outbox_mode)

        def committed(job_id: JobId | None) -> None:
            self.enqueued(task, call, row_id if is_outbox_mode else job_id or row_id)

        if not (connections[using].in_atomic_block or transaction.get_autocommit(using)):
            return pending, self.enqueued(task, call, row_id)  # manual commits have no hook
        take_shortcut(app, row_id, using, is_ordered=is_ordered, then=committed)
        return pending, self._new_result(task, call, row_id)

    def enqueued(self, task: Any, call: Call[Any], job_id: str) -> Any:
        """Send Django's `task_enqueued` signal, and return the task's result."""
        result = self._new_result(task, call, job_id)
        send(framework_of(task).signals.task_enqueued, type(self), result)
        return result

    async def aenqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Enqueue a task; see `enqueue`."""
        mode = self._shared.mode if body_here.get() is None else "immediate"  # which is recorded
        if mode == "outbox" or (mode == "on_commit" and not self.app._is_borrowed):
            return await call_on_sync_thread(self.enqueue, task, args, kwargs)
        call = self._dated_call(task, args, kwargs)
        signals = framework_of(task).signals
        result = self._new_result(task, call, (await self.app._enqueue_now(call)).id)
        # `asend` switches to Django's sync thread. Avoid that if the only receiver is its logger.
        receivers = [receiver[0][0] for receiver in signals.task_enqueued.receivers]
        if receivers == [id(signals.log_task_enqueued)]:
            send(signals.task_enqueued, type(self), result)
        else:
            await send_async(signals.task_enqueued, type(self), result)
        return result

    def get_result(self, result_id: str) -> Any:
        """Return the current result of a task, without waiting.

        Raises:
            TaskResultDoesNotExist: the job no longer exists, or does not belong to a known task.
        """
        # The row first, because it is deleted only after its job exists.
        waiting = self._waiting(result_id)
        return self._result(result_id, waiting, *self.app.wait(self._find(result_id)))

    async def aget_result(self, result_id: str) -> Any:
        """See `get_result`."""
        waiting = (
            await sync_to_async(self._waiting)(result_id) if is_row_id(str(result_id)) else None
        )
        status, since_unix_ms = await self._find(result_id)
        given = result_id, waiting, status, since_unix_ms
        if waiting or (status and (self.app.codecs or status.name not in self.tasks)):
            return await sync_to_async(self._result, thread_sensitive=False)(*given)
        return self._result(*given)

    def discover(self) -> list[str]:
        """Import the `tasks` module or package of each Django app, and the URLconf.

        Returns:
            The submodules that cannot be imported.
        """
        skipped = []

        def skip(name: str, error: Exception) -> None:
            log.warning("its tasks will not run: %s", error)
            skipped.append(name)

        names = [
            f"{app_config.name}.tasks"
            for app_config in apps.get_app_configs()
            if module_has_submodule(app_config.module, "tasks")
        ]
        modules = [importlib.import_module(name) for name in (*names, *self.app.include)]
        for module in modules:  # other people's apps may have modules for packages that are absent
            import_all(module, skip)
        if urls := getattr(settings, "ROOT_URLCONF", ""):
            modules.append(importlib.import_module(urls))
        OwnModules(self.app.include).resolve_lazy_imports()
        module_tasks = [
            attribute
            for module in modules
            for attribute in vars(module).values()
            if is_task(attribute)
        ]
        # Also those of other backends, for `using(backend=...)`.
        for task in (*module_tasks, *scheduled_tasks(self.options).values()):
            with suppress(Misuse):  # its own `enqueue` says why; the other tasks must still run
                self._declare(task)
        self._shared.app._find_task_aliases()
        return skipped

    def check(self, **kwargs: Any) -> Iterator[Any]:
        """Yield problems with the settings, without connecting to the cluster."""
        if self._framework is not MAIN:
            return  # the main framework's backend reports the same problems
        if not apps.is_installed("coord.django"):
            yield checks.Error("'coord.django' is not in INSTALLED_APPS", id="coord.E001")
        try:
            for address in self.app.endpoints:
                if fault := address_fault("endpoint", address, reachable=True):
                    raise Misuse(fault, code=None)
            if self.outbox_databases:
                self._check_own_space()
            check_schedules(self.options)
        except (Misuse, ImproperlyConfigured, ImportError) as error:
            yield checks.Error(f"OPTIONS of TASKS[{self.alias!r}]: {error}", id="coord.E003")
        for queue in sorted(self.queues, key=str):
            try:
                _check_queue(queue)
            except Misuse as error:
                yield checks.Error(f"QUEUES of TASKS[{self.alias!r}]: {error}", id="coord.E004")

    def _check_own_space(self) -> None:
        """Refuse the outbox if an earlier backend uses the same space on another cluster.

        A row names only its space, so a relay could not tell which cluster it is for.
        """
        apps_ = (backend.app for backend in coord_backends())
        first = next((app for app in apps_ if app.places == self.app.places), self.app)
        if first.endpoints != self.app.endpoints:
            raise ImproperlyConfigured(
                f"to use the outbox, {self.alias!r} needs a space of its own: another backend "
                "uses the same space on a different cluster"
            )

    def _dated_call(self, task: Any, args: Any, kwargs: Any) -> Call[Any]:
        """Return the checked call, with the current time as its creation time."""
        call = self._checked_call(task, args, kwargs)
        return evolve(call, created_unix_ms=self.app.timer.now_unix_ms())

    def _new_result(self, task: Any, call: Call[Any], result_id: str) -> Any:
        created_unix_ms = call.created_unix_ms or self.app.timer.now_unix_ms()
        return new_result(task, self.alias, result_id, call.args, created_unix_ms)

    def _declare(self, task: Any) -> None:
        shared = self._shared
        with self._sharing:
            known = self.tasks.get(job_name_of(task))
            if known is None or known.func is not task.func:
                own = function_options(task, shared.of_function)
                run = job_function(task, self.alias, type(self), restartable=own["restartable"])
                options = options_of(replace_unchecked(task, run_after=None), shared.defaults)
                shared.app._declare_task(task, run, options, own)

    def _waiting(self, result_id: object) -> NewJob | None:
        """Return the job of a result whose row is in the outbox."""
        if is_row_id(str(result_id)):
            for alias in self.outbox_databases:
                rows = apps.get_model("coord", "OutboxRow").objects.using(alias)
                if row := rows.filter(pk=result_id).first():
                    return decode_row(row.job)
        return None

    async def _find(self, result_id: object) -> tuple[JobStatus | None, int]:
        """Return the job of a result, and since when it runs if its worker has published that."""
        if (job_id := await _job_id(self.app, str(result_id))) is None:
            return None, 0
        store = await self.app.store()
        status = await store.find(job_id)
        if status is None or status.state is not State.RUNNING:
            return status, 0
        reply = await store.client.get(store.places.workers + status.worker.encode())
        jobs = (*entry.jobs for kv in reply.kvs if (entry := read_entry(kv.value)))
        return status, next((job.started_unix_ms for job in jobs if job.id == job_id), 0)

    def _result(
        self, result_id: str, waiting: NewJob | None, status: JobStatus | None, since_unix_ms: int
    ) -> Any:
        if status is not None:
            result = result_for(
                status, self._task(result_id, status.name), self.alias, self.app.codecs
            )
            change(result, id=str(result_id))
            if since_unix_ms:
                set_running(result, since_unix_ms)
            return result
        if waiting is None:
            raise self._framework.exceptions.TaskResultDoesNotExist(result_id)
        task = self._task(result_id, waiting.job.name)
        return waiting_result(task, self.alias, result_id, waiting, self.app.codecs)

    def _task(self, result_id: str, name: str) -> Any:
        app = self._shared.app
        if app._task_named(name) is None:
            self.discover()  # a stored name is never imported
        if (task := app._task_named(name)) is None:
            missing = self._framework.exceptions.TaskResultDoesNotExist
            raise missing(f"{result_id}: {name} is not a task")
        return task


async def _job_id(app: App, result_id: str) -> JobId | None:
    try:
        return (
            await resolved((await app.store()).job_space, result_id)
            if is_row_id(result_id)
            else parse_job_id(result_id)
        )
    except UnknownJob:
        return None


def _exact_unix_ms(at: datetime) -> float:
    """Keep microseconds as a fraction, because Django compares results by their `run_after` too."""
    return round(at.timestamp() * 1000, 3 if at.microsecond % 1000 else None)


def _check_queue(name: str) -> None:
    if len(check_name("queue", name)) > QUEUE_CHARS_MAX:
        raise Misuse(
            f"queue {name!r} must have at most {QUEUE_CHARS_MAX} characters to fit in "
            "Django's task IDs",
            code=None,
        )


def coord_backends() -> list[Backend]:
    """Return the backends in TASKS that are coord's."""
    return [backend for backend in MAIN.root.task_backends.all() if isinstance(backend, Backend)]


def backend_of(alias: str) -> Backend:
    """Return the backend with an alias.

    Raises:
        ImproperlyConfigured: there is none, or it is not coord's.
    """
    backend = MAIN.root.task_backends[alias]
    if not isinstance(backend, Backend):
        raise ImproperlyConfigured(f"the BACKEND of TASKS[{alias!r}] is not coord.django.Backend")
    return backend


def get_app(alias: str = "default") -> App:
    """Return a backend's `App`, for use with schedules, other job functions and the test kit.

    Raises:
        ImproperlyConfigured: this alias is not a coord backend.
    """
    return backend_of(alias).app


def call_of(task: Any, /, *args: Any, **kwargs: Any) -> Call[Any]:
    """Return a `Call` for a task, to use in schedules, pipelines, `enqueue_many` or `spawn`."""
    return backend_of(task.backend).declared_call(task, args, kwargs)


def job_id_of(result: Any) -> JobId | None:
    """Return the job ID for a task result; None while the task waits for a commit or the relay.

    Raises:
        CoordError: the cluster could not be queried.
    """
    app = get_app(result.backend)
    return app.wait(_job_id(app, result.id))
