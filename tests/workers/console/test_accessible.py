"""Checks the accessibility of every page with axe-core, which is downloaded from npm."""

import shutil
import subprocess
import tarfile
from typing import Any

import pytest

from tests.tiers import sampled
from tests.workers.console.chromium import Page
from tests.workers.console.gallery import LOOKS, addresses, shop_in_browser, visit
from tests.workers.console.served import IN_BROWSER

AXE = "axe-core@4.14.1"
# The rules that read colours. Nothing else differs between light and dark.
COLOURS = ["color-contrast", "link-in-text-block"]
OVERFLOWS = """return [document.documentElement, ...document.forms].some(
    (each) => each.scrollWidth > each.clientWidth + 1)"""
pytestmark = [
    *IN_BROWSER,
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


def faults(page: Page, axe: str, *, only_colours: bool = False) -> list[tuple[str, str, str]]:
    """Return the violations: rule, description and HTML element."""
    if not page.run("return 'axe' in window"):
        page.evaluate(axe)
    options = {"resultTypes": ["violations"], **({"runOnly": COLOURS} if only_colours else {})}
    script = "return axe.run(document, arguments[0]).then((all) => all.violations)"
    found: list[Any] = page.run(script, options)
    return [(each["id"], each["help"], each["nodes"][0]["html"]) for each in found]


@pytest.mark.parametrize("looks", sampled([["phone-light"], LOOKS]), ids=["phone", "all"])
def test_axe_finds_nothing_and_no_page_is_too_wide(axe: str, looks: list[str]) -> None:
    found = []
    with shop_in_browser() as (page, served):
        for name, address in addresses(served):
            for look in visit(page, address, looks):
                seen = faults(page, axe, only_colours=look.endswith("dark"))
                found += [f"{name} {look}: {fault}" for fault in seen]
                if page.run(OVERFLOWS):
                    found.append(f"{name} {look}: too wide")
    assert not found, "\n".join(found)
