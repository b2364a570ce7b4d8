"""One call of a batch function in a child process: to its runner, it is one attempt.

Each job in the batch has its own `Execution`, context and context variables. First, each job runs
its hooks until it yields its item. The function is then called with the context variables of the
first job. Finally, each job resumes with its own outcome. The last job resumes first, because
hooks that share a thread must exit in reverse order.

Each job gets its own tracing span and its own Sentry report. The record of each job keeps the last
16 KiB of the call's output for calls of up to 16 jobs. For larger calls it keeps less, down to 512
bytes. Lines in the worker's log show the first job and the `batch_size`.
"""

import asyncio
import contextvars
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from types import TracebackType
from typing import Any, NoReturn, cast

import msgspec

from coord.errors import Misuse
from coord.workers.child.attempt import Execution, NotRunnable, begin, is_coroutine
from coord.workers.child.job_context import CancelFlag, JobContext, Send
from coord.workers.child.job_functions import Functions, batch_of
from coord.workers.child.paged_log import PagedTail
from coord.workers.child_protocol import (
    LOG_BYTES_MAX,
    Cancel,
    Finished,
    Interrupt,
    LogChunk,
    Outcome,
    RequestLog,
    RunJob,
    Tail,
    log_bytes_max,
)
from coord.workers.errors import SoftLimitExceeded, WorkerStopping
from coord.workers.functions.batch_function import BatchFunction, BatchSlot, Steps, seat_here

LOG_COPIES_MAX = 256  # of a long log; more would slow the call down, and use up the log budget


class SharedTail(PagedTail):
    """The output of a call, which can be followed for each of its jobs."""

    def __init__(self, bytes_max: int) -> None:
        super().__init__(bytes_max)
        self._followed: dict[int, Tail] = {}

    def copy_for(self, run: int) -> Tail:
        """Return a log that has all output so far, and gets all further output."""
        with self._lock:
            if run not in self._followed:
                copy = Tail(max(self._bytes_max, LOG_BYTES_MAX))
                copy._kept = self._kept.copy()
                copy._dropped = self._dropped
                self._followed = {**self._followed, run: copy}  # other threads iterate over it
            return self._followed[run]

    def add(self, data: bytes) -> None:
        """Append output to this log and to the copies of the jobs that are being followed."""
        with self._lock:
            super().add(data)
            for copy in self._followed.values():
                copy.add(data)

    def notify(self) -> None:
        """Send new output to the followers of each job."""
        for copy in self._followed.values():
            copy.notify()

    def close(self) -> None:
        """Close the copies of the jobs that are being followed."""
        for copy in self._followed.values():
            copy.close()


class _CallFlag(CancelFlag):
    """Whether the whole call was asked to end, and with it each job."""

    def __init__(self, jobs: Sequence[CancelFlag]) -> None:
        super().__init__()
        self._jobs = jobs

    def set(self) -> None:
        for job_flag in self._jobs:
            job_flag.set()
        super().set()


class _CallContext(JobContext):
    """The context of the whole call; its progress is that of each job."""

    def checkpoint(self, position: object) -> None:
        self._refuse("a checkpoint")

    def enqueue_when_done(self, *args: object, **kwargs: object) -> None:
        self._refuse("a spawned job")

    def _refuse(self, feature: str) -> NoReturn:
        """Raise `Misuse` for a feature that needs the context of a single job."""
        detail = (
            f"{feature} belongs to one job of a batch; make Context the first field of the item"
        )
        raise Misuse(f"{self.name}: {detail}")


class _Member(msgspec.Struct, eq=False):
    """One job of a batch call, with its result or exception."""

    attempt: Execution
    has_ended: bool = False
    result: object = None
    error: BaseException | None = None
    trace: TracebackType | None = None

    def end(self, result: object) -> None:
        """Record that the job returned `result`."""
        self.has_ended = True
        self.result = result

    def fail(self, error: BaseException) -> None:
        """Record that the job raised `error`, with the traceback that it has now."""
        self.has_ended = True
        self.error = error
        self.trace = error.__traceback__

    def outcome(self) -> Outcome:
        """Build the job's outcome from the recorded result or exception."""
        if self.error is None:
            return self.attempt.finished(self.result)
        return self.attempt.raised(self.error.with_traceback(self.trace))


