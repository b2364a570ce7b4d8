"""`coord pipeline show` and `wait`: show one pipeline, or follow it until it ends."""

import asyncio
import sys

import click
from rich.progress import BarColumn, TaskID, TextColumn
from rich.progress import Progress as RichProgress

from coord.cli.arguments import SECONDS
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.jobs.parts.redraw import APART_S, watch_option
from coord.cli.output import Format, print_result, write_out
from coord.errors import ErrorCode, Unavailable
from coord.process.rich_console import EscapingConsole
from coord.process.terminal import clear_screen
from coord.workers.errors import PipelineFailed
from coord.workers.formatting.pipeline_text import (
    explanation_json,
    review_json,
    review_lines,
    run_json,
)
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.explanation import PipelineExplanation
from coord.workers.pipelines.gating.outdated import warn_if_outdated
from coord.workers.pipelines.progress import PipelineProgress
from coord.workers.pipelines.review import read_review
from coord.workers.pipelines.run import RUN_ENDED, Run, RunState
from coord.workers.pipelines.store import PipelineStore

LINES_APART_S = 1.0


@click.command(name="show")
@click.argument("id_", metavar="ID")
@click.option("--all-items", is_flag=True, help="List all changed items, not 100 of each kind.")
@watch_option
@write_out()
@with_job_store
async def show(store: JobStore, form: Format, id_: str, all_items: bool, watch: bool) -> None:
    """Show the progress of each stage.

    Includes each stage's conditions, with their current values and targets. For a recomputation,
    also shows its cause, the stages that have already run, and the items that differ.

    With --watch, print it again after each change until the pipeline has ended.

    \b
    Example:
        coord pipeline show ID
        coord pipeline show ID -w json
    """
    pipelines = PipelineStore(store.job_space)

    async def show_now() -> PipelineExplanation:
        explanation = await pipelines.explain(id_, brief=form is not Format.JSON)
        review = await read_review(
            store.job_space, id_, await pipelines.spec(id_), explanation.run, all_items=all_items
        )
        print_result(
            form,
            lambda: explanation_json(explanation) | {"review": review_json(review)},
            lambda: hide_url_secrets("\n".join((*explanation.lines(), *review_lines(review)))),
        )
        sys.stdout.flush()
        return explanation

    shown = await show_now()
    if not shown.replaced_by:
        await warn_if_outdated(store.job_space, id_)
    if not watch:
        return
    async with PipelineProgress(store.client, store.places, id_) as progress:
        while shown.run.state not in RUN_ENDED:
            await progress.change()
            if sys.stdout.isatty():
                clear_screen()
            shown = await show_now()
            await asyncio.sleep(APART_S)


@click.command(name="wait")
@click.argument("id_", metavar="ID")
@click.option("--wait", "wait_ms", type=SECONDS, help="Maximum time in seconds; then exit with 4.")
@click.option("--progress", is_flag=True, help="Show the progress of the stages on stderr.")
@write_out()
@with_job_store
async def wait(
    store: JobStore, form: Format, id_: str, wait_ms: int | None, progress: bool
) -> None:
    """Wait until a pipeline has ended, and print its state.

    The exit code is 1 if the pipeline failed or was cancelled.

    \b
    Example:
        coord pipeline wait ID --progress
    """
    pipelines = PipelineStore(store.job_space)
    try:
        async with asyncio.timeout(None if wait_ms is None else wait_ms / 1000):
            run = await (_wait_with_progress(pipelines, id_) if progress else pipelines.wait(id_))
    except TimeoutError:
        raise Unavailable("the pipeline has not ended in time", ErrorCode.TIMED_OUT) from None
    print_result(form, lambda: run_json(id_, run), run.state.value)
    if run.state is not RunState.DONE:
        raise PipelineFailed(
            f"pipeline {id_} ended {run.state.value}: {hide_url_secrets(run.cause)}"
        )


async def _wait_with_progress(pipelines: PipelineStore, pipeline: str) -> Run:
    """Wait, and show the progress: as bars on a terminal, otherwise a line per second."""
    job_space = pipelines.job_space
    await pipelines.status(pipeline)
    async with PipelineProgress(job_space.client, job_space.places, pipeline) as progress:
        drawing = asyncio.create_task(_draw(progress), name="draw progress")
        try:
            return await pipelines.wait(pipeline)
        finally:
            drawing.cancel()
            await asyncio.gather(drawing, return_exceptions=True)
            click.echo(f"all: {progress.rollup}", err=True)


async def _draw(progress: PipelineProgress) -> None:
    if not sys.stderr.isatty():
        while True:
            click.echo(f"all: {progress.rollup}", err=True)
            await asyncio.sleep(LINES_APART_S)
            await progress.change()
    columns = (TextColumn("{task.description}"), BarColumn(), TextColumn("{task.fields[said]}"))
    with RichProgress(*columns, console=EscapingConsole(stderr=True)) as bars:
        known: dict[str, TaskID] = {}
        while True:
            for name, rollup in {**progress.stages, "all": progress.rollup}.items():
                if name not in known:
                    known[name] = bars.add_task(name, total=1.0, said="")
                bars.update(known[name], completed=rollup.share, said=str(rollup))
            await progress.change()
            await asyncio.sleep(APART_S)
