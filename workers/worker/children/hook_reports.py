"""Sends lost attempts and stored outcomes to a child, which calls the application's hooks."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress

from coord.workers.child_protocol import (
    Loaded,
    Lost,
    OutcomeStored,
)
from coord.workers.jobs.states import State
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.held_job import NO_JOB, HeldJob

LOSSES_MAX = 10_000  # reports that may wait for a child; beyond that, the oldest are dropped
REPORT_S = 10.0  # how long a stopping worker waits for a child to tell its hooks


class HookReports:
    """The reports that are waiting for a child to become ready."""

    def __init__(
        self,
        children: Sequence[ChildProcess],
        get_application: Callable[[], Loaded],
        now_unix_ms: Callable[[], int],
    ) -> None:
        self._children = children
        self._get_application = get_application
        self._now_unix_ms = now_unix_ms
        self._reports: deque[Lost | OutcomeStored] = deque(maxlen=LOSSES_MAX)
        self._reports_sent = asyncio.Event()

    def report_loss(self, held: HeldJob, attempt: int, cause: str, *, is_fatal: bool) -> None:
        """Tell the application's hooks of a lost attempt, as soon as a child is ready."""
        if self._get_application().hears_losses:
            self._reports.append(Lost(str(held.id), held.kv.value, attempt, cause, is_fatal))
            self.send()

    def report_outcomes(
        self, jobs: Sequence[HeldJob], state: State, cause: str, cause_code: str
    ) -> None:
        """Tell the application's hooks of stored outcomes, as soon as a child is ready."""
        if not self._get_application().handles_outcomes:
            return
        now_unix_ms = self._now_unix_ms()
        for held in (held for held in jobs if held.job.name != NO_JOB):
            took_ms = now_unix_ms - held.started_unix_ms if held.started_unix_ms else 0
            attempt = min(held.attempt, held.job.attempts_max)
            self._reports.append(
                OutcomeStored(
                    str(held.id),
                    held.kv.value,
                    state,
                    attempt,
                    cause,
                    took_ms,
                    held.reported_by,
                    cause_code,
                )
            )
        self.send()

    def send(self) -> None:
        """Send the waiting reports, if a child is ready."""
        ready_children = [child for child in self._children if child.is_ready]
        if ready_children and self._reports:
            # A child that runs one job at a time would call the hooks only after that job.
            receiver = min(
                ready_children, key=lambda child: not child.concurrent and bool(child.assigned)
            )
            receiver.send(self._reports)
            self._reports.clear()
            self._reports_sent.set()

    async def flush(self) -> None:
        """Wait until the reports are sent, but no longer than REPORT_S."""
        if self._reports:  # the last child was killed, and its replacement is starting
            self._reports_sent.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._reports_sent.wait(), REPORT_S)
