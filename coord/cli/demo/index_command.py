"""`coord demo index`: builds a search index on a cluster under failures."""

import asyncio
import signal
import sqlite3
import sys
import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import click
import msgspec

from coord.cli.nodes.console_process import ConsoleProcess, check_installed
from coord.demo.corpus import default_root, has_text
from coord.demo.director import QUERIES, VICTIMS, DemoSettings, Director
from coord.demo.display import make_display
from coord.demo.full_text import has_full_text
from coord.demo.keys import ROOT, Root
from coord.demo.summary import Summary, summary_lines
from coord.process.exit_codes import ExitCode


@click.command(name="index")
@click.option(
    "--corpus",
    type=click.Path(path_type=Path, exists=True, file_okay=False, resolve_path=True),
    help="Folder with the text files to index. Default: the source files of this Python's "
    "standard library.",
)
@click.option(
    "--pattern",
    default="*",
    show_default=True,
    help="Index only the files in --corpus that match this pattern.",
)
@click.option(
    "--nodes",
    type=click.IntRange(1, 9),
    default=3,
    show_default=True,
    help="Number of cluster members.",
)
@click.option(
    "--workers",
    type=click.IntRange(1, 64),
    default=4,
    show_default=True,
    help="Number of worker processes.",
)
@click.option(
    "--victim",
    type=click.Choice(VICTIMS),
    default="builder",
    show_default=True,
    help="The worker to kill: the elected builder, another one, or none.",
)
@click.option(
    "-w",
    "--write-out",
    "form",
    type=click.Choice(("simple", "json")),
    default="simple",
    show_default=True,
    help="Format of the summary.",
)
@click.option(
    "--keep",
    type=click.Path(path_type=Path, file_okay=False, resolve_path=True),
    help="Keep all files in this folder, which must be empty or new.",
)
@click.option(
    "--deadline",
    "deadline_s",
    type=click.FloatRange(min=1),
    default=180.0,
    show_default=True,
    help="Time limit in seconds.",
)
@click.option(
    "--ask",
    "queries",
    multiple=True,
    metavar="WORDS",
    help="Query for the finished index. May be repeated. Default: queries for Python's library.",
)
@click.option(
    "--console",
    is_flag=True,
    help="Also serve the web console. On a terminal, it runs until you press Enter.",
)
def index(
    corpus: Path | None,
    pattern: str,
    nodes: int,
    workers: int,
    victim: str,
    form: str,
    keep: Path | None,
    deadline_s: float,
    queries: tuple[str, ...],
    console: bool,
) -> int:
    """Build a search index while processes are killed.

    The demo runs on its own cluster.

    It starts nodes, workers and a pipeline. The pipeline scans the files and parses them in
    batches, in a queue with a concurrency limit. When that queue is empty, a gate opens. An elected
    worker then merges the index and sends it to all workers.

    Next, the files change, and an edited schedule starts a second build. The cluster leader and a
    worker are killed during that build. Both indexes are checked against a separate word count. The
    exit code is 0 only if everything is correct.

    \b
    Example:
        coord demo index --workers 4 --victim helper -w json
        coord demo index --console
    """
    if console:
        check_installed()
    root = default_root() if corpus is None else Root(str(corpus), pattern)
    if not has_full_text():
        raise click.ClickException(
            f"this Python's sqlite3 {sqlite3.sqlite_version} was built without FTS5, which the "
            "index needs; use a Python that has FTS5, such as one from Debian or python.org"
        )
    if not has_text(root):
        raise click.UsageError(
            f"no text files match {root.pattern} under {root.path}; check --corpus and --pattern"
        )
    with ExitStack() as stack:
        directory = _work_in(keep, stack)
        settings = DemoSettings(
            root=root,
            directory=directory,
            nodes=nodes,
            workers=workers,
            victim=victim,
            deadline_s=deadline_s,
            queries=queries or QUERIES,
            console=partial(ConsoleProcess, options=("--space", ROOT.decode()))
            if console
            else None,
            linger=_enter if sys.stdin.isatty() else None,
        )
        display = stack.enter_context(make_display(sys.stderr.isatty()))
        summary = asyncio.run(_run(Director(settings, display)))
    if form == "json":
        click.echo(msgspec.json.encode(summary))
    else:
        for line in summary_lines(summary):
            click.echo(line)
        if keep is not None:
            click.echo(f"kept: {keep}; search it with: coord demo search {keep} WORDS")
    return ExitCode.OK if summary.complete else ExitCode.NOT_DONE


async def _enter() -> None:
    """Wait until Enter is pressed."""
    pressed = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.add_reader(sys.stdin, pressed.set)
    try:
        await pressed.wait()
    finally:
        loop.remove_reader(sys.stdin)
    sys.stdin.readline()


async def _run(director: Director) -> Summary:
    """Run the demonstration; like Ctrl-C, TERM stops all its processes."""
    running = asyncio.ensure_future(director.run())
    terminated = asyncio.Event()

    def on_term() -> None:
        terminated.set()
        running.cancel()

    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, on_term)
    try:
        return await running
    except asyncio.CancelledError:
        if terminated.is_set():
            sys.exit(ExitCode.TERMINATED)
        raise


def _work_in(keep: Path | None, stack: ExitStack) -> Path:
    if keep is None:
        return Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="coord-demo-")))
    keep.mkdir(parents=True, exist_ok=True)
    if any(keep.iterdir()):
        raise click.UsageError(f"{keep} is not empty; choose a new or empty folder")
    return keep
