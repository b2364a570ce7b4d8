"""Reports failed jobs to Sentry, and scheduled jobs to Sentry's cron monitors.

A fatal exception is reported where it is raised, because its stack frames are only available there.
Other permanent failures, and the end of each check-in, are reported after the outcome is stored.
Supports `sentry_sdk` 2 and 3.

coord creates a cron monitor with the schedule's rule and time zone, if the rule can be expressed in
whole minutes. With `jitter`, the monitor's `checkin_margin` is the jitter plus one minute. Use
`monitor_config` to add or override settings. A name longer than 50 characters is shortened and ends
in a hash.

The first check-in is sent when the job first starts. The second is sent when its outcome is stored,
and is "ok" only if the job succeeded. If a job ends while it is waiting, Sentry reports a timeout
or a missed run. Schedules that start pipelines do not check in.
"""

import hashlib
import math
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Any

import msgspec
import sentry_sdk
from sentry_sdk.crons import capture_checkin
from sentry_sdk.utils import current_stacktrace, event_from_exception

from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.errors import SoftLimitExceeded
from coord.workers.functions.call import Call
from coord.workers.functions.context import Context, Retry, Suspension
from coord.workers.functions.hooks import EndedJob, Hooks, Loss, RunningStep
from coord.workers.jobs.calls.checks import ATTEMPTS_DEFAULT
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.encoded import describe_encoded_args, describe_encoded_values
from coord.workers.jobs.fields.headers import SCHEDULE_JITTER, SCHEDULE_RULE, trace_id_of
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.job import Job, JobId, own_args, wait_ms
from coord.workers.jobs.states import State
from coord.workers.schedules.schedule import Cron, Every, ScheduleRule
from coord.workers.timetable.cron_syntax import debian_line

__all__ = ["Sentry"]
_FLUSH_S = 1.5  # within a stopping worker's time for hooks
_MINUTE_MS = 60_000
_CRON_FIELDS = 5
_SLUG_CHARS_MAX = 50
_WAITS_SUMMED = 100  # of a job's backoff; later ones count as the longest
_IS_VERSION_2 = sentry_sdk.VERSION.startswith("2.")
_WITHOUT_ATTACHED_STACK = ("type", "exception", "stacktrace", "threads")
# Their frames pass arguments and results along.
_PLUMBING = ("coord.", "asgiref.", "asyncio.", "concurrent.", "contextlib.", "django.dispatch.")


