"""Steps: their attempts, results and failures."""

import random
from typing import Any

from msgspec.structs import replace

from coord.workers.app.context import NoRetry, Retry, Snooze
from coord.workers.flows.errors import StepFailed, misuse
from coord.workers.flows.journal import putting
from coord.workers.flows.messages import (
    Limit,
    Write,
)
from coord.workers.flows.records import (
    Kind,
    Record,
    Status,
    short_name,
)
from coord.workers.flows.replay.calls import Call, Strand
from coord.workers.flows.replay.effects import (
    Effects,
    Invoke,
    Wait,
)
from coord.workers.flows.replay.failures import has_any
from coord.workers.flows.replay.run import Run
from coord.workers.flows.steps import (
    BadValue,
    Step,
    decode_value,
    encode_value,
    trace_of,
)
from coord.workers.jobs.job import wait_ms
from coord.workers.jobs.tracebacks import headline


class StepCalls:
    """The steps of one run."""

    def __init__(self, run: Run) -> None:
        self._run = run

    def call(self, strand: Strand, kind: Kind, step: Step) -> Call:
        """Name a step or an undo."""
        label = step.label if kind is Kind.STEP else f"@undo.{step.label}"
        call = self._run.call(strand, kind, label, (step.args, step.kwargs))
        if step.options.strict and not call.digest:
            raise misuse(f"{call} is strict, but its arguments cannot be encoded to compare them")
        call.is_strict |= step.options.strict
        return call

    def step(self, call: Call, step: Step) -> Effects[Any]:
        """Return the result of a step, which is run unless it is recorded."""
        record = yield from self._run.perform(
            call, lambda record: self._attempts(call, step, record)
        )
        if record.status is Status.DONE:
            return self._run.value(call, record, step.returns)
        name, line = short_name(call.name), headline(record.error)
        tried = f" after {record.attempts} attempts" if record.attempts > 1 else ""
        message = f"step {name} at {record.line} failed{tried}: {line}"
        error = StepFailed(message, name, record.error_kind, record.attempts)
        if line != record.error:
            error.add_note(record.error)
        raise self._run.recorded(error, call.name)

    def _attempts(self, call: Call, step: Step, record: Record) -> Effects[Record]:
        while not record.is_final:
            yield from self._run.begin(call, is_lazy=step.options.lazy)
            if record.due_unix_ms and not self._run.is_due(record):
                yield from self._run.wait(Wait(record.due_unix_ms))
                continue
            invoke = Invoke(step, self._run.key(call.name), self._limit(call, step, record))
            try:
                result = yield invoke
            except Exception as error:  # noqa: BLE001 - any error of a step is recorded
                self._run.check()
                record = self._run.journal.keep(call.name, self._failed(call, step, record, error))
            else:
                record = self._returned(call, step, record, result)
        return record

    def _returned(self, call: Call, step: Step, record: Record, result: object) -> Record:
        record = replace(record, attempts=record.attempts + 1, due_unix_ms=0)
        try:
            value = encode_value(result)
            decode_value(value, step.returns)
        except BadValue as error:
            cause = f"its result cannot be kept: {error}"
            return self._run.finish(call, record, Status.FAILED, error=cause, error_kind="")
        error_line = headline(record.error)[:200]  # the value needs the room
        return self._run.finish(
            call, record, Status.DONE, value=value, error=error_line, is_lazy=step.options.lazy
        )

    def _failed(self, call: Call, step: Step, record: Record, error: Exception) -> Record:
        """Return the record of a step after a failed attempt."""
        job, options, now_unix_ms = self._run.link.job, step.options, self._run.now_unix_ms()
        record = replace(record, status=Status.WAITING, ended_unix_ms=now_unix_ms)
        if isinstance(error, Snooze):
            return replace(record, due_unix_ms=now_unix_ms + error.after_ms)
        attempts = record.attempts + 1
        kind = type(error).__name__[:100]
        record = replace(record, attempts=attempts, error=trace_of(error), error_kind=kind)
        hopeless: tuple[type[BaseException], ...] = options.no_retry_for
        hopeless += (NoRetry, *self._run.declared.no_retry_for)
        if attempts >= (options.attempts_max or job.attempts_max) or has_any(error, hopeless):
            return replace(record, status=Status.FAILED, due_unix_ms=0)
        after_ms = error.after_ms if isinstance(error, Retry) else None
        if after_ms is None:
            draw = random.Random(self._run.key(f"{call.name}/{attempts}")).random
            after_ms = wait_ms(options.backoff or job.backoff, attempts, draw)
        return replace(record, due_unix_ms=now_unix_ms + after_ms)

    def _limit(self, call: Call, step: Step, record: Record) -> Limit | None:
        limit_ms = step.options.hard_limit_ms
        if not limit_ms or step.is_async:
            return None
        late = self._failed(call, step, record, too_long(limit_ms))
        due_unix_ms = late.due_unix_ms and late.due_unix_ms + limit_ms
        late = replace(late, ended_unix_ms=late.ended_unix_ms + limit_ms, due_unix_ms=due_unix_ms)
        failure = Write((putting(call.name, self._run.journal.numbered(late)),), is_progress=True)
        return Limit(call.name, limit_ms, failure)


def too_long(limit_ms: int) -> TimeoutError:
    """Return the error of a step at its time limit."""
    return TimeoutError(f"hard limit of {limit_ms} ms exceeded")
