"""The operations that enqueue the jobs which a job has spawned, for its verdict. Pure functions."""

from collections.abc import Container, Sequence

from coord.protocol.requests import TxnOp
from coord.workers.child_protocol import Spawned
from coord.workers.jobs.enqueue import limited, placing
from coord.workers.jobs.job import Job, decode_job
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.new_job import NewJob
from coord.workers.jobs.spawns import merged, spawning
from coord.workers.pipelines.spawns import adding


def spawn_steps(
    places: KeyLayout,
    parent: Job,
    spawned: Sequence[Spawned],
    contested: Container[str],
    now_unix_ms: int,
) -> list[TxnOp]:
    """Return the operations for the jobs of one parent.

    Args:
        places: the keys of the space.
        parent: the job that ends.
        spawned: its jobs. Those of another group belong to a later stage, and wait for that stage.
        contested: unique keys that earlier verdicts of the same transaction spawn.
        now_unix_ms: the current time.
    """
    now: list[NewJob] = []
    staged: dict[object, NewJob] = {}
    for at, new in enumerate(map(_new_job, spawned)):
        if new.job.group in ("", parent.group):
            now.append(new)
            continue
        page = (new.job.group, new.job.unique or at)
        if page not in staged or new.when_taken.prefers_later:
            staged[page] = new
    steps: list[TxnOp] = []
    own = {parent.unique}
    for new in merged(now).values():
        if unique := new.job.unique:
            is_contested = unique in own or unique in contested
            steps.append(spawning(places, new, now_unix_ms, is_contested=is_contested))
            own.add(unique)
        else:
            behind_limit = placing(places, limited(new), now_unix_ms).nested()
            steps.append(placing(places, new, now_unix_ms).nested(behind_limit))
    for new in staged.values():
        steps.append(adding(places, new.queue, new.priority, new.job, new.when_taken))
    return steps


def _new_job(spawned: Spawned) -> NewJob:
    job = decode_job(spawned.value)
    assert job is not None, "a child encoded it"
    return NewJob(spawned.queue, job, spawned.priority, spawned.when_taken, spawned.wait_max_ms)
