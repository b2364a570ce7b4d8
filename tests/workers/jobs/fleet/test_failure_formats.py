"""What format level 9 stores about failing jobs and rejected stages matches the golden file."""

from pathlib import Path

import msgspec

from coord.workers.jobs.fields.cause_codes import KEY_EXPIRED
from coord.workers.jobs.job import Attempt, Job, JobOutcome, Turn
from coord.workers.jobs.states import State
from coord.workers.pipelines.run import StageRun
from coord.workers.steward.retry_turns import TurnEntry

GOLDEN = Path(__file__).parents[3] / "golden" / "failures-level-9.jsonl"
RECORDS = (
    Job("pay", history=(Attempt(1, "@encoded(zlib)AAAA", _encoded_headline="@encoded(zlib)AA=="),)),
    Job("pay", history=(Attempt(2, "stopped", cause_code=KEY_EXPIRED),), _unanswered_unix_ms=1000),
    Job("push", due_unix_ms=602_000, _turn=Turn(7, 2000, 602_000)),
    TurnEntry("q", "500000000000000050000", "coord/queue/q/ready/500000000000000060000", 6),
    JobOutcome(State.DEAD, "convert", _progress=(57, 100, "pages")),
    StageRun(_was_rejected=True, _rejection="rejected by ann: a typo"),
)


def test_the_records_are_written_and_read_as_in_the_golden_file():
    for record, line in zip(RECORDS, GOLDEN.read_bytes().splitlines(), strict=True):
        assert msgspec.json.encode(record) == line
        assert msgspec.json.decode(line, type=type(record)) == record
