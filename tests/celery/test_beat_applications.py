"""Applications that share a space keep their own schedules."""

import asyncio
import random
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest
from celery import Celery

from coord.celery.address import Address
from coord.celery.beat_applications import Application, BeatKeys
from coord.celery.beat_entries import EntryStore, beat_entries
from coord.celery.keys import Keys, quoted
from coord.celery.scheduler import Scheduler
from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalCluster
from coord.workers import ScheduleStore, UnknownSchedule
from coord.workers.doctor.backlog import stall_findings
from coord.workers.doctor.run_backlogs import read_schedule_backlogs
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.schedules.scheduler.beat_queues import without_beat
from coord.workers.worker_registry import WorkerEntry

GOLDEN = Path(__file__).parents[1] / "golden/celery-applications-1.json"
SPACE = b"celery/"


def entries_of(tasks):
    app = Celery(set_as_current=False)
    entries = [Scheduler.Entry(name, task, schedule=3600, app=app) for name, task in tasks.items()]
    return beat_entries(entries, Address(), app)


async def deploy(client, name, tasks, queue="celery", registered=()):
    """Do what a starting beat does; return its queue."""
    store = EntryStore(client, SPACE)
    await store.register(Application(name, queue, name, tasks=registered), entries_of(tasks))
    await store.update(entries_of(tasks))
    return store.keys.queue


async def deploy_without_owner(client, tasks):
    """Do what a starting beat of 0.10.0 does, which treats all entries as its own."""
    schedules = ScheduleStore(client)
    prefix = BeatKeys(SPACE).entries
    known = {kv.key: kv.value for kv in (await client.get(prefix, prefix=True)).kvs}
    for entry in entries_of(tasks):
        key = prefix + quoted(entry.name)
        value = msgspec.json.encode(entry.schedule)
        if known.pop(key, None) != value:
            await schedules.set(entry.schedule, by="celery beat")
            await client.put(key, value)
    for key, value in known.items():
        with suppress(UnknownSchedule):
            await schedules.remove(msgspec.json.decode(value)["name"], by="celery beat")
        await client.delete(key)


async def stored(client):
    schedules = [listed.schedule for listed in await ScheduleStore(client).list()]
    return {each.name: (each.queue, each.job.args["call"]["task"]) for each in schedules}


def run(test):
    asyncio.run(test(LocalCluster().client()))


@pytest.mark.parametrize("seed", range(5))
def test_each_application_has_exactly_the_entries_of_its_last_deployment(seed):
    rng = random.Random(seed)
    # Two of them have the same name, and two have names that are equal as labels.
    applications = [("shop", "celery"), ("shop", "mail"), ("a b", "celery"), ("a-b", "celery")]
    names = ("sweep", "report", "daily mail", "x" * 200)

    async def test(client):
        expected = {}
        queues = {}

        async def redeploy(number):
            name, default_queue = applications[number]
            tasks = {entry: f"{number}.{entry}" for entry in rng.sample(names, rng.randint(0, 4))}
            queue = await deploy(client, name, tasks, default_queue)
            assert queues.setdefault(number, queue) == queue
            expected[number] = [(queue, task) for task in tasks.values()]

        for _ in range(8):
            await asyncio.gather(*map(redeploy, rng.sample(range(4), rng.randint(1, 3))))
            wanted = [call for calls in expected.values() for call in calls]
            assert sorted((await stored(client)).values()) == sorted(wanted)
        assert len(set(queues.values())) == len(queues)

    run(test)


@pytest.mark.parametrize("seed", range(15))
def test_each_application_gets_its_entries_after_beats_that_recorded_no_owner(seed):
    rng = random.Random(seed)
    services = {
        name: {entry: f"{name}.{entry}" for entry in ("sweep", f"{name}-report")}
        for name in ("billing", "mail", "shop")
    }

    async def test(client):
        for name in rng.choices(list(services), k=6):
            await deploy_without_owner(client, services[name])
        wanted = []
        for name in rng.sample(list(services), 3):
            queue = await deploy(client, name, services[name])
            wanted += [(queue, task) for task in services[name].values()]
        # The queue of the first application has no beat if no application has continued it.
        served = {queue for queue, _ in wanted}
        sent = [call for call in (await stored(client)).values() if call[0] in served]
        assert sorted(sent) == sorted(wanted)

    run(test)


