"""What Flow and AsyncFlow have in common: the calls that never wait, and the link to the worker."""

import itertools
import random
import threading
import uuid
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from typing import Any, ParamSpec, Protocol, cast

from attrs import evolve

from coord.aliases import Duration
from coord.workers.app.call import Call as JobCall
from coord.workers.app.context import CancelSignal, Declaration, DurableContext, Linked, body_here
from coord.workers.app.handle import AsyncJobHandle, JobHandle, JobResult
from coord.workers.app.lazy import lazy
from coord.workers.child_protocol import step_log
from coord.workers.flows import deadlines
from coord.workers.flows.errors import misuse
from coord.workers.flows.messages import Answer, Question, Request, encode
from coord.workers.flows.records import Kind
from coord.workers.flows.replay.calls import Strand, is_added_here
from coord.workers.flows.replay.effects import (
    Effects,
    Invoke,
)
from coord.workers.flows.replay.first import Choices, OnSignal, Winner
from coord.workers.flows.replay.lifecycle import Replay
from coord.workers.flows.replay.randomness import draw_uuid, generator
from coord.workers.flows.replay.run import Run
from coord.workers.flows.steps import Step, StepOptions
from coord.workers.jobs.checks import TIME_MS_MAX
from coord.workers.jobs.durable import check_signal_name
from coord.workers.jobs.job import JobId
from coord.workers.jobs.names import check_name
from coord.workers.jobs.order import fan_out_order
from coord.workers.jobs.published import DEFAULT_STREAM

P = ParamSpec("P")
PLAIN = StepOptions()
Choice = OnSignal | JobHandle[Any] | AsyncJobHandle[Any] | timedelta | datetime
CHOICES_MAX = 100
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

strand_here: ContextVar[Strand] = ContextVar("strand")
_step_here: ContextVar[Invoke | None] = ContextVar("running step", default=None)
_emitted_here: ContextVar[dict[str, int]] = ContextVar("items of this attempt, by stream")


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
    def __bool__(self) -> bool:
        return False


