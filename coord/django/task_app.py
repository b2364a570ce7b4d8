"""The `App` of a backend: its tasks are job functions, and its jobs follow transactions."""

import hashlib
import os
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from types import ModuleType
from typing import Any

import attrs
from msgspec.structs import replace

from coord.django.deferred_jobs import choose_database, defer, defer_to_commit
from coord.django.framework import frameworks
from coord.django.options import job_name_of, needs_packing
from coord.django.schedules import declared_schedules, periodic_of
from coord.django.shortcut import wait_for_left_signals
from coord.django.signatures import (
    TaskSignature,
    arguments_for_keys,
    explain_misfit,
    parameters_text,
    positional_names,
)
from coord.django.sync_thread import call_on_sync_thread
from coord.django.worker_checks import (
    CHECKED,
    check_outbox_tables,
    log_each_failure_once,
    run_system_checks,
)
from coord.errors import Misuse, Refused
from coord.process.loaded_modules import list_module_names
from coord.workers.app.app import App
from coord.workers.app.django_setup import BuildOperation
from coord.workers.declarations.releases import digest_of
from coord.workers.errors import BadArguments
from coord.workers.functions.arguments import Signature
from coord.workers.functions.call import Call, by_name
from coord.workers.functions.function import JobType
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.functions.runnable import Runnable
from coord.workers.functions.task_arguments import PACKED
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.fleet.functions import Parameters
lazy from coord.workers.declarations.store import ManifestStore
lazy from coord.workers.pipelines.spec import Pipeline
lazy from coord.workers.reconcile.kind import Definition
lazy from coord.workers.schedules.schedule import Schedule, When


@attrs.frozen
class _TaskRunnable(Runnable):
    """The job function of a task; `is_alias` if it was found under another path of the task."""

    task: Any = None
    is_alias: bool = False

    @property
    def parameters(self) -> Parameters:
        """The parameters as workers publish them. Names alone cannot refuse either stored form."""
        named = super().parameters
        # Workers tell releases apart by this hash, and offer a refused call to other releases.
        types = hashlib.sha256(parameters_text(self.task).encode()).hexdigest()[: len(named.types)]
        names = tuple(dict.fromkeys((*named.required, *named.optional, *PACKED)))
        return replace(
            named,
            required=(),
            optional=names,
            types=types,
            is_alias=self.is_alias,
            positional=tuple(positional_names(self.task)),
        )


