"""A test kit for the jobs of an application: no processes, no cluster, and a controlled clock.

    def test_a_letter_is_sent() -> None:
        with Kit(app) as kit:
            handle = send.options(delay="1m").enqueue("ann")
            kit.run()
            assert handle.status().state is State.LATER
            kit.advance(minutes=1)
            assert handle.result() == "sent"

It uses the real store, worker and steward, with delays, limits, schedules, pipelines and gates.
Only the child processes are replaced: jobs run in the test process.

`Kit` needs no event loop and no thread. `AsyncKit` has the same methods as coroutines.

Waiting for a job that cannot finish raises `Stuck`. If the test has other asyncio tasks, one of
them could still advance the clock, so `AsyncKit` first waits for the time in `patience`.

If you saved one of the application's stores before entering the kit, as in
`schedules = app.schedules`, using it inside the kit raises `Misuse`.
"""

import asyncio
import logging
import warnings
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractContextManager, AsyncExitStack, ExitStack, contextmanager
from datetime import datetime
from typing import Any, Self, cast

from coord.aliases import Duration, milliseconds, to_seconds
from coord.errors import Misuse
from coord.process import under_test
from coord.recipes.blocking_proxy import BlockingProxy, wrap
from coord.recipes.parts.timer import Timer
from coord.testing.local import LocalClient
from coord.workers.app.app import App
from coord.workers.flows.recorder import JobWait
from coord.workers.functions.hooks import enter_process
from coord.workers.gates.store import GateStore
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import LimitStore
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.store import ScheduleStore
from coord.workers.testing.kit_calls import Driver
from coord.workers.testing.kit_failures import UnnoticedFailure, build_failure_error
from coord.workers.testing.kit_log import words_to_logging
from coord.workers.testing.kit_reach import KitConnections, KitPortal, refuse_in_a_loop, waiting_in
from coord.workers.testing.kit_stores import patch_store_wait
from coord.workers.testing.kit_world import KitWorld
from coord.workers.testing.kit_world import StillRunning as StillRunning
from coord.workers.testing.kit_world import Stuck as Stuck
lazy from coord.workers import blocking

START = "2026-01-01T00:00:00"
PATIENCE_S = 5.0
UNNOTICED_LOGGER = "coord.kit"


