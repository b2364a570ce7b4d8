"""Counts of workers: what they contain, and how they are added up."""

import random
from copy import copy
from functools import partial
from pathlib import Path

import msgspec
import pytest

from coord.errors import Unavailable
from coord.testing.local import LocalClient, LocalCluster, in_loop
from coord.workers import App, Kit
from coord.workers.jobs.job import Job
from coord.workers.jobs.store import JobStore
from coord.workers.statistics.counts import (
    PERIOD_MS,
    Counts,
    LastSuccess,
    bucket_of,
    quantile_ms,
    total,
)
from coord.workers.statistics.reader import StatisticsReader, deployments
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.worker_registry import WorkerEntry


def test_quantiles_are_within_a_tenth():
    chance = random.Random(1)
    values = sorted(round(chance.lognormvariate(6, 2)) for _ in range(1000))
    times: dict[int, int] = {}
    for bucket in map(bucket_of, values):
        times[bucket] = times.get(bucket, 0) + 1
    for share in (0.5, 0.95):
        assert quantile_ms(times, share) == pytest.approx(values[int(1000 * share) - 1], rel=0.1)
    assert quantile_ms({}, 0.5) is None


def test_a_worker_stores_what_it_has_run():
    app = App()

    @app.job(max_attempts=2)
    def divide(by: int) -> float:
        return 1 / by

    async def counted():
        day = await StatisticsReader((await app.store()).job_space).last_day()
        return total(each for period in day.values() for each in period.of("default", "divide"))

    with Kit(app) as kit:
        for by in (0, 1, 2):
            divide.enqueue(by)
        kit.advance(minutes=1)
        counts = app.wait(counted())
        assert (counts.done, counts.retried, counts.dead) == (2, 1, 1)
        assert (sum(counts.runs.values()), sum(counts.waits.values())) == (4, 3)


class Failing(LocalClient):
    is_down = False

    async def put(self, *args, **named):
        if self.is_down:
            raise Unavailable("down")
        return await super().put(*args, **named)


@in_loop
async def test_counts_survive_an_outage_and_a_new_release_is_marked():
    store = JobStore(client := Failing(LocalCluster()))
    timer, reader = store.job_space.timer, StatisticsReader(store.job_space)
    now = timer.now_unix_ms()
    for tag, at in (("1.3", now - 9 * PERIOD_MS), ("1.4", now), ("1.4", now + 1)):
        entry = WorkerEntry("w", "", 1, "", ("q",), 1, (tag,), at)
        writer = StatisticsWriter(client, timer, partial(copy, entry))
        writer.attempt("q", Job("f"), at - 5, at).done += 1
        for client.is_down in (True, False):
            await writer.write(store.places)
        day = await reader.last_day()
    assert total(each for period in day.values() for each in period.of("q", "")).done == 3
    assert deployments(day) == [(now, "1.4")]


@in_loop
async def test_the_last_hour_omits_older_periods_and_shows_new_counts():
    store = JobStore(LocalCluster().client())
    reader = StatisticsReader(store.job_space)
    entry = WorkerEntry("w", "", 1, "", ("q",), 1)
    writer = StatisticsWriter(store.client, store.job_space.timer, partial(copy, entry))
    now = store.job_space.timer.now_unix_ms()
    for periods_ago, expected in ((13, 0), (11, 1), (0, 2), (0, 3)):
        ended = now - periods_ago * PERIOD_MS
        writer.attempt("q", Job("f"), ended - 5, ended).done += 1
        await writer.write(store.places)
        hour = await reader.last_hour()
        assert sum(period.counts["q", "f"].done for period in hour.values()) == expected


def test_the_stored_times_of_failures_and_waits_stay_readable():
    golden = Path(__file__).parents[2] / "golden/function-health-4.jsonl"
    counts, success = golden.read_bytes().splitlines()
    assert msgspec.json.decode(counts, type=Counts).new_failures_unix_ms == (5, 9)
    assert msgspec.json.decode(success, type=LastSuccess) == LastSuccess(9, 2, waited_ms=3)
