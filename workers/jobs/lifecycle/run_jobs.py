"""The index of the jobs that a schedule's run has spawned, and the keys of fan-outs. No I/O.

Under ``group/@spawned/``, where RUN is SCHEDULE/NUMBER-DUE:

    job/RUN/open/ID       has not ended
    job/RUN/retrying/ID   has not ended, and has failed before         value: its error
    job/RUN/dead/ID       is dead                                      value: its error
    job/RUN/failed/ID     has expired, or was cancelled after a start  value: Job
    job/RUN/stopped/ID    was cancelled by a stop, between attempts    value: Job
    job/RUN/cancelled/ID  was cancelled for another reason
    job/RUN/pace          where the estimate of the time left begins   value: Pace
    job/RUN/continued     the last continuation after a stop           value: Unix ms
    added/RUN/SEQ         jobs were spawned                            value: Added
    stop/RUN              no job of the run may start                  value: the reason
    resume/RUN/KIND       the steward is to enqueue the "stopped" or the "failed" jobs again
    fan-out/RUN/ID        jobs that job ID has spawned wait in pages   value: FanOut
    call/SCHEDULE/HASH    the latest run in which this call keeps failing   value: its DUE
    page/ID/TOKEN/N       such a page; see `operations.fan_outs`

The transaction that changes a job also changes its entry. A job that succeeds leaves none, so the
successes are the added jobs without an entry. RUN is empty for a fan-out outside a schedule's run.
"""

from typing import Literal

import msgspec
from attrs import frozen

from coord.client import ops
from coord.protocol.requests import Put, TxnOp
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.tracebacks import short_headline
from coord.workers.jobs.job import Job, JobOutcome, encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.error_kinds import last_failure
from coord.workers.jobs.run_info import ERROR_CHARS_MAX, run_of
from coord.workers.jobs.states import State

EntryKind = Literal["open", "retrying", "dead", "failed", "stopped", "cancelled"]
ResumeKind = Literal["stopped", "failed"]
ENDED_KINDS: tuple[EntryKind, ...] = ("dead", "failed", "stopped", "cancelled")


class Added(msgspec.Struct, frozen=True):
    """A number of jobs that were spawned for a run, and when the first of them was."""

    jobs: int
    unix_ms: int


class Pace(msgspec.Struct, frozen=True):
    """When a run was last resumed, and how many of its jobs were waiting then."""

    waiting: int
    unix_ms: int


class FanOut(msgspec.Struct, frozen=True, omit_defaults=True):
    """The jobs of one parent that are not enqueued yet.

    Attributes:
        waiting: their number.
        pages: the number of all pages.
        functions: the names of the job functions in each queue.
        is_uniform: whether all jobs wait in one line, so that they start in their order anyway.
        group: the group that waits for them; "" for none.
        parent, token: the job that has spawned them, and its claim.
        page, batch, item: the position of the next job.
    """

    waiting: int
    pages: int
    functions: dict[str, set[str]]
    is_uniform: bool = False
    group: str = ""
    parent: str = ""
    token: int = 0
    page: int = 0
    batch: int = 0
    item: int = 0


def decode_fan_out(value: bytes) -> FanOut:
    """Decode a stored fan-out."""
    return msgspec.json.decode(value, type=FanOut)


def run_key(schedule: str, number: int, due_unix_ms: int) -> str:
    """Return the name of a run in keys. Numbers restart if a schedule expires and is set again."""
    return f"{schedule}/{number:016x}-{max(due_unix_ms, 0):x}"


def parse_run_key(run: str) -> tuple[str, int]:
    """Return the schedule and the number of a `run_key`."""
    schedule, _, rest = run.partition("/")
    return schedule, int(rest[:16], 16)


def run_key_of(parent: Job) -> str:
    """Return the run that counts the jobs that `parent` spawns; "" for none or for a pipeline."""
    run = None if parent.is_staged else run_of(parent)
    return run_key(run.schedule, run.number, run.due_unix_ms) if run and run.schedule else ""


@frozen
class SpawnedKeys:
    """The keys that the module's docstring lists."""

    places: Places

    def folder(self, name: Literal["job", "added", "stop", "resume", "fan-out", "page"]) -> bytes:
        """Return the prefix of one kind of keys, for all runs."""
        return self.places.spawned + name.encode() + b"/"

    def index(self, run: str) -> bytes:
        """Return the prefix of all entries of a run."""
        return self.folder("job") + run.encode() + b"/"

    def entries(self, run: str, kind: EntryKind) -> bytes:
        """Return the prefix of one kind of entries."""
        return self.index(run) + kind.encode() + b"/"

    def pace(self, run: str) -> bytes:
        """Return the key of a run's `Pace`."""
        return self.index(run) + b"pace"

    def continued(self, run: str) -> bytes:
        """Return the key with the time at which a stopped run was last continued."""
        return self.index(run) + b"continued"

    def added(self, run: str) -> bytes:
        """Return the prefix of a run's `Added` records."""
        return self.folder("added") + run.encode() + b"/"

    def stop(self, run: str) -> bytes:
        """Return the key that exists while a run is stopped."""
        return self.folder("stop") + run.encode()

    def resume(self, run: str, kind: ResumeKind) -> bytes:
        """Return the key that asks the steward to enqueue some jobs of a run again."""
        return self.folder("resume") + f"{run}/{kind}".encode()

    def fan_outs(self, run: str) -> bytes:
        """Return the prefix of a run's fan-outs."""
        return self.folder("fan-out") + run.encode() + b"/"

    def pages(self, parent: str, token: int) -> bytes:
        """Return the prefix of the pages that a job has spawned under one claim."""
        return self.folder("page") + f"{parent}/{token:016x}/".encode()

    def call(self, schedule: str, digest: str) -> bytes:
        """Return the key, under a lease, with the latest run in which a call keeps failing."""
        return self.places.spawned + f"call/{schedule}/{digest}".encode()

    def run_in(self, key: bytes) -> str:
        """Return the run that a key belongs to, which must not be that of a page."""
        _, schedule, number, *_ = key.removeprefix(self.places.spawned).decode().split("/")
        return f"{schedule}/{number}" if schedule else ""


