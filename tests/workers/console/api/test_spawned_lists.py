"""A parent lists the jobs that it has started, they name it, and its time left has their delays."""

import asyncio
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from coord.workers import App, Context, Cron, Flow, Job, NoRetry, Schedule, State
from coord.workers.child import spawned_jobs
from coord.workers.jobs.families import open_members
from coord.workers.jobs.job import decode_outcome, encode_outcome
from coord.workers.testing.kit import AsyncKit
from tests.workers.console.conftest import ADDRESS

httpx = pytest.importorskip("httpx")
pytest.importorskip("starlette")

DAY_MS = 86_400_000
app = App()


@app.job(queue="mail")
async def send(to: int) -> None:
    if to < 0:
        raise NoRetry("no such address")


@app.job(result_ttl="30d")
async def mailing(ctx: Context, now: list[int], delays_days: list[int]) -> None:
    ctx.spawn(send.call(to) for to in now)
    ctx.spawn(send.options(delay=f"{days}d").call(days) for days in delays_days)


@app.job
async def regions(ctx: Context) -> None:
    ctx.spawn([mailing.call([1], [7]), mailing.call([2], [])])


@app.job(result_ttl=0)
async def forgotten(ctx: Context) -> None:
    ctx.spawn([send.options(delay="1d").call(1)])


@app.job
async def unrecorded(ctx: Context) -> None:
    ctx.spawn([send.options(delay="1d", result_ttl=0).call(1)])


@app.job
def order(flow: Flow) -> None:
    send.enqueue(1).result()
    send.options(delay="2d").enqueue(2).result()


class Site:
    """A console for a kit."""

    def __init__(self, kit, http):
        self.kit = kit
        self.http = http

    async def start(self, call):
        (job_id,) = await self.kit.store.enqueue_many([call.new_job(self.kit.now_unix_ms)])
        await self.kit.run()
        return str(job_id)

    async def get(self, job_id, what, **query):
        response = await self.http.get(f"/api/v1/jobs/{job_id}/{what}", params=query)
        return response.raise_for_status().json()

    async def list_args(self, job_id, **query):
        """Return the arguments of the jobs on all pages."""
        args = []
        page = {"after": ""}
        for _ in range(20):
            page = await self.get(job_id, "spawned", after=page["after"], **query)
            args += [job["args"] for job in page["jobs"]]
            if not page["after"]:
                return args
        raise AssertionError("the list does not end")

    async def left_ms(self, job_id):
        return (await self.get(job_id, "details"))["descendants"]["left_ms"]


def on_site(play):
    from coord.workers.console.application import console_application
    from coord.workers.console.sessions import Sessions

    async def run():
        @asynccontextmanager
        async def open_jobs(*_):
            yield kit.store

        async with AsyncKit(app) as kit, Sessions(open_jobs) as sessions:
            transport = httpx.ASGITransport(console_application(sessions))
            async with httpx.AsyncClient(transport=transport, base_url=ADDRESS) as http:
                await play(Site(kit, http))

    asyncio.run(run())


def test_each_kind_lists_its_own_jobs_in_pages_and_they_name_their_parent():
    async def play(site):
        await site.start(mailing.call([90, -90], [90]))
        parent = await site.start(mailing.call([1, 2, 3, -1], [4, 5, 6, 7, 8]))
        await site.start(mailing.call([91, -91], [91]))
        assert await site.list_args(parent, limit=2) == [f"to={to}" for to in range(4, 9)]
        assert await site.list_args(parent, kind="done", limit=2) == ["to=3", "to=2", "to=1"]
        assert await site.list_args(parent, kind="failed") == ["to=-1"]
        await site.kit.store.cancel((await site.get(parent, "spawned"))["jobs"][0]["id"])
        await site.kit.store.cancel(parent)
        await site.kit.run()
        assert await site.list_args(parent, kind="cancelled") == ["to=4"]
        assert await site.list_args(parent, kind="stopped") == [f"to={to}" for to in range(5, 9)]
        for kind in ("done", "failed", "cancelled", "stopped"):
            child = (await site.get(parent, "spawned", kind=kind))["jobs"][0]["id"]
            assert (await site.get(child, "details"))["parent"] == {"id": parent, "name": "mailing"}
        details = await site.get(parent, "details")
        assert (details["parent"], details["parent_role"]) == (None, "root")

    on_site(play)


