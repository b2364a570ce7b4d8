"""`coord limit`: limit how many jobs run at once or start per period."""

from collections.abc import Sequence

import click

from coord.cli.arguments import SECONDS
from coord.cli.jobs.parts.job_store import JOB_ID, with_job_store
from coord.cli.jobs.parts.known_names import known_limits, known_option, warn_unknown
from coord.cli.output import (
    Format,
    Table,
    print_result,
    read_and_print,
    write_out,
)
from coord.workers.jobs.admission.limit_units import BURST_MS
from coord.workers.jobs.job import JobId
from coord.workers.jobs.store import JobStore
from coord.workers.limits.rule import NUMBER_MAX, Rule, check_rule_name
from coord.workers.limits.store import LimitStatus, LimitStore, LimitView
from coord.workers.pipelines.job_explanation import explain_job
from coord.workers.pipelines.store import PipelineStore

COLUMNS = ("limit", "at once", "rate", "per s", "burst", "admitted", "waiting", "rule of")
COST_COLUMNS = ("cost", "units")
NUMBER = click.IntRange(1, NUMBER_MAX)


@click.group(name="limit")
def limit() -> None:
    """Limit how many jobs run at once, and how many start per period.

    Jobs list their limits by name in the `limits` option. In addition, the limit "queue.Q" applies
    to all jobs in the queue Q. A limit is shared by all workers, and changes take effect
    immediately.

    \b
    Example:
        coord limit set queue.mail --concurrency 10
        coord limit set provider --rate 100 --per 60
        coord limit list
    """


@limit.command(name="set")
@click.argument("name")
@click.option(
    "--concurrency", type=NUMBER, help="Maximum number of jobs that are ready or running."
)
@click.option("--rate", type=NUMBER, help="Maximum number of jobs that start per period.")
@click.option(
    "--per",
    "period_ms",
    type=SECONDS,
    default="1",
    show_default=True,
    help="Length of the period in seconds.",
)
@click.option(
    "--burst",
    type=NUMBER,
    help="Jobs that may start together after a quiet period. Default: as many as the rate "
    f"allows in {BURST_MS} ms.",
)
@click.option(
    "--cost",
    metavar="NAME",
    default="",
    help="Count units, such as tokens, instead of jobs. This argument or header holds "
    "each job's units.",
)
@click.option(
    "--fair",
    is_flag=True,
    help="For queue.Q: admit jobs as workers have slots for them, so that customers take turns.",
)
@known_option
@write_out()
@with_job_store
async def set_(
    store: JobStore,
    form: Format,
    name: str,
    concurrency: int | None,
    rate: int | None,
    period_ms: int,
    burst: int | None,
    cost: str,
    fair: bool,
    only_known: bool,
) -> None:
    """Set or replace the limit NAME.

    "queue.Q" applies to the whole queue Q, including jobs that are already ready. Running jobs
    continue, so a lower limit is reached only as jobs end.

    A pattern such as 'tenant.*' gives this rule to each limit that begins with "tenant." and has no
    rule of its own.

    \b
    Example:
        coord limit set 'tenant.*' --concurrency 2
        coord limit set queue.mail --concurrency 10
        coord limit set queue.parse --fair
        coord limit set provider --rate 100 --per 60 --burst 20
    """
    rule = Rule(
        concurrency or 0, rate or 0, period_ms=period_ms, burst=burst or 0, cost=cost, fair=fair
    )
    limits = _limits(store)
    name = check_rule_name(name)
    warn_unknown("limit", name, await known_limits(store, name), only_known=only_known)
    await limits.set(name, rule)

    async def read_json() -> object:
        return [_view_json(await limits.show(name))]

    async def read_table() -> Table:
        return _table([await limits.show(name)])

    await read_and_print(form, read_json, f"{name}: {rule}", read_table)


@limit.command(name="remove")
@click.argument("name")
@with_job_store
async def remove(store: JobStore, name: str) -> None:
    """Remove the limit NAME. Jobs that waited for it can run, if their other limits allow it.

    This also ends any pause that a job requested. The exit code is 1 if the limit was neither set
    nor paused.

    \b
    Example:
        coord limit remove queue.mail
    """
    name = check_rule_name(name)
    before = await _limits(store).show(name)
    if await _limits(store).remove(name):
        click.echo(f"limit {name} is removed")
    elif before.is_paused:
        click.echo(f"limit {name} is no longer paused")
    else:
        origin = f"; it inherits its rule from {before.pattern}" if before.pattern else ""
        raise click.ClickException(f"limit {name} is not set{origin}")


