"""Flow: the context of a durable function that is a plain `def`."""

import asyncio
import threading
import time
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import ExitStack, nullcontext
from typing import TYPE_CHECKING, Any, Concatenate, Unpack, cast, overload

from attrs import frozen

from coord.errors import Misuse
from coord.workers.flows.base import PLAIN, FlowBase, current_task_calls, inspector_here
from coord.workers.flows.deadlines import TimeLimit
from coord.workers.flows.errors import Suspended
from coord.workers.flows.messages import Answer, decode_answer
from coord.workers.flows.older_loop import Loop
from coord.workers.flows.repeat import Done, Rounds
from coord.workers.flows.replay.calls import TaskCalls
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
from coord.workers.flows.replay.run import SINGLE_TASK
from coord.workers.flows.replay.step_attempts import too_long
from coord.workers.flows.step_options import StepChanges, StepOptions, step_options
from coord.workers.flows.step_work import wait_for_work
from coord.workers.flows.steps import Step
from coord.workers.functions.call import Call
from coord.workers.functions.context import Declaration, body_here
from coord.workers.functions.handle import JobResult
from coord.workers.functions.hooks import as_blocking
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import JobId
from coord.workers.jobs.queries.waits import IndexedOutcome


class Flow(FlowBase[None, Winner]):
    """The context of a durable function. A first parameter of this type makes a job durable.

    After each wait, retry or crash, the function runs again from the top, and recorded calls return
    their results immediately. Put code into a step if it has side effects or may give a different
    result next time. `enqueue`, `enqueue_many`, `result` and `results` are also recorded.

    Any call may raise Cancelled. To wait, a call exits the function by raising a `BaseException`.
    If the function catches that exception, its later calls and its result are ignored.
    """

    def step[**P, R](self, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Run a function and record its result. In a replay, return the recorded result.

        The result is restored without validation. A result that cannot be stored suspends the job.
        A failed step is retried with the job's `max_attempts` and `backoff`.

        Raises:
            StepFailed: its last attempt has failed.
            Misuse: the function has no name; see `options`.
        """
        result: R = self._step(Step(function, args, kwargs, PLAIN))
        return result

    def options(self, **changes: Unpack[StepChanges]) -> Steps:
        """Return an object whose `step` and `undo` use these options.

            flow.options(max_attempts=3, hard_limit="1m").step(charge, order)

        Raises:
            Misuse: an option does not exist, or its value is invalid.
        """
        return Steps(self, step_options(changes))

    if TYPE_CHECKING:  # the overloads abbreviate the parts of the time limit
        # This comes first, because `time_limit` would accept a `default` of None or a number.
        @overload  # type: ignore[no-overload-impl]
        def wait[R, D](
            self, name: str, kind: type[R], *, default: D, **time_limit: TimeLimit
        ) -> R | D: ...
        @overload
        def wait[R](self, name: str, kind: type[R], **time_limit: TimeLimit) -> R: ...
        @overload
        def wait(
            self, name: str, kind: Any = Any, *, default: object = ..., **time_limit: TimeLimit
        ) -> Any: ...

    def fan_out[R](self, calls: Iterable[Call[R]], *, concurrency: int) -> list[JobResult[R]]:
        """Run child jobs with limited concurrency, and return their results in order.

        The function is replayed once, after all children have ended. A failed child does not stop
        the others; only its own `result()` raises an exception.

        Args:
            calls: the calls, without an order key or the policy "debounce".
            concurrency: the maximum number of active children, including those that wait or retry.

        Raises:
            Misuse: a call or the concurrency is invalid; nothing was enqueued.
        """
        return list(
            self._producer.results(self._producer.enqueue_many(self._bounded(calls, concurrency)))
        )

    @overload
    def repeat[S, **P, R](
        self,
        round_: Callable[Concatenate[Flow, S, P], S | Done[R]],
        state: S,
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> R: ...
    @overload  # mypy does not infer None for R
    def repeat[S, **P](
        self,
        round_: Callable[Concatenate[Flow, S, P], S | Done[None]],
        state: S,
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> None: ...
    def repeat(self, round_: Callable[..., Any], state: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Call `round_(flow, state, *args)` repeatedly, until it returns `Done`.

        Each round returns the state for the next round. That state is stored and the round's
        records are deleted, so a replay starts at the current round. The state must contain
        everything that later rounds need. Loops can be nested.

        Args:
            round_: makes calls like the body, and returns the next state, or `Done(result)`.
            state: the first state. Each round gets a copy, with its classes.
            args, kwargs: given to each round, which must not change them.

        Returns:
            The value of `Done`.

        Raises:
            Misuse: a round that is not the last registered an undo or spawned a job; or, which
                suspends the job, its state cannot be stored in 1,023 KiB, or it has changed an
                argument or a variable of the body.
        """
        rounds = Rounds(self._replay, self._task_calls(), round_, args, kwargs)
        state = self._call(rounds.begin(state))
        while not isinstance(returned := round_(self, state, *args, **kwargs), Done):
            state = self._call(rounds.save(returned))
        return returned.value

    @overload
    def loop(self, *, state: Any = None, kind: Any = None) -> Loop[int]: ...
    @overload
    def loop[R](self, items: Iterable[R], *, state: Any = None, kind: Any = None) -> Loop[R]: ...
    def loop(
        self, items: Iterable[Any] | None = None, *, state: Any = None, kind: Any = None
    ) -> Loop[Any]:
        """Return an iterable for a `for` loop that deletes the records of finished rounds.

        Use `repeat` in new code. A replay starts at the current round, so keep
        everything that later rounds need in the `state` attribute of the returned object. Loops can
        be nested.

        Args:
            items: the same at each replay; by default 0, 1, 2 and so on.
            state: the first state.
            kind: the type to convert the state to; by default, it keeps its classes.

        Raises:
            Misuse: the state cannot be stored, or a round registers an undo, spawns a job, or
                leaves something in a local variable.
        """
        return Loop(
            loops=self._replay.loops,
            task_calls=self._task_calls,
            drive=self._call,
            items=items,
            state=state,
            kind=kind,
        )

    # --- for the application ---

    def _conduct(self, declared: Declaration, body: Callable[[], object]) -> object:
        """Replay and continue the function in this thread, and return its result."""
        self._open(declared, self._on_flow_message, SINGLE_TASK)
        self._thread = threading.get_ident()
        self._answers: dict[int, Answer] = {}
        self._answered = threading.Event()
        self._last_write = 0
        return self._call(self._conduct_effects(body))

    def _enqueue_recorded(self, jobs: Sequence[NewJob]) -> list[JobId]:
        """Enqueue child jobs, unless an earlier run has, and return their IDs."""
        return self._call(self._replay.children.enqueue(self._task_calls(), jobs))

    def _endings_recorded(
        self,
        jobs: Sequence[JobId],
        timeout_s: float | None,
        *,
        as_ended: bool = False,
        raises_failure: bool = False,
    ) -> Iterator[list[IndexedOutcome]]:
        """Wait for jobs without using a slot, and yield their recorded outcomes in batches."""
        return map(self._call, self._endings(jobs, timeout_s, as_ended, raises_failure))

    # --- running ---

    def _run(self, body: Callable[[], object]) -> tuple[object, BaseException | None]:
        """Call the body, and return (result, None) or (None, exception)."""
        inspector = inspector_here.get()
        current_task_calls.set(self._replay.run.main)
        reset_token = body_here.set(self)
        try:
            with inspector.watching(self.name) if inspector else nullcontext():
                return body(), None
        except BaseException as error:  # noqa: BLE001 - `conclude` decides
            return None, error
        finally:
            body_here.reset(reset_token)

    def _task_calls(self) -> TaskCalls:
        """Return the caller's strand; raise Misuse outside the body and its thread."""
        if threading.get_ident() != self._thread:
            raise Misuse("only one thread can use a flow; enqueue child jobs to work in parallel")
        return super()._task_calls()

    def _call[R](self, effects: Effects[R]) -> R:
        """Carry out the effects of a call, and return its result."""
        try:
            effect = next(effects)
            while True:
                try:
                    result = self._perform_effect(effect)
                except BaseException as error:  # noqa: BLE001 - raised at the yield
                    effect = effects.throw(error)
                else:
                    effect = effects.send(result)
        except StopIteration as end:
            value: R = end.value
            return value

    def _perform_effect(self, effect: Effect) -> object:
        """Perform one effect, blocking, and return its result. A `Wait` suspends the run."""
        match effect:
            case Turn():
                if self._replay.run.journal.must_send:
                    self._send_writes()
            case Begin() | Settled() | Race() | Linger():
                pass  # these concern other tasks
            case Flush():
                self._send_writes()
                if self._last_write:
                    self._wait_for_answer(self._last_write)
                    self._last_write = 0
            case Invoke():
                return self._invoke(effect)
            case Drain():
                for pause_s in wait_for_work(effect.invoke):
                    time.sleep(pause_s)
            case Execute():
                return self._run(effect.body)
            case Wait():
                if self._replay.run.must_cancel:
                    return True
                self._replay.run.suspend([effect])
                raise Suspended
            case _:
                return self._wait_for_answer(self._send(effect))
        return None

    def _send_writes(self) -> None:
        """Send all unsent journal changes to the worker, without waiting for its answer."""
        while write := self._replay.run.journal.next_write():
            self._answers.pop(self._last_write, None)  # the next answer supersedes this one
            self._last_write = self._send(write)

    def _invoke(self, invoke: Invoke) -> object:
        """Run one attempt of a step; on failure, wait for the work that it left running."""
        try:
            result = self._call_with_hooks(invoke)
        except Exception as error:
            for pause_s in wait_for_work(invoke, error):
                time.sleep(pause_s)
            raise
        invoke.log.release_work()
        return result

    def _call_with_hooks(self, invoke: Invoke) -> object:
        with self._in_step(invoke):
            if not self._step_hooks:
                return self._call_step(invoke.step)
            result = None  # if a hook suppresses an exception
            with ExitStack() as hook_stack:
                for manager in self._around_step(invoke):
                    hook_stack.enter_context(as_blocking(manager, cast("Any", self.app).wait))
                result = self._call_step(invoke.step)
            return result

    def _call_step(self, step: Step) -> object:
        result = self._call_plain(step)
        if isinstance(result, Coroutine):
            return asyncio.run(await_within_limit(result, step.options))
        return result

    def _on_flow_message(self, body: bytes) -> None:
        """Receive an answer or a cancellation notice from the worker, on any thread."""
        answer = decode_answer(body)
        self._note_cancel(answer)
        if answer.number:
            self._answers[answer.number] = answer
            self._answered.set()
        else:
            self._replay.run.on_answer(answer)

    def _wait_for_answer(self, number: int) -> Answer:
        """Block until a request is answered; raise Suspended if the worker refused it."""
        # Clear the event before each check, so that an answer arriving in between sets it again.
        self._answered.clear()
        while number not in self._answers:
            self._link.wait(self._answered)
            self._answered.clear()
        answer = self._answers.pop(number)
        self._replay.run.on_answer(answer)
        if answer.refusal:
            raise Suspended
        return answer


async def await_within_limit[R](work: Coroutine[Any, Any, R], options: StepOptions) -> R:
    """Await the coroutine of a step, and cancel it at its time limit."""
    if not options.hard_limit_ms:
        return await work
    try:
        async with asyncio.timeout(options.hard_limit_ms / 1000) as limit:
            return await work
    except TimeoutError:
        if limit.expired():
            raise too_long(options.hard_limit_ms) from None
        raise


@frozen
class Steps:
    """The steps of a flow, with options."""

    _flow: Flow
    _options: StepOptions

    def step[**P, R](self, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Run a step with these options; see `Flow.step`."""
        result: R = self._flow._step(Step(function, args, kwargs, self._options))
        return result

    def undo[**P](
        self, function: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs
    ) -> None:
        """Register an undo with these options; see `Flow.undo`."""
        self._flow._undo(Step(function, args, kwargs, self._options))
