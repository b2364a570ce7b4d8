"""A child that runs one job after another on its main thread.

Jobs wait in order of arrival until they are started or taken back. If none is waiting, the main
thread reads the channel. The soft limit is an alarm signal, which Python turns into an exception
between two steps of the job's code. Interruptions by the worker use another signal, because jobs
may handle alarms themselves.
"""

import asyncio
import contextvars
import math
import select
import signal
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

from coord.workers.child import stacks
from coord.workers.child.attempt import Execution, NotRunnable, is_coroutine, not_runnable
from coord.workers.child.batch import prepare_execution
from coord.workers.child.capture import current
from coord.workers.child.channel import Channel, Listener
from coord.workers.child.foreign_loop import hide_foreign_loop
from coord.workers.child.job_context import CancelFlag
from coord.workers.child.job_functions import Functions
from coord.workers.child.losses import await_loss_hooks, report_loss, report_outcome
from coord.workers.child.process import INTERRUPT, ProcessState
from coord.workers.child_protocol import (
    AskIdle,
    Cancel,
    Configure,
    Idle,
    Interrupt,
    Lost,
    Outcome,
    OutcomeStored,
    Recall,
    Recalled,
    ReleaseWork,
    RequestLog,
    RequestStack,
    RunJob,
    Stack,
    Stopping,
    ToChild,
    ToFlow,
)
from coord.workers.errors import SoftLimitExceeded

# The longest time that a job waits behind others. A responsive worker recalls it much earlier.
WAIT_S_MAX = 0.5


