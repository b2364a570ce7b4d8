"""Tells whether the schedule and the origins of a dead job still stand behind it."""

from collections.abc import Sequence

from coord.client import ops
from coord.protocol.requests import Compare
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import JobId, enqueued_revision
from coord.workers.jobs.queries.lookup import JobStatus, find_moved
from coord.workers.jobs.queries.restarts import undone_origin, why_replaced
from coord.workers.jobs.run_info import RunInfo, run_of
from coord.workers.jobs.site import Site
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.schedules.changes.history import Version, read_history
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.pauses.gaps import with_gaps
from coord.workers.schedules.pauses.repeats import repeat_of
from coord.workers.schedules.pauses.stops import is_paused
from coord.workers.schedules.schedule import Once, Rule
from coord.workers.timetable.intervals import NO_PIPELINE, Cause, Interval, last_runs, read_fired
from coord.workers.timetable.times import iso


async def objection(site: Site, found: JobStatus) -> tuple[str, list[Compare]]:
    """Return why a retry would send what it should not, or "", and the conditions for that."""
    job, at, now = found.job, SchedulePlaces(site.places), site.timer.now_unix_ms()
    if job and (why := await why_replaced(site, found.id, job)):
        return why, []
    if job is None or (run := run_of(job)) is None or not (name := run.schedule):
        return "", []
    spec = only(await site.client.get(at.spec(name)))
    if spec is None or (present := decode_schedule(spec.value)) is None:
        return f"its schedule {name} was removed", []
    note = present.note and f" ({present.note})"
    if is_paused(present, now):
        return f"its schedule {name} is paused{note}", []
    fired = only(await site.client.get(at.firing(name, run.number), prefix=True, limit=1))
    began = fired.create_revision if fired else enqueued_revision(found.id.item.encode())
    history = await read_history(site.client, at, name) if spec.mod_revision > began else ()
    was = next((it.edit.schedule for it in reversed(history) if it.revision <= began), None)
    if was and not was.starts_the_same(present):
        return f"its schedule {name} was corrected{note}, and it has the old arguments", []
    if was and _is_moved(run, was.rule, present.rule, history):
        return f"its schedule {name} was moved to another time, whose run takes its place", []
    later = last_runs(await read_fired(site.client, site.places, name, run.number))
    if (last := later.get(run.due_unix_ms)) and not last.firing.continues:
        how = "marked as done" if last.job_id == NO_PIPELINE else f"run again as {last.job_id}"
        return f"its due time of {name} was {how}", []
    if 0 < job.expires_unix_ms <= now:
        return f"its run of {name} has expired at {iso(job.expires_unix_ms, run.zone)}", []
    return "", [ops.modified(spec.key, "==", spec.mod_revision)]


def _is_moved(run: RunInfo, old: Rule, new: Rule, history: Sequence[Version]) -> bool:
    """Tell whether an edit of the rule has given a run a second due time."""
    times = with_gaps(new, ())
    if isinstance(old, Once) and isinstance(new, Once):
        return old.at_unix_ms != new.at_unix_ms
    edited_unix_ms = 0
    for each in reversed(history):
        if each.edit.schedule and with_gaps(each.edit.schedule.rule, ()) != times:
            break
        edited_unix_ms = each.edit.at_unix_ms
    ran = [Interval(run.due_unix_ms, Cause.DUE)]
    return bool(edited_unix_ms and repeat_of(old, new, ran, edited_unix_ms))


async def replay_unseen(
    store: JobStore, job_id: JobId, *, by: str = "", force: bool = False
) -> None:
    """Like `JobStore.replay`, for one of many jobs: that of a stage also needs `force`.

    Whoever names a single job of a stage means to repair its pipeline, and only gets a warning.
    The child of an undone function needs `force` too, as that may be among the many.
    """
    if not force:
        found = await find_moved(store.site, job_id)
        dead = found.job if found.state is State.DEAD else None
        if dead and (origin := await undone_origin(store.site, dead)):
            raise NotReplayable(
                f"job {found.id} is not retried, unless you force it or use `coord job retry`: it "
                f"stems from job {origin}, which is undone, and gets new children in a retry"
            )
        if dead and dead.is_staged:
            why, _ = await objection(store.site, found)
            if why:
                raise NotReplayable(
                    f"job {found.id} is not retried, unless you force it or retry its pipeline: "
                    f"{why}"
                )
    await store.replay(job_id, by=by, force=force)
