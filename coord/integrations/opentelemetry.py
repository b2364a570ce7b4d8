"""Traces and metrics for jobs, following OpenTelemetry's messaging conventions 1.44.

- The enqueue span is also the parent of the attempt, so a request and its jobs form one trace.
  Pipeline jobs, and attempts that start more than an hour after the job was enqueued, start a new
  trace but keep the link. Scheduled jobs have no parent and no link.
- A failed attempt has the status `ERROR` and `error.type`. Snoozes, cancellations and worker
  shutdowns do not count as failures. An attempt that was killed or lost gets a short span with
  `error.type` "lost", and the run of a suspended function has "suspended".
"""

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from opentelemetry import context as otel_context
from opentelemetry import metrics, propagate, trace
from opentelemetry.instrumentation.instrumentor import BaseInstrumentor
from opentelemetry.trace import Link, Span, SpanKind, StatusCode

from coord.version import VERSION
from coord.workers.app.app import App
from coord.workers.functions.call import Call, Sending
from coord.workers.functions.context import Context, Suspension
from coord.workers.functions.hooks import Hooks, Loss, RunningStep
from coord.workers.jobs.job import Job, JobId

__all__ = ["CoordInstrumentor", "OpenTelemetry"]
SCHEMA = "https://opentelemetry.io/schemas/1.44.0"
CHILD_WITHIN_MS = 3_600_000  # a later attempt begins a trace of its own, with a link
_BOUNDS_S = (0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10)
_FLUSH_MS = 1_500  # within a stopping worker's time for hooks
Attributes = dict[str, Any]


class OpenTelemetry(Hooks):
    """Records spans and metrics for each enqueue call and each attempt of a job or step."""

    def __init__(
        self,
        tracer_provider: trace.TracerProvider | None = None,
        meter_provider: metrics.MeterProvider | None = None,
    ) -> None:
        """Use the given providers, or the global ones by default."""
        self._providers = (tracer_provider, meter_provider)
        self._tracer = trace.get_tracer("coord", VERSION, tracer_provider, SCHEMA)
        meter = metrics.get_meter("coord", VERSION, meter_provider, SCHEMA)
        self._sent, self._consumed = (
            meter.create_counter(f"messaging.client.{verb}.messages", "{message}")
            for verb in ("sent", "consumed")
        )
        self._send_times, self._run_times = (
            meter.create_histogram(name, "s", explicit_bucket_boundaries_advisory=_BOUNDS_S)
            for name in ("messaging.client.operation.duration", "messaging.process.duration")
        )

    @contextmanager
    def around_enqueue(self, sending: Sending) -> Iterator[None]:
        """Create one span for all calls; `before_enqueue` adds its context to each job."""
        calls = sending.calls
        began_s = time.perf_counter()
        queue = _common([call.options.queue for call in calls])
        common = _common_attributes("enqueue", "send", queue, _common([c.name for c in calls]))
        batch = {"messaging.batch.message_count": len(calls)} if sending.is_batch else {}
        span = self._tracer.start_span(
            f"enqueue {queue}".strip(), kind=SpanKind.PRODUCER, attributes=common | batch
        )
        with trace.use_span(span, True, record_exception=False, set_status_on_exception=False):
            try:
                yield
            except Exception as error:
                common |= _failed(span, error)
                raise
            finally:
                if sending.ids and not sending.is_batch:
                    span.set_attribute("messaging.message.id", str(sending.ids[0]))
                self._sent.add(len(calls), common)
                self._send_times.record(time.perf_counter() - began_s, common)

    def before_enqueue(self, call: Call[object]) -> Call[object]:
        """See Hooks."""
        headers: dict[str, str] = {}
        propagate.inject(headers)
        return call.with_headers(headers) if headers else call

    @contextmanager
    def around_run(self, context: Context) -> Iterator[None]:
        """See Hooks."""
        began_s = time.perf_counter()
        common = _of_attempt(context.queue, context.job)
        span, outer = self._start(
            JobId.parse(context._stored_id), context.job, context.attempt, context._age_ms
        )
        token = otel_context.attach(trace.set_span_in_context(span, outer))
        if (ids := span.get_span_context()).is_valid:
            context.log_fields.update(
                trace_id=f"{ids.trace_id:032x}",
                span_id=f"{ids.span_id:016x}",
                trace_flags=f"{ids.trace_flags:02x}",
            )
        try:
            yield
        except BaseException as error:
            if context.is_failure(error):
                common |= _failed(span, error)
            elif isinstance(error, Suspension):
                common |= {"error.type": "suspended"}
                span.set_attribute("error.type", "suspended")
                span.set_status(StatusCode.ERROR, error.cause)
            raise
        finally:
            self._consumed.add(1, common)
            self._run_times.record(time.perf_counter() - began_s, common)
            otel_context.detach(token)
            span.end()

    @contextmanager
    def around_step(self, context: Context, step: RunningStep) -> Iterator[None]:
        """See Hooks."""
        own: Attributes = {"coord.step.name": step.name, "coord.step.attempt": context.attempt}
        span = self._tracer.start_span(f"step {step.label}", attributes=own)
        with trace.use_span(span, True, record_exception=False, set_status_on_exception=False):
            try:
                yield
            except Exception as error:
                if context.is_failure(error):
                    _failed(span, error)
                raise

    def after_loss(self, loss: Loss) -> None:
        """Record a replacement span for a lost attempt, whose own span was lost with it."""
        age_ms = time.time() * 1000 - loss.job.created_unix_ms
        span, _ = self._start(loss.id, loss.job, loss.attempt, age_ms)
        span.set_attribute("error.type", "lost")
        span.set_status(StatusCode.ERROR, loss.cause)
        span.end()
        self._consumed.add(1, _of_attempt(loss.id.queue, loss.job) | {"error.type": "lost"})

    @contextmanager
    def around_process(self) -> Iterator[None]:
        """Flush the exporters before the process exits; see Hooks."""
        try:
            yield
        finally:
            tracers, meters = self._providers
            for provider in (
                tracers or trace.get_tracer_provider(),
                meters or metrics.get_meter_provider(),
            ):
                if hasattr(provider, "force_flush"):
                    provider.force_flush(_FLUSH_MS)

    def _start(
        self, job_id: JobId, job: Job, attempt: int, age_ms: float
    ) -> tuple[Span, otel_context.Context]:
        """Start the span of an attempt; also return the context of its job, with its baggage."""
        outer = propagate.extract(job.headers, otel_context.Context())
        sender = trace.get_current_span(outer).get_span_context()
        is_late = age_ms > CHILD_WITHIN_MS
        own = {"messaging.message.id": str(job_id), "coord.job.attempt": attempt}
        group = {"messaging.message.conversation_id": job.group} if job.group else {}
        span = self._tracer.start_span(
            f"process {job_id.queue}",
            trace.set_span_in_context(trace.INVALID_SPAN, outer)
            if is_late or job.is_staged
            else outer,
            SpanKind.CONSUMER,
            _of_attempt(job_id.queue, job) | own | group,
            [Link(sender)] if sender.is_valid else [],
        )
        return span, outer


