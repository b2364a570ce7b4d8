"""Finds the runs that have used the work of another run which was repaired or redone later."""

from collections.abc import Sequence

from attrs import evolve

from coord.recipes.mirror import read_all
from coord.workers.gates.conditions import RunDone, leaves
from coord.workers.gates.run_reads import AwaitedRun, RuleVersions, RunHistory
from coord.workers.gates.run_states import due_of
from coord.workers.gates.windows import Opening, opening_key
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.run_info import RunInfo
from coord.workers.jobs.site import Site
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.starting.intervals import IntervalRecord
from coord.workers.timetable.intervals import NO_PIPELINE


async def with_outdated(
    site: Site, schedule: Schedule, records: Sequence[IntervalRecord]
) -> list[IntervalRecord]:
    """Return consecutive records, in which the successful ones say what has outdated them."""
    stages = schedule.pipeline.stages if schedule.pipeline else ()
    awaited = [(at.name, it) for at in stages for it in leaves(at.gate) if isinstance(it, RunDone)]
    rules = RuleVersions(site.client, site.places)
    histories = {
        leaf.schedule: RunHistory(site.client, site.places, leaf.schedule, rules)
        for _, leaf in awaited
    }

    async def cause(record: IntervalRecord) -> str:
        own = RunInfo(record.due_unix_ms, record.start_unix_ms, record.zone, schedule=schedule.name)
        prefix = opening_key(site.places, schedule.name, record.due_unix_ms)
        openings, _ = await read_all(site.client, prefix, prefix=True)
        for stage, leaf in awaited:
            kv = openings.get(prefix + stage.encode())
            if kv is None or not (opening := decode_as(kv.value, Opening)) or not opening.is_open:
                continue
            for run in await histories[leaf.schedule].awaited(own, leaf.stage) or ():
                if run.is_done and _is_newer(leaf, run, opening, kv.mod_revision):
                    due = due_of(own, run.due_unix_ms)
                    return f"{leaf.schedule} of {due} has succeeded after stage {stage} began"
        return ""

    found: list[IntervalRecord] = []
    for record in records:
        why = await cause(record) if awaited and record.state == "done" else ""
        if not why and record.state == "done" and schedule.name in histories:
            why = "the run before it is outdated" if found and found[-1].outdated_by else ""
        found.append(evolve(record, outdated_by=why))
    return found


def _is_newer(leaf: RunDone, run: AwaitedRun, opening: Opening, revision: int) -> bool:
    assert run.run is not None
    if run.run.job_id == NO_PIPELINE:
        return False  # it was marked as done, which has changed no data
    if not leaf.stage:
        return run.revision > revision
    # The rest of that run may end later; of a deleted one, only its start is known.
    return (run.stage_unix_ms or run.run.firing.fired_unix_ms) > opening.unix_ms
