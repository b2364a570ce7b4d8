"""What data versions, added periods and rejections store stays readable."""

from pathlib import Path

import msgspec

from coord.workers import Period, RunInfo, State, as_json
from coord.workers.jobs.job import JobOutcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.jobs.queries.partition_versions import PartitionVersion
from coord.workers.jobs.run_info import DataVersions, RunOutcome, with_added_period
from coord.workers.pipelines.run import Baseline, Run, StageRun, StageState
from tests.workers.pipelines.versioned_sales import VersionedSales

GOLDEN = Path(__file__).parents[2] / "golden" / "data-versions-level-6.txt"
VERSIONS = DataVersions({"draft": "d1"}, "draft", "p1", has_same_output=True)
STAGES = {"mail": StageRun(cause_code="unchanged", _version_warning="why")}
VALUES = (
    PartitionVersion("d1", "0001", 7),
    PartitionVersion("d1", "0001", 7, started_number="0002"),
    JobOutcome(State.DONE, "draft", _data_version="d1", _may_have_run_twice=True),
    RunOutcome("done", _versions=VERSIONS),
    Run("nightly", STAGES, 9, _baseline=Baseline("p2", VERSIONS), _versions=VERSIONS),
    with_added_period(RunInfo(9, 5), Period(4, 8, "UTC")),
)
UPLOADS = PartitionKeys.of(Places(), "uploads")
PARTITION = "2026-03-01/north"
KEYS = [Places().data_epoch, UPLOADS.version(PARTITION), UPLOADS.duplicate(PARTITION)]


def test_the_formats_are_written_and_read_as_before():
    *records, keys = GOLDEN.read_bytes().splitlines()
    for value, line in zip(VALUES, records, strict=True):
        assert msgspec.json.encode(value) == line
        assert msgspec.json.decode(line, type=type(value)) == value
    assert keys.split() == KEYS


def test_rejections_and_carried_baselines_are_written_and_read_as_before():
    versions = DataVersions({"draft": "d1"}, "draft", "p1", unversioned=("scan",))
    stages = {
        "mail": StageRun(StageState.CANCELLED, cause_code="rejected"),
        "archive": StageRun(StageState.CANCELLED, cause_code="after_rejection"),
    }
    baseline = Baseline("p2", versions, overwritten=("scan",), retries=1)
    values = (
        RunOutcome("cancelled", _is_rejected=True),
        Run("nightly", stages, 9, cause_code="rejected", _baseline=baseline),
    )
    lines = GOLDEN.with_name("rejections-level-7.jsonl").read_bytes().splitlines()
    for value, line in zip(values, lines, strict=True):
        assert msgspec.json.encode(value) == line
        assert msgspec.json.decode(line, type=type(value)) == value


def test_json_hides_versions_but_not_the_underscored_fields_of_an_application():
    class Document(msgspec.Struct):
        _revision: int
        id: int = msgspec.field(name="_id")

    assert as_json(Document(1, 2)) == {"_revision": 1, "id": 2}
    assert "_versions" not in as_json(RunOutcome("done", _versions=VERSIONS))


def test_a_duplicate_leaves_the_partition_records_as_they_were():
    with VersionedSales() as shop:
        prefix = PartitionKeys.of(shop.app.places, "uploads").dates
        before = shop.kit.client.get(prefix, prefix=True).kvs
        shop.send(minutes=0, north=1)
        assert shop.kit.client.get(prefix, prefix=True).kvs == before


def test_a_program_without_versions_stores_nothing_new():
    shop = VersionedSales()
    shop.versioned.clear()
    with shop:
        stored = repr(shop.kit.client.get(shop.app.places.space, prefix=True).kvs)
    assert [name for name in ("_version", "/version/", "data-epoch") if name in stored] == []