@limit.command(name="list")
@write_out(Format.TABLE)
@with_job_store
async def list_(store: JobStore, form: Format) -> None:
    """List the limits that are set or have jobs.

    Shows each limit's rule, admitted jobs and waiting jobs.

    A limit without a rule admits all jobs.

    \b
    Example:
        coord limit list
        coord limit list -w json
    """
    _print(await _limits(store).list(), form)


@limit.command(name="explain")
@click.argument("job_id", type=JOB_ID)
@write_out()
@with_job_store
async def explain(store: JobStore, form: Format, job_id: JobId) -> None:
    """Show which limits a parked job is waiting for.

    Prints the state of each of the job's limits.

    The exit code is 1 if the job is not waiting for a limit.

    \b
    Example:
        coord limit explain mail:4000000000000012a0000
    """
    statuses = await _limits(store).explain(job_id)
    if not statuses:
        raise click.ClickException(
            f"job {job_id} is not waiting for a limit; `coord job show` prints its state"
        )

    async def print_text() -> None:
        for status in statuses:
            click.echo(_sentence(status))
        for reason in (await explain_job(PipelineStore(store.job_space), job_id)).reasons:
            if reason.what in ("order", "gate", "pause"):
                click.echo(reason.words)

    rows = [_status_json(status) for status in statuses]
    columns = tuple(dict.fromkeys(*row for row in rows))
    table = Table(columns, ([row.get(column, "") for column in columns] for row in rows))
    await read_and_print(form, rows, print_text, table)


def _limits(store: JobStore) -> LimitStore:
    return LimitStore(store.job_space)


def _print(views: Sequence[LimitView], form: Format) -> None:
    print_result(form, map(_view_json, views), map(_line, views), _table(views))


def _line(view: LimitView) -> str:
    counts = f"{view.admitted_text}, {view.waiting_count} waiting"
    user = f", set by user {view.set_user}" if view.set_user else ""
    return f"{view.name}: {view.rule_text}{user}; {counts}"


def _table(views: Sequence[LimitView]) -> Table:
    columns = COLUMNS + COST_COLUMNS * any(view.units is not None for view in views)
    return Table(columns, (_row(view)[: len(columns)] for view in views))


def _row(view: LimitView) -> tuple[object, ...]:
    rule = view.rule or Rule()
    per = rule.period_ms / 1000
    rate = (rule.rate, f"{per:g}", rule.burst_max) if rule.rate else ("", "", "")
    return (
        view.name,
        "paused" if view.is_paused else rule.concurrency or ("fair" if rule.fair else ""),
        *rate,
        view.admitted,
        view.waiting_count,
        view.pattern,
        rule.cost,
        "" if view.units is None else view.units,
    )


def _view_json(view: LimitView) -> dict[str, object]:
    rule = view.rule
    return {
        "limit": view.name,
        "concurrency": rule.concurrency or None if rule else None,
        "rate": rule.rate or None if rule else None,
        "period_ms": rule.period_ms if rule and rule.rate else None,
        "burst": rule.burst_max if rule and rule.rate else None,
        **({"cost": rule.cost, "units": view.units} if rule and rule.cost else {}),
        **({"fair": True} if rule and rule.fair else {}),
        **({"paused": True} if view.is_paused else {}),
        "admitted": view.admitted,
        "waiting": view.waiting_count,
        "set_user": view.set_user,
        "pattern": view.pattern,
    }


def _status_json(status: LimitStatus) -> dict[str, object]:
    view = status.limit
    return {
        "limit": view.name,
        "rule": str(view.rule) if view.rule else None,
        "full": status.is_full,
        "admitted": view.admitted,
        "ahead": status.ahead,
        **({} if view.units is None else {"cost": status.cost, "units": view.units}),
    }


def _sentence(status: LimitStatus) -> str:
    view = status.limit
    state = "full" if status.is_full else "has free slots"
    counts = f"{status.counts_text}, {status.ahead} ahead"
    return f"{view.name} ({view.rule_text}): {state}, {counts}"