class _Common:
    """The common part of both kits; `_world` exists while the kit is entered."""

    _world: KitWorld
    _has_declarations = True

    def __init__(
        self,
        app: App,
        *,
        start: str | datetime = START,
        patience: Duration | None = None,
        check_flows: bool = True,
        check_failures: bool | None = None,
        eager: bool = False,
    ) -> None:
        """Prepare the kit.

        Args:
            app: the application, which uses the kit while that is entered.
            start: the initial time, as a datetime or ISO 8601 text; in UTC unless it has an offset.
            patience: how long, in real time, a coroutine may wait for something outside the kit.
            check_flows: whether to check that durable functions are deterministic. Each function is
                then replayed once more after it returns.
            check_failures: raise `UnnoticedFailure` on exit if a job failed and the test did not
                read its state or result afterwards. With False, the failure is only logged. The
                default is True, or pytest's setting `coord_check_failures`.
            eager: whether enqueuing, and sending a signal, also run everything that can run.

        Raises:
            Misuse: `start` is neither a datetime nor text.
        """
        given_start: object = start  # most tests are not type-checked
        if not isinstance(given_start, str | datetime):
            detail = f"start={start!r}: pass a datetime, or text such as {START!r}"
            raise Misuse(detail)
        self._app = app
        self._start = start if isinstance(start, str) else start.isoformat()
        self._patience_s = to_seconds("patience", patience, PATIENCE_S)
        self._check_flows = check_flows
        self._check_failures = (
            under_test.checks_failures if check_failures is None else check_failures
        )
        self._is_eager = eager

    def _new_world(self, driver: Driver | None = None) -> KitWorld:
        return KitWorld(
            self._app,
            self._start,
            self._patience_s,
            driver.place if driver else None,
            host=driver.host if driver else None,
            check_flows=self._check_flows,
            is_eager=self._is_eager,
        )

    def _exit_as_worker(self, entered: AbstractContextManager[Any]) -> Callable[..., bool | None]:
        """Return a callback that exits a context manager with the worker's context variables."""
        return lambda *error: self._world.variables.run(entered.__exit__, *error)

    async def _store_declarations(self) -> None:
        """Store the periodic jobs, gates and limits that the application declares."""
        app = self._app
        for _, warning in app._undeclared_limits(only_similar=True):
            warnings.warn(warning, stacklevel=1)  # the text already names the source line
        # Not a Python warning, which could fail the tests of a program that is correct.
        for warning in app._find_unmatched_names():
            logging.getLogger("coord.workers").warning(warning)
        manifests = await app._manifests()
        if self._has_declarations and (definitions := await app._definitions(manifests)):
            await manifests.apply(app._release[0], definitions)

    async def _report_failures(self, *, may_raise: bool = True) -> None:
        """Raise or log the failures that the test has not looked at."""
        for name in self._world.functions.step_failures.take_unused_names():
            logging.getLogger("coord.workers").warning(
                "fail_step(%r) had no effect, because no step with that name or key started", name
            )
        if failures := await self._world.unnoticed():
            error = build_failure_error(
                UnnoticedFailure, "the test did not check this failure", failures
            )
            if self._check_failures and may_raise:
                raise error
            notes = getattr(error, "__notes__", ())
            logging.getLogger(UNNOTICED_LOGGER).error("%s", "\n".join((str(error), *notes)))

    @property
    def now_unix_ms(self) -> int:
        """The current time in the kit."""
        return self._world.timer.now_unix_ms()

    def _make_schedule_store(
        self, client: LocalClient, places: Places, timer: Timer
    ) -> ScheduleStore:
        return ScheduleStore(client, places, timer, self._world.app)

    def _make_pipeline_store(
        self, client: LocalClient, places: Places, timer: Timer
    ) -> PipelineStore:
        app = self._world.app
        return PipelineStore(client, places, timer, app.before_start, app.codecs)

    def fail_next(self, name: str, error: BaseException, times: int = 1) -> None:
        """Make the next attempts of a job function raise an error instead of running.

        Args:
            name: the name of the job function.
            error: the error: an exception, `Retry`, `Snooze`.
            times: number of attempts.

        Raises:
            UnknownFunction: the application has no function of this name.
        """
        self._world.functions.fail_next(name, error, times)

    def fail_step(self, name: str, error: Exception, times: int | None = None) -> None:
        """Make a step or an undo of any durable function raise an error instead of running.

        The error is treated as if a library had raised it in the step, so retries, handlers and
        undos follow as usual. Another call with the same name replaces this one. If no such step
        starts, the kit logs a warning on exit.

        Args:
            name: the name of the step's function, or its `key` if it has one.
            error: the exception to raise.
            times: the number of attempts that fail, over all jobs. By default, all of them fail.
                Pass 0 to let the step run again.

        Raises:
            Misuse: an argument is invalid. An earlier call stays in effect.
        """
        self._world.functions.step_failures.plan(name, error, times)

    def stop_next(self, name: str, after_checkpoints: int = 1) -> None:
        """Interrupt the next run of a job function as if its worker stopped; it then runs again.

        Args:
            name: the name of the job function.
            after_checkpoints: which call of `ctx.checkpoint` raises WorkerStopping, from 1.

        Raises:
            UnknownFunction: the application has no function of this name.
        """
        self._world.functions.stop_next(name, after_checkpoints)


