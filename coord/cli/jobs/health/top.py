"""`coord top`: live view of members, queues, workers, running jobs and schedules.

Updated when a watch reports a change, and to advance the times shown; at most once per interval. It
reads counters, and one job for each error that it shows.

Queues are sorted by the number of their jobs, running jobs by duration, and schedules by their next
run.

- Learners (members that do not vote yet) and members that have not joined yet are listed above the
  tables.
- If nothing changes, the command still polls the members every five seconds, so that it notices a
  member that has died.
- At most 200 queues, 500 progress reports and 50 pipelines are shown. If there are more than 500
  schedules, only their number is shown.
- Workers report once a second, with at most fifty jobs each.
- If the cluster is unreachable, the last overview stays visible, with the error above it.
- With `-w json`, the command prints one JSON document and exits. All rates in it are 0. Errors
  have only their masked `text`, because this document is often sent to a monitoring system.
"""

import asyncio
import contextlib
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
lazy import termios  # Windows has neither
lazy import tty

import click
from rich.console import Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from coord.cli.arguments import SECONDS
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import PIPED_WIDTH, Format, read_and_print, write_out
from coord.client.concurrency.tasks import first_of
from coord.errors import CoordError, ErrorCode
from coord.process.rich_console import EscapingConsole
from coord.recipes.parts.interfaces import Following, next_batch
from coord.workers.formatting.job_text import when
from coord.workers.jobs.store import JobStore
from coord.workers.overview.reader import read_overview, read_overview_with_messages, with_members
from coord.workers.overview.text import ROWS_MAX, Part, as_json, fit_tables, head, parts
from coord.workers.overview.values import Overview, Rates, rates

QUIET_MS = 5_000  # time without changes after which the members are asked again
Draw = Callable[[Overview | None, Rates, str], None]
"""Shows the last overview, if any, and an error since then."""


@click.command(name="top")
@click.option(
    "-n",
    "--interval",
    "interval_ms",
    type=SECONDS,
    default="1",
    show_default=True,
    help="Minimum seconds between two updates.",
)
@click.option(
    "--once", is_flag=True, help="Print the overview once. This is the default without a terminal."
)
@write_out(Format.TABLE)
@with_job_store
async def top(store: JobStore, form: Format, interval_ms: int, once: bool) -> None:
    """Show members, queues, errors, workers, running jobs, pipelines and schedules live.

    Press q or Ctrl-C to exit. "done" counts finished, cancelled and expired jobs whose record is
    still kept. For a queue, "ended/s" counts the same jobs. For a worker, it counts all jobs that
    ended.

    \b
    Example:
        coord top
        coord top --once -w json
    """

    async def read_json() -> object:
        return as_json(await read_overview(store), Rates({}, {}))

    async def print_once() -> None:
        width = None if sys.stdout.isatty() else PIPED_WIDTH
        console = EscapingConsole(width=width)
        now = await read_overview_with_messages(store, ROWS_MAX["errors"])
        console.print(screen(now, Rates({}, {}), "", now.unix_ms))

    is_live = sys.stdout.isatty() and not once
    await read_and_print(
        form, read_json, print_once, (lambda: _live(store, interval_ms)) if is_live else None
    )


def screen(
    overview: Overview | None, ended: Rates, error_text: str, now_unix_ms: int, height: int = 0
) -> Group:
    """Return the overview as a rich layout; with a height, in at most so many lines."""
    clock = when(now_unix_ms)
    lines: list[Text | Table] = [Text(f"coord top  {clock}", style="bold")]
    if error_text:
        lines.append(Text(error_text, style="red"))
    if overview is not None:
        lines += [Text(line, style="red" if bad else "") for line, bad in head(overview)]
        tables, rest = fit_tables(
            parts(overview, ended, now_unix_ms), (height or sys.maxsize) - len(lines)
        )
        for part in tables:
            lines += [Text(""), _table(part, may_wrap=not height)]
        lines += [Text(rest, style="dim")] if rest else []
    for line in lines:
        if height and isinstance(line, Text):
            line.no_wrap = True
            line.overflow = "ellipsis"
    return Group(*lines)


