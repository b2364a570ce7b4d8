"""Reports the pipelines that are still waiting although a newer run has replaced them."""

from collections import defaultdict
from collections.abc import Sequence

from attrs import frozen

from coord.doctor.finding import Finding, Subject, note, warning
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.replacement import (
    Replacement,
    advise_on_replaced,
    describe_replacement,
    read_replacement,
)
from coord.workers.pipelines.run import Run
from coord.workers.timetable.intervals import last_runs, read_fired


@frozen
class ReplacedPipeline:
    """An unfinished or failed pipeline, and the run that has replaced it."""

    id: str
    run: Run
    replacement: Replacement

    def finding(self) -> Finding:
        """Return a note, or a warning if no run is left to finish the day."""
        about = Subject("pipeline", self.id)
        text = (
            f"{self.run.title} is waiting, but {describe_replacement(self.replacement.run_id)}. "
            f"{advise_on_replaced(self.id, self.run, self.replacement)}"
        )
        if self.replacement.state == "cancelled":
            return warning(about, text).named("stalled")
        return note(about, text)


async def read_replaced_pipelines(
    job_space: JobSpace, pipelines: Sequence[tuple[str, Run]]
) -> dict[str, ReplacedPipeline]:
    """Return those of some pipelines that were replaced, by ID. Each history is read once."""
    by_schedule = defaultdict[str, list[tuple[str, Run, RunInfo]]](list)
    for pipeline, run in pipelines:
        if run.info and run.schedule:
            by_schedule[run.schedule].append((pipeline, run, run.info))
    replaced = {}
    for schedule, runs in by_schedule.items():
        first_number = min(info.number for _, _, info in runs)
        with if_permitted():
            history = await read_fired(job_space.client, job_space.places, schedule, first_number)
            latest_runs = last_runs(history)
            for pipeline, run, info in runs:
                latest = latest_runs.get(info.due_unix_ms)
                if latest is None or latest.job_id == pipeline:
                    continue
                has_failed = run.failed or bool(run.causes)
                replacement = await read_replacement(
                    job_space, pipeline, run, for_repair=has_failed
                )
                if replacement.run_id:
                    replaced[pipeline] = ReplacedPipeline(pipeline, run, replacement)
    return replaced
