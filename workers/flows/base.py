"""What Flow and AsyncFlow have in common: most of their calls, and the link to the worker."""

import itertools
import threading
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any, Protocol, cast
from uuid import UUID

from attrs import evolve

from coord.aliases import Duration, to_seconds
from coord.errors import Misuse
from coord.workers.child_protocol import step_log
from coord.workers.errors import UnknownJob
from coord.workers.flows import deadlines
from coord.workers.flows.errors import StepKeyExpired
from coord.workers.flows.messages import Answer, Limit, Question, Request, encode
from coord.workers.flows.records import Kind, short_name
from coord.workers.flows.replay.arguments import with_first_arguments
from coord.workers.flows.replay.calls import TaskCalls
from coord.workers.flows.replay.children import AwaitedJobs
from coord.workers.flows.replay.effects import Effects, Execute, Invoke
from coord.workers.flows.replay.failures import has_any
from coord.workers.flows.replay.first import NO_DEFAULT, Choices, OnSignal
from coord.workers.flows.replay.lifecycle import Replay
from coord.workers.flows.replay.run import Run, TaskQueries
from coord.workers.flows.step_options import StepOptions
from coord.workers.flows.steps import Step
from coord.workers.functions.call import Call as JobCall
from coord.workers.functions.context import (
    CancelSignal,
    Declaration,
    DurableContext,
    Linked,
    Snooze,
    body_here,
    unwrap_group,
)
from coord.workers.functions.handle import AsyncJobHandle, JobHandle, JobResult
from coord.workers.functions.hooks import RunningStep, select_step_hooks
from coord.workers.functions.lazy import lazy
from coord.workers.jobs.calls.checks import TIME_MS_MAX
from coord.workers.jobs.calls.order import fan_out_order
from coord.workers.jobs.checkpoints import encode_position
from coord.workers.jobs.fields.names import DEFAULT_STREAM, check_name
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.durable import check_signal_name
from coord.workers.jobs.queries.waits import IndexedOutcome

PLAIN = StepOptions()
Choice = OnSignal | JobHandle[Any] | AsyncJobHandle[Any] | timedelta | str | datetime
CHOICES_MAX = 100
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

current_task_calls: ContextVar[TaskCalls] = ContextVar("strand")
_step_here: ContextVar[Invoke | None] = ContextVar("running step", default=None)


class Inspector(Protocol):
    """Checks that a function does the same at each replay; the test kit has one."""

    def watching(self, name: str) -> AbstractContextManager[object]:
        """Return a context in which code of the job function `name` runs."""
        ...

    def review(self, name: str, run: Run) -> None:
        """Check a run that has ended in any way."""
        ...

    def compare(self, name: str, first: Run, again: Run, results: tuple[Any, Any]) -> None:
        """Compare a run that has returned with its replay, which may have raised instead."""
        ...


inspector_here: ContextVar[Inspector | None] = ContextVar("inspector", default=None)


class _Producer(Protocol):
    """The methods of App that a fan-out uses."""

    def enqueue_many(self, calls: list[JobCall[Any]]) -> list[Any]: ...
    async def enqueue_many_async(self, calls: list[JobCall[Any]]) -> list[Any]: ...
    def results(self, handles: list[Any]) -> Iterator[JobResult[Any]]: ...
    def results_async(self, handles: list[Any]) -> AsyncIterator[JobResult[Any]]: ...


class _Unset(threading.Event):
    """A cancel signal that is never set, for code that cancellation must not interrupt."""

    def __bool__(self) -> bool:
        return False

    def wait(self, timeout: Duration | None = None) -> bool:
        return super().wait(to_seconds("timeout", timeout))


