"""`coord gate`: manage conditions that close queues of jobs."""

import asyncio
import difflib
from typing import Any, Literal

import click

from coord.cli.arguments import SECONDS
from coord.cli.jobs.parts.confirmation import YES, confirm_plan
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.jobs.parts.known_names import known_option, warn_unknown
from coord.cli.jobs.parts.redraw import shown, watch_option
from coord.cli.jobs.queues.gate_condition import condition_of, condition_options
from coord.cli.option_help import CommonFirstCommand
from coord.cli.output import Format, Table, print_result, write_out
from coord.errors import ErrorCode, Unavailable
from coord.workers.actions.gates import plan_remove
from coord.workers.formatting.gate_text import COLUMNS, explanation_json, gate_json, gate_row
from coord.workers.formatting.job_text import when
from coord.workers.gates.conditions import signal_names_of
from coord.workers.gates.gate import Gate, GatePlaces, GateState
from coord.workers.gates.store import GateStore
from coord.workers.jobs.store import JobStore
from coord.workers.json_form import as_json


@click.group(name="gate")
def gate() -> None:
    """Manage gates, which close queues until a condition is true.

    Workers take no jobs from a queue while its gate is closed. A gate opens automatically when its
    condition becomes true.

    \b
    Example:
        coord gate set release --queue deploy --signal tested --size deploy=3
        coord gate signal release tested --by ann
        coord gate show release
    """


@gate.command(
    name="set",
    cls=CommonFirstCommand,
    common=("queue", "rearm", "sizes", "waited", "drained", "signals", "any_of", "app"),
)
@click.argument("name")
@click.option("--queue", default="", help="Close this queue until the gate opens.")
@click.option(
    "--rearm",
    type=click.Choice(["never", "empty", "unmet"]),
    default="never",
    show_default=True,
    help="Close the gate again after each batch (empty), or when the condition is false (unmet).",
)
@click.option(
    "--hold-returned",
    is_flag=True,
    help="With --rearm empty: retries and other returned jobs wait for the next batch.",
)
@click.option(
    "--admit-late",
    is_flag=True,
    help="With --rearm empty: jobs that arrive while the gate is open join the batch.",
)
@click.option(
    "--fail-after",
    "fail_after_ms",
    type=SECONDS,
    help="Fail the gate if it stays closed this long, such as 2h.",
)
@click.option("--note", default="", help="A comment.")
@click.option("--by", default="", help="Name to record.")
@condition_options
@with_job_store
async def set_(
    store: JobStore,
    name: str,
    queue: str,
    rearm: Literal["never", "empty", "unmet"],
    hold_returned: bool,
    admit_late: bool,
    fail_after_ms: int | None,
    note: str,
    by: str,
    **condition: Any,
) -> None:
    """Create or replace the gate NAME.

    The gate starts closed, with no signals. If the definition is unchanged and the gate is
    releasing a batch, that batch continues.

    Specify the conditions as options. All of them must be true, unless you pass --any. --when
    takes a condition as JSON, in the format of `coord gate show -w json`.

    \b
    Example:
        coord gate set batch --queue parse --size parse=100 --rearm empty
        coord gate set batch --queue parse --size parse=100 --waited parse=300 --any --rearm empty
        coord gate set night --queue reports --at 2026-11-22T22:00:00Z --signal now --any
    """
    now_unix_ms = store.job_space.timer.now_unix_ms()
    opens = condition_of(now_unix_ms, **condition)
    await _gates(store).set(
        Gate(
            name=name,
            condition=opens,
            queue=queue,
            rearm=rearm,
            note=note,
            hold_returned=hold_returned,
            admit_late=admit_late,
            timeout=(fail_after_ms or 0) / 1000,
        ),
        by,
    )
    click.echo(f"gate {name} is set")


@gate.command(name="list")
@watch_option
@write_out(Format.TABLE)
@with_job_store
async def list_(store: JobStore, form: Format, watch: bool) -> None:
    """List all gates.

    Shows each gate's queue and state, and when and why it entered that state.

    \b
    Example:
        coord gate list
        coord gate list -w json
    """
    gates = _gates(store)

    async def show_all() -> None:
        gate_states = await gates.list()
        print_result(
            form,
            (gate_json(definition, state) for definition, state in gate_states),
            (f"{definition.name} {state.word}" for definition, state in gate_states),
            Table(COLUMNS, (gate_row(definition, state) for definition, state in gate_states)),
        )

    await shown(store.client, GatePlaces(store.places).now, show_all, watch=watch)


