"""Which alerts the states of a job space cause."""

from functools import partial
from pathlib import Path
from unittest import mock

import pytest
from attrs import evolve

from coord.doctor.members import Member
from coord.errors import Unavailable
from coord.recipes import Config
from coord.testing.local import in_loop, settle
from coord.workers import (
    AllOf,
    AnyOf,
    App,
    Approval,
    AsyncKit,
    Flow,
    Gate,
    GateStore,
    Job,
    Order,
    Pipeline,
    PipelineBuilder,
    ProblemStore,
    QueueSize,
    Quota,
    QuotaStore,
    Signal,
    Stage,
    all_done,
    listed,
)
from coord.workers.alerts.check import build_alerts, run_check
from coord.workers.alerts.monitor import Monitor, MonitorSettings
from coord.workers.doctor.facts import Facts, find_facts
from coord.workers.doctor.findings import findings
from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL
from coord.workers.jobs.fleet.format_level import announcing
from coord.workers.monitoring.job_counts import count_jobs
from coord.workers.testing.kit_flows import NotDeterministic
from tests.workers.alerts.faulty_site import open_long_session
from tests.workers.alerts.test_monitor import Inbox
from tests.workers.doctor.test_states import Shop
from tests.workers.new_fields import treat_as_new


@in_loop
async def test_only_signals_that_work_depends_on_are_approvals():
    shop = Shop()
    async with shop.kit:
        gates = shop.of(GateStore)
        await gates.set(Gate("needed", Signal("go"), queue="mail"))
        await gates.set(Gate("empty", Signal("go"), queue="idle"))
        await gates.set(Gate("override", AnyOf((Signal("go"), QueueSize("bulk", 9))), queue="bulk"))
        await shop.enqueue()
        await shop.enqueue(queue="bulk")
        stages = [
            Stage("first", listed(shop.send.call(1)), gate=Signal("now")),
            Stage("second", listed(shop.send.call(2)), after=("first",), gate=Signal("later")),
        ]
        pipeline = await shop.kit.pipelines.start(Pipeline("publish", tuple(stages)))
        await shop.kit.run()
        alerts = (await run_check(shop.store)).alerts.values()
        assert [alert.text.partition("to approve: ")[2] for alert in alerts] == [
            "coord gate signal needed go",
            f"coord pipeline signal {pipeline} now",
        ]


@in_loop
async def test_order_keys_and_exceptions_stay_out_of_alerts():
    shop = Shop()
    shop.is_down = True
    shop.entry = {"warnings": ("no child process starts: KeyError: customer-7",)}
    async with shop.kit:
        for _ in range(2):
            await shop.send.options(order=Order("customer-7")).enqueue_async()
        await shop.kit.advance(hours=2)
        await shop.problems()
        shop.says("order key", "customer-7")
        assert "customer-7" not in repr(build_alerts(shop.found))
        await shop.kit.jobs()


@in_loop
async def test_partitions_stay_out_of_alerts():
    app = App()

    @app.job
    async def add_up() -> None: ...

    @app.job(queue="uploads", partition="{day}/{customer}", latest_wins=False)
    async def upload(day: str, customer: str) -> None: ...

    night = PipelineBuilder("night")
    night.stage(add_up, gate=all_done("uploads", 1))()
    app.periodic("0 9 * * *", night.build(), covers="same day")
    async with AsyncKit(app, start="2026-01-07T08:00") as kit:
        for _ in range(2):
            await upload.enqueue_async("2026-01-07", "customer-7")
            await kit.advance(hours=2)
        assert "customer-7" in repr(findings(await find_facts(kit.store)))
        (alert,) = (await run_check(kit.store)).alerts.values()
        assert "customer-7" not in alert.text
        assert "coord schedule backfill night" in alert.text


@in_loop
async def test_an_acknowledged_approval_is_silent_until_the_next_one():
    shop = Shop()

    async def open_problems():
        alerts = (await run_check(shop.store)).alerts.values()
        return [alert.problem for alert in alerts if not alert.is_acknowledged]

    async with shop.kit:
        gates = shop.of(GateStore)
        problems = ProblemStore(shop.store)
        await gates.set(Gate("release", Signal("go"), queue="mail", rearm="empty"))
        await shop.enqueue()
        assert await open_problems() == ["approval"]
        assert await problems.list() == ()
        await problems.acknowledge(await problems.list(with_approvals=True), duration="7d")
        assert await open_problems() == []
        await shop.kit.advance(days=2)
        assert await shop.problems() == ["gate stalled"]
        assert "stalled" not in await open_problems()
        await gates.signal("release", "go")
        await shop.kit.advance(minutes=1)
        await shop.enqueue()
        assert await open_problems() == ["approval"]


@in_loop
async def test_the_advice_for_a_full_quota_keeps_both_maximums():
    shop = Shop()
    async with shop.kit:
        await shop.enqueue()
        await shop.of(QuotaStore).set("queue.mail", Quota(max_jobs=1, max_bytes=10**6))
        await shop.problems()
        shop.says("coord quota set queue.mail --max-jobs N --max-bytes SIZE")


