"""Asks the doctor about a space at rest: it names what is stuck permanently, and nothing else."""

from collections.abc import Set

from attrs import frozen

from coord.doctor.finding import Finding, Severity
from coord.recipes.parts.timer import Timer
from coord.workers.doctor.facts import Facts, quick_facts
from coord.workers.doctor.findings import findings
from coord.workers.doctor.isolation import CHECK_FAILED
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.overview.reader import read_job_overview
from simulation.cluster.violation import Violation
from simulation.jobs.harness.skewed_timer import SkewedTimer

LATER_MS = 30 * DAY_MS  # beyond all patience


async def check_doctor(client: JobClient, places: Places, timer: Timer, stuck: Set[str]) -> None:
    """Judge the space as it would be a month later, if no job had moved.

    Args:
        stuck: the queues whose ready or parked jobs will never start.

    Raises:
        Violation: such a queue is not named, itself or by a gate; or another queue is.
    """
    facts, problems = await _problems(JobStore(client, places, SkewedTimer(timer, LATER_MS)))
    named = {
        finding.subject.name for finding in problems if finding.problem in ("waiting", "unrunnable")
    }
    subjects = {finding.about for finding in problems}
    gated = {
        closed_gate.gate.queue
        for closed_gate in facts.runs.shut
        if f"gate {closed_gate.gate.name}" in subjects
    }
    stalled = {finding.about for finding in problems if finding.problem == "stalled"}
    gated |= {gate.queue for gate, _ in facts.runs.open if f"gate {gate.name}" in stalled}
    if not named <= stuck <= named | gated:
        raise Violation(f"the jobs of {sorted(stuck)} are stuck, and the doctor says: {problems}")


@frozen
class Expectation:
    """What a story knows of its work, and so expects of the doctor.

    Attributes:
        stuck: the subjects, such as "pipeline ID", that nothing but a repair will move; without
            any, there must be no problem at all.
        is_at_rest: whether no more work will come, so that it can be judged a month later.
        open_counts: the schedules whose counted jobs come at any time, without a `gate_timeout`;
            the doctor cannot tell whose those are, and may advise one.
        changed_input: the schedules whose input may have changed after they used it.
    """

    stuck: tuple[str, ...] = ()
    is_at_rest: bool = False
    open_counts: tuple[str, ...] = ()
    changed_input: tuple[str, ...] = ()

    async def check(self, client: JobClient, places: Places, timer: Timer) -> str:
        """Ask the doctor, and return a name under which to count that.

        Raises:
            Violation: it says something else.
        """
        later = SkewedTimer(timer, LATER_MS if self.is_at_rest else 0)
        _, problems = await _problems(JobStore(client, places, later))
        # Only the doctor's clock has moved, so the steward seems to neglect its due entries.
        problems = [finding for finding in problems if finding.about != "steward"]
        advised = {f"schedule {name}" for name in self.open_counts}
        problems = [
            finding
            for finding in problems
            if not (finding.about in advised and "gate_timeout" in finding.text)
        ]
        outdated = {(f"schedule {name}", "outdated") for name in self.changed_input}
        problems = [
            finding for finding in problems if (finding.about, finding.problem) not in outdated
        ]
        if missing := set(self.stuck) - {finding.about for finding in problems}:
            raise Violation(f"{sorted(missing)} is stuck, and the doctor says: {problems}")
        if problems and not self.stuck:
            raise Violation(f"all is done, and the doctor says: {problems}")
        return f"doctors that name {'a stuck night' if self.stuck else 'none'}"


async def _problems(store: JobStore) -> tuple[Facts, list[Finding]]:
    facts = await quick_facts(store, await read_job_overview(store))
    problems = [finding for finding in findings(facts) if finding.severity is not Severity.NOTE]
    if failures := [finding for finding in problems if finding.problem == CHECK_FAILED]:
        raise Violation(f"checks of the doctor have failed: {failures}")
    return facts, problems
