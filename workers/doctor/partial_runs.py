"""Reports the runs whose spawned jobs were stopped or have partly failed."""

from attrs import evolve

from coord.doctor.finding import Finding, Subject, fix, warning
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.counts import count_family
from coord.workers.jobs.families.membership import run_key
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import INCOMPLETE, due_text, local_time
from coord.workers.overview.values import Overview
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.edits.repeated_sends import find_rescheduled_run
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.manual_runs.continuations import (
    find_outdated_version,
    why_not_correctable,
)
from coord.workers.schedules.scheduler.spawned_jobs import find_repetition
from coord.workers.timetable.intervals import PAGE_RUNS, read_fired


async def find_partial_runs(job_space: JobSpace, overview: Overview) -> list[Finding]:
    """Return a warning for the last such run of each schedule, unless a later run replaces it."""
    prefix = job_space.places.run_outcomes("").removesuffix(b"/")
    numbers = dict[str, int]()
    with if_permitted():
        for state in sorted(INCOMPLETE):
            start = b'{"state":"%s"' % state.encode()
            async for page in Pages(job_space.client, prefix, limit=PAGE_RUNS, value_prefix=start):
                for kv in page.kvs:
                    name, _, number = kv.key.removeprefix(prefix).decode().partition("/")
                    numbers[name] = max(numbers.get(name, 0), int(number, 16))
    findings = await with_each(
        [*numbers], lambda name: _describe_run(job_space, name, numbers[name])
    )
    return [*filter(None, findings)]


async def _describe_run(job_space: JobSpace, name: str, number: int) -> Finding | None:
    kv = only(await job_space.client.get(SchedulePlaces(job_space.places).spec(name)))
    if kv is None or (schedule := decode_schedule(kv.value)) is None:
        return None
    fired_runs = await read_fired(job_space.client, job_space.places, name, number - 1)
    if not fired_runs or await find_repetition(job_space, name, fired_runs[0], fired_runs):
        return None
    fired = fired_runs[0]
    counts = await count_family(job_space, run_key(name, number, fired.firing.due_unix_ms))
    if counts is None or (counts.stopped and await find_rescheduled_run(job_space, name, fired)):
        return None
    due = due_text(local_time(fired.firing.due_unix_ms, schedule.rule.zone))
    summary = f"the run of {due} {'was stopped' if counts.stopped else 'has partly failed'}"
    option = "" if counts.stopped else " --failed" if counts.failed else " --interrupted"
    if await find_outdated_version(job_space, name, fired) is None:
        remedy = fix(f"schedule continue {name} --run {fired.job_id}{option}")
    elif await why_not_correctable(job_space, name, fired.job_id):
        remedy = (
            "the schedule was corrected since",
            f"to send the old text: coord schedule continue {name} --run {fired.job_id}{option} "
            "--force",
        )
    else:
        remedy = fix(f"schedule continue {name} --run {fired.job_id} --corrected")
    finding = warning(
        Subject("schedule", name), f"{summary}: {counts}", counts.error, remedy=remedy
    )
    finding = evolve(finding, safe_summary=summary, scope=str(fired.job_id))
    return finding.named("stopped_run" if counts.stopped else "partial_run", number)
