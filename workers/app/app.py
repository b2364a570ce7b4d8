"""An application: its job functions by name, and its connections to a cluster."""

import asyncio
import atexit
import functools
import inspect
import logging
import os
import sys
import threading
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Sequence,
)
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    aclosing,
    asynccontextmanager,
    contextmanager,
)
from types import TracebackType
from typing import (
    TYPE_CHECKING,
    Any,
    ClassVar,
    Concatenate,
    ParamSpec,
    Self,
    TypeVar,
    Unpack,
    cast,
    overload,
)
from weakref import WeakKeyDictionary

import msgspec
from attrs import evolve, frozen

from coord import aio, workers
from coord.client.credentials import Access
from coord.client.event_loop import refuse_to_stop_loop
from coord.client.ops import Text, key_bytes
from coord.client.outlasting import outlasting
from coord.client.portal import Portal
from coord.client.settings import ReadFrom, endpoints_from
from coord.errors import ErrorCode, Misuse
from coord.recipes.face import Face
from coord.recipes.parts.timer import Timer, WallTimer
from coord.workers.app.arguments import Signature
from coord.workers.app.batching import DeclaringBatch, batch_function, checked_batching
from coord.workers.app.call import Call, JobOptions, OptionChanges, Sending, hooked
from coord.workers.app.context import Context, Declaration, DurableContext, body_here
from coord.workers.app.function import (
    Declaring,
    JobType,
    Origin,
    RunIn,
    check_function,
    name_of,
    place_of,
    version_of,
)
from coord.workers.app.handle import (
    AsyncJobHandle,
    JobHandle,
    JobResult,
    Reach,
    collected,
    results_of,
)
from coord.workers.app.hooks import Hooks, checked_hooks
from coord.workers.app.running import Runnable, conducted
from coord.workers.app.stages import changed_calls, with_codecs, with_hooks
from coord.workers.codecs.chain import Codecs, unblocking
from coord.workers.codecs.codec import Codec, Undecodable
from coord.workers.errors import UnknownFunction
from coord.workers.interfaces import JobClient
from coord.workers.jobs.encoded import is_marked
from coord.workers.jobs.headers import TRACE_HEADERS
from coord.workers.jobs.job import JobId
from coord.workers.jobs.keys import SPACE_DEFAULT, Places
from coord.workers.jobs.new_job import NewJob, WhenTaken
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.spec import Pipeline
from coord.workers.schedules.schedule import Schedule, When, rule_of, schedule_for

# Blocking programs get an event loop on a separate thread. Connections are opened on first use, and
# a forked process opens its own.


R = TypeVar("R")
Connect = Callable[[], AbstractAsyncContextManager[JobClient]]


@frozen
class _Connected:
    """A connected client, and the generator that closes it."""

    store: JobStore
    leaving: AsyncGenerator[JobClient, None]


