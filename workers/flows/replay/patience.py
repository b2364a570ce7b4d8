"""Decides how long a function keeps its slot while it waits for a running job.

A suspended function is later replayed from the top, so a loop over children would have a quadratic
cost. The longer its journal is, the longer a function therefore waits before it is suspended.

- A function with a short journal never waits, because its replay is cheap.
- Neither does one with `limits`, which other jobs may need, or with a time limit for each run.
- A run stops waiting after some seconds, so that it delays no reload or drain of its worker for
  long. That period also grows with the journal, and replays take only a small part of it.

A function waits from 30 records on: for 1 ms per record, and at most a second. One with several
tasks does not wait.
"""

from coord.workers.flows.messages import Answer, AwaitJob
from coord.workers.flows.replay.effects import FLUSH, Effects, Wait
from coord.workers.flows.replay.run import Run

RECORDS_MIN = 30  # a child has three records
MS_PER_RECORD = 1  # about ten times as long as its replay takes
WAIT_MS_MAX = 1_000
PERIOD_MS_MIN = 5_000
JOBS_MAX = 16  # of one call; all are read again whenever one has ended


class Patience:
    """The waits of one run."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._period_end_unix_ms = 0

    def wait_in_slot(self, wait: Wait) -> Effects[bool]:
        """Wait for one of the jobs without suspending; return whether its run has ended in time."""
        jobs, *alternatives = wait.jobs
        if alternatives or len(jobs) > JOBS_MAX or not self._may_wait():
            return False
        run = self._run
        now_unix_ms = run.now_unix_ms()
        worth_ms = len(run.journal.records) * MS_PER_RECORD
        if not self._period_end_unix_ms:
            self._period_end_unix_ms = now_unix_ms + max(worth_ms, PERIOD_MS_MIN)
        until_unix_ms = min(now_unix_ms + min(worth_ms, WAIT_MS_MAX), self._period_end_unix_ms)
        until_unix_ms = min(until_unix_ms, wait.due_unix_ms or until_unix_ms)
        if until_unix_ms <= now_unix_ms:
            return False
        if run.journal.must_send:  # clients must see a published state during the wait
            yield FLUSH
        answer: Answer = yield AwaitJob(jobs[0], until_unix_ms)
        return answer.is_reached

    def _may_wait(self) -> bool:
        run = self._run
        job = run.link.job
        has_limits = job.limits or job.soft_limit_ms or job.hard_limit_ms
        return len(run.journal.records) >= RECORDS_MIN and not (has_limits or run.must_cancel)
