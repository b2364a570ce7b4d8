"""Lifecycle events, and the operation that writes one together with its cause. No I/O.

The event log is a transactional outbox: an event exists if and only if its outcome was stored.
`coord.workers.events` has the subscriptions, and turns each event into jobs for its handlers.

A custom role that ends or cancels jobs needs write access to `log/event/` in the space. The
built-in roles have this access for the jobs that they can cancel. Without it, the call is rejected,
unless the role can read `subscription/` and no handler is subscribed.
"""

from datetime import UTC, datetime
from enum import StrEnum

import msgspec

from coord.client import ops
from coord.protocol.requests import Txn
from coord.workers.jobs.job import Job, JobId, JobOutcome
from coord.workers.jobs.keys import Places
lazy from coord.workers.jobs.fields.tracebacks import headline
lazy from coord.workers.jobs.run_info import RunInfo, run_of

CAUSE_CHARS_MAX = 500  # one transaction can end hundreds of jobs


class EventType(StrEnum):
    """The type of a `LifecycleEvent`."""

    JOB_DONE = "job.done"
    JOB_DEAD = "job.dead"
    JOB_CANCELLED = "job.cancelled"
    JOB_EXPIRED = "job.expired"
    PIPELINE_DONE = "pipeline.done"
    PIPELINE_FAILED = "pipeline.failed"
    PIPELINE_CANCELLED = "pipeline.cancelled"
    DEADLINE_MISSED = "deadline.missed"
    SCHEDULE_SKIPPED = "schedule.skipped"
    GATE_FAILED = "gate.failed"


class LifecycleEvent(msgspec.Struct, frozen=True):
    """Reports the end of a job or pipeline, or a problem with a schedule or gate.

    It contains no arguments or results.

    Attributes:
        type: what has happened.
        name: the name of the job function, pipeline, schedule or gate.
        subject: the id of the job or pipeline; "" if a late run has none.
        unix_ms: when it happened; see `time`.
        cause: why it did not succeed, in at most 500 characters.
        attempt: the number of a job's last attempt; 0 if it never started.
        schedule: the schedule whose run it belongs to; "" for none.
        due: the scheduled time of that run, with its UTC offset; None if there is no run.
        id: unique in the cluster, and the same each time this event is delivered.
    """

    type: EventType
    name: str
    subject: str = ""
    unix_ms: int = 0
    cause: str = ""
    attempt: int = 0
    schedule: str = ""
    due: datetime | None = None
    id: str = ""

    @property
    def time(self) -> datetime:
        """When the event happened, in UTC."""
        return datetime.fromtimestamp(self.unix_ms / 1000, UTC)

    def __str__(self) -> str:
        subject = f" ({self.subject})" if self.subject else ""
        due = f", due {self.due:%Y-%m-%d %H:%M %z}" if self.due else ""
        cause = f": {self.cause}" if self.cause else ""
        return f"{self.type} {self.name}{subject}{due}{cause}"


def emit(places: Places, event: LifecycleEvent, run: RunInfo | None = None) -> Txn:
    """Return the operation that logs an event of `run`, if anybody subscribes to its type."""
    event = msgspec.structs.replace(event, cause=event.cause[:CAUSE_CHARS_MAX])
    if run is not None:
        event = msgspec.structs.replace(event, schedule=run.schedule, due=run.due)
    no_subscribers = ops.missing(places.subscriptions_to(event.type), prefix=True)
    return Txn(
        (no_subscribers,), (), (ops.put(places.events, msgspec.json.encode(event), sequence=True),)
    )


def emit_job_end(places: Places, job_id: JobId, job: Job, outcome: JobOutcome) -> Txn:
    """Build the operation that logs a job's outcome as an event, if anybody subscribes."""
    event = LifecycleEvent(
        EventType(f"job.{outcome.state.value}"),
        job.name,
        subject=str(job_id),
        unix_ms=outcome.ended_unix_ms,
        cause=headline(outcome.cause),
        attempt=outcome.attempt,
    )
    return emit(places, event, run_of(job))
