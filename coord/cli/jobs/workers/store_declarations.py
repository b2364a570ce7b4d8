"""The program that stores a worker's declarations if none of its children can.

Do not move this module. A running worker starts it by name, also after an upgrade in place.
"""

import signal
import sys

import click

from coord.cli.embedded_warning import HELPER
from coord.cli.jobs.parts.application import named_app
from coord.cli.jobs.parts.job_store import with_job_store
from coord.process.parent_death import die_with_parent
from coord.workers.child.declarations import store_release
from coord.workers.jobs.fields.stored_fields import NEWEST_LEVEL
from coord.workers.jobs.store import JobStore
from coord.workers.service.declaration_keeper import log_report
from coord.workers.worker.telemetry import configure_log


@click.command(name=HELPER)
@click.option("--digest")
@click.option("--worker")
@click.option("--format-level", type=int, default=NEWEST_LEVEL)
@click.option("--log-level")
@click.option("--log-format")
@click.option("--parent-pid", type=int)
@with_job_store
async def store_declarations(
    store: JobStore,
    digest: str,
    worker: str,
    format_level: int,
    log_level: str,
    log_format: str,
    parent_pid: int | None,
) -> None:
    """Store them unless another release is in the way, and log each change."""
    if parent_pid is not None:
        die_with_parent(parent_pid, signal.SIGKILL)
    loaded = named_app()
    output = configure_log(log_level, log_format)
    assert loaded is not None
    try:
        code = log_report(await store_release(loaded.app, store, digest, worker, format_level))
    finally:
        output.finish()
    if code:
        raise click.exceptions.Exit(code)


if __name__ == "__main__":
    sys.exit(store_declarations(standalone_mode=False))