def test_an_unreachable_cluster_is_one_problem():
    members = tuple(Member.of(f"tcp://n{number}", Unavailable("refused")) for number in range(3))
    alerts = build_alerts(findings(Facts(1, members, store_error="timed out")))
    assert [alert.about for alert in alerts.values() if not alert.cause] == ["store"]


@in_loop
async def test_a_rejected_setting_is_a_problem_until_it_is_fixed():
    shop = Shop()
    async with shop.kit, Config(shop.store.client, "config/shop/") as config:
        revision = await config.set("discount", "20%")
        await settle()
        config.setting("discount", int, 0)
        await settle()
        assert await shop.problems() == ["setting rejected"]
        shop.says(f"coord config undo shop discount --if-revision {revision}")
        await config.set("discount", 20)
        await settle()
        assert await shop.problems() == []


@in_loop
async def test_the_doctor_names_the_worker_that_keeps_the_format_level_low():
    shop = Shop()
    async with shop.kit:
        places = shop.store.places
        workers = [*announcing(places, "old", 0, OLDEST_LEVEL), *announcing(places, "new", 0)]
        await shop.store.client.txn(success=workers)
        texts = {finding.about: finding.text for finding in findings(await find_facts(shop.store))}
        assert " by old, so " in texts["format level"]


@pytest.mark.parametrize(("covers", "problems"), [("", []), ("previous day", ["format other"])])
@in_loop
async def test_an_old_worker_is_a_problem_once_a_schedule_uses_a_new_option(
    monkeypatch, covers, problems
):
    treat_as_new(monkeypatch, "covers", "")
    shop = Shop()
    async with shop.kit:
        await shop.app.schedule_async("load", "0 3 * * *", shop.call.call(0), covers=covers)
        assert await shop.problems() == []
        await shop.store.client.txn(success=announcing(shop.store.places, "old", 0, OLDEST_LEVEL))
        assert await shop.problems() == problems
        if problems:
            shop.says("may be ignored: load;")


@in_loop
async def test_new_snoozing_jobs_do_not_hide_an_outage():
    shop = Shop()
    shop.is_down = True
    async with shop.kit:
        for hours in range(9, 109, 9):
            await shop.call.enqueue_async(4 * 3600)
            await shop.kit.advance(hours=9)
            if hours >= 81:
                assert await shop.problems() == ["queue waiting"]


@in_loop
async def test_the_keys_of_snoozing_jobs_are_stable():
    shop = Shop()
    shop.is_down = True
    async with shop.kit:
        jobs = {}
        for name, hours in (("overdue", 30), ("recent", 50)):
            jobs[name] = (await shop.call.enqueue_async(4 * 3600)).id.partition(":")[2]
            await shop.kit.advance(hours=hours)
        reply = await shop.store.client.get(shop.store.places.last_snoozes, prefix=True)
        stored = [f"{kv.key.decode()} {kv.value.decode()}" for kv in reply.kvs]
        golden = Path(__file__).parents[2] / "golden/snoozed-1.txt"
        assert stored == golden.read_text().format(**jobs).splitlines()


@pytest.mark.parametrize("days", [1, pytest.param(30, marks=pytest.mark.campaign)])
@pytest.mark.timeout(900)
@in_loop
async def test_a_healthy_month_with_daily_deployments_sends_nothing(days):
    """Checks are 30 s apart during deployments, and an hour apart otherwise."""
    shop = Shop()
    inbox = Inbox()

    async def check(times):
        for _ in range(times):
            await monitor.notify(shop.store, await run_check(shop.store))
            shop.wait(seconds=30)

    async with shop.kit:
        await shop.plan(line="0 * * * *")
        for _ in range(days):
            monitor = Monitor(shop.store.places, [inbox], MonitorSettings())
            await shop.enqueue(5)
            with mock.patch.object(shop.store.client, "get", side_effect=Unavailable("restarting")):
                await check(3)
            await check(10)  # the workers take five more minutes to start
            for _ in range(24):
                await shop.enqueue(3)
                await shop.kit.advance(hours=1)
                await check(1)
            await monitor.resign()
        assert inbox.messages == []
        await shop.enqueue()
        await check(30)  # this time they do not start
        assert inbox.messages
        await monitor.resign()


@pytest.mark.parametrize("minutes_between_jobs", [5, 20])
@in_loop
async def test_an_outage_of_an_hour_sends_at_most_one_message_between_its_start_and_end(
    minutes_between_jobs,
):
    app = App()
    inbox = Inbox()

    @app.job
    async def send() -> None:
        if minute < 60:
            raise ConnectionError("refused")

    async with AsyncKit(app) as kit:
        client = kit.store.client
        client.session = partial(open_long_session, client.session)
        monitor = Monitor(kit.store.places, [inbox], MonitorSettings(delay_ms=30_000))
        for minute in range(0, 135, 5):
            if minute % minutes_between_jobs == 0:
                await send.enqueue_async()
            await kit.advance(minutes=5)
            check = await run_check(kit.store)
            for _ in range(2):
                await monitor.notify(kit.store, check)
        await monitor.resign()
    start, *between, end = (message.counts for message in inbox.messages)
    assert (start, end) == ({"new": 1}, {"resolved": 1})
    assert len(between) <= 1