class Kit(_Common):
    """Runs an application's jobs inside a synchronous test, with a simulated clock.

    While it is entered, all blocking methods of the application and its handles use the kit.
    Methods that wait, such as `handle.result()`, first run everything that can run.
    """

    def __enter__(self) -> Self:
        refuse_in_a_loop()
        self._driver = Driver(self._set_nesting_depth, self._find_job_wait)
        self._world = self._new_world(self._driver)
        self._portal = KitPortal(self._wait_for)
        with ExitStack() as stack:
            stack.callback(self._world.close)
            stack.callback(self._driver.close)
            stack.enter_context(_lend_app_to_kit(self._app, self._world, self._portal))
            as_worker = self._world.variables.run
            hooks = as_worker(enter_process, self._app.hooks, self._driver.drive)
            stack.push(self._exit_as_worker(hooks))
            self._driver.drive(self._store_declarations())
            self._leaving = stack.pop_all()
        return self

    def __exit__(self, *error: object) -> None:
        with self._leaving:
            self._driver.drive(self._world.outboxes.clear())
            self._check(may_raise=not any(error))

    def run(self) -> None:
        """Run everything that can run now, including the jobs that result from it.

        This includes the committed rows of each outbox that has a `database` or a started relay.
        Database errors are raised to the caller.

        Raises:
            StillRunning: a coroutine job is waiting, and nothing has happened for `patience`.
            NotDeterministic: a durable function would behave differently on a replay.
        """
        self._driver.drive(self._world.run())

    def advance(
        self,
        by: Duration = 0,
        *,
        days: float = 0,
        hours: float = 0,
        minutes: float = 0,
        seconds: float = 0,
        ms: int = 0,
        workers: bool = True,
    ) -> None:
        """Advance the clock, and process the retries, schedules and leases that become due.

        With `workers=False`, the time passes while no worker is running. The next call that runs
        jobs finds the overdue work, as the first worker after an outage does.

        Raises:
            StillRunning: as for `run`.
            Misuse: the time is negative, or a job has passed `workers=False`.
        """
        by_ms = _sum_to_ms(by=by, days=days, hours=hours, minutes=minutes, seconds=seconds, ms=ms)
        self._driver.drive(self._world.advance(by_ms, has_worker=workers))

    def jobs(self, queue: str | None = None, state: State | None = None) -> list[JobStatus]:
        """Return all known jobs, or those of one queue or state."""
        return self._driver.drive(self._world.found(queue, state))

    def counts(self, queue: str | None = None) -> dict[State, int]:
        """Return the number of jobs in each state, for one queue or all."""
        return self._driver.drive(self._world.counts(queue))

    @property
    def client(self) -> BlockingProxy:
        """A blocking client of the store."""
        return wrap(self._portal, self._world.client)

    @property
    def schedules(self) -> blocking.ScheduleStore:
        """A blocking ScheduleStore."""
        return cast("blocking.ScheduleStore", self._make_blocking_store(self._make_schedule_store))

    @property
    def pipelines(self) -> blocking.PipelineStore:
        """A blocking PipelineStore."""
        return cast(
            "blocking.PipelineStore",
            self._make_blocking_store(self._make_pipeline_store),
        )

    @property
    def limits(self) -> blocking.LimitStore:
        """A blocking LimitStore."""
        return cast("blocking.LimitStore", self._make_blocking_store(LimitStore))

    @property
    def gates(self) -> blocking.GateStore:
        """A blocking GateStore."""
        return cast("blocking.GateStore", self._make_blocking_store(GateStore))

    def _check(self, *, may_raise: bool = True) -> None:
        """Raise or log the job failures that the test has not checked."""
        self._driver.drive(self._report_failures(may_raise=may_raise))

    def _make_blocking_store(
        self, kind: Callable[[LocalClient, Places, Timer], object]
    ) -> BlockingProxy:
        return wrap(self._portal, _make_store(kind, self._world))

    def _wait_for[R](self, work: Coroutine[Any, Any, R]) -> R:
        return self._driver.drive(self._world.answered(work))

    def _set_nesting_depth(self, depth: int) -> None:
        self._world.nested = depth

    def _find_job_wait(self, job_id: str) -> JobWait | None:
        return self._world.job_waits().get(job_id)