class FlowBase[Done, Won](DurableContext):
    """The context of a durable function; see Flow.

    `Done` is None, and `Won` is a `Winner`. In an `async def`, each is the awaitable of that.
    """

    _replay: Replay

    @property
    def version(self) -> int:
        """The version that the function had when this job was first started."""
        return self._replay.run.mark.version

    @property
    def key(self) -> str:
        """The running step's idempotency key, as 32 hexadecimal digits.

        It is unique to this step, and the same in every attempt. Pass it to services such as
        payment providers. They forget a key, so a step with default retries waits for a person
        instead of using it more than a day after a failed attempt.

        Raises:
            Misuse: no step is running.
        """
        if (step := _step_here.get()) is None:
            raise Misuse("flow.key is only available inside a step; read it in the step's function")
        step.step.note_key_read()
        step.key_read_unix_ms = step.key_read_unix_ms or self._timer.now_unix_ms()
        if step.is_key_expired:
            raise StepKeyExpired
        return self._replay.run.key(step.name)

    @property
    def attempt(self) -> int:
        """The attempt number of the running step, or of the job outside a step. Starts at 1."""
        step = _step_here.get()
        return step.attempt if step else self._attempt

    @attempt.setter
    def attempt(self, attempt: int) -> None:
        self._attempt = attempt

    @property
    def max_attempts(self) -> int:
        """The attempt limit of the running step, or of the job outside a step."""
        step = _step_here.get()
        return step.attempts_max if step else self.job.attempts_max

    attempts_max = max_attempts

    def is_failure(self, error: BaseException | None) -> bool:
        """Return whether an exception fails the running step's attempt, or else the job's."""
        if _step_here.get() is None:
            return super().is_failure(error)
        return isinstance(error, Exception) and not isinstance(unwrap_group(error), Snooze)

    def is_fatal(self, error: BaseException | None) -> bool:
        """Return whether an exception permanently fails the running step, or else the job."""
        if _step_here.get() is None or error is None:
            return super().is_fatal(error)
        return self.is_failure(error) and (self.is_last_attempt or self.is_expected(error))

    def is_expected(self, error: BaseException) -> bool:
        """Return whether an exception is NoRetry, or in the job's or step's `no_retry_for`."""
        step = _step_here.get()
        step_no_retry_for = step.step.options.no_retry_for if step else ()
        return super().is_expected(error) or has_any(error, step_no_retry_for)

    @property
    def position(self) -> Any:
        """The last checkpoint of the running step, or of the job outside a step; or None."""
        step = _step_here.get()
        return self._decode_position(step.checkpoint) if step else super().position

    def checkpoint(self, position: object) -> None:
        """Save a position; see `Context.checkpoint`.

        Inside a step, only later attempts of that step get the position.
        """
        if (step := _step_here.get()) is None:
            super().checkpoint(position)
        else:
            stored = encode_position(position)
            if self._codecs is not None:
                stored = self._codecs.encode_checkpoint(self.name, stored, step.checkpoint)
            step.checkpoint = stored
            self._on_checkpoint(step)

    @property
    def cancelled(self) -> CancelSignal:
        """Whether the running step should stop, for example because the job was cancelled.

        Code outside steps gets the Cancelled exception instead. Cleanup steps and undos are not
        asked to stop.
        """
        step = _step_here.get()
        is_exempt = step.is_cleanup if step else body_here.get() is self
        return (
            _Unset()
            if is_exempt and self._replay.run.cancellation.reason is not None
            else self._cancelled
        )

    @cancelled.setter
    def cancelled(self, signal: CancelSignal) -> None:
        self._cancelled = signal

    @lazy
    def _cancelled(self) -> CancelSignal:
        return self._running.cancelled

    @property
    def random(self) -> Random:
        """A random generator that repeats its values in every replay. Do not use it for secrets."""
        run = self._replay.run
        task_calls = self._task_calls()
        if task_calls.chance is None:
            seed = run.key(task_calls.prefix)
            legacy_generator = run.old_draws.generator(
                task_calls.prefix, seed, lambda: body_here.get() is self
            )
            task_calls.chance = legacy_generator or Random(seed)
        return task_calls.chance

    def uuid(self) -> UUID:
        """Return a new UUID that is the same in every replay. Do not use it for secrets."""
        run = self._replay.run
        task_calls = self._task_calls()
        hex_digits = run.key(task_calls.name("@uuid"))
        return UUID(run.old_draws.uuid(task_calls.prefix, hex_digits), version=4)

    def now(self) -> datetime:
        """Return the current time in UTC. A replay returns the recorded time."""
        return _EPOCH + timedelta(milliseconds=self._now_unix_ms())

    def sleep(
        self,
        duration: Duration | None = None,
        *,
        days: float = 0,
        hours: float = 0,
        minutes: float = 0,
        seconds: float = 0,
        ms: float = 0,
        key: str = "",
    ) -> Done:
        """Sleep for up to ten years, counted from when the job first reached this call.

        The durations are added together. If their sum is negative, the call does not wait. Use
        `key` to distinguish consecutive sleeps.

        Raises:
            Misuse: the duration is invalid.
        """
        length_ms = deadlines.length_ms(duration, (days, hours, minutes, seconds, ms))
        return self._sleep(self._timer.now_unix_ms() + length_ms, length_ms, key)

    def sleep_until(self, when: datetime, *, key: str = "") -> Done:
        """Sleep until a given time. A replay uses the time that was first recorded.

        Raises:
            Misuse: the time zone is missing.
        """
        due_unix_ms = deadlines.at(when)
        return self._sleep(due_unix_ms, due_unix_ms, key)

    def wait(
        self,
        name: str,
        kind: Any = Any,
        *,
        default: object = NO_DEFAULT,
        timeout: Duration | None = None,
        until: datetime | None = None,
        days: float | None = None,
        hours: float | None = None,
        minutes: float | None = None,
        seconds: float | None = None,
        ms: float | None = None,
    ) -> Any:
        """Wait for the next signal with this name, and return its value. Early signals count.

        Args:
            name: the name of the signal.
            kind: the type of its value. A signal of another type suspends the job.
            default: returned at the time limit, instead of raising.
            timeout: the time limit, which may be negative. By default, there is no limit.
            until: the deadline, which may be in the past.
            days, hours, minutes, seconds, ms: are added to `timeout`.

        Raises:
            TimeoutError: no signal was sent in time. A late signal is kept for the next `wait`.
            Misuse: the name or the time limit is invalid.
        """
        parts = days, hours, minutes, seconds, ms
        due_unix_ms = deadlines.time_limit(self._timer.now_unix_ms(), timeout, until, parts)
        # Identify the call by its time limit as given, because a computed deadline changes with
        # each replay.
        limit: int | tuple[int, int] = 0
        if due_unix_ms:
            limit = (deadlines.length_ms(timeout, parts), deadlines.at(until) if until else 0)
        label = f"@wait.{check_signal_name(name)}"
        task_calls = self._task_calls()
        call = self._replay.run.call(task_calls, Kind.SIGNAL, label, limit)
        signal = OnSignal(name, kind)
        return self._call(self._replay.first.signal(call, task_calls, signal, due_unix_ms, default))

    def first(self, /, **choices: Choice) -> Won:
        """Wait for the first of several events, and return its keyword and value.

        The other signals are kept for later waits, and the other jobs continue.

        Args:
            choices: 1 to 100, each `flow.on_signal(...)`, the handle of a job, a datetime, or a
                duration as a timedelta or a string such as "6h".

        Raises:
            JobFailed: a job has ended first, and has not succeeded.
            Misuse: a choice is invalid.
        """
        if not 0 < len(choices) <= CHOICES_MAX:
            raise Misuse(f"flow.first takes 1 to {CHOICES_MAX} choices, each with a keyword")
        signals = {}
        jobs = {}
        times = {}
        for name, choice in cast("dict[str, object]", choices).items():
            if isinstance(choice, OnSignal):
                signals[name] = choice
            elif isinstance(choice, JobHandle | AsyncJobHandle):
                jobs[name] = choice
            elif isinstance(choice, timedelta | str):
                times[name] = deadlines.after(self._timer.now_unix_ms(), choice)
            elif isinstance(choice, datetime):
                times[name] = deadlines.at(choice)
            else:
                allowed = "flow.on_signal(NAME), the handle of a job, a timedelta or a datetime"
                raise Misuse(f"flow.first({name}={choice!r:.100}): {allowed}")
        first = self._replay.first
        task_calls = self._task_calls()
        events = Choices(signals, jobs, times)
        lengths = {name: deadlines.recorded_form(choices[name]) for name in times}
        winner: Won = self._call(
            first.winner(first.call(task_calls, events, lengths), task_calls, events)
        )
        return winner

    def undo[**P](
        self, function: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs
    ) -> None:
        """Register a step that runs if the job is cancelled or fails permanently.

        Undos run in reverse order. The job's `undo_for` option selects the errors that run them.

        Raises:
            Misuse: the function has no name.
        """
        self._undo(Step(function, args, kwargs, PLAIN))

    def patch(self, name: str) -> bool:
        """Return whether to run the new code: `if flow.patch("fee"): NEW`, with `else: OLD`.

        The result is False while the job replays history that was recorded without this patch, and
        True otherwise. It is recorded, so every replay gets the same result. Each call decides
        separately: in a loop, past iterations get False and future ones get True. If several places
        must agree, call it once and keep the result in a variable. Do not await it.

        Args:
            name: identifies the change. Use a new name for each change to a function.

        Raises:
            Misuse: the name is invalid, or the caller is a step.
        """
        return self._replay.patches.is_applied(self._task_calls(), name)

    def deprecate_patch(self, name: str) -> None:
        """Replace `if flow.patch(name):` when you delete the old branch.

        A job that still needs the old branch is suspended. You can delete this call in a later
        release. `coord job check` tells whether each of these two changes is safe yet.

        Raises:
            Misuse: as for `patch`.
        """
        self._replay.patches.deprecate(self._task_calls(), name)

    def removed(self, name: str) -> None:
        """Mark where a call was deleted, so that jobs which have recorded it can continue.

        Use `patch` for new changes. This mark can be deleted once those jobs have ended.

        Args:
            name: that of the step's function or its key, of the undo, signal or child job; or
                "sleep", "first", or "result" for a wait for other jobs.

        Raises:
            Misuse: the name is invalid.
        """
        run = self._replay.run
        task_calls = self._task_calls()
        call = run.identify(Kind.REMOVAL, f"@removed.{check_name('call', name)}", None)
        run.rule.remove(task_calls, call, name, run.now_unix_ms())

    def _spawn_calls(self, call: JobCall[object] | Iterable[JobCall[object]], stage: str) -> None:
        """Do `spawn`, which is not allowed in a step, or in a round of a loop."""
        if _step_here.get() is not None:
            raise Misuse(
                "a replay would lose a job spawned in a step; spawn in the body, or enqueue"
            )
        if body_here.get() is self:
            if self._replay.run.is_frozen:
                return
            self._replay.run.work.note_spawn()
        super()._spawn_calls(call, stage)

    def on_signal(self, name: str, kind: Any = Any) -> OnSignal:
        """Return a choice for `first`: the next signal with a name, and of the type `kind`.

        Raises:
            Misuse: the name is invalid.
        """
        return OnSignal(check_signal_name(name), kind)

    def set_state(self, name: str, value: object) -> None:
        """Publish a value that clients can read with `handle.get_state(name)`.

        Call this outside steps. The value is stored before the next step or wait, and is kept as
        long as the job's result. Replays do not publish it again.

        Raises:
            Misuse: the name is invalid; or the value is not serializable within 256 KiB. Such a
                value suspends the job.
        """
        self._replay.publisher.set_state(self._task_calls(), name, value)

    def emit(self, value: object, *, stream: str = DEFAULT_STREAM) -> None:
        """Append an item to a stream that clients can follow with `handle.stream()`.

        Call this inside a step. It does not block. A step's items are stored before its result. A
        retried step emits its items again; see `StreamItem.index`.

        Raises:
            Misuse: no step is running, the result of the job is not kept, the name is invalid, or
                the value cannot be stored in 256 KiB.
            NoRetry: the streams of this job have reached 64 MiB.
        """
        if (step := _step_here.get()) is None:
            raise Misuse("flow.emit only works inside a step; use flow.step(flow.emit, value)")
        if not self._link.job.result_ttl_ms:
            raise Misuse("flow.emit needs a result_ttl above 0, because streams expire with it")
        with self._emit_lock:
            index = step.emitted.get(stream, 0)
            self._replay.publisher.emit(stream, value, self._replay.run.key(step.name), index)
            step.emitted[stream] = index + 1
            self._on_emitted()

    def _once(self, key: str, request: Callable[[], Any]) -> Any:
        """Run a request about another job as a step named `key`, so that replays skip it."""
        return self._step(Step(request, (), {}, StepOptions(key=key, no_retry_for=(UnknownJob,))))

    @property
    def _is_replaying(self) -> bool:
        return bool(self._replay.run.matcher.due)

    def _adapt_result_note(self, job: JobId, note: str) -> str:
        return self._replay.children.adapt_result_note(job, note)

    def _result_type(self, job: JobId, name: str, plain: object, returns: Any) -> Any:
        """Return the type in which the body gets a result of the job function `name`."""
        return self._replay.children.result_type(job, name, plain, returns)

    # --- shared by Flow and AsyncFlow ---

    def _open(
        self, declared: Declaration, on_flow_message: Callable[[bytes], None], tasks: TaskQueries
    ) -> None:
        """Connect this flow to its worker, and create the replay for a new run."""
        self.app = declared.app
        self._producer = cast("_Producer", declared.app)
        self._link = cast("Linked", self._running).link
        self._link.on_flow_message = on_flow_message
        is_dry = getattr(self._link, "is_dry", False)
        self._replay = Replay(self._link, declared, self._timer, self.log, tasks, is_dry=is_dry)
        if is_dry:
            cast("Any", self._link).declared = declared
        self._numbers = itertools.count(1)
        self._emit_lock = threading.Lock()
        self._step_hooks = select_step_hooks(self._hooks)

    def _call(self, effects: Effects[Any]) -> Any:
        """Carry out a call and return its result; in an `async def`, return its awaitable."""
        raise NotImplementedError

    def _conduct_effects(self, body: Callable[[], Any]) -> Effects[object]:
        """Load the journal and run the body; return its result, or raise the run's outcome."""
        replay = self._replay
        try:
            yield from replay.load()
            body = with_first_arguments(replay.run, body, self._read_notes)
            self._running.report_start()
            result, error = yield Execute(body)
            yield from replay.conclude(error)
        except BaseException as raised:  # noqa: BLE001 - raised again below
            outcome = replay.run.outcome.halt or raised
        else:
            if inspector := inspector_here.get():
                # In tests, replay the finished run to check that the function is deterministic.
                self._replay = second_replay = replay.again()
                second_result, error = yield Execute(body)
                self._replay = replay
                inspector.compare(
                    self.name, replay.run, second_replay.run, (result, error or second_result)
                )
            self._leave(None)
            return result
        self._leave(outcome)
        raise outcome

    @contextmanager
    def _in_step(self, invoke: Invoke) -> Iterator[None]:
        """Mark a `with` block as a running step, and report its start to the worker."""
        self._send_notices(invoke)
        body_token = body_here.set(None)
        step_token = _step_here.set(invoke)
        log_token = step_log.set(invoke.log)
        try:
            yield
        finally:
            step_log.reset(log_token)
            _step_here.reset(step_token)
            body_here.reset(body_token)
            invoke.is_over = True
            if invoke.step.options.hard_limit_ms and not invoke.step.is_async:
                self._send(Limit(invoke.name))

    def _around_step(self, invoke: Invoke) -> Iterator[Any]:
        """Yield the context managers of the hooks for an attempt of a step."""
        step = RunningStep(short_name(invoke.name), invoke.step.label)
        return (hook.around_step(self, step) for hook in self._step_hooks)

    def _on_checkpoint(self, invoke: Invoke) -> None:
        """Send a step's new checkpoint to the worker; called on the step's thread."""
        self._send_notices(invoke)

    def _send_notices(self, invoke: Invoke) -> None:
        """Send the worker a step's start record and time limit, unless the step has ended."""
        for notice in () if invoke.is_over else invoke.notices(invoke.checkpoint):
            self._send(notice)

    def _note_cancel(self, answer: Answer) -> None:
        """Set the context's cancel signal if an answer reports a cancellation request."""
        if answer.cancel is not None and isinstance(self._cancelled, threading.Event):
            self._cancelled.set()

    def _on_emitted(self) -> None:
        """Send new stream items to the worker; called on the thread of their step."""
        self._send_items()

    def _send_items(self) -> None:
        while append := self._replay.publisher.next_append():
            self._link.send(encode(Question(next(self._numbers), self._replay.run.mark, append)))

    def _send(self, request: Request) -> int:
        """Send a request to the worker, and return its number."""
        self._send_items()  # stream items must be stored before the record of their step
        number = next(self._numbers)
        self._link.send(encode(Question(number, self._replay.run.mark, request)))
        return number

    def _leave(self, outcome: BaseException | None) -> None:
        """Send the remaining changes and `Leave`. The worker stores them before the outcome."""
        self._link.on_flow_message = None
        if inspector := inspector_here.get():
            inspector.review(self.name, self._replay.run)
        while write := self._replay.run.journal.next_write():
            self._send(write)
        self._send(self._replay.leave(outcome))

    def _task_calls(self) -> TaskCalls:
        """Return the `TaskCalls` of the caller, which must be the body of the function."""
        if body_here.get() is not self:
            raise Misuse("make this call in the function's body, not in a step or another thread")
        self._replay.run.check()
        return current_task_calls.get()

    def _now_unix_ms(self) -> int:
        """Record and return the current time; in a replay, return the recorded time."""
        return self._replay.timers.now(self._replay.run.call(self._task_calls(), Kind.NOW, "@now"))

    def _undo(self, step: Step) -> None:
        """Register a step as an undo, without running it."""
        call = self._replay.steps.call(self._task_calls(), Kind.UNDO, step)
        self._replay.compensation.plan(call, step)

    def _call_plain(self, step: Step) -> object:
        """Call the function of a step, on a thread that may block."""
        if self._around_plain_step is None:
            return step.function(*step.args, **step.kwargs)
        with self._around_plain_step():
            return step.function(*step.args, **step.kwargs)

    def _step(self, step: Step) -> Any:
        """Run or replay a step; return its result, or an awaitable in an async flow."""
        # Skip the check during replay: an older release may already have run this step.
        if self._before_step is not None and not self._replay.run.matcher.due:
            self._before_step()
        steps = self._replay.steps
        return self._call(steps.step(steps.call(self._task_calls(), Kind.STEP, step), step))

    def _sleep(self, due_unix_ms: int, given: int, key: str) -> Done:
        """Sleep until a time; without a key, the `given` length or time identifies the call."""
        label = f"@sleep.{check_name('key', key)}" if key else "@sleep"
        call = self._replay.run.call(self._task_calls(), Kind.SLEEP, label, None if key else given)
        done: Done = self._call(self._replay.timers.sleep(call, due_unix_ms))
        return done

    def _bounded(self, calls: Iterable[object], concurrency: int) -> list[JobCall[Any]]:
        """Give calls a shared order key that lets at most `concurrency` of them be active."""
        key = self._replay.run.key(self._task_calls().name("@fan_out"))
        order = fan_out_order(key, concurrency)
        bounded = []
        for call in calls:
            if not isinstance(call, JobCall) or call.options.order is not None:
                raise Misuse("flow.fan_out takes calls such as job.call(1), without an order key")
            bounded.append(evolve(call, options=evolve(call.options, order=order)))
        return bounded

    def _endings(
        self, jobs: Sequence[JobId], timeout_s: float | None, as_ended: bool, raises_failure: bool
    ) -> Iterator[Effects[list[IndexedOutcome]]]:
        """Yield waits until all jobs have ended; they share one time limit."""
        due_unix_ms = 0
        if timeout_s is not None:
            # Stored journals have this record, and a later `flow.now()` must not take it.
            self._now_unix_ms()
            now_unix_ms = self._replay.run.now_unix_ms()
            due_unix_ms = deadlines.after(now_unix_ms, min(timeout_s, TIME_MS_MAX // 1000))
        awaited = AwaitedJobs(dict(enumerate(jobs)), due_unix_ms, as_ended, raises_failure)
        while awaited.unfinished:
            yield self._replay.children.endings(self._task_calls(), awaited)
