"""An operator who does what an alert says gets rid of it."""

import re
from datetime import timedelta

from coord.testing.local import in_loop
from coord.workers import AnyOf, App, AsyncKit, PipelineBuilder, ProblemStore, RunTime, all_done
from coord.workers.alerts.check import run_check
from coord.workers.alerts.monitor import Monitor, MonitorSettings
from tests.workers.alerts.test_monitor import Inbox
from tests.workers.doctor.test_states import Shop


async def open_alerts(kit):
    alerts = (await run_check(kit.store)).alerts.values()
    return {alert.problem: alert.text for alert in alerts if not alert.is_acknowledged}


@in_loop
async def test_failed_pushes_are_resent_one_day_at_a_time():
    app = App()

    @app.periodic("0 7 * * *", zone="Asia/Tokyo")
    @app.job(queue="phones", expires_after="30m", max_attempts=1)
    async def greet() -> None: ...

    async with AsyncKit(app, start="2026-01-07T08:00") as kit:
        kit.fail_next("greet", ConnectionError(), times=2)
        await kit.advance(days=2)
        for expected_day in ("2026-01-08", "2026-01-07"):
            text = (await open_alerts(kit))["dead"]
            command = r"coord schedule occurrences send (\S+) --outcome (\w+) --search (\w+);"
            day, outcome, words = re.search(command, text).groups()
            assert day == expected_day
            page = await kit.schedules.day(day, "UTC", outcomes=[outcome], text=words)
            (push,) = page.due_times
            await kit.schedules.act_on_occurrences("send", [push.occurrence])
            await kit.run()
        assert await open_alerts(kit) == {}


@in_loop
async def test_a_missed_push_need_not_be_sent_late():
    shop = Shop()
    async with shop.kit:
        await shop.plan(expires_ms=1_800_000)
        shop.wait(hours=5)
        await shop.kit.run()
        text = (await open_alerts(shop.kit))["missed"]
        assert text.endswith("if it is too late: coord acknowledge schedule morning")


@in_loop
async def test_acknowledged_dead_jobs_stay_silent_while_another_job_retries():
    app = App()

    @app.job(retry_for=timedelta(minutes=5))
    async def fetch() -> None: ...

    async with AsyncKit(app) as kit:
        kit.fail_next("fetch", ConnectionError(), times=100)
        await fetch.enqueue_async()
        await kit.advance(hours=1)
        problems = ProblemStore(kit.store)
        await problems.acknowledge(await problems.list())
        await fetch.enqueue_async()
        await kit.advance(minutes=1)
        assert "dead" not in await open_alerts(kit)
        await kit.advance(hours=1)
        assert "dead" in await open_alerts(kit)


@in_loop
async def test_the_next_night_does_not_claim_that_missing_data_has_arrived():
    app = App()
    inbox = Inbox()

    @app.job(queue="uploads", partition="{day}/north", latest_wins=False)
    async def upload(day: str) -> None: ...

    @app.job
    async def add_up() -> None: ...

    night = PipelineBuilder("night")
    night.stage(add_up, gate=AnyOf((all_done("uploads", 1), RunTime("10:00"))))()
    app.periodic("0 9 * * *", night.build(), covers="same day")
    async with AsyncKit(app, start="2026-01-07T08:00") as kit:
        monitor = Monitor(kit.store.places, [inbox], MonitorSettings(delay_ms=0))
        for day in ("2026-01-07", None, "2026-01-09"):
            if day:
                await upload.enqueue_async(day)
            await kit.advance(days=1)
            await monitor.notify(kit.store, await run_check(kit.store))
            await monitor.resign()
    new, resolved = inbox.messages
    assert "until it arrives, the run of 2026-01-08" in new.body
    assert resolved.body.endswith("(was: sources missing from its latest run: 1)")