class BatchExecution(Execution):
    """A call of a batch function. The outcomes of its jobs are sent ahead of its own."""

    def __init__(
        self,
        whole: Execution,
        batch: BatchFunction,
        jobs: Sequence[Execution],
        send: Send,
        log_bytes: int,
    ) -> None:
        """Combine the attempts of `jobs`; `whole` is the attempt that represents the call."""
        context = _CallContext(whole.run, whole.job, send, whole.context.stopping)
        context.cancelled = _CallFlag([attempt.context.cancelled for attempt in jobs])
        context.codecs = whole.context.codecs
        context.no_retry_for = whole.context.no_retry_for
        context.log_fields["batch_size"] = len(jobs)
        self._tail = SharedTail(log_bytes_max(len(jobs), log_bytes))
        self._tail.fields = context.get_log_fields
        super().__init__(whole.run, whole.job, whole.function, context, self._tail, whole.tell_rss)
        for attempt in jobs:
            attempt.tail = self._tail
        self._batch = batch
        self._send = send
        self._members = {attempt.run.run: _Member(attempt) for attempt in jobs}

    def request_stop(self, asked: Cancel | Interrupt) -> None:
        """Tell one job, or the call and all its jobs, that it has to end."""
        if asked.run in self._members:
            self._members[asked.run].attempt.request_stop(asked)
            return
        for member in self._members.values():
            if not member.attempt.context.cancelled.is_raised:
                member.attempt.request_stop(asked)
        super().request_stop(asked)

    def request_log(self, asked: RequestLog, send: Callable[[LogChunk], None]) -> None:
        """Send the call's output as the live log of the requested job; see `RequestLog`."""
        if self._output_codecs is None:
            self._tail.copy_for(asked.run).ask(
                asked.beyond, lambda *chunk_fields: send(LogChunk(asked.run, *chunk_fields))
            )

    def call_function(self) -> object:
        """Run the hooks of all jobs and the batch function; may return a coroutine."""
        for member in self._members.values():
            member.attempt.variables = contextvars.copy_context()
        return self._call_async() if self._batch.is_async else self._call_blocking()

    # --- a `def` ---

    def _call_blocking(self) -> object:
        """Call a blocking batch function and resume its jobs; may return a coroutine."""
        waiting: list[tuple[_Member, Steps]] = []
        try:
            items = self._collect_items(waiting)
            if not items:
                return None
            outcomes = self._adopt_context_of(waiting[0][0]).run(self._call_with, items)
        except BaseException as error:
            self._allow_retries([member for member, _ in waiting])
            _resume_jobs(waiting, [error] * len(waiting))
            raise
        if is_coroutine(outcomes):  # an async function behind a decorator
            return self._await_and_resume_jobs(waiting, outcomes)
        _resume_jobs(waiting, outcomes)
        return None

    def _collect_items(self, waiting: list[tuple[_Member, Steps]]) -> list[object]:
        """Run each job until it yields its item; add it to `waiting` and return the items."""
        items = []
        for member in self._members.values():
            variables = member.attempt.variables
            try:
                steps = cast("Steps", variables.run(member.attempt.call_function))
                items.append(variables.run(next, steps))
                waiting.append((member, steps))
            except StopIteration as stop:  # a hook has suppressed an exception
                member.end(stop.value)
            except SoftLimitExceeded, WorkerStopping:
                raise  # these interrupt the whole call, not the job that happens to run
            except BaseException as error:  # noqa: BLE001 - user code may raise anything
                member.fail(error)
        return items

    async def _await_and_resume_jobs(
        self, waiting: list[tuple[_Member, Steps]], work: Coroutine[Any, Any, Sequence[object]]
    ) -> None:
        """Await the coroutine that a blocking function returned, then resume the jobs."""
        outcomes_or_error = await _await_in_context(
            lambda: work, self._adopt_context_of(waiting[0][0])
        )
        if isinstance(outcomes_or_error, BaseException):
            self._allow_retries([member for member, _ in waiting])
            _resume_jobs(waiting, [outcomes_or_error] * len(waiting))
            raise outcomes_or_error
        _resume_jobs(waiting, outcomes_or_error)

    # --- an `async def` ---

    async def _call_async(self) -> None:
        """Call an async batch function, with one task per job for the job's hooks."""
        seats = {member: BatchSlot() for member in self._members.values()}
        tasks = [
            asyncio.create_task(_run_async_member(member, seat), context=member.attempt.variables)
            for member, seat in seats.items()
        ]
        try:
            await asyncio.wait([seat.item for seat in seats.values()])
            waiting = [member for member, seat in seats.items() if seat.item.result()]
            if not waiting:
                return
            items = [seats[member].item.result()[0] for member in waiting]
            outcomes_or_error = await _await_in_context(
                partial(self._call_with, items), self._adopt_context_of(waiting[0])
            )
            if isinstance(outcomes_or_error, BaseException):
                self._allow_retries(waiting)
            outcomes: Sequence[object]
            if isinstance(outcomes_or_error, BaseException):
                outcomes = [outcomes_or_error] * len(waiting)
            else:
                outcomes = outcomes_or_error
            for member, outcome in zip(waiting[::-1], outcomes[::-1], strict=True):
                seats[member].answer(outcome)
            await asyncio.wait(tasks)
            if isinstance(outcomes_or_error, BaseException):
                raise outcomes_or_error
        finally:
            if running := [task for task in tasks[::-1] if task.cancel()]:
                await asyncio.wait(running)

    # --- both ---

    def _adopt_context_of(self, first: _Member) -> contextvars.Context:
        """Adopt the first job's log fields, and return a copy of its context variables."""
        self.context.log_fields.update(first.attempt.context.log_fields)
        return first.attempt.variables.copy()

    def _allow_retries(self, members: Sequence[_Member]) -> None:
        """Ignore `no_retry_for` if several jobs failed together, as one may be the cause."""
        if len(members) > 1:
            self.context.no_retry_for = ()
            for member in members:
                member.attempt.context.no_retry_for = ()

    def _call_with(self, items: list[object]) -> Any:
        """Report the start of each unfinished job, and call the batch function with `items`."""
        self.raise_interruption()
        for member in self._members.values():
            if not member.has_ended:
                member.attempt.context.report_start()
        return self._batch.call(self.context, items)

    def finished(self, result: object) -> Outcome:
        """Send the outcomes of the jobs, and return that of the call."""
        self._send_member_outcomes()
        return Finished(self.run.run, self._took_us(), rss_bytes=self._rss_bytes())

    def raised(self, error: BaseException) -> Outcome:
        """Send the outcomes of the finished jobs; return the outcome for all the others."""
        self._send_member_outcomes()
        return super().raised(error)

    def _send_member_outcomes(self) -> None:
        """Close all contexts, and send the outcome of each job that has ended."""
        self._close()
        contexts = [self.context, *(member.attempt.context for member in self._members.values())]
        # Whichever flag the function has seen, it may have left any job undone.
        was_seen = any(context.cancelled.was_seen for context in contexts)
        stopping = next((context.stopping for context in contexts if context.stopping), None)
        outcomes: list[Outcome] = []
        for member in self._members.values():
            attempt = member.attempt
            attempt.soft_limited = self.soft_limited
            attempt.context.cancelled.was_seen = was_seen
            attempt.context.stopping = stopping or attempt.context.stopping
            attempt.context.close()
            if member.has_ended or attempt.context.was_key_refused:
                outcomes.append(member.outcome())
                self._send(outcomes[-1])
        self.member_outcomes = outcomes