class FlowBase(DurableContext):
    """The context of a durable function; see Flow."""

    _replay: Replay

    @property
    def version(self) -> int:
        """The version that the function had when this job was first started."""
        return self._replay.run.mark.version

    @property
    def key(self) -> str:
        """In a step: 32 hexadecimal digits, the same in each of its attempts and repetitions.

        No other step has them. Give them as idempotency key to services, such as for payments.

        Raises:
            Misuse: no step is running.
        """
        if (step := _step_here.get()) is None:
            raise misuse("flow.key belongs to a step: read it in the function of the step")
        step.step.note_key_read()
        return step.key

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 1: in a step that of the step, else that of the job."""
        step = _step_here.get()
        return step.attempt if step else self._attempt

    @attempt.setter
    def attempt(self, attempt: int) -> None:
        self._attempt = attempt

    @property
    def max_attempts(self) -> int:
        """The number of attempts: in a step that of the step, else that of the job."""
        step = _step_here.get()
        return step.attempts_max if step else self.job.attempts_max

    attempts_max = max_attempts

    @property
    def cancelled(self) -> CancelSignal:
        """True once a running step is asked to end, as by a cancellation of the job.

        The body learns of that by Cancelled, and steps that clean up or undo are not asked to end.
        """
        step = _step_here.get()
        is_exempt = step.is_cleanup if step else body_here.get() is self
        return _Unset() if is_exempt and self._replay.run.cancel is not None else self._cancelled

    @cancelled.setter
    def cancelled(self, signal: CancelSignal) -> None:
        self._cancelled = signal

    @lazy
    def _cancelled(self) -> CancelSignal:
        return self._running.cancelled

    @property
    def random(self) -> random.Random:
        """Random numbers that are the same at each replay. They are not fit for secrets."""
        strand = self._strand()
        if strand.chance is None:
            strand.chance = generator(self._replay.run, strand, lambda: body_here.get() is self)
        return strand.chance

    def uuid(self) -> uuid.UUID:
        """Return a new UUID, the same at each replay. It is not fit for secrets."""
        return draw_uuid(self._replay.run, self._strand())

    def now(self) -> datetime:
        """Return the time at which the function first came here, in UTC."""
        return _EPOCH + timedelta(milliseconds=self._now_unix_ms())

    def undo(self, function: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Plan a step that runs if the job fails for good or is cancelled; the latest runs first.

        Raises:
            Misuse: the function has no name.
        """
        self._undo(Step(function, args, kwargs, PLAIN))

    @contextmanager
    def added(self) -> Iterator[None]:
        """Mark the calls in a `with` block as new: jobs that are past this place still make them.

        Without it, a call that has no record suspends a job that has not reached the end of its
        journal. It can be deleted once those jobs have made the calls, or have ended.
        """
        self._strand()
        before = is_added_here.get()
        is_added_here.set(True)
        try:
            yield
        finally:
            is_added_here.set(before)

    def removed(self, name: str) -> None:
        """Stand in the place of a call that was deleted, for the jobs that have its record.

        It can be deleted once those jobs have ended.

        Args:
            name: that of the step's function or its key, of the undo, signal or child job; or
                "sleep", "first", or "result" for a wait for other jobs.

        Raises:
            Misuse: the name is invalid.
        """
        run, strand = self._replay.run, self._strand()
        call = run.identify(Kind.REMOVAL, f"@removed.{check_name('call', name)}", None)
        run.rule.remove(strand, call, name, run.now_unix_ms())

    def spawn(self, call: JobCall[object], stage: str = "") -> None:
        """See `Context.spawn`. It is refused in a step, and in a round of a loop."""
        if _step_here.get() is not None:
            raise misuse(
                "a replay would lose what a step spawns; spawn it in the body, or enqueue it"
            )
        if body_here.get() is self:
            if self._replay.run.is_frozen:
                return
            self._replay.run.spawns += 1
        super().spawn(call, stage)

    def on_signal(self, name: str, kind: Any = Any) -> OnSignal:
        """Return a choice for `first`: the next signal with a name, and of the type `kind`.

        Raises:
            Misuse: the name is invalid.
        """
        return OnSignal(check_signal_name(name), kind)

    def set_state(self, name: str, value: object) -> None:
        """In the body: publish a value that clients read with `handle.get_state(name)`.

        It is stored before the next step starts or the function waits, and kept as long as the
        result. Replays do not set it again.

        Raises:
            Misuse: the name is invalid, or the value cannot be kept in 256 KiB.
        """
        self._replay.publisher.set_state(self._strand(), name, value)

    def emit(self, value: object, *, stream: str = DEFAULT_STREAM) -> None:
        """In a step: add an item to a stream that clients follow with `handle.stream()`.

        It does not wait. All items of a step are stored before its result is. A step that is
        repeated emits again; see `StreamItem.index`.

        Raises:
            Misuse: no step is running, the result of the job is not kept, the name is invalid, or
                the value cannot be kept in 256 KiB.
            NoRetry: the streams of this job have reached 64 MiB.
        """
        if (step := _step_here.get()) is None:
            raise misuse("flow.emit belongs to a step; in the body: flow.step(flow.emit, value)")
        if not self._link.job.result_ttl_ms:
            raise misuse("flow.emit: a stream is kept with the result, and result_ttl is 0")
        emitted = _emitted_here.get()
        with self._emit_lock:
            index = emitted.get(stream, 0)
            self._replay.publisher.emit(stream, value, step.key, index)
            emitted[stream] = index + 1
            self._on_emitted()

    def result_type(self, job: JobId, name: str, plain: object, returns: Any) -> Any:
        """See DurableContext."""
        return self._replay.children.result_type(job, name, plain, returns)

    # --- for both shells ---

    def _open(self, declared: Declaration, on_flow_message: Callable[[bytes], None]) -> None:
        self.app = declared.app
        self._producer = cast("_Producer", declared.app)
        self._link = cast("Linked", self._running).link
        self._link.on_flow_message = on_flow_message
        self._replay = Replay(self._link, declared, self._timer, self.log)
        self._replay.run.is_dry = getattr(self._link, "is_dry", False)
        self._numbers = itertools.count(1)
        self._emit_lock = threading.Lock()

    def _note_cancel(self, answer: Answer) -> None:
        if answer.cancel is not None and isinstance(self._cancelled, threading.Event):
            self._cancelled.set()

    def _on_emitted(self) -> None:
        """See to it that new items of streams are sent; called on the thread of their step."""
        self._send_items()

    def _send_items(self) -> None:
        while append := self._replay.publisher.next_append():
            self._link.send(encode(Question(next(self._numbers), self._replay.run.mark, append)))

    def _send(self, request: Request) -> int:
        """Send a request to the worker, and return its number."""
        self._send_items()  # which must precede the record of their step
        number = next(self._numbers)
        self._link.send(encode(Question(number, self._replay.run.mark, request)))
        return number

    def _leave(self, outcome: BaseException | None) -> None:
        """Send what is left to send. The worker writes it before it acts on the outcome."""
        self._link.on_flow_message = None
        if inspector := inspector_here.get():
            inspector.review(self.name, self._replay.run)
        while write := self._replay.run.journal.next_write():
            self._send(write)
        self._send(self._replay.leave(outcome))

    def _strand(self) -> Strand:
        """Return the strand of the caller, which must be the body of the function."""
        if body_here.get() is not self:
            raise misuse("a flow serves the body of its function: not its steps, nor other threads")
        self._replay.run.check()
        return strand_here.get()

    def _now_unix_ms(self) -> int:
        return self._replay.timers.now(self._replay.run.call(self._strand(), Kind.NOW, "@now"))

    def _undo(self, step: Step) -> None:
        self._replay.compensation.plan(
            self._replay.steps.call(self._strand(), Kind.UNDO, step), step
        )

    def _step(self, step: Step) -> Effects[Any]:
        return self._replay.steps.step(
            self._replay.steps.call(self._strand(), Kind.STEP, step), step
        )

    def _sleep(self, duration: Duration | None, parts: deadlines.Parts, key: str) -> Effects[None]:
        length_ms = deadlines.length_ms(duration, parts)
        return self._sleep_until(self._timer.now_unix_ms() + length_ms, key, length_ms)

    def _sleep_until(
        self, due_unix_ms: int, key: str, length_ms: int | None = None
    ) -> Effects[None]:
        run, strand = self._replay.run, self._strand()
        if key:
            call = run.identify(Kind.SLEEP, f"@sleep.{check_name('key', key)}", None)
        else:
            call = run.identify(
                Kind.SLEEP, "@sleep", due_unix_ms if length_ms is None else length_ms
            )
        return self._replay.timers.sleep(run.match(strand, call), due_unix_ms)

    def _wait(
        self,
        name: str,
        kind: Any,
        default: object,
        timeout: Duration | None,
        until: datetime | None,
        parts: deadlines.Parts,
    ) -> Effects[Any]:
        due_unix_ms = deadlines.time_limit(self._timer.now_unix_ms(), timeout, until, parts)
        limit = due_unix_ms and (
            deadlines.length_ms(timeout, parts),
            deadlines.at(until) if until else 0,
        )
        label = f"@wait.{check_signal_name(name)}"
        call = self._replay.run.call(self._strand(), Kind.SIGNAL, label, limit)
        return self._replay.signals.receive(call, name, kind, due_unix_ms, default)

    def _saved(self, start: object, kind: Any) -> Effects[Any]:
        loops = self._replay.loops
        return (yield from loops.begin(self._strand(), start, kind, "saved")).position

    def _first(self, given: Mapping[str, object]) -> Effects[Winner]:
        if not 0 < len(given) <= CHOICES_MAX:
            raise misuse(f"flow.first takes 1 to {CHOICES_MAX} choices, each with a keyword")
        signals, jobs, times = {}, {}, {}
        for name, each in given.items():
            if isinstance(each, OnSignal):
                signals[name] = each
            elif isinstance(each, JobHandle | AsyncJobHandle):
                jobs[name] = each
            elif isinstance(each, timedelta):
                times[name] = deadlines.after(self._timer.now_unix_ms(), each)
            elif isinstance(each, datetime):
                times[name] = deadlines.at(each)
            else:
                allowed = "flow.on_signal(NAME), the handle of a job, a timedelta or a datetime"
                raise misuse(f"flow.first({name}={each!r:.100}): {allowed}")
        first, strand, choices = self._replay.first, self._strand(), Choices(signals, jobs, times)
        lengths = {name: given[name] for name in times}
        return first.winner(first.call(strand, choices, lengths), strand, choices)

    def _bounded(self, calls: Iterable[object], concurrency: int) -> list[JobCall[Any]]:
        """Return calls with an order key of their own, which lets so many be under way at once."""
        key = self._replay.run.key(self._strand().name("@fan_out"))
        order, bounded = fan_out_order(key, concurrency), []
        for call in calls:
            if not isinstance(call, JobCall) or call.options.order is not None:
                raise misuse("flow.fan_out takes calls such as job.call(1), without an order key")
            bounded.append(evolve(call, options=evolve(call.options, order=order)))
        return bounded

    def _results_deadline(self, timeout_s: float | None) -> int:
        """Return the end of a time limit that several calls share; 0 for none."""
        if timeout_s is None:
            return 0
        return deadlines.after(self._now_unix_ms(), min(timeout_s, TIME_MS_MAX // 1000))


@contextmanager
def in_step(step: Invoke) -> Iterator[None]:
    """Mark code in a `with` block as a step: it may do anything, except use its flow."""
    body, before = body_here.set(None), _step_here.set(step)
    emitted, log = _emitted_here.set({}), step_log.set(step.log)
    try:
        yield
    finally:
        step_log.reset(log)
        _emitted_here.reset(emitted)
        _step_here.reset(before)
        body_here.reset(body)
