"""Values that JSON would change are found, also in the long tables that take a shortcut."""

import pytest

from coord.workers.jobs.job import is_json

ROWS = [{"name": "tea", "cents": number, "note": None} for number in range(50)]


@pytest.mark.parametrize("last_row", [{}, {"cents": 1.5}, {"tags": ["a"]}, [1], "text"])
def test_a_table_of_plain_rows_is_json(last_row):
    assert is_json({"rows": [*ROWS, last_row]})


@pytest.mark.parametrize(
    "last_row", [{1: "a"}, {"name": b"tea"}, {"cents": float("nan")}, {"tags": [b"a"]}, b"row"]
)
def test_one_other_row_is_found(last_row):
    assert not is_json({"rows": [*ROWS, last_row]})