def test_a_schedule_whose_removal_was_interrupted_returns_with_its_entry():
    async def test(client):
        await deploy(client, "shop", {"sweep": "sweep"})
        await ScheduleStore(client).remove("celery.sweep", by="celery beat")
        await deploy(client, "shop", {"sweep": "sweep"})
        assert await stored(client) == {"celery.sweep": ("celery.beat", "sweep")}

    run(test)


def test_a_schedule_that_a_person_has_removed_stays_removed_with_a_warning(caplog):
    async def test(client):
        await deploy(client, "shop", {"sweep": "sweep"})
        await ScheduleStore(client).remove("celery.sweep", by="ann")
        await deploy(client, "shop", {"sweep": "sweep"})
        assert await stored(client) == {}

    run(test)
    assert "`coord schedule undo celery.sweep`" in caplog.text


def test_a_removal_is_logged(caplog):
    async def test(client):
        await deploy(client, "shop", {"sweep": "sweep", "report": "report"})
        await deploy(client, "shop", {"sweep": "sweep"})

    run(test)
    assert caplog.messages == [
        "beat: removed the schedule celery.report, because 'report' is no longer in beat_schedule"
    ]


def test_entries_without_an_owner_go_to_the_application_that_has_them(caplog):
    async def test(client):
        await deploy_without_owner(client, {"sweep": "billing.sweep", "old": "billing.old"})
        await ScheduleStore(client).pause("celery.sweep")
        before = await stored(client)
        await deploy(client, "mail", {"sweep": "mail.sweep", "digest": "mail.digest"})
        of_mail = {
            "celery.sweep@mail": ("celery.beat@mail", "mail.sweep"),
            "celery.digest": ("celery.beat@mail", "mail.digest"),
        }
        assert await stored(client) == before | of_mail
        assert "no running beat: celery.old, celery.sweep." in caplog.text

        await deploy(client, "billing", {"sweep": "billing.sweep"})
        assert await stored(client) == {"celery.sweep": before["celery.sweep"]} | of_mail
        assert (await ScheduleStore(client).find("celery.sweep")).schedule.paused

    run(test)


@pytest.mark.parametrize("is_running", [False, True])
def test_the_same_entries_under_a_new_name_are_continued_if_their_beat_has_stopped(is_running):
    async def test(client):
        await deploy(client, "shop", {"sweep": "sweep"})
        if is_running:
            await client.put(Keys(SPACE).worker(b"shop"))
        await deploy(client, "store", {"sweep": "sweep"})
        assert len(await stored(client)) == 1 + is_running

    run(test)


@pytest.mark.parametrize(("task", "is_reported"), [("dunning", True), ("other", False)])
def test_an_entry_that_two_running_applications_send_is_reported(caplog, task, is_reported):
    async def test(client):
        await deploy(client, "shop", {"dunning": "dunning"})
        await client.put(Keys(SPACE).worker(b"shop"))
        await deploy(client, "shop", {"dunning": task, "sweep": "sweep"}, queue="default")
        message = "the same entries as 'shop' with the default queue 'celery': celery.dunning."
        assert (message in caplog.text) is is_reported

    run(test)


def test_services_of_one_name_keep_their_own_schedules_across_releases():
    async def test(client):
        await deploy(client, "app", {"sweep": "mail.sweep", "old": "mail.old"})  # as 0.11.0 does
        for release in ("a", "b"):
            for service in ("mail", "billing"):
                registered = (f"{service}.{release}", f"{service}.sweep")
                await deploy(client, "app", {"sweep": f"{service}.sweep"}, registered=registered)
        assert await stored(client) == {
            "celery.sweep": ("celery.beat", "mail.sweep"),
            "celery.sweep@app": ("celery.beat@app", "billing.sweep"),
        }
        (kv,) = (await client.get(BeatKeys(SPACE).applications)).kvs
        assert kv.value == GOLDEN.with_name("celery-applications-2.json").read_bytes().strip()

    run(test)


