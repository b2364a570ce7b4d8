"""The defaults of format level 8 are stored as in the golden file."""

from pathlib import Path

import msgspec

from coord.workers import App, Kit, Overlap, PipelineBuilder, RunInfo
from coord.workers.flows.records import Kind, Record, Status
from coord.workers.jobs.calls.checks import DEFAULT_BACKOFF, FORMER_DEFAULT_BACKOFF, PLAIN_BACKOFF
from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL
from coord.workers.jobs.fleet.format_level import announcing
from coord.workers.jobs.job import Job
from coord.workers.jobs.lifecycle.partition_records import mark_key
from coord.workers.schedules.schedule import Cron, Schedule
from coord.workers.timetable.intervals import Cause, Interval

GOLDEN = Path(__file__).parents[3] / "golden" / "defaults-level-8.jsonl"
PATIENT = Job("send", backoff=FORMER_DEFAULT_BACKOFF)
RECORDS = (
    msgspec.structs.replace(PATIENT, _patience_end_unix_ms=7_200_000),
    Schedule("hourly", PATIENT, Cron("0 * * * *"), overlap=Overlap.MERGE),
    Interval(7_200_000, Cause.DUE, previous_unix_ms=0, merged_from_unix_ms=3_600_000),
    Record(Kind.STEP, Status.FAILED, is_unintended=True),
    Record(Kind.SIGNAL, Status.WAITING, awaited_type="int"),
    mark_key(b"date/2026-03-02/north/00000000000001ae0003").decode(),
    Job("pay", _applies_job_options=True),
    RunInfo(172_800_000, 0, _merges_days=True),
)


def test_the_records_are_written_and_read_as_in_the_golden_file():
    for record, line in zip(RECORDS, GOLDEN.read_bytes().splitlines(), strict=True):
        # A journal record is an array, to which later levels append fields.
        assert msgspec.json.encode(record).startswith(line.removesuffix(b"]"))
        assert msgspec.json.decode(line, type=type(record)) == record


def test_definitions_get_the_defaults_while_a_worker_of_the_previous_release_runs():
    app = App()
    send = app.job(name="send")(lambda: None)
    night = PipelineBuilder("night")
    night.stage(send)()
    with Kit(app) as kit:
        kit.client.put(app.places.workers + b"other", b"")
        kit.client.txn(success=announcing(app.places, "other", 0, OLDEST_LEVEL))
        app.schedule("job", "0 3 * * *", send)
        app.schedule("pipeline", "0 3 * * *", night.build())
        app.pipelines.start(night.build())
        stored = [kv.value for kv in kit.client.get(app.places.space, prefix=True).kvs]
        assert sum(b'"patient"' in value or b'"merge"' in value for value in stored) >= 3
        schedule = kit.schedules.get("job").schedule
        assert (schedule.overlap, schedule.job.backoff) == (Overlap.MERGE, DEFAULT_BACKOFF)


def test_the_former_default_backoff_gives_way_to_retry_options():
    app = App()
    send = app.job(name="send", backoff=FORMER_DEFAULT_BACKOFF)(lambda: None)
    assert send.options(retry_for="1h").call().options.backoff == PLAIN_BACKOFF
