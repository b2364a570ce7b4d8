"""The Link header with the files and data that a page will request."""

import re

import pytest

from tests.workers.console.conftest import Browser

pytestmark = pytest.mark.integration


@pytest.mark.parametrize(
    ("path", "module"),
    [
        ("/", "overview.js"),
        ("/jobs?state=dead", "jobs.js"),
        ("/pipelines/some", "pipeline.js"),
        ("/gates/new", "gate.js"),
    ],
)
def test_a_page_names_its_scripts_and_the_session(browser: Browser, path: str, module: str) -> None:
    link = browser.http.get(path).headers["link"]
    named = re.findall(r"<([^>]+)>", link)
    scripts = [each.rpartition("/")[2] for each in named if each.startswith("/pages/")]
    assert {"main.js", "dom.js", module} <= set(scripts)
    assert len(scripts) == len(set(scripts)) < 25
    assert [each for each in named if each.startswith("/api/")] == ["/api/session"]
    assert {browser.http.get(each).status_code for each in named} == {200}


def test_an_unknown_page_names_no_data(browser: Browser) -> None:
    assert "/api/" not in browser.http.get("/nowhere").headers["link"]
