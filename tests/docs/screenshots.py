"""Follows each tutorial up to its picture of the console, and takes it: `make screenshots`."""

import tempfile
from pathlib import Path

from tests.docs.pages import ROOT
from tests.docs.terminal import terminal
from tests.workers.console.chromium import chromium


def take(tutorial: str, image: str, path: str, awaited: str, height: int) -> None:
    """Save a page of the console once it shows a text; the shell expands `path`."""
    steps, _ = (ROOT / "docs" / "tutorials" / tutorial).read_text().split(f"(../images/{image})")
    with tempfile.TemporaryDirectory() as home, terminal(Path(home)) as shell:
        shell.follow(steps)
        if "\ncoord console " not in steps:
            shell.run(f"coord console --listen {shell.console} >> console.log 2>&1 &")
        with chromium(Path(home)) as page:
            page.resize(1200, height)
            page.open(shell.wait_for_console() + shell.run(f"echo {path}").strip())
            page.wait_for("main", awaited)
            page.picture(ROOT / "docs" / "images" / image)


if __name__ == "__main__":
    take("jobs.md", "console-job.png", "/jobs/$JOB", "ship#1", height=960)
    take("pipeline.md", "console-pipeline.png", "/pipelines/$RUN", "1 of 2", height=800)
