"""Finds the recent runs that lacked some of their sources, for the doctor and the console."""

from collections.abc import Sequence
from functools import partial

from attrs import evolve, frozen

from coord.doctor.finding import Finding, Subject, note, see, warning
from coord.recipes.parts.paging import read_keys
from coord.workers.gates.partitions import partition_leaves
from coord.workers.gates.windows import opening_key
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.gating.missing_sources import MissingInput, missing_key, read_missing
from coord.workers.pipelines.gating.stage_partitions import read_partition_reports
from coord.workers.pipelines.plan import find_stages_at_gates
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Pipeline
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.store import Listed

REPORTED_MS = 7 * DAY_MS
OPENINGS_READ = 1_000


@frozen
class IncompleteRuns:
    """The recent runs of one schedule that have continued without some of their input.

    Attributes:
        last: the latest of them.
        missing: what its stages lacked.
        count: how many there are.
        is_ongoing: whether no later run has passed the same stages.
    """

    last: RunInfo
    missing: tuple[MissingInput, ...]
    count: int
    is_ongoing: bool

    def finding(self) -> Finding:
        """Return a warning while a known source is still missing, and otherwise a note.

        Sources of a stage that somebody opened manually cause no warning.
        """
        about = Subject("schedule", self.last.schedule)
        summary = f"the run of {self.last} is incomplete"
        text = "; ".join([summary, *map(str, self.missing)])
        if self.count > 1:
            text += f"; {self.count} runs of the last 7 days are incomplete"
        unnoticed = sum(
            shortfall.sources.count
            for record in self.missing
            for shortfall in record.shortfalls
            if not record.was_opened_by_hand
        )
        if not (self.is_ongoing and unnoticed):
            return note(about, text)
        # The next complete run resolves the alert, and that message quotes only the summary.
        # It must not suggest that this run has got its data.
        request = ("ask those sources for the data", f"until it arrives, {summary}")
        finding = evolve(
            warning(about, text),
            safe_summary=f"sources missing from its latest run: {unnoticed}",
            safe_remedy=see("doctor") + request,
        )
        return finding.named("incomplete", self.last.due_unix_ms)


async def read_incomplete(
    job_space: JobSpace, schedules: Sequence[Listed]
) -> tuple[IncompleteRuns, ...]:
    """Return one entry for each schedule that has had an incomplete run in the last 7 days."""
    gated = [
        listed.schedule
        for listed in schedules
        if (pipeline := listed.schedule.pipeline)
        and any(partition_leaves(stage.gate) for stage in pipeline.stages)
    ]
    with if_permitted():
        return tuple(
            filter(None, await with_each(gated, partial(_read_incomplete_runs, job_space)))
        )
    return ()


async def _read_incomplete_runs(job_space: JobSpace, schedule: Schedule) -> IncompleteRuns | None:
    """Summarize one schedule's incomplete runs of the last 7 days; None if it has none."""
    name = schedule.name
    records = await read_missing(
        job_space, name, job_space.timer.now_unix_ms() - REPORTED_MS, UNIX_MS_MAX
    )
    scheduled_times = [
        due for due in records if any(stage.has_continued for stage in records[due].values())
    ]
    if not scheduled_times:
        return None
    latest_unix_ms = max(scheduled_times)
    later_openings = await job_space.client.get(
        opening_key(job_space.places, name, latest_unix_ms + 1),
        range_end=opening_key(job_space.places, name, UNIX_MS_MAX),
        limit=OPENINGS_READ,
    )
    opened_stages = {kv.key.rpartition(b"/")[2].decode() for kv in later_openings.kvs}
    return IncompleteRuns(
        RunInfo(latest_unix_ms, latest_unix_ms, schedule.rule.zone, schedule=name),
        tuple(dict.fromkeys(records[latest_unix_ms].values())),
        len(scheduled_times),
        is_ongoing=not opened_stages.issuperset(records[latest_unix_ms]),
    )


async def read_missing_of_failed(
    job_space: JobSpace, failed: Sequence[tuple[str, Run]]
) -> dict[str, str]:
    """Describe the missing input of each pipeline that failed at a gate, by pipeline ID."""
    keys = [
        (pipeline, missing_key(job_space.places, run.schedule, run.info.due_unix_ms, stage))
        for pipeline, run in failed
        for stage in run.causes
        if run.info and run.schedule and not run.stages[stage].opened_unix_ms
    ]
    with if_permitted():
        kvs = await read_keys(job_space.client, [key for _, key in keys])
        return {
            pipeline: str(record)
            for (pipeline, _), kv in zip(keys, kvs, strict=True)
            if kv and (record := decode_as(kv.value, MissingInput))
        }
    return {}


async def awaited_sources_text(job_space: JobSpace, pipeline: str, spec: Pipeline, run: Run) -> str:
    """Describe the sources for which a run is still waiting; "" if none is known."""
    with if_permitted():
        texts = [
            f"missing from queue {report.queue}: {report.not_arrived}"
            for stage in find_stages_at_gates(spec, run)
            for report in await read_partition_reports(job_space, pipeline, run, stage)
            if report.not_arrived.count
        ]
        return "; ".join(dict.fromkeys(texts))
    return ""
