"""Evaluates the conditions of gates and stages from the history, independently of the product.

A `Stay` is a job between two of its changes. A job is "in line" if it is ready or parked.
"""

from collections.abc import Sequence

from attrs import frozen

from coord.workers.gates.conditions import (
    AllOf,
    AnyOf,
    Condition,
    Drained,
    PipelineDone,
    QueueSize,
    Signal,
    Size,
    Time,
    Waited,
)
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import PipelinePlaces, group_of
from coord.workers.pipelines.run import Run, RunState, StageState, decode_run
from simulation.jobs.combinations.history import (
    GATES,
    IN_LINE,
    PLACES,
    History,
    JobTrace,
    Stay,
    run_ms,
)

PIPELINES = PipelinePlaces(PLACES)
_STATES = {"claimable": (State.READY,)}


def runs(history: History, revision: int) -> dict[str, Run]:
    """Return the pipelines at a revision by their ids, in the order of their start."""
    runs_by_id = {}
    for key in history.keys(PIPELINES.specs):
        pipeline_id = key.removeprefix(PIPELINES.specs).decode()
        value = history.value(PIPELINES.run(pipeline_id), revision)
        if run := decode_run(value or history.value(PIPELINES.end(pipeline_id), revision) or b""):
            runs_by_id[pipeline_id] = run
    return runs_by_id


def jobs_of(history: History, pipeline: str, stage: str, revision: int) -> list[Stay]:
    """Return the jobs of a stage at a revision, without spawns that were dropped or replaced.

    A stage that a retry runs again has only the jobs since then.
    """
    since = _last_clearing_revision(history, pipeline, stage, revision)
    stays = (
        trace.at(revision) for trace in history.traces.values() if trace.first.revision > since
    )
    return [
        stay
        for stay in stays
        if stay and stay.job.group == group_of(pipeline, stage)
        if stay.state is not None or not stay.job.unique
        if not (stay.ending and cause_codes.code_of(stay.ending) == cause_codes.REPLACED)
    ]


def _last_clearing_revision(history: History, pipeline: str, stage: str, revision: int) -> int:
    """Return the last revision up to this one at which a stage was being cleared; 0 for none."""
    for changed, value in reversed(history.changes(PIPELINES.run(pipeline))):
        run = decode_run(value) if value and changed <= revision else None
        if run is not None and run.stages[stage].state is StageState.CLEARING:
            return changed
    return 0


@frozen
class Moment:
    """A revision and a time, as seen by a gate or by the stages of a pipeline.

    Attributes:
        is_strict: whether `Waited` counts from a job's last change instead of its due time.
        batch: for a closed batch gate, its queue and the jobs in line that it holds back.
        counted: the revision up to which finished jobs were counted for an earlier opening.
        is_past: whether the run repeats a scheduled time, and so need not count ended jobs again.
        counts_filling: whether a queue is not drained while a stage is filling it. This justifies
            a change of a gate, but not a wait at the end of a run.
    """

    history: History
    revision: int
    now_ms: float
    gate: str = ""
    pipeline: str = ""
    is_strict: bool = False
    batch: tuple[str, Sequence[JobTrace]] = ("", ())
    counted: int = 0
    is_past: bool = False
    counts_filling: bool = False

    def holds(self, condition: Condition) -> bool:
        """Tell whether a condition is true."""
        history = self.history
        revision = self.revision
        match condition:
            case AnyOf(parts):
                return any(map(self.holds, parts))
            case AllOf(parts):
                return all(map(self.holds, parts))
            case QueueSize(queue, at_least, place) if self._means_in_line(queue, place):
                return len(self._in_line(queue)) >= at_least
            case QueueSize(place="done" | "dead") if self.is_past:
                return True
            case QueueSize(queue, at_least, place):
                states = _STATES.get(place) or (State(place),)
                matching_jobs = history.jobs(revision, *states, queue=queue)
                return (
                    sum(stay.is_open or stay.revision > self.counted for _, stay in matching_jobs)
                    >= at_least
                )
            case Waited(queue, for_ms):
                stays = self._in_line(queue)
                return any(self._since_ms(stay) + for_ms <= self.now_ms for stay in stays)
            case Drained(queue):
                return self._is_drained(queue)
            case PipelineDone(name, must_succeed):
                run_states = [
                    run.state for run in runs(history, revision).values() if run.name == name
                ]
                is_over = bool(run_states) and not {RunState.RUNNING, RunState.STOPPING} & set(
                    run_states
                )
                return is_over and (run_states[-1] is RunState.DONE or not must_succeed)
            case Size(stage, at_least):
                jobs = jobs_of(history, self.pipeline, stage, revision)
                return sum(not stay.is_open for stay in jobs) >= at_least
            case Signal(name):
                own = GATES.signals(self.gate) + name.encode()
                key = PIPELINES.signal(self.pipeline, name) if self.pipeline else own
                return history.value(key, revision) is not None
            case Time(at_unix_ms):
                return run_ms(at_unix_ms) <= self.now_ms
            case _:
                raise AssertionError(f"no run draws {condition}")

    def _is_drained(self, queue: str) -> bool:
        if self.counts_filling and self.history.is_being_filled(queue, self.revision):
            return False
        return not self.history.jobs(
            self.revision, *IN_LINE, State.RUNNING, State.LATER, queue=queue
        )

    def _means_in_line(self, queue: str, place: str) -> bool:
        own = self.history.gate(self.gate, self.revision) if place == "claimable" else None
        return place == "ready" or (own is not None and own[0].queue == queue)

    def _in_line(self, queue: str) -> list[Stay]:
        gated, held_back = self.batch
        jobs = self.history.jobs(self.revision, *IN_LINE, queue=queue)
        ids = {trace.id for trace in held_back}
        return [stay for trace, stay in jobs if queue != gated or trace.id in ids]

    def _since_ms(self, stay: Stay) -> float:
        due_ms = run_ms(max(stay.job.created_unix_ms, stay.job.due_unix_ms))
        return max(due_ms, stay.at_ms) if self.is_strict else due_ms
