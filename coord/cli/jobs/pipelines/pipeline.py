"""`coord pipeline`: start, inspect, signal, cancel and retry pipelines."""

from collections.abc import Sequence
from itertools import starmap
from typing import Any

import click

from coord.cli.jobs.parts.application import check_option, named_codecs, using_catalog
from coord.cli.jobs.parts.approval_options import ALLOW_OUTDATED, IF_RETRIES
from coord.cli.jobs.parts.confirmation import REASON, YES, announce, confirm_plan
from coord.cli.jobs.parts.job_store import JOB_ID, with_job_store
from coord.cli.jobs.parts.pipeline_source import find_pipeline
from coord.cli.jobs.parts.redraw import shown, watch_option
from coord.cli.jobs.parts.removed_options import removed_options, removed_stages
from coord.cli.jobs.parts.run_params import param_option, parse_params
from coord.cli.lazy_commands import LazyCommands
from coord.cli.output import (
    Format,
    Table,
    print_result,
    read_and_print,
    warn_cut,
    write_out,
)
from coord.errors import Refused
from coord.process.user import this_person
from coord.workers.actions import pipelines as plans
from coord.workers.formatting.pipeline_text import (
    COLUMNS,
    at_work,
    explanation_json,
    run_json,
    run_row,
)
from coord.workers.jobs.job import JobId
from coord.workers.jobs.run_info import local_time
from coord.workers.jobs.store import JobStore
from coord.workers.json_form import as_json
from coord.workers.pipelines.job_explanation import explain_job
from coord.workers.pipelines.job_repair import plan_give_up
from coord.workers.pipelines.run import RUN_ENDED, Run
from coord.workers.pipelines.store import (
    LIST_PIPELINES,
    PipelineStore,
    plan_mark_done,
    plan_open_gate,
)
from coord.workers.timetable.times import parse_time
from coord.workers.timetable.zones import find_zone

_ZONE = "UTC"

_IN_OTHER_MODULES = {
    "approve": "pipeline_review:approve",
    "reject": "pipeline_review:reject",
    "show": "pipeline_show:show",
    "wait": "pipeline_show:wait",
}


@click.group(name="pipeline", commands=LazyCommands("coord.cli.jobs.pipelines", _IN_OTHER_MODULES))
def pipeline() -> None:
    """Start, inspect, signal, cancel and retry pipelines.

    A pipeline consists of stages of jobs that wait for each other. ID is the id printed by `start`.

    \b
    Example:
        coord pipeline start nightly.yaml --once nightly-2026-11-22
        coord pipeline list
        coord pipeline show ID --watch
    """


@pipeline.command(name="start")
@click.argument("source")
@click.option(
    "--once", default="", help="If a pipeline with this key exists, print its ID and start nothing."
)
@click.option("--due", metavar="TIME", help="The day or time that jobs see in ctx.run.")
@click.option("--zone", help=f"The time zone of --due. Default: {_ZONE}.")
@param_option
@write_out()
@check_option
@with_job_store
async def start(
    store: JobStore,
    form: Format,
    source: str,
    once: str,
    checks: bool,
    due: str | None,
    zone: str | None,
    params: Sequence[str],
) -> None:
    """Start a pipeline and print its ID.

    Reads the pipeline from a file, from stdin (-) or from module:attribute.

    The file is JSON, YAML or TOML. The attribute is a Pipeline or a function that returns one.
    An invalid pipeline, such as one with a dependency cycle, is rejected. Options that a file
    omits come from the declarations of the job functions.

    \b
    Example:
        coord pipeline start nightly.yaml
        coord pipeline start reports:nightly --once nightly-2026-11-22
    """
    if zone and not due:
        raise click.UsageError("--zone needs --due")
    async with using_catalog(store.client, store.places, checks=checks) as catalog:
        definition = find_pipeline(source, catalog)
    zone = find_zone(zone or _ZONE).key
    at = local_time(parse_time(due, zone), zone) if due else None
    given = parse_params(params, {}) or None
    pipeline_id = await _pipelines(store).start(definition, once, due=at, params=given)
    print_result(form, {"id": pipeline_id}, pipeline_id)