class Sentry(Hooks):
    """Sends an event for each dead or suspended job, and each permanently failed step.

    The event is tagged with the job's name, queue, ID and attempt number.
    """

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
            every_attempt: also report failed attempts that will be retried.
            expected: also report NoRetry and the errors in `no_retry_for`.
            arguments: add the arguments of the job, which may contain personal data.
            monitors: the schedules that check in to the Sentry cron monitor of the same name; True
                for all schedules.
            monitor_config: further settings of those monitors, such as `checkin_margin`.
        """
        self._every_attempt = every_attempt
        self._expected = expected
        self._arguments = arguments
        self._monitors = {monitors} if isinstance(monitors, str) else monitors
        self._monitor_config = dict(monitor_config or {})

    def before_enqueue(self, call: Call[object]) -> Call[object]:
        """See Hooks: the job continues the trace of its caller."""
        if not sentry_sdk.is_initialized() or not (parent := sentry_sdk.get_traceparent()):
            return call
        given = call.options.headers.get("baggage", "").split(",")
        others = (
            baggage_member
            for baggage_member in given
            if not baggage_member.strip().startswith("sentry-")
        )
        baggage = ",".join(filter(None, (*others, sentry_sdk.get_baggage())))
        return call.with_headers({"sentry-trace": parent, "baggage": baggage})

    @contextmanager
    def around_run(self, context: Context) -> Iterator[None]:
        """See Hooks."""
        job_id = JobId.parse(context._stored_id)
        job = context.job
        control_flow = None
        with self._scope(job_id, job, context.attempt) as scope, _span(job_id, job):
            if context.attempt == 1 and not job.was_started:
                self._check_in(job_id, job, "in_progress")
            try:
                yield
            except BaseException as error:
                if context.is_failure(error):
                    self._report(context, scope, error)
                    raise
                if isinstance(error, Suspension) and error.is_new:
                    _report_suspension(context, scope, error)
                control_flow = error  # a snooze or a stop must not mark the span as failed
        if control_flow is not None:
            raise control_flow

    @contextmanager
    def around_step(self, context: Context, step: RunningStep) -> Iterator[None]:
        """See Hooks."""
        control_flow = None
        with _step_span(step):
            try:
                yield
            except BaseException as error:
                if context.is_failure(error):
                    self._report_step(context, step, error)
                    raise
                control_flow = error
        if control_flow is not None:
            raise control_flow

    def after_loss(self, loss: Loss) -> None:
        """See Hooks."""
        if self._every_attempt and not loss.is_fatal:
            with self._scope(loss.id, loss.job, loss.attempt) as scope:
                _capture_cause(scope, loss.job, loss.cause)

    def after_outcome(self, ended: EndedJob) -> None:
        """See Hooks."""
        job = ended.job
        is_unreported = ended.state is State.DEAD and __name__ not in ended.reported_by
        if is_unreported or SCHEDULE_RULE in job.headers:
            with self._scope(ended.id, job, ended.attempt) as scope:
                if is_unreported and cause_codes.code_of(ended) == cause_codes.BAD_ARGUMENTS:
                    _capture_cause(scope, job, "bad arguments")  # the details may quote a value
                elif is_unreported:
                    _capture_cause(scope, job, ended.cause)
                status = "ok" if ended.state is State.DONE else "error"
                self._check_in(ended.id, job, status, ended.took.total_seconds() or None)

    @contextmanager
    def around_process(self) -> Iterator[None]:
        """Flush buffered events before the process exits; see Hooks."""
        try:
            yield
        finally:
            sentry_sdk.flush(_FLUSH_S)

    def _is_wanted(self, context: Context, error: BaseException) -> bool:
        is_bare_retry = isinstance(error, Retry) and not (
            error.cause or error.__cause__ or error.__context__
        )
        # A patient job would otherwise fail unnoticed for six hours.
        is_fifth_failure = context.job.backoff.patient and context.attempt == ATTEMPTS_DEFAULT
        return (
            context.is_fatal(error)
            or is_fifth_failure
            or (self._every_attempt and not is_bare_retry)
        )

    def _report_step(self, context: Context, step: RunningStep, error: BaseException) -> None:
        is_repeated = context.attempt > context.max_attempts  # by a function that is suspended
        if not self._is_wanted(context, error) or (is_repeated and not self._every_attempt):
            return
        if self._expected or not context.is_expected(error):
            with sentry_sdk.new_scope() as scope:
                scope.set_tag("coord.step.name", step.name)
                scope.set_tag("coord.step.attempt", str(context.attempt))
                _capture(error)
            context._reported_by.add(f"{__name__} {type(error).__name__}")

    def _report(self, context: Context, scope: Any, error: BaseException) -> None:
        if not self._is_wanted(context, error):
            return
        if self._expected or not context.is_expected(error):
            if isinstance(error, SoftLimitExceeded):  # it strikes at any line
                scope.fingerprint = ["coord", "soft limit", context.name]
            _capture(error)
        context._reported_by.add(__name__)

    @contextmanager
    def _scope(self, job_id: JobId, job: Job, attempt: int) -> Iterator[Any]:
        with sentry_sdk.isolation_scope() as scope:
            scope.clear_breadcrumbs()
            # Also for the events of other integrations, such as that for logging.
            scope.add_event_processor(_without_plumbing_variables)
            sentry_sdk.continue_trace(dict(job.headers))
            tags = {"name": job.name, "queue": job_id.queue, "id": job_id, "attempt": attempt}
            for name, value in tags.items():
                scope.set_tag(f"coord.job.{name}", str(value))
            if trace_id := trace_id_of(job.headers):
                scope.set_tag("coord.job.trace_id", trace_id)
            about: dict[str, object] = {"attempts_max": job.attempts_max, "tags": list(job.tags)}
            if self._arguments:
                about["arguments"] = describe_encoded_args(own_args(job.args))
            scope.set_context("job", about)
            yield scope

    def _check_in(self, job_id: JobId, job: Job, status: str, took_s: float | None = None) -> None:
        names = (tag.removeprefix("schedule:") for tag in job.tags if tag.startswith("schedule:"))
        name = next(names, "") if SCHEDULE_RULE in job.headers else ""
        wanted = self._monitors if isinstance(self._monitors, bool) else name in self._monitors
        if name and wanted:
            config = _config_of(job)
            capture_checkin(
                monitor_slug=_slug(name),
                # The same in every process that has an attempt of this job.
                check_in_id=hashlib.sha256(f"{job_id} {job.created_unix_ms}".encode()).hexdigest()[
                    :32
                ],
                status=status,
                duration=took_s,
                monitor_config=config and config | self._monitor_config,
            )


def _slug(name: str) -> str:
    """Return the name of a schedule's monitor. Paths of tasks often differ only at the end."""
    slug = re.sub(r"[^a-z0-9_-]", "-", name.lower())
    if len(slug) <= _SLUG_CHARS_MAX:
        return slug
    suffix = "-" + hashlib.sha256(name.encode()).hexdigest()[:8]
    return slug[: _SLUG_CHARS_MAX - len(suffix)] + suffix


