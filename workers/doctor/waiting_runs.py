"""Explains what a scheduled pipeline waits for: an upstream run, or its overlap lock."""

from collections.abc import Mapping

from coord.doctor.finding import Remedy, fix, see
from coord.recipes.parts.paging import read_keys
from coord.workers.gates.conditions import RunDone, leaves
from coord.workers.gates.run_reads import AwaitedRun, MergedHoles, RuleVersions, RunHistory
from coord.workers.gates.run_states import UNSUCCESSFUL_STATES, format_scheduled_time
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.pipelines.overlap_lock import find_blocking_holder
from coord.workers.pipelines.plan import find_stages_at_gates
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Pipeline
from coord.workers.timetable.times import iso


async def describe_lost_upstream(
    job_space: JobSpace, spec: Pipeline, run: Run
) -> tuple[str, Remedy]:
    """Name the first awaited run that will not succeed by itself, and the remedy if it is known."""
    rules = RuleVersions(job_space.client, job_space.places)
    unfinished: tuple[str, Remedy] | None = None
    for leaf in (*leaves(stage.gate) for stage in find_stages_at_gates(spec, run)):
        if run.info and isinstance(leaf, RunDone):
            history = RunHistory(job_space.client, job_space.places, leaf.schedule, rules)
            with if_permitted():
                for upstream in await history.awaited_at_gate(run.info, leaf) or ():
                    due = format_scheduled_time(run.info, upstream.due_unix_ms)
                    subject = f"{leaf.schedule} of {due}"
                    if upstream.is_rejected and not upstream.is_done:
                        return f"{subject} was rejected, and needs a correction", ()
                    if upstream.state in UNSUCCESSFUL_STATES:
                        how = "has not succeeded" if upstream.run else "has no run"
                        remedy = await _advise(job_space, leaf.schedule, upstream, run.info.zone)
                        return f"it waits for {subject}, which {how}", remedy
                    if run._lacks_turn and upstream.run and not (upstream.is_done or unfinished):
                        is_sending = upstream.state == "sending"
                        how = "has unfinished spawned jobs" if is_sending else "has not ended"
                        why = f"it waits for {subject}, which {how}"
                        unfinished = why, see(f"schedule runs {leaf.schedule}")
    return unfinished or ("", ())


async def describe_lock_holder(
    job_space: JobSpace, run: Run, live_runs: Mapping[str, Run]
) -> tuple[str, Remedy]:
    """Name the run that must end before `run` can start; "" if there is none."""
    with if_permitted():
        if holder := await find_blocking_holder(job_space, run, live_runs):
            why = f"it cannot start until {live_runs[holder].title} has ended"
            return why, see(f"pipeline show {holder}")
    return "", ()


def advise_merged_holes(name: str, first: str, last: str, *, has_read_interval: bool) -> Remedy:
    """Return the remedy for the holes of a late run that may have done their work too."""
    condition = "processes its whole interval" if has_read_interval else "refreshes everything"
    again = " --again" if has_read_interval else ""
    return (
        f"if each run {condition}, set covers_interval=True, and run: "
        f"coord schedule mark-done {name} --due {first} --to {last} --reason TEXT",
        f"otherwise: coord schedule backfill {name} --from {first} --to {last} --missing{again}",
    )


async def _advise(job_space: JobSpace, name: str, upstream: AwaitedRun, zone: str) -> Remedy:
    """Return the commands that repair an upstream run that has failed or is missing."""
    if upstream.merged and (remedy := await _advise_late(job_space, name, upstream.merged, zone)):
        return remedy
    time = iso(upstream.due_unix_ms, zone)
    again = " --again" if upstream.is_lost_date else ""
    return (
        *fix(f"schedule run {name} --due {time} --overlap{again}"),
        f"to continue without that run: coord schedule mark-done {name} --due {time} --reason TEXT",
    )


async def _advise_late(job_space: JobSpace, name: str, holes: MergedHoles, zone: str) -> Remedy:
    """Return the remedy for the holes of a late run; () if it has processed only its own day."""
    keys = [
        job_space.places.run_read(name, holes.run_unix_ms, part) for part in ("day", "interval")
    ]
    day_read, interval_read = await read_keys(job_space.client, keys)
    if day_read and not interval_read:
        return ()
    first, last = iso(holes.first_unix_ms, zone), iso(holes.last_unix_ms, zone)
    return advise_merged_holes(name, first, last, has_read_interval=bool(interval_read))
