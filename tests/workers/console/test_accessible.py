"""Checks the accessibility of every page with axe-core, which is downloaded from npm."""

import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.workers.console.chromium import Page, chromium
from tests.workers.console.served import IN_BROWSER, Served
from tests.workers.console.shop import opened_shop, paths

AXE = "axe-core@4.14.1"
OVERFLOWS = "return [...document.forms].some((form) => form.scrollWidth > form.clientWidth + 1)"
pytestmark = [
    *IN_BROWSER,
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.skipif(shutil.which("npm") is None, reason="apt-get install npm"),
]


@pytest.fixture(scope="module")
def axe(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Return the source of axe-core."""
    folder = tmp_path_factory.mktemp("npm")
    done = subprocess.run(
        ["npm", "pack", AXE, "--silent"], cwd=folder, capture_output=True, text=True, check=False
    )
    if done.returncode:
        pytest.skip(f"npm does not have {AXE} here: {done.stderr[-200:]}")
    with tarfile.open(folder / done.stdout.split()[-1]) as packed:
        found = packed.extractfile("package/axe.min.js")
        assert found is not None
        return found.read().decode()


@pytest.fixture(scope="module")
def shop(endpoints: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    with opened_shop(endpoints, tmp_path_factory.mktemp("shop")) as found:
        yield found


def faults(page: Page, axe: str) -> list[tuple[str, str, str]]:
    """Return the violations: rule, description and HTML element."""
    page.evaluate(axe)
    found: dict[str, Any] = page.run("return axe.run(document, {resultTypes: ['violations']})")
    return [(each["id"], each["help"], each["nodes"][0]["html"]) for each in found["violations"]]


@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("phone", [False, True], ids=["desktop", "phone"])
def test_axe_finds_nothing(
    shop: Served, axe: str, tmp_path: Path, phone: bool, scheme: str
) -> None:
    with chromium(tmp_path, phone=phone) as page:
        page.prefer(scheme)
        if not phone:
            page.resize(1280, 900)
        page.open(shop.address)
        page.wait_for(".need", "3 jobs are dead")
        page.wait_for("#main", "customers of November")
        violations = {}
        for name, path in paths(shop).items():
            page.open(f"{shop.address}/{path}")
            page.wait_for("#main h1")
            if found := faults(page, axe):
                violations[name] = found
            assert not page.run(OVERFLOWS), name
        assert violations == {}
