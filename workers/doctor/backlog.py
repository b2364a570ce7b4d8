"""Decides whether pending work is stalled. Pure functions.

A backlog is stalled when its oldest item is overdue, and recent successes would not clear it. The
rule does not depend on the cause, which a backlog only carries as text.

When pending work is overdue:

- Ready and parked jobs: after ten minutes, plus a limit's interval or pause. Behind a paused queue,
  after an hour. Immediately if workers are running but none has ever served the queue.
- Jobs behind an order key: an hour after the delay or sleep of its first job. After an hour if that
  job is retrying, its wait ends more than two weeks from now, or 1,000 jobs pile up.
- A function that waits while other jobs of its queue run: after ten minutes without a success, or
  four times the wait of its last successful job, up to a day. After a day if it has never
  succeeded.
- A job or step that is retried for the default six hours: at its fifth failure.
- A function whose jobs or steps all fail: ten minutes after the first failure that follows its last
  success, if attempts were still failing five minutes after that failure.
- Retries that are parked behind a limit: after ten minutes, unless their function has succeeded.
- A job that retries while others of its function succeed: after its `retry_for`, or a day if that
  is longer. Sooner if failing jobs pile up, or none has succeeded for an hour.
- A job that snoozes: after three days and ten snoozes, unless it has a checkpoint, a report of
  progress or a `total_limit`.
- A running job: after its time limit. Otherwise after an hour without new progress, or four times
  its function's longest run. After a day if the function has never succeeded and no job waits.
- Celery tasks: after ten minutes, or a day while a worker holds one.
- Scheduled runs: after ten minutes. Behind an earlier run also one interval, up to an hour.
- A gate's jobs and a pipeline's stages: after the timeout. Otherwise a day beyond the declared
  times, or a gate's last cycles. A filling batch counts as progress.
"""

from collections.abc import Iterable, Iterator

from attrs import frozen

from coord.doctor.finding import Finding, Remedy, Severity, Subject, fix
from coord.durations import span_text
from coord.workers.jobs.job import DAY_MS, Job
from coord.workers.worker_registry import CurrentJob

PATIENCE_MS = 600_000  # longer than a deployment or the start of a machine
HOUR_MS = 3_600_000
WEEKEND_MS = 3 * DAY_MS
HORIZON_MS = 14 * DAY_MS  # within which recent successes must clear a backlog


@frozen
class Backlog:
    """Pending work of a queue, a function, a schedule or another subject.

    Attributes:
        subject, problem, extent, detail, scope, remedy, safe_remedy: as in its `Finding`.
        what: a description, such as "3 jobs have waited".
        since_unix_ms: since when the oldest item has been pending.
        patience_ms: for how long that is normal.
        count: the number of pending items.
        done, added: how many items were recently completed and added, per millisecond.
        why: what holds the oldest back, without user data.
        is_held: whether the wait may be intended, as behind a pause, so that it is only a warning.
        awaits: the subjects whose problems would explain it, such as "steward".
        safe_why: replaces `why` in alerts if it may quote a job's arguments.
        slot_holder: the queue and function of the long-running jobs that the backlog names.
    """

    subject: Subject
    problem: str
    what: str
    since_unix_ms: int
    patience_ms: int = PATIENCE_MS
    count: int = 1
    done: float = 0.0
    added: float = 0.0
    why: str = ""
    remedy: Remedy = ()
    detail: str = ""
    extent: tuple[int, ...] = ()
    is_held: bool = False
    awaits: tuple[str, ...] = ()
    scope: str = ""
    safe_why: str = ""
    safe_remedy: Remedy = ()
    slot_holder: tuple[str, str] | None = None

    @property
    def about(self) -> str:
        """The subject as text."""
        return str(self.subject)

    def is_overdue(self, now_unix_ms: int) -> bool:
        """Tell whether the oldest item has been pending for at least `patience_ms`."""
        return now_unix_ms - self.since_unix_ms >= self.patience_ms

    def is_stalled(self, now_unix_ms: int) -> bool:
        """Tell whether the backlog is overdue, and would not clear within `HORIZON_MS`."""
        return self.is_overdue(now_unix_ms) and (self.done - self.added) * HORIZON_MS < self.count


def stall_findings(backlogs: Iterable[Backlog], now_unix_ms: int) -> Iterator[Finding]:
    """Yield a finding for each stalled backlog.

    The finding is a warning if some work is completed or the wait may be intended, and otherwise an
    error.
    """
    for backlog in backlogs:
        if backlog.is_stalled(now_unix_ms):
            text = f"{backlog.what} for {span_text(max(0, now_unix_ms - backlog.since_unix_ms))}"
            if backlog.done:
                rates = (f"{rate * HOUR_MS:,.1f}" for rate in (backlog.done, backlog.added))
                text += ", with {} completed and {} added per hour".format(*rates)
            severity = Severity.WARNING if backlog.done or backlog.is_held else Severity.ERROR
            yield Finding(
                severity=severity,
                subject=backlog.subject,
                summary=f"{text}: {backlog.why}" if backlog.why else text,
                detail=backlog.detail,
                problem=backlog.problem,
                extent=backlog.extent,
                scope=backlog.scope,
                remedy=backlog.remedy,
                reason=backlog.why,
                safe_summary=f"{text}: {backlog.safe_why}" if backlog.safe_why else "",
                safe_remedy=backlog.safe_remedy,
                count=backlog.count,
            )


def is_progressing(job: CurrentJob, now_unix_ms: int) -> bool:
    """Tell whether a running job has reported progress within the last hour."""
    return now_unix_ms - job.progressed_unix_ms < HOUR_MS


def start_worker_advice(queue: str) -> Remedy:
    """Return the advice to start a worker for a queue."""
    return fix(f"worker start -Q {queue} -A MODULE")


def waiting_since(job: Job) -> int:
    """Return the Unix ms since which a waiting job could have run; 0 if unknown."""
    last_attempt_unix_ms = job.history[-1].ended_unix_ms if job.history else 0
    return max(job.created_unix_ms, job.due_unix_ms, last_attempt_unix_ms)


def waiting_text(count: int, noun: str = "job") -> str:
    """Return a phrase such as "1 job has waited", to which the caller adds a duration."""
    return f"1 {noun} has waited" if count == 1 else f"{count} {noun}s have waited, the oldest"
