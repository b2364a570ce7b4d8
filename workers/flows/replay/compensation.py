"""Registers undos, and runs them when the function has failed permanently or was cancelled.

- When you cancel a job, `flow.cancelled` becomes true in its running steps. `Cancelled` is raised
  once in each task, including from `asyncio.wait`, `gather` and `TaskGroup`. A `TaskGroup` does not
  wrap it in an exception group. If the function returns without making another call, the job
  succeeds.
- A wait first returns a successful result or a signal that already exists. The job is then
  cancelled at its next call that has to wait or work, or when the function ends.
- Cancelling a job again has no effect. `cancel(now=True)` ends the job immediately, and does not
  cancel its children.
- An exception listed in `undo_for` is first retried as usual, unless it is a `NoRetry`.

Before the undos run:

- If the body has modified an undo's arguments, the job is suspended before any undo runs. Pass a
  copy, or use `strict=False`.
- Undos run only if the replay reaches all registered undos. Otherwise the job is suspended. Deploy
  code that reaches them again, or undo the work manually and confirm that with `coord job answer`.
- A cancellation takes effect only after the replay has reached all recorded work.
"""

from msgspec.structs import replace

from coord.workers.flows.errors import StepFailed, Suspended
from coord.workers.flows.identity import READ
from coord.workers.flows.records import UNDOING, Record, Status, short_name
from coord.workers.flows.replay.calls import Call
from coord.workers.flows.replay.children import Children
from coord.workers.flows.replay.effects import Effects
from coord.workers.flows.replay.run import Phase, Run
from coord.workers.flows.replay.steps import StepCalls
from coord.workers.flows.steps import Step, closure_of
from coord.workers.functions.context import NoRetry


class Compensation:
    """The undos of one run."""

    def __init__(self, run: Run, steps: StepCalls, children: Children) -> None:
        self._run = run
        self._steps = steps
        self._children = children
        self.undos: list[tuple[Call, Step]] = []
        self.ends_cancelled = False

    def plan(self, call: Call, step: Step) -> None:
        """Register a step that runs if the function fails permanently or is cancelled."""
        self.undos.append((call, step))
        run = self._run
        run.trail.reach(call.name)
        run.work.note_undo()
        if call.name not in run.journal.records:
            planned = call.new_record(Status.PLANNED, run.now_unix_ms())
            run.journal.keep(call.name, planned, is_lazy=True)

    def check_complete(self, cause: str) -> None:
        """Suspend the function if a recorded undo is missing, or its arguments have changed."""
        run = self._run
        if missed := run.unreached_undos():
            name = short_name(missed[0])
            line = run.journal.records[missed[0]].line
            note = (
                f"the code no longer registers the undo {name}, recorded at {line}. "
                "Deploy code that does, or undo that by hand and confirm it with "
                f"`coord job answer {run.link.id} '{name}' null`"
            )
            run.suspend_for_fix(line, note, cause)
            raise Suspended
        self._check_arguments(cause)

    def _check_arguments(self, cause: str) -> None:
        """Suspend the function if a pending undo's arguments changed after registration."""
        # Copying the arguments instead would break an undo that gets a list which is filled later.
        for call, step in self.undos:
            if step.options.strict is False or self._run.journal.records[call.name].is_final:
                continue
            if self._has_changed_arguments(call, step):
                note = (
                    f"the arguments of {call} changed after it was registered. Pass a copy, or "
                    "use flow.options(strict=False).undo(...) if it should see the changes"
                )
                self._run.suspend_for_fix(call.line, note, cause)
                raise Suspended

    def _has_changed_arguments(self, call: Call, step: Step) -> bool:
        # An inner function reads its variables only when it runs.
        closure = closure_of(step.function).items()
        captured = {
            READ + name: variable for name, variable in closure if READ + name in call.arguments
        }
        current_arguments = {
            **call.arguments,
            **{
                name: variable
                for name, variable in captured.items()
                if call.arguments[name] is not None
            },
        }
        return self._run.hashed(current_arguments) != call.parts

    def compensate(self, undoing: Record, body_error: BaseException | None) -> Effects[None]:
        """Stop the children, run the undos in reverse order, and raise NoRetry with the cause."""
        self._run.enter(Phase.FROZEN)
        cause = self._run.values.unseal_text(undoing.error)
        is_cancelled = undoing.status is Status.CANCELLED
        yield from self._children.stop(undoing, body_error)
        undo_errors: list[str] = []
        for call, step in reversed(self.undos):
            try:
                yield from self._steps.step(call, step)
            except StepFailed as error:
                undo_errors.append(str(error))
        if undo_errors:
            headline = f"cancelled: {cause}" if is_cancelled else cause
            raise NoRetry("\n".join((headline, *undo_errors)))
        self.ends_cancelled = is_cancelled
        if not is_cancelled:
            self._run.journal.amend(UNDOING, replace(undoing, status=Status.DONE))
        raise NoRetry(cause)
