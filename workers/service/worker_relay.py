"""The relay of a worker, which ends with the worker.

The worker itself must not import the application, and its children may be killed for any job. So
a relay that needs code of the application has a process of its own. With `--preload`, that is a
further fork of the application. Any other relay runs on threads of the worker; see `relay_threads`.
"""

import asyncio
import os
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress

import click

from coord.client.concurrency.beat import next_beat
from coord.client.config.connection import Connection
from coord.process.event_log import EventLog
from coord.workers.jobs.keys import Places
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.children.fork_servers import package_times
from coord.workers.worker.children.forked_program import ForkedProgram
lazy from coord.workers.service.relay_threads import RelayThreads, describe_given_outbox

RESTART_S = 5.0
LOOK_S = 1.0
NAMED = ""
"""In place of a database: all outboxes that the application names."""

log = EventLog("workers")


class WorkerRelay:
    """Relays a database; `options` are those of `coord outbox relay`, and None the usual table."""

    def __init__(self, database: str, options: Sequence[str], table: str | None = None) -> None:
        self._database = database
        self._table = table
        self._options = [*options, f"--table={table}"] if table else options
        self._packages = package_times()
        self._process: asyncio.subprocess.Process | ForkedProgram | None = None
        self._stop_threads: Callable[[], None] = lambda: None
        self._is_outdated = False

    def is_needed(self, pool: ChildPool) -> bool:
        """Tell whether the application, as it was last imported, gives it anything to relay."""
        return self._database != NAMED or bool(pool.application.outboxes)

    async def run(self, pool: ChildPool, connection: Connection, places: Places) -> None:
        """Keep it running until the worker stops, whenever it is needed."""
        while True:
            if pool.edits.is_untried or not self.is_needed(pool):
                await next_beat(LOOK_S)
                continue
            self._is_outdated = False
            if await self._run_on_threads(pool, connection, places):
                continue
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
        """Let it start again with the application's new release."""
        self._is_outdated = True
        self._stop_threads()  # they would set aside the rows of new functions
        if self._process is not None:
            with suppress(ProcessLookupError):
                self._process.terminate()

    def _note_start(self, process: asyncio.subprocess.Process | ForkedProgram) -> None:
        self._process = process
        if self._is_outdated:  # a reload has come meanwhile, so it may have the old release
            with suppress(ProcessLookupError):
                process.kill()  # a new fork does not heed TERM yet

    async def _run_on_threads(
        self, pool: ChildPool, connection: Connection, places: Places
    ) -> bool:
        """Relay until the application changes; return False if the relay needs a process."""
        described = pool.application.relay
        # After an upgrade on disk, this process would import the modules of another version.
        if described is None or package_times() != self._packages:
            return False
        is_named = self._database == NAMED
        outboxes = (
            described.outboxes
            if is_named
            else (describe_given_outbox(self._database, self._table),)
        )
        if not outboxes or None in outboxes:
            return False
        threads = RelayThreads(described, list(filter(None, outboxes)), connection, places)
        self._stop_threads = threads.request_stop
        try:
            while not self._is_outdated and pool.application.relay == described:
                await asyncio.wait([threads.ended], timeout=LOOK_S)
                if threads.ended.done():
                    return threads.ended.result()
        except Exception:
            log.exception("the relay has crashed; restarting it")
            await asyncio.sleep(RESTART_S)
        finally:
            await threads.stop()
        return True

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
