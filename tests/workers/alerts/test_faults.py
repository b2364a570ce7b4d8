"""Ordinary faults from their cause to the message, alone and in pairs, on a virtual clock.

Jobs and checks are real. The statuses of the members and the entries of the workers are made up.
"""

from contextlib import asynccontextmanager
from itertools import permutations
from pathlib import Path
from unittest import mock

import msgspec
import pytest

from coord.doctor.cluster_facts import ClusterFacts
from coord.doctor.finding import Subject, warning
from coord.doctor.members import Member
from coord.errors import ErrorCode, Unavailable
from coord.protocol.requests import BackupStatus
from coord.recipes.parts.line import lease_name
from coord.testing.local import in_loop
from coord.version import VERSION
from coord.workers import App, AsyncKit, Job, NoRetry, ProblemStore
from coord.workers.alerts.check import Check, build_alerts, run_check
from coord.workers.alerts.monitor import Monitor, MonitorSettings
from coord.workers.doctor.import_failures import (
    ImportFailure,
    clear_import_failure,
    record_import_failure,
)
from coord.workers.jobs.job import DAY_MS
from coord.workers.worker_registry import CurrentJob, WorkerEntry, read_entry
from simulation.jobs.harness.samples import status
from tests.tiers import sampled
from tests.workers.alerts.test_monitor import Inbox

CHECKS = 5  # that confirm a change
FAULTS = {
    "send": "dead (send)",
    "charge": "dead (charge)",
    "certificate": "coord cert renew member --dir /etc/coord/tls",
    "disk": "disk space left",
    "power": "does not answer",
    "backup": "the backup in s3://shop",
    "console": "/tls/console.crt expires",
    "release": "cannot be imported",
    "sick": "keep failing here",
    "hung": "2 by jobs of export",
}
"""Each fault, and the words with which its alert names the cause."""


class Shop:
    def __init__(self):
        app = App()

        async def fail() -> None:
            raise NoRetry("rejected")

        self.functions = {
            name: app.job(queue="mail", name=name)(fail) for name in ("send", "charge")
        }
        self.kit = AsyncKit(app, start="2026-01-07T08:00")
        self.inbox = Inbox()
        self.has_worker = True
        self.powerless = 3
        self.since = {}
        self.jobs = {}

    async def begin(self, fault):
        now = self.since[fault] = self.kit.now_unix_ms
        if fault in self.functions:
            self.jobs[fault] = (await self.functions[fault].enqueue_async()).id
            await self.run_jobs()
        elif fault == "hung":
            await self.add_waiting_job()
        elif fault == "release":
            failure = ImportFailure("shop", ("video",), "box", now, "KeyError: 'hunter2'")
            await record_import_failure(self.kit.store.job_space, failure)

    async def end(self, fault):
        del self.since[fault]
        if fault in self.functions:
            await self.kit.store.delete(self.jobs[fault])
        elif fault == "hung":
            await self.kit.store.cancel(self.jobs[fault])
        elif fault == "release":
            await clear_import_failure(self.kit.store.job_space, ["video"])

    async def add_waiting_job(self):
        job = Job("send", created_unix_ms=self.since["hung"])
        self.jobs["hung"] = await self.kit.store.enqueue("orders", job)

    async def run_jobs(self):
        """Run the jobs, except for the one that waits behind the hung jobs."""
        if "hung" in self.since:
            await self.kit.store.cancel(self.jobs["hung"])
        await self.kit.run()
        if "hung" in self.since:
            await self.add_waiting_job()

    async def examine_members(self, *args, **options):
        now = self.kit.now_unix_ms
        soon = now + 9 * DAY_MS
        symptoms = {
            "certificate": {"certificates": (("/etc/coord/tls/member.crt", soon),)},
            "disk": {"disk_free_bytes": 2**27, "disk_reserve_bytes": 2**26},
            "backup": {"backups": (BackupStatus((), "s3://shop", "", now - 600_000),)},
            "console": {"page_certificates": (("console box", "/tls/console.crt", soon),)},
        }
        fields = {"unix_ms": now}
        for fault in self.since:
            fields |= symptoms.get(fault, {})
        members = [Member(f"c{n}", status(n, **(fields if n == 2 else {}))) for n in (1, 2, 3)]
        if "power" in self.since:
            members[self.powerless - 1] = Member(f"c{self.powerless}", error="timed out")
        if "quorum" in self.since:
            members[1] = Member("c2", error="timed out")
        return tuple(members), ClusterFacts()

    def worker_entry(self):
        fields = {}
        if since := self.since.get("hung"):
            jobs = tuple(CurrentJob(f"slow:5{n:020}", "export", 1, since) for n in range(2))
            fields |= {"held": 2, "jobs": jobs}
        kinds = {"sick": "send/failing", "memory": "memory"}
        texts = {"sick": "jobs of send keep failing here", "memory": "too little memory"}
        faults = [fault for fault in kinds if fault in self.since]
        fields["warnings"] = tuple(texts[fault] for fault in faults)
        fields["warning_kinds"] = tuple(kinds[fault] for fault in faults)
        fields["untested"] = ("send",) if "idle" in self.since else ()
        return WorkerEntry("w", "box", 1, VERSION, ("mail", "orders"), 2, **fields)

    async def check(self):
        """Return the items that are sent within the delay."""
        store = self.kit.store
        known = len(self.inbox.messages)
        lease = (await store.client.grant(ttl=3600)).lease
        if self.has_worker:
            entry = msgspec.json.encode(self.worker_entry())
            await store.client.put(store.places.workers + b"w", entry, lease=lease)
            await store.client.put(store.places.steward + lease_name(lease), "w", lease=lease)
        for _ in range(CHECKS):
            store.job_space.timer.advance(30_000)
            await self.monitor.notify(store, await run_check(store))
        self.problems = await ProblemStore(store).list()
        await self.monitor.resign()
        await store.client.revoke(lease)
        return [item for message in self.inbox.messages[known:] for item in message.items]

    async def report(self, fault):
        """Begin a fault, and return its only alert, which must come within the delay."""
        await self.begin(fault)
        if fault == "hung":  # the doctor allows a wait of ten minutes
            self.kit.store.job_space.timer.advance(570_000)
        (item,) = await self.check()
        assert item.status == "new"
        assert FAULTS[fault] in item.text
        return item