def test_the_stored_list_of_applications_stays_readable():
    async def test(client):
        await client.put(BeatKeys(SPACE).applications, GOLDEN.read_bytes())
        assert await deploy(client, "mail", {}, "mail") == "celery.beat@mail"
        assert await deploy(client, "billing", {}) == "celery.beat"

    run(test)


@pytest.mark.parametrize(
    ("workers", "postponed"),
    [
        ({"beat-1": ["celery.beat"]}, {"mail", "spaced"}),
        ({"beat-1": ["celery.beat@mail"], "beat-2": ["celery.a.beat"]}, {"first"}),
        ({"beat-1": ["celery.beat"], "native": ["default"]}, set()),
        ({"beat-1": ["celery.beat"], "only-a-steward": []}, set()),
        ({"beat-1": ["celery.beat"], "beat-2-steward": []}, set()),  # during a hold
        ({"beat-1": ["celery.beat"], "beat-1-steward": []}, {"mail", "spaced"}),  # after it
        ({f"beat-{number}": ["celery.beat"] for number in range(40)} | {"z": ["z"]}, set()),
    ],
)
def test_only_native_workers_fire_the_schedules_of_a_stopped_beat(workers, postponed):
    async def test(client):
        for name, served in workers.items():
            entry = WorkerEntry(name, "host", 1, "0.13.0", tuple(served), 1)
            await client.put(Places().workers + name.encode(), msgspec.json.encode(entry))
        queues = {"first": "celery.beat", "mail": "celery.beat@mail", "spaced": "celery.a.beat"}
        assert await without_beat(client, Places(), queues | {"native": "other"}) == postponed

    run(test)


def test_the_doctor_points_to_beat_if_one_of_its_schedules_is_overdue():
    async def test(client):
        await deploy(client, "shop", {"sweep": "sweep"})
        (listed,) = await ScheduleStore(client).list()
        later_unix_ms = listed.next_unix_ms + 3_600_000
        timer = WallTimer()
        space = JobSpace(client, Places(), timer)
        backlogs = await read_schedule_backlogs(space, [listed], later_unix_ms)
        (finding,) = stall_findings(backlogs, later_unix_ms)
        assert "`celery beat -S coord` is running" in finding.text

    run(test)


class RunningBeat:
    """A beat of the application "proj", which shares a task with all others."""

    def __init__(self, client, entry):
        self.client = client
        self.store = EntryStore(client, SPACE)
        self.names = [entry]
        self.entries = entries_of({entry: "work"})

    async def start(self):
        self.lease = (await self.client.grant(ttl=600)).lease
        await self.store.register(Application("proj", "celery", tasks=("debug",)), self.entries)
        await self.store.declare(self.lease, self.names)
        await self.store.update(self.entries, self.names)

    async def recheck(self):
        await self.store.recheck(self.entries, self.names)
        return sorted(await stored(self.client))


def test_an_entry_is_removed_only_when_no_running_beat_declares_it():
    async def test(client):
        billing = RunningBeat(client, "billing")
        mail = RunningBeat(client, "mail")
        both = ["celery.billing", "celery.mail"]
        await billing.start()
        await mail.start()
        kv = (await client.get(b"celery/beat/declared/%016x" % mail.lease)).kvs[0]
        assert kv.value == b'["mail"]'
        assert [await mail.recheck(), await mail.recheck()] == [both, both]
        await client.revoke(billing.lease)
        assert await mail.recheck() == both  # it may be restarting
        await billing.start()
        assert await mail.recheck() == both
        await client.revoke(billing.lease)
        assert [await mail.recheck(), await mail.recheck()] == [both, ["celery.mail"]]
        # A beat that had only lost its session gets its entry back.
        assert await billing.recheck() == both

    run(test)
