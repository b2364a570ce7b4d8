"""The small records and keys of format level 9 keep their bytes, and can be read again."""

from pathlib import Path

import msgspec
import pytest

from coord.workers import App, Flow, Kit, PipelineBuilder, Unique
from coord.workers.console.bulk_actions import BulkAction
from coord.workers.jobs.families.index import FamilyKeys
from coord.workers.jobs.fields.failing import Failing
from coord.workers.jobs.fields.headers import DECLARED_KEY, NO_KEY, STAGE_KEY, stage_key_in
from coord.workers.jobs.job import decode_job, encode_job
from coord.workers.jobs.keys import Places
from coord.workers.limits.rule import Limit
from coord.workers.pipelines.run import Run
from coord.workers.worker_registry import WorkerEntry

GOLDEN = Path(__file__).parents[1] / "golden" / "small-records-level-9.json"
RECORDS = {
    "fair limit": Limit(fair=True),
    "worker with capacities": WorkerEntry(
        "w1",
        "host",
        7,
        "0.13.0",
        ("embed",),
        4,
        _queue_capacity={"embed": (2, 32)},
        _prefetches=True,
        _application="app.shop",
    ),
    "unavailable service": Failing(1_000, "unavailable"),
    "bulk action": BulkAction("token", "Retry", 5, 1, "refused", "warned", 1_000, 2_000, "stopped"),
    "key of a bulk action": Places().bulk_actions("ann").decode(),
    "key of a run's last end": FamilyKeys(Places()).last_end("night").decode(),
    "header of a stage": {STAGE_KEY: f"{DECLARED_KEY} load"},
    "header of a stage without a key": {STAGE_KEY: f"{NO_KEY} load"},
}


def read_golden():
    return msgspec.json.decode(GOLDEN.read_bytes())


@pytest.mark.parametrize("name", RECORDS)
def test_a_record_is_as_in_the_golden_file(name):
    record, stored = RECORDS[name], read_golden()[name]
    encoded = msgspec.json.decode(msgspec.json.encode(record))
    if isinstance(record, BulkAction):  # HTTP shows it too, so its newer counts are never omitted
        encoded = {field: value for field, value in encoded.items() if value or field in stored}
    assert encoded == stored
    assert msgspec.convert(stored, type(record)) == record


def test_the_records_of_failing_jobs_keep_all_their_fields():
    job_line, _, run_line, *keys = (
        (GOLDEN.parent / "lone-failures-level-9.jsonl").read_bytes().splitlines()
    )
    job = decode_job(job_line)
    assert (job._failing.verdict, job._failing.wakeup) == ("aside", "used")
    assert msgspec.json.decode(encode_job(job)) == msgspec.json.decode(job_line)
    assert msgspec.json.encode(Run("night", {}, 1_000, _lacks_turn=True)) == run_line
    assert b'"%s"' % Places().last_outages in keys


def test_the_stored_header_of_a_stage_applies_only_to_its_function():
    headers = read_golden()["header of a stage"]
    assert stage_key_in(headers, "load") == DECLARED_KEY
    assert stage_key_in(headers, "spawned") == ""


def test_the_key_of_a_beats_entries_is_as_in_the_golden_file():
    pytest.importorskip("celery")
    from coord.celery.beat_applications import BeatKeys

    key = BeatKeys(b"celery/", "shop").declared.decode()
    assert key == read_golden()["key of a beat's entries"]


def test_the_request_for_a_unique_key_is_as_in_the_golden_file():
    app = App()

    @app.job(unique=Unique(key="sales", policy="keep"))
    def poll(flow: Flow) -> None:
        flow.sleep(60)

    builder = PipelineBuilder("nightly")
    builder.stage(poll)()
    with Kit(app, check_flows=False) as kit:
        poll.enqueue()
        kit.run()
        app.pipelines.start(builder.build())
        kit.run()
        stored = kit.client.get(app.places.uniques, prefix=True).kvs
    requests = {kv.key.decode(): kv.value.decode() for kv in stored if kv.key.endswith(b".request")}
    assert requests == read_golden()["request for a unique key"]
