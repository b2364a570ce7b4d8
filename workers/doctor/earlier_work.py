"""Reports outdated runs whose scheduled time has a later run with other parameters.

Only the latest run of a scheduled time is recomputed. An earlier one may be for another region, or
may have had a wrong parameter, so a person decides whether to repeat it.
"""

import json
import shlex
from collections.abc import Collection, Mapping, Sequence

from attrs import evolve, frozen

from coord.doctor.finding import Finding, Subject, fix, warning
from coord.workers.jobs.fields.encoded import is_encoded
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import due_text
from coord.workers.pipelines.gating.outdated import OutdatedSearch, first_reason
from coord.workers.pipelines.other_runs import get_work
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.scheduler.runs import RunRecord, read_runs
from coord.workers.timetable.intervals import Fired


@frozen
class OutdatedWork:
    """The last run of a scheduled time with certain parameters, and why it is outdated."""

    schedule: str
    run: RunRecord
    params: Mapping[str, object]
    reason: str

    def finding(self) -> Finding:
        """Return a warning with the command that repeats the run."""
        run = self.run
        summary = (
            f"run {run.id} of {due_text(run.due)} is outdated, but is not recomputed, because a "
            "later run has other parameters"
        )
        command = f"schedule run {self.schedule} --due {run.due.isoformat()} --again"
        options = " ".join(_format_option(name, value) for name, value in self.params.items())
        caution = ("that repeats all jobs, except for the unchanged items of an item_key",)
        finding = warning(
            Subject("schedule", self.schedule),
            f"{summary}: {self.reason}",
            scope=str(run.id),
            remedy=fix(f"{command} {options}") + caution,
        )
        # The reason may name a partition, and the parameters are the user's data too.
        safe_remedy = fix(f"{command} --param NAME=VALUE") + caution
        finding = evolve(finding, safe_summary=summary, safe_remedy=safe_remedy)
        return finding.named("missed_correction", run.number)


async def find_outdated_work(
    job_space: JobSpace,
    search: OutdatedSearch,
    schedule: Schedule,
    fired_runs: Sequence[Fired],
    due_times: Collection[int],
) -> list[OutdatedWork]:
    """Check the last run for each set of parameters, except the latest of its scheduled time."""
    last_by_work: dict[int, dict[str, Fired]] = {due: {} for due in due_times}
    for fired in reversed(fired_runs):
        if fired.firing.is_decisive and fired.firing.due_unix_ms in last_by_work:
            work = json.dumps(get_work(schedule.params, fired), sort_keys=True)
            last_by_work[fired.firing.due_unix_ms].setdefault(work, fired)
    earlier = {run.number: run for runs in last_by_work.values() for run in [*runs.values()][1:]}
    found = []
    for run in await read_runs(job_space, schedule, [*earlier.values()]):
        if run.state == "done":
            stale = await search.of_finished(schedule.name, run.due_unix_ms, str(run.id))
        elif run.is_rejected:
            stale = await search.stale_stages(schedule.name, run.due_unix_ms, run.state, run.id)
        else:  # such a run is checked when somebody approves or retries it
            continue
        if stale:
            params = get_work(schedule.params, earlier[run.number])
            found.append(OutdatedWork(schedule.name, run, params, first_reason(stale)))
    return found


def _format_option(name: str, value: object) -> str:
    text = value if isinstance(value, str) else json.dumps(value)
    return "--param " + shlex.quote(f"{name}={'VALUE' if is_encoded(value) else text}")
