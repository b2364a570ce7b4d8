"""Checks every job after a fault test, in the store and by its side effects."""

from collections import Counter, defaultdict
from collections.abc import Mapping
from pathlib import Path

from attrs import field, frozen

from coord.workers.jobs.job import JobId, plain_result
from coord.workers.jobs.lifecycle.attempts import LOST, LOST_IN_COMPANY
from coord.workers.jobs.states import State
from coord.workers.worker.held_job import INTERRUPTED, NOT_COUNTED
from coord.workers.worker.running.outage import IN_DOUBT
from simulation.chaos.jobs.jobs import NO_NUMBER, PARTS, STEPS
from simulation.chaos.jobs.plan import Kind
from simulation.jobs.flow_rules import FlowRules
from simulation.jobs.job_rules import Entry


@frozen
class Enqueued:
    """A job that was acknowledged when it was enqueued."""

    number: int
    kind: Kind
    job_id: JobId
    due_unix_ms: int


@frozen
class Effects:
    """The side effects of the jobs, by job id."""

    begun: Mapping[str, list[tuple[int, int]]] = field(factory=dict)
    """Attempts that started: their number and time."""
    ended: Mapping[str, list[int]] = field(factory=dict)
    """Attempts that finished."""

    @property
    def starts(self) -> dict[str, int]:
        """How often each job has started."""
        return {job_id: len(attempts) for job_id, attempts in self.begun.items()}


def read_effects(path: Path) -> Effects:
    """Read the side effects of all workers; there is no file if no job has started."""
    begun: dict[str, list[tuple[int, int]]] = defaultdict(list)
    ended: dict[str, list[int]] = defaultdict(list)
    lines = path.read_text().splitlines() if path.exists() else []
    for line in lines:
        event, _, job_id, attempt, at_unix_ms = line.split()
        if event == "begin":
            begun[job_id].append((int(attempt), int(at_unix_ms)))
        else:
            ended[job_id].append(int(attempt))
    return Effects(begun, ended)


def verify(
    enqueued: list[Enqueued], jobs: Mapping[JobId, Entry], effects: Effects
) -> tuple[Counter[str], list[str]]:
    """Compare the acknowledged jobs, the jobs in the store, and their side effects.

    Returns:
        Counters, and the errors found.
    """
    counts: Counter[str] = Counter()
    violations: list[str] = []
    for job in enqueued:
        entry = jobs.get(job.job_id)
        if entry is None:
            violations.append(f"job {job.job_id} ({job.kind.value}) is lost")
            continue
        violations += _check_job(job, entry, effects, counts)
    known = {job.job_id for job in enqueued}
    counts["enqueued without our knowing"] = len(
        [
            job_id
            for job_id, entry in jobs.items()
            if job_id not in known and _is_from_producer(entry)
        ]
    )
    return counts, violations


def _check_job(job: Enqueued, entry: Entry, effects: Effects, counts: Counter[str]) -> list[str]:
    name = str(job.job_id)
    violations: list[str] = []
    expected = State.DEAD if job.kind is Kind.HOPELESS else State.DONE
    counts[entry.state.value] += 1
    if job.kind is Kind.ONCE and entry.state is State.DEAD:
        return violations  # in doubt or killed with its process; see `LossRules`
    if entry.state is not expected or len(entry.endings) != 1:
        violations.append(f"job {name} ({job.kind.value}) is {entry.state.value}: {entry.endings}")
        return violations
    if job.kind is Kind.DURABLE:
        return violations  # see `check_flows`
    (outcome,) = entry.endings
    begun = effects.begun.get(name, [])
    ended = effects.ended.get(name, [])
    counts["attempts begun"] += len(begun)
    counts["jobs begun more than once"] += len(begun) > 1
    counts["jobs that came to their end more than once"] += len(ended) > 1
    counts["completions refused or never told"] += sum(
        attempt != outcome.attempt for attempt in ended
    )
    causes = Counter(attempt.cause for attempt in outcome.history)
    interrupted_by_outage = causes[NOT_COUNTED.format(IN_DOUBT)]
    not_failures = (
        causes[LOST] + causes[LOST_IN_COMPANY] + causes[INTERRUPTED] + interrupted_by_outage
    )
    failed = len(outcome.history) - not_failures
    counts["attempts interrupted by an outage"] += interrupted_by_outage
    counts["claims lost with a worker"] += max(0, outcome.attempt - 1 - failed)
    counts["attempts interrupted by a deploy"] += causes[INTERRUPTED]
    if expected is State.DONE and outcome.attempt not in ended:
        violations.append(f"job {name}: attempt {outcome.attempt} is on record; it ended: {ended}")
    if begun and min(began_unix_ms for _, began_unix_ms in begun) < job.due_unix_ms:
        violations.append(f"job {name} began before it was due")
    return violations


def check_flows(
    jobs: Mapping[JobId, Entry], rules: FlowRules, effects: Effects
) -> tuple[Counter[str], list[str]]:
    """Check that durable functions have returned what was recorded, and had each child once."""
    counts: Counter[str] = Counter(
        {f"durable: {name}": count for name, count in rules.counts.items()}
    )
    parts = Counter(entry.job.args["parent"] for entry in jobs.values() if entry.job.name == "part")
    violations: list[str] = []
    for job_id, entry in jobs.items():
        if not entry.job.name.startswith("durable") or entry.state is not State.DONE:
            continue
        number, results = plain_result(entry.endings[-1])
        recorded = sorted(
            str(step_result) for step_result in rules.results[job_id] if step_result is not None
        )
        if (number, sorted(results), parts[job_id]) != (entry.job.args["number"], recorded, PARTS):
            violations.append(
                f"job {job_id}: {number}, {results}, {parts[job_id]} parts; {recorded}"
            )
        counts["durable: functions that returned"] += 1
        counts["durable: steps repeated for want of a record"] += len(effects.begun[job_id]) - STEPS
    return counts, violations


def _is_from_producer(entry: Entry) -> bool:
    return entry.job.args.get("number", NO_NUMBER) != NO_NUMBER
