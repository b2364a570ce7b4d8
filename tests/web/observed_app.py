"""Jobs whose spans and events are written to files in the folder SCRATCH, one line of JSON each."""

import json
import logging
import os
import signal
import threading
from pathlib import Path

import sentry_sdk
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter, SpanExportResult

from coord.integrations.sentry import Sentry
from coord.workers import App, Context

SCRATCH = Path(os.environ["SCRATCH"])


def write(name, line):
    with (SCRATCH / name).open("a") as file:
        file.write(json.dumps(line) + "\n")


class Spans(SpanExporter):  # type: ignore[misc]
    def export(self, spans):
        for span in spans:
            write("spans", {"name": span.name, **span.attributes})
        return SpanExportResult.SUCCESS


class Events(sentry_sdk.Transport):  # type: ignore[misc]
    def capture_envelope(self, envelope):
        for item in envelope.items:
            write(item.type, item.payload.json)


if not isinstance(trace.get_tracer_provider(), TracerProvider):
    trace.set_tracer_provider(TracerProvider())
trace.get_tracer_provider().add_span_processor(
    BatchSpanProcessor(Spans(), schedule_delay_millis=1e6)
)
sentry_sdk.init(transport=Events(), default_integrations=False, auto_session_tracking=False)
app = App(space=f"{SCRATCH.name}/", hooks=[Sentry(monitors=True)])


def speak(ctx: Context) -> None:
    logging.getLogger("shop").info("logged by %s", ctx.id)
    print(f"printed by {ctx.id}", end="")  # noqa: T201


async def speak_async(ctx: Context) -> None:
    speak(ctx)


app.job(name="child")(speak)
app.job(name="thread", run_in="thread")(speak)
app.job(name="loop")(speak_async)


@app.job
def die(how: str) -> None:
    os.kill(os.getppid() if how == "worker" else os.getpid(), signal.SIGKILL)
    hang()  # it must not succeed before it ends with its worker


@app.job
def hang() -> None:
    threading.Event().wait()


app.job(name="hang_once", run_in="thread", restartable=False)(hang)
