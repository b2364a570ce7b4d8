"""`systemctl reload`: a running worker changes to the release that is on disk.

Unlike a restart, this leaves no time without a worker. New jobs go to new children at once, and
running ones finish in the old.
"""

import os
import signal
import sys
from collections.abc import Sequence

import click

from coord.cli.exits import ExitCode
from coord.cli.jobs.workers.store_declarations import store_declarations
from coord.errors import NotDone
from coord.process.supervisor import named_folder
from coord.workers.child.exception_text import import_failure
from coord.workers.facade.load import load_app


def hand_release_to(pid: int, app: str, include: Sequence[str], applying: Sequence[str]) -> None:
    """Import an application, store its declarations, and let the worker `pid` import it too.

    Args:
        pid: a worker that runs under a service manager, and so takes HUP as that order.
        app: the application.
        include: its further modules.
        applying: the options of `store_declarations`; none if it is not to run.

    Raises:
        UsageError: it cannot be imported, or the worker would not find it. After any error, the
            worker keeps its release.
        NotDone: the cluster has not answered.
    """
    theirs = f"/proc/{pid}/cwd"
    if not named_folder() and os.path.exists(theirs) and not os.path.samefile(theirs, os.curdir):
        raise click.UsageError(
            "the worker keeps its release, since it runs in another folder. Set PWD in its unit "
            "to the WorkingDirectory, and restart it"
        )
    sys.path.insert(0, "")  # as in a child
    try:
        _, digest = load_app(app, include)._release
    except Exception as error:  # importing user code may raise anything
        why, trace = import_failure(error)
        sys.stderr.write(trace)
        raise click.UsageError(f"the worker keeps its release, since {why}") from error
    if applying and digest:  # as at a start: no job of the release runs before its gate or limit
        words = [*applying, f"--digest={digest}", "--worker=", "--announce"]
        code = store_declarations(words, standalone_mode=False)
        if code in (ExitCode.MAYBE_DONE, ExitCode.UNAVAILABLE):
            raise NotDone("the worker keeps its release, since the cluster has not answered")
    os.kill(pid, signal.SIGHUP)