@gate.command(name="show")
@click.argument("name")
@click.option("--history", is_flag=True, help="Also show its history, oldest first.")
@write_out()
@with_job_store
async def show(store: JobStore, form: Format, name: str, history: bool) -> None:
    """Show a gate's conditions.

    Prints each condition's state, current value and target, and who satisfied it.

    \b
    Example:
        coord gate show release --history
        coord gate show release -w json
    """
    gates = _gates(store)
    explanation = await gates.explain(name)
    notes = await gates.history(name) if history else ()

    def print_text() -> None:
        click.echo("\n".join(explanation.lines()))
        for note in notes:
            user = (f"user {note.user}",) if note.user else ()
            click.echo(f"{when(note.unix_ms)} {note.what} {'; '.join((*note.by, *user))}".rstrip())

    print_result(
        form, lambda: {**explanation_json(explanation), "history": as_json(notes)}, print_text
    )


@gate.command(name="signal")
@click.argument("name")
@click.argument("signal_name", metavar="SIGNAL")
@click.option("--message", default="", help="A comment.")
@click.option("--by", default="", help="Name to record.")
@click.option("--withdraw", is_flag=True, help="Withdraw the signal instead.")
@known_option
@with_job_store
async def signal(
    store: JobStore,
    name: str,
    signal_name: str,
    message: str,
    by: str,
    withdraw: bool,
    only_known: bool,
) -> None:
    """Send SIGNAL to a gate.

    The signal remains set until the gate has used it, the gate is replaced, or you pass --withdraw.

    \b
    Example:
        coord gate signal release tested --message "all green" --by ann
    """
    gates = _gates(store)
    if withdraw:
        given = await gates.withdraw(name, signal_name)
        click.echo(f"signal {signal_name} is withdrawn" if given else "it was not given")
        return
    await _warn_unknown_gate(gates, name)
    awaited = signal_names_of((await gates.explain(name)).gate.condition)
    warn_unknown("signal", signal_name, awaited, only_known=only_known)
    await gates.signal(name, signal_name, message, by)
    click.echo(f"signal {signal_name} is set")


@gate.command(name="open")
@click.argument("name")
@click.option("--by", default="", help="Name to record.")
@click.option(
    "--one-batch",
    is_flag=True,
    help="With rearm empty: release only the waiting jobs. Later ones wait again.",
)
@with_job_store
async def open_(store: JobStore, name: str, by: str, one_batch: bool) -> None:
    """Open a gate manually.

    Without --one-batch, the gate stays open until you close or replace it.

    \b
    Example:
        coord gate open release --by ann
    """
    await _warn_unknown_gate(_gates(store), name)
    await _gates(store).open(name, by, one_batch=one_batch)
    click.echo(f"gate {name} is open{' for one batch' if one_batch else ''}")


@gate.command(name="shut")
@click.argument("name")
@click.option("--by", default="", help="Name to record.")
@with_job_store
async def shut(store: JobStore, name: str, by: str) -> None:
    """Close a gate. It opens again as soon as its condition is true.

    \b
    Example:
        coord gate shut release
    """
    await _warn_unknown_gate(_gates(store), name)
    await _gates(store).shut(name, by)
    click.echo(f"gate {name} is shut")


@gate.command(name="wait")
@click.argument("name")
@click.option("--wait", "wait_ms", type=SECONDS, help="Maximum time in seconds; then exit with 4.")
@with_job_store
async def wait(store: JobStore, name: str, wait_ms: int | None) -> None:
    """Wait until a gate is open, and print the reason.

    \b
    Example:
        coord gate wait release && deploy
    """
    click.echo("\n".join((await _open_within(_gates(store), name, wait_ms)).by))


@gate.command(name="remove")
@click.argument("name")
@YES
@with_job_store
async def remove(store: JobStore, name: str, yes: bool) -> None:
    """Delete a gate and its history.

    Its queue opens, unless it is paused or closed for another reason.

    \b
    Example:
        coord gate remove release --yes
    """
    await confirm_plan(
        store.job_space,
        lambda _: plan_remove(store.job_space, name),
        lambda job_space, _: GateStore(job_space).remove(name),
        yes,
    )
    click.echo(f"gate {name} is removed")


def _gates(store: JobStore) -> GateStore:
    return GateStore(store.job_space)


async def _warn_unknown_gate(gates: GateStore, name: str) -> None:
    """Print similar names if the gate does not exist."""
    known = [definition.name for definition, _ in await gates.list()]
    if name not in known and (near := difflib.get_close_matches(name, known)):
        click.echo(f"coord: similar names: {', '.join(near)}", err=True)


async def _open_within(gates: GateStore, name: str, wait_ms: int | None) -> GateState:
    try:
        async with asyncio.timeout(None if wait_ms is None else wait_ms / 1000):
            return await gates.wait(name)
    except TimeoutError:
        raise Unavailable("the gate did not open in time", ErrorCode.TIMED_OUT) from None
