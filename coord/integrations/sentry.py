"""Reports failed jobs to Sentry, and the jobs of schedules to its cron monitors.

It works with versions 2 and 3 of `sentry_sdk`. Traces are left to OpenTelemetry.
"""

import hashlib
import math
import re
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import msgspec
import sentry_sdk
from sentry_sdk.crons import capture_checkin
from sentry_sdk.utils import event_from_exception

from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.app.context import Context, Retry
from coord.workers.app.hooks import Hooks, Loss
from coord.workers.errors import SoftLimitExceeded
from coord.workers.jobs.encoded import described_args
from coord.workers.jobs.headers import SCHEDULE_RULE, trace_id_of
from coord.workers.jobs.job import Job, JobId, own_args
from coord.workers.schedules.schedule import Cron, Every, ScheduleRule
from coord.workers.schedules.times import debian_line

__all__ = ["Sentry"]
_FLUSH_S = 1.5  # within a stopping worker's time for hooks
_MINUTE_MS = 60_000
_CRON_FIELDS = 5


class Sentry(Hooks):
    """Sends one event for each dead job, with its name, queue, id and attempt as tags."""

    def __init__(
        self,
        *,
        every_attempt: bool = False,
        expected: bool = False,
        arguments: bool = False,
        monitors: bool | Collection[str] = False,
        monitor_config: Mapping[str, Any] | None = None,
    ) -> None:
        """Choose what to report; call `sentry_sdk.init` as usual.

        Args:
            every_attempt: also failed attempts that are followed by another.
            expected: also NoRetry and the errors in `no_retry_for`.
            arguments: add the arguments of the job, which may be personal data.
            monitors: the schedules that check in at a cron monitor of their name; True for all.
            monitor_config: further settings of those monitors, such as `checkin_margin`.
        """
        self._every_attempt, self._expected, self._arguments = every_attempt, expected, arguments
        self._monitors = {monitors} if isinstance(monitors, str) else monitors
        self._monitor_config = dict(monitor_config or {})

    @contextmanager
    def around_run(self, context: Context) -> Iterator[None]:
        """See Hooks."""
        job_id, job = JobId.parse(context.id), context.job
        with self._scope(job_id, job, context.attempt) as scope:
            if context.attempt == 1 and not job.was_started:
                self._check_in(job_id, job, "in_progress")
            began_s = time.monotonic()
            try:
                yield
            except BaseException as error:
                is_fatal = context.is_fatal(error)
                if self._is_wanted(context, error) and (is_fatal or self._every_attempt):
                    if isinstance(error, SoftLimitExceeded):  # it strikes at any line
                        scope.fingerprint = ["coord", "soft limit", job.name]
                    _capture(error)
                if is_fatal:
                    self._check_in(job_id, job, "error", time.monotonic() - began_s)
                raise
            self._check_in(job_id, job, "ok", time.monotonic() - began_s)

    def after_loss(self, loss: Loss) -> None:
        """See Hooks."""
        with self._scope(loss.id, loss.job, loss.attempt) as scope:
            if loss.is_fatal or self._every_attempt:
                scope.fingerprint = ["coord", "lost", loss.job.name]
                sentry_sdk.capture_message(f"job {loss.job.name}: {loss.cause}", "error")
            if loss.is_fatal:
                self._check_in(loss.id, loss.job, "error")

    @contextmanager
    def around_process(self) -> Iterator[None]:
        """See Hooks: buffered events leave before the process ends."""
        try:
            yield
        finally:
            sentry_sdk.flush(_FLUSH_S)

    def _is_wanted(self, context: Context, error: BaseException) -> bool:
        if isinstance(error, Retry) and not (error.cause or error.__cause__ or error.__context__):
            return False
        return context.is_failure(error) and (self._expected or not context.is_expected(error))

    @contextmanager
    def _scope(self, job_id: JobId, job: Job, attempt: int) -> Iterator[Any]:
        with sentry_sdk.isolation_scope() as scope:
            scope.clear_breadcrumbs()
            tags = {"name": job.name, "queue": job_id.queue, "id": job_id, "attempt": attempt}
            for name, value in tags.items():
                scope.set_tag(f"coord.job.{name}", str(value))
            if trace_id := trace_id_of(job.headers):
                scope.set_tag("coord.job.trace_id", trace_id)
            about: dict[str, object] = {"attempts_max": job.attempts_max, "tags": list(job.tags)}
            if self._arguments:
                about["arguments"] = described_args(own_args(job.args))
            scope.set_context("job", about)
            yield scope

    def _check_in(self, job_id: JobId, job: Job, status: str, took_s: float | None = None) -> None:
        names = (tag.removeprefix("schedule:") for tag in job.tags if tag.startswith("schedule:"))
        name = next(names, "") if SCHEDULE_RULE in job.headers else ""
        wanted = self._monitors if isinstance(self._monitors, bool) else name in self._monitors
        if name and wanted:
            config = _config_of(job)
            capture_checkin(
                monitor_slug=re.sub(r"[^a-z0-9_-]", "-", name.lower())[:50],
                # The same in every process that has an attempt of this job.
                check_in_id=hashlib.sha256(f"{job_id} {job.created_unix_ms}".encode()).hexdigest()[
                    :32
                ],
                status=status,
                duration=took_s,
                monitor_config=config and config | self._monitor_config,
            )


def _capture(error: BaseException) -> None:
    given: dict[str, Any] = {"mechanism": {"type": "coord", "handled": False}}
    if sentry_sdk.VERSION.startswith("2."):
        given["client_options"] = sentry_sdk.get_client().options
    sentry_sdk.capture_event(*event_from_exception(error, **given))


def _config_of(job: Job) -> dict[str, Any] | None:
    """Return the settings of a monitor; None for a rule that Sentry cannot express."""
    try:
        rule: ScheduleRule = msgspec.json.decode(job.headers[SCHEDULE_RULE], type=ScheduleRule)
    except UNREADABLE:
        return None
    if rule.calendar is not None:  # Sentry would report each day off as missed
        return None
    limit_ms = job.total_limit_ms or job.hard_limit_ms * job.attempts_max
    config: dict[str, Any] = {"max_runtime": math.ceil(limit_ms / _MINUTE_MS)} if limit_ms else {}
    if isinstance(rule, Cron) and len(rule.line.split()) <= _CRON_FIELDS:
        line = debian_line(rule.line)
        return config | {"schedule": {"type": "crontab", "value": line}, "timezone": rule.zone}
    if isinstance(rule, Every) and rule.interval_ms % _MINUTE_MS == 0:
        minutes = rule.interval_ms // _MINUTE_MS
        return config | {"schedule": {"type": "interval", "value": minutes, "unit": "minute"}}
    return None