class TaskApp(App):
    """The application of a backend."""

    def __init__(
        self,
        alias: str,
        backend: Callable[[], Any],
        mode: str,
        databases: Sequence[str],
        **settings: Any,
    ) -> None:
        super().__init__(**settings)
        self._alias = alias
        self._backend = backend  # each thread has its own
        self._mode = mode
        self._databases = databases
        self._tasks: dict[str, Any] = {}
        """The tasks by the names of their jobs."""
        self._task_aliases: dict[str, str] = {}
        """The job name for each other path of a task, under which old jobs may still wait."""

    # --- tasks as job functions -------------------------------------------------------------

    def _declare_task(
        self, task: Any, run: Callable[..., Any], options: JobOptions, own: Mapping[str, Any]
    ) -> None:
        """Declare the job function of a task, or replace that of a reloaded task.

        Raises:
            Misuse: another function has its name, or one of the options in `own` is invalid.
        """
        name = job_name_of(task)
        known = self._tasks.get(name)
        if known is not None and known.module_path == task.module_path:
            del self._jobs[name]
        elif name in self._jobs:
            raise Misuse(f"its name {name!r} is already that of {self._origins[name]}", code=None)
        vars(run)["declared_task"] = task, options
        self.job(name=name, **own)(run)
        self._tasks[name] = task
        self._task_aliases.pop(name, None)
        self._add_alias(task.module_path, name)

    def _register_job(
        self,
        name: str,
        function: Callable[..., Any],
        signature: Signature,
        options: JobOptions,
        runnable: Runnable,
        has_own_name: bool,
    ) -> JobType[..., Any]:
        if declared := getattr(function, "declared_task", None):
            task, options = declared
            signature = TaskSignature(name, task, needs_packing=needs_packing(options))
            fields = {
                str(field.alias): getattr(runnable, field.name) for field in attrs.fields(Runnable)
            }
            fields |= {"signature": signature, "limits": options.limits}
            runnable = _TaskRunnable(**fields, task=task)
            function = task.func  # for a direct call, as in a step of a durable function
        return super()._register_job(name, function, signature, options, runnable, has_own_name)

    def _find_task_aliases(self) -> None:
        """Accept each path under which a loaded module has a task; it may have moved from there."""
        task_classes = tuple(framework.base.Task for framework in frameworks())
        for module_name in list_module_names():
            if type(module := sys.modules.get(module_name)) is not ModuleType:
                continue
            for attribute, value in list(vars(module).items()):
                # `isinstance` would evaluate lazy objects.
                if issubclass(type(value), task_classes) and job_name_of(value) in self._tasks:
                    self._add_alias(f"{module_name}.{attribute}", job_name_of(value))

    def _add_alias(self, path: str, name: str) -> None:
        if path not in self._jobs:
            self._task_aliases[path] = name

    def _task_named(self, name: str) -> Any:
        """Return the task that runs the jobs with this name; None if there is none."""
        return self._tasks.get(self._task_aliases.get(name, name))

    @property
    def names(self) -> tuple[str, ...]:
        """The sorted names of the application's job functions, and the other paths of its tasks."""
        return tuple(sorted({*self._jobs, *self._task_aliases}))

    def job_type(self, name: str) -> JobType[..., Any]:
        """Look up a job function or a task by name; see `App.job_type`."""
        return super().job_type(self._task_aliases.get(name, name))

    def _find(self, name: str) -> Runnable | None:
        runnable = super()._find(self._task_aliases.get(name, name))
        if isinstance(runnable, _TaskRunnable) and name in self._task_aliases:
            return attrs.evolve(runnable, is_alias=True)
        return runnable

    def _declared_options(self, name: str) -> JobOptions | None:
        return super()._declared_options(self._task_aliases.get(name, name))

    def _arguments_for_keys(self, name: str, args: dict[str, object]) -> dict[str, object]:
        task = self._task_named(name)
        return args if task is None else arguments_for_keys(task, args)

    def _check_waiting_call(
        self, name: str, args: dict[str, object], unseen: Collection[str], *, was_checked: bool
    ) -> None:
        if (task := self._task_named(name)) is None:
            super()._check_waiting_call(name, args, unseen, was_checked=was_checked)
        # A call that fitted the function below its decorators must still fit that function.
        elif why := explain_misfit(
            task, dict.fromkeys(unseen) | args, below_decorators=was_checked
        ):
            raise BadArguments(f"{name}: {why}")

    # --- transactions and workers -----------------------------------------------------------

    def _enqueue_with_transaction(self, calls: Sequence[Call[Any]]) -> list[AsyncJobHandle[Any]]:
        using = choose_database(self._mode, self._databases, calls)
        return [] if using is None else [defer(self, call, self._mode, using) for call in calls]

    async def _enqueue_with_transaction_async(
        self, calls: Sequence[Call[Any]]
    ) -> list[AsyncJobHandle[Any]]:
        if self._mode == "immediate":
            return []
        return await call_on_sync_thread(self._enqueue_with_transaction, calls)

    def _defer(self, build: BuildOperation) -> str:
        if using := choose_database(self._mode, self._databases, ()):
            return defer_to_commit(self, build, self._mode, using)
        wait_for_left_signals(self)
        return ""

    def _prepare_for_worker(self) -> None:
        if not os.environ.pop(CHECKED, ""):
            run_system_checks()
        check_outbox_tables(self._databases if self._mode == "outbox" else ())
        log_each_failure_once()

    # --- declarations -----------------------------------------------------------------------

    def _check_always_imported(self) -> None:
        """Check nothing, because every worker discovers the same modules."""

    def _build_schedule(
        self,
        name: str,
        when: When,
        call: Call[Any] | Pipeline,
        zone: str,
        settings: Mapping[str, Any],
    ) -> tuple[Schedule, dict[str, Any]]:
        """Store a task's arguments by name, for people to edit."""
        if isinstance(call, Call) and call.name in self._tasks:
            call = attrs.evolve(call, args=by_name(call.args))
        return super()._build_schedule(name, when, call, zone, settings)

    @property
    def _release(self) -> tuple[str, str]:
        schedules = declared_schedules(self._backend())
        declared: dict[str, object] = {
            " ".join(key): declaration for key, declaration in self._declared.items()
        }
        declared |= {name: (job_name_of(task), entry) for name, (task, entry) in schedules.items()}
        return f"django.{self._alias}", digest_of(self._alias, declared)

    async def _definitions(self, manifests: ManifestStore) -> list[Definition[Any]]:
        """Raise Refused if the task of a stored schedule cannot be imported."""
        backend = self._backend()
        if skipped := tuple(f"{name}." for name in backend.discover()):
            for stored in await manifests.stored():
                path = stored.value.job.name if isinstance(stored.value, Schedule) else ""
                if path.startswith(skipped):  # it would count as deleted
                    raise Refused(f"schedule {stored.name}: {path} cannot be imported")
        definitions = await super()._definitions(manifests)
        for name, (task, entry) in declared_schedules(backend).items():
            call = backend.declared_call(task, entry.get("args", ()), entry.get("kwargs", {}))
            periodic = periodic_of(entry, call)
            definitions.append(await self._build_periodic_definition(manifests, name, periodic))
        return definitions
