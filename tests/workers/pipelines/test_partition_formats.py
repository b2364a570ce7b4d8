"""What partitions, approvals and opened gates store at format level 4 stays readable."""

from pathlib import Path

import msgspec

from coord.workers import Approval, Stage, State, all_done
from coord.workers.gates.windows import Opening
from coord.workers.jobs.fleet.functions import KnownFunctions, Parameters
from coord.workers.jobs.fleet.holds import older_workers_hold
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import partition_records
from coord.workers.pipelines import cause_codes
from coord.workers.pipelines.gating.run_gates import gate_digest
from coord.workers.pipelines.run import Run, StageRun
from coord.workers.pipelines.spec import JobTemplate

GOLDEN = Path(__file__).parents[2] / "golden" / "partitions-level-4.txt"
DAILY = Job("upload", partition="2026-03-02/north")
HOURLY = Job("upload", partition="2026-03-02T13:00:00Z")
STAGE = StageRun(cause_code=cause_codes.GATE_TIMEOUT, gate_override="closed", needs_approval=True)
SCAN = Stage("scan", gate=all_done("uploads", 2))
VALUES = (
    DAILY,
    Stage("s", (JobTemplate("f", partition="{day}"),), gate=Approval("ok"), partition_days_ago=1),
    Run("night", {"s": STAGE}, 5, cause_code=cause_codes.STAGE_FAILED),
    Opening(5, is_open=True, was_skipped=True, has_signals=True, gate_digest=gate_digest(SCAN)),
)


def stored_lines():
    job_id = JobId("uploads", "500000000000001ae0003")
    keys = partition_records.PartitionKeys.of(Places(), "uploads")
    failure, mark = partition_records.record_end(Places(), job_id, HOURLY, State.DEAD).success
    assert mark.key.endswith(b"/uploads/time/2026-03-02T13:00:00Z/!00000000000001ae0003")
    puts = (
        partition_records.record_retry(Places(), job_id, DAILY),
        partition_records.record_end(Places(), job_id, DAILY, State.DONE),
        failure,
    )
    records = (put.key + b" " + put.value for put in puts)
    upload = Parameters(options='{"queue":"uploads","partition":"{day}"}')
    known = KnownFunctions(functions={"upload": upload})
    (leased,) = partition_records.declare_queues(Places(), known, lease=0x1AE)
    assert leased.lease == 0x1AE
    marks = (keys.declared, keys.expired, leased.key, older_workers_hold(Places()))
    return [*map(msgspec.json.encode, VALUES), *records, *marks]


def test_the_formats_are_written_and_read_as_before():
    lines = GOLDEN.read_bytes().splitlines()
    assert stored_lines() == lines
    for value, line in zip(VALUES, lines, strict=False):
        assert msgspec.json.decode(line, type=type(value)) == value
