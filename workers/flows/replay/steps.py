"""Steps: their identity, and the result or the error that the body gets.

- A step starts only after all earlier records are durably stored. A worker that is shutting down
  returns the job to its queue instead of starting the next step.
- A step needs one extra write if it has a single attempt, follows a lost attempt, or may read
  `flow.key`. coord assumes that a step may read the key if its code mentions `.key`, if it has read
  the key before, or if it receives the flow and is not lazy.
- A result is restored with its original types, without running validators. So are the state of a
  loop and the arguments of a job that has started. A set is restored as a subclass with a stable
  order. Signals and the results of children are validated when they are read.
"""

from collections.abc import Iterable
from functools import partial
from typing import Any

from msgspec.structs import replace

from coord.errors import Misuse
from coord.workers.flows import note_codes
from coord.workers.flows.digests import state_of
from coord.workers.flows.errors import StepFailed
from coord.workers.flows.note_codes import Topic
from coord.workers.flows.records import (
    Kind,
    Status,
    short_name,
)
from coord.workers.flows.replay import older_records
from coord.workers.flows.replay.calls import Call, TaskCalls
from coord.workers.flows.replay.effects import Effects
from coord.workers.flows.replay.failures import leaves
from coord.workers.flows.replay.run import Run
from coord.workers.flows.replay.step_attempts import StepAttempts
from coord.workers.flows.source import short_hash
from coord.workers.flows.step_options import options_only_for_jobs, with_declared_options
from coord.workers.flows.steps import Step
from coord.workers.functions.context import Context
from coord.workers.functions.function import JobType
from coord.workers.jobs.fields.tracebacks import headline

OBJECTS_MAX = 1_000


class StepCalls:
    """The steps of one run."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._states: dict[int, tuple[object, bytes]] = {}
        """For the latest objects without a plain form, their state when they were first passed."""
        self._attempts = StepAttempts(run)

    def call(self, task_calls: TaskCalls, kind: Kind, step: Step) -> Call:
        """Identify a step or an undo by its function and arguments, and match its record."""
        label = step.label if kind is Kind.STEP else f"@undo.{step.label}"
        run = self._run
        call = run.identify(kind, label, None)
        if step.options.key:
            call.keyed_function = step.distinct_name
        else:
            call.function = step.qualified_name
        call.strict = step.options.strict
        call.defaults = partial(self._hash_defaults, step)
        call.former_digests = partial(older_records.step_digests, step, run.keyed)
        values, objects = step.held(run.body)
        run.give(call, step.arguments | values, is_exact=kind is Kind.UNDO)
        # A hash that took a shortcut may only find a finished record. Otherwise it would be stored,
        # so compute it exactly.
        if run.hasher.took_shortcut:
            entry = run.matcher.find(task_calls, call)
            if entry is None or not entry.record.is_final:
                run.give(call, call.arguments)
        if step.options.strict and not call.digest:
            raise Misuse(f"{call} is strict, but its arguments cannot be encoded to compare them")
        objects = objects + run.hasher.loose
        if objects:
            call.hint = run.keyed(short_hash(b"".join(map(self._hash_initial_state, objects))))
        call.may_read_key = step.may_read_key(objects)
        if run.mark.applies_job_options and (job := step.job_type):
            step.options = with_declared_options(
                step.options, job.default_options, job._no_retry_for
            )
            # A recorded call stays valid, even if its function has gained a limit since.
            if run.matcher.find(task_calls, call) is None:
                _check_can_be_step(job, call.line)
        return run.match(task_calls, call)

    def _hash_defaults(self, step: Step, names: Iterable[str]) -> dict[str, bytes | None]:
        """Return the hash of each parameter's default; None for parameters without one."""
        defaults = step.defaults(names)
        present_defaults = {
            name: default for name, default in defaults.items() if default is not ...
        }
        # Hashing resets `loose`, which must keep describing the call's own arguments.
        loose = self._run.hasher.loose
        hashes = self._run.hashed(present_defaults)
        self._run.hasher.loose = loose
        return {name: hashes.get(name) for name in defaults}

    def _hash_initial_state(self, instance: object) -> bytes:
        """Return a hash of an object's state when it was first passed; b"" for a context."""
        if isinstance(instance, Context):
            return b""
        if id(instance) not in self._states:
            if len(self._states) >= OBJECTS_MAX:
                self._states.popitem()
            self._states[id(instance)] = instance, state_of(instance)
        return self._states[id(instance)][1]

    def step(self, call: Call, step: Step) -> Effects[Any]:
        """Return a step's result or raise StepFailed, running it unless it is recorded."""
        run = self._run
        kind = step.returns
        record = yield from run.perform(call, partial(self._attempts.make, call, step, kind))
        if (
            record.has_mutated
            and call.strict is not False
            and call.name not in self._attempts.mutating
        ):
            fix = "If the function does not need the change, give the step `strict=False`"
            problem = "modified its arguments, and a replay would lose that change"
            run.confirm(call, Topic.MUTATED_ARGUMENTS, problem, fix, "same")
            record = replace(record, has_mutated=False)
            run.journal.amend(call.name, record)
        if record.code == note_codes.UNSTORED_RESULT:
            fix = (
                f"The step has run, but {record.note}. None was recorded. Supply the result with "
                f"`coord job answer {run.link.id} '{short_name(call.name)}' VALUE`, or fix the "
                "step and run it again with `coord job redo`"
            )
            problem = "returned a value that cannot be stored"
            run.confirm(call, Topic.UNSTORED_RESULT, problem, fix, "same")
            record = replace(record.with_note(""), types=run.values.encode_as(None, kind)[1])
            run.journal.amend(call.name, record)
        if record.status is Status.DONE:
            return None if call.kind is Kind.UNDO else run.value(call, record, kind, step.function)
        # The step has failed. Rebuild its exception from the record.
        trace = run.values.unseal_text(record.error)
        name = short_name(call.name)
        line = headline(trace)
        tried = f" after {record.attempts} attempts" if record.attempts > 1 else ""
        message = f"step {name} at {record.line} failed{tried}: {line}"
        error = StepFailed(message, name, record.error_kind, record.attempts)
        error._is_mistake = record.has_mistake
        error._is_unintended = record.is_unintended
        error._was_answered = record.was_answered
        if line != trace:
            error.add_note(trace)
        if record.types:
            error = run.read(call, record, partial(run.values.decode_error, record.types, error))
        for member in leaves(error):  # `except*` raises them in new groups
            run.trail.recorded(member, call.name)
        if record.has_failed_early:
            run.trail.early_errors.note_raised(call.name)
        raise run.trail.recorded(error, call.name)


def _check_can_be_step(job: JobType[..., Any], line: str) -> None:
    """Raise Misuse if a job function declares an option that a step would drop."""
    if options := options_only_for_jobs(job.default_options):
        raise Misuse(
            f"{job.name} runs as a step at {line}, which cannot apply its {' and '.join(options)}; "
            f"enqueue it as a child job instead, or pass {job.name}.function to ignore its options"
        )
