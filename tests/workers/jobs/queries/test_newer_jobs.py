"""With `latest_wins`, an older job of a partition never overwrites a newer one."""

from datetime import date
from pathlib import Path

import msgspec
import pytest

from coord.errors import Misuse, Refused
from coord.workers import (
    App,
    Context,
    JobFailed,
    Kit,
    NoRetry,
    Pipeline,
    PipelineBuilder,
    Retry,
    Stage,
    State,
    Unique,
    listed,
)
from coord.workers.functions.call import new_job
from coord.workers.functions.catalog import Catalog
from coord.workers.functions.published import options_from
from coord.workers.jobs.calls.isolation import shared_name
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.calls.options import JobOptions, options_like
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.fields.stored_fields import NEWEST_LEVEL
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.fleet.functions import Parameters
from coord.workers.jobs.job import encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.partition_records import mark_key, record_key
from coord.workers.outbox.rows import decode_row, encode_row
from coord.workers.pipelines.spec import JobTemplate
from coord.workers.schedules.job_settings import with_job
from tests.workers.new_fields import treat_as_new
from tests.workers.pipelines.sales import doctor

DAY = date(2026, 3, 1)
GOLDEN = Path(__file__).parents[3] / "golden" / "latest-wins-level-5.txt"


class Uploads:
    """`written` has the figures in the order in which their jobs have stored them."""

    def __init__(self, latest_wins=True):
        self.app = App()
        self.kit = Kit(self.app, start="2026-03-01T12:00:00Z")
        self.written = []

        @self.app.job(
            name="upload",
            queue="uploads",
            partition="{day}/{shop}",
            latest_wins=latest_wins,
            retry_for=6 * 3600,
        )
        def upload(day: date, shop: str, sold: int) -> None:
            self.written.append(sold)

        self.upload = upload

    def send(self, sold, shop="north", **options):
        job_id = self.upload.options(**options).enqueue(DAY, shop, sold).id
        self.kit.run()
        return job_id

    def send_dead(self, sold, shop="north"):
        self.kit.fail_next("upload", NoRetry("the disk is full"))
        return self.send(sold, shop)


@pytest.fixture
def uploads():
    uploads = Uploads()
    with uploads.kit:
        yield uploads


def test_a_failing_job_gives_way_to_its_correction(uploads):
    uploads.kit.fail_next("upload", ConnectionError(), times=11)
    old = uploads.send(999)
    uploads.kit.advance(minutes=20)
    uploads.send(1)
    uploads.kit.advance(minutes=10)
    assert uploads.written == [1]
    status = uploads.app.jobs.find(old)
    assert status.state is State.CANCELLED
    assert status.ending.cause == "superseded by a newer job of partition 2026-03-01/north"


def test_a_correction_does_not_wait_for_the_retry_of_the_job_that_it_supersedes(uploads):
    uploads.kit.fail_next("upload", Retry("down", after=3600), times=2)
    old, other = uploads.send(999), uploads.send(5, "south")
    uploads.send(1)
    uploads.kit.advance(seconds=5)
    assert uploads.written == [1]
    assert uploads.app.jobs.find(old).state is State.CANCELLED
    assert uploads.app.jobs.find(other).state is State.LATER


def test_a_correction_does_not_wait_for_a_retry_that_is_planned_after_its_arrival(uploads):
    uploads.kit.fail_next("upload", Retry("down", after=3600))
    old = uploads.send(999, delay=60)
    uploads.send(1)
    uploads.kit.advance(seconds=59)
    assert uploads.app.jobs.find(old).attempt == 0
    uploads.kit.advance(seconds=5)
    assert uploads.written == [1]


def test_a_job_that_returns_does_not_run_after_a_newer_one_that_failed(uploads):
    builder = PipelineBuilder("load")
    builder.stage(uploads.upload)(DAY, "north", 999)
    uploads.kit.fail_next("upload", NoRetry("the disk is full"))
    pipeline = uploads.app.pipelines.start(builder.build())
    uploads.kit.run()
    uploads.send_dead(1)  # it may have written a part of its data
    uploads.app.pipelines.retry(pipeline)
    uploads.kit.run()
    assert uploads.written == []


def test_a_correction_cannot_overtake_but_other_partitions_can(uploads):
    uploads.send(999, delay=3600)
    uploads.send(1, priority=9)
    uploads.send(5, "south")
    uploads.kit.advance(hours=1)
    assert uploads.written == [5, 999, 1]


def test_a_superseded_job_is_not_replayed_even_by_force(uploads):
    old = uploads.send_dead(999)
    uploads.send(1)
    with pytest.raises(NotReplayable, match="superseded by a newer job"):
        uploads.app.jobs.replay(old, force=True)
    (finding,) = doctor(uploads.kit, "queue uploads")
    assert finding.severity.value == "note"


def test_the_newest_job_is_replayed_whatever_other_partitions_do(uploads):
    dead = uploads.send_dead(1)
    uploads.send(2, "northeast")
    uploads.send(3, partition="{day}/north/7")
    uploads.app.jobs.cancel(uploads.send(4, delay=3600))
    uploads.app.jobs.replay(dead)
    uploads.kit.run()
    assert uploads.written == [2, 3, 1]


def test_a_job_is_not_replayed_once_its_records_have_expired(uploads):
    old = uploads.send_dead(999)
    uploads.send(1)
    uploads.kit.client.delete(Places().partitions + b"uploads/date/", prefix=True)
    with pytest.raises(NotReplayable, match="have expired"):
        uploads.app.jobs.replay(old)


