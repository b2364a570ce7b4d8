"""Deadlines: which are missed, and that each miss is reported once."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from datetime import time, timedelta

import pytest
from attrs import evolve

from coord.errors import MaybeDone, Misuse
from coord.testing.local import settle
from coord.workers import EventType, Kit, LifecycleEvent, Pipeline, Signal, Stage, listed
from coord.workers.jobs.job_space import JobSpace
from coord.workers.schedules.scheduler.deadlines import DeadlineChore
from simulation.jobs.harness.faulty_client import Fault
from simulation.jobs.harness.schedule_world import (
    MINUTE_MS,
    PLACES,
    ScheduleWorld,
    in_world,
    minutely,
)
from simulation.jobs.harness.steward_term import new_term
from tests.workers.schedules.nightly import START, Nightly

Alerts = list[LifecycleEvent]


@pytest.fixture
def alerts() -> Alerts:
    return []


@pytest.fixture
def kit(nightly: Nightly, alerts: Alerts) -> Iterator[Kit]:
    @nightly.app.on_event("deadline.missed", queue="alerts")
    def alert(event: LifecycleEvent) -> None:
        alerts.append(event)

    with Kit(nightly.app, start=START) as entered:
        yield entered


def test_runs_in_time_and_backfills_raise_no_alert(
    kit: Kit, nightly: Nightly, alerts: Alerts
) -> None:
    nightly.declare(start_by=timedelta(minutes=5), finish_by=time(7))
    nightly.broken = {6}
    kit.schedules.start_backfill("nightly", "2026-01-06")
    kit.advance(days=2)
    assert (nightly.states(), alerts) == ("6:failed 7:done 8:done 9:done", [])
    assert kit.client.get("coord/schedule/deadline/", prefix=True).count == 0


def test_a_hung_night_and_the_skipped_one_are_late(
    kit: Kit, nightly: Nightly, alerts: Alerts
) -> None:
    nightly.declare(Signal("go"), zone="Europe/Berlin", finish_by="07:00")
    kit.advance(hours=5, minutes=59)
    assert len(alerts) == 0
    kit.advance(days=1, minutes=1)
    hung, skipped = alerts
    assert hung.cause == (
        "the run of 2026-01-08 03:00 CET did not finish by 2026-01-08 07:00 CET: "
        "it was still running"
    )
    assert (hung.subject, skipped.subject) == (kit.schedules.standing("nightly"), "")
    assert str(skipped.due) == "2026-01-09 03:00:00+01:00"


@pytest.mark.parametrize("is_pipeline", [False, True])
@pytest.mark.parametrize("expires_ms", [0, 1_000])
def test_a_run_that_no_worker_takes_has_not_begun(
    kit: Kit, nightly: Nightly, alerts: Alerts, is_pipeline: bool, expires_ms: int
) -> None:
    call = nightly.step.options(expires_after=expires_ms / 1000).call("r")
    what = Pipeline("p", (Stage("only", listed(call)),)) if is_pipeline else call
    nightly.app.schedule("nightly", "0 3 * * *", what, start_by="10m")
    nightly.app.jobs.pause("default")
    kit.advance(hours=4)
    (alert,) = alerts
    assert "did not begin by 2026-01-08 03:10 UTC" in alert.cause


def test_a_run_whose_jobs_all_expired_misses_its_start_deadline(
    kit: Kit, nightly: Nightly, alerts: Alerts
) -> None:
    call = nightly.step.options(expires_after=1).call("r")
    what = Pipeline("p", (Stage("only", listed(call), on_failure="continue"),))
    nightly.app.schedule("nightly", "0 3 * * *", what, start_by="10m")
    nightly.app.jobs.pause("default")
    kit.advance(hours=4)
    (alert,) = alerts
    assert alert.cause.endswith("it had ended before any of its jobs started")


def test_a_failed_night_is_late_unless_it_is_fixed(
    kit: Kit, nightly: Nightly, alerts: Alerts
) -> None:
    nightly.declare(start_by=600, finish_by="07:00")
    nightly.broken = {8}
    kit.advance(hours=4)
    nightly.broken = {9}
    kit.schedules.run("nightly", due="2026-01-08")
    kit.advance(days=2)
    (alert,) = alerts
    assert alert.cause.endswith("did not finish by 2026-01-09 07:00 UTC: it had failed")


@pytest.mark.parametrize(("finish_by", "count"), [("07:00", 1), ("", 0)])
def test_only_removing_a_deadline_withdraws_it(
    kit: Kit, nightly: Nightly, alerts: Alerts, finish_by: str, count: int
) -> None:
    nightly.declare(Signal("go"), finish_by="07:00")
    kit.advance(hours=4)
    nightly.app.schedule("nightly", "0 2 * * *", nightly.pipeline(), finish_by=finish_by)
    kit.advance(hours=4)
    assert len(alerts) == count


@pytest.mark.parametrize("value", ["7", "25:00", "7am", "0s", "400d", -420, timedelta(hours=-1)])
def test_an_unclear_deadline_is_refused(kit: Kit, nightly: Nightly, value: object) -> None:
    with pytest.raises(Misuse, match="finish_by"):
        nightly.declare(finish_by=value)


@in_world
async def test_each_miss_of_an_outage_is_emitted_once_while_stewards_die(
    world: ScheduleWorld,
) -> None:
    await world.client.put(PLACES.subscriptions_to(EventType.DEADLINE_MISSED) + b"alert")
    await world.schedules.set(minutely(finish_by="10s", catch_up_ms=MINUTE_MS))
    await world.advance(10 * MINUTE_MS)
    await world.steward()
    for fault in (*Fault, None):
        client = world.faulty_client()
        client.faults.update({2: fault} if fault else {})
        tenure = evolve(
            await new_term(world.client, PLACES), job_space=JobSpace(client, PLACES, world.timer)
        )
        chore = asyncio.create_task(DeadlineChore(world.timer).run(tenure))
        await settle(500)
        chore.cancel()
        with suppress(asyncio.CancelledError, MaybeDone):
            await chore
    events = [kv.value for kv in (await world.client.get(PLACES.events, prefix=True)).kvs]
    assert len(events) == len(set(events)) == 10
