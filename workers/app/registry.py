"""Declares the job functions of an application, and finds them by name."""

import inspect
from collections.abc import (
    Callable,
    Coroutine,
    Iterable,
)
from contextvars import copy_context
from typing import (
    Any,
    Concatenate,
    Protocol,
    Unpack,
    cast,
    overload,
)

from attrs import evolve

from coord.aliases import Duration, milliseconds
from coord.errors import Misuse
from coord.workers.app.producer import Producer
from coord.workers.errors import UnknownFunction
from coord.workers.functions.arguments import Signature
from coord.workers.functions.context import Context, Declaration, DurableContext
from coord.workers.functions.function import (
    JobType,
    Origin,
    RunIn,
    check_function,
    name_of,
    place_of,
    version_of,
)
from coord.workers.functions.migration_hints import refuse_foreign_options
from coord.workers.functions.runnable import Runnable, wrap_durable_function
from coord.workers.jobs.calls.checks import TIME_MS_MAX
from coord.workers.jobs.calls.options import JobOptions, refuse_field_names
from coord.workers.jobs.job import Job
lazy from coord.workers.app.importing import import_all, import_or_raise
lazy from coord.workers.flows.async_flow import AsyncFlow
lazy from coord.workers.flows.flow import Flow
lazy from coord.workers.functions.batch_function import (
    DeclaringBatch,
    batch_function,
    checked_batching,
)
lazy from coord.workers.functions.function import Declared
lazy from coord.workers.jobs.calls.option_types import OptionChanges
lazy from coord.workers.pipelines.results import read_referenced_results


