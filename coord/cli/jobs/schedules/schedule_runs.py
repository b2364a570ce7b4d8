"""The `coord schedule` commands about runs: run, runs, intervals, backfill, signal, mark-done."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext, suppress
from datetime import datetime
from functools import partial
from typing import Any

import click

from coord.cli.jobs.parts.approval_options import ALLOW_OUTDATED, IF_RETRIES
from coord.cli.jobs.parts.confirmation import REASON, YES, announce, confirm_plan
from coord.cli.jobs.parts.period_option import PERIOD, resolve_due
from coord.cli.jobs.parts.removed_options import removed_options, removed_stages
from coord.cli.jobs.parts.run_params import param_option, parse_params
from coord.cli.jobs.parts.schedule_store import this_person, with_schedules
from coord.cli.output import (
    Format,
    Table,
    Text,
    print_result,
    read_and_print,
    warn_cut,
    write_out,
)
from coord.errors import Refused
from coord.workers.actions.schedule_runs import plan_backfill, plan_recomputation
from coord.workers.doctor.approvals import describe_awaited_signals
from coord.workers.formatting.run_text import (
    COLUMNS,
    INTERVAL_COLUMNS,
    backfill_text,
    due_lines,
    interval_json,
    interval_row,
    progress_text,
    record_json,
    record_row,
    runs_text,
)
from coord.workers.jobs.lifecycle.durable import WITH_NEW_KEYS
from coord.workers.jobs.run_info import due_text
from coord.workers.json_form import as_json
from coord.workers.schedules.schedule import BACKFILL_MAX
from coord.workers.schedules.scheduler.intervals import IntervalRecord
from coord.workers.schedules.store import ScheduleStore

ASK_FROM = 100  # scheduled times of a backfill without confirmation
_AGAIN = click.option(
    "--again",
    is_flag=True,
    help=f"Start over, repeating completed jobs and durable steps, {WITH_NEW_KEYS}.",
)
_STAGE = click.option("--stage", default="", help="Run only this stage, and none after it.")
_OUTDATED = click.option(
    "--outdated", is_flag=True, help="Only runs whose input arrived late or has changed since."
)


@click.command(name="run")
@click.argument("name")
@click.option(
    "--due", metavar="DAY", help="The past day or scheduled time to run for. Default: now."
)
@PERIOD
@param_option
@click.option("--overlap", is_flag=True, help="Run even if the previous run is unfinished.")
@_AGAIN
@_STAGE
@removed_options
@click.option(
    "--idempotency-key",
    metavar="KEY",
    help="Reusing this key within 24 hours prints the same ID instead of starting a new run.",
)
@write_out()
@with_schedules
async def run(
    store: ScheduleStore,
    form: Format,
    name: str,
    due: str | None,
    params: Sequence[str],
    overlap: bool,
    idempotency_key: str | None,
    **options: Any,
) -> None:
    """Run a schedule now.

    Starts its job or pipeline, even if the schedule is paused, and prints the ID.

    The exit code is 1 if the previous run has not ended, unless --overlap is given. The next due
    times do not change. If the pipeline of --due has failed or still waits, it continues with the
    current definition, and keeps its completed work. With --due, the command first prints what it
    will run. A successful day is repeated only with --again.

    \b
    Example:
        coord job wait "$(coord schedule run report)"
        coord schedule run nightly --due 2026-11-20 --param region=us
    """
    if options["period"] is not None:
        due = await resolve_due(store, name, due, options["period"])
    given = parse_params(params, (await store.find(name)).schedule.params)
    asked: dict[str, Any] = {
        "overlap": overlap,
        "due": due,
        "params": given,
        "removed": removed_stages(options),
    }
    asked |= {"again": options["again"], "stage": options["stage"]}
    shown_warnings: Sequence[str] = ()
    if due is not None:
        # With a key, the call may only be repeated; then it starts nothing, and must not fail.
        with suppress(Refused) if idempotency_key else nullcontext():
            announce(shown_warnings := await store.plan_run(name, **asked))
    job_id = await store.run(
        name, **asked, idempotency_key=idempotency_key, warn=_unless(shown_warnings)
    )
    print_result(
        form,
        {"name": name, "job": str(job_id)},
        str(job_id),
        Table(("name", "job"), [(name, str(job_id))]),
    )


@click.command(name="runs")
@click.argument("name")
@click.option(
    "-n", "--limit", type=click.IntRange(1), default=30, show_default=True, help="Number of runs."
)
@write_out(Format.TABLE)
@with_schedules
async def runs(store: ScheduleStore, form: Format, name: str, limit: int) -> None:
    """List a schedule's recent runs.

    Shows each run's scheduled time and state, the progress of the jobs that it has spawned, and
    the schedule's backfill.

    \b
    Example:
        coord schedule runs nightly
        coord schedule runs nightly -n 400 -w json
    """
    records = await store.runs(name, limit + 1)
    filling = await store.get_backfill(name)
    warn_cut(len(records) > limit, limit, "runs")  # first, because the oldest are left out
    records = records[-limit:]
    statuses = [
        f"{due_text(record.due)} {progress_text(record.progress)}"
        for record in records
        if record.progress is not None
    ]
    if filling is not None:
        statuses.append(backfill_text(filling))

    def print_text() -> None:
        for record in records:
            click.echo(f"{record.due.isoformat()} {record.state} {record.id}")
        for line in statuses:
            click.echo(line, err=True)

    async def read_table() -> Text:
        states = ((record.id, record.state) for record in records)
        notes = await describe_awaited_signals(store.job_space, states)
        rows = (record_row(record, notes.get(record.id, "")) for record in records)
        return [Table(COLUMNS, rows), *statuses]

    data = {"runs": list(map(record_json, records)), "backfill": as_json(filling)}
    await read_and_print(form, data, print_text, read_table)


@click.command(name="intervals")
@click.argument("name")
@click.option(
    "--from", "first", metavar="DAY", help="First day or scheduled time. Default: all known."
)
@click.option(
    "--to", "last", metavar="DAY", help="Last day or scheduled time, included. Default: now."
)
@click.option("--holes", is_flag=True, help="Only failed and missing intervals.")
@_OUTDATED
@write_out(Format.TABLE)
@with_schedules
async def intervals(
    store: ScheduleStore, form: Format, name: str, first: str | None, last: str | None, **only: bool
) -> None:
    """List a schedule's intervals and their states.

    Shows the state of each interval's last run, or `owed` (pending) or `missing`.

    \b
    Example:
        coord schedule intervals nightly --from 2026-11-01
        coord schedule intervals nightly --holes -w json
        coord schedule intervals report --outdated
    """
    records = await store.intervals(name, first, last, **only)
    print_result(
        form,
        {"name": name, "intervals": list(map(interval_json, records))},
        (
            f"{record.start.isoformat()} {record.due.isoformat()} {record.state}"
            for record in records
        ),
        Table(INTERVAL_COLUMNS, map(interval_row, records)),
    )


@click.command(name="backfill")
@click.argument("name")
@click.option("--from", "first", metavar="DAY", help="First day or scheduled time.")
@click.option(
    "--period",
    metavar="DAY",
    help="Instead of --from: the first date of the data. --to is then the last.",
)
@click.option(
    "--to", "last", metavar="DAY", help="Last day or scheduled time, included. Default: now."
)
@click.option("--failed", is_flag=True, help="Only scheduled times whose last run did not succeed.")
@click.option("--missing", is_flag=True, help="Only scheduled times that never had a run.")
@_OUTDATED
@click.option(
    "--downstream", is_flag=True, help="With --outdated: also repair all dependent schedules."
)
@click.option("--skip-replaced", is_flag=True, help="Skip times that a manual run has replaced.")
@_AGAIN
@_STAGE
@removed_options
@click.option(
    "--max-running",
    type=click.IntRange(0, BACKFILL_MAX),
    help="Concurrent runs; 0 for all. Default: 1, or all if the schedule allows overlap.",
)
@param_option
@click.option("--dry-run", is_flag=True, help="Print the scheduled times without running them.")
@click.option("--pause", is_flag=True, help="Pause the current backfill.")
@click.option("--resume", is_flag=True, help="Continue a paused backfill.")
@click.option("--cancel", is_flag=True, help="Cancel the current backfill and its unfinished runs.")
@YES
@write_out()
@with_schedules
async def backfill(
    store: ScheduleStore, form: Format, name: str, yes: bool, **options: Any
) -> None:
    """Run a schedule for a past period.

    Starts one run for each scheduled time in the period, oldest first.

    Scheduled times that have succeeded are skipped, unless --again, --outdated or --stage is given.
    Days and times without an offset are in the schedule's zone. More than a hundred runs need
    confirmation. `coord schedule runs` shows the progress. Failed pipelines continue, and keep
    their finished work. Recorded steps of durable functions are repeated only with --again.

    \b
    Example:
        coord schedule backfill nightly --from 2026-11-20 --to 2026-11-26 --dry-run
        coord schedule backfill nightly --from 2026-11-01 --failed --missing
        coord schedule backfill nightly --from 2026-11-01 --outdated --downstream
        coord schedule backfill nightly --cancel
    """
    actions = [action for action in ("pause", "resume", "cancel") if options.pop(action)]
    if period := options.pop("period"):
        if options["first"]:
            raise click.UsageError("give either --from or --period")
        options["first"] = await resolve_due(store, name, None, period)
        options["last"] = options["last"] and await resolve_due(store, name, None, options["last"])
    if not actions and options["first"]:
        start = _start_chain if options["downstream"] else _start
        await start(store, form, name, yes, options)
    elif len(actions) == 1 and not any(options.values()) and options["max_running"] is None:
        await _control(store, form, name, actions[0])
    else:
        raise click.UsageError("give --from, or only one of --pause, --resume and --cancel")


@click.command(name="signal")
@click.argument("name")
@click.argument("signal_name", metavar="SIGNAL")
@click.option("--due", metavar="DAY", help="The day of the runs, or one scheduled time.")
@PERIOD
@click.option("--message", default="", help="A comment.")
@IF_RETRIES
@ALLOW_OUTDATED
@write_out()
@with_schedules
async def signal(
    store: ScheduleStore,
    form: Format,
    name: str,
    signal_name: str,
    due: str | None,
    period: str | None,
    message: str,
    if_retries: int | None,
    allow_outdated: bool,
) -> None:
    """Send SIGNAL to a schedule's runs for one day.

    The stages of those runs receive it, whether or not the runs have started. An approval
    applies only to the current results of the day's unfinished run.

    \b
    Example:
        coord schedule signal nightly north --due 2026-11-20
    """
    due = await resolve_due(store, name, due, period)
    await store.signal(
        name,
        signal_name,
        due,
        message,
        by=this_person(),
        if_retries=if_retries,
        allow_outdated=allow_outdated,
    )
    print_result(
        form,
        {"name": name, "signal": signal_name, "due": due},
        f"{name}: signal {signal_name} is set for {due}",
    )


@click.command(name="mark-done")
@click.argument("name")
@click.option("--due", metavar="DAY", help="The day or scheduled time, or the first one.")
@PERIOD
@click.option(
    "--to",
    "last",
    metavar="DAY",
    help="Last day or scheduled time, included. With --period, the last date of the data.",
)
@REASON
@write_out()
@with_schedules
async def mark_done(
    store: ScheduleStore,
    form: Format,
    name: str,
    due: str | None,
    period: str | None,
    last: str | None,
    reason: str,
) -> None:
    """Mark failed and missing runs as done.

    Work that is waiting for these scheduled times can then continue.

    \b
    Example:
        coord schedule mark-done nightly --due 2026-11-20 --reason "all shops were closed"
    """
    due = await resolve_due(store, name, due, period)
    if period and last:
        last = await resolve_due(store, name, None, last)
    due_times = await store.mark_done(name, due, last, reason=reason, by=this_person())
    print_result(
        form,
        {"name": name, "dues": [scheduled_time.isoformat() for scheduled_time in due_times]},
        lambda: f"{name}: marked as done: {', '.join(due_lines(due_times))}",
    )


async def _start(
    store: ScheduleStore, form: Format, name: str, yes: bool, options: Mapping[str, Any]
) -> None:
    names = ("first", "last", "failed", "missing", "outdated", "again", "stage", "skip_replaced")
    selection = {key: options[key] for key in names}
    schedule = (await store.find(name)).schedule
    selection["params"] = parse_params(options["params"], schedule.params)
    selection["removed"] = removed_stages(options)
    shown_warnings: list[str] = []
    due_times = await store.plan_backfill(name, **selection, warn=shown_warnings.append)
    if options["failed"] or options["missing"]:
        _print_left_out(await store.intervals(name, options["first"], options["last"]), due_times)
    announce(shown_warnings)
    if options["dry_run"]:
        _print_due_times(form, name, due_times, is_dry=True)
        return
    start = partial(
        store.start_backfill,
        name,
        **selection,
        max_running=options["max_running"],
        by=this_person(),
        warn=_unless(shown_warnings),
    )
    if yes or len(due_times) <= ASK_FROM:
        due_times = await start()
    else:
        due_times = await confirm_plan(
            store.job_space,
            lambda shown: plan_backfill(store, name, shown, **selection),
            lambda _, plan: start(revision=plan.prepared.revision, _only=plan.prepared.dues),
            yes,
        )
    _print_due_times(form, name, due_times, is_dry=False)


async def _start_chain(
    store: ScheduleStore, form: Format, name: str, yes: bool, options: Mapping[str, Any]
) -> None:
    allowed = ("first", "outdated", "downstream", "again", "dry_run")
    has_others = any(value for key, value in options.items() if key not in allowed)
    if not options["outdated"] or has_others or options["max_running"] is not None:
        raise click.UsageError(
            "--downstream needs --outdated, and also allows only --from, --again and --dry-run"
        )
    repair = partial(store.backfill_outdated, name, options["first"], again=options["again"])
    chain = await repair(dry_run=True)
    if not options["dry_run"]:
        chain = await confirm_plan(
            store.job_space,
            lambda _: plan_recomputation(store, name, options["first"], again=options["again"]),
            lambda _, plan: repair(by=this_person(), warn=_unless(()), _only=plan.prepared),
            yes or sum(map(len, chain.values())) <= ASK_FROM,
        )

    def print_text() -> None:
        for schedule, due_times in chain.items():
            _print_due_times(form, schedule, due_times, is_dry=options["dry_run"])

    print_result(
        form,
        (_due_times_json(schedule, due_times) for schedule, due_times in chain.items()),
        print_text,
    )


def _due_times_json(name: str, due_times: Sequence[datetime]) -> dict[str, object]:
    return {"name": name, "jobs": len(due_times), "dues": [due.isoformat() for due in due_times]}


def _unless(shown_warnings: Sequence[str]) -> Callable[[str], None]:
    """Return a function that prints the warnings which are new."""
    return lambda text: None if text in shown_warnings else click.echo(f"warning: {text}", err=True)


def _print_left_out(period: Sequence[IntervalRecord], due_times: Sequence[datetime]) -> None:
    chosen = {
        due.timestamp() for due in due_times
    }  # by the local time, a repeated hour would be equal
    others = [record for record in period if record.due.timestamp() not in chosen]
    for state in sorted({record.state for record in others}):
        lines = due_lines([record.due for record in others if record.state == state])
        click.echo(f"left out as {state}: {', '.join(lines)}", err=True)


def _print_due_times(
    form: Format, name: str, due_times: Sequence[datetime], *, is_dry: bool
) -> None:
    def print_text() -> None:
        click.echo(
            f"{name}: {runs_text(len(due_times))} {'would start' if is_dry else 'requested'}"
        )
        for line in map(due_text, due_times) if is_dry else due_lines(due_times):
            click.echo(f"  {line}")

    print_result(
        form,
        lambda: _due_times_json(name, due_times),
        print_text,
        Table(("name", "due"), ((name, due_text(due)) for due in due_times)),
    )


async def _control(store: ScheduleStore, form: Format, name: str, action: str) -> None:
    cancelled = 0
    if action == "cancel":
        cancelled = await store.cancel_backfill(name)
        done = f"cancelled, with {runs_text(cancelled)} that had not ended"
    elif action == "pause":
        await store.pause_backfill(name)
        done = "paused"
    else:
        await store.resume_backfill(name)
        done = "resumed"
    print_result(
        form, {"name": name, "action": action, "cancelled": cancelled}, f"{name}: backfill {done}"
    )