def _span(job_id: JobId, job: Job) -> AbstractContextManager[Any]:
    """Return the span of an attempt, within the trace of its job."""
    data = {"messaging.message.id": str(job_id), "messaging.destination.name": job_id.queue}
    span: AbstractContextManager[Any]
    if _IS_VERSION_2:
        transaction = sentry_sdk.continue_trace(
            dict(job.headers), "queue.process", job.name, "task"
        )
        for name, value in data.items():
            transaction.set_data(name, value)
        span = sentry_sdk.start_transaction(transaction)
    else:
        data["sentry.op"] = "queue.process"
        span = sentry_sdk.start_span(name=job.name, attributes=data, parent_span=None)
    return span


def _step_span(step: RunningStep) -> AbstractContextManager[Any]:
    given: dict[str, Any] = (
        {"op": "step"} if _IS_VERSION_2 else {"attributes": {"sentry.op": "step"}}
    )
    span: AbstractContextManager[Any] = sentry_sdk.start_span(name=step.label, **given)
    return span


def _report_suspension(context: Context, scope: Any, suspension: Suspension) -> None:
    scope.set_tag("coord.job.suspended", "true")
    if (error := suspension.__cause__) is None:
        scope.fingerprint = ["coord", suspension.cause, context.name]
        sentry_sdk.capture_message(f"job {context.name} is suspended: {suspension.cause}", "error")
    elif f"{__name__} {getattr(error, 'kind', type(error).__name__)}" not in context._reported_by:
        _capture(error)  # unless its step has just reported it


def _without_plumbing_variables(event: dict[str, Any], hint: object) -> dict[str, Any]:
    """Remove local variables from the frames of coord and its libraries; they hold arguments."""
    options = sentry_sdk.get_client().options
    if options["attach_stacktrace"] and event.keys().isdisjoint(_WITHOUT_ATTACHED_STACK):
        # The SDK would attach it after all processors, with the variables of every frame.
        names = ("max_value_length", "include_local_variables")[: 2 if _IS_VERSION_2 else 1]
        stack = current_stacktrace(**{name: options[name] for name in names})
        event["threads"] = {"values": [{"stacktrace": stack, "crashed": False, "current": True}]}
    for part in ("exception", "threads"):
        for exception_or_thread in event.get(part, {}).get("values", ()):
            for frame in (exception_or_thread.get("stacktrace") or {}).get("frames", ()):
                if f"{frame.get('module')}.".startswith(_PLUMBING):
                    frame.pop("vars", None)
    return event


def _capture_cause(scope: Any, job: Job, cause: str) -> None:
    """Report a failure of which there is no exception."""
    text = describe_encoded_values(headline(cause))
    kind = re.split(r"[:,\d]", text)[0].strip()
    scope.fingerprint = ["coord", kind, job.name]
    sentry_sdk.capture_message(f"job {job.name}: {text}", "error")


def _runtime_ms(job: Job) -> int:
    """Return the longest time from the first start of a job to its end; 0 if it has no limit."""
    if job.total_limit_ms or not job.hard_limit_ms:
        return job.total_limit_ms
    summed = min(job.attempts_max, _WAITS_SUMMED)
    waits_ms = sum(wait_ms(job.backoff, attempt, lambda: 0) for attempt in range(1, summed))
    waits_ms += (job.attempts_max - summed) * job.backoff.max_ms
    return job.hard_limit_ms * job.attempts_max + waits_ms


def _capture(error: BaseException) -> None:
    given: dict[str, Any] = {"mechanism": {"type": "coord", "handled": False}}
    if _IS_VERSION_2:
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
    limit_ms = _runtime_ms(job)
    config: dict[str, Any] = {"max_runtime": math.ceil(limit_ms / _MINUTE_MS)} if limit_ms else {}
    if (jitter_ms := job.headers.get(SCHEDULE_JITTER, "")).isdecimal():
        config["checkin_margin"] = math.ceil(int(jitter_ms) / _MINUTE_MS) + 1  # Sentry's own is 1
    if isinstance(rule, Cron) and len(rule.line.split()) <= _CRON_FIELDS:
        line = debian_line(rule.line)
        return config | {"schedule": {"type": "crontab", "value": line}, "timezone": rule.zone}
    if isinstance(rule, Every) and rule.interval_ms % _MINUTE_MS == 0:
        minutes = rule.interval_ms // _MINUTE_MS
        return config | {"schedule": {"type": "interval", "value": minutes, "unit": "minute"}}
    return None
