"""AsyncFlow: the context of a durable function that is an `async def`."""

import asyncio
import contextvars
import sys
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Sequence
from contextlib import AbstractContextManager, AsyncExitStack
from functools import partial
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Unpack,
    get_args,
    overload,
)

from attrs import frozen

from coord.workers.flows import asyncio_hooks
from coord.workers.flows.base import PLAIN, FlowBase, inspector_here
from coord.workers.flows.deadlines import TimeLimit
from coord.workers.flows.errors import Cancelled, Suspended
from coord.workers.flows.flow import await_within_limit
from coord.workers.flows.messages import Answer, AwaitJob, Enqueue, Request, decode_answer
from coord.workers.flows.older_loop import AsyncLoop
from coord.workers.flows.pending_call import PendingCall
from coord.workers.flows.repeat import Done, Rounds
from coord.workers.flows.replay.effects import (
    Begin,
    Drain,
    Effect,
    Effects,
    Execute,
    Flush,
    Invoke,
    Linger,
    Race,
    Settled,
    Turn,
    Wait,
)
from coord.workers.flows.replay.first import Winner
from coord.workers.flows.scheduler import SCHEDULED_TASKS, Scheduler
from coord.workers.flows.step_options import StepChanges, StepOptions, step_options
from coord.workers.flows.step_threads import StepThreads
from coord.workers.flows.step_work import wait_for_work
from coord.workers.flows.steps import Step
from coord.workers.flows.tasks import Activity, task_here
from coord.workers.functions.call import Call
from coord.workers.functions.context import Declaration
from coord.workers.functions.handle import JobResult
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import JobId
from coord.workers.jobs.queries.waits import IndexedOutcome

type Awaited[R] = Coroutine[Any, Any, R]
# A function with only one task skips these effects.
_SCHEDULING_EFFECTS = (Turn, Begin, Settled, Race)
_READS = frozenset(get_args(Request))
# The function is not suspended while one of these effects is in progress.
_WORK = _READS | {Flush, Invoke, Drain, Linger}