class SequentialRunner:
    """Runs the jobs that arrive through the channel until that is closed."""

    def __init__(
        self,
        functions: Functions,
        channel: Channel,
        wanted: Configure,
        state: ProcessState,
        loop: ReusedLoop | None = None,
        has_background_work: Callable[[], bool] = lambda: True,
    ) -> None:
        self._has_background_work = has_background_work
        self._functions = functions
        self._channel = channel
        self._state = state
        self._loop = loop or ReusedLoop()
        self._reports_rss = wanted.tell_rss
        self._log_bytes = wanted.log_bytes
        self._log_head_bytes = wanted.log_head_bytes
        self._waiting: deque[tuple[RunJob, float]] = deque()
        """Each job with the time by which it must have started."""
        self._losses: deque[Lost] = deque()
        self._closed = False
        self._guard = threading.Lock()
        self._listener = Listener(channel, self._take)
        self._running: Execution | None = None
        self._current_run: RunJob | None = None
        """The run that was started and whose outcome has not been sent."""
        self._last_run = 0
        self._stop_requests: dict[int, Cancel | Interrupt] = {}
        self._log_requests: dict[int, RequestLog] = {}
        self._alarm_armed = False
        self._stopping = CancelFlag()
        self._is_in_job = False
        self._thread = threading.get_ident()
        self._deferred: list[Callable[[int, None], None]] | None = None
        """The handlers of signals that arrived inside `guarded`; None outside that block."""
        self._poller = select.poll()

    def serve(self) -> None:
        """Run jobs until the channel is closed and all that arrived have been run."""
        signal.signal(INTERRUPT, self._on_interrupt)
        while self._await_jobs():
            self._listener.begin()
            self._run_waiting()
            self._listener.end()

    def _await_jobs(self) -> bool:
        """Read the channel until jobs wait; return False if none will come."""
        while not self._waiting:
            self._report_losses()
            if self._closed:
                return False
            self._take(self._channel.read())
        return True

    def _run_waiting(self) -> None:
        """Run the waiting jobs in order, sending each outcome and restoring the process state."""
        now_s = -math.inf  # the first has not waited behind another
        while (run := self._start_next(now_s)) is not None:
            # Each outcome is sent at once, because the next job may end this process.
            self._channel.answer(self._run(run))
            # Only after the answer: a Recall in between must still list the run, or the worker
            # would take its outcome for lost.
            self._current_run = self._running = None
            self._state.restore()
            if self._losses:
                self._report_losses()
            now_s = time.monotonic()

    def _report_losses(self) -> None:
        """Run the `after_loss` hooks for all queued losses."""
        while self._losses:
            if awaitables := report_loss(self._functions, self._losses.popleft()):
                self._loop.run(await_loss_hooks(awaitables))

    def _take(self, messages: list[ToChild] | None) -> None:
        """Handle the worker's messages, on either thread; None means that the pipe closed."""
        answers: list[Recalled | Stack] = []  # several, if the child could not read for a while
        start_by_s = time.monotonic() + WAIT_S_MAX
        with self._guard:
            if messages is None:
                self._closed = True
            for message in messages or ():
                if isinstance(message, RunJob):
                    self._waiting.append((message, start_by_s))
                    self._last_run = message.run
                elif isinstance(message, Cancel | Interrupt):
                    self._cancel(message)
                elif isinstance(message, ToFlow | ReleaseWork):
                    self._deliver(message)
                elif isinstance(message, Lost):
                    self._losses.append(message)
                elif isinstance(message, Stopping):
                    self._stopping.set()
                elif isinstance(message, RequestLog):
                    self._request_log(message)
                elif isinstance(message, Recall | RequestStack):
                    answers.append(self._build_reply(message))
        for answer in answers:
            self._channel.send(answer)
        for message in messages or ():
            self._handle_without_lock(message)

    def _handle_without_lock(self, message: ToChild) -> None:
        if isinstance(message, OutcomeStored):  # now, because the running job may take hours
            contextvars.Context().run(report_outcome, self._functions, message)
        elif isinstance(message, AskIdle) and not self._has_background_work():
            self._channel.send(Idle())

    def _build_reply(self, request: Recall | RequestStack) -> Recalled | Stack:
        return (
            self._recall()
            if isinstance(request, Recall)
            else Stack(request.run, self._format_stack())
        )

    def _format_stack(self) -> str:
        """Return the stack of the running job: its task if suspended, else the main thread."""
        task = self._loop.task
        if task is not None and asyncio.current_task(task.get_loop()) is None:
            return stacks.stack_text(stacks.of_task(task))
        return stacks.stack_text(stacks.of_thread(self._thread))

    def _recall(self) -> Recalled:
        """Remove all waiting jobs, and return the message that hands them back to the worker."""
        current_run = self._current_run  # the main thread clears it without the lock
        remaining_runs = () if current_run is None else (current_run.run,)
        recalled_runs = tuple(run.run for run, _ in self._waiting)
        for run, _ in self._waiting:
            _pop_requests(self._stop_requests, run)
            _pop_requests(self._log_requests, run)
        self._waiting.clear()
        return Recalled(recalled_runs, remaining_runs, self._last_run)

    def _deliver(self, message: ToFlow | ReleaseWork) -> None:
        """Pass a message to the running attempt, unless it is meant for an earlier one."""
        running = self._running
        if running is None or running.run.run != message.run:
            return
        if isinstance(message, ToFlow):
            running.context.link.deliver(message.body)
        else:
            running.tail.release_work()

    def wait(self, answered: threading.Event) -> None:
        """Read the worker's messages until `answered` is set or the pipe closes.

        This thread reads the pipe itself, because the listener would start too late.
        """
        self._listener.end()
        try:
            self._poller.register(self._channel.fileno(), select.POLLIN)
            while not (answered.is_set() or self._closed):
                self._poller.poll()
                with self.guarded():
                    self._take(self._channel.read())
            if self._closed and self._running is not None:
                self._running.context.link.cut()
        finally:
            self._listener.begin()

    @contextmanager
    def guarded(self) -> Iterator[None]:
        """Defer interruptions and the soft limit until the block ends; see `Pipe`."""
        deferred = self._deferred = []
        try:
            yield
        finally:
            self._deferred = None
        for handle in deferred:
            handle(0, None)

    def _request_log(self, request: RequestLog) -> None:
        """Pass a log request to the running job, or save it for a job that has not started."""
        running = self._running
        if running is not None and running.run.includes(request.run):
            running.request_log(request, self._channel.send)
        elif self._is_pending(request.run):
            self._log_requests[request.run] = request

    def _is_pending(self, run: int) -> bool:
        """Return whether `run` is in the current or a waiting request of this child."""
        waiting = (run_job for run_job, _ in self._waiting)
        return any(run_job and run_job.includes(run) for run_job in (self._current_run, *waiting))

    def _cancel(self, request: Cancel | Interrupt) -> None:
        """Pass a stop request to the running job, or save it for a job that has not started."""
        running = self._running
        if running is not None and running.run.includes(request.run):
            running.request_stop(request)
            if isinstance(request, Interrupt) and request.run == running.run.run:
                signal.pthread_kill(self._thread, INTERRUPT)
        elif self._is_pending(request.run):
            self._stop_requests[request.run] = request

    def _start_next(self, now_s: float) -> RunJob | None:
        """Dequeue the next job, or return None; recall all jobs if it must not start here."""
        with self._guard:
            if not self._waiting:
                return None
            if now_s <= self._waiting[0][1] and not self._channel.has_requested_replacement:
                self._current_run, _ = self._waiting.popleft()
                return self._current_run
        # After a long wait, the worker is stalled, and would not notice a cancellation.
        self._take([Recall()])
        return None

    def _run(self, run: RunJob) -> Outcome:
        """Run one job, wait for its leftover work, and return its outcome."""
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
            return not_runnable(run, error)
        attempt.context.pipe = self
        with self._guard:
            self._running = attempt
        if self._stop_requests or self._log_requests:
            self._apply_requests(attempt)
        self._state.logs.begin(attempt.tail)
        attempt.variables.run(current.set, attempt.tail)
        try:
            call = self._call_with_alarm if attempt.job.soft_limit_ms else self._call
            outcome = attempt.finished(call(attempt))
        except BaseException as error:  # noqa: BLE001 - user code may raise anything
            outcome = attempt.raised(error)
        if attempt.tail.work is not None:
            for pause_s in attempt.tail.work.wait_after_job(outcome, attempt.member_outcomes):
                self._loop.sleep(pause_s)
        attempt.tail.release_work()
        self._state.logs.end(attempt.tail)
        return outcome

    def _apply_requests(self, attempt: Execution) -> None:
        """Apply the stop and log requests that arrived before the job started."""
        with self._guard:
            stops = _pop_requests(self._stop_requests, attempt.run)
            logs = _pop_requests(self._log_requests, attempt.run)
        for stop in stops:
            attempt.request_stop(stop)
        for log in logs:
            attempt.request_log(log, self._channel.send)

    def _call_with_alarm(self, attempt: Execution) -> object:
        """Call the job function with an alarm that raises at its soft limit."""
        try:
            self._alarm_armed = True
            signal.signal(signal.SIGALRM, self._on_alarm)
            signal.setitimer(signal.ITIMER_REAL, attempt.job.soft_limit_ms / 1000)
            return self._call(attempt)
        finally:
            self._alarm_armed = False
            signal.setitimer(signal.ITIMER_REAL, 0)

    def _call(self, attempt: Execution) -> object:
        """Call the job function; if it returns a coroutine, run that to completion."""
        try:
            self._is_in_job = True
            result: Any = attempt.variables.run(attempt.call)
            return self._loop.run(result, attempt.variables) if is_coroutine(result) else result
        finally:
            self._is_in_job = False

    def _on_interrupt(self, number: int, frame: FrameType | None) -> None:
        if self._deferred is not None:
            self._deferred.append(self._on_interrupt)
        elif self._is_in_job and self._running is not None:
            self._running.raise_interruption()

    def _on_alarm(self, number: int, frame: FrameType | None) -> None:
        if self._deferred is not None:
            self._deferred.append(self._on_alarm)
        elif self._alarm_armed:
            self._alarm_armed = False
            raise SoftLimitExceeded