def with_new_expiry(job: Job, resumed_unix_ms: int) -> Job:
    """Return a job whose `expires_after` counts from when a person has resumed its run."""
    if not job.expires_unix_ms or resumed_unix_ms <= job.created_unix_ms:
        return job
    expires_unix_ms = resumed_unix_ms + job.expires_unix_ms - job.created_unix_ms
    return msgspec.structs.replace(
        job, created_unix_ms=resumed_unix_ms, expires_unix_ms=expires_unix_ms
    )


def build_added_op(places: Places, run: str, jobs: int, now_unix_ms: int) -> Put:
    """Build the operation that adds jobs to a run's total."""
    record = msgspec.json.encode(Added(jobs, now_unix_ms))
    return ops.put(SpawnedKeys(places).added(run), record, sequence=True)


def build_open_op(places: Places, job: Job, id_stem: bytes) -> Put:
    """Build the entry of the job that the preceding sequenced put creates."""
    return ops.put(open_key(places, job, id_stem), same_sequence=True)


def open_key(places: Places, job: Job, encoded_id: bytes) -> bytes:
    """Return the key that says that a job has not ended."""
    return SpawnedKeys(places).entries(job._spawned_in, "open") + encoded_id


def build_retrying_op(places: Places, encoded_id: bytes, job: Job) -> TxnOp:
    """Build the operation that records the last error of a job that waits for a retry."""
    key = SpawnedKeys(places).entries(job._spawned_in, "retrying") + encoded_id
    put = ops.put(key, short_headline(last_failure(job).cause, ERROR_CHARS_MAX))
    return ops.txn([ops.exists(open_key(places, job, encoded_id))], [put])


def build_withdraw_ops(places: Places, encoded_id: bytes, job: Job) -> list[TxnOp]:
    """Build the operations that delete the entries of an unfinished job."""
    keys = SpawnedKeys(places)
    kinds: tuple[EntryKind, ...] = ("open", "retrying")
    return [ops.delete(keys.entries(job._spawned_in, kind) + encoded_id) for kind in kinds]


def build_end_op(places: Places, encoded_id: bytes, job: Job, outcome: JobOutcome) -> TxnOp:
    """Build the operation that replaces the entries of a job that ends."""
    keys = SpawnedKeys(places)
    run = job._spawned_in
    steps = build_withdraw_ops(places, encoded_id, job)
    if outcome.state is not State.DONE:
        kind, value = _describe_failure(job, outcome)
        steps.append(ops.put(keys.entries(run, kind) + encoded_id, value))
    return ops.txn([ops.exists(open_key(places, job, encoded_id))], steps)


def _describe_failure(job: Job, outcome: JobOutcome) -> tuple[EntryKind, bytes]:
    if outcome.state is State.DEAD:
        return "dead", short_headline(outcome.cause, ERROR_CHARS_MAX).encode(errors="replace")
    # A job that was interrupted may have had its effect, so continuing the run must not repeat it.
    if outcome.state is State.EXPIRED or outcome.started_unix_ms:
        kind: EntryKind = "failed"
    else:
        kind = "stopped" if outcome.cause_code == cause_codes.RUN_STOPPED else "cancelled"
    if kind == "cancelled" or job.is_durable:  # which has undone its work, and has no journal
        return "cancelled", b""
    return kind, _encode_copy(job)


def _encode_copy(job: Job) -> bytes:
    return encode_job(msgspec.structs.replace(job, history=()))


def build_cancel_dead_op(places: Places, encoded_id: bytes, job: Job) -> TxnOp:
    """Build the operation that keeps a dead job for a retry of its run, when it is cancelled."""
    keys = SpawnedKeys(places)
    dead_key = keys.entries(job._spawned_in, "dead") + encoded_id
    keep = ops.put(keys.entries(job._spawned_in, "failed") + encoded_id, _encode_copy(job))
    return ops.txn([ops.exists(dead_key)], [ops.delete(dead_key), keep])


def build_reopen_op(places: Places, encoded_id: bytes, job: Job) -> TxnOp:
    """Build the operation for an ended job that is enqueued again, unless its run is forgotten."""
    keys = SpawnedKeys(places)
    run = job._spawned_in
    deletes = [ops.delete(keys.entries(run, kind) + encoded_id) for kind in ENDED_KINDS]
    is_forgotten = ops.missing(keys.added(run), prefix=True)
    return ops.txn([is_forgotten], (), [*deletes, ops.put(open_key(places, job, encoded_id))])