class JobDecorator(Protocol):
    """`@app.job(...)`: takes a function, sync or async, and returns the job; only a type."""

    @overload
    def __call__[**P, R](
        self, function: Callable[Concatenate[Context, P], Coroutine[Any, Any, R]]
    ) -> Declared[P, R, Concatenate[Context, P], Coroutine[Any, Any, R]]: ...
    @overload
    def __call__[**P, R](  # type: ignore[overload-overlap]  # the first match applies
        self, function: Callable[Concatenate[Context, P], R]
    ) -> Declared[P, R, Concatenate[Context, P], R]: ...
    @overload
    def __call__[**P, R](
        self, function: Callable[Concatenate[AsyncFlow, P], Coroutine[Any, Any, R]]
    ) -> Declared[P, R, Concatenate[AsyncFlow, P], Coroutine[Any, Any, R]]: ...
    @overload
    def __call__[**P, R](
        self, function: Callable[Concatenate[Flow, P], R]
    ) -> Declared[P, R, Concatenate[Flow, P], R]: ...
    @overload
    def __call__[**P, R](
        self, function: Callable[P, Coroutine[Any, Any, R]]
    ) -> Declared[P, R, P, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__[**P, R](self, function: Callable[P, R]) -> Declared[P, R, P, R]: ...


class Registry(Producer):
    """The methods of `App` that declare and find job functions."""

    @overload
    def job[**P, R](
        self, function: Callable[Concatenate[Context, P], Coroutine[Any, Any, R]], /
    ) -> Declared[P, R, Concatenate[Context, P], Coroutine[Any, Any, R]]: ...

    @overload
    def job[**P, R](  # type: ignore[overload-overlap]  # the first match applies
        self, function: Callable[Concatenate[Context, P], R], /
    ) -> Declared[P, R, Concatenate[Context, P], R]: ...

    @overload
    def job[**P, R](
        self, function: Callable[Concatenate[AsyncFlow, P], Coroutine[Any, Any, R]], /
    ) -> Declared[P, R, Concatenate[AsyncFlow, P], Coroutine[Any, Any, R]]: ...

    @overload
    def job[**P, R](
        self, function: Callable[Concatenate[Flow, P], R], /
    ) -> Declared[P, R, Concatenate[Flow, P], R]: ...

    @overload
    def job[**P, R](
        self, function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> Declared[P, R, P, Coroutine[Any, Any, R]]: ...

    @overload
    def job[**P, R](self, function: Callable[P, R], /) -> Declared[P, R, P, R]: ...

    @overload
    def job(
        self,
        *,
        name: str | None = None,
        run_in: RunIn | None = None,
        no_retry_for: Iterable[type[BaseException]] = (),
        undo_for: Iterable[type[BaseException]] | None = None,
        suspend_for: Iterable[type[BaseException]] = (),
        version: int | None = None,
        plain_result: bool = False,
        restartable: bool = False,
        exclusive: bool = False,
        progress_timeout: Duration | None = None,
        **options: Unpack[OptionChanges],
    ) -> JobDecorator: ...

    def job(  # type: ignore[misc]  # mypy does not see that **Any takes every Unpack
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        name: str | None = None,
        run_in: RunIn | None = None,
        no_retry_for: Iterable[type[BaseException]] = (),
        undo_for: Iterable[type[BaseException]] | None = None,
        suspend_for: Iterable[type[BaseException]] = (),
        version: int | None = None,
        plain_result: bool = False,
        restartable: bool = False,
        exclusive: bool = False,
        progress_timeout: Duration | None = None,
        **options: Any,
    ) -> Any:
        """Declare a job function: `@app.job` or `@app.job(queue="mail")`.

        Call `function.enqueue(...)` to run it on a worker. A job that raises an exception is
        retried. If the first parameter has the type Context, the worker supplies it. A first
        parameter of type Flow or AsyncFlow makes the function durable.

        Common options, where a duration is a string such as "6h", a `timedelta` or seconds:

        - `queue`: the job's queue; by default "default".
        - `priority`: 0 to 9, where higher runs sooner; by default 4.
        - `max_attempts`: the number of attempts. By default, a job is retried for six hours, or
          gets five attempts if its error indicates a bug.
        - `retry_for`: keep retrying for this duration, instead of counting attempts.
        - `delay`, `at`: start after this duration, or at this `datetime` with a time zone.
        - `expires_after`: do not run the job if it has not started within this duration.
        - `soft_limit`, `hard_limit`: interrupt or kill an attempt after this duration.
        - `unique`: allow one unfinished job per key, as in `Unique(key="{user}", policy="keep")`.
        - `order`: run jobs with the same key one at a time, as in "account.{account}".
        - `limits`: the names of rate or concurrency limits from `app.declare_limit`.
        - `result_ttl`: how long to keep the result; by default one day.

        Args:
            function: the function, if the decorator has no arguments.
            name: the name by which workers know it; None for the function's own name.
            run_in: "child" for a child process (the default), "thread", or "loop", which is the
                default and the only choice for `async def`.
            no_retry_for: exception types, including their subclasses, after which the job is not
                retried, like after `NoRetry`.
            undo_for: the exception types that make a durable function fail and run its undos. Any
                other exception suspends it. None means `NoRetry`, `no_retry_for`, the timeout of a
                wait, and the exception classes of your application.
            suspend_for: exception types that indicate a bug in a durable function, as NameError
                does. The job keeps its completed steps and waits until you deploy a fix.
            version: the version of a durable function, from 1; see `Flow.version`.
            plain_result: store the result without codecs, so that a pipeline can pass it to the
                next stage.
            restartable: let a stopping worker interrupt a job with one attempt, and run it again.
                By default, the worker waits for such a job, unless it has a checkpoint.
            exclusive: prevent two attempts of a job from overlapping. A worker that loses contact
                with the cluster interrupts the job before the worker's lease can expire.
            progress_timeout: stop and retry an attempt that reports no new progress and no
                checkpoint for this duration. None or 0 turns it off.
            options: those above, and `backoff`, `total_limit`, `quota_wait`, `tags`, `group`,
                `headers`, `partition` and `latest_wins`.

        Raises:
            Misuse: raised when the decorated module is imported. The name is taken or invalid, an
                option is invalid, or the function cannot run as a job, because it is a method, a
                generator, or has arguments without names. If the same code is run again, as in a
                notebook, the new function replaces the old one.
        """
        refuse_foreign_options(options)
        if isinstance(cast("object", function), str):
            detail = (
                f'app.job({function!r:.100}): pass options by keyword, as in @app.job(queue="mail")'
            )
            raise Misuse(detail)
        refuse_field_names(options)
        job_options = JobOptions().changed(options)
        no_retry_types = _parse_error_types(no_retry_for)
        suspend_types = _parse_error_types(suspend_for, "suspend_for")
        undo_types = None if undo_for is None else _parse_error_types(undo_for, "undo_for")

        def declare(function: Callable[..., Any]) -> JobType[..., Any]:
            if isinstance(function, JobType):  # already a job function, under another name
                function = function.function
            job_name = self._choose_job_name(function, name)
            signature = Signature(job_name, function, _import_flow_class)
            run_location = place_of(job_name, function, run_in)
            is_async = inspect.iscoroutinefunction(function)
            flow_version = version_of(job_name, function, signature, version)
            if (suspend_types or undo_types is not None) and not flow_version:
                option = "suspend_for" if suspend_types else "undo_for"
                detail = f"job {job_name}: only a durable function takes {option}"
                raise Misuse(detail)
            module = getattr(function, "__module__", "")
            declaration = Declaration(
                app=self,
                version=flow_version,
                no_retry_for=no_retry_types,
                codecs=self.codecs,
                suspend_for=suspend_types,
                module=module,
                validated=signature.validated,
                undo_for=undo_types,
                function=function,
                retry_for_ms=job_options.retry_for_ms,
            )
            run = wrap_durable_function(function, declaration) if flow_version else function
            runnable = Runnable(
                run_in=run_location,
                is_async=is_async,
                function=run,
                signature=signature,
                hooks=self.hooks,
                timer=self.timer,
                no_retry_for=no_retry_types,
                limits=job_options.limits,
                version=flow_version,
                codecs=self.codecs,
                plain_result=plain_result,
                wait=self.wait,
                restartable=restartable,
                exclusive=exclusive,
                declaration=declaration,
                progress_timeout_ms=_parse_progress_timeout_ms(progress_timeout),
                read_stage_results=self._read_stage_results,
            )
            return self._register_job(
                job_name, function, signature, job_options, runnable, name is None
            )

        return declare if function is None else declare(function)

    @overload
    def batch[**P, T](
        self,
        item: Callable[Concatenate[Context, P], T],
        /,
        *,
        size: int,
        wait: Duration,
        name: str | None = None,
        run_in: RunIn | None = None,
        no_retry_for: Iterable[type[BaseException]] = (),
        plain_result: bool = False,
        progress_timeout: Duration | None = None,
        **options: Unpack[OptionChanges],
    ) -> DeclaringBatch[P, T]: ...

    @overload
    def batch[**P, T](
        self,
        item: Callable[P, T],
        /,
        *,
        size: int,
        wait: Duration,
        name: str | None = None,
        run_in: RunIn | None = None,
        no_retry_for: Iterable[type[BaseException]] = (),
        plain_result: bool = False,
        progress_timeout: Duration | None = None,
        **options: Unpack[OptionChanges],
    ) -> DeclaringBatch[P, T]: ...

    def batch(
        self,
        item: Callable[..., Any],
        /,
        *,
        size: int,
        wait: Duration,
        name: str | None = None,
        run_in: RunIn | None = None,
        no_retry_for: Iterable[type[BaseException]] = (),
        plain_result: bool = False,
        progress_timeout: Duration | None = None,
        **options: Any,
    ) -> Any:
        """Declare a function that takes many jobs in one call: `@app.batch(Row, size=100, ...)`.

        Enqueue each job separately, with the arguments of `item`. The function receives a list of
        items. It can take a Context for the whole call as its first parameter.

        Return a list with each job's result or exception, in the same order as the items. A
        function annotated with `-> None` can return None to make all jobs succeed. Any other return
        value fails the attempt of every job. If the function raises an exception, that exception
        applies to every job.

        Args:
            item: a class or function that makes an item from the arguments of one job. A first
                parameter of type Context gets the context of that job.
            size: the maximum number of jobs in one call, 1 to 10,000.
            wait: how long a job waits for others, from when it was enqueued or due; at most an
                hour.
            name: as for `job`.
            run_in: as for `job`.
            no_retry_for: as for `job`.
            plain_result: as for `job`.
            progress_timeout: as for `job`, for the whole call.
            options: as for `job`. The soft and hard limits apply to the whole call.

        Raises:
            Misuse: as for `job`; or the function is durable or does not take one list, or all
                its jobs have the same order key.
        """
        wait_ms = milliseconds("wait", wait)
        refuse_field_names(options)
        job_options = JobOptions().changed(options)
        no_retry_types = _parse_error_types(no_retry_for)
        batching = checked_batching(size, wait_ms, job_options.order)

        def declare(function: Callable[..., Any]) -> JobType[..., Any]:
            if isinstance(function, JobType):
                function = function.function
            job_name = self._choose_job_name(function, name)
            batch = batch_function(job_name, function, item, batching, self.timer)
            runnable = Runnable(
                run_in=place_of(job_name, function, run_in),
                is_async=batch.is_async,
                function=batch.stand_in if batch.is_async else item,
                signature=batch.signature,
                hooks=self.hooks,
                timer=self.timer,
                no_retry_for=no_retry_types,
                limits=job_options.limits,
                version=0,
                codecs=self.codecs,
                plain_result=plain_result,
                wait=self.wait,
                batch=batch,
                declaration=Declaration(self, 0, no_retry_types, module=function.__module__),
                progress_timeout_ms=_parse_progress_timeout_ms(progress_timeout),
                read_stage_results=self._read_stage_results,
            )
            return self._register_job(
                job_name, function, batch.signature, job_options, runnable, name is None
            )

        return declare

    @property
    def names(self) -> tuple[str, ...]:
        """The sorted names of the application's job functions."""
        return tuple(sorted(self._jobs))

    @property
    def queues(self) -> dict[str, str]:
        """The default queue of each job function, by name."""
        return {name: job.default_options.queue for name, job in self._jobs.items()}

    def job_type(self, name: str) -> JobType[..., Any]:
        """Look up a job function by name, importing the `include` modules if necessary.

        Raises:
            UnknownFunction: no function has this name; the message lists the existing names.
            AppNotFound: one of those modules cannot be imported.
        """
        if name not in self._jobs:
            for module in self.include:
                import_all(import_or_raise(module, module))
        job = self._jobs.get(name)
        if job is None:
            known_names = ", ".join(self.names) or "none"
            raise UnknownFunction(f"no job named {name!r}; known jobs: {known_names}")
        return job

    def _find(self, name: str) -> Runnable | None:
        """Look up a function by name, ready to run on a worker; None if it does not exist."""
        runnable = self._runnables.get(name)
        hooks = self.hooks
        if runnable is not None and runnable.hooks != hooks:
            runnable = self._runnables[name] = evolve(runnable, hooks=hooks)
        return runnable

    def _choose_job_name(self, function: Callable[..., Any], explicit_name: str | None) -> str:
        """Return a function's job name; raise Misuse if it is taken or the function is invalid."""
        name = name_of(function, explicit_name)
        check_function(name, function)
        if name in self._jobs and not Origin.of(function).replaces(self._origins[name]):
            detail = (
                f"a job named {name!r} already exists: {self._origins[name]}; give it or"
                f" {Origin.of(function)} another name with @app.job(name=...)"
            )
            raise Misuse(detail)
        return name

    async def _read_stage_results(self, job: Job) -> dict[str, object]:
        """Read the results of earlier stages that were too large to store in a job."""
        store = await self.store()
        return await read_referenced_results(store.client, store.places, job)

    def _register_job(
        self,
        name: str,
        function: Callable[..., Any],
        signature: Signature,
        options: JobOptions,
        runnable: Runnable,
        has_own_name: bool,
    ) -> JobType[..., Any]:
        """Register a function for producers and workers, and return its `JobType`."""
        extra_queues = self._further_queues
        queues = () if extra_queues is None else (options.queue, *extra_queues.get(name, ()))
        module = str(getattr(function, "__module__", "")) if has_own_name else ""
        # The App's own module need not be recorded: every worker imports it, and would reject a
        # second function with the same name.
        recorded_module = "" if module in (self._module, "__main__") else module
        job = self._jobs[name] = JobType(
            self, name, function, signature, options, queues=queues, module=recorded_module
        )
        job._no_retry_for = runnable.no_retry_for
        self._runnables[name] = evolve(
            runnable,
            options=options,
            queues=queues,
            own_queue=options.queue if self._binds_restricted_queues else "",
            unprotected=self._unprotected,
            applications=(self._explicit_name, *self._former_names) if self._explicit_name else (),
            module=module,
        )
        self._origins[name] = Origin.of(function)
        self._variables = copy_context()
        return job


def _import_flow_class(name: str) -> type[DurableContext]:
    """Return Flow or AsyncFlow; imported late, because most applications need neither."""
    return AsyncFlow if name == "AsyncFlow" else Flow


def _parse_progress_timeout_ms(timeout: Duration | None) -> int:
    timeout_ms = 0 if timeout is None else milliseconds("progress_timeout", timeout)
    if not 0 <= timeout_ms <= TIME_MS_MAX:
        detail = f"progress_timeout {timeout!r}: must be from 0 to {TIME_MS_MAX // 1000} seconds"
        raise Misuse(detail)
    return timeout_ms


def _parse_error_types(
    given: object, option: str = "no_retry_for"
) -> tuple[type[BaseException], ...]:
    error_types = tuple(given) if isinstance(given, Iterable) else (given,)
    if not all(
        isinstance(error_type, type) and issubclass(error_type, BaseException)
        for error_type in error_types
    ):
        detail = f"{option} {given!r:.100}: must be exception types, such as [ValueError]"
        raise Misuse(detail)
    return error_types