class CoordInstrumentor(BaseInstrumentor):  # type: ignore[misc]
    """Adds the hooks to every App in the process. Discovered by `opentelemetry-instrument`."""

    def instrumentation_dependencies(self) -> Collection[str]:
        """Return no dependencies, because the instrumentor is part of coord."""
        return ()

    def _instrument(self, **given: Any) -> None:
        hooks = OpenTelemetry(given.get("tracer_provider"), given.get("meter_provider"))
        App.outer_hooks = (hooks, *App.outer_hooks)

    def _uninstrument(self, **given: Any) -> None:
        App.outer_hooks = tuple(h for h in App.outer_hooks if not isinstance(h, OpenTelemetry))


def _common(names: Sequence[str]) -> str:
    return names[0] if len(set(names)) == 1 else ""


def _common_attributes(operation: str, kind: str, queue: str, name: str) -> Attributes:
    """Return what spans and metrics share; nothing in it has many values."""
    attributes = {
        "messaging.system": "coord",
        "messaging.operation.name": operation,
        "messaging.operation.type": kind,
        "messaging.destination.name": queue,
        "coord.job.name": name,
    }
    return {key: value for key, value in attributes.items() if value}


def _of_attempt(queue: str, job: Job) -> Attributes:
    return _common_attributes("process", "process", queue, job.name)


def _failed(span: Span, error: BaseException) -> Mapping[str, str]:
    kind = type(error)
    attributes = {"error.type": f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")}
    span.set_attributes(attributes)
    span.set_status(StatusCode.ERROR, kind.__name__)
    span.record_exception(error)
    return attributes
