"""`coord elect`: run a command as the leader, or show who leads."""

import asyncio
import os

import click

from coord import aio
from coord.cli.access import access, access_options, endpoints_option
from coord.cli.arguments import BYTES, SECONDS
from coord.cli.embedded_warning import warn_own_store
from coord.cli.recipes.command_runner import Stage, lost, write_lines
from coord.recipes.election import Election, Leadership


@click.command(name="elect")
@click.argument("name", type=BYTES)
@click.argument("value", type=BYTES, required=False)
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
@click.option(
    "--ttl",
    "ttl_ms",
    type=SECONDS,
    default="10",
    show_default=True,
    help="Lease time in seconds. If this process dies, the next candidate takes over after this "
    "time.",
)
@click.option("--listen", is_flag=True, help="Only observe: print each leader's key and value.")
@access_options
@endpoints_option()
def elect(
    name: bytes,
    value: bytes | None,
    command: tuple[str, ...],
    ttl_ms: int,
    listen: bool,
    endpoints: str | None,
) -> int:
    """Join the election NAME, and run COMMAND once elected.

    VALUE identifies this candidate to observers.

    COMMAND gets the leader's key and fencing token in COORD_LEADER_KEY and COORD_LEADER_TOKEN, and
    its exit code is passed on. Without COMMAND, prints the key and value and stays leader until
    SIGTERM or Ctrl-C. Put -- before a command that has options.

    \b
    Example:
        coord elect builders host-7 -- ./build-index --full
    """
    if not name:
        raise click.BadParameter("'': must not be empty", param_hint="NAME")
    if listen and value is not None:
        raise click.UsageError("--listen and VALUE are mutually exclusive")
    if not listen and value is None:
        raise click.UsageError("VALUE is missing; give the value to publish, or --listen")
    stage = Stage(ttl_ms)
    warn_own_store(endpoints)

    async def work() -> int:
        async with aio.connect(endpoints, **access()) as client:
            election = Election(client, name + b"/")
            if listen:
                return await _follow(election)
            async with client.session(ttl=ttl_ms / 1000) as session:
                leadership = await election.campaign(session, value or b"")
                return await _while_leading(stage, leadership, value or b"", command)

    return asyncio.run(stage.run(work()))


async def _follow(election: Election) -> int:
    async for leader in election.observe():
        write_lines(leader.key, leader.value)
    return 0


async def _while_leading(
    stage: Stage, leadership: Leadership, value: bytes, command: tuple[str, ...]
) -> int:
    code: int | None = None
    if command:
        variables = {"COORD_LEADER_KEY": os.fsdecode(leadership.key)}
        variables["COORD_LEADER_TOKEN"] = str(leadership.token)
        code = await stage.command(command, variables, leadership.ended)
    else:
        write_lines(leadership.key, value)
        await leadership.ended()
    return lost("leadership") if code is None else code
