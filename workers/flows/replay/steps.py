"""Steps: their attempts, results and failures."""

import random
from collections.abc import Iterable
from functools import partial
from typing import Any

from msgspec.structs import replace

from coord.workers.app.context import Context, NoRetry, Retry, Snooze
from coord.workers.child_protocol import Tail
from coord.workers.codecs.codec import StorageUnavailable
from coord.workers.flows.classes import SCALARS
from coord.workers.flows.digests import state_of
from coord.workers.flows.errors import StepFailed, misuse
from coord.workers.flows.identity import READ
from coord.workers.flows.journal import putting
from coord.workers.flows.messages import Limit, StepStarted, Write
from coord.workers.flows.records import (
    LOGS_BYTES_MAX,
    NOTHING,
    SHARED_CRASH_NOTE,
    STEP_LOG_BYTES_MAX,
    UNKEPT_NOTE,
    Kind,
    Record,
    Status,
    short_name,
)
from coord.workers.flows.replay import legacy
from coord.workers.flows.replay.calls import Call, Strand
from coord.workers.flows.replay.effects import BEGIN, FLUSH, Effects, Invoke, Wait
from coord.workers.flows.replay.failures import has_any
from coord.workers.flows.replay.run import Run
from coord.workers.flows.source import short_hash
from coord.workers.flows.steps import BadValue, Step, trace_of
from coord.workers.flows.values import can_be_kept
from coord.workers.jobs.job import wait_ms
from coord.workers.jobs.tracebacks import headline, short_headline

OBJECTS_MAX = 1_000
LARGE_VALUE_BYTES = 1000 * 1024  # a record with such a value has no room for details