@in_loop
async def test_each_function_that_no_worker_knows_has_its_own_alert():
    shop = Shop()
    async with shop.kit:
        for name in ("gone", "renamed"):
            await shop.store.enqueue("mail", Job(name, created_unix_ms=shop.kit.now_unix_ms))
            await shop.kit.advance(minutes=15)
            await shop.problems()
            assert list(build_alerts(shop.found)) == [f"queue/mail/unrunnable/{name}/waiting"]
            await shop.acknowledge()


@pytest.mark.parametrize("is_for_whole_queue", [False, True])
@in_loop
async def test_acknowledged_suspensions_do_not_hide_those_of_another_function(is_for_whole_queue):
    app = App()

    def buggy(flow: Flow) -> None:
        raise NameError("shipp")

    async def suspend(name):
        job = await functions[name].enqueue_async()
        with pytest.raises(NotDeterministic):
            await kit.run()
        return job

    async def open_alerts():
        alerts = (await run_check(kit.store)).alerts
        return [name for name, alert in alerts.items() if not alert.is_acknowledged]

    functions = {name: app.job(queue="pay", name=name)(buggy) for name in ("order", "refund")}
    async with AsyncKit(app) as kit:
        job = await suspend("order")
        problems = ProblemStore(kit.store)
        (problem,) = await problems.list()
        # The console and 0.9.0 name no function.
        await problems.acknowledge([evolve(problem, scope="") if is_for_whole_queue else problem])
        assert await open_alerts() == []
        assert (await count_jobs(kit.store)).problems == ()
        await kit.store.cancel(job.id)
        await kit.run()
        await suspend("refund")
        assert await open_alerts() == ([] if is_for_whole_queue else ["queue/pay/suspended/refund"])


@in_loop
async def test_each_signal_that_a_gate_needs_is_its_own_approval():
    shop = Shop()
    async with shop.kit:
        await shop.of(GateStore).set(Gate("release", AllOf((Signal("legal"), Signal("sales")))))
        await shop.kit.run()
        alerts = (await run_check(shop.store)).alerts
        assert sorted(alerts) == ["gate/release/approval/legal", "gate/release/approval/sales"]


@in_loop
async def test_a_wait_for_an_approval_in_a_durable_function_is_a_note():
    app = App()

    @app.job(queue="orders")
    def fulfil(flow: Flow) -> None:
        flow.wait("approved", bool, days=3, default=False)

    async def read_notes():
        found = findings(await find_facts(kit.store))
        return [finding.text for finding in found if finding.about == "queue orders"]

    async with AsyncKit(app) as kit:
        jobs = []
        for _ in range(4):
            jobs.append(await fulfil.enqueue_async())
            await kit.advance(hours=6)
        await kit.store.cancel(jobs[0].id)
        await jobs[1].signal("approved", True)
        await kit.run()
        (text,) = await read_notes()
        assert text.startswith("2 fulfil jobs have waited, the oldest for 12 h")
        assert "for the signal approved; its time limit ends in 2 d" in text
        assert text.endswith(f"see coord job show {jobs[2].id}")
        assert (await run_check(kit.store)).alerts == {}
        await kit.advance(days=3)
        assert await read_notes() == []


@in_loop
async def test_a_failed_run_does_not_hide_other_dead_jobs_of_its_function():
    shop = Shop()
    shop.is_down = True
    calls = listed(*(shop.send.call(number) for number in range(51)))
    async with shop.kit:
        await shop.kit.pipelines.start(Pipeline("night", (Stage("send", calls),), fail_fast=False))
        await shop.kit.advance(minutes=1)
        assert (await run_check(shop.store)).alerts["queue/mail/dead/send"].cause
        await shop.send.enqueue_async()
        await shop.kit.run()
        assert not (await run_check(shop.store)).alerts["queue/mail/dead/send"].cause


@in_loop
async def test_a_run_that_has_waited_for_a_day_still_names_its_approval():
    shop = Shop()
    async with shop.kit:
        stage = Stage("publish", listed(shop.send.call(1)), gate=Approval("release"))
        pipeline = await shop.kit.pipelines.start(Pipeline("report", (stage,)))
        await shop.kit.advance(days=2)
        alerts = (await run_check(shop.store)).alerts.values()
        (stall,) = (alert for alert in alerts if alert.problem == "stalled")
        command = f"coord pipeline approve {pipeline} release"
        assert f"it is waiting for release; to approve: {command}" in stall.text
