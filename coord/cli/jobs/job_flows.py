"""The `coord job` commands that signal, wake and repair durable functions.

With `-A shop`, `resolve` also applies to jobs that are not suspended yet, but that this code would
suspend for the same cause. Those jobs keep waiting, and the decision is stored until a replay needs
it. A decision is used only once, so run the command with the code that you will deploy.
"""

from collections.abc import Sequence
from typing import get_args

import click

from coord.cli.arguments import typed_value
from coord.cli.jobs.job_check import silence_output
from coord.cli.jobs.parts.application import named_app, named_codecs
from coord.cli.jobs.parts.confirmation import YES, confirm_plan, return_plan
from coord.cli.jobs.parts.job_store import JOB_ID, with_job_store
from coord.cli.jobs.parts.known_names import known_option, refuse_unknown_signal
from coord.cli.output import Format, print_result, write_out
from coord.workers.flows.plaintext import find_if_allowed, refuse_plaintext
from coord.workers.flows.store import Choice, FlowStore
from coord.workers.formatting.flow_text import describe_repeatable_steps
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.durable import WITH_NEW_KEYS
from coord.workers.jobs.operations.signals import is_awaited, signal_warning
from coord.workers.jobs.store import JobStore
from coord.workers.values.rounding import rounding_warning
lazy from coord.workers.actions.flows import plan_redo, plan_resolution
lazy from coord.workers.flows.check import predict_suspension, resolve_checked

IDEMPOTENCY_KEY = click.option(
    "--idempotency-key",
    metavar="KEY",
    help="Ignore further signals with the same name and key for seven days.",
)
PLAINTEXT = click.option(
    "--plaintext", is_flag=True, help="Without -A, store VALUE unencrypted in an encrypted job."
)
_BY = click.option("--by", default="", help="Name to record for this change. [default: the user]")


def flows_of(store: JobStore) -> FlowStore:
    """Return the journals of the same space."""
    return FlowStore(store.job_space, codecs=named_codecs())


async def checked_value(
    store: JobStore, job: JobId | str, text: str | None, plaintext: bool
) -> object:
    """Return a value as typed, for a job or a function; see `refuse_plaintext`."""
    value = typed_value(text)
    if not plaintext:
        await refuse_plaintext(store.job_space, job, value, named_codecs(), "--plaintext")
    if text and not isinstance(value, str):
        _warn(rounding_warning(text))
    return value


def _warn(warning: str) -> None:
    if warning:
        click.echo(f"coord: {warning}", err=True)


def _print(form: Format, job_id: JobId, text: str, **details: object) -> None:
    print_result(form, {"id": str(job_id), **details}, f"{job_id} {text}")


@click.command(name="signal")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@click.argument("name")
@click.argument("value", required=False)
@IDEMPOTENCY_KEY
@PLAINTEXT
@known_option
@_BY
@write_out()
@with_job_store
async def signal(
    store: JobStore,
    form: Format,
    job_id: JobId,
    name: str,
    value: str | None,
    by: str,
    idempotency_key: str | None,
    plaintext: bool,
    only_known: bool,
) -> None:
    """Send a signal to a durable function.

    The function receives it in its next `flow.wait(NAME)`.

    VALUE is parsed as JSON if possible, and is otherwise a string. The default is null.

    If the job is dead or is waiting for something else, the command warns you, and the signal is
    kept. With --known, the command rejects a signal that the code in -A never waits for. This check
    is skipped if the code computes signal names at run time.

    \b
    Example:
        coord job signal orders:5000000000000012a0000 approved true
    """
    checked = await checked_value(store, job_id, value, plaintext)
    status = await find_if_allowed(store.job_space, job_id)
    refuse_unknown_signal(status, name, only_known=only_known)
    await store.signal(job_id, name, checked, by=by, idempotency_key=idempotency_key)
    _print(form, job_id, f"was sent {name}", signal=name, awaited=is_awaited(status, name))
    _warn(signal_warning(status, name))


@click.command(name="wake")
@click.argument("job_ids", type=JOB_ID, nargs=-1, required=True, metavar="ID...")
@_BY
@write_out()
@with_job_store
async def wake(store: JobStore, form: Format, job_ids: Sequence[JobId], by: str) -> None:
    """Run delayed jobs now. Prints each ID and its state.

    A durable function is replayed, but its sleeps are not shortened. To end a sleep early, use
    `coord job answer`.

    \b
    Example:
        coord job wake mail:5000000000000012a0000
    """
    for job_id in job_ids:
        state = (await store.wake(job_id, by=by)).value
        _print(form, job_id, state, state=state)


