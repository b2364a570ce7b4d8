"""`coord lock`: hold a lock while a command runs, or until a signal."""

import asyncio
import os
from collections.abc import Awaitable

import click

from coord import aio
from coord.cli.access import access, access_options, endpoints_option
from coord.cli.arguments import BYTES, SECONDS
from coord.cli.embedded_warning import warn_own_store
from coord.cli.recipes.command_runner import Stage, lost, write_lines
from coord.errors import NotDone, Unavailable
from coord.recipes.errors import NotHolder, SessionLost, StillHeld
from coord.recipes.lock import Lock
from coord.recipes.parts.hold import Hold
from coord.recipes.parts.waits import given_up

TRY_MS = 1_000  # time for a member to answer, with --try


@click.command(name="lock")
@click.argument("name", type=BYTES)
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
@click.option(
    "--ttl",
    "ttl_ms",
    type=SECONDS,
    default="10",
    show_default=True,
    help="Lease time in seconds. If this process dies, the lock is released after this time.",
)
@click.option(
    "--try", "only_try", is_flag=True, help="Do not wait: exit with 4 if the lock is held."
)
@click.option(
    "--wait", "wait_ms", type=SECONDS, help="Maximum time to wait in seconds. Default: forever."
)
@access_options
@endpoints_option()
def lock(
    name: bytes,
    command: tuple[str, ...],
    ttl_ms: int,
    only_try: bool,
    wait_ms: int | None,
    endpoints: str | None,
) -> int:
    """Hold the lock NAME while COMMAND runs, and exit with its exit code.

    The command gets the lock's key and fencing token in COORD_LOCK_KEY and COORD_LOCK_TOKEN.
    Without a command, the key is printed, and the lock is held until SIGTERM or Ctrl-C. Put --
    before a command that has options.

    \b
    Example:
        coord lock reports/nightly --ttl 5 -- make -C reports nightly
    """
    if only_try and wait_ms is not None:
        raise click.UsageError("--try and --wait are mutually exclusive")
    stage = Stage(ttl_ms)
    warn_own_store(endpoints)

    async def work() -> int:
        patience_ms = TRY_MS if only_try else wait_ms
        async with aio.connect(endpoints, **access()) as client:
            until = _Until(patience_ms)
            async with await until.reached(client.session(ttl=ttl_ms / 1000)) as session:
                place = Lock(client, name)
                try:
                    if only_try:
                        hold = await until.reached(place.try_acquire(session))
                    else:
                        left_ms = until.left_ms()
                        timeout = None if left_ms is None else left_ms / 1000
                        hold = await place.acquire(session, timeout=timeout)
                except Unavailable as error:
                    if not isinstance(error, StillHeld):
                        session.suspend()  # do not wait for an answer when it is closed
                    raise
                if hold is None:
                    raise StillHeld
                return await _while_held(stage, hold, command)

    return asyncio.run(stage.run(work()))


class _Until:
    """The deadline for an answer of a member and for the lock; None for no limit."""

    def __init__(self, patience_ms: int | None) -> None:
        now_s = asyncio.get_running_loop().time()
        self._at_s = None if patience_ms is None else now_s + patience_ms / 1000

    def left_ms(self) -> float | None:
        if self._at_s is None:
            return None
        return max(1.0, (self._at_s - asyncio.get_running_loop().time()) * 1000)

    async def reached[T](self, asked: Awaitable[T]) -> T:
        """Return the result; raise Unavailable if no member answered in time."""
        try:
            async with asyncio.timeout_at(self._at_s):
                return await asked
        except TimeoutError as error:
            raise given_up(error) from None


async def _while_held(stage: Stage, hold: Hold, command: tuple[str, ...]) -> int:
    code: int | None = None
    if command:
        variables = {"COORD_LOCK_KEY": os.fsdecode(hold.key)}
        variables["COORD_LOCK_TOKEN"] = str(hold.token)
        code = await stage.command(command, variables, hold.ended)
    else:
        write_lines(hold.key)
        await hold.ended()
    if code is None:
        return lost("lock")
    try:
        await hold.release()
    except NotHolder, SessionLost:
        return lost("lock")
    except NotDone as error:
        # The command was protected by the lock; closing the session releases it now.
        click.echo(f"coord: could not release the lock: {error}", err=True)
    return code
