"""The page of builds shows versions and servers, rolls back and rebuilds."""

import msgspec

from coord.recipes import Build
from coord.recipes.builds.status import Server
from tests.workers.console.served import IN_BROWSER

pytestmark = IN_BROWSER


def test_a_build_is_rolled_back_and_rebuilt(served, page):
    async def publish(jobs):
        build = Build(jobs.client, "index/")
        for text in ("good", "bad", "worse"):
            await build.take_part(None, lambda _, text=text: text, after=await build.revision())
        report = msgspec.json.encode(Server("web-1", 2, "LoadCrashed"))
        await jobs.client.put("index/servers/1", report)

    served.do(publish)
    page.open(f"{served.address}/builds")
    page.wait_for("td", "LoadCrashed")
    page.confirm("button", "Roll back to 1")
    page.wait_for("td", "newest, rollback to 1")
    page.confirm("button", "Rebuild")
    page.wait_for("h2", "no builder running")