class Connections:
    """The clients of one application in one process."""

    def __init__(self, connect: Connect, places: Places, timer: Timer) -> None:
        self._connect = connect
        self._places = places
        self._timer = timer
        self._by_loop: dict[asyncio.AbstractEventLoop, asyncio.Task[_Connected]] = {}
        self._pid = os.getpid()
        self._portal: Portal | None = None
        self._opening = threading.Lock()

    async def store(self) -> JobStore:
        """Return the job store of the running event loop; connects it on first use.

        Raises:
            CoordError: the connection failed; the next call tries again.
        """
        if self._pid != os.getpid():
            # After a fork, the clients belong to the parent process, even those of the same loop.
            self._pid = os.getpid()
            self._by_loop.clear()
        loop = asyncio.get_running_loop()
        entering = self._by_loop.get(loop)
        if entering is None:
            self._forget_closed()
            body = body_here.set(None)  # the tasks of the client outlive a durable function
            entering = loop.create_task(self._enter(), name="connect the application")
            body_here.reset(body)
            self._by_loop[loop] = entering
        try:
            return (await outlasting(entering)).store
        except BaseException:
            if entering.done() and self._by_loop.get(loop) is entering:
                del self._by_loop[loop]
            raise

    def wait(self, work: Coroutine[Any, Any, R]) -> R:
        """Run a coroutine on the application's own thread and wait for its result."""
        try:
            portal = self.portal
        except Misuse:
            work.close()
            raise
        return portal.run(work)

    @property
    def portal(self) -> Portal:
        """The application's own thread, started on first use."""
        with self._opening:
            if self._portal is None or not self._portal.alive:
                self._portal = Portal()
                atexit.register(self.close)
            return self._portal

    async def leave(self) -> None:
        """Close the client of the running event loop, if there is one."""
        entering = self._by_loop.pop(asyncio.get_running_loop(), None)
        if entering is not None:
            await (await entering).leaving.aclose()

    def close(self) -> None:
        """Close the client of the application's own thread, and end the thread; can be repeated."""
        atexit.unregister(self.close)
        with self._opening:
            portal, self._portal = self._portal, None
        if portal is not None and portal.alive:
            portal.run(self.leave())
            portal.stop()

    def move_to(self, places: Places) -> None:
        """Close the client of the application's own thread, so that the next one is a new one.

        Raises:
            Misuse: the client of an event loop is open.
        """
        self.close()
        self._forget_closed()
        if self._by_loop and self._pid == os.getpid():
            detail = "an event loop is connected; configure first, or await app.aclose()"
            raise Misuse(detail, ErrorCode.INVALID_OPTION)
        self._places = places

    def _forget_closed(self) -> None:
        """Forget clients whose event loop was closed without `leave`; they ended with the loop."""
        for loop in [loop for loop in self._by_loop if loop.is_closed()]:
            del self._by_loop[loop]

    async def _enter(self) -> _Connected:
        leaving = self._kept_open()
        return _Connected(JobStore(await anext(leaving), self._places, self._timer), leaving)

    async def _kept_open(self) -> AsyncGenerator[JobClient, None]:
        """Yield a client. A loop closes its generators when it ends, and so also this client."""
        pid, closing = os.getpid(), AsyncExitStack()
        try:
            yield await closing.enter_async_context(self._connect())
        finally:
            if os.getpid() == pid:  # a fork must not end what its parent uses
                await closing.aclose()


#     app = App()
#     @app.job(queue="mail", attempts_max=3)
#     def send(to: str, body: str = "") -> int: ...
#     handle = send.enqueue("ann@example.org")        # from anywhere
#     handle.result(timeout_s=30)                     # once a worker has run it
# Creating an App opens no connection. Methods ending in `_async` are for event loops, the others
# block.


if TYPE_CHECKING:
    from coord.workers import blocking
    from coord.workers.app.function import Declared

P = ParamSpec("P")
T = TypeVar("T")


