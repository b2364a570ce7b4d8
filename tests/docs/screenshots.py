"""Takes the pictures of the console for the README and the docs: `make screenshots`."""

import shutil
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

from tests.docs.pages import GUIDE, ROOT
from tests.docs.terminal import terminal
from tests.workers.console.chromium import Page, chromium
from tests.workers.console.gallery import addresses, shop_in_browser
from tests.workers.console.test_day_and_sheet_pages import EXAMPLE, choose_file

SHOP_PICTURES = {
    "overview": ("console-overview.png", "light", 880),
    "keys": ("console-keys.png", "dark", 740),
    "locks": ("console-locks.png", "dark", 740),
    "grid": ("console-grid.png", "light", 880),
    "run": ("console-run.png", "light", 960),
}
"""The file, colour scheme and height for pages of the gallery."""


def save(page: Page, image: str, height: int) -> None:
    """Save the open page, without the user in the side bar."""
    page.emulate(1400, height, scale=1.5)
    page.wait_for("#main h1")
    page.wait_for("#live", "live")
    page.run("document.getElementById('who').replaceChildren()")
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
        today = datetime.now(UTC).date()
        monday = today + timedelta(days=7 - today.weekday())
        with chromium(Path(home)) as page:
            page.emulate(1400, 900)
            page.open(f"{schedules}?view=day&zone=Europe/Berlin&day={monday}")
            page.wait_for(".week a:last-child", "planned")
            save(page, "console-calendar.png", 860)
            page.open(f"{schedules}/lunch")
            save(page, "console-schedule.png", 960)
            page.open(f"{schedules}?view=import")
            choose_file(page, b"\n".join(rows))
            page.wait_for("#absent")
            save(page, "console-import.png", 860)


if __name__ == "__main__":
    take_shop()
    take_pushes()
    take("durable-functions.md", "console-job.png", "/jobs/$JOB", "ship", height=960)
    take("pipelines.md", "console-pipeline.png", "/pipelines/$RUN", "1 of 2", height=800)
