"""`coord alerts`: send the findings of `coord doctor` to people."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import cast

import click

from coord.cli.arguments import SECONDS
from coord.cli.connection import cluster_options
from coord.cli.jobs.parts.application import job_space_options
from coord.cli.recipes.connection import connecting, run_until_signalled
from coord.errors import NotDone
from coord.process.event_log import EventLog
from coord.workers.alerts.message import Origin
from coord.workers.alerts.monitor import Monitor, MonitorSettings
from coord.workers.alerts.receivers.base import Receiver
from coord.workers.alerts.receivers.urls import create_receiver
from coord.workers.alerts.receivers.webhooks import create_webhook
from coord.workers.alerts.sender import Sender
from coord.workers.app.eager_imports import import_all_features
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.worker.telemetry import configure_log

NAME = "coord"
EVERY = "30s"
DELAY = "120s"

log = EventLog("alerts")


@click.command(name="alerts")
@click.option(
    "--to", "urls", metavar="URL", multiple=True, required=True, envvar="COORD_ALERTS_TO",
    help="Where to send messages: an https:// webhook, or an Apprise URL such as mailtos:// or "
    "slack://. Can be repeated. Default: COORD_ALERTS_TO, separated by spaces.",
)  # fmt: skip
@click.option(
    "--console-url", metavar="URL", default="", envvar="COORD_ALERTS_CONSOLE_URL",
    help="Address of the console, for links. Default: COORD_ALERTS_CONSOLE_URL.",
)  # fmt: skip
@click.option(
    "--heartbeat", metavar="URL", envvar="COORD_ALERTS_HEARTBEAT",
    help="Request this URL after each check, unless a message could not be delivered. Default: "
    "COORD_ALERTS_HEARTBEAT.",
)  # fmt: skip
@click.option(
    "--name", default=NAME, envvar="COORD_ALERTS_NAME",
    help=f"Name of this installation in messages. Default: COORD_ALERTS_NAME, else {NAME}.",
)  # fmt: skip
@click.option(
    "--every", "interval_ms", type=SECONDS, default=EVERY, envvar="COORD_ALERTS_EVERY",
    help=f"Time between checks. Default: COORD_ALERTS_EVERY, else {EVERY}.",
)  # fmt: skip
@click.option(
    "--delay", "delay_ms", type=SECONDS, default=DELAY, envvar="COORD_ALERTS_DELAY",
    help="How long a problem must last, or be gone, before a message is sent. Default: "
    f"COORD_ALERTS_DELAY, else {DELAY}.",
)  # fmt: skip
@click.option(
    "--approvals/--no-approvals", default=True, envvar="COORD_ALERTS_APPROVALS",
    help="Report gates and pipelines that wait for a signal. Default: COORD_ALERTS_APPROVALS, "
    "else on.",
)  # fmt: skip
@click.option(
    "--state-dir", type=click.Path(file_okay=False, path_type=Path),
    envvar=["COORD_ALERTS_STATE_DIR", "STATE_DIRECTORY"],
    help="Folder for what was sent while the cluster was down, so that a restart does not forget "
    "it. Default: COORD_ALERTS_STATE_DIR, else systemd's STATE_DIRECTORY.",
)  # fmt: skip
@click.option(
    "--log-format", type=click.Choice(["console", "json"]), default="console", show_default=True,
    help="Format of the log.",
)  # fmt: skip
@click.option("--test", is_flag=True, help="Send a sample message and a heartbeat, and exit.")
@job_space_options
@cluster_options
def alerts(
    urls: tuple[str, ...],
    console_url: str,
    heartbeat: str | None,
    name: str,
    interval_ms: int,
    delay_ms: int,
    approvals: bool,
    state_dir: Path | None,
    log_format: str,
    test: bool,
    places: Places,
    endpoints: str | None,
    timeout_ms: int,
) -> int:
    """Send a message when a problem begins or ends.

    Runs the checks of `coord doctor` until Ctrl-C. One message lists the problems that are new,
    worse or resolved, and the approvals that are waiting. Open problems are repeated daily, unless
    they are acknowledged.

    The command needs no worker, and also reports an unreachable cluster. If you run several copies,
    only one of them sends. With --test, the exit code is 1 if a delivery fails.

    \b
    Example:
        coord alerts --to https://ops.example.org/coord --test
        coord alerts --to https://ops.example.org/coord --name shop
    """
    if interval_ms <= 0:
        raise click.BadParameter("must be more than 0", param_hint="--every")
    receivers = [create_receiver(url, places.space) for url in dict.fromkeys(map(str.strip, urls))]
    settings = MonitorSettings(
        Origin(name, console_url),
        interval_ms,
        delay_ms,
        with_approvals=approvals,
        heartbeat=create_webhook(heartbeat) if heartbeat else None,
        state_dir=state_dir,
    )
    if test:
        return run_until_signalled(_send_samples(receivers, settings))

    @asynccontextmanager
    async def connect() -> AsyncIterator[JobStore]:
        async with connecting(endpoints, timeout_ms) as client:
            yield JobStore(cast("JobClient", client), places)

    import_all_features()
    output = configure_log("info", log_format)
    log.info("checking for problems", to=" ".join(receiver.label for receiver in receivers))
    try:
        return run_until_signalled(Monitor(places, receivers, settings).run(connect))
    finally:
        output.finish()


async def _send_samples(receivers: Sequence[Receiver], settings: MonitorSettings) -> None:
    failures = []
    for receiver in receivers:
        try:
            await Sender(receiver, settings.origin).send_sample()
            click.echo(f"sent a test message to {receiver.label}")
        except ConnectionError as error:
            failures.append(str(error))
    if settings.heartbeat is not None:
        try:
            await asyncio.to_thread(settings.heartbeat.ping)
            click.echo("sent a heartbeat")
        except ConnectionError as error:
            failures.append(f"heartbeat: {error}")
    if failures:
        raise NotDone("; ".join(failures))
