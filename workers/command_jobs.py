"""A job function that runs command lines, on workers that allow their programs.

`command_job` declares it in an application. `app` has nothing else, for a crontab without Python:

    COORD_ALLOW_COMMANDS=dbt,rsync coord worker start -A coord.workers.command_jobs:app
"""

import os
import re
import shlex
import subprocess
import sys
import tempfile
from collections import deque
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, TextIO

from coord.workers.app.context import Context, Misfit, NoRetry, Skip
from coord.workers.app.function import JobType
from coord.workers.facade.app import App

ALLOW_VARIABLE = "COORD_ALLOW_COMMANDS"
SKIP_STATUS = 99
LOOK_S = 0.2  # between two looks at its output, and for a cancel
GRACE_S = 5.0  # between SIGTERM and SIGKILL
LINE_CHARS_MAX = 4_096
_QUOTED = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*" """.strip())


def command_job(
    app: App, *, allow: Collection[str] | None = None, name: str = "command", **options: Any
) -> JobType[[str], str]:
    """Declare a job function that runs a command line, and returns the last line of its output.

    The line is split using POSIX shell rules, but is not run by a shell. Exit status 99 skips the
    job. Any other nonzero status fails the attempt. A worker that does not allow the program leaves
    the job for other workers.

    Args:
        app: the application.
        allow: the programs that may run, as written in the command lines; "*" for all.
            The default is the worker's COORD_ALLOW_COMMANDS, a comma-separated list.
        name: the name of the job function.
        options: its options, as for `App.job`.
    """
    fixed = [allow] if isinstance(allow, str) else allow

    def command(ctx: Context, line: str) -> str:
        words = _words(line)
        listed = os.environ.get(ALLOW_VARIABLE, "").split(",") if fixed is None else fixed
        if {words[0], "*"}.isdisjoint(each.strip() for each in listed):
            where = ALLOW_VARIABLE if fixed is None else "`allow`"
            raise Misfit(f"{name}: the program {words[0]!r} is not in {where} of this worker")
        return _run(ctx, words)

    declared: JobType[[str], str] = app.job(name=name, **options)(command)
    return declared


def _words(line: str) -> list[str]:
    try:
        words = shlex.split(line)
    except ValueError as error:
        raise NoRetry(f"command line {line!r}: {error}") from None
    if not words:
        raise NoRetry("the command line is empty")
    if operator := re.search(r"[;<>|&`]+|\$[\w({]+", _QUOTED.sub("", line)):
        raise NoRetry(
            f"the command line is not run by a shell; to use {operator[0]}, write sh -c '...'"
        )
    return words


def _run(ctx: Context, words: Sequence[str]) -> str:
    # A file and no pipe: a process that the command leaves behind must not keep the job running.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        path, last = Path(folder, "output"), deque([""], maxlen=1)
        with path.open("ab") as sink, path.open(errors="replace") as output:
            process = subprocess.Popen(
                words, stdin=subprocess.DEVNULL, stdout=sink, stderr=sink, env=_environment(ctx)
            )
            try:
                while not _ends_within(process, LOOK_S) and not ctx.cancelled:
                    _copy(output, last)
            finally:
                process.terminate()  # no effect once it has ended
                if not _ends_within(process, GRACE_S):
                    process.kill()
                    process.wait()
                _copy(output, last)
    if process.returncode == SKIP_STATUS:
        raise Skip(last[0].strip())
    if process.returncode or ctx.cancelled:  # a trap may exit with 0, and the work is incomplete
        said = last[0].strip() or "no output"
        raise ChildProcessError(f"{words[0]} exited with status {process.returncode}: {said}")
    return last[0].strip()


def _ends_within(process: "subprocess.Popen[bytes]", wait_s: float) -> bool:
    with suppress(subprocess.TimeoutExpired):
        process.wait(wait_s)
    return process.returncode is not None


def _copy(output: TextIO, last: deque[str]) -> None:
    """Copy new output to the job's log, and keep the last line that is not blank."""
    while piece := output.readline(LINE_CHARS_MAX):
        sys.stdout.write(piece)
        if not last[0].endswith("\n"):
            last.append((last[0] + piece)[-LINE_CHARS_MAX:])
        elif piece.strip():
            last.append(piece)


def _environment(ctx: Context) -> dict[str, str]:
    found = {**os.environ, "COORD_JOB_ID": str(ctx.id), "COORD_JOB_KEY": ctx.key}
    if ctx.has_run:
        start, end = ctx.run.interval
        found["COORD_RUN_DAY"] = ctx.run.day.isoformat()
        found |= {"COORD_RUN_START": start.isoformat(), "COORD_RUN_END": end.isoformat()}
        found |= {f"COORD_PARAM_{key.upper()}": str(value) for key, value in ctx.run.params.items()}
    return found


app = App()
command = command_job(app)
