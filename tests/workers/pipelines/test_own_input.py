"""A run counts only its own input, and a skipped time can be run or marked as done by its name."""

from pathlib import Path

import msgspec
import pytest

from coord.errors import Refused
from coord.workers import Drained, Limit, NoneDead, NoRetry, Pipeline, Retry, Stage, listed
from coord.workers.jobs.run_info import RunInfo
from tests.workers.pipelines.sales import BAD, march

GOLDEN = Path(__file__).parents[2] / "golden/run-after-skip-level-9.json"


def skip_first_night(sales):
    sales.app.schedules.skip("nightly")
    sales.send(1, north=10, south=20)
    sales.kit.advance(days=1, hours=4)


def states(sales):
    records = sales.app.schedules.intervals("nightly", march(1), march(1))
    return [record.state for record in records]


def test_the_night_after_a_skip_waits_for_its_own_uploads(sales):
    skip_first_night(sales)
    assert sales.published == []
    sales.send(2, north=1, south=2)
    assert sales.published == [(2, 3)]
    assert sales.outdated() == []
    sales.send(1, south=25)  # its interval includes the skipped night
    assert sales.outdated() == [2]


def test_the_night_after_a_skip_waits_for_the_unfinished_uploads_of_its_interval(sales):
    sales.upload.options(delay="29h").enqueue(march(1), "east", 1)
    skip_first_night(sales)
    sales.send(2, north=1, south=2)
    assert sales.published == []
    sales.kit.advance(hours=1, minutes=1)
    assert sales.published == [(2, 3)]


def test_the_night_after_a_skip_waits_for_the_failed_uploads_of_its_interval(sales):
    bad_upload = sales.upload.enqueue(march(1), "east", BAD)
    skip_first_night(sales)
    sales.send(2, north=1, south=2)
    assert sales.published == []
    sales.app.jobs.delete(bad_upload.id)
    sales.kit.run()
    assert sales.published == [(2, 3)]


def test_a_skipped_night_runs_when_it_is_named_but_not_in_a_backfill(sales):
    skip_first_night(sales)
    sales.send(2, north=1, south=2)
    schedules = sales.app.schedules
    assert not schedules.plan_backfill("nightly", march(1), march(2), missing=True)
    schedules.run("nightly", due=march(1))
    sales.kit.run()
    assert sales.published == [(2, 3), (1, 30)]
    assert states(sales) == ["done"]
    with pytest.raises(Refused):
        schedules.run("nightly", due=march(1))


def test_a_skipped_night_is_marked_as_done_only_when_it_is_named(sales):
    skip_first_night(sales)
    sales.send(2, north=1, south=2)
    schedules = sales.app.schedules
    assert schedules.plan_mark_done("nightly", march(1), march(2)) == ()
    planned = schedules.plan_mark_done("nightly", march(1))
    assert [due.day for due in planned] == [1]
    assert schedules.mark_done("nightly", march(1), reason="closed") == planned
    assert states(sales) == ["done"]
    assert schedules.plan_mark_done("nightly", march(1)) == ()
    assert sales.published == [(2, 3)]


@pytest.mark.parametrize("is_queue_busy", [False, True])
def test_drained_waits_for_a_job_without_a_partition(sales, is_queue_busy):
    count = sales.app.job_type("count").options(queue="uploads")
    count.options(delay="5h").enqueue(1)
    if is_queue_busy:  # with another day's upload, so that it never becomes idle
        sales.app.limits.set("daily", Limit(rate=1, period="1d"))
        for shop in ("north", "south"):
            sales.upload.options(limits=["daily"]).enqueue(march(9), shop, 1)
    sales.send(1, north=10, south=20)
    sales.kit.advance(hours=4, minutes=59)
    assert sales.published == []
    sales.kit.advance(minutes=3)
    assert sales.published == [(1, 30)]


def test_drained_does_not_wait_for_each_repetition_of_a_job(sales):
    @sales.app.job
    def poll() -> None:
        poll.options(queue="uploads", delay="40m").enqueue()

    poll.enqueue()
    sales.send(1, north=10, south=20)
    sales.kit.advance(hours=4, minutes=5)
    assert sales.published == [(1, 30)]


