"""An uploaded workbook is read in another process, and cannot take unlimited time or memory."""

import asyncio

import pytest

from coord.errors import Misuse, Unavailable
from coord.workers.schedules.sheets import workbook_process
from coord.workers.schedules.sheets.workbook import read_workbook
from coord.workers.schedules.sheets.workbook_process import WorkbookProcesses
from tests.workers.schedules.sheets.test_workbooks import with_cell, with_xml, xlsx

pytestmark = pytest.mark.integration


def read(data):
    return asyncio.run(WorkbookProcesses().read(data))


def with_rows(xml, headings=("name", "text")):
    return with_xml(xlsx(headings), rb"</sheetData>", xml + b"</sheetData>")


def test_the_table_keeps_its_numbers_and_their_formats():
    data = with_cell("F2", 7, "000")
    table, warnings = read(data)
    assert (table, warnings) == asyncio.run(read_workbook(data))
    assert (table.rows[2][5], table.rows[2][5].shown) == ("7", "007")


def test_an_error_keeps_its_message():
    with pytest.raises(Misuse, match="not a readable"):
        read(xlsx()[:-100])


def test_a_huge_row_is_refused_at_a_limit(monkeypatch):
    monkeypatch.setattr(workbook_process, "CPU_S_MAX", 1)
    with pytest.raises(Misuse, match="too large or too complex"):
        read(with_rows(b"<row>" + b"<c/>" * 5_000_000 + b"</row>"))


def test_a_small_file_cannot_become_a_huge_table():
    headings = ["name", *(f"x-{number}" for number in range(250))]
    with pytest.raises(Misuse, match="too large or too complex"):
        read(with_rows(b"<row><c><v>1</v></c></row>" * 4_000, headings))


def test_the_wait_is_limited(monkeypatch):
    monkeypatch.setattr(workbook_process, "WAIT_S_MAX", 0.01)
    with pytest.raises(Unavailable, match="try again later"):
        read(xlsx())


def test_the_memory_that_numpy_would_reserve_does_not_count(tmp_path, monkeypatch):
    """This stand-in reserves as much as NumPy does on eight cores."""
    (tmp_path / "numpy.py").write_text("import mmap\nreserved = mmap.mmap(-1, 360 << 20)\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    assert read(xlsx()) == asyncio.run(read_workbook(xlsx()))


def test_a_broken_installation_is_not_blamed_on_the_workbook(tmp_path, monkeypatch):
    (tmp_path / "openpyxl.py").write_text("raise SystemExit(3)")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    with pytest.raises(Unavailable, match="failed with exit code 3"):
        read(xlsx())