def test_a_root_lists_all_descendants_and_another_parent_only_its_own():
    async def play(site):
        root = await site.start(regions.call())
        assert len(await site.list_args(root, kind="done")) == 4
        (grandchild,) = (await site.get(root, "spawned"))["jobs"]
        parent = (await site.get(grandchild["id"], "details"))["parent"]["id"]
        details = await site.get(parent, "details")
        assert (details["parent"]["id"], details["parent_role"]) == (root, "member")
        assert await site.list_args(parent) == ["to=7", "to=1"]
        refused = await site.http.get(f"/api/v1/jobs/{parent}/spawned?kind=done")
        assert "omit `kind`" in refused.text

    on_site(play)


def test_the_children_of_a_durable_function_are_listed():
    async def play(site):
        parent = await site.start(order.call())
        assert await site.list_args(parent) == ["to=2"]
        (child,) = (await site.get(parent, "spawned", kind="done"))["jobs"]
        assert (await site.get(child["id"], "details"))["parent"]["id"] == parent
        assert await site.left_ms(parent) == pytest.approx(2 * DAY_MS, abs=60_000)

    on_site(play)


def test_the_jobs_of_a_scheduled_run_name_its_job():
    async def play(site):
        await site.kit.schedules.set(Schedule("push", Job("regions"), Cron("0 9 1 1 *"), "default"))
        await site.kit.schedules.run("push")
        await site.kit.run()
        parent = (await site.kit.store.list("default", State.DONE)).jobs[0]
        child = (await site.get(parent.id, "spawned", kind="done"))["jobs"][-1]
        assert (await site.get(child["id"], "details"))["parent"]["id"] == str(parent.id)

    on_site(play)


def test_jobs_without_a_stored_outcome_are_marked():
    async def play(site):
        parent = await site.start(forgotten.call())
        (child,) = (await site.kit.store.list("mail", State.LATER)).jobs
        assert (await site.get(child.id, "details"))["parent"] == {"id": parent, "name": ""}
        parent = await site.start(unrecorded.call())
        await site.kit.store.cancel(parent)
        await site.kit.run()
        page = await site.get(parent, "spawned", kind="stopped")
        assert [(job["id"], job["args"]) for job in page["jobs"]] == [(*page["gone"], "to=1")]

    on_site(play)


@pytest.mark.parametrize("sample_keys", [1, 100])
def test_the_time_left_is_that_of_the_last_delay(monkeypatch, sample_keys):
    async def play(site):
        monkeypatch.setattr(open_members, "SAMPLE_KEYS", sample_keys)
        parent = await site.start(mailing.call([1], [5, 5, 5, 5, 7]))
        await site.start(mailing.call([], [30]))
        assert await site.left_ms(parent) == pytest.approx(7 * DAY_MS, abs=60_000)
        await site.kit.advance(days=4)
        assert await site.left_ms(parent) == pytest.approx(3 * DAY_MS, abs=60_000)

    on_site(play)


def test_a_delay_that_has_ended_does_not_count_as_slowness():
    async def play(site):
        parent = await site.start(mailing.call([1], [2, 2, 2]))
        await site.kit.store.pause("mail")
        await site.kit.advance(days=2, seconds=10)
        assert 0 < await site.left_ms(parent) < 60_000

    on_site(play)


def test_the_requests_for_a_page_do_not_grow_with_the_family(monkeypatch):
    async def count_requests(site, jobs):
        parent = await site.start(mailing.call([], [7] * jobs))
        client = site.kit.store.client
        with monkeypatch.context() as patch:
            spies = [AsyncMock(wraps=getattr(client, name)) for name in ("get", "txn")]
            patch.setattr(client, "get", spies[0])
            patch.setattr(client, "txn", spies[1])
            assert await site.left_ms(parent) == pytest.approx(7 * DAY_MS, abs=60_000)
            assert len((await site.get(parent, "spawned"))["jobs"]) == 50
        return sum(spy.await_count for spy in spies)

    async def play(site):
        monkeypatch.setattr(spawned_jobs, "INLINE_JOBS_MAX", 100)
        assert 0 < await count_requests(site, 10_000) <= await count_requests(site, 300) < 40

    on_site(play)


def test_the_stored_parent_of_an_outcome_is_unchanged():
    golden = (
        (Path(__file__).parents[3] / "golden/outcome-parent-level-10.json").read_bytes().strip()
    )
    outcome = decode_outcome(golden)
    assert outcome._parent == ("=default:500000000000000010000/0", "mail:500000000000000020000")
    assert encode_outcome(outcome) == golden