@pipeline.command(name="list")
@click.option("--ended", is_flag=True, help="List ended pipelines instead of active ones.")
@click.option(
    "--limit",
    type=click.IntRange(1, 10_000),
    default=LIST_PIPELINES,
    show_default=True,
    help="Maximum number of pipelines.",
)
@click.option("--after", default="", help="Start after this id.")
@watch_option
@write_out(Format.TABLE)
@with_job_store
async def list_(
    store: JobStore, form: Format, ended: bool, limit: int, after: str, watch: bool
) -> None:
    """List active pipelines, oldest first.

    Shows the finished and running stages of each pipeline.

    \b
    Example:
        coord pipeline list --watch
        coord pipeline list --ended -w json
    """
    pipelines = _pipelines(store)

    async def show_all() -> None:
        runs = await pipelines.list(ended=ended, limit=limit + 1, after=after)
        is_cut = len(runs) > limit
        runs = runs[:limit]

        def line(name: str, run: Run) -> str:
            state = "rejected" if run.is_rejected else run.state.value
            return f"{name} {run.name} {state} {run.info or ''}".rstrip()

        async def read_table() -> Table:
            rows = [run_row(name, run, await _lacking(pipelines, name, run)) for name, run in runs]
            return Table(COLUMNS, rows)

        await read_and_print(form, starmap(run_json, runs), starmap(line, runs), read_table)
        if is_cut:
            warn_cut(is_cut, limit, "pipelines", f"continue with --after {runs[-1][0]}")

    prefix = pipelines.places.ended if ended else pipelines.places.live
    await shown(store.client, prefix, show_all, watch=watch)


@pipeline.command(name="explain")
@click.argument("job", type=JOB_ID, metavar="JOB")
@write_out()
@with_job_store
async def explain(store: JobStore, form: Format, job: JobId) -> None:
    """Explain why JOB is not running.

    Checks its start time, limits, queue, stage and pipeline.

    \b
    Example:
        coord pipeline explain mail:5000000000000012a0000
    """
    explanation = await explain_job(_pipelines(store), job)

    def to_json() -> object:
        fields = as_json(explanation)
        fields["pipeline"] = (
            None if explanation.pipeline is None else explanation_json(explanation.pipeline)
        )
        return fields

    print_result(form, to_json, lambda: "\n".join(explanation.lines()))


@pipeline.command(name="signal")
@click.argument("id_", metavar="ID")
@click.argument("name")
@click.option("--message", default="", help="A comment.")
@click.option("--by", default="", help="Name to record.")
@click.option(
    "--known/--no-known",
    "only_known",
    default=True,
    help="Reject a signal that no stage waits for (the default).",
)
@IF_RETRIES
@ALLOW_OUTDATED
@with_job_store
async def signal(
    store: JobStore,
    id_: str,
    name: str,
    message: str,
    by: str,
    only_known: bool,
    if_retries: int | None,
    allow_outdated: bool,
) -> None:
    """Send a signal to a pipeline.

    A signal remains set until the pipeline ends. For an approval, see `coord pipeline approve`.

    \b
    Example:
        coord pipeline signal ID release --message "the export is complete"
    """
    await _pipelines(store).signal(
        id_,
        name,
        message,
        by,
        allow_unknown=not only_known,
        if_retries=if_retries,
        allow_outdated=allow_outdated,
    )
    click.echo(f"signal {name} is set")


@pipeline.command(name="cancel")
@click.argument("id_", metavar="ID")
@click.option("--reason", default="", help="Reason to record.")
@click.option("--hard", is_flag=True, help="Also stop the stages with `when: always`.")
@YES
@with_job_store
async def cancel(store: JobStore, id_: str, reason: str, hard: bool, yes: bool) -> None:
    """Cancel a pipeline.

    Waiting jobs are cancelled, and running jobs are asked to stop.

    Stages with `when: always` still run. To stop them too, pass --hard, now or in a second call.
    The command shows the number of unfinished jobs and asks for confirmation.

    \b
    Example:
        coord pipeline cancel ID --reason "wrong input" --yes
    """
    pipelines = _pipelines(store)
    await confirm_plan(
        store.job_space,
        lambda _: plans.plan_cancel(pipelines, id_, hard=hard),
        lambda job_space, _: PipelineStore(job_space).cancel(id_, reason, hard=hard),
        yes,
    )
    click.echo(f"{id_} is being cancelled")