class AsyncKit(_Common):
    """The kit for tests with an event loop; functions other than coroutines run in threads.

    As in `Kit`, methods that wait first run everything that can run. If the test has other tasks,
    they could still advance the clock, so `Stuck` is raised only after `patience`.
    """

    async def __aenter__(self) -> Self:
        self._world = self._new_world()
        wait = waiting_in(asyncio.get_running_loop())
        portal = KitPortal(lambda work: wait(self._world.awaited(work)))
        async with AsyncExitStack() as stack:
            stack.callback(self._world.close)
            stack.enter_context(_lend_app_to_kit(self._app, self._world, portal))
            as_worker = self._world.variables.run
            for around in (as_worker(hook.around_process) for hook in self._app.hooks):
                if isinstance(around, AbstractContextManager):
                    as_worker(around.__enter__)
                    stack.push(self._exit_as_worker(around))
                else:
                    await stack.enter_async_context(around)
            await self._store_declarations()
            self._leaving = stack.pop_all()
        return self

    async def __aexit__(self, *error: object) -> None:
        async with self._leaving:
            await self._world.outboxes.clear()
            await self._report_failures(may_raise=not any(error))

    async def run(self) -> None:
        """Run everything that can run now, including the jobs that result from it.

        This includes the committed rows of each outbox that has a `database` or a started relay.
        Database errors are raised to the caller.

        Raises:
            StillRunning: a coroutine job is waiting, and nothing has happened for `patience`.
            NotDeterministic: a durable function would behave differently on a replay.
        """
        await self._world.run()

    async def advance(
        self,
        by: Duration = 0,
        *,
        days: float = 0,
        hours: float = 0,
        minutes: float = 0,
        seconds: float = 0,
        ms: int = 0,
        workers: bool = True,
    ) -> None:
        """Advance the clock, and process the retries, schedules and leases that become due.

        With `workers=False`, the time passes while no worker is running. The next call that runs
        jobs finds the overdue work, as the first worker after an outage does.

        Raises:
            StillRunning: as for `run`.
            Misuse: the time is negative, or a job has passed `workers=False`.
        """
        by_ms = _sum_to_ms(by=by, days=days, hours=hours, minutes=minutes, seconds=seconds, ms=ms)
        await self._world.advance(by_ms, has_worker=workers)

    async def jobs(self, queue: str | None = None, state: State | None = None) -> list[JobStatus]:
        """Return all known jobs, or those of one queue or state."""
        return await self._world.found(queue, state)

    async def counts(self, queue: str | None = None) -> dict[State, int]:
        """Return the number of jobs in each state, for one queue or all."""
        return await self._world.counts(queue)

    @property
    def store(self) -> JobStore:
        """The job store."""
        return self._world.store

    @property
    def schedules(self) -> ScheduleStore:
        """The schedules."""
        return _make_store(self._make_schedule_store, self._world)

    @property
    def pipelines(self) -> PipelineStore:
        """The pipelines."""
        return patch_store_wait(_make_store(self._make_pipeline_store, self._world), self._world)

    @property
    def limits(self) -> LimitStore:
        """The limits."""
        return _make_store(LimitStore, self._world)

    @property
    def gates(self) -> GateStore:
        """The gates."""
        return patch_store_wait(_make_store(GateStore, self._world), self._world)


@contextmanager
def _lend_app_to_kit(app: App, world: KitWorld, portal: KitPortal) -> Iterator[None]:
    connections = KitConnections(world.store, portal, world.outboxes)
    with words_to_logging(), app._borrowed(connections, world.timer):
        try:
            yield
        finally:
            portal.stop()


def _make_store[S](kind: Callable[[LocalClient, Places, Timer], S], world: KitWorld) -> S:
    return kind(world.client, world.app.places, world.timer)


def _sum_to_ms(
    by: Duration, days: float, hours: float, minutes: float, seconds: float, ms: int
) -> int:
    return (
        round(1000 * (((days * 24 + hours) * 60 + minutes) * 60 + seconds))
        + ms
        + milliseconds("by", by)
    )
