"""The mark that jobs have expired, which outlasts their endings for the doctor. No I/O.

Each queue and each schedule has one key, which its latest expiry overwrites. A transaction may put
a key only once, so the mark is written after the endings, and not with them.
"""

from coord.workers.jobs.fields.headers import SCHEDULE_RULE
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.run_info import run_of


def expiry_marks(places: Places, queue: str, job: Job, unix_ms: int) -> dict[bytes, bytes]:
    """Return the key and value for a job that has expired; none if its parent answers for it."""
    if job.is_staged or job.has_parent:
        return {}
    if SCHEDULE_RULE in job.headers and (run := run_of(job)) and run.schedule:
        is_due = run.cause != "run"
        return (
            {places.expired_dues + run.schedule.encode(): b"%d" % run.due_unix_ms} if is_due else {}
        )
    return {places.last_expiries + queue.encode(): b"%d %s" % (unix_ms, job.name.encode())}
