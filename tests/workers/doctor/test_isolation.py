"""A check that fails is a finding of its own, and hides no other."""

from unittest import mock

import pytest

from coord.doctor.finding import Subject, warning
from coord.errors import ErrorCode, Misuse, Unavailable, error_from
from coord.testing.local import in_loop
from coord.workers import ProblemStore, Quota, QuotaStore, State
from coord.workers.alerts.check import run_check
from coord.workers.alerts.monitor import Monitor, MonitorSettings
from coord.workers.doctor.facts import READING_CHECKS
from coord.workers.doctor.findings import CHECKS
from coord.workers.monitoring.job_counts import count_jobs
from tests.workers.alerts.test_monitor import Inbox
from tests.workers.doctor.test_states import Shop

DOCTOR = "coord.workers.doctor"
ERRORS = [
    KeyError("customer-7"),
    Misuse("customer-7"),
    Unavailable("customer-7", ErrorCode.TIMED_OUT),
    error_from(ErrorCode.PERMISSION_DENIED, "customer-7"),
]


async def break_shop(shop):
    """Cause a dead job and a full quota."""
    shop.is_down = True
    await shop.send.enqueue_async()
    await shop.kit.run()
    await shop.enqueue(queue="bulk")
    await shop.of(QuotaStore).set("queue.bulk", Quota(max_jobs=1))


@pytest.mark.parametrize(
    ("function", "name", "error"),
    [
        *(("facts.read_builds", "builds", error) for error in ERRORS),
        ("facts.read_celery_backlogs", "celery", ERRORS[0]),
        ("facts.replay_risk", "dead_jobs", ERRORS[1]),
        ("facts.find_flow_findings", "durable_functions", ERRORS[1]),
        ("facts._examine_members", "members", ERRORS[0]),
        ("run_health.read_missed_corrections", "corrections", ERRORS[1]),
        ("findings.run_findings", "runs", ERRORS[0]),
        ("findings.with_causes", "causes", ERRORS[0]),
    ],
)
@in_loop
async def test_the_other_problems_are_still_reported(function, name, error):
    shop = Shop()
    async with shop.kit:
        await break_shop(shop)
        before = {problem.about for problem in await ProblemStore(shop.store).list()}
        assert before >= {"queue mail", "quota queue.bulk"}
        with mock.patch(f"{DOCTOR}.{function}", side_effect=error):
            problems = {problem.about: problem for problem in await ProblemStore(shop.store).list()}
        assert problems.keys() == {*before, f"check {name}"}
        assert "customer-7" not in problems[f"check {name}"].text
        assert "customer-7" in problems[f"check {name}"].detail


@in_loop
async def test_without_an_overview_the_checks_that_need_none_still_run():
    shop = Shop()
    async with shop.kit:
        await break_shop(shop)
        with mock.patch(f"{DOCTOR}.facts.read_overview", side_effect=ERRORS[1]):
            problems = await ProblemStore(shop.store).list()
        assert {problem.about for problem in problems} == {"check overview", "quota queue.bulk"}


@in_loop
async def test_an_outage_during_the_checks_is_one_finding():
    shop = Shop()

    async def stop_store(store):
        outage.start()
        raise ERRORS[2]

    async with shop.kit:
        outage = mock.patch.object(shop.store.client, "get", side_effect=ERRORS[2])
        with mock.patch(f"{DOCTOR}.facts.read_builds", stop_store):
            problems = await ProblemStore(shop.store).list()
        outage.stop()
        assert [problem.about for problem in problems] == ["store"]


@in_loop
async def test_a_new_check_takes_one_function_and_one_line(monkeypatch):
    async def read(job_space, overview):
        return [warning(Subject("reader"), "is wrong")]

    monkeypatch.setitem(READING_CHECKS, "reader", read)
    monkeypatch.setitem(CHECKS, "judge", lambda facts: [warning(Subject("judge"), "is wrong")])
    shop = Shop()
    async with shop.kit:
        for problems in (
            await ProblemStore(shop.store).list(),
            (await count_jobs(shop.store)).problems,
            (await run_check(shop.store)).alerts.values(),
        ):
            assert {problem.about for problem in problems} == {"reader", "judge"}


@in_loop
async def test_a_failed_check_resolves_none_of_its_alerts_and_delays_no_other():
    shop = Shop()
    inbox = Inbox()

    async def check():
        inbox.messages.clear()
        await monitor.notify(shop.store, await run_check(shop.store))
        return [(item.status, item.about) for message in inbox.messages for item in message.items]

    async with shop.kit:
        monitor = Monitor(shop.store.places, [inbox], MonitorSettings(delay_ms=0))
        await break_shop(shop)
        await check()
        with mock.patch.object(QuotaStore, "list", side_effect=ERRORS[0]):
            assert await check() == [("new", "check quotas")]
            (dead,) = (await shop.store.list("mail", State.DEAD)).jobs
            await shop.store.delete(dead.id)
            assert await check() == [("resolved", "queue mail")]
        assert await check() == [("resolved", "check quotas")]
        await monitor.resign()
