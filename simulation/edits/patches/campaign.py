"""Deploys random releases and rollbacks, and compares each run with the model and the check.

Each seed draws a function with patches from two successive releases (`--part patches`). It has
loops, `flow.repeat`, parallel branches, identical steps, and repeated waits for one signal. Between
runs, the simulator deploys later releases, rolls back, and deprecates and deletes the patches. Some
runs crash and lose a write. The model has no journal: it executes each statement once, with the
code that is deployed at that moment. Effects, results, suspensions and the verdict of
`coord job check` must all match it.
"""

from random import Random

from coord.workers.flows import messages
from coord.workers.flows.flow import Flow
from simulation.edits.campaign import RUNS_MAX, CaseResult
from simulation.edits.patches.model import Model
from simulation.edits.patches.programs import (
    CLEANED,
    DEPRECATED,
    ORIGINAL,
    SECOND_CHANGE,
    Program,
    draw_program,
)
from simulation.edits.patches.source import function_source, module_source
from simulation.edits.programs import Case
from simulation.edits.worker import MemoryWorker


class _CrashingWorker(MemoryWorker):
    """Loses some writes together with their runs. Its service honours idempotency keys."""

    def __init__(self, program: Program) -> None:
        super().__init__(Case("patch", program.is_async, [], [], 0, program.signals, None))
        self._crashes = program.crashes
        self._writes = 0

    def send(self, body: bytes) -> None:
        """Carry out a request, unless it is a write that is lost."""
        if isinstance(messages.decode_question(body).request, messages.Write):
            self._writes += 1
            self.is_over |= self._writes in self._crashes
        super().send(body)

    def _perform(self, name: str, number: int, items: str, flow: Flow | None = None) -> str:
        if flow is not None and flow.key in self._charged:
            return self._charged[flow.key]
        self.effects.append(f"{name}({number}) at {self.hour}")
        if flow is not None:
            self._charged[flow.key] = self.effects[-1]
        return self.effects[-1]


def play_patches(seed: int) -> CaseResult:
    """Play the life of one job. It counts as suspended if the model has expected that."""
    random = Random(seed)
    program = draw_program(random)
    worker = _CrashingWorker(program)
    model = Model(program)
    release = ORIGINAL
    deployed: list[int] = []
    accepted = [ORIGINAL]
    outcome = "right"
    for _ in range(RUNS_MAX):
        if deployed[-1:] != [release]:
            worker.load(module_source(program, release))
        deployed.append(release)
        expected = model.run(release, worker.hour)
        if reason := _compare_run(worker, model, expected):
            source = function_source(program, SECOND_CHANGE)
            return CaseResult(
                "wrong", f"releases {deployed}, hour {worker.hour}: {reason}\n{source}"
            )
        if expected == "suspended":
            outcome = "suspended"
            release = accepted[-1]
        elif expected == "waiting":
            worker.hour = worker.wake_hour() + random.choice((0, 0, 0, 3))
            accepted.append(release)
            release = _next_release(random, accepted)
        else:
            return CaseResult(outcome)
    return CaseResult("wrong", "it never ends")


def _next_release(random: Random, accepted: list[int]) -> int:
    """Return the same release, a later one or an earlier one, as far as the manual allows."""
    newest = max(accepted)
    lowest = {DEPRECATED: SECOND_CHANGE, CLEANED: CLEANED}.get(newest, ORIGINAL)
    highest = CLEANED if accepted[-1] >= DEPRECATED else DEPRECATED
    return min(max(accepted[-1] + random.choice((-2, -1, 0, 0, 1, 1, 1, 2)), lowest), highest)


def _compare_run(worker: _CrashingWorker, model: Model, expected: str) -> str:
    """Check the release and run the job; return the first difference from the model, or ""."""
    forecast = worker.check()
    state = worker.run()
    while worker.is_over:
        state = worker.run()
    if state != expected:
        return f"{state} {worker.fault}, expected {expected}"
    # The check sees a failure only if no work comes before it.
    results = {"suspended": ["suspended"], "failed": ["continues", "fails"]}
    if forecast.outcome not in results.get(state, ["continues"]):
        return f"{state} {worker.fault}, but the check says {forecast}"
    if sorted(worker.effects) != sorted(model.effects):  # parallel branches have no fixed order
        return f"effects {worker.effects}, expected {model.effects}"
    if worker.signals != sorted(model.signals):
        return f"signals {worker.signals} are left, expected {sorted(model.signals)}"
    for key, result in worker.results.items() if state != "suspended" else ():
        if result != (right := model.results.get(key, "no return")):
            return f"call {key} returned {result}, expected {right}"
    return ""