@click.command(name="redo")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@click.option(
    "--from", "step", required=True, metavar="STEP", help="The step, as listed by `coord job show`."
)
@_BY
@YES
@write_out()
@with_job_store
async def redo(store: JobStore, form: Format, job_id: JobId, step: str, by: str, yes: bool) -> None:
    """Run a durable function again from a step.

    Discards the records from that step onwards, and continues at that step.

    The discarded steps run again, and no undos run. If STEP has no #number, the first step with
    that name is used. You can also redo a job that succeeded, as long as its result is stored. It
    keeps its ID.

    \b
    Example:
        coord job redo orders:5000000000000012a0000 --from 'ship#1'
    """
    count = await confirm_plan(
        store.job_space,
        lambda _: plan_redo(store.job_space, job_id, step),
        lambda job_space, _: flows_of(JobStore(job_space)).redo(job_id, step, by=by),
        yes,
    )
    _print(form, job_id, f"continues; {count} records were discarded", forgotten=count)


@click.command(name="keep-children")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@_BY
@write_out()
@with_job_store
async def keep_children(store: JobStore, form: Format, job_id: JobId, by: str) -> None:
    """Let child jobs continue when their parent reruns.

    Unfinished children of a durable function block --again and `coord job redo`. This command
    exempts the descendants of ID that have a unique key. They are also no longer cancelled with
    their parent. If ID is such a child, it is kept too.

    Use this command only if the new run will use the same unique keys. Otherwise both the old and
    the new children run.

    \b
    Example:
        coord job keep-children orders:5000000000000012a0000
    """
    kept = await flows_of(store).keep_children(job_id, by=by)
    _print(form, job_id, f"keeps {len(kept)} of its child jobs", kept=list(map(str, kept)))


@click.command(name="answer")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@click.argument("step")
@click.argument("value", required=False)
@PLAINTEXT
@_BY
@write_out()
@with_job_store
async def answer(
    store: JobStore,
    form: Format,
    job_id: JobId,
    step: str,
    value: str | None,
    by: str,
    plaintext: bool,
) -> None:
    """Supply a result to a durable function.

    Sets the result of a step, wait or sleep. The function continues from there.

    VALUE is parsed as JSON if possible, and is otherwise a string. The default is null. If STEP has
    no #number, the last step with that name is used.

    \b
    Example:
        coord job answer orders:5000000000000012a0000 ship "DHL 5"
    """
    checked = await checked_value(store, job_id, value, plaintext)
    name = await flows_of(store).answer(job_id, step, checked, by=by)
    _print(form, job_id, f"continues after {name}", step=name)


async def _announce_repetition(store: JobStore, job_id: JobId, *, alike: bool, yes: bool) -> None:
    """List the completed steps that `resolve new` may repeat, and ask for confirmation."""
    view = await flows_of(store).view(job_id)
    suspension = view.suspension
    loaded = named_app()
    if loaded is not None and "new" not in view.choices and view.found.job is not None:
        with silence_output():
            suspension = await predict_suspension(store.job_space, loaded.app._find, view.found)
    if steps := describe_repeatable_steps(view, suspension):
        text = f"these completed steps of {job_id} may run again, {WITH_NEW_KEYS}: {steps}"
        others = ". The same applies to the other jobs with this cause" if alike else ""
        click.echo(f"warning: {text}{others}", err=True)
        foreseen = None if suspension is view.suspension else suspension
        await confirm_plan(
            store.job_space,
            lambda _: plan_resolution(store.job_space, job_id, "new", foreseen),
            return_plan,
            yes,
        )


@click.command(name="resolve")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@click.argument("choice", type=click.Choice(get_args(Choice)))
@click.option(
    "--all", "alike", is_flag=True, help="Resolve all jobs that are suspended for the same cause."
)
@_BY
@YES
@write_out()
@with_job_store
async def resolve(
    store: JobStore,
    form: Format,
    job_id: JobId,
    choice: Choice,
    by: str,
    alike: bool,
    yes: bool,
) -> None:
    """Resolve a suspended durable function.

    `coord job show` explains why the function is suspended and which choices you have.

    If the code no longer matches the job's journal, choose `same` or `new`. `same` gives the
    changed call its recorded result. `new` follows the new code: it runs the call, or skips the
    records that the code no longer uses.

    `again` repeats a step that may already have taken effect. `drop` discards a signal that cannot
    be read.

    `new` can repeat completed steps. The command lists them, and on a terminal it asks first.

    With -A, you can also resolve problems that `coord job check` finds in that code, before the
    jobs are suspended. `coord errors` lists the current causes, each with the ID of an example job.

    \b
    Example:
        coord job resolve orders:5000000000000012a0000 same
        coord job resolve orders:5000000000000012a0000 new --all -A shop.jobs
    """
    flows = flows_of(store)
    count = 1
    if choice == "new":
        await _announce_repetition(store, job_id, alike=alike, yes=yes)
    if (loaded := named_app()) is not None:
        with silence_output():
            count = await resolve_checked(
                flows, store.job_space, loaded.app._find, job_id, choice, by=by, alike=alike
            )
    elif alike:
        count = await flows.resolve_all(job_id, choice, by=by)
    else:
        await flows.resolve(job_id, choice, by=by)
    if alike:
        text = f"and {count - 1} more with the same cause continue"
        _print(form, job_id, text, choice=choice, count=count)
    else:
        _print(form, job_id, "continues", choice=choice)
