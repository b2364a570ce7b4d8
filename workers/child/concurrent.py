"""A child that runs jobs concurrently: coroutines in its event loop, other functions in threads.

The child is a separate process, so that no job can delay the renewal of leases. A coroutine that is
cancelled, interrupted or at its soft limit gets CancelledError. A thread cannot be interrupted:
`cancelled` is set in its context, and the hard limit ends the process.
"""

import asyncio
import contextvars
import inspect
import os
import sys
import time
import traceback
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from types import FrameType
from typing import Any, NoReturn

import msgspec

from coord.client.concurrency.greenlets import thread_id
from coord.client.concurrency.loop_caller import LoopCaller
from coord.workers.child import stacks
from coord.workers.child.attempt import Execution, NotRunnable, is_coroutine, not_runnable
from coord.workers.child.batch import prepare_execution
from coord.workers.child.capture import JobLogs, current
from coord.workers.child.channel import Channel
from coord.workers.child.crash_stacks import show_only_crashed_thread
from coord.workers.child.foreign_loop import hide_foreign_loop
from coord.workers.child.gevent_support import separate_running_loops
from coord.workers.child.job_context import CancelFlag
from coord.workers.child.job_functions import Functions
from coord.workers.child.losses import await_loss_hooks, report_loss, report_outcome
from coord.workers.child.patching import wrap
from coord.workers.child.process import ProcessState
from coord.workers.child_protocol import (
    Cancel,
    Configure,
    Interrupt,
    Lost,
    Outcome,
    OutcomeStored,
    Probe,
    Probed,
    Recall,
    Recalled,
    ReleaseWork,
    RequestLog,
    RequestStack,
    RunJob,
    Stack,
    Stopping,
    Tail,
    ToChild,
    ToFlow,
    sendable,
)
from coord.workers.flows.step_threads import use_separate_pool

BLOCKED_S = 0.9  # two intervals of the worker's probes, which may arrive a little early
_CALLBACK = asyncio.Handle._run.__code__
_ASYNC = inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


class LoopProbe:
    """Detects whether the event loop of the thread that created the probe is blocked."""

    def __init__(self, caller: LoopCaller) -> None:
        self._caller = caller
        self._thread = thread_id()
        self._is_answered = True
        self._probed_at_s = 0.0

    def blocking_frames(self) -> list[FrameType]:
        """Probe the loop; return its stack, innermost first, if it is blocked.

        The loop counts as blocked once an earlier probe has been unanswered for BLOCKED_S.
        Otherwise the list is empty.
        """
        if self._is_answered:
            self._is_answered = False
            self._probed_at_s = time.monotonic()
            if not self._caller.call_soon(self._answer):
                self._answer()
            return []
        if time.monotonic() - self._probed_at_s < BLOCKED_S:
            return []
        return [frame for frame, _ in traceback.walk_stack(sys._current_frames()[self._thread])]

    def _answer(self) -> None:
        self._is_answered = True


def blocking_line(frames: list[FrameType]) -> str:
    """Return the location of the innermost coroutine, rather than of a library it calls."""
    frame = next((frame for frame in frames if frame.f_code.co_flags & _ASYNC), frames[0])
    return f"{frame.f_code.co_filename}:{frame.f_lineno} in {frame.f_code.co_name}"


def context_of(frames: Iterable[FrameType]) -> contextvars.Context:
    """Return the context in which an event loop runs these frames; an empty one if none does."""
    for frame in frames:
        if frame.f_code is _CALLBACK:
            context: contextvars.Context = frame.f_locals["self"].get_context()
            return context
    return contextvars.Context()