def _resume_jobs(waiting: Sequence[tuple[_Member, Steps]], outcomes: Sequence[object]) -> None:
    """Resume each job of a blocking call with its outcome, last job first."""
    for (member, steps), outcome in zip(waiting[::-1], outcomes[::-1], strict=True):
        trace = outcome.__traceback__ if isinstance(outcome, BaseException) else None
        try:
            if isinstance(outcome, BaseException):
                member.attempt.variables.run(steps.throw, outcome)
            else:
                member.attempt.variables.run(steps.send, outcome)
        except StopIteration as stop:
            member.end(stop.value)
        except BaseException as error:  # noqa: BLE001 - user code may raise anything
            member.fail(error)
        if isinstance(outcome, BaseException):
            outcome.with_traceback(trace)  # other jobs may get it, and it would grow with each


async def _run_async_member(member: _Member, seat: BatchSlot) -> None:
    """Run one job of an `async def` to its end."""
    seat_here.set(seat)
    try:
        member.end(await cast("Awaitable[object]", member.attempt.call_function()))
    except BaseException as error:  # noqa: BLE001 - user code may raise anything
        member.fail(error)
    if not seat.item.done():
        seat.item.set_result([])


async def _await_in_context(
    call: Callable[[], Awaitable[Sequence[object]]], variables: contextvars.Context
) -> Sequence[object] | BaseException:
    """Await `call` in the context `variables`; return its outcomes or its exception."""

    async def call_and_catch() -> Sequence[object] | BaseException:
        try:
            return await call()
        except BaseException as error:  # noqa: BLE001 - from a task, SystemExit would end the loop
            return error

    return await asyncio.create_task(call_and_catch(), context=variables)


def prepare_execution(
    functions: Functions,
    run: RunJob,
    send: Send,
    *,
    tell_rss: bool,
    stopping: CancelFlag,
    log_bytes: int = LOG_BYTES_MAX,
    log_head_bytes: int = 0,
) -> Execution:
    """Prepare the `Execution` of a single job or a batch call, without starting it.

    Raises:
        NotRunnable: see `begin`; or this child and the worker disagree whether the function takes
            batches, as while children are replaced by those of another release.
    """
    attempt = begin(functions, run, send, tell_rss=tell_rss, stopping=stopping, log_bytes=log_bytes)
    batch = batch_of(attempt.function)
    if (batch is None) is bool(run.members):
        raise NotRunnable("the job's function has changed", is_outdated=True)
    if batch is not None:
        jobs = [begin(functions, member_run, send, stopping=stopping) for member_run in run.members]
        attempt = BatchExecution(attempt, batch, jobs, send, log_bytes)
        log_head_bytes = log_head_bytes // len(jobs) if len(jobs) <= LOG_COPIES_MAX else 0
    if log_head_bytes:
        attempt.enable_log_paging(send, log_head_bytes)
    return attempt
