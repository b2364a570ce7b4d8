"""`coord job submit`: enqueue one job."""

from collections.abc import Callable, Sequence
from typing import Any

import click
import msgspec

from coord.cli.arguments import SECONDS
from coord.cli.jobs.application import app_option
from coord.cli.jobs.job_options import option_changes, typed_call
from coord.cli.jobs.job_store import with_job_store
from coord.cli.jobs.known_names import tell_if_nobody_runs
from coord.cli.output import Format, print_json, print_table, write_out
from coord.workers.jobs.new_job import WhenTaken
from coord.workers.jobs.store import JobStore


def _option(*names: str, **settings: Any) -> Callable[..., Any]:
    return click.option(*names, **settings)


_OPTIONS = (
    _option(
        "--queue", metavar="NAME", help="Queue of the job. Default: the declared one, or 'default'."
    ),
    _option(
        "--priority", type=click.IntRange(0, 9), help="0 to 9; higher runs sooner. Default: 4."
    ),
    _option("--delay", "delay_ms", type=SECONDS, help="Delay before it may start, in seconds."),
    _option(
        "--at",
        metavar="TIME",
        help="Earliest start: 2026-12-31T23:00, in local time, or with +01:00.",
    ),
    _option(
        "--expires",
        "expires_after_ms",
        type=SECONDS,
        help="Expire if not started within this many seconds.",
    ),
    _option(
        "--attempts",
        "attempts_max",
        type=click.IntRange(1),
        help="Attempts before the job is dead.",
    ),
    _option(
        "--soft-limit",
        "soft_limit_ms",
        type=SECONDS,
        help="Seconds after which an attempt is asked to stop.",
    ),
    _option(
        "--hard-limit",
        "hard_limit_ms",
        type=SECONDS,
        help="Seconds after which an attempt is killed.",
    ),
    _option(
        "--total-limit",
        "total_limit_ms",
        type=SECONDS,
        help="Seconds from the first start after which the job is dead.",
    ),
    _option("--keep", "result_ttl_ms", type=SECONDS, help="Seconds to keep the result."),
    _option("--limit", "limits", multiple=True, help="Name of a limit. May be repeated."),
    _option(
        "--order",
        "order_key",
        metavar="KEY",
        help="Order key, or a template such as account.{id}: its jobs run one at a time, in order.",
    ),
    _option(
        "--on-dead",
        type=click.Choice(["block", "skip"]),
        help="Whether a dead job blocks the later ones of its order key. Default: block.",
    ),
    _option("--tag", "tags", multiple=True, help="A label to search for. May be repeated."),
    _option(
        "--unique",
        "unique_key",
        metavar="KEY",
        help="Unique key: 'args', a text, or a template such as {user}.",
    ),
    _option(
        "--unique-for",
        "unique_for_ms",
        type=SECONDS,
        help="Seconds to reserve the unique key. Default: until the job ends.",
    ),
    _option(
        "--when-taken",
        "unique_policy",
        type=click.Choice([policy.value for policy in WhenTaken]),
        help="What to do if the unique key is taken. Default: reject.",
    ),
    _option(
        "--debounce-max",
        "unique_wait_max_ms",
        type=SECONDS,
        help="With debounce: seconds after the first call at which the job is due at the latest.",
    ),
)


def _job_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


@click.command(name="submit")
@click.argument("name")
@click.argument("arguments", nargs=-1, metavar="[NAME=VALUE]...")
@click.option(
    "--json",
    "given",
    metavar="OBJECT",
    help="Arguments as a JSON object or @FILE, instead of NAME=VALUE.",
)
@app_option(required=False)
@_job_options
@write_out()
@with_job_store
async def submit(
    store: JobStore,
    form: Format,
    name: str,
    arguments: Sequence[str],
    given: str | None,
    app: str | None,
    **said: Any,
) -> None:
    """Enqueue the job NAME and print its id.

    With -A, the name and arguments are checked against the application, and its declared options
    are the defaults. Without -A, values are JSON if possible, else text.

    \b
    Example:
        coord job submit send to=ann@example.org -A shop.jobs:app
        coord job submit resize --json '{"path": "a.png", "widths": [100, 200]}' --queue images
        coord job wait "$(coord job submit send to=ann --delay 60)"
    """
    call = typed_call(name, app, arguments, given, option_changes(said))
    new = call.new_job(store.site.timer.now_unix_ms())
    await tell_if_nobody_runs(store.client, store.places, new.queue, new.job)
    job = msgspec.structs.replace(new.job, needs_hooks=True)
    job_id = await store.enqueue(new.queue, job, new.priority, new.when_taken, new.wait_max_ms)
    await store.activity.note("start", "job", job_id, name)
    if form is Format.JSON:
        print_json({"id": str(job_id), "queue": job_id.queue, "name": name})
    elif form is Format.TABLE:
        print_table(("id", "queue", "name"), [(str(job_id), job_id.queue, name)])
    else:
        click.echo(str(job_id))