def test_drained_waits_for_the_retry_of_a_job_that_came_after_the_scheduled_time(sales):
    sales.kit.advance(hours=4)
    sales.kit.fail_next("count", Retry(after=600))
    sales.app.job_type("count").options(queue="uploads").enqueue(1)
    sales.send(1, north=10, south=20)
    assert sales.published == []
    sales.kit.advance(minutes=12)
    assert sales.published == [(1, 30)]


def test_drained_does_not_wait_for_the_jobs_of_pipelines(sales):
    sales.release(Drained("uploads"))
    sales.send(1, north=10)
    sales.app.jobs.pause("uploads")
    call = sales.app.job_type("count").options(queue="uploads").call(1)
    sales.app.pipelines.start(Pipeline("other", (Stage("count", listed(call)),)))
    sales.kit.advance(hours=4)
    assert sales.published == [(1, 10)]


def kill_job_without_partition(sales):
    sales.kit.fail_next("count", NoRetry("no rates"))
    handle = sales.app.job_type("count").options(queue="uploads").enqueue(1)
    sales.kit.run()
    return handle


@pytest.mark.parametrize("remedy", ["replay", "delete"])
@pytest.mark.parametrize("hours", [0, 4])  # before and after the scheduled time
def test_none_dead_waits_for_a_dead_job_without_a_partition(sales, hours, remedy):
    sales.upload.enqueue(march(9), "east", BAD)  # so that a dead job always remains
    sales.kit.advance(hours=hours)
    dead = kill_job_without_partition(sales)
    sales.send(1, north=10, south=20)
    sales.kit.advance(hours=5 - hours)
    assert sales.published == []
    getattr(sales.app.jobs, remedy)(dead.id)
    sales.kit.advance(minutes=1)
    assert sales.published == [(1, 30)]


def test_a_dead_job_without_a_partition_holds_up_only_its_own_night(sales):
    sales.release(gate_timeout="3d", overlap="merge")
    dead = kill_job_without_partition(sales)
    sales.send(1, north=10, south=20)
    sales.send(2, north=1, south=2)
    sales.kit.advance(days=1, hours=4)
    assert sales.published == [(2, 3)]
    sales.app.jobs.replay(dead.id)
    sales.kit.advance(minutes=1)
    assert sales.published == [(2, 3), (1, 30)]


def test_the_run_of_a_past_night_ignores_the_dead_job_of_a_later_one(sales):
    skip_first_night(sales)
    sales.send(2, north=1, south=2)
    kill_job_without_partition(sales)
    sales.kit.advance(minutes=1)
    sales.app.schedules.run("nightly", due=march(1))
    sales.kit.run()
    assert sales.published == [(2, 3), (1, 30)]


def test_none_dead_waits_for_a_job_without_a_partition_that_fails_alone(sales):
    broken = {"yen"}

    @sales.app.job(queue="rates")
    def rates(currency: str) -> None:
        if currency in broken:
            raise ValueError(currency)

    sales.kit.advance(hours=3)
    for currency in ("yen", "euro"):
        rates.options(queue="uploads").enqueue(currency)
    sales.send(1, north=10, south=20)
    sales.kit.advance(hours=1)
    assert sales.published == []
    broken.clear()
    sales.kit.advance(hours=1, minutes=30)
    assert sales.published == [(1, 30)]


def test_none_dead_ignores_the_dead_jobs_of_pipelines(sales):
    sales.release(NoneDead("uploads"))
    sales.send(1, north=10)
    sales.kit.fail_next("count", NoRetry("no rates"))
    call = sales.app.job_type("count").options(queue="uploads").call(1)
    sales.app.pipelines.start(Pipeline("other", (Stage("count", listed(call)),)))
    sales.kit.advance(hours=4)
    assert sales.published == [(1, 10)]


def test_the_stored_start_of_the_input_keeps_its_form():
    run = RunInfo(172_800_000, 0, _last_skip_unix_ms=86_400_000)
    assert msgspec.json.encode(run) == GOLDEN.read_bytes().strip()
