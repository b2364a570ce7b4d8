"""Which names of a job are shared with other queues.

Unique keys, order keys and groups are shared by a space, so whoever may use any of them can hold
up, suppress or pose as the jobs of other queues. A name that begins with ``QUEUE:`` belongs to that
queue. Members restrict an isolated role to such names by their prefix; a program that enqueues on
behalf of others asks `shared_name`.
"""

from coord.workers.jobs.job import Job
from coord.workers.jobs.names import BUILT_IN_LIMITS


def shared_name(queue: str, job: Job) -> str:
    """Describe a name of a job that does not belong to its queue, with the remedy; else ""."""
    own = f"{queue}:"
    if job.unique and not job.unique.startswith(own):
        return "its unique key is shared with other queues; use Unique(per_queue=True)"
    if job.group and not job.group.startswith(own):
        return f"its group is shared with other queues; begin the name with {own!r}"
    for kind in BUILT_IN_LIMITS:
        if any(each.startswith(kind) and not each.startswith(kind + own) for each in job.limits):
            return f"its order key is shared with other queues; begin it with {own!r}"
    return ""
