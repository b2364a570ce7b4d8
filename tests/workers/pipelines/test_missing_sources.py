"""A missing source is named on every night on which it is missing."""

from pathlib import Path

import msgspec
import pytest

from coord.client import ops
from coord.workers import AnyOf, PipelineBuilder, RunTime, all_done
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.pipelines import stepper
from coord.workers.pipelines.gating import expected_sources, source_check
from coord.workers.pipelines.gating.missing_sources import (
    MissingInput,
    Names,
    Shortfall,
    missing_key,
)
from simulation.jobs.harness.hand_worker import HandWorker, Held
from tests.workers.pipelines.sales import BAD, doctor

GOLDEN = Path(__file__).parents[2] / "golden" / "missing-sources-level-5.txt"
SOUTH = "missing from queue uploads: south"


def until_deadline(count=2):
    return AnyOf((all_done("uploads", count), RunTime("23:50")))


def night(sales, day, **shops):
    sales.send(day, **shops)
    sales.kit.advance(days=1)


def scan(sales):
    return sales.app.pipelines.explain(sales.last_run.id).stage("scan")


def test_a_timeout_names_the_source_on_every_night(sales, monkeypatch):
    monkeypatch.setattr(expected_sources, "WINDOWS_SEARCHED", 1)
    night(sales, 1, north=1, south=1)
    for day in (2, 3, 4):
        night(sales, day, north=1)
        assert f"({SOUTH})" in sales.last_run.error
        (finding,) = doctor(sales.kit, f"pipeline {sales.last_run.id}")
        assert SOUTH in finding.text
    assert "    not arrived (earlier runs had them): south" in scan(sales).lines()


@pytest.mark.parametrize("south", [{}, {"south": BAD}])
def test_a_run_that_starts_at_its_deadline_is_incomplete_until_it_is_recomputed(sales, south):
    sales.upload = sales.upload.options(latest_wins=True)
    sales.release(until_deadline())
    night(sales, 1, north=1, south=1)
    night(sales, 2, north=1, **south)
    assert scan(sales).missing == SOUTH
    assert scan(sales).run.opened_by == ("it is 2026-03-02 23:50:00Z",)
    (finding,) = doctor(sales.kit, "schedule")
    assert (finding.severity.value, SOUTH in finding.text) == ("warning", True)
    night(sales, 3, north=1, south=1)
    (finding,) = doctor(sales.kit, "schedule")
    assert (finding.severity.value, SOUTH in finding.text) == ("note", True)
    sales.send(2, south=1)
    sales.rerun()
    assert doctor(sales.kit, "schedule") == []


@pytest.mark.parametrize("west", [{}, {"west": 1}])
def test_a_source_that_succeeds_while_the_gate_opens_is_not_missing(sales, monkeypatch, west):
    sales.release(until_deadline(2 + len(west)))
    night(sales, 1, north=1, south=1, **west)
    sales.send(2, north=1)
    sales.app.jobs.pause("uploads")
    sales.send(2, south=1)
    finished = []

    async def check_and_finish_the_upload(job_space, *args):
        check = await source_check.check_sources(job_space, *args)
        client, keys = job_space.client, job_space.places.queue("uploads")
        lease = (await client.grant(ttl=60)).lease
        # This claim ignores the pause, so the kit's worker cannot take the job first.
        reply = await client.txn(success=[ops.claim(keys.ready, keys.held_by("w"), lease, 1)])
        for kv in reply.replies[0].kvs:
            job_id = JobId("uploads", kv.key.rpartition(b"/")[2].decode())
            held = Held(job_id, kv, decode_job(kv.value))
            finished.append(await HandWorker(client, lease).complete(held))
        return check

    monkeypatch.setattr(stepper, "check_sources", check_and_finish_the_upload)
    sales.kit.advance(days=1)
    assert (finished, sales.outdated()) == ([True], [])
    assert scan(sales).missing == ("missing from queue uploads: west" if west else "")
    assert len(doctor(sales.kit, "schedule")) == len(west)


def test_a_rerun_that_still_lacks_the_source_stays_incomplete(sales):
    sales.release(until_deadline())
    night(sales, 1, north=1, south=1)
    night(sales, 2, north=1)
    sales.send(2, north=5)
    sales.rerun()
    assert (sales.published[-1], scan(sales).missing) == ((2, 5), SOUTH)


def test_a_changed_count_blames_neither_a_closed_shop_nor_an_old_day(sales):
    night(sales, 1, north=1, south=1)
    sales.release(until_deadline(1))
    night(sales, 2, north=1)
    sales.release(until_deadline(2))
    night(sales, 3, north=1)
    assert scan(sales).missing == "missing from queue uploads: 1 of 2 partitions"
    sales.send(2, north=5)
    sales.rerun()
    assert (sales.published[-1], scan(sales).missing) == ((2, 5), "")


def test_a_source_that_lacks_one_of_several_dates_is_named(sales):
    weekly = PipelineBuilder("weekly")
    weekly.stage(sales.app.job_type("scan"), gate=all_done("uploads", 14), gate_timeout="1h")()
    sales.app.schedules.pause("nightly")
    sales.app.schedule("weekly", "0 23 * * sat", weekly.build())
    for day in range(1, 15):
        sales.send(day, north=1, **({} if day == 10 else {"south": 1}))
    sales.kit.advance(days=14)
    assert f"({SOUTH})" in sales.app.schedules.runs("weekly")[-1].error


def test_the_doctor_names_the_source_for_which_a_run_waits_without_a_timeout(sales):
    waiting = PipelineBuilder("nightly")
    waiting.stage(sales.app.job_type("scan"), gate=all_done("uploads", 2))()
    sales.app.schedule("nightly", "30 23 * * *", waiting.build())
    night(sales, 1, north=1, south=1)
    night(sales, 2, north=1)
    sales.kit.advance(days=1)
    (finding,) = doctor(sales.kit, "pipeline")
    assert SOUTH in finding.text


def test_days_before_the_first_partition_are_explained_or_run_at_their_deadline(sales):
    night(sales, 1, north=1, south=1)
    sales.app.schedules.run("nightly", due="2026-02-20")
    sales.app.schedules.pause("nightly")
    sales.kit.advance(hours=7)
    assert "older than the first partition of queue uploads" in sales.last_run.error
    sales.release(until_deadline())
    sales.app.schedules.run("nightly", due="2026-02-27")
    sales.kit.run()
    assert (sales.last_run.state, scan(sales).missing) == ("done", "")


def test_the_stored_format_stays_the_same():
    shortfall = Shortfall("uploads", 1, 2, Names.of({"south"}))
    record = MissingInput((shortfall,), has_continued=True, was_opened_by_hand=True)
    lines = [missing_key(Places(), "nightly", 255, "scan"), msgspec.json.encode(record)]
    assert lines == GOLDEN.read_bytes().splitlines()
