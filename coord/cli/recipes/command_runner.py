"""Runs a command while a lock, leadership or item is held, and handles signals.

Before the command runs, TERM and Ctrl-C cancel the wait. While it runs, TERM is passed to it and to
all processes it started, followed by KILL after `GRACE_S`. The same happens if the lock is lost or
this process is killed, because the command must not continue without the lock. INT is passed on,
unless the terminal has already sent it to both. The command counts as finished when all processes
it started have exited.

On Linux, `reaper.py` does this. Elsewhere, the command counts as finished when it has exited
itself, and only the command is ended if this process is killed.

- TERM is sent to the command first, which may stop its own processes. The remaining processes get
  TERM when the command has exited, at the latest after a second.
- Processes that `coord lock` is not allowed to signal, such as a program that became root, are
  waited for.
- On macOS, processes whose parent has exited are neither signalled nor waited for, and the others
  get TERM together with the command. INT is not passed on.
"""

import asyncio
import os
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO, Any

import click
lazy import psutil

from coord.cli.recipes.reaper import HEARD, NOT_EXECUTABLE, NOT_FOUND
from coord.process.exit_codes import ExitCode
from coord.process.exits import wait_for_exit
from coord.process.parent_death import Guard
from coord.process.terminal import escaped_for

GRACE_S = 5.0
IS_LINUX = sys.platform == "linux"


class Stage:
    """Handles signals during one run of a command.

    Args:
        ttl_ms: time to live of the session. If this process is killed, the command gets half of it
            to exit.
    """

    def __init__(self, ttl_ms: int = 10_000) -> None:
        if not hasattr(os, "killpg"):
            raise click.UsageError("this command is only supported on Linux or macOS")
        self._ttl_ms = ttl_ms
        self._child: asyncio.subprocess.Process | None = None
        self._stopping: asyncio.Future[None] | None = None
        self._starting = False
        self._stopped_by: signal.Signals | None = None
        self._work: asyncio.Task[int] | None = None

    async def run(self, work: Coroutine[Any, Any, int]) -> int:
        """Run `work`, cancelled by the first TERM or Ctrl-C while no command runs.

        Returns:
            The result of `work`, or the exit code for the signal.
        """
        loop = asyncio.get_running_loop()
        self._work = asyncio.ensure_future(work)
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_signal, number)
        try:
            return await self._work
        except asyncio.CancelledError:
            if self._stopped_by is None:
                raise
            return 128 + self._stopped_by
        finally:
            for number in (signal.SIGTERM, signal.SIGINT):
                loop.remove_signal_handler(number)

    @property
    def stopped_by(self) -> signal.Signals | None:
        """The last signal received, if any; loops must stop then."""
        return self._stopped_by

    async def command(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        ended: Callable[[], Coroutine[Any, Any, None]],
        given: bytes | None = None,
    ) -> int | None:
        """Run a command until it exits, or until what it depends on has ended.

        Args:
            command: the program and its arguments.
            environment: additional environment variables.
            ended: waits for the end of the lock, leadership or item.
            given: its stdin; None to share ours.

        Returns:
            Its exit code, as in a shell; None if `ended` returned first.
        """
        self._starting = True
        try:
            with _read_from(given) as stdin:
                child = await asyncio.create_subprocess_exec(
                    *self._command_with_reaper(command),
                    stdin=stdin,
                    env={**os.environ, **environment},
                    # The reaper handles these signals once it is ready, and must not be killed by
                    # them before.
                    preexec_fn=partial(signal.pthread_sigmask, signal.SIG_BLOCK, HEARD)
                    if IS_LINUX
                    else None,
                )
        except FileNotFoundError:
            return _complain(f"{command[0]}: command not found", NOT_FOUND)
        except OSError as error:
            return _complain(f"{command[0]}: {error.strerror}", NOT_EXECUTABLE)
        finally:
            self._starting = False
        self._child = child
        guard = None if IS_LINUX else self._guard(child)
        if self._stopped_by is not None:
            self._pass_on(self._stopped_by)
        finished = asyncio.ensure_future(child.wait())
        over = asyncio.ensure_future(ended())
        try:
            await asyncio.wait((finished, over), return_when=asyncio.FIRST_COMPLETED)
            if finished.done():
                if self._stopping is not None:
                    await self._stopping
                return _shell_code(finished.result())
            await _end(child)
            return None
        finally:
            over.cancel()
            await asyncio.gather(over, return_exceptions=True)
            self._child = None
            if guard is not None and child.returncode is not None:
                guard.dismiss()

    def _guard(self, child: asyncio.subprocess.Process) -> Guard:
        try:
            return Guard(child.pid, min(GRACE_S, self._ttl_ms / 2000))
        except OSError:
            child.kill()
            raise

    def _on_signal(self, number: signal.Signals) -> None:
        self._stopped_by = number
        if self._starting:
            return  # it is signalled as soon as it has started
        if self._child is None:
            assert self._work is not None
            self._work.cancel()
        else:
            self._pass_on(number)

    def _pass_on(self, number: signal.Signals) -> None:
        if self._child is not None and IS_LINUX:
            with suppress(ProcessLookupError):
                self._child.send_signal(number)
        elif self._child is not None and number is signal.SIGTERM and self._stopping is None:
            self._stopping = asyncio.ensure_future(_end(self._child))

    def _command_with_reaper(self, command: Sequence[str]) -> Sequence[str]:
        """Return the command line that also stops all processes the command started."""
        if not IS_LINUX:
            return command
        grace_ms = int(GRACE_S * 1000)
        reaper = (sys.executable, "-I", "-S", str(Path(__file__).with_name("reaper.py")))
        times = (os.getpid(), grace_ms, min(grace_ms, self._ttl_ms // 2))
        return (*reaper, *map(str, times), *command)


def lost(what: str) -> ExitCode:
    """Report that `what` was lost while it was needed; return the exit code."""
    click.echo(f"coord: the {what} was lost", err=True)
    return ExitCode.NOT_DONE


def write_lines(*lines: bytes) -> None:
    """Write lines to stdout without delay or conversion."""
    sys.stdout.buffer.write(escaped_for(sys.stdout, b"".join(line + b"\n" for line in lines)))
    sys.stdout.buffer.flush()


@contextmanager
def _read_from(given: bytes | None) -> Iterator[IO[bytes] | None]:
    """Provide an unnamed file with `given`. Unlike a pipe, the command need not read it."""
    if given is None:
        yield None
        return
    with tempfile.TemporaryFile() as file:
        file.write(given)
        file.seek(0)
        yield file


async def _end(child: asyncio.subprocess.Process) -> None:
    """End a command and the processes that it started."""
    if IS_LINUX:
        with suppress(ProcessLookupError):
            child.terminate()  # the reaper does the rest
    else:
        await asyncio.to_thread(_end_tree, child.pid)
    await child.wait()


def _end_tree(pid: int) -> None:
    try:
        command = psutil.Process(pid)
        tree = [command, *command.children(recursive=True)]
    except psutil.NoSuchProcess:
        return
    kill_at_s = time.monotonic() + GRACE_S
    for process in tree:
        with suppress(psutil.Error):  # it has ended, or is another user's
            process.terminate()
    for process in tree:
        if not wait_for_exit(process.pid, max(kill_at_s - time.monotonic(), 0)):
            with suppress(psutil.Error):
                process.kill()


def _shell_code(returned: int) -> int:
    return returned if returned >= 0 else 128 - returned


def _complain(message: str, code: int) -> int:
    click.echo(f"coord: {message}", err=True)
    return code
