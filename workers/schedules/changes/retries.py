"""Tells whether the schedule of a dead job still stands behind it."""

from coord.client import ops
from coord.protocol.requests import Compare
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.job import enqueued_revision
from coord.workers.jobs.queries.lookup import JobStatus
from coord.workers.jobs.run_info import run_of
from coord.workers.jobs.site import Site
from coord.workers.schedules.changes.history import read_history
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.pauses.stops import is_paused
from coord.workers.timetable.times import iso


async def objection(site: Site, found: JobStatus) -> tuple[str, list[Compare]]:
    """Return why a retry would send what it should not, or "", and the conditions for that."""
    job, at, now = found.job, SchedulePlaces(site.places), site.timer.now_unix_ms()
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
    if 0 < job.expires_unix_ms <= now:
        return f"its run of {name} has expired at {iso(job.expires_unix_ms, run.zone)}", []
    return "", [ops.modified(spec.key, "==", spec.mod_revision)]
