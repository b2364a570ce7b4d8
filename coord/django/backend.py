"""The backend for Django's tasks. Each task is a job function with the task's path as its name."""

import importlib
import threading
import time
from collections.abc import Iterator, Mapping
from datetime import timedelta
from typing import Any, ClassVar

from asgiref.sync import sync_to_async
from django.apps import apps
from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string, module_has_submodule

from coord.client.credentials import Access
from coord.config import address_fault
from coord.django import framework
from coord.django.framework import BaseTaskBackend, InvalidTask, normalize_json, signals
from coord.django.options import DEFAULTS, TaskWithOptions, options_of
from coord.django.results import new_result, result_for, unchecked
from coord.django.running import job_function
from coord.errors import Misuse
from coord.workers.app.call import Call
from coord.workers.facade.app import App
from coord.workers.facade.django_setup import DjangoConnections
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lookup import JobStatus
from coord.workers.jobs.names import check_name
from coord.workers.jobs.options import JobOptions

QUEUE_CHARS_MAX = 41  # Django's ids have at most 63 characters, and ours 22 beside the queue
_OF_APP = ("endpoints", "space", "hooks", "codecs", "include", *Access.__annotations__)
_OPTIONS = (*_OF_APP, "defaults", "console_url")


class _Shared:
    """What the backends of one alias share, of which Django creates one in each thread."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        if unknown := sorted(options.keys() - set(_OPTIONS)):
            detail = f"coord has no option {unknown[0]!r}; there are {', '.join(_OPTIONS)}"
            raise ImproperlyConfigured(detail)
        given = {name: options[name] for name in _OF_APP if name in options}
        for name in ("hooks", "codecs"):
            given[name] = [_instance(each) for each in given.get(name, ())]
        self.options = dict(options)
        self.app = App(**given)
        self.app.add_hooks(DjangoConnections())
        self.defaults = DEFAULTS.changed(options.get("defaults", {}))
        self.tasks: dict[str, Any] = {}
        self.validated: dict[str, tuple[Any, JobOptions]] = {}


def _instance(given: object) -> object:
    found = import_string(given) if isinstance(given, str) else given
    return found() if isinstance(found, type) else found


class Backend(BaseTaskBackend):  # type: ignore[misc]
    """Runs tasks on coord. Creating it opens no connection."""

    task_class = TaskWithOptions
    supports_defer = supports_async_task = supports_get_result = supports_priority = True
    _all_shared: ClassVar[dict[str, _Shared]] = {}
    _sharing = threading.RLock()

    @property
    def app(self) -> App:
        """The application that has its tasks."""
        return self._shared.app

    @property
    def _shared(self) -> _Shared:
        with self._sharing:
            found = self._all_shared.get(self.alias)
            if found is None or found.options != self.options:  # tests override settings
                if found is not None:
                    found.app.close()
                found = self._all_shared[self.alias] = _Shared(self.options)
            return found

    def validate_task(self, task: Any) -> None:
        """Refuse a task that cannot run here; declare any other as a job function."""
        self._options_of(task)

    def _options_of(self, task: Any) -> JobOptions:
        """Validate a task, and return its options; those of the last call are usually right."""
        shared = self._shared
        last, options = shared.validated.get(task.module_path, (None, shared.defaults))
        is_delayed = isinstance(task.run_after, timedelta)  # documented, but Django's check fails
        super().validate_task(unchecked(task, run_after=None) if is_delayed else task)
        try:
            if last is not task or is_delayed:
                _check_queue(task.queue_name)
                options = options_of(task, shared.defaults)
            self._declare(task)
        except Misuse as error:
            raise InvalidTask(f"{task.module_path}: {error}") from None
        shared.validated[task.module_path] = task, options
        return options

    def call_of(self, task: Any, args: Any, kwargs: Any) -> Call[Any]:
        """Return the call of a task's job function.

        Raises:
            InvalidTask: the task cannot run here.
            TypeError, ValueError: JSON cannot hold an argument.
        """
        options = self._options_of(task)
        at = options.at and round(options.at.timestamp() * 1000)
        using = {"priority": task.priority, "run_after_unix_ms": at}
        using = {name: value for name, value in using.items() if value}
        stored = {"args": normalize_json(list(args)), "kwargs": normalize_json(kwargs)}
        stored |= {"using": using} if using else {}
        return Call(task.module_path, stored, options, Any, True, self.app.codecs)

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Enqueue a task at once, also within a transaction; errors as for `App.enqueue`."""
        call = self.call_of(task, args, kwargs)
        return self.enqueued(task, call, self.app.enqueue(call).id)

    def enqueued(self, task: Any, call: Call[Any], job_id: JobId) -> Any:
        """Send the signal that a task is enqueued, and return its result."""
        result = new_result(task, self.alias, job_id, call.args, time.time() * 1000)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    async def aenqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Enqueue a task; see `enqueue`."""
        call = self.call_of(task, args, kwargs)
        handle = await self.app.enqueue_async(call)
        result = new_result(task, self.alias, handle.id, call.args, time.time() * 1000)
        # `asend` takes a turn in Django's one thread, which its own line for the log is not worth.
        receivers = [each[0][0] for each in signals.task_enqueued.receivers]
        if receivers == [id(signals.log_task_enqueued)]:
            signals.task_enqueued.send(type(self), task_result=result)
        else:
            await signals.task_enqueued.asend(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        """Return the result of a task as it is now.

        Raises:
            TaskResultDoesNotExist: there is no such job any more, or it is not of a known task.
        """
        return self._result(result_id, self.app.wait(self._find(result_id)))

    async def aget_result(self, result_id: str) -> Any:
        """See `get_result`."""
        found = await self._find(result_id)
        if found is not None and (self.app.codecs or found.name not in self._shared.tasks):
            return await sync_to_async(self._result, thread_sensitive=False)(result_id, found)
        return self._result(result_id, found)

    def discover(self) -> None:
        """Import the module `tasks` of each installed app, and the URLs with their views."""
        names = [
            f"{each.name}.tasks"
            for each in apps.get_app_configs()
            if module_has_submodule(each.module, "tasks")
        ]
        for name in filter(
            None, (*names, *self.app.include, getattr(settings, "ROOT_URLCONF", ""))
        ):
            for found in list(vars(importlib.import_module(name)).values()):
                if type(found) in (framework.Task, TaskWithOptions):
                    self._declare(found)  # also those of other backends, for `using(backend=...)`

    def check(self, **kwargs: Any) -> Iterator[Any]:
        """Yield what is wrong with the settings, without connecting."""
        for number, name in enumerate(("coord.django", "django_tasks"), 1):
            if not apps.is_installed(name) and (number == 1 or framework.IS_BACKPORT):
                yield checks.Error(f"{name!r} is not in INSTALLED_APPS", id=f"coord.E00{number}")
        try:
            for address in self.app.endpoints:
                if fault := address_fault("endpoint", address, reachable=True):
                    raise Misuse(fault)
        except (Misuse, ImproperlyConfigured, ImportError) as error:
            yield checks.Error(f"OPTIONS of TASKS[{self.alias!r}]: {error}", id="coord.E003")
        for queue in sorted(self.queues, key=str):
            try:
                _check_queue(queue)
            except Misuse as error:
                yield checks.Error(f"QUEUES of TASKS[{self.alias!r}]: {error}", id="coord.E004")

    def _declare(self, task: Any) -> None:
        shared, name = self._shared, task.module_path
        with self._sharing:
            known = shared.tasks.get(name)
            if known is None or known.func is not task.func:
                shared.tasks[name] = task
            if shared.app.find(name) is None:
                run = job_function(lambda: shared.tasks[name], self.alias, type(self))
                shared.app.job(name=name, queue=task.queue_name)(run)

    async def _find(self, result_id: object) -> JobStatus | None:
        try:
            job_id = JobId.parse(str(result_id))
        except Misuse:
            return None
        return await (await self.app.store()).find(job_id)

    def _result(self, result_id: str, found: JobStatus | None) -> Any:
        tasks = self._shared.tasks
        if found is not None and found.name not in tasks:
            self.discover()  # a stored name is never imported
        if found is None or found.name not in tasks:
            why = "" if found is None else f": {found.name} is not a task"
            raise framework.exceptions.TaskResultDoesNotExist(f"{result_id}{why}")
        return result_for(found, tasks[found.name], self.alias, self.app.codecs)


def _check_queue(name: str) -> None:
    if len(check_name("queue", name)) > QUEUE_CHARS_MAX:
        raise Misuse(f"queue {name!r}: at most {QUEUE_CHARS_MAX} characters, for Django's ids")


def backend_of(alias: str) -> Backend:
    """Return the backend with an alias.

    Raises:
        ImproperlyConfigured: there is none, or it is not coord's.
    """
    found = framework.root.task_backends[alias]
    if not isinstance(found, Backend):
        raise ImproperlyConfigured(f"the BACKEND of TASKS[{alias!r}] is not coord.django.Backend")
    return found


def get_app(alias: str = "default") -> App:
    """Return the application of a backend: for schedules, other job functions, and the test kit.

    Raises:
        ImproperlyConfigured: there is no such backend of coord.
    """
    return backend_of(alias).app


def call_of(task: Any, /, *args: Any, **kwargs: Any) -> Call[Any]:
    """Return the call of a task: for schedules, pipelines, `enqueue_many` and `spawn`."""
    return backend_of(task.backend).call_of(task, args, kwargs)