def _pop_requests[T](requests: dict[int, T], run: RunJob) -> list[T]:
    """Remove and return the saved requests for a run or its batch members."""
    if not requests:
        return []
    return [requests.pop(number) for number in list(requests) if run.includes(number)]


# Runs coroutines returned by functions that are not async themselves, such as decorated ones.
#
# All coroutines of a process run in the same loop, so that connections kept between jobs continue
# to work.
class ReusedLoop:
    """An event loop that is kept between jobs."""

    def __init__(self) -> None:
        self._runner = asyncio.Runner()
        self.task: asyncio.Task[Any] | None = None
        """The task that `run` waits for."""
        self.prepare: Callable[[asyncio.AbstractEventLoop], None] | None = None
        """Is called once with the loop, before its next use."""
        self._is_used = False

    def get(self) -> asyncio.AbstractEventLoop:
        """Return the loop, which is created on first use."""
        loop = self._runner.get_loop()
        self._is_used = True
        if self.prepare is not None:
            self.prepare(loop)
            self.prepare = None
        return loop

    def sleep(self, seconds: float) -> None:
        """Sleep, and let the remaining tasks of the loop run meanwhile."""
        if self._is_used:
            self.run(asyncio.sleep(seconds))
        else:
            time.sleep(seconds)

    @hide_foreign_loop()
    def run[T](
        self, work: Coroutine[Any, Any, T], variables: contextvars.Context | None = None
    ) -> T:
        """Run a coroutine until it ends, or until the soft limit, which cancels it."""
        loop = self.get()
        task = loop.create_task(work, context=variables)
        self.task = task
        try:
            return loop.run_until_complete(task)
        finally:
            self.task = None
            if not task.done():  # an alarm, or an exit in another task
                task.cancel()
                loop.run_until_complete(asyncio.wait((task,)))

    @hide_foreign_loop()
    def close(self) -> None:
        """Cancel the remaining tasks and close the loop, if it was ever used."""
        self._runner.close()