async def follow(store: JobStore, draw: Draw, interval_ms: int) -> None:
    """Update the overview after each change; draw at least once per interval.

    Each watch is opened before reading and closed at the first event. No change is missed, and a
    busy cluster need not send all its events.
    """
    before: Overview | None = None
    ended = Rates({}, {})
    while True:
        try:
            async with store.client.watch(store.places.space, prefix=True) as watch:
                now = await read_overview_with_messages(store, ROWS_MAX["errors"])
                is_new = before is None or not now.shows_the_same(before)
                ended = rates(before, now)
                before = now
                draw(now, ended, "")
                if not is_new:
                    await _until_change(store, watch, now, draw, interval_ms)
        except CoordError as error:
            if error.code is not ErrorCode.COMPACTED:
                draw(before, Rates({}, {}), str(error))
        await asyncio.sleep(interval_ms / 1000)


async def _until_change(
    store: JobStore, watch: Following, seen: Overview, draw: Draw, interval_ms: int
) -> None:
    """Wait for a change, while updating the times on the screen; ask the members regularly."""
    waiting = asyncio.create_task(next_batch(watch))
    quiet_ms = 0
    try:
        while not (await asyncio.wait((waiting,), timeout=interval_ms / 1000))[0]:
            quiet_ms += interval_ms
            if quiet_ms >= QUIET_MS:
                seen = await with_members(seen, store)
                quiet_ms = 0
            draw(seen, Rates({}, {}), "")
        waiting.result()
    finally:
        waiting.cancel()
        await asyncio.wait((waiting,))


async def _live(store: JobStore, interval_ms: int) -> None:
    timer = store.job_space.timer
    with (
        Live(
            console=EscapingConsole(), screen=True, auto_refresh=False, vertical_overflow="crop"
        ) as live,
        _keys() as left,
    ):

        def draw(overview: Overview | None, ended: Rates, error_text: str) -> None:
            now_unix_ms = timer.now_unix_ms()
            live.update(
                screen(overview, ended, error_text, now_unix_ms, live.console.height), refresh=True
            )

        await first_of(follow(store, draw, interval_ms), left.wait())


@contextmanager
def _keys() -> Iterator[asyncio.Event]:
    """Provide an event that is set by the key q; Ctrl-C remains a signal."""
    left = asyncio.Event()
    if sys.platform == "win32" or not sys.stdin.isatty():
        yield left
        return
    keyboard = sys.stdin.fileno()
    before = termios.tcgetattr(keyboard)
    loop = asyncio.get_running_loop()

    def read() -> None:
        typed = os.read(keyboard, 64)
        if not typed or b"q" in typed.lower():
            left.set()

    tty.setcbreak(keyboard)
    loop.add_reader(keyboard, read)
    try:
        yield left
    finally:
        loop.remove_reader(keyboard)
        with contextlib.suppress(termios.error):
            termios.tcsetattr(keyboard, termios.TCSADRAIN, before)


def _table(part: Part, *, may_wrap: bool) -> Table:
    table = Table(box=None, header_style="bold", padding=(0, 2, 0, 0))
    for at, column in enumerate(part.columns):
        numbers = at and all(row[at].replace(".", "").isdigit() or not row[at] for row in part.rows)
        title = Text(column, no_wrap=not may_wrap)
        table.add_column(title, justify="right" if numbers else "left", no_wrap=at == 0)
    for row in part.rows:
        table.add_row(
            *(
                Text(cell if may_wrap else " ".join(cell.split()), no_wrap=not may_wrap or None)
                for cell in row
            )
        )
    if part.more:
        table.add_row(Text(f"and {part.more} more", style="dim"))
    return table