class StepCalls:
    """The steps of one run."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._states: dict[int, tuple[object, bytes]] = {}
        """For the latest objects without a plain form, their state when they were first passed."""
        self._mutating: set[str] = set()
        """The steps that have changed their arguments in this run."""

    def call(self, strand: Strand, kind: Kind, step: Step) -> Call:
        """Name a step or an undo."""
        label = step.label if kind is Kind.STEP else f"@undo.{step.label}"
        run = self._run
        call = run.identify(kind, label, None)
        if step.options.key:
            call.keyed_function = step.distinct_name
        else:
            call.function = step.qualified_name
        call.strict = step.options.strict
        call.defaults = partial(self._defaults, step)
        call.former_digests = partial(legacy.step_digests, step, run.keyed)
        values, objects = step.held(run.body)
        run.give(call, step.arguments | values, is_exact=kind is Kind.UNDO)
        if run.hasher.took_shortcut:
            found = run.matcher.find(strand, call)
            if found is None or not found.record.is_final:
                run.give(call, call.arguments)
        if step.options.strict and not call.digest:
            raise misuse(f"{call} is strict, but its arguments cannot be encoded to compare them")
        if objects := objects + run.hasher.loose:
            call.hint = run.keyed(short_hash(b"".join(map(self._state, objects))))
        call.may_read_key = step.may_read_key(objects)
        return run.match(strand, call)

    def _defaults(self, step: Step, names: Iterable[str]) -> dict[str, bytes | None]:
        defaults = step.defaults(names)
        given = {name: each for name, each in defaults.items() if each is not ...}
        loose = self._run.hasher.loose
        hashes = self._run.hashed(given)
        self._run.hasher.loose = loose
        return {name: hashes.get(name) for name in defaults}

    def _state(self, found: object) -> bytes:
        if isinstance(found, Context):
            return b""
        if id(found) not in self._states:
            if len(self._states) >= OBJECTS_MAX:
                self._states.popitem()
            self._states[id(found)] = found, state_of(found)
        return self._states[id(found)][1]

    def step(self, call: Call, step: Step) -> Effects[Any]:
        """Return the result of a step, which is run unless it is recorded."""
        run, kind = self._run, step.returns
        record = yield from run.perform(call, partial(self._attempts, call, step, kind))
        if record.has_mutated and call.strict is not False and call.name not in self._mutating:
            fix = "If the function does not need the change, give the step `strict=False`"
            run.confirm(call, call.name, "would not change its arguments again", fix, "same")
            run.journal.amend(call.name, record := replace(record, has_mutated=False))
        if record.note.startswith(UNKEPT_NOTE):
            fix = (
                f"The step has run, but {record.note}. The record has None. Give the result with "
                f"`coord job answer {run.link.id} '{short_name(call.name)}' VALUE`, or fix the "
                "step and run it again with `coord job redo`"
            )
            run.confirm(call, call.name, "has returned what cannot be kept", fix, "same")
            record = replace(record, note="", types=run.values.encode_as(None, kind)[1])
            run.journal.amend(call.name, record)
        if record.status is Status.DONE:
            return None if call.kind is Kind.UNDO else run.value(call, record, kind)
        trace = run.values.unseal_text(record.error)
        name, line = short_name(call.name), headline(trace)
        tried = f" after {record.attempts} attempts" if record.attempts > 1 else ""
        message = f"step {name} at {record.line} failed{tried}: {line}"
        error = StepFailed(message, name, record.error_kind, record.attempts)
        if line != trace:
            error.add_note(trace)
        if record.types:
            error = run.read(call, record, partial(run.values.decode_error, record.types, error))
        raise run.recorded(error, call.name)

    def _attempts(self, call: Call, step: Step, kind: Any, record: Record) -> Effects[Record]:
        run = self._run
        if call.kind is Kind.STEP and not can_be_kept(kind):
            raise misuse(f"{call}: a {kind.__name__} cannot be kept; return a data class or an id")
        if run.is_dry and (skipped := (yield from run.skip(call, record, kind))):
            return skipped
        record = replace(record, arguments=run.values.summarize(step.arguments))
        if record.status is Status.CRASHED:
            yield BEGIN
            crash = ChildProcessError(record.error)
            record = run.journal.keep(call.name, self._failed(call, step, record, crash))
        if call.may_read_key and call.name not in run.journal.records:
            # Its key goes by its name, which no other call may get after a crash and a release.
            yield from run.begin(call, is_lazy=True)
            record = run.journal.keep(call.name, replace(record, status=Status.RUNNING))
            yield FLUSH
        while not record.is_final:
            yield from run.begin(call, is_lazy=step.options.lazy)
            if record.due_unix_ms and not run.is_due(record):
                yield from run.wait(Wait(record.due_unix_ms))
                continue
            invoke = self._invoke(call, step, record)
            try:
                result = yield invoke
            except Exception as error:  # noqa: BLE001 - any error of a step is recorded
                if isinstance(error, TypeError) and not step.fits_signature:
                    run.suspend_for_bug(error, call.line)  # of the body: the step has not run
                run.check()
                record = self._with_mutation(call, step, self._with_log(record, invoke))
                record = run.journal.keep(call.name, self._failed(call, step, record, error))
            else:
                record = self._with_mutation(call, step, self._with_log(record, invoke))
                record = self._returned(call, step, kind, record, result)
        return record

    def _with_log(self, record: Record, invoke: Invoke) -> Record:
        """Return a record whose log ends with the output of an attempt."""
        if not invoke.log.written:
            return record
        if self._run.journal.log_bytes >= LOGS_BYTES_MAX:
            return replace(record, log="(not kept: the step logs are full)")
        values, log = self._run.values, Tail(STEP_LOG_BYTES_MAX)
        try:
            log.add((values.unseal_text(record.log) + invoke.log.text()).encode())
            return replace(record, log=values.seal_text(log.text()))
        except StorageUnavailable:  # the step must not run again for the sake of its log
            return replace(record, log="(not kept: the storage was unavailable)")

    def _with_mutation(self, call: Call, step: Step, record: Record) -> Record:
        """Return a record that tells whether its step has changed its arguments."""
        run, arguments = self._run, call.arguments
        if call.kind is Kind.UNDO or call.strict is False:
            return record
        mutable = {name: each for name, each in arguments.items() if type(each) not in SCALARS}
        if not (mutable or record.has_mutated):
            return record
        after = run.hashed(mutable)
        changed = [name for name, each in after.items() if each != call.parts.get(name, each)]
        if run.open_calls > 1:  # other tasks may have changed the variables that it reads
            changed = [name for name in changed if not name.startswith(READ)]
        if changed:
            self._mutating.add(call.name)
            what = f"its arguments (`{changed[0].removeprefix(READ)}`)"
            run.warn(f"{call} changes {what}, which suspends a replay; return the change")
        return replace(record, has_mutated=bool(changed))

    def _invoke(self, call: Call, step: Step, record: Record) -> Invoke:
        run, started = self._run, None
        if not step.options.lazy or record.attempts or run.link.attempt > 1:
            started = StepStarted(call.name, run.journal.numbered(record))
        limit = self._limit(call, step, record)
        attempts_max = step.options.attempts_max or run.link.job.attempts_max
        is_cleanup = run.cancel is not None or run.is_frozen
        return Invoke(
            step, call.name, limit, started, record.attempts + 1, attempts_max, is_cleanup
        )

    def _returned(
        self, call: Call, step: Step, kind: Any, record: Record, result: object
    ) -> Record:
        run = self._run
        try:
            value, shape = run.values.encode_as(result, kind)
        except (BadValue, StorageUnavailable) as error:
            value, shape = NOTHING, b""
            if call.kind is Kind.STEP:  # nothing reads the result of an undo
                record = replace(record, note=f"{UNKEPT_NOTE}: {run.values.reason(error)}")
        if len(value) + len(shape) > LARGE_VALUE_BYTES:
            record = replace(record, arguments=b"", error="", log="")
        return run.finish(
            call, record, Status.DONE, attempts=record.attempts + 1, due_unix_ms=0, value=value,
            types=shape, error=record.error and short_headline(record.error, 200),
            is_lazy=step.options.lazy,
        )  # fmt: skip

    def _failed(self, call: Call, step: Step, record: Record, error: Exception) -> Record:
        """Return the record of a step after a failed attempt."""
        job, options, now_unix_ms = self._run.link.job, step.options, self._run.now_unix_ms()
        # Another job may have caused the crash, which alone must not start the undos of this one.
        is_spared = record.status is Status.CRASHED and record.note == SHARED_CRASH_NOTE
        attempts_max = (options.attempts_max or job.attempts_max) + is_spared
        record = replace(record, status=Status.WAITING, ended_unix_ms=now_unix_ms)
        if isinstance(error, Snooze):
            return replace(record, due_unix_ms=now_unix_ms + error.after_ms)
        attempts = record.attempts + 1
        kind = type(error).__name__[:100]
        trace = self._run.values.seal_text(trace_of(error))
        record = replace(record, attempts=attempts, error=trace, error_kind=kind)
        hopeless: tuple[type[BaseException], ...] = options.no_retry_for
        hopeless += (NoRetry, *self._run.declared.no_retry_for)
        if attempts >= attempts_max or has_any(error, hopeless):
            types = self._run.values.encode_error(error)
            return replace(record, status=Status.FAILED, due_unix_ms=0, types=types)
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