@pytest.mark.parametrize("changes", [{}, {"priority": 9, "limits": ["disk"]}])
def test_the_retry_of_a_pipeline_does_not_restore_old_data(uploads, changes):
    def build(**options):
        builder = PipelineBuilder("load")
        builder.stage(uploads.upload.options(**options))(DAY, "north", 999)
        return builder.build()

    uploads.kit.fail_next("upload", NoRetry("the disk is full"))
    pipeline = uploads.app.pipelines.start(build())
    uploads.kit.run()
    uploads.send(1)
    uploads.app.pipelines.retry(pipeline, definition=build(**changes))
    uploads.kit.run()
    assert uploads.written == [1]
    (status,) = uploads.kit.jobs("uploads", State.CANCELLED)
    assert "@order.uploads:@partition.2026-03-01.north" in status.ending.limits


def test_without_the_option_the_doctor_does_not_advise_replaying_a_superseded_job():
    uploads = Uploads(latest_wins=False)
    with uploads.kit:
        uploads.send_dead(5, "south")
        old = uploads.send_dead(999)
        (finding,) = doctor(uploads.kit, "queue uploads")
        assert "errors --retry ID" in finding.text
        uploads.send(1)
        (finding,) = doctor(uploads.kit, "queue uploads")
        assert "errors --retry ID" in finding.text  # it adds to its partition
        # A job that died under 0.11.0 has no mark, and may have been meant to replace the data.
        places = uploads.app.places
        uploads.kit.client.delete(mark_key(record_key(places, old, uploads.app.jobs.find(old).job)))
        (finding,) = doctor(uploads.kit, "queue uploads")
        assert f"{old} is superseded" in finding.text
        assert "--retry" not in finding.text
        uploads.app.jobs.replay(old)  # the jobs of a partition may be independent parts
        uploads.kit.run()
        assert uploads.written == [1, 999]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"partition": ""}, "needs a partition"),
        ({"order": "{day}"}, "cannot be combined"),
        ({"unique": Unique(policy="debounce")}, "cannot be combined"),
        ({"latest_wins": "no"}, "True or False"),
    ],
)
def test_contradictory_options_are_rejected(options, message):
    with pytest.raises(Misuse, match=message):
        JobOptions(**{"partition": "{day}", "latest_wins": True} | options)


def test_the_option_survives_publishing_and_storing():
    options, unknown = options_from(Parameters(options='{"latest_wins":true,"partition":"{day}"}'))
    assert not unknown
    job = new_job("upload", options, {"day": "2026-03-01"}, 0).job
    assert not shared_name("default", job)
    assert new_job("upload", options_like(job, unique=None), job.args, 0).job == job


def test_a_new_option_is_rejected_while_an_older_worker_runs(uploads, monkeypatch):
    async def is_reached(_, level):
        return level < NEWEST_LEVEL

    treat_as_new(monkeypatch, "latest_wins", False)
    app = uploads.app
    call = uploads.upload.call(DAY, "north", 1)

    @app.job(name="parent", max_attempts=1)
    def parent(ctx: Context) -> None:
        ctx.spawn(call)

    monkeypatch.setattr(FormatLevel, "is_reached", is_reached)
    for request in (
        lambda: uploads.send(1),
        lambda: app.enqueue_many([call, call]),
        lambda: app.schedule("uploads", "0 1 * * *", call),
        lambda: app.pipelines.start(Pipeline("fetch", (Stage("upload", listed(call)),))),
        lambda: parent.enqueue().result(),
    ):
        with pytest.raises((Refused, JobFailed), match=f"format level {NEWEST_LEVEL}"):
            request()
    assert uploads.written == []


def test_an_edit_of_a_schedule_keeps_the_order_key(uploads):
    uploads.app.schedule("fetch", "0 1 * * *", uploads.upload.call(DAY, "north", 1))
    schedule = uploads.app.schedules.find("fetch").schedule
    for settings, shop in [
        ({"priority": 9}, "north"),
        ({"args": schedule.job.args | {"shop": "south"}}, "south"),
    ]:
        job = with_job(schedule, settings, Catalog(uploads.app)).job
        assert job.limits == (f"@order.uploads:@partition.2026-03-01.{shop}",)
        assert job.skip_if_dead


def test_the_stored_formats_stay_readable():
    stored_template, stored_job, stored_row = GOLDEN.read_text().splitlines()
    template = JobTemplate("upload", partition="2026-03-01/north", latest_wins=True)
    job = template.job("", 0)
    assert msgspec.json.encode(template).decode() == stored_template
    assert encode_job(job).decode() == stored_job
    assert decode_row(stored_row).job == job
    assert decode_row(encode_row(NewJob("default", job), b"shop/")).job == job


def test_an_outbox_row_hides_a_job_with_a_new_option_from_an_older_relay(monkeypatch):
    treat_as_new(monkeypatch, "latest_wins", False)
    job = JobTemplate("upload", partition="2026-03-01/north", latest_wins=True).job("", 0)
    row = encode_row(NewJob("default", job), b"shop/")
    assert row == GOLDEN.with_name("outbox-row-level-10.json").read_text().strip()
    assert decode_row(row).job == job
    for level in (6, 7, 8, 9):
        assert decode_row(GOLDEN.with_name(f"outbox-row-level-{level}.json").read_text()).job == job
