"""Undos: planned by the function, and run when it has failed for good or was cancelled."""

from msgspec.structs import replace

from coord.workers.app.context import NoRetry
from coord.workers.flows.errors import StepFailed
from coord.workers.flows.records import (
    UNDOING,
    Kind,
    Record,
    Status,
)
from coord.workers.flows.replay.calls import Call
from coord.workers.flows.replay.children import Children
from coord.workers.flows.replay.effects import (
    Effects,
)
from coord.workers.flows.replay.run import Run
from coord.workers.flows.replay.steps import StepCalls
from coord.workers.flows.steps import (
    Step,
)


class Compensation:
    """The undos of one run."""

    def __init__(self, run: Run, steps: StepCalls, children: Children) -> None:
        self._run = run
        self._steps = steps
        self._children = children
        self.undos: list[tuple[Call, Step]] = []
        self.ends_cancelled = False

    def plan(self, call: Call, step: Step) -> None:
        """Note a step that runs if the function fails for good or is cancelled."""
        self.undos.append((call, step))
        self._run.called.add(call.name)
        if call.name not in self._run.journal.records:
            planned = Record(Kind.UNDO, Status.PLANNED, 0, self._run.now_unix_ms(), 0, call.line)
            self._run.journal.keep(call.name, planned, is_lazy=True)

    def compensate(self, undoing: Record) -> Effects[None]:
        """Run the undos, latest first, and raise the outcome."""
        self._run.is_frozen = True
        is_cancelled = undoing.status is Status.CANCELLED
        yield from self._children.stop(undoing)
        faults: list[str] = []
        for call, step in reversed(self.undos):
            try:
                yield from self._steps.step(call, step)
            except StepFailed as error:
                faults.append(str(error))
        if faults:
            first = f"cancelled: {undoing.error}" if is_cancelled else undoing.error
            raise NoRetry("\n".join((first, *faults)))
        self.ends_cancelled = is_cancelled
        if not is_cancelled:
            self._run.journal.amend(UNDOING, replace(undoing, status=Status.DONE))
        raise NoRetry(undoing.error)