@asynccontextmanager
async def open_shop():
    shop = Shop()
    with mock.patch("coord.workers.doctor.facts._examine_members", shop.examine_members):
        async with shop.kit:
            shop.monitor = Monitor(shop.kit.store.places, [shop.inbox], MonitorSettings())
            yield shop


@pytest.mark.parametrize(("first", "second"), sampled(permutations(FAULTS, 2)))
@in_loop
async def test_a_second_fault_is_reported_as_quickly_and_each_is_resolved_once(first, second):
    async with open_shop() as shop:
        ids = {fault: (await shop.report(fault)).id for fault in (first, second)}
        await shop.end(first)
        items = await shop.check()
        assert ids[second] not in {item.id for item in items}
        await shop.end(second)
        items += await shop.check() + await shop.check()
        assert sorted((item.id, item.status) for item in items) == sorted(
            (name, "resolved") for name in ids.values()
        )
        assert shop.inbox.messages[-1].severity == "ok"


@pytest.mark.parametrize(("first", "second"), [("certificate", "power"), ("sick", "hung")])
@in_loop
async def test_what_cannot_be_observed_is_not_resolved(first, second):
    async with open_shop() as shop:
        shop.powerless = 2
        await shop.report(first)
        await shop.report(second)
        await shop.end(first)
        assert await shop.check() == []
        await shop.end(second)
        assert [item.status for item in await shop.check()] == ["resolved"] * 2


@pytest.mark.parametrize(
    ("first", "second"), [("send", "charge"), ("memory", "sick"), ("backup", "disk")]
)
@in_loop
async def test_an_acknowledgement_covers_only_what_was_known(first, second):
    async with open_shop() as shop:
        await shop.begin(first)
        await shop.check()
        await ProblemStore(shop.kit.store).acknowledge(shop.problems)
        assert await shop.check() == []
        assert all(problem.acknowledged_by for problem in shop.problems)
        await shop.report(second)