@pipeline.command(name="retry")
@click.argument("id_", metavar="ID")
@click.option("--stage", default="", help="Continue from this stage. Default: where it failed.")
@click.option("--again", is_flag=True, help="Rerun all jobs of --stage and of the stages after it.")
@click.option(
    "--overlap", is_flag=True, help="Retry even if the schedule has another unfinished run."
)
@click.option("--allow-outdated", is_flag=True, help="Retry even if a later run has replaced it.")
@click.option(
    "--keep-replaced", is_flag=True, help="Use the results of stages that new code has replaced."
)
@removed_options
@click.option(
    "--definition",
    metavar="SOURCE",
    help="Use this corrected file or module:attribute from now on.",
)
@click.option("--dry-run", is_flag=True, help="Print what would run and why, and change nothing.")
@write_out()
@with_job_store
async def retry(
    store: JobStore, form: Format, id_: str, stage: str, again: bool, **options: Any
) -> None:
    """Run a pipeline's failed jobs again.

    Stages that used their data also run again. You can retry while other branches are running.
    Retried jobs get their current options, and a scheduled run switches to the schedule's current
    definition. The command first prints what it will run.

    --again also repeats the successful jobs of --stage and all later stages. Repeated steps get new
    values of flow.key, so other systems cannot detect them as duplicates.

    If coord 0.4.0 stopped the pipeline, its durable functions have lost their saved progress. Use
    --again without --stage to run them from the beginning, also with new values of flow.key.

    \b
    Example:
        coord pipeline retry ID
        coord pipeline retry ID --stage parse --dry-run
        coord pipeline retry ID --stage load --again
    """
    asked = {"again": again, "overlap": options["overlap"], "removed": removed_stages(options)}
    asked |= {name: options[name] for name in ("allow_outdated", "keep_replaced")}
    if options["definition"]:
        async with using_catalog(store.client, store.places, checks=True) as catalog:
            asked["definition"] = find_pipeline(options["definition"], catalog)
    pipelines = _pipelines(store)
    plan = await pipelines.plan_retry(id_, stage, **asked)
    if not options["dry_run"]:
        announce(step.effect for step in plan if step.action != "keep")
        await pipelines.retry(id_, stage, **asked)

    if options["dry_run"]:
        lines = [str(step) for step in plan]
    else:
        repeated = (str(step) for step in plan if step.action in ("redo", "extend"))
        lines = [f"{id_} continues", *repeated]
    print_result(form, {"id": id_, "stages": as_json(plan)}, "\n".join(lines))


@pipeline.command(name="give-up")
@click.argument("job", type=JOB_ID, metavar="JOB")
@REASON
@write_out()
@with_job_store
async def give_up(store: JobStore, form: Format, job: JobId, reason: str) -> None:
    """Skip a failed JOB and continue the pipeline.

    The run records that the job was skipped. Later stages start when the job's stage has no other
    failed jobs. The command first prints what it will run.

    \b
    Example:
        coord pipeline give-up default:5000000000000012a0000 --reason "the shop was closed"
    """
    announce((await plan_give_up(store.job_space, job, reason)).lines)
    await _pipelines(store).give_up(job, reason, by=this_person())
    print_result(form, {"job": str(job)}, f"{job} is given up")


@pipeline.command(name="mark-done")
@click.argument("id_", metavar="ID")
@click.argument("stage")
@REASON
@removed_options
@write_out()
@with_job_store
async def mark_done(
    store: JobStore, form: Format, id_: str, stage: str, reason: str, **options: Any
) -> None:
    """Mark a failed or waiting STAGE as done.

    The stages that depend on it can then run. The command first prints what it will run.

    \b
    Example:
        coord pipeline mark-done ID parse --reason "parsed by hand"
    """
    removed = removed_stages(options)
    announce((await plan_mark_done(_pipelines(store), id_, stage, removed)).lines)
    await _pipelines(store).mark_done(id_, stage, reason, by=this_person(), removed=removed)
    print_result(form, {"id": id_, "stage": stage}, f"stage {stage} of {id_} is marked as done")


@pipeline.command(name="open-gate")
@click.argument("id_", metavar="ID")
@click.argument("stage")
@REASON
@removed_options
@write_out()
@with_job_store
async def open_gate(
    store: JobStore, form: Format, id_: str, stage: str, reason: str, **options: Any
) -> None:
    """Run a stage on the input that has arrived.

    Use this when some input will never come. STAGE may be waiting at its gate, or may have timed
    out there. It still waits for earlier stages and for its approvals. The run records the reason.

    \b
    Example:
        coord pipeline open-gate ID scan --reason "the south shop was closed"
    """
    removed = removed_stages(options)
    announce((await plan_open_gate(_pipelines(store), id_, stage, removed)).lines)
    await _pipelines(store).open_gate(id_, stage, reason, by=this_person(), removed=removed)
    print_result(
        form, {"id": id_, "stage": stage}, f"opened the gate of stage {stage} in pipeline {id_}"
    )


@pipeline.command(name="remove")
@click.argument("id_", metavar="ID")
@YES
@with_job_store
async def remove(store: JobStore, id_: str, yes: bool) -> None:
    """Delete an ended pipeline and its results.

    \b
    Example:
        coord pipeline remove ID --yes
    """
    pipelines = _pipelines(store)
    await confirm_plan(
        store.job_space,
        lambda _: plans.plan_remove(pipelines, id_),
        lambda job_space, _: PipelineStore(job_space).remove(id_),
        yes,
    )
    click.echo(f"{id_} is deleted")


async def _lacking(pipelines: PipelineStore, name: str, run: Run) -> str:
    """Return what a pipeline waits for, such as a signal, if none of its stages is running."""
    if run.state in RUN_ENDED or at_work(run):
        return ""
    try:
        return (await pipelines.explain(name, brief=True)).waits_for
    except Refused:
        return ""  # it was removed meanwhile


def _pipelines(store: JobStore) -> PipelineStore:
    return PipelineStore(store.job_space, codecs=named_codecs())
