"""Takes the pictures of the console for the README and the docs: `make screenshots`."""

import shutil
import socket
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

from coord.process.user import this_person
from coord.testing.local_cluster import started_cluster
from coord.workers.jobs.job import Attempt, Job
from coord.workers.jobs.store import JobStore
from tests.docs.pages import GUIDE, ROOT
from tests.docs.terminal import terminal
from tests.workers.console.chromium import Page, chromium
from tests.workers.console.gallery import addresses, shop_in_browser
from tests.workers.console.served import serving
from tests.workers.console.test_day_and_sheet_pages import EXAMPLE, choose_file

SHOP_PICTURES = {
    "overview": ("console-overview.png", "light", 880),
    "settings": ("console-settings.png", "light", 740),
    "keys": ("console-keys.png", "dark", 740),
    "locks": ("console-locks.png", "dark", 740),
    "grid": ("console-grid.png", "light", 880),
    "run": ("console-run.png", "light", 960),
}
"""The file, colour scheme and height for pages of the gallery."""
HIDE_MACHINE = """const [person, host] = arguments;
    const hide = () => {
      const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
      for (let node; (node = texts.nextNode()); ) {
        const text = node.data
          .replaceAll(person, "user@host")
          .replace(new RegExp(`\\\\b${host}(?=[-:]\\\\d)`, "g"), "host");
        if (text !== node.data) node.data = text;
      }
    };
    const changes = { subtree: true, childList: true, characterData: true };
    new MutationObserver(hide).observe(document.body, changes);
    hide();"""
"""Replaces the names of this machine and its user, also after a live update of the page."""


def save(page: Page, image: str, height: int) -> None:
    """Save the open page, without the names of this machine and its user."""
    page.emulate(1400, height, scale=1.5)
    page.wait_for("#main h1")
    page.wait_for("#live", "live")
    page.run("document.getElementById('who').replaceChildren()")
    page.run(HIDE_MACHINE, this_person(), socket.gethostname())
    page.picture(ROOT / "docs" / "images" / image)


def take_shop() -> None:
    """Save pages of the sample shop."""
    with shop_in_browser() as (page, served):
        for name, address in addresses(served):
            if name in SHOP_PICTURES:
                image, scheme, height = SHOP_PICTURES[name]
                page.prefer(scheme)
                page.open(address)
                save(page, image, height)


def take(chapter: str, image: str, path: str, awaited: str, height: int) -> None:
    """Follow a chapter, and save a page once it shows a text; the shell expands `path`."""
    steps, _ = (GUIDE / chapter).read_text().split(f"(../images/{image})")
    with tempfile.TemporaryDirectory() as home, terminal(Path(home)) as shell:
        shell.follow(steps)
        with chromium(Path(home)) as page:
            page.open(shell.wait_for_console() + shell.run(f"echo {path}").strip())
            page.wait_for("main", awaited)
            save(page, image, height)


def take_pushes() -> None:
    """Follow the chapter on schedules, and save the pages of its push service."""
    steps, _ = (GUIDE / "schedules.md").read_text().split("(../images/console-schedule.png)")
    rows = [row for row in EXAMPLE.read_bytes().splitlines() if not row.startswith(b"weekend,")]
    rows.append(b"brunch,Sunday brunch,push,,Sun,09:30,Europe/Berlin,Brunch until two,members,")
    with tempfile.TemporaryDirectory() as home, terminal(Path(home)) as shell:
        shutil.copytree(EXAMPLE.parent, home, dirs_exist_ok=True)
        shell.follow(steps)
        schedules = f"{shell.wait_for_console()}/schedules"
        # After the day that the guide skips, whose line would show the user of this machine.
        later = datetime.now(UTC).date() + timedelta(days=2)
        monday = later + timedelta(days=7 - later.weekday())
        with chromium(Path(home)) as page:
            page.emulate(1400, 900)
            page.open(f"{schedules}?view=day&zone=Europe/Berlin&day={monday}")
            page.wait_for(".week a:last-child .sample")
            save(page, "console-calendar.png", 900)
            page.open(f"{schedules}/lunch")
            save(page, "console-schedule.png", 960)
            page.open(f"{schedules}?view=import")
            choose_file(page, b"\n".join(rows))
            page.wait_for("#absent")
            save(page, "console-import.png", 920)


def take_log() -> None:
    """Save the page of a job that has failed, with a search in its log."""
    with (
        tempfile.TemporaryDirectory() as home,
        started_cluster(Path(home), nodes=1) as cluster,
        serving(cluster.endpoints, Path(home)) as served,
        chromium(Path(home)) as page,
    ):
        page.emulate(1400, 900)
        page.open(f"{served.address}/jobs/{served.do(store_failed_import)}")
        page.type(".log input", "rejected")
        page.wait_for(".log mark")
        page.run("scrollTo(0, 0)")
        save(page, "console-log.png", 900)


async def store_failed_import(jobs: JobStore) -> str:
    """Store a job with a sample error and log, whose tracebacks have no paths of this machine."""
    frame = 'Traceback (most recent call last):\n  File "shop/prices.py", line {}, in {}\n    {}\n'
    lines = [f"INFO row {row}: price {row * 37 % 2000 / 100:.2f}" for row in range(1, 400)]
    for row in (118, 290):
        lines[row - 1] = (
            f"ERROR row {row} was rejected\n"
            + frame.format(24, "read_row", 'price = float(row["price"])')
            + "ValueError: could not convert string to float: 'n/a'"
        )
    cause = frame.format(41, "import_prices", "raise InvalidFile(rejected)")
    cause += "InvalidFile: 2 rows of prices-north.csv have no price"
    now_unix_ms = jobs.job_space.timer.now_unix_ms()
    attempt = Attempt(1, cause, "worker-1", now_unix_ms - 4_000, now_unix_ms, "\n".join(lines))
    job = Job("import_prices", {"supplier": "north"}, history=(attempt,))
    return await jobs.enqueue("imports", job)


if __name__ == "__main__":
    take_shop()
    take_pushes()
    take_log()
    take("durable-functions.md", "console-job.png", "/jobs/$JOB", "ship", height=960)
    take("pipelines.md", "console-pipeline.png", "/pipelines/$RUN", "1 of 2", height=800)
