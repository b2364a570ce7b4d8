"""The Link header with the files and data that a page will request."""

import re

import pytest

from tests.workers.console.conftest import Browser

pytestmark = pytest.mark.integration


@pytest.mark.parametrize(
    ("path", "module", "data"),
    [
        ("/", "overview.js", ["session", "overview"]),
        ("/jobs", "jobs.js", ["session", "jobs?order=newest"]),
        ("/jobs?state=dead", "jobs.js", ["session"]),
        ("/pipelines/some", "pipeline.js", ["session"]),
        ("/gates/new", "gate.js", ["session"]),
    ],
)
def test_a_page_names_its_script_and_data(
    browser: Browser, path: str, module: str, data: list[str]
) -> None:
    link = browser.http.get(path).headers["link"]
    named = re.findall(r"<([^>]+)>", link)
    scripts = [each.rpartition("/")[2] for each in named if each.startswith("/pages/")]
    assert {"main.js", "dom.js", module} <= set(scripts)
    assert len(scripts) == len(set(scripts)) < 20
    assert [each for each in named if each.startswith("/api/")] == [f"/api/{each}" for each in data]
    assert {browser.http.get(each).status_code for each in named} == {200}


def test_an_unknown_page_names_no_data(browser: Browser) -> None:
    assert "/api/" not in browser.http.get("/nowhere").headers["link"]
