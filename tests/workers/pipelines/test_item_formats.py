"""What items, own openings and rejections store at level 8 stays readable."""

from pathlib import Path

import msgspec

from coord.workers import RunInfo, State
from coord.workers.gates.windows import own_opening_key
from coord.workers.jobs.fields.stage_note import StageNote
from coord.workers.jobs.job import Job, JobOutcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.item_records import (
    ItemRecord,
    decode_record,
    encode_record,
    encode_value,
    records_prefix,
)
from coord.workers.pipelines.items.vanished import VanishedItems, vanished_prefix
from coord.workers.pipelines.run import Run, StageHistory, StageRun
from coord.workers.pipelines.spec import Stage
from coord.workers.schedules.schedule import Backfill
from coord.workers.timetable.intervals import Cause, Interval

GOLDEN = Path(__file__).parents[2] / "golden" / "items-level-8.txt"
INFO = RunInfo(9, 5, schedule="payouts")
RECORD = ItemRecord(
    "pay", encode_value({"cents": 1}), True, encode_value(b"\0"), "k1", {"cents": "n1"}, "n2"
)
NOTE = StageNote({"finance": "ann"}, True, "k2", encode_record(RECORD), "why", refuses_key=True)
STAGE = StageRun(
    _history=StageHistory(7, lacks_records=True, refuses_keys=True),
    _is_recomputed=True,
    _may_repeat=True,
    _was_rejected=True,
)
VALUES = (
    Job("pay", _stage_note=NOTE),
    JobOutcome(State.DONE, "pay", _has_read_key=True),
    Stage("pay", item_key="{payee}", repeat=True),
    Run("payouts", {"pay": STAGE}, 9, _outdated_by="why", _continues_despite="p2"),
    Interval(9, Cause.RUN, _is_again=True, _outdated_by="why"),
    Backfill(5, 9, _is_again=True),
    VanishedItems("p1", INFO, "pay", 1, ("jazz",)),
)
KEYS = [
    records_prefix(Places(), INFO, "p1", "pay"),
    vanished_prefix(Places(), "payouts", 9),
    own_opening_key(Places(), INFO, "p1", "pay"),
]


def test_the_formats_are_written_and_read_as_before():
    *lines, keys = GOLDEN.read_bytes().splitlines()
    for value, line in zip(VALUES, lines, strict=True):
        assert msgspec.json.encode(value) == line
        assert msgspec.json.decode(line, type=type(value)) == value
    assert decode_record(msgspec.json.decode(lines[0], type=Job)._stage_note.previous) == RECORD
    assert keys.split() == KEYS
