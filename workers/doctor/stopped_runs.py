"""Reports the days whose last run a person has cancelled or rejected.

Each day is a problem of its own, so that acknowledging one day cannot hide another.
"""

from attrs import evolve, frozen

from coord.doctor.finding import Finding, Subject, fix, note, warning
from coord.workers.jobs.run_info import due_text
from coord.workers.schedules.scheduler.runs import RunRecord


@frozen
class StoppedRun:
    """A cancelled or rejected run, and the correction that no run has processed; "" for none."""

    schedule: str
    run: RunRecord
    correction: str = ""

    def finding(self) -> Finding:
        """Return a warning about the correction, or else a note about the rejection."""
        about = Subject("schedule", self.schedule)
        subject = f"the run of {due_text(self.run.due)}"
        if not self.correction:
            advice = "; it is waiting for a correction or a new run"
            finding = note(about, f"{subject} was {self.run.error}{advice}")
            return evolve(finding, safe_summary=f"{subject} was rejected{advice}")
        summary = f"{subject} was cancelled, so a correction has not been processed"
        remedy = fix(f"schedule run {self.schedule} --due {self.run.due.isoformat()} --overlap")
        remedy += (f"to leave the day as it is: coord acknowledge schedule {self.schedule}",)
        finding = warning(about, f"{summary}: {self.correction}", remedy=remedy)
        # The correction may name a partition.
        finding = evolve(finding, safe_summary=summary, scope=str(self.run.due_unix_ms))
        return finding.named("missed_correction", self.run.number)
