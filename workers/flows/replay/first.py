"""Waits for a signal, or for the first of several signals, jobs and times."""

from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple

from attrs import frozen
from msgspec.structs import replace

from coord.workers.flows.digests import digest_of
from coord.workers.flows.errors import wait_timeout
from coord.workers.flows.records import Kind, Record, Status
from coord.workers.flows.replay.calls import Call, TaskCalls
from coord.workers.flows.replay.children import Children
from coord.workers.flows.replay.effects import Effects, Race, Wait
from coord.workers.flows.replay.run import Run
from coord.workers.flows.replay.signals import Head, Signals
from coord.workers.functions.handle import AsyncJobHandle, JobHandle, build_job_results

NO_DEFAULT: Any = sentinel("NO_DEFAULT")


@frozen
class OnSignal:
    """A choice of `Flow.first`: the next signal with a name, whose value has the type `kind`."""

    name: str
    kind: Any = Any


class Winner(NamedTuple):
    """The result of `Flow.first`.

    Attributes:
        name: the keyword of the choice that came first.
        value: the value of the signal, or the result of the job; None for a time.
    """

    name: str
    value: Any


@frozen
class Choices:
    """What a call waits for, by keyword; the times are in Unix milliseconds."""

    signals: Mapping[str, OnSignal]
    jobs: Mapping[str, JobHandle[Any] | AsyncJobHandle[Any]]
    times: Mapping[str, int]

    @property
    def identity(self) -> object:
        """The choices' identity across replays. Times vary, so only their keywords count."""
        signals = {name: signal.name for name, signal in self.signals.items()}
        return (
            signals,
            {name: str(handle.id) for name, handle in self.jobs.items()},
            sorted(self.times),
        )


class First:
    """The calls of `Flow.first` and `Flow.wait` in one run."""

    def __init__(self, run: Run, signals: Signals, children: Children) -> None:
        self._run = run
        self._signals = signals
        self._children = children

    def call(self, task_calls: TaskCalls, choices: Choices, lengths: object) -> Call:
        """Identify a `flow.first` call and match its record; `lengths` are its times as given."""
        self._children.check_awaitable(handle.id for handle in choices.jobs.values())
        call = self._run.identify(Kind.FIRST, "@first", (choices.identity, lengths))
        call.hint = self._run.keyed(digest_of(choices.identity))  # only the times may change
        return self._run.match(task_calls, call)

    def winner(self, call: Call, task_calls: TaskCalls, choices: Choices) -> Effects[Winner]:
        """Return the choice whose event was the earliest; the others are left as they are."""
        record = yield from self._run.perform(
            call, partial(self._wait_for_winner, call, task_calls, choices)
        )
        name = record.winner
        if signal := choices.signals.get(name):
            return Winner(name, self._run.value(call, record, signal.kind))
        if handle := choices.jobs.get(name):
            (outcome,) = build_job_results([handle], [(0, self._children.ending(call, handle.id))])
            return Winner(name, outcome.result())
        return Winner(name, None)

    def signal(
        self, call: Call, task_calls: TaskCalls, signal: OnSignal, due_unix_ms: int, default: object
    ) -> Effects[Any]:
        """Return the value of the next signal of a name; `due_unix_ms` is 0 for no time limit."""
        choices = Choices({"": signal}, {}, {"": due_unix_ms})
        record = yield from self._run.perform(
            call, partial(self._wait_for_winner, call, task_calls, choices)
        )
        if record.status is Status.DONE:
            return self._run.value(call, record, signal.kind)
        if default is not NO_DEFAULT:
            return default
        timeout_error = wait_timeout(
            # Do not reword: a waiting job may have passed this message to a recorded step.
            f"no signal {signal.name!r} came in time, at {record.line}"
        )
        raise self._run.trail.recorded(timeout_error, call.name)

    def _wait_for_winner(
        self, call: Call, task_calls: TaskCalls, choices: Choices, record: Record
    ) -> Effects[Record]:
        """Wait for the earliest signal, job outcome or time, and return the final record."""
        run = self._run
        if run.is_dry:
            link: Any = run.link
            link.waits += [
                (signal.name, signal.kind, call.line) for signal in choices.signals.values()
            ]
        timer_name = min(choices.times, key=choices.times.__getitem__, default="")
        record = replace(record, winner=record.winner or timer_name)
        if call.kind is Kind.SIGNAL and not record.is_final:  # for the console's form
            kind = choices.signals[""].kind
            is_simple = any(kind is simple for simple in (bool, str, int, float))
            record = replace(record, awaited_type=kind.__name__ if is_simple else "")
        while not record.is_final:
            deliver = partial(self._deliver, call, task_calls, choices, record)
            if delivered := (yield from run.begin_wait(call, deliver)):
                return delivered
            record = run.pending(call, record, choices.times.get(timer_name, 0))
            is_due = run.is_due(record)
            event = yield from self._find_earliest_event(task_calls, choices)
            if event and not (is_due and event[0].unix_ms > record.due_unix_ms):
                race, name, head = event
                yield race
                if head is None:
                    return run.finish(call, record, Status.DONE, winner=name)
                kind = choices.signals[name].kind
                record = self._signals.consume(call, record, head, kind, winner=name)
            elif is_due:
                yield Race(record.due_unix_ms)
                if call.kind is Kind.SIGNAL:
                    return run.finish(call, record, Status.FAILED, error="no signal in time")
                return run.finish(call, record, Status.DONE)
            else:
                signals = tuple(signal.name for signal in choices.signals.values())
                jobs = tuple((str(handle.id),) for handle in choices.jobs.values())
                wait = Wait(record.due_unix_ms, signals, jobs)
                yield from self._children.wait(record, wait, raises_failure=True)
        return record

    def _deliver(
        self, call: Call, task_calls: TaskCalls, choices: Choices, record: Record
    ) -> Effects[Record | None]:
        """End the wait of a cancelled function with a signal or a success; None if it has none."""
        if (event := (yield from self._find_earliest_event(task_calls, choices))) is None:
            return None
        race, name, head = event
        if 0 < record.due_unix_ms < race.unix_ms:  # the wait had already timed out
            return None
        if head is None:
            if not self._children.has_succeeded(choices.jobs[name].id):
                return None
            yield race
            return self._run.finish(call, record, Status.DONE, winner=name)
        kind = choices.signals[name].kind
        if not self._signals.can_precede_cancellation(head, kind):
            return None
        yield race
        record = self._signals.consume(call, record, head, kind, winner=name)
        return record if record.is_final else None

    def _find_earliest_event(
        self, task_calls: TaskCalls, choices: Choices
    ) -> Effects[tuple[Race, str, Head | None] | None]:
        """Return the earliest signal or job outcome so far, with its keyword; or None."""
        events: dict[str, tuple[Race, str, Head | None]] = {}
        # The reads are made one by one, so an event may have come just after its read and before
        # one that was found. They are repeated until they find nothing new.
        while True:
            previous_count = len(events)
            for name, signal in choices.signals.items():
                if name not in events and (head := (yield from self._signals.peek(signal.name))):
                    events[name] = head.race, name, head
            end_times = yield from self._children.collect(
                task_calls, [handle.id for handle in choices.jobs.values()]
            )
            for name, handle in choices.jobs.items():
                if handle.id in end_times:
                    events[name] = Race(end_times[handle.id]), name, None
            if len(events) == previous_count:
                return min(
                    events.values(),
                    key=lambda event: (event[0].unix_ms, event[0].sequence),
                    default=None,
                )
