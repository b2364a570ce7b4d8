"""Records the runs that have continued after they had given up their overlap lock.

Such a run may overwrite the output of the later runs that have passed it, or add data that they
lacked. These runs therefore become outdated when it succeeds.

    OPENINGS/passed/DUE/PIPELINE   value: "" once the run continues, SUCCEEDED once it has succeeded
"""

from typing import NamedTuple

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.mirror import read_all
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.gating.run_gates import oldest_kept_unix_ms
from coord.workers.pipelines.keys import start_revision

FORMAT_LEVEL = 10
SUCCEEDED = b"done"


class PassedRun(NamedTuple):
    """A successful run that had given up its lock, with the revisions of its start and its end."""

    due_unix_ms: int
    started_revision: int
    ended_revision: int

    def was_passed_by(self, due_unix_ms: int, opened_revision: int) -> bool:
        """Tell whether a run with this scheduled time and opening has passed this one."""
        was_unfinished = self.started_revision < opened_revision < self.ended_revision
        return was_unfinished and due_unix_ms > self.due_unix_ms


def passed_runs_prefix(places: Places, schedule: str) -> bytes:
    """Return the prefix of a schedule's records."""
    return places.openings(schedule) + b"passed/"


def _key(places: Places, schedule: str, due_unix_ms: int, pipeline: str = "") -> bytes:
    return passed_runs_prefix(places, schedule) + f"{due_unix_ms:016x}/{pipeline}".encode()


def build_return_ops(places: Places, pipeline: str, run: RunInfo) -> tuple[TxnOp, ...]:
    """Build the operations that record that a run continues, and delete the expired records."""
    prefix = passed_runs_prefix(places, run.schedule)
    return (
        ops.delete(prefix, range_end=_key(places, run.schedule, oldest_kept_unix_ms(run))),
        ops.put(_key(places, run.schedule, run.due_unix_ms, pipeline)),
    )


def build_success_op(places: Places, pipeline: str, run: RunInfo) -> TxnOp:
    """Build the operation that records the first success of a run, if it has a record."""
    key = _key(places, run.schedule, run.due_unix_ms, pipeline)
    return ops.txn([ops.exists(key), ops.value(key, "==", b"")], [ops.put(key, SUCCEEDED)])


async def read_passed_runs(job_space: JobSpace, schedule: str) -> list[PassedRun]:
    """Return the recorded runs of a schedule that have succeeded."""
    prefix = passed_runs_prefix(job_space.places, schedule)
    records, _ = await read_all(job_space.client, prefix, prefix=True)
    runs = []
    for key, kv in records.items():
        due, _, pipeline = key.removeprefix(prefix).decode().partition("/")
        if kv.value == SUCCEEDED:
            runs.append(PassedRun(int(due, 16), start_revision(pipeline), kv.mod_revision))
    return runs