@in_loop
async def test_an_alert_of_0_9_0_ends_only_with_its_problem():
    async with open_shop() as shop:
        old = Check(
            build_alerts([warning(Subject("queue", "mail"), "1 job is dead").named("dead", 1)])
        )
        for _ in range(CHECKS):
            await shop.monitor.notify(shop.kit.store, old)
        await shop.monitor.resign()
        await shop.report("send")
        await shop.end("send")
        assert {item.id for item in await shop.check()} == {
            "queue/mail/dead",
            "queue/mail/dead/send",
        }


@in_loop
async def test_a_day_with_23_bad_addresses_sends_five_messages():
    async with open_shop() as shop:
        for _ in range(23):
            await shop.begin("send")
            await shop.check()
            await shop.kit.advance(hours=1)
        assert [message.counts for message in shop.inbox.messages] == [{"new": 1}] + [
            {"worse": 1}
        ] * 4


@in_loop
async def test_one_dead_job_is_found_behind_many_of_another_function():
    async with open_shop() as shop:
        for _ in range(60):
            await shop.functions["send"].enqueue_async()
        await shop.report("send")
        assert (await shop.report("charge")).text.startswith("1 job is dead")


@in_loop
async def test_a_failed_import_explains_the_queues_that_stall_later():
    async with open_shop() as shop:
        shop.has_worker = False
        store = shop.kit.store
        await store.enqueue("video", Job("send", created_unix_ms=shop.kit.now_unix_ms))
        await shop.report("release")
        store.job_space.timer.advance(3_600_000)
        (item,) = await shop.check()
        assert (item.about, item.status) == ("application shop", "worse")
        assert item.text.endswith("(also affects queue video)")
        assert [problem.cause for problem in shop.problems] == ["", "application shop"]
        assert "hunter2" not in repr(shop.inbox.messages)


@in_loop
async def test_only_a_crash_loop_is_reported_while_other_workers_do_the_work():
    async with open_shop() as shop:
        store = shop.kit.store
        for expected in ([], [], ["warning"]):
            failure = ImportFailure("shop", ("mail",), "box", shop.kit.now_unix_ms, "KeyError")
            await record_import_failure(store.job_space, failure)
            assert [item.severity for item in await shop.check()] == expected
        (kv,) = (await store.client.get(store.places.space + b"import-failure/", prefix=True)).kvs
        golden = Path(__file__).parents[2] / "golden/import-failure-1.txt"
        assert [kv.key, kv.value] == golden.read_bytes().splitlines()


@in_loop
async def test_hung_jobs_that_stall_two_queues_are_one_alert():
    async with open_shop() as shop:
        await shop.kit.store.enqueue("mail", Job("send", created_unix_ms=shop.kit.now_unix_ms))
        item = await shop.report("hung")
        assert item.about == "queue mail"
        assert item.text.endswith("(also affects queue orders)")


@pytest.mark.parametrize("is_gradual", [False, True])
@in_loop
async def test_a_lost_quorum_is_one_alert_that_ends_before_all_members_are_back(is_gradual):
    async with open_shop() as shop:
        await (shop.report if is_gradual else shop.begin)("power")
        await shop.begin("quorum")
        timeout = Unavailable("timed out", ErrorCode.NO_LEADER)
        with mock.patch("coord.workers.doctor.facts._time_reads", side_effect=timeout):
            (item,) = await shop.check()
        assert (item.status, item.severity) == ("new", "error")
        assert "1 of 3 voters answer" in item.text
        await shop.end("quorum")
        still_down = [] if is_gradual else [("member c3", "new")]
        changes = [(item.about, item.status) for item in await shop.check()]
        assert changes == [*still_down, ("cluster", "resolved")]


def test_a_stored_worker_entry_has_the_kinds_of_its_warnings():
    golden = Path(__file__).parents[2] / "golden/worker-entry-warning-kinds.json"
    entry = read_entry(golden.read_bytes())
    assert (entry.warnings, entry.warning_kinds) == (("too little memory",), ("memory",))
    assert entry.untested == ("send",)


@in_loop
async def test_the_alert_of_a_sick_worker_stays_open_while_it_is_idle():
    async with open_shop() as shop:
        await shop.report("sick")
        await shop.end("sick")
        await shop.begin("idle")
        assert await shop.check() == []
        await shop.end("idle")
        assert [item.status for item in await shop.check()] == ["resolved"]
