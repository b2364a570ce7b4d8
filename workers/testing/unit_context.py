"""A context for calling a job function directly, without a store or a worker."""

import msgspec

from coord.recipes.parts.timer import WallTimer
from coord.workers.child.job_context import JobContext
from coord.workers.child_protocol import RunJob
from coord.workers.functions.context import Context
from coord.workers.jobs.job import Job, JobId


def make_context(*, attempt: int = 1, max_attempts: int = 5, position: object = None) -> Context:
    """Return a `Context` for a unit test, as in `export(make_context(), pages=3)`.

    Progress is discarded, spawned jobs never run, and `position` returns the last checkpoint. The
    job belongs to no schedule. Use a `Kit` to test those features.

    Args:
        attempt: the number of the attempt, from 1.
        max_attempts: the maximum number of attempts.
        position: the checkpoint from which the attempt continues.
    """
    timer = WallTimer()
    job = Job("test", created_unix_ms=timer.now_unix_ms(), attempts_max=max_attempts)
    saved = "" if position is None else msgspec.json.encode(position).decode()
    run = RunJob(0, JobId("default", "5" + "0" * 20), attempt, b"", saved)
    return Context(JobContext(run, job, lambda _: None), timer)
