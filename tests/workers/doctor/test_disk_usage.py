"""The doctor warns early about a filling disk, and names the functions that use it."""

import asyncio
from unittest import mock

import msgspec
import pytest

from coord.doctor.cluster_facts import ClusterFacts
from coord.doctor.cluster_findings import cluster_findings
from coord.doctor.members import Member
from coord.testing.local import in_loop, settle
from coord.workers.alerts.check import run_check
from coord.workers.doctor.disk_usage import estimate_usage, find_disk_usage
from coord.workers.doctor.facts import find_facts
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job, JobOutcome, encode_outcome
from coord.workers.jobs.states import State
from simulation.jobs.harness.samples import status
from tests.workers.jobs.stored_logs import store_log

GIB = 2**30


def members(used_gib):
    disk = {"disk_used_bytes": used_gib * GIB, "disk_free_bytes": (100 - used_gib) * GIB}
    third = status(3, **disk, disk_shrinks_bytes_s=GIB / 10_000)
    return [Member("c1", status(1)), Member("c2", status(2)), Member("c3", third)]


def test_slow_growth_is_reported_days_ahead():
    assert not list(cluster_findings(members(49), ClusterFacts()))
    (finding,) = cluster_findings(members(69), ClusterFacts())
    assert "room for a second copy" in finding.text
    (finding,) = cluster_findings(members(70), ClusterFacts())
    assert "enough for 3 d" in finding.text
    assert "its data takes 70% of the space" in finding.text


@in_loop
async def test_a_few_large_results_are_found_among_many_small_ones(store):
    done = store.places.queue("default").done
    for number in range(500):
        name, size_bytes = ("crawl", 400_000) if number % 50 == 7 else ("ping", 10)
        result = msgspec.Raw(msgspec.json.encode("x" * size_bytes))
        outcome = JobOutcome(State.DONE, name, result=result)
        await store.client.put(done + b"5%020x" % number, encode_outcome(outcome))
    job_id = await store.enqueue("films", Job("convert", {"film": "x" * 800_000}))
    await store_log(store, job_id, 1, bytes(1_500_000))
    expected = {
        ("crawl", "finished jobs"): 4_000_000,
        ("convert", "logs"): 1_500_000,
        ("convert", "unfinished jobs"): 800_000,
    }
    assert dict((await estimate_usage(store.job_space)).most_common(3)) == pytest.approx(
        expected, abs=250_000
    )
    assert not await find_disk_usage(store.job_space, members(50))
    largest, _ = await find_disk_usage(store.job_space, members(80))
    assert largest.text.startswith("the finished jobs of the function crawl take about")


@in_loop
async def test_an_empty_space_is_not_blamed(store):
    assert not await find_disk_usage(store.job_space, members(99))


@in_loop
async def test_alerts_skip_the_slow_search(store):
    with mock.patch("coord.workers.doctor.facts.find_disk_usage") as search:
        await run_check(store)
        search.assert_not_called()
        await find_facts(store)
        search.assert_called_once()


@in_loop
async def test_the_doctor_needs_few_round_trips_while_a_disk_fills(store, monkeypatch):
    for name in "abc":
        await store.enqueue_many([NewJob(name, Job(name, {"text": "x" * 2000}))] * 1000)
    requests: list[asyncio.Event] = []

    def delayed(send):
        async def send_later(*args, **options):
            requests.append(answered := asyncio.Event())
            await answered.wait()
            return await send(*args, **options)

        return send_later

    for method in ("get", "txn"):
        monkeypatch.setattr(store.client, method, delayed(getattr(store.client, method)))
    monkeypatch.setattr("coord.workers.doctor.disk_usage.statuses_of", lambda _: {"": None})
    monkeypatch.setattr("coord.workers.doctor.disk_usage.is_disk_filling", lambda _: True)
    finding = asyncio.ensure_future(find_facts(store))
    for _ in range(50):  # round trips; one read at a time needs more than a thousand
        await settle(100)
        while requests:
            requests.pop().set()
    assert finding.done()
    assert len(finding.result().disk_usage) == 3