class ConcurrentRunner:
    """Runs the jobs that arrive through the channel until that is closed."""

    def __init__(
        self,
        functions: Functions,
        channel: Channel,
        wanted: Configure,
        logs: JobLogs | None = None,
        restore: Callable[[], None] = lambda: None,
    ) -> None:
        """Prepare to run jobs.

        Args:
            functions: the job functions of the application.
            channel: the channel to the worker.
            wanted: the worker's settings for this child.
            logs: the logs of the running jobs of this process.
            restore: undoes changes that earlier jobs made to the process; called before new jobs.
        """
        self._functions = functions
        self._channel = channel
        self._logs = logs or JobLogs()
        self._restore = restore
        self._last_run = 0
        self._reports_rss = wanted.tell_rss
        self._log_bytes = wanted.log_bytes
        self._log_head_bytes = wanted.log_head_bytes
        self._threads = ThreadPoolExecutor(wanted.threads, thread_name_prefix="job")
        self._running: dict[int, tuple[Execution, asyncio.Task[None]]] = {}
        self._loss_hook_tasks: set[asyncio.Task[None]] = set()
        self._closed = asyncio.Event()
        self._stopping = CancelFlag()

    async def serve(self) -> None:
        """Run jobs until the channel is closed and all jobs have ended."""
        loop = asyncio.get_running_loop()
        caller = LoopCaller(loop)
        probe = LoopProbe(caller)
        loop_thread_id = thread_id()

        def on_messages(messages: list[ToChild] | None) -> None:
            for message in messages or ():  # these must not wait for the loop
                if isinstance(message, Probe):
                    self._channel.send(self._probe_loop(probe, loop))
                elif isinstance(message, RequestStack):
                    self._channel.send(
                        Stack(message.run, self._format_stack(message.run, loop, loop_thread_id))
                    )
                elif isinstance(message, Stopping):
                    self._stopping.set()
                elif isinstance(message, ReleaseWork):
                    self._release_work(message.run)
            caller.call_soon(self._take, messages)

        self._channel.listen(on_messages)
        with closing(caller):
            await self._closed.wait()
        running = (task for _, task in self._running.values())
        await asyncio.gather(*running, *self._loss_hook_tasks, return_exceptions=True)
        # Only the thread of a cancelled task can still run, and it may be waiting for this loop.
        self._threads.shutdown(wait=False)

    def _release_work(self, run: int) -> None:
        """Stop waiting for the background work that an attempt has started."""
        if (running := self._running.get(run)) is not None:
            attempt, _ = running
            attempt.tail.release_work()

    def _probe_loop(self, probe: LoopProbe, loop: asyncio.AbstractEventLoop) -> Probed:
        """Return the answer to a `Probe`: the line and the job that block the loop, if any."""
        frames = probe.blocking_frames()
        if not frames:
            return Probed()
        # The context also finds tasks that a job has started, but only in the loops of asyncio.
        log = context_of(frames).get(current)
        blocking_task = asyncio.current_task(loop)
        running = self._running.copy().items()
        runs = (
            run for run, (attempt, task) in running if attempt.tail is log or task is blocking_task
        )
        return Probed(sendable(blocking_line(frames)), next(runs, 0))

    def _format_stack(self, run: int, loop: asyncio.AbstractEventLoop, loop_thread_id: int) -> str:
        """Return the stack trace of a running attempt; "" if it has ended."""
        if (attempt_and_task := self._running.get(run)) is None:
            return ""
        attempt, task = attempt_and_task
        if asyncio.current_task(loop) is task:  # it blocks the loop
            return stacks.stack_text(stacks.of_thread(loop_thread_id))
        frames = stacks.of_task(task) if attempt.is_awaited else stacks.of_method(attempt)
        return stacks.stack_text(frames)

    def _take(self, messages: list[ToChild] | None) -> None:
        """Handle the worker's messages in the event loop; None means that the pipe closed."""
        if messages is None:
            self._closed.set()
            return
        if any(isinstance(message, RunJob) for message in messages):
            self._restore()  # once, because none of them runs before all are started
        self._handle(messages)

    def _handle(self, messages: list[ToChild]) -> None:
        """Act on the worker's messages that must be handled in the event loop."""
        for message in messages:
            if isinstance(message, RunJob):
                self._start(message)
            elif isinstance(message, ToFlow):
                if message.run in self._running:
                    self._running[message.run][0].context.link.deliver(message.body)
            elif isinstance(message, Cancel | Interrupt):
                self._cancel(message)
            elif isinstance(message, RequestLog):
                if (attempt := self._find_attempt(message.run)) is not None:
                    attempt.request_log(message, self._channel.send)
            elif isinstance(message, Lost):
                hook_task = asyncio.create_task(
                    await_loss_hooks(report_loss(self._functions, message))
                )
                self._loss_hook_tasks.add(hook_task)
                hook_task.add_done_callback(self._loss_hook_tasks.discard)
            elif isinstance(message, OutcomeStored):
                report_outcome(self._functions, message)
            elif isinstance(message, Recall):
                self._channel.send(Recalled((), tuple(self._running), self._last_run))

    def _start(self, run: RunJob) -> None:
        """Start a task for a job, or tell the worker that the job cannot run here."""
        self._last_run = run.run
        try:
            attempt = prepare_execution(
                self._functions,
                run,
                self._channel.send,
                tell_rss=self._reports_rss,
                log_bytes=self._log_bytes,
                log_head_bytes=self._log_head_bytes,
                stopping=self._stopping,
            )
        except NotRunnable as error:
            self._channel.send(not_runnable(run, error))
            return
        task = asyncio.get_running_loop().create_task(self._run(attempt), name=f"job {run.id}")
        self._logs.begin(attempt.tail)
        self._running[run.run] = (attempt, task)
        task.add_done_callback(self._send_missing_outcome)

    def _send_missing_outcome(self, task: asyncio.Task[None]) -> None:
        """Send the outcome of a task that ended without sending one.

        This happens with GeneratorExit, which bypasses whoever awaits the coroutine that raised it.
        """
        attempts = (attempt for attempt, job_task in self._running.values() if job_task is task)
        if attempt := next(attempts, None):
            error = asyncio.CancelledError() if task.cancelled() else task.exception()
            self._send_outcome(
                attempt,
                attempt.raised(error or RuntimeError("the job's task ended without a result")),
            )

    def _send_outcome(self, attempt: Execution, outcome: Outcome) -> None:
        """Send the outcome of an attempt, and stop tracking the attempt."""
        attempt.tail.release_work()
        self._logs.end(attempt.tail)
        self._channel.answer(outcome)
        del self._running[attempt.run.run]

    def _cancel(self, request: Cancel | Interrupt) -> None:
        """Ask a job to stop, and interrupt it unless it is only one job of a batch call."""
        if (attempt := self._find_attempt(request.run)) is not None:
            attempt.request_stop(request)
            if request.run == attempt.run.run:  # a batch call continues for its other jobs
                self._interrupt(request.run)

    def _find_attempt(self, run: int) -> Execution | None:
        """Return the attempt with this run number, or the batch call that includes it."""
        if run in self._running:
            return self._running[run][0]
        return next(
            (attempt for attempt, _ in self._running.values() if attempt.run.includes(run)), None
        )

    def _reach_soft_limit(self, run: int) -> None:
        if run in self._running:
            attempt, _ = self._running[run]
            attempt.soft_limited = True
            self._interrupt(run)

    def _interrupt(self, run: int) -> None:
        """Set the attempt's `cancelled` flag, and cancel its task if it runs in the loop."""
        attempt, task = self._running[run]
        attempt.context.cancelled.set()
        if attempt.is_awaited:
            attempt.context.cancelled.was_seen = True
            task.cancel()

    async def _run(self, attempt: Execution) -> None:
        """Run an attempt under its soft limit, wait for its leftover work, and send its outcome."""
        alarm = None
        run = attempt.run.run
        if soft_limit_ms := attempt.job.soft_limit_ms:
            loop = asyncio.get_running_loop()
            alarm = loop.call_later(soft_limit_ms / 1000, self._reach_soft_limit, run)
        outcome = await self._execute(attempt)
        if attempt.tail.work is not None:
            attempt.is_awaited = False  # nothing is left that a cancellation could end
            for pause_s in attempt.tail.work.wait_after_job(outcome, attempt.member_outcomes):
                with suppress(asyncio.CancelledError):  # a task of the job may cancel its parent
                    await asyncio.sleep(pause_s)
        self._send_outcome(attempt, outcome)
        if (task := asyncio.current_task()) is not None:
            task.remove_done_callback(self._send_missing_outcome)
        if alarm is not None:
            alarm.cancel()

    async def _execute(self, attempt: Execution) -> Outcome:
        """Call the job function in the loop or in a thread, and return the outcome."""
        current.set(attempt.tail)
        try:
            if attempt.function.run_in == "loop":
                attempt.is_awaited = True
                result: Any = attempt.call()
            else:
                attempt.variables = contextvars.copy_context()
                result = await self._call_in_thread(attempt)
                if is_coroutine(result):
                    # Hooks that were entered in the thread are left with the same variables.
                    attempt.is_awaited = True
                    result = await asyncio.create_task(result, context=attempt.variables)
            if is_coroutine(result):
                attempt.is_awaited = True
                result = await result
            return attempt.finished(result)
        except BaseException as error:  # noqa: BLE001 - user code may raise anything
            return attempt.raised(attempt.exited or error)

    async def _call_in_thread(self, attempt: Execution) -> object:
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._threads, attempt.variables.run, attempt.call)

    # --- jobs that end the process ---

    def exited(self, error: BaseException) -> None:
        """End the job whose task has ended the event loop, as `sys.exit` does."""
        frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__))
        attempt_and_task = self._find_by_log(context_of(frames).get(current))
        if attempt_and_task is not None:
            attempt, task = attempt_and_task
            attempt.exited = error
            task.cancel()

    def leave(self, code: int) -> None:
        """Report the job that calls `os._exit` as crashed; hand the others back to the worker."""
        attempt_and_task = self._find_by_log(self._logs.of_caller())
        if attempt_and_task is not None:
            exiting_attempt, _ = attempt_and_task
            for log in self._logs.running():  # their jobs may start again before this one exits
                if log.work is not None:
                    log.work.kill_programs()
            cause = f"the job ended its process with os._exit({code})"
            failure = exiting_attempt.failed(cause, replace=True, is_lost=True)
            self._channel.answer(msgspec.structs.replace(failure, has_crashed=True))
            other_runs = tuple(run for run in self._running if run != exiting_attempt.run.run)
            self._channel.send(Recalled(other_runs))

    def _find_by_log(self, log: Tail | None) -> tuple[Execution, asyncio.Task[None]] | None:
        """Return the running attempt that writes to `log`, and its task."""
        running = self._running.values()
        return next(((attempt, task) for attempt, task in running if attempt.tail is log), None)


@hide_foreign_loop()
def serve_concurrently(
    functions: Functions,
    channel: Channel,
    wanted: Configure,
    state: ProcessState,
    loop: asyncio.AbstractEventLoop | None = None,
) -> None:
    """Run jobs in an event loop and in threads until the channel is closed."""
    loop = loop or asyncio.new_event_loop()
    runner = ConcurrentRunner(functions, channel, wanted, state.logs, state.restore)
    _announce_exits(runner)
    use_separate_pool(loop)
    separate_running_loops()
    show_only_crashed_thread()
    serve_task = loop.create_task(runner.serve())
    while not serve_task.done():
        try:
            loop.run_until_complete(serve_task)
        except (SystemExit, KeyboardInterrupt) as error:
            # Such an exception in a task ends the loop; the other jobs continue.
            runner.exited(error)


def _announce_exits(runner: ConcurrentRunner) -> None:
    """Let `os._exit` report the job that called it; forked processes end as usual."""
    own_pid = os.getpid()

    def report_and_exit(end_process: Callable[[int], NoReturn], status: int) -> NoReturn:
        if os.getpid() == own_pid:
            runner.leave(status)
        end_process(status)

    wrap(os, "_exit", report_and_exit)
