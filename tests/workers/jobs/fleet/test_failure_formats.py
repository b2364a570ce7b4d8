"""What format level 9 stores about failing jobs matches the golden file."""

from pathlib import Path

import msgspec
import pytest

from coord.workers.jobs.job import Attempt, Job

pytestmark = pytest.mark.quick
GOLDEN = Path(__file__).parents[3] / "golden" / "failures-level-9.jsonl"
RECORDS = (
    Job("pay", history=(Attempt(1, "@encoded(zlib)AAAA", _encoded_headline="@encoded(zlib)AA=="),)),
)


def test_the_records_are_written_and_read_as_in_the_golden_file():
    for record, line in zip(RECORDS, GOLDEN.read_bytes().splitlines(), strict=True):
        assert msgspec.json.encode(record) == line
        assert msgspec.json.decode(line, type=type(record)) == record
