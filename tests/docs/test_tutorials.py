"""The README, the guide and the tutorial of recipes work word for word."""

import re
from pathlib import Path

import httpx
import pytest

from coord.testing.local_cluster import free_base_port
from tests.docs.pages import CHAPTERS, GUIDE, ROOT, TUTORIALS
from tests.docs.terminal import terminal

pytestmark = pytest.mark.integration
COPY_AGENT = f"cp '{ROOT}'/examples/fastapi_agent/*.{{py,html}} ."


def with_free_port(steps: str) -> str:
    """Move the web server of a chapter to a port that is not in use."""
    return re.sub(r"\b800[12]\b", str(free_base_port(1) + 11), steps)


@pytest.mark.timeout(240)  # the chapter on pipelines waits a minute for a recomputation
@pytest.mark.parametrize("page", TUTORIALS, ids=lambda page: page.stem)
def test_a_tutorial_prints_what_it_shows(page: Path, tmp_path: Path) -> None:
    steps, _, clean_up = page.read_text().partition("## Clean up")
    with terminal(tmp_path) as shell:
        if page.parent == GUIDE:
            shell.follow((GUIDE / "README.md").read_text())
        if page.stem == "schedules":
            shell.run(f"cp '{ROOT}'/examples/push_service/pushes.* .")
        if page.stem == "builds":
            pytest.importorskip("flask")
            pytest.importorskip("gunicorn")
        if page.stem == "agents":
            pytest.importorskip("fastapi")
            shell.run(COPY_AGENT)
        if page.stem == "testing":
            for chapter in CHAPTERS:
                shell.save_files(chapter.read_text())
        shell.follow(with_free_port(steps))
        if page == ROOT / "README.md":
            shell.run("python sales.py")
            shell.run("python reindex.py")
            assert "COORD_ENDPOINTS" not in (tmp_path / "dev.log").read_text()
        if "## Look at it in the console" in steps:
            jobs = httpx.get(f"{shell.wait_for_console()}/api/v1/jobs?state=dead", trust_env=False)
            assert "bad address" in jobs.text
        shell.press_control_c()
        shell.follow(clean_up)


@pytest.mark.campaign
@pytest.mark.timeout(900)
def test_the_chapters_work_in_one_folder_with_pytest_at_the_end(tmp_path: Path) -> None:
    with terminal(tmp_path) as shell:
        shell.follow((GUIDE / "README.md").read_text())
        shell.run(f"cp '{ROOT}'/examples/push_service/pushes.* .")
        shell.run(COPY_AGENT)
        for page in (*CHAPTERS, GUIDE / "testing.md"):
            steps, _, clean_up = page.read_text().partition("## Clean up")
            shell.follow(with_free_port(steps))
            shell.press_control_c()
            shell.follow(clean_up)
        assert "\n5 passed" in shell.run("python -m pytest -q")


@pytest.mark.parametrize(
    ("page", "error"),
    [
        ("```sh\nfalse\ntrue\n```\n", "a command has failed"),
        ("```sh\necho 41\n```\n```text\n...\n42\n```\n", "line 4"),
    ],
)
def test_a_wrong_tutorial_is_noticed(page: str, error: str, tmp_path: Path) -> None:
    with terminal(tmp_path) as shell, pytest.raises(AssertionError, match=error):
        shell.follow(page)
