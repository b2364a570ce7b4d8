"""`coord job run`: run one job in this process, where a debugger works."""

import logging
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from functools import partial

import click

from coord.cli.jobs.parts.application import app_flag, load
from coord.cli.jobs.parts.job_options import typed_call
from coord.cli.output import print_json
from coord.errors import NotDone
from coord.workers.errors import JobFailed
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.calls.option_types import OptionChanges
from coord.workers.jobs.job import plain_value
from coord.workers.values.plain import to_plain
lazy from coord.workers.testing.kit import Kit
lazy from coord.workers.testing.kit_flows import NotDeterministic
lazy from coord.workers.testing.kit_world import Stuck

# A person at a breakpoint takes longer than any limit.
_ONCE_AND_NOW = OptionChanges(
    max_attempts=1, delay=0, at=None, soft_limit=0, hard_limit=0, total_limit=0, result_ttl=3600
)


@click.command(name="run")
@click.argument("name")
@click.argument("arguments", nargs=-1, metavar="[NAME=VALUE]...")
@click.option(
    "--json",
    "given",
    metavar="OBJECT",
    help="Arguments as a JSON object or @FILE, instead of NAME=VALUE.",
)
@partial(app_flag, required=True)
def run(name: str, arguments: Sequence[str], given: str | None, app: str) -> None:
    """Run the job NAME once in the foreground.

    Prints the result. You can use breakpoint() in the job.

    The command needs no cluster or worker, and ignores time limits, gates and limits. If the job
    enqueues other jobs that are due now, they run too. The exit code is 1 if the job fails.

    \b
    Example:
        coord job run send to=ann@example.org -A shop.jobs:app
    """
    application = load(app).app
    call = typed_call(name, app, arguments, given, _ONCE_AND_NOW, Catalog(application))
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    for own in map(logging.getLogger, ("workers", "steward")):  # the error is printed below
        click.get_current_context().call_on_close(partial(own.setLevel, own.level))
        own.setLevel(logging.CRITICAL)
    kit = Kit(
        application,
        start=datetime.now(UTC).isoformat(),
        patience=timedelta(days=1),
        check_failures=False,
    )
    kit._has_declarations = False
    with kit:
        try:
            result = application.enqueue(call).result()
        except (JobFailed, Stuck, NotDeterministic) as error:
            for note in getattr(error, "__notes__", ()):
                click.echo(note, err=True)
            raise NotDone(str(error)) from None
    print_json(plain_value(to_plain(result)))
