"""Actions on the jobs of a search or an error group, with a real worker on the virtual clock."""

import asyncio

import pytest

from coord.errors import Unavailable
from coord.workers import State
from coord.workers.console.bulk_actions import BulkActions
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from tests.workers.console.api.test_plan_histories import open_office
from tests.workers.console.api.test_shown_harm import show

ORDERS = "OSError: cannot read 'orders.csv'"
PRICES = "OSError: cannot read 'prices.csv'"


def in_office(play):
    async def run():
        async with open_office() as office:
            await play(office)

    asyncio.run(run())


async def enqueue(office, name, *all_args):
    return await office.kit.store.enqueue_many([NewJob("mail", Job(name, a)) for a in all_args])


async def count(office, state):
    return (await office.kit.store.counts("mail"))[state]


async def read_activity(office):
    records = office.kit.store.activity.newest()
    return [(record.action, record.count) async for _, record in records if record.kind == "job"]


async def wait_until_ended(office):
    await office.sessions.bulk_actions.wait(office.kit.store.job_space)
    (action,) = await office.get("/bulk/actions")
    assert action["ended_unix_ms"]
    return action


def test_the_plan_of_a_search_lists_the_values_that_matched():
    async def play(office):
        await enqueue(
            office, "read", *({"file": name} for name in ("Acme", "ACME Ltd", "ACME Ltd"))
        )
        plan = await show(office, "/bulk/jobs/delete", {"match": {"search": "acme"}})
        found = [(row["label"], row["after"]) for row in plan["rows"] if "Found" in row["label"]]
        assert found == [("Found in 2 jobs", "file=ACME Ltd"), ("Found in 1 job", "file=Acme")]
        assert (await office.get("/jobs?search=acme"))["reading"] == plan["notes"][0]

    in_office(play)


@pytest.mark.parametrize("selection", ["group", "search", "ids"])
def test_the_retrying_jobs_with_one_cause_run_now_although_they_have_failed_again(selection):
    async def play(office):
        ids = await enqueue(office, "read", *[{"file": "orders.csv"}] * 3, {"file": "prices.csv"})
        await office.kit.store.enqueue("mail", Job("work", due_unix_ms=1 << 42))
        await office.kit.run()
        (group,) = (await office.get("/errors"))["groups"]
        assert await office.get(f"/errors/{group['id']}/messages") == {ORDERS: 3, PRICES: 1}
        assert (await office.get("/queues"))["retrying"]["mail"] == 4
        listed = (await office.get("/jobs?retrying=true"))["jobs"]
        assert [job["why"] for job in listed] == [ORDERS] * 3 + [PRICES]
        assert (await show(office, f"/errors/{group['id']}/discard", {}))["refusal"]
        path, body = {
            "group": (f"/errors/{group['id']}/wake", {"message": ORDERS}),
            "search": ("/bulk/jobs/wake", {"match": {"retrying": True, "message": ORDERS}}),
            "ids": ("/bulk/jobs/wake", {"ids": [*map(str, ids[:3])]}),
        }[selection]
        plan = await show(office, path, body)
        assert plan["question"] == "Run 3 jobs now?"
        await enqueue(office, "read", {"file": "orders.csv"})  # the dialog has not shown this one
        await office.kit.advance(seconds=12)
        assert (await office.kit.store.find(ids[0])).attempt > 1
        assert (await office.post(path, body, expect=plan["token"])).json()["done"] == 3
        assert [job.id for job in (await office.kit.store.list("mail", State.READY)).jobs] == ids[
            :3
        ]

    in_office(play)


def test_a_deletion_finishes_without_its_page_and_leaves_no_record(monkeypatch):
    from coord.workers.console.api import jobs

    change_jobs = jobs.change_jobs
    outages = [False, True, False, False]

    async def change_during_an_election(*arguments):
        if outages.pop(0):
            raise Unavailable("there is no leader")
        return await change_jobs(*arguments)

    async def play(office):
        monkeypatch.setattr(jobs, "ACT_JOBS", 4)
        monkeypatch.setattr(jobs, "change_jobs", change_during_an_election)
        await office.kit.store.pause("mail")
        await enqueue(office, "work", *[{}] * 7)
        path, body = "/bulk/jobs/delete", {"match": {"queue": ["mail"]}}
        options = {"expect": (await show(office, path, body))["token"], "background": "Delete 7"}
        options["counted"] = 7
        (late_id,) = await enqueue(office, "work", {})
        assert (await office.post(path, body, **options)).json()["done"] == 4
        assert (await office.post(path, body, **options)).status_code == 409
        await office.kit.advance(seconds=5)
        action = await wait_until_ended(office)
        assert (action["title"], action["done"], action["error"]) == ("Delete 7", 7, "")
        assert action["counted"] == 7
        assert [job["id"] for job in (await office.get("/jobs?queue=mail"))["jobs"]] == [late_id]
        assert await read_activity(office) == [("delete", 7)]

    in_office(play)


