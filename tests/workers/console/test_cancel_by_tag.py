"""Python, the command, HTTP and the console cancel a tag with the same result and counts."""

import json
import subprocess
import sys
import urllib.request

import pytest
from click.testing import CliRunner

from coord.cli.main import main
from coord.workers import App, Context, NoRetry, State, Unique
from tests.waiting import TIMEOUT_S, until
from tests.workers.console.served import IN_BROWSER, serving

TAG = "customer:acme"
SPACE = "tagged/"
app = App(space=SPACE)


@app.job(delay="7d")
async def tip(customer: str) -> None: ...


@app.job(delay="7d", unique=Unique(key="{customer}", policy="keep"))
async def digest(customer: str) -> None: ...


@app.job(tags="customer:{customer}", result_ttl=0)
async def welcome(ctx: Context, customer: str) -> None:
    ctx.spawn([*(tip.call(customer) for _ in range(5)), digest.call(customer)])


@app.job(tags="customer:{customer}")
async def deliver(customer: str) -> None:
    raise NoRetry("gone")


@pytest.fixture(scope="module")
def served(endpoints, tmp_path_factory):
    folder = tmp_path_factory.mktemp("tagged")
    start = ["worker", "start", "-A", f"{__name__}:app", "-c", "1", "--endpoints", endpoints]
    with (
        serving(endpoints, folder, space=SPACE) as console,
        (folder / "worker.log").open("wb") as log,
        subprocess.Popen([sys.executable, "-m", "coord.cli", *start], stderr=log) as worker,
    ):
        try:
            yield console
        finally:
            worker.terminate()


@pytest.fixture
def shop(served, endpoints):
    """Yield an application in which the customers' parents have left no result."""
    with App(endpoints, space=SPACE) as shop:
        for state in (State.LATER, State.DEAD, State.CANCELLED):
            shop.jobs.purge("default", state)
        for customer in ("acme", "acme2"):
            shop.enqueue(welcome.call(customer))
            shop.enqueue(deliver.call(customer)).wait(timeout=TIMEOUT_S)
        wait_for_delayed(shop, 12)
        shop.enqueue(digest.call("acme"))
        yield shop


def wait_for_delayed(shop, count):
    until(lambda: shop.jobs.counts("default")[State.LATER] == count, pause_s=0.05)


def post(served, query, match):
    request = urllib.request.Request(
        f"{served.address}/api/v1/bulk/jobs/cancel{query}",
        json.dumps({"match": match}).encode(),
        {"Content-Type": "application/json"},
    )
    with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:
        return json.load(response)


def run_command(served, *arguments):
    place = ["--endpoints", served.endpoints, "--space", SPACE]
    return CliRunner().invoke(main, ["job", "cancel", *arguments, *place])


@pytest.mark.integration
@pytest.mark.parametrize("way", ["python", "command", "tag", "search"])
def test_every_way_has_the_same_counts(served, shop, way):
    counts = {"descendants": 5, "spared": 1, "dead": 1}
    if way == "python":
        result = shop.jobs.cancel_tagged(TAG)
        assert {name: getattr(result, name) for name in counts} == counts
    elif way == "command":
        assert "5 descendants: waiting -> stopped" in run_command(served, "--tag", TAG).stderr
        assert run_command(served, "--tag", TAG, "--yes").stderr.splitlines() == [
            "Descendants stopped: 5",
            "Dead jobs excluded from retries: 1",
            "Jobs spared, which can still run: 1",
        ]
    else:
        plan = post(served, "?preview=true", {way: TAG})
        assert counts.items() <= plan["details"].items()
        assert counts.items() <= post(served, f"?expect={plan['token']}", {way: TAG}).items()
    wait_for_delayed(shop, 7)


@pytest.mark.integration
def test_a_selection_says_what_it_does_not_match(served, shop):
    shop.enqueue(deliver.options(delay="1h").call("acme"))
    plan = post(served, "?preview=true", {"tag": TAG, "state": ["later"]})
    assert plan["details"]["descendants"] == 0
    assert "the other filters exclude" in plan["warnings"][0]
    assert "no unfinished job has" in post(served, "?preview=true", {"tag": "nobody"})["refusal"]
    assert "No unfinished job has" in run_command(served, "--tag", "nobody", "--yes").stderr
    refused = run_command(served, "--all-of", "deliver", "--yes")
    assert (refused.exit_code, "no queue named 'deliver'" in refused.stderr) == (1, True)


class TestInBrowser:
    pytestmark = IN_BROWSER

    def test_a_typed_tag_is_cancelled_after_the_parent_has_expired(self, served, shop, page):
        shop.jobs.purge("default", State.DEAD)
        page.open(f"{served.address}/jobs?text={TAG}")
        page.wait_for("#main", "No matching jobs")
        page.click("button", "Cancel all that match")
        page.wait_for("dialog", "5 descendants")
        assert page.shows("dialog", "1 spared job")
        assert not page.shows("dialog", "continue those")
        page.click("dialog button", "Cancel")
        page.wait_for("#message", "5 descendants, 1 spared")
        wait_for_delayed(shop, 7)
        assert page.complaints() == []
