"""The sample shops: a page, a job, an outbox, and one trace that joins them."""

import shutil
from pathlib import Path

import httpx
import pytest

from coord.testing.local_cluster import free_base_port
from tests.releases.released_examples import find_changed_examples
from tests.waiting import until

pytestmark = pytest.mark.integration
EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
SHOPS = {
    "django_shop": (
        "manage.py migrate",
        "manage.py runserver --noreload 127.0.0.1:{}",
        "manage.py coord_worker --no-reload -- -c 1",
    ),
    "fastapi_shop": (
        "-c pass",
        "-m uvicorn --port {} shop:web",
        "-m coord.cli worker start -A shop:jobs -c 1",
    ),
}


def versions_of(name):
    """Yield a shop, and its version in the previous release if that differs."""
    yield pytest.param(EXAMPLES / name, id=name)
    for released in find_changed_examples(name):
        yield pytest.param(released, id=f"{released.parts[-3]}-{name}")


@pytest.mark.parametrize("shop", [shop for name in SHOPS for shop in versions_of(name)])
def test_an_order_is_shipped_by_a_job_in_the_trace_of_its_request(shop, start, tmp_path):
    name = shop.name
    folder, port, log = tmp_path / name, free_base_port(1), tmp_path / "log"
    shutil.copytree(shop, folder)
    prepare, *lasting = (each.format(port).split() for each in SHOPS[name])
    assert start(*prepare, cwd=folder).wait() == 0, log.read_text()
    for command in lasting:
        start(*command, cwd=folder, PYTHONUNBUFFERED="1")
    with httpx.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False, timeout=60) as client:

        def page():
            try:
                return client.get("/").text
            except httpx.TransportError:
                return ""

        until(lambda: "<form" in page(), log.read_text, pause_s=0.2)
        token = {"csrfmiddlewaretoken": client.cookies.get("csrftoken") or ""}
        assert client.post("/", data={"item": "<tea>", **token}).status_code in (302, 303)
        until(lambda: "&lt;tea&gt;: shipped" in page(), log.read_text, pause_s=0.2)

    def traces():
        spans = (line.split(" ", 2) for line in log.read_text().splitlines() if line[:5] == "span ")
        return {name: trace for _, trace, name in spans}

    until(lambda: "process default" in traces(), log.read_text)
    assert traces()["order"] == traces()["enqueue default"] == traces()["process default"]


def test_the_tests_of_the_complete_order_pass(start, tmp_path):
    shutil.copytree(EXAMPLES / "fastapi_shop", folder := tmp_path / "shop")
    code = start("-m", "pytest", "-q", cwd=folder, PYTEST_ADDOPTS="").wait(300)
    assert (code, "8 passed" in (log := (tmp_path / "log").read_text())) == (0, True), log
    assert not (folder / "shop.db").exists()


def test_the_test_of_the_async_application_passes(start, tmp_path):
    shutil.copytree(EXAMPLES / "fastapi_documents", folder := tmp_path / "documents")
    code = start("-m", "pytest", "-q", cwd=folder, PYTEST_ADDOPTS="").wait(300)
    assert (code, "1 passed" in (log := (tmp_path / "log").read_text())) == (0, True), log
    assert not (folder / "documents.db").exists()


def test_the_tests_of_the_search_for_many_customers_pass(start, tmp_path):
    shutil.copytree(EXAMPLES / "customer_search", folder := tmp_path / "search")
    code = start("-m", "pytest", "-q", cwd=folder, PYTEST_ADDOPTS="").wait(300)
    assert (code, "2 passed" in (log := (tmp_path / "log").read_text())) == (0, True), log
    assert not (folder / "search.db").exists()
