"""Asks the doctor about a space at rest: it names what is stuck for good, and nothing else."""

from collections.abc import Set

from coord.diagnostics.finding import Severity
from coord.recipes.parts.timer import Timer
from coord.simulation.cluster.violation import Violation
from coord.simulation.jobs.harness.skewed_timer import SkewedTimer
from coord.workers.interfaces import JobClient
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.overview.facts import quick_facts
from coord.workers.overview.findings import findings
from coord.workers.overview.reader import read_job_overview

LATER_MS = 30 * DAY_MS  # beyond all patience


async def check_doctor(client: JobClient, places: Places, timer: Timer, stuck: Set[str]) -> None:
    """Judge the space as it would be a month later, if no job had moved.

    Args:
        stuck: the queues whose ready or parked jobs will never start.

    Raises:
        Violation: such a queue is not named, itself or by a gate; or another queue is.
    """
    store = JobStore(client, places, SkewedTimer(timer, LATER_MS))
    facts = await quick_facts(store, await read_job_overview(store))
    found = [each for each in findings(facts) if each.severity is not Severity.NOTE]
    named = {
        it.about.removeprefix("queue ") for it in found if it.problem in ("waiting", "unrunnable")
    }
    subjects = {each.about for each in found}
    gated = {it.gate.queue for it in facts.runs.shut if f"gate {it.gate.name}" in subjects}
    if not named <= stuck <= named | gated:
        raise Violation(f"the jobs of {sorted(stuck)} are stuck, and the doctor says: {found}")
