"""The page of builds shows versions and servers, rolls back and rebuilds."""

import msgspec

from coord.recipes import Build
from coord.recipes.builds.status import DELETED, Server
from coord.workers.builds.job_versions import BUILDER
from coord.workers.jobs.job import Job
from tests.workers.console.served import IN_BROWSER, bury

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


def test_one_of_many_builds_is_found_and_deleted(served, page):
    async def publish(jobs):
        for customer in (*range(21), "z%3Cb%3E%20%26"):
            await jobs.client.put(jobs.places.build(f"index:customer={customer}") + b"result", "1")

    served.do(publish)
    page.open(f"{served.address}/builds")
    page.wait_for("p", "To find 2 more builds")
    page.type("input[name=search]", "Z<b> &")
    page.click("form button", "Search")
    page.wait_for("h2", "index:customer=z<b> &")
    page.confirm("button", "Delete")
    page.wait_for("main", "No build has this text in its name")


def test_a_deleted_build_comes_last_and_a_failing_one_shows_its_error(served, page):
    async def prepare(jobs):
        deleted = jobs.places.build("index:customer=a")
        await jobs.client.put(deleted + DELETED, "")
        await jobs.client.put(deleted + b"servers/1", msgspec.json.encode(Server("web", 1, "Lost")))
        job_id = await jobs.enqueue("mail", Job("index"))
        await bury(jobs, "OSError: disk full")
        builder = msgspec.json.encode({"job": str(job_id), "claim_token": 1})
        await jobs.client.put(jobs.places.build("index:customer=b") + BUILDER, builder)

    served.do(prepare)
    page.open(f"{served.address}/builds")
    page.wait_for("section:first-of-type .error-line", "OSError: disk full")
    assert page.shows("section:last-of-type h2", "deleted")
    assert not page.shows("section:last-of-type button", "Delete")