class App:
    """The job functions of one application."""

    outer_hooks: ClassVar[tuple[Hooks, ...]] = ()
    """Hooks of all applications of this process, outside their own; for instrumentation."""

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        space: Text = SPACE_DEFAULT,
        hooks: Iterable[Hooks] = (),
        timer: Timer | None = None,
        connect: Connect | None = None,
        read_from: ReadFrom = "leader",
        include: Iterable[str] = (),
        codecs: Iterable[Codec] = (),
        **access: Unpack[Access],
    ) -> None:
        """Create an application without job functions.

        Args:
            endpoints: as for `coord.connect`. None: COORD_ENDPOINTS, else the embedded store of
                this machine. Workers and commands use them unless they are given others.
            space: the prefix of all its keys; applications and workers with the same space share
                queues.
            hooks: code to run around every job; the first hook is the outermost.
            timer: another clock, for tests.
            connect: another way to create clients, for tests; `endpoints` is then ignored.
            read_from: as for `coord.connect`. The leader is the first to know that a job has ended;
                "any" spreads many waiting programs over all nodes.
            include: further modules with job functions, such as "shop.mail". For a package, all its
                modules except tests and `__main__`. Workers import them, and so do commands that
                load the application.
            codecs: encode arguments and results, in this order: Compression, Encryption,
                LargeValues.
            access: `user`, `password`, `cacert` and so on, as for `coord.connect`. Workers use
                their own options and environment instead.
        """
        self.places = Places(key_bytes(space))
        self.timer = timer or WallTimer()
        self._hooks = checked_hooks(hooks)
        given = tuple(codecs)
        self.codecs = Codecs(given) if given else None
        self._has_warned = False
        self.include = _modules(include)
        self._endpoints = tuple(endpoints) if isinstance(endpoints, Iterator) else endpoints
        self._read_from = read_from
        self._access = access
        self._connections = Connections(connect or self._connect, self.places, self.timer)
        self._own_connections = self._connections
        self._stores: WeakKeyDictionary[JobStore, dict[object, object]] = WeakKeyDictionary()
        self._jobs: dict[str, JobType[..., Any]] = {}
        self._runnables: dict[str, Runnable] = {}
        self._origins: dict[str, Origin] = {}

    def configure(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        space: Text | None = None,
        **access: Unpack[Access],
    ) -> None:
        """Give the application its cluster later, as factories of web applications do.

        What is not given stays; see the constructor. Handles from before may no longer work.

        Raises:
            Misuse: an address is invalid, or an event loop is still connected with other settings;
                nothing is changed.
        """
        named = self.endpoints if endpoints is None else endpoints_from(endpoints or None, {})
        places = self.places if space is None else Places(key_bytes(space))
        merged: Access = {**self._access, **access}
        if (named, places, merged) != (self.endpoints, self.places, self._access):
            self._own_connections.move_to(places)
            self._endpoints, self.places, self._access = named or None, places, merged

    @property
    def hooks(self) -> tuple[Hooks, ...]:
        """All its hooks, outermost first."""
        return App.outer_hooks + self._hooks

    @hooks.setter
    def hooks(self, hooks: Iterable[Hooks]) -> None:
        self._hooks = checked_hooks(each for each in hooks if each not in App.outer_hooks)

    def add_hooks(self, *hooks: Hooks) -> None:
        """Add hooks inside those it has, also for job functions that are declared already."""
        self._hooks += checked_hooks(hooks)

    @property
    def before_start(self) -> Callable[[Pipeline], Pipeline] | None:
        """Applies hooks and codecs to a pipeline, for a `PipelineStore`; None without any."""
        return self._prepared if self.hooks or self.codecs else None

    # --- declaring ------------------------------------------------------------------------------

    @overload
    def job(
        self, function: Callable[Concatenate[Context, P], Coroutine[Any, Any, R]], /
    ) -> "Declared[P, R, Concatenate[Context, P], Coroutine[Any, Any, R]]": ...
    @overload
    def job(  # type: ignore[overload-overlap]  # the first that fits is meant
        self, function: Callable[Concatenate[Context, P], R], /
    ) -> "Declared[P, R, Concatenate[Context, P], R]": ...
    @overload
    def job(
        self, function: "Callable[Concatenate[workers.AsyncFlow, P], Coroutine[Any, Any, R]]", /
    ) -> "Declared[P, R, Concatenate[workers.AsyncFlow, P], Coroutine[Any, Any, R]]": ...
    @overload
    def job(
        self, function: "Callable[Concatenate[workers.Flow, P], R]", /
    ) -> "Declared[P, R, Concatenate[workers.Flow, P], R]": ...
    @overload
    def job(
        self, function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> "Declared[P, R, P, Coroutine[Any, Any, R]]": ...
    @overload
    def job(self, function: Callable[P, R], /) -> "Declared[P, R, P, R]": ...
    @overload
    def job(
        self,
        *,
        name: str | None = None,
        run_in: RunIn | None = None,
        no_retry_for: Iterable[type[BaseException]] = (),
        version: int | None = None,
        plain_result: bool = False,
        **options: Unpack[OptionChanges],
    ) -> Declaring: ...
    def job(  # type: ignore[misc]  # mypy does not see that **Any takes every Unpack
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        name: str | None = None,
        run_in: RunIn | None = None,
        no_retry_for: Iterable[type[BaseException]] = (),
        version: int | None = None,
        plain_result: bool = False,
        **options: Any,
    ) -> Any:
        """Declare a job function: `@app.job` or `@app.job(queue="mail")`.

        A first parameter of type Flow or AsyncFlow makes it durable.

        Args:
            function: the function, if the decorator has no arguments.
            name: the name by which workers know it; None for the function's own name.
            run_in: "child" for a child process (the default), "thread", or "loop", which is the
                default and the only choice for `async def`.
            no_retry_for: exception types, including their subclasses, after which the job is not
                retried, like after `NoRetry`.
            version: the version of a durable function, from 1; see `Flow.version`.
            plain_result: keep codecs from its result, so that pipelines can pass it on.
            options: see JobOptions.

        Raises:
            Misuse: raised when the decorated module is imported. The name is taken or invalid, an
                option is invalid, or the function cannot run as a job, because it is a method, a
                generator, or has arguments without names. If the same code is run again, as in a
                notebook, the new function replaces the old one.
        """
        given = JobOptions().changed(cast("OptionChanges", options))
        hopeless = _error_types(no_retry_for)

        def declare(function: Callable[..., Any]) -> JobType[..., Any]:
            if isinstance(function, JobType):  # already a job function, under another name
                function = function.function
            job_name = self._free_name(function, name)
            signature = Signature(job_name, function)
            place = place_of(job_name, function, run_in)
            is_async = inspect.iscoroutinefunction(function)
            number = version_of(job_name, function, signature, version)
            run = conducted(function, Declaration(self, number, hopeless)) if number else function
            runnable = Runnable(
                place, is_async, run, signature, self.hooks, self.timer, hopeless, given.limits,
                number, self.codecs, plain_result, self.wait,
            )  # fmt: skip
            return self._add(JobType(self, job_name, function, signature, given), runnable)

        return declare if function is None else declare(function)

    @overload
    def batch(
        self,
        item: Callable[Concatenate[Context, P], T],
        /,
        *,
        size: int,
        wait_ms: int,
        name: str | None = None,
        run_in: RunIn | None = None,
        no_retry_for: Iterable[type[BaseException]] = (),
        plain_result: bool = False,
        **options: Unpack[OptionChanges],
    ) -> DeclaringBatch[P, T]: ...
    @overload
    def batch(
        self,
        item: Callable[P, T],
        /,
        *,
        size: int,
        wait_ms: int,
        name: str | None = None,
        run_in: RunIn | None = None,
        no_retry_for: Iterable[type[BaseException]] = (),
        plain_result: bool = False,
        **options: Unpack[OptionChanges],
    ) -> DeclaringBatch[P, T]: ...
    def batch(
        self,
        item: Callable[..., Any],
        /,
        *,
        size: int,
        wait_ms: int,
        name: str | None = None,
        run_in: RunIn | None = None,
        no_retry_for: Iterable[type[BaseException]] = (),
        plain_result: bool = False,
        **options: Any,
    ) -> Any:
        """Declare a function that takes many jobs in one call: `@app.batch(Row, size=100, ...)`.

        Its jobs are enqueued singly, with the arguments of `item`. The function gets a list of
        items, after a Context of the whole call if it asks for one. It returns a list of the same
        length and order, with each job's result or exception; if it is annotated with `-> None`, it
        may return None for the success of all. An exception that it raises is that of each job, and
        any other return value fails the attempt of each.

        Args:
            item: a class or function that makes an item from the arguments of one job. A first
                parameter of type Context gets the context of that job.
            size: the most jobs in one call, 1 to 10,000.
            wait_ms: how long a job waits for others, from when it was enqueued or due; at most an
                hour.
            name: as for `job`.
            run_in: as for `job`.
            no_retry_for: as for `job`.
            plain_result: as for `job`.
            options: see JobOptions. The soft and hard limits apply to the whole call.

        Raises:
            Misuse: as for `job`; or the function is durable or does not take one list, or all
                its jobs have the same order key.
        """
        given = JobOptions().changed(cast("OptionChanges", options))
        hopeless, batching = (
            _error_types(no_retry_for),
            checked_batching(size, wait_ms, given.order),
        )

        def declare(function: Callable[..., Any]) -> JobType[..., Any]:
            if isinstance(function, JobType):
                function = function.function
            job_name = self._free_name(function, name)
            batch = batch_function(job_name, function, item, batching, self.timer)
            runnable = Runnable(
                place_of(job_name, function, run_in), batch.is_async,
                batch.stand_in if batch.is_async else item, batch.signature, self.hooks, self.timer,
                hopeless, given.limits, 0, self.codecs, plain_result, self.wait, batch=batch,
            )  # fmt: skip
            return self._add(JobType(self, job_name, function, batch.signature, given), runnable)

        return declare

    def _free_name(self, function: Callable[..., Any], given: str | None) -> str:
        """Return the name of a function that can be declared."""
        name = name_of(function, given)
        check_function(name, function)
        if name in self._jobs and not Origin.of(function).replaces(self._origins[name]):
            raise Misuse(f"there is a job {name!r} already", ErrorCode.INVALID_OPTION)
        return name

    def _add(self, job: JobType[..., Any], runnable: Runnable) -> JobType[..., Any]:
        self._jobs[job.name], self._runnables[job.name] = job, runnable
        self._origins[job.name] = Origin.of(job.function)
        return job

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The addresses it was given; none if it leaves them to the environment.

        Raises:
            Misuse: an address is invalid.
        """
        return endpoints_from(self._endpoints or None, {})

    @property
    def names(self) -> tuple[str, ...]:
        """The names of its job functions, sorted."""
        return tuple(sorted(self._jobs))

    @property
    def queues(self) -> dict[str, str]:
        """The default queue of each job function, by name."""
        return {name: job.default_options.queue for name, job in self._jobs.items()}

    def find(self, name: str) -> Runnable | None:
        """Return the function with a name, ready to run on a worker; None if there is none."""
        found, hooks = self._runnables.get(name), self.hooks
        if found is not None and found.hooks != hooks:
            found = self._runnables[name] = evolve(found, hooks=hooks)
        return found

    def job_type(self, name: str) -> JobType[..., Any]:
        """Return the job function with a name.

        Raises:
            UnknownFunction: there is none; the message lists the existing names.
        """
        found = self._jobs.get(name)
        if found is None:
            known = ", ".join(self.names) or "none"
            raise UnknownFunction(
                f"no job named {name!r}; there are: {known}", ErrorCode.INVALID_OPTION
            )
        return found

    # --- enqueuing ------------------------------------------------------------------------------

    async def enqueue_async(self, call: Call[R]) -> AsyncJobHandle[R]:
        """Enqueue a call; see `JobType.enqueue_async`."""
        if body_here.get() is not None:
            return (await self.enqueue_many_async([call]))[0]
        if not (hooks := self.hooks):
            return await self._enqueue(call)
        sending = Sending([call])
        with sending.within(hooks) as (call,):
            handle = await self._enqueue(call)
            sending.ids = [handle.id]
        return handle

    async def _enqueue(self, call: Call[R]) -> AsyncJobHandle[R]:
        if call.codecs is None and self.codecs is None:
            new = call.new_job(self.timer.now_unix_ms())
        else:
            (new,) = await self.new_jobs_async([call])
        store = await self.store()
        job_id = await store.enqueue(
            new.queue, new.job, new.priority, new.when_taken, new.wait_max_ms
        )
        return self._handle(store, job_id, call)

    def enqueue(self, call: Call[R]) -> JobHandle[R]:
        """Enqueue a call, blocking."""
        if body_here.get() is not None:
            return self.enqueue_many([call])[0]
        self._warn_in_a_loop("enqueue")
        return self._blocking(self.wait(self.enqueue_async(call)))

    async def enqueue_many_async(self, calls: Iterable[Call[Any]]) -> list[AsyncJobHandle[Any]]:
        """Enqueue calls in order, about a thousand per transaction.

        Each transaction is carried out completely or not at all. If one raises, the jobs of earlier
        ones remain enqueued, and a note of the error (`__notes__`) has their number.

        Raises:
            DuplicateJob, NotDone, MaybeDone: as for `JobType.enqueue_async`.
        """
        if (body := self._body()) is not None:
            seen = [hooked(call, self.hooks) for call in calls]
            return self._children(await body.enqueue_recorded_async(self.new_jobs(seen)), seen)
        sending = Sending(list(calls), is_batch=True)
        with sending.within(self.hooks) as given:
            store = await self.store()
            sending.ids = await store.enqueue_many(await self.new_jobs_async(given))
        return [self._handle(store, *pair) for pair in zip(sending.ids, given, strict=True)]

    def enqueue_many(self, calls: Iterable[Call[Any]]) -> list[JobHandle[Any]]:
        """Enqueue calls, blocking; see `enqueue_many_async`."""
        if (body := self._body()) is not None:
            seen = [hooked(call, self.hooks) for call in calls]
            children = self._children(body.enqueue_recorded(self.new_jobs(seen)), seen)
            return [self._blocking(handle) for handle in children]
        self._warn_in_a_loop("enqueue_many")
        return [self._blocking(handle) for handle in self.wait(self.enqueue_many_async(calls))]

    def new_jobs(self, calls: Iterable[Call[Any]]) -> list[NewJob]:
        """Return the jobs for some calls, as of now and with encoded arguments; no hooks run."""
        now_unix_ms, codecs = self.timer.now_unix_ms(), self.codecs
        if codecs is not None:  # also for calls that were built by hand
            calls = (call if call.codecs else evolve(call, codecs=codecs) for call in calls)
        return [call.new_job(now_unix_ms) for call in calls]

    async def schedule_async(
        self,
        name: str,
        when: When,
        call: Call[Any] | Pipeline,
        *,
        zone: str = "UTC",
        by: str = "",
        why: str = "",
        **settings: Any,
    ) -> int:
        """Enqueue a call, or start a pipeline, whenever it is due.

        Programs can call this at every start: an unchanged schedule stays as it is, and a paused
        one stays paused unless `paused` is given.

        Args:
            name: the name of the schedule; an existing one is replaced.
            when: a cron line such as "0 3 * * *", a timedelta for an interval, a datetime for a
                single time, or a rule.
            call: a pipeline, or a job with its options. The overlap policy replaces its unique key.
            zone: the time zone of a cron line.
            by: who changes the schedule, for the history; by default, the user of the cluster or
                of this process.
            why: the reason, for the history.
            settings: `overlap`, `catch_up`, `jitter_ms` and other fields of Schedule.

        Returns:
            The current revision of the schedule.

        Raises:
            Misuse: the schedule is invalid, or would never be due; nothing was changed.
        """
        rule, hooks = rule_of(when, zone), (*self.hooks, _Untraced()) if self.hooks else ()
        if isinstance(call, Pipeline):
            schedule = Schedule.of_pipeline(name, self._prepared(call, hooks), rule, **settings)
        else:
            call = evolve(hooked(call, hooks), codecs=call.codecs or self.codecs)
            schedule = schedule_for(name, rule, call.new_job(0), **settings)
        store = await self.store()
        schedules = workers.ScheduleStore(store.client, self.places, self.timer)
        found = await schedules.get(name)
        if found is not None and found.schedule.paused and "paused" not in settings:
            schedule = msgspec.structs.replace(schedule, paused=True)
        if (
            found is not None
            and self.codecs
            and _same_decoded(self.codecs, found.schedule, schedule)
        ):
            schedule = found.schedule  # each encryption gives other bytes
        return await schedules.set(schedule, by=by, why=why)

    def schedule(self, name: str, when: When, call: Call[Any] | Pipeline, **settings: Any) -> int:
        """Enqueue a call whenever it is due, blocking; see `schedule_async`."""
        return self.wait(self.schedule_async(name, when, call, **settings))

    # --- results --------------------------------------------------------------------------------

    async def results_async(
        self,
        handles: Iterable[AsyncJobHandle[R]],
        *,
        timeout_s: float | None = None,
        as_ended: bool = False,
        progress: bool = False,
    ) -> AsyncGenerator[JobResult[R], None]:
        """Wait for many jobs and yield their results; cheaper than waiting for each.

        The result of a failed job is yielded like any other: only its own `result()` raises.

        Args:
            handles: the jobs.
            timeout_s: the maximum time for all jobs together; after that, each job that has not
                ended is yielded with a TimeoutError. None for no limit.
            as_ended: yield each job as it ends, instead of in the order given.
            progress: draw a progress bar on standard error, if that is a terminal.

        Raises:
            CoordError: during the iteration, if the cluster cannot be asked.
        """
        given = list(handles)
        if (body := self._body()) is not None:
            ids = [handle.id for handle in given]
            async for told in body.endings_recorded_async(ids, timeout_s, as_ended=as_ended):
                for each in results_of(given, told):
                    yield each
            return
        store = await self.store()
        found = collected(store, given, timeout_s=timeout_s, as_ended=as_ended, progress=progress)
        async with aclosing(found):
            async for some in found:
                for each in some:
                    yield each

    def results(
        self,
        handles: Iterable[JobHandle[R]],
        *,
        timeout_s: float | None = None,
        as_ended: bool = False,
        progress: bool = False,
    ) -> Iterator[JobResult[R]]:
        """Wait for many jobs, blocking; see `results_async`.

        Raises:
            Misuse: an event loop runs in this thread, which this call would stop.
        """
        refuse_to_stop_loop("app.results()", "`async for each in app.results_async(handles)`")
        given = list(handles)
        if (body := self._body()) is not None:
            ids = [handle.id for handle in given]
            for told in body.endings_recorded(ids, timeout_s, as_ended=as_ended):
                yield from results_of(given, told)
            return
        store = self.wait(self.store())
        found = collected(store, given, timeout_s=timeout_s, as_ended=as_ended, progress=progress)

        async def more() -> list[JobResult[R]]:
            return await anext(found, [])

        try:
            while some := self.wait(more()):
                yield from some
        finally:
            self.wait(found.aclose())

    # --- existing jobs --------------------------------------------------------------------------

    async def handle_async(self, job_id: JobId | str) -> AsyncJobHandle[Any]:
        """Return a handle for any job id; whether the job exists is only checked on use.

        Raises:
            Misuse: the id is invalid.
        """
        parsed = job_id if isinstance(job_id, JobId) else JobId.parse(job_id)
        store = self.store if body_here.get() else await self.store()
        return AsyncJobHandle(store, parsed, codecs=self.codecs)

    def handle(self, job_id: JobId | str) -> JobHandle[Any]:
        """Return a blocking handle for any job id; see `handle_async`."""
        return self._blocking(self.wait(self.handle_async(job_id)))

    async def store(self) -> JobStore:
        """Return the job store for the running event loop."""
        return await self._connections.store()

    @property
    def jobs(self) -> "blocking.JobStore":
        """The job store, with blocking versions of all methods of JobStore."""
        return cast("blocking.JobStore", self._face(self.wait(self.store())))

    @property
    def flows(self) -> "blocking.FlowStore":
        """The journals of durable functions, with blocking versions of all methods of FlowStore."""
        return cast("blocking.FlowStore", self._facing(workers.FlowStore))

    @property
    def schedules(self) -> "blocking.ScheduleStore":
        """The schedules, with blocking versions of all methods of ScheduleStore."""
        return cast("blocking.ScheduleStore", self._facing(workers.ScheduleStore))

    @property
    def pipelines(self) -> "blocking.PipelineStore":
        """The pipelines, with blocking versions of all methods of PipelineStore."""
        store = self._facing(workers.PipelineStore, self.before_start, self.codecs)
        return cast("blocking.PipelineStore", store)

    @property
    def gates(self) -> "blocking.GateStore":
        """The gates, with blocking versions of all methods of GateStore."""
        return cast("blocking.GateStore", self._facing(workers.GateStore))

    @property
    def limits(self) -> "blocking.LimitStore":
        """The limits, with blocking versions of all methods of LimitStore."""
        return cast("blocking.LimitStore", self._facing(workers.LimitStore))

    def wait(self, work: Coroutine[Any, Any, R]) -> R:
        """Run a coroutine on the application's own thread and wait for its result."""
        return self._connections.wait(work)

    @contextmanager
    def borrowed(self, connections: Connections, timer: Timer) -> Iterator[Self]:
        """Use another cluster and clock within a `with` block, for the test kit.

        Args:
            connections: replace its own connections; they are not closed.
            timer: replaces its own timer.
        """
        own = self._connections, self.timer
        self._connections, self.timer = connections, timer
        try:
            yield self
        finally:
            self._connections, self.timer = own

    # --- ending ---------------------------------------------------------------------------------

    def close(self) -> None:
        """Close the connections of the blocking methods, which can be used again afterwards."""
        self._connections.close()

    async def aclose(self) -> None:
        """Close the connection of the running event loop."""
        await self._connections.leave()

    @asynccontextmanager
    async def lifespan(self, web_app: object = None) -> AsyncIterator[None]:
        """The lifespan for Starlette, FastAPI and Litestar: closes all connections at the end.

        It opens none, so the web application also starts while the cluster is down.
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

    def _connect(self) -> AbstractAsyncContextManager[JobClient]:
        return aio.connect(self._endpoints, read_from=self._read_from, **self._access)

    def _facing(self, kind: Callable[..., object], *more: object) -> Face:
        """Return a blocking store of the same space; each client has one of each kind."""

        async def made() -> object:
            jobs = await self.store()
            stores = self._stores.setdefault(jobs, {})
            if (kind, more) not in stores:
                stores[kind, more] = kind(jobs.client, self.places, self.timer, *more)
            return stores[kind, more]

        return self._face(self.wait(made()))

    def _face(self, store: object) -> Face:
        return _StoreFace(self._connections.portal, store)

    def _prepared(self, pipeline: Pipeline, hooks: Sequence[Hooks] | None = None) -> Pipeline:
        pipeline = with_hooks(pipeline, self.hooks if hooks is None else hooks)
        plain = {name for name, each in self._runnables.items() if each.plain_result}
        return pipeline if self.codecs is None else with_codecs(pipeline, self.codecs, plain)

    def _warn_in_a_loop(self, method: str) -> None:
        if not self._has_warned and asyncio._get_running_loop() and not hasattr(sys, "ps1"):
            self._has_warned = True
            logging.getLogger("coord.workers").warning(
                "%s() stops the event loop while it waits; await %s_async()", method, method
            )

    def _body(self) -> DurableContext | None:
        """Return the durable function whose body is calling, if there is one."""
        body = body_here.get()
        if body is not None and body.app is not self:
            detail = f"{body.name} must use the jobs of another application in a step"
            raise Misuse(detail, ErrorCode.INVALID_OPTION)
        return body

    async def new_jobs_async(self, calls: Sequence[Call[Any]]) -> list[NewJob]:
        """Like `new_jobs`, without letting codecs block the event loop."""
        if self._connections is not self._own_connections:
            return self.new_jobs(calls)  # the test kit waits for no thread
        return await unblocking(self.codecs, functools.partial(self.new_jobs, calls))

    def _handle(self, store: JobStore | Reach, job_id: JobId, call: Call[R]) -> AsyncJobHandle[R]:
        # With the policy "keep", it may be the handle of an earlier job with other options.
        unique = call.options.unique
        is_own = unique is None or unique.policy is not WhenTaken.KEEP
        is_kept = call.options.result_ttl_ms != 0 or not is_own
        return AsyncJobHandle(store, job_id, call.returns, is_kept=is_kept, codecs=self.codecs)

    def _children(self, ids: list[JobId], calls: list[Call[Any]]) -> list[AsyncJobHandle[Any]]:
        """Return handles that connect only when they are asked for more than the result."""
        return [self._handle(self.store, *pair) for pair in zip(ids, calls, strict=True)]

    def _blocking(self, handle: AsyncJobHandle[R]) -> JobHandle[R]:
        return JobHandle(self.wait, handle)


class _StoreFace(Face):
    """A blocking store, which does not wait for the work of others on a running event loop."""

    def __getattr__(self, name: str) -> Any:
        found = super().__getattr__(name)
        if name not in ("wait", "endings"):
            return found
        kind = type(self._target).__name__

        def wait(*args: Any, **kwargs: Any) -> Any:
            twin = f"the awaitable `{kind}((await app.store()).client, app.places).{name}()`"
            refuse_to_stop_loop(f"{name}() of a blocking {kind}", twin)
            return found(*args, **kwargs)

        return wait


def _modules(given: Iterable[str]) -> tuple[str, ...]:
    names: tuple[object, ...] = (given,) if isinstance(given, str) else tuple(given)
    found = tuple(name for name in names if isinstance(name, str) and name)
    if len(found) < len(names):
        raise Misuse(f"include {given!r:.100}: names of modules", ErrorCode.INVALID_OPTION)
    return found


def _error_types(given: object) -> tuple[type[BaseException], ...]:
    found = tuple(given) if isinstance(given, Iterable) else (given,)
    if not all(isinstance(each, type) and issubclass(each, BaseException) for each in found):
        raise Misuse(f"no_retry_for {given!r:.100}: exception types", ErrorCode.INVALID_OPTION)
    return found


class _Untraced(Hooks):
    """Keeps the trace of the program that sets a schedule from all its future jobs."""

    def before_enqueue(self, call: Call[object]) -> Call[object]:
        headers = call.options.headers
        kept = {name: headers[name] for name in headers if name not in TRACE_HEADERS}
        return evolve(call, options=evolve(call.options, headers=kept))


def _same_decoded(codecs: Codecs, one: Schedule, other: Schedule) -> bool:
    """Tell whether two schedules have the same arguments, codecs and everything else."""

    def decoded(job: Any, *_: object) -> Any:
        marks = {name: True for name in job.args if is_marked([name])}
        return msgspec.structs.replace(job, args=codecs.decode_args(job.name, job.args) | marks)

    def opened(each: Schedule) -> Schedule:
        pipeline = None if each.pipeline is None else changed_calls(each.pipeline, decoded)
        return msgspec.structs.replace(each, job=decoded(each.job), pipeline=pipeline)

    try:
        return opened(one).says_the_same(opened(other))
    except Undecodable:  # its key is gone, so it has to be replaced
        return False