class AsyncFlow(FlowBase[Awaited[None], Awaited[Winner]]):
    """The Flow of an `async def` function. Await calls such as `step`, `sleep` and `wait`.

    Any task of the function can make calls, so you can use `gather` or a TaskGroup. The function
    releases its worker slot when all its tasks are waiting. A synchronous step runs in a thread.
    """

    _is_async = True
    scheduler: Scheduler

    @overload
    def step[**P, R](
        self, function: Callable[P, Awaited[R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Awaited[R]: ...
    @overload
    def step[**P, R](
        self, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs
    ) -> Awaited[R]: ...
    def step(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Run a function and record its result. In a replay, return the recorded result.

        The result is restored without validation. A result that cannot be stored suspends the job.
        A failed step is retried with the job's `max_attempts` and `backoff`.

        Raises:
            StepFailed: its last attempt has failed.
            Misuse: the function has no name; see `options`.
        """
        return self._step(Step(function, args, kwargs, PLAIN))

    def options(self, **changes: Unpack[StepChanges]) -> AsyncSteps:
        """Return an object whose `step` and `undo` use these options.

            await flow.options(max_attempts=3, hard_limit="1m").step(charge, order)

        Raises:
            Misuse: an option does not exist, or its value is invalid.
        """
        return AsyncSteps(self, step_options(changes))

    if TYPE_CHECKING:  # the overloads abbreviate the parts of the time limit
        # This comes first, because `time_limit` would accept a `default` of None or a number.
        @overload  # type: ignore[no-overload-impl]
        def wait[R, D](
            self, name: str, kind: type[R], *, default: D, **time_limit: TimeLimit
        ) -> Awaited[R | D]: ...
        @overload
        def wait[R](self, name: str, kind: type[R], **time_limit: TimeLimit) -> Awaited[R]: ...
        @overload
        def wait(
            self, name: str, kind: Any = Any, *, default: object = ..., **time_limit: TimeLimit
        ) -> Awaited[Any]: ...

    def fan_out[R](
        self, calls: Iterable[Call[R]], *, concurrency: int
    ) -> Awaited[list[JobResult[R]]]:
        """Run child jobs with limited concurrency, and return their results in order.

        See `Flow.fan_out`.
        """
        work: Any = self._fan_out(calls, concurrency)
        work.__name__ = "fan_out"  # the journal stores this as the name of the task
        return PendingCall(work, self._replay.run)

    async def _fan_out[R](self, calls: Iterable[Call[R]], concurrency: int) -> list[JobResult[R]]:
        handles = await self._producer.enqueue_many_async(self._bounded(calls, concurrency))
        return [job_result async for job_result in self._producer.results_async(handles)]

    @overload
    def repeat[S, **P, R](
        self,
        round_: Callable[Concatenate[AsyncFlow, S, P], Awaited[S | Done[R]]],
        state: S,
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> Awaited[R]: ...
    @overload  # mypy does not infer None for R
    def repeat[S, **P](
        self,
        round_: Callable[Concatenate[AsyncFlow, S, P], Awaited[S | Done[None]]],
        state: S,
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> Awaited[None]: ...
    def repeat(self, round_: Callable[..., Any], state: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Await `round_(flow, state, *args)` repeatedly, until it returns `Done`.

        See `Flow.repeat`. Call this in the function's own task, while no other task uses the flow.
        """

        async def repeat(state: Any) -> Any:
            rounds = Rounds(self._replay, self._task_calls(), round_, args, kwargs)
            state = await self._drive(rounds.begin(state))
            while not isinstance(returned := await round_(self, state, *args, **kwargs), Done):
                state = await self._drive(rounds.save(returned))
            return returned.value

        return PendingCall(repeat(state), self._replay.run)

    @overload
    def loop(self, *, state: Any = None, kind: Any = None) -> AsyncLoop[int]: ...
    @overload
    def loop[R](
        self, items: Iterable[R], *, state: Any = None, kind: Any = None
    ) -> AsyncLoop[R]: ...
    def loop(
        self, items: Iterable[Any] | None = None, *, state: Any = None, kind: Any = None
    ) -> AsyncLoop[Any]:
        """Return an iterable for `async for` in the function's own task; see `Flow.loop`."""
        return AsyncLoop(
            loops=self._replay.loops,
            task_calls=self._task_calls,
            drive=self._drive,
            items=items,
            state=state,
            kind=kind,
        )

    # --- for the application ---

    async def _conduct(self, declared: Declaration, body: Callable[[], Any]) -> object:
        """Replay and continue the function; wait for its step threads before returning."""
        self._open(declared, self._on_flow_message, SCHEDULED_TASKS)
        self._event_loop = asyncio.get_running_loop()
        self._step_threads = StepThreads()
        self._pending_answers: dict[int, asyncio.Future[Answer]] = {}
        self._write_in_flight = 0
        """The number of the write that is under way; 0 if there is none."""
        self._is_send_scheduled = False
        self._next_write_waiters: list[asyncio.Future[None]] = []
        self._current_write_waiters: list[asyncio.Future[None]] = []
        """The flushes that are complete when the write in flight is answered."""
        self.scheduler = Scheduler(self._replay, self._timer, self._schedule_urgent_writes)
        asyncio_hooks.install(self._event_loop)
        try:
            return await self._drive(self._conduct_effects(body))
        finally:
            await self.scheduler.wait_for_step_threads()

    async def _enqueue_recorded_async(self, jobs: Sequence[NewJob]) -> list[JobId]:
        """Enqueue child jobs, unless an earlier run has, and return their IDs."""
        return await self._drive(self._replay.children.enqueue(self._task_calls(), jobs))

    async def _endings_recorded_async(
        self,
        jobs: Sequence[JobId],
        timeout_s: float | None,
        *,
        as_ended: bool = False,
        raises_failure: bool = False,
    ) -> AsyncIterator[list[IndexedOutcome]]:
        """Wait for jobs without using a slot, and yield their recorded outcomes in batches."""
        for wait_effects in self._endings(jobs, timeout_s, as_ended, raises_failure):
            yield await self._drive(wait_effects)

    # --- running ---

    async def _run(self, body: Callable[[], Any]) -> tuple[object, BaseException | None]:
        """Run the body as the main task, stop all tasks, and return (result, exception)."""
        if self.scheduler.replay is not self._replay:  # the test kit runs it once more
            self.scheduler = Scheduler(self._replay, self._timer, self._schedule_urgent_writes)
        if inspector := inspector_here.get():
            self.scheduler.around = partial(inspector.watching, self.name)
        run = self._replay.run
        self._body = asyncio_hooks.Body(self.scheduler, self._drive)
        main = self.scheduler.start(body(), run.main, self)
        main.is_own = True
        try:
            await self.scheduler.run(main)
        except asyncio.CancelledError as error:  # by the worker, as at the soft limit
            self._replay.on_exit(error)
            return None, error
        finally:
            # Halt the run while its remaining tasks are closed, so that they record nothing more.
            run.outcome.pause()
            await self.scheduler.close()
            run.outcome.resume()
            raised = main.error
        return (main.result(), None) if raised is None else (None, raised)

    def _call[R](self, effects: Effects[R]) -> Awaited[R]:
        return PendingCall(self._drive(effects), self._replay.run)

    async def _drive[R](self, effects: Effects[R]) -> R:
        """Carry out the effects of a call, and return its result.

        `effects` is a generator without I/O. It yields each action that it needs, such as a write
        or a wait, and receives the action's result or exception.
        """
        task = task_here.get()
        try:
            if task is not None:
                task.uses_flow()
                self.scheduler.is_timing_out = False
            effect = next(effects)
            while True:
                if type(effect) in _SCHEDULING_EFFECTS and self.scheduler.is_alone:
                    effect = effects.send(None)
                    continue
                try:
                    if task is None:
                        self._schedule_urgent_writes()
                    else:
                        task.activity = _classify_effect(effect)
                    result = await self._perform_effect(effect, is_scheduled=task is not None)
                except GeneratorExit:
                    raise
                except BaseException as error:  # noqa: BLE001 - raised at the yield
                    effect = effects.throw(error)
                else:
                    effect = effects.send(result)
        except StopIteration as end:
            value: R = end.value
            return value
        except Cancelled as cancelled:
            if task is not None:
                task.handled = self.scheduler.cancelled = cancelled
                task.knows_cancel = True
                asyncio_hooks.unwrap_cancelled_around(sys._getframe())
            raise
        finally:
            if task is not None:
                task.activity = Activity.BODY

    async def _perform_effect(self, effect: Effect, *, is_scheduled: bool) -> object:
        """Perform one effect and return its result; `is_scheduled` is true within a task."""
        scheduler = self.scheduler
        is_work = type(effect) in _WORK
        is_read = type(effect) in _READS
        scheduler.working += is_work
        scheduler.reading += is_read
        try:
            match effect:
                case Flush():
                    await self._flush()
                case Invoke():
                    return await self._invoke(effect)
                case Turn():
                    await scheduler.turn(effect.order)
                case Begin():
                    await scheduler.begin()
                case Race():
                    await scheduler.race(effect)
                case Settled():
                    await scheduler.settled()
                case Wait() if is_scheduled:
                    return await scheduler.wait(effect)
                case Wait():  # of an undo, after the end of all tasks
                    self._replay.run.suspend([effect])
                    raise Suspended
                case Linger() | Drain():
                    await _pause(effect)
                case Execute():
                    return await self._run(effect.body)
                case _:
                    return await self._ask(effect)
            return None
        finally:
            scheduler.working -= is_work
            scheduler.reading -= is_read

    async def _ask(self, request: Request) -> Answer:
        """Send a request to the worker, and return its answer; raise Suspended after a refusal."""
        if type(request) is AwaitJob and not self.scheduler.is_alone:
            return Answer(0)  # the wait would delay the timers and signals of the other tasks
        pending_answer = self._pending_answers[self._send(request)] = asyncio.Future()
        answer: Answer = await pending_answer
        if answer.refusal:
            raise Suspended
        return answer

    async def _invoke(self, invoke: Invoke) -> object:
        """Run one attempt of a step; on failure, wait for the work that it left running."""
        try:
            result = await self._call_with_hooks(invoke)
        except Exception as error:
            for pause_s in wait_for_work(invoke, error):
                await asyncio.sleep(pause_s)
            raise
        invoke.log.release_work()
        return result

    async def _call_with_hooks(self, invoke: Invoke) -> object:
        with self._in_step(invoke):
            if not self._step_hooks:
                return await self._call_step(invoke.step)
            result = None  # if a hook suppresses an exception
            async with AsyncExitStack() as hook_stack:
                for manager in self._around_step(invoke):
                    if isinstance(manager, AbstractContextManager):
                        hook_stack.enter_context(manager)
                    else:
                        await hook_stack.enter_async_context(manager)
                result = await self._call_step(invoke.step)
            return result

    async def _call_step(self, step: Step) -> object:
        """Call a step's function, in a thread if it is synchronous, and await its result."""
        if step.is_async:
            result = step.function(*step.args, **step.kwargs)
        else:
            result = await self._run_in_thread(partial(self._call_plain, step))
        if isinstance(result, Coroutine):
            return await await_within_limit(result, step.options)
        return result

    def _on_checkpoint(self, invoke: Invoke) -> None:
        if asyncio._get_running_loop() is self._event_loop:
            self._send_notices(invoke)
        elif not invoke.is_over:
            self._event_loop.call_soon_threadsafe(self._send_notices, invoke)

    async def _run_in_thread(self, call: Callable[[], object]) -> object:
        """Run a call in a step thread. If cancelled, the scheduler waits for the thread later."""
        context = contextvars.copy_context()
        is_wanted = True

        # The task may have been cancelled while this call waited for a free thread.
        def run() -> object:
            return context.run(call) if is_wanted else None

        thread = await self._step_threads.start(run)
        try:
            result = await asyncio.shield(thread)
        except asyncio.CancelledError:
            is_wanted = False
            self.scheduler.track(thread)
            raise
        if (task := task_here.get()) is not None:
            task.activity = Activity.STEP  # the result may be a coroutine
        return result

    # --- writes: one at a time, each with all changes since the previous one ---

    async def _flush(self) -> None:
        """Wait until the worker has answered the writes of all journal changes so far."""
        if self._replay.run.journal.has_unsent or self._write_in_flight:
            done: asyncio.Future[None] = asyncio.Future()
            if self._replay.run.journal.has_unsent:
                self._next_write_waiters.append(done)
            else:
                self._current_write_waiters.append(done)
            self._send_writes()
            await done

    def _on_emitted(self) -> None:
        if self._link.on_flow_message is not None:  # a step in a thread can outlive its run
            self._event_loop.call_soon_threadsafe(self._send_items)

    def _schedule_urgent_writes(self) -> None:
        if self._replay.run.journal.must_send and not (
            self._write_in_flight or self._is_send_scheduled
        ):
            self._is_send_scheduled = True
            self._event_loop.call_soon(self._send_urgent_writes)

    def _send_urgent_writes(self) -> None:
        self._is_send_scheduled = False
        if self._replay.run.journal.must_send or self._next_write_waiters:
            self._send_writes()

    def _send_writes(self) -> None:
        """Send all unsent journal changes, unless a write is in flight or the run has ended."""
        if self._write_in_flight or self._link.on_flow_message is None:
            return
        journal = self._replay.run.journal
        while write := journal.next_write():
            self._write_in_flight = self._send(write)
        self._current_write_waiters = self._current_write_waiters + self._next_write_waiters
        self._next_write_waiters = []

    def _on_flow_message(self, body: bytes) -> None:
        """Handle a worker's answer: wake the calls that wait for it, and send further writes."""
        answer = decode_answer(body)
        self._note_cancel(answer)
        self._replay.run.on_answer(answer)
        self.scheduler.stir()
        pending_answer = self._pending_answers.pop(answer.number, None)
        if pending_answer and not pending_answer.done():
            pending_answer.set_result(answer)
        if answer.number == self._write_in_flight > 0:
            waiters = self._current_write_waiters
            self._current_write_waiters = []
            self._write_in_flight = 0
            for waiter in waiters:
                if not waiter.done():
                    waiter.set_result(None)
            self._send_urgent_writes()


async def _pause(effect: Linger | Drain) -> None:
    """Sleep for the time of a `Linger`, or while a drained step still has work running."""
    pauses_s = wait_for_work(effect.invoke) if isinstance(effect, Drain) else [effect.ms / 1000]
    for pause_s in pauses_s:
        await asyncio.sleep(pause_s)


def _classify_effect(effect: Effect) -> Activity:
    """Return a task's `Activity` during an effect, which decides how it is cancelled."""
    if type(effect) is Invoke:
        return Activity.STEP if effect.step.is_async else Activity.THREAD
    if type(effect) is Enqueue or (type(effect) is Turn and effect.is_shielded):
        return Activity.RESULT
    return Activity.WAIT if type(effect) in (Wait, Linger) else Activity.CALL


@frozen
class AsyncSteps:
    """The steps of an async flow, with options."""

    _flow: AsyncFlow
    _options: StepOptions

    @overload
    def step[**P, R](
        self, function: Callable[P, Awaited[R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Awaited[R]: ...
    @overload
    def step[**P, R](
        self, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs
    ) -> Awaited[R]: ...
    def step(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Run a step with these options; see `Flow.step`."""
        return self._flow._step(Step(function, args, kwargs, self._options))

    def undo[**P](
        self, function: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs
    ) -> None:
        """Register an undo with these options; see `Flow.undo`."""
        self._flow._undo(Step(function, args, kwargs, self._options))
