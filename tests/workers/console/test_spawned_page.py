"""A parent's page lists its spawned jobs, and each of them links back."""

import shutil
import subprocess
import sys

import pytest

from coord.workers import App, Context, NoRetry, State
from tests.waiting import until
from tests.workers.console.served import IN_BROWSER, serving
from tests.workers.console.test_accessible import OVERFLOWS, axe, faults  # noqa: F401

pytestmark = [
    *IN_BROWSER,
    pytest.mark.skipif(shutil.which("npm") is None, reason="apt-get install npm"),
]
SPACE = "spawned-page/"
app = App(space=SPACE)


@app.job
async def tip(text: str) -> None:
    if text == "bad":
        raise NoRetry("no such address")


@app.job
async def welcome(ctx: Context) -> None:
    ctx.spawn([tip.call("<b>now</b>"), tip.call("bad")])
    ctx.spawn(tip.options(delay="7d").call(f"tip {number} " * 20) for number in range(51))


@pytest.fixture
def parent_address(endpoints, tmp_path):
    start = ["worker", "start", "-A", f"{__name__}:app", "-c", "1", "--endpoints", endpoints]
    with (
        serving(endpoints, tmp_path, space=SPACE) as console,
        App(endpoints, space=SPACE) as shop,
        (tmp_path / "worker.log").open("wb") as log,
        subprocess.Popen([sys.executable, "-m", "coord.cli", *start], stderr=log) as worker,
    ):
        try:
            parent = shop.enqueue(welcome.call())
            until(lambda: shop.jobs.counts("default")[State.DEAD], pause_s=0.1)
            yield f"{console.address}/jobs/{parent.id}"
        finally:
            worker.terminate()


def test_the_list_works_by_keyboard_and_on_a_phone(parent_address, page, axe):  # noqa: F811
    def follow(selector, text):
        page.tab_to(selector, text)
        page.press("Enter")

    page.open(parent_address)
    page.wait_for(".spawned td", "no such address")
    assert page.shows("main", "about 6 d") or page.shows("main", "about 7 d")
    follow(".spawned .tabs a", "Done")
    page.wait_for(".spawned td", "text=<b>now</b>")
    follow(".spawned td a", "tip")
    follow(".facts a[href*='/jobs/']", "welcome")
    follow(".spawned .tabs a", "Waiting")
    page.wait_for(".spawned a", "Next page")
    page.run("[...document.querySelectorAll('.spawned td a')].at(-1).focus()")
    follow(".spawned a", "Next page")
    page.wait_for(".spawned td", "tip 50")
    assert page.shows(".spawned caption", "1 job shown")
    assert faults(page, axe) == []
    try:
        page.resize(390, 800)
        assert (faults(page, axe), page.run(OVERFLOWS)) == ([], False)
    finally:
        page.resize(1280, 900)
    assert page.complaints() == []
