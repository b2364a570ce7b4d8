"""The relay of a worker, in a process of its own, which ends with the worker.

The worker itself must not import the application, and its children may be killed for any job.
With `--preload`, the relay is a further fork of the application.
"""

import asyncio
import os
import sys
from collections.abc import Sequence
from contextlib import suppress

import click
import structlog

from coord.client.concurrency.beat import next_beat
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.children.forked_program import ForkedProgram

RESTART_S = 5.0
LOOK_S = 1.0
NAMED = ""
"""In place of a database: all outboxes that the application names."""

log = structlog.get_logger("workers")


class RelayProcess:
    """Runs `coord outbox relay` with some options for a database."""

    def __init__(self, database: str, options: Sequence[str]) -> None:
        self._database = database
        self._options = options
        self._process: asyncio.subprocess.Process | ForkedProgram | None = None
        self._is_outdated = False

    def is_needed(self, pool: ChildPool) -> bool:
        """Tell whether the application, as it was last imported, gives it anything to relay."""
        return self._database != NAMED or bool(pool.application.outboxes)

    async def run(self, pool: ChildPool) -> None:
        """Keep it running until the worker stops, whenever it is needed."""
        while True:
            if pool.edits.is_untried or not self.is_needed(pool):
                await next_beat(LOOK_S)
                continue
            self._is_outdated = False
            code = await self._run_forked(pool)
            if code is None:
                code, _ = await self._run()
            if pool.is_stopping:  # a fork dies with the application
                return
            if code and not self._is_outdated:  # one that still starts dies of the TERM
                log.error("the relay exited; restarting it", exit_code=code)
                await asyncio.sleep(RESTART_S)

    async def run_once(self) -> int:
        """Enqueue the rows that are there, and return their number.

        Raises:
            ClickException: the relay has failed.
        """
        self._is_outdated = False
        code, output = await self._run("--once")
        if code:
            raise click.ClickException(
                "the relay failed, so rows may remain in the outbox; check with "
                "`coord outbox status`"
            )
        return int(output.rpartition(b" rows enqueued")[0].split()[-1])

    def restart(self) -> None:
        """Let it import the application again."""
        self._is_outdated = True
        if self._process is not None:
            with suppress(ProcessLookupError):
                self._process.terminate()

    def _note_start(self, process: asyncio.subprocess.Process | ForkedProgram) -> None:
        self._process = process
        if self._is_outdated:  # a reload has come meanwhile, so it may have the old release
            with suppress(ProcessLookupError):
                process.kill()  # a new fork does not heed TERM yet

    async def _run_forked(self, pool: ChildPool) -> int | None:
        """Return the exit code of a fork; None if there can be none."""
        variables = {"COORD_OUTBOX_DATABASE": self._database}
        if home := os.environ.get("COORD_HOME"):  # the application may have named it
            variables["COORD_HOME"] = home
        command = ("coord.cli", "outbox", "relay", *self._options)
        if (process := await pool.launcher.fork_program(command, variables)) is None:
            return None
        self._note_start(process)
        try:
            return await process.wait()
        finally:
            process.kill()
            await process.wait()

    async def _run(self, *more: str) -> tuple[int | None, bytes]:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "coord.cli", "outbox", "relay", f"--parent-pid={os.getpid()}"),
            *self._options,
            *more,
            env=os.environ | {"COORD_OUTBOX_DATABASE": self._database},  # it may have a password
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE if more else None,
            start_new_session=True,  # Ctrl-C is for the worker
        )
        self._note_start(process)
        try:
            output, _ = await process.communicate()
        finally:
            with suppress(ProcessLookupError):
                process.kill()  # receipts make that safe at any time
            await process.wait()
        return process.returncode, output
