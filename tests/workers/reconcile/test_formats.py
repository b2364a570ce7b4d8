"""Declarations, published functions and calendars, as 0.4.0 stores them, keep their meaning."""

import asyncio
import json
from pathlib import Path

import pytest

from coord.errors import Misuse
from coord.testing.local import LocalCluster
from coord.workers import Gate, JobStore, Limit, ScheduleStore, Signal
from coord.workers.declarations.store import ManifestStore
from coord.workers.functions.catalog import read_catalog
from coord.workers.timetable.times import dues, iso, parse_time

GOLDEN = json.loads((Path(__file__).parents[2] / "golden" / "declarations-1.json").read_text())


@pytest.fixture
def jobs():
    client = LocalCluster().client()
    for key, value in GOLDEN.items():
        asyncio.run(client.put(key, value))
    return JobStore(client)


def test_published_functions_and_records_are_read(jobs):
    catalog = asyncio.run(read_catalog(jobs.client, jobs.places))
    new = catalog.call("push", {"to": "bob"}, {}).new_job(0)
    assert (new.queue, new.job.attempts_max, new.job.limits) == ("push", 1, ("to.bob",))
    with pytest.raises(Misuse, match="sizes"):
        catalog.call("push", {"to": "bob", "sizes": ["a"]}, {})
    store = ManifestStore(jobs, catalog)
    (conflict,) = asyncio.run(store.conflicts())
    assert (conflict.drift.source, conflict.drift.edits[0].declared) == ("shop", "0 9 * * *")
    for kind, wanted in zip(
        store.kinds, (Limit(3), Gate("campaign", Signal("approved"))), strict=False
    ):
        (record,) = asyncio.run(store.reconciler.records(kind)).values()
        assert kind.decode(record.value) == wanted


def test_a_calendar_skips_the_same_days(jobs):
    rule = asyncio.run(ScheduleStore(jobs.client).find("morning")).schedule.rule
    found = dues(rule, 0, parse_time("2027-01-08"))
    assert [*map(iso, found)] == ["2027-01-05T09:00:00Z", "2027-01-07T09:00:00Z"]
