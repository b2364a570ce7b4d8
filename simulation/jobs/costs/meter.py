"""Measures what faults cost, from the states of jobs and the reports of their functions.

An unfinished job is *runnable* unless it is running or waiting: for a retry, for its result to be
stored, or for a lost worker's lease to expire.
"""

from collections import Counter
from collections.abc import Mapping

from attrs import define, frozen

from coord.workers.jobs.job import JobId
from coord.workers.jobs.states import ENDED, State
from simulation.jobs.job_rules import Entry

BEAT_S = 0.25  # a running job reports at this interval, because a killed one cannot report its end
SAMPLE_S = 0.1
_SILENT_S = 1.5  # a run that has not reported for this long has been killed
BEGIN = "begin"
BEAT = "beat"
END = "end"
FAIL = "fail"


@frozen
class Cost:
    """The cost of one scenario.

    Attributes:
        idle_s: the seconds in which a slot of a healthy worker was free while a job was runnable.
        worst_wait_s: the longest continuous time that one job was runnable while a slot was free.
        discarded_s: the seconds of all runs whose results were not stored.
        dead: the number of jobs that have not succeeded.
    """

    idle_s: float
    worst_wait_s: float
    discarded_s: float
    dead: int


@define
class _Run:
    began_s: float
    last_s: float
    last_report: str = BEGIN


class Meter:
    """Collects the reports of runs, and a sample of the states about every SAMPLE_S."""

    def __init__(self) -> None:
        self._runs: dict[str, list[tuple[str, _Run]]] = {}
        """By job, each with its worker, oldest first."""
        self._sampled_s: float | None = None
        self._idle_s = 0.0
        self._worst_wait_s = 0.0
        self._waited_s: dict[JobId, float] = {}

    @property
    def first_start_s(self) -> float | None:
        """When the first job has begun; None if none has."""
        return next((runs[0][1].began_s for runs in self._runs.values()), None)

    def note(self, what: str, job: str, worker: str, now_s: float) -> None:
        """Record the report of a run: BEGIN, BEAT, END or FAIL."""
        runs = self._runs.setdefault(job, [])
        if what == BEGIN:
            runs.append((worker, _Run(now_s, now_s)))
        else:
            run = next(run for name, run in reversed(runs) if name == worker)
            run.last_report = what
            run.last_s = now_s

    def sample(self, jobs: Mapping[JobId, Entry], slots: Mapping[str, int], now_s: float) -> None:
        """Count the time since the last sample; `slots` has the slots of each healthy worker."""
        elapsed_s = now_s - (self._sampled_s or now_s)
        self._sampled_s = now_s
        busy: Counter[str] = Counter()
        runnable = []
        for job_id, entry in jobs.items():
            worker, run = (self._runs.get(job_id) or [("", _Run(0, 0, ""))])[-1]
            if run.last_report in (BEGIN, BEAT) and now_s - run.last_s < _SILENT_S:
                busy[worker] += 1
            elif entry.state is State.RUNNING:
                is_stored_soon = entry.holders[-1] == worker and run.last_report in (END, FAIL)
                if entry.holders[-1] in slots and not is_stored_soon:
                    runnable.append(job_id)
            elif entry.state not in ENDED and (entry.state, run.last_report) != (State.LATER, FAIL):
                runnable.append(job_id)
        free_slots = sum(max(0, count - busy[worker]) for worker, count in slots.items())
        self._idle_s += min(free_slots, len(runnable)) * elapsed_s
        self._waited_s = {
            job_id: self._waited_s.get(job_id, 0) + elapsed_s for job_id in runnable if free_slots
        }
        self._worst_wait_s = max([self._worst_wait_s, *self._waited_s.values()])

    def cost(self, jobs: Mapping[JobId, Entry]) -> Cost:
        """Return the cost, once all jobs have ended."""
        discarded_s = 0.0
        for job_id, entry in jobs.items():
            runs = self._runs.get(job_id, [])
            discarded_s += sum(run.last_s - run.began_s for _, run in runs)
            if entry.state is State.DONE:
                stored_run = next(
                    run for name, run in reversed(runs) if name == entry.endings[-1].worker
                )
                discarded_s -= stored_run.last_s - stored_run.began_s
        dead = sum(entry.state is not State.DONE for entry in jobs.values())
        return Cost(self._idle_s, self._worst_wait_s, round(discarded_s, 3) + 0.0, dead)