def test_an_interrupted_action_says_how_far_it_came(monkeypatch):
    from coord.workers.console.api import jobs

    async def play(office):
        monkeypatch.setattr(jobs, "ACT_JOBS", 4)
        await office.kit.store.pause("mail")
        await enqueue(office, "work", *[{}] * 7)
        path, body = "/bulk/jobs/cancel", {"match": {"queue": ["mail"]}}
        stale = await office.post(path, body, expect="1-0", background="Cancel 7")
        assert (stale.status_code, await office.get("/bulk/actions")) == (409, [])
        change_jobs = jobs.change_jobs

        async def change_once(*arguments):
            if await count(office, State.READY) < 7:
                raise Unavailable("there is no leader")
            return await change_jobs(*arguments)

        monkeypatch.setattr(jobs, "change_jobs", change_once)
        await office.post(path, body, expect=stale.json()["plan"]["token"], background="Cancel 7")
        await office.kit.advance(seconds=30)
        action = await wait_until_ended(office)
        assert (action["done"], action["error"]) == (4, "there is no leader")

    in_office(play)


@pytest.mark.parametrize("ending", ["stopped", "killed", "finished"])
def test_another_console_tells_whether_an_action_has_finished(monkeypatch, ending):
    from coord.workers.console.api import jobs

    change_jobs = jobs.change_jobs

    async def play(office):
        may_continue = asyncio.Event()

        async def change_one_page(*arguments):
            if await count(office, State.READY) < 7:
                await may_continue.wait()
            return await change_jobs(*arguments)

        async def read_elsewhere(seconds):
            await office.kit.advance(seconds=seconds)
            with monkeypatch.context() as patch:
                patch.setattr(office.sessions, "bulk_actions", BulkActions())
                actions = await office.get("/bulk/actions")
            return [(each["done"], each["ended_unix_ms"] > 0, each["error"]) for each in actions]

        monkeypatch.setattr(jobs, "ACT_JOBS", 4)
        monkeypatch.setattr(jobs, "change_jobs", change_one_page)
        await office.kit.store.pause("mail")
        await enqueue(office, "work", *[{}] * 7)
        path, body = "/bulk/jobs/cancel", {"match": {"queue": ["mail"]}}
        token = (await show(office, path, body))["token"]
        await office.post(path, body, expect=token, background="Cancel 7")
        assert await read_elsewhere(1) == [(4, False, "")]
        assert await read_activity(office) == [("cancel", 4)]
        if ending == "finished":
            may_continue.set()
            assert await read_elsewhere(1) == [(7, True, "")]
            assert await read_activity(office) == [("cancel", 7)]
            assert await read_elsewhere(3700) == []
            return
        if ending == "stopped":
            office.sessions.bulk_actions.stop()
        unfinished = [(4, True, "the console was stopped, or has failed")]
        assert await read_elsewhere(1 if ending == "stopped" else 61) == unfinished
        assert await read_elsewhere(3700) == unfinished

    in_office(play)


def test_the_stored_progress_of_this_release_stays_readable():
    stored = (
        b'{"token":"9-a","title":"Delete 900 jobs","done":256,"refused":1,"refusal":"it runs",'
        b'"warning":"","updated_unix_ms":%d,"ended_unix_ms":0,"error":""}'
    )

    async def play(office):
        space = office.kit.store.job_space
        prefix = space.places.logs + b"bulk/616e6e/"
        await space.client.put(prefix + b"9-a", stored % space.timer.now_unix_ms())
        (action,) = await BulkActions().of(space, "ann")
        assert (action.title, action.done, action.refused) == ("Delete 900 jobs", 256, 1)
        assert await BulkActions().of(space, "an") == []

    in_office(play)


def test_a_dead_job_keeps_its_last_progress():
    async def play(office):
        (job_id,) = await enqueue(office, "convert", {})
        await office.kit.run()
        assert len(await office.kit.jobs(state=State.DEAD)) == 1
        details = await office.get(f"/jobs/{job_id}/details")
        assert details["last_progress"] == {"done": 57, "total": 100, "message": "pages"}

    in_office(play)
