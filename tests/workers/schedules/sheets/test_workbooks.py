"""A workbook gives the same result as the CSV file, or an error that names the cause."""

import io
import re
import zipfile
from datetime import date, datetime, time, timedelta

import pytest

from coord.errors import Misuse
from coord.workers import App, Kit
from coord.workers.schedules.sheets import workbook

openpyxl = pytest.importorskip("openpyxl")

HEAD = ["Name", "job", "every", "date", "time", "args.text", "args.share", "paused"]
ROW = ["a", "push", "2 weeks", date(2031, 3, 4), time(18, 30), "Grüße,\n世界", 1.234, True]
CSV = f'{",".join(HEAD)}\na,push,2 weeks,2031-03-04,18:30,"Grüße,\n世界",1.234,yes'.encode()


@pytest.fixture
def store():
    app = App()

    @app.job(name="push")
    async def push(text: str = "", share: float = 0, **untyped) -> None: ...

    with Kit(app, start="2031-03-03T07:00:00Z") as kit:
        yield kit.schedules


def xlsx(*rows, change=lambda sheet: None):
    book = openpyxl.Workbook()
    for row in rows or (HEAD, ROW):
        book.active.append(row)
    change(book.active)
    book.save(file := io.BytesIO())
    return file.getvalue()


def with_cell(address, value, layout=None):
    def change(sheet):
        sheet[address].number_format = layout or "General"
        sheet[address] = value

    return xlsx(change=change)


def with_xml(data, pattern, replacement):
    """Rewrite the sheet as other programs would save it."""
    with (
        zipfile.ZipFile(io.BytesIO(data)) as old,
        zipfile.ZipFile(file := io.BytesIO(), "w") as new,
    ):
        for name in old.namelist():
            content = old.read(name)
            if name.endswith("sheet1.xml"):
                content, count = re.subn(pattern, replacement, content)
                assert count
            new.writestr(name, content)
    return file.getvalue()


def add_copy(sheet, state="visible"):
    copy = sheet.parent.copy_worksheet(sheet)
    copy["A2"] = "other"
    copy.sheet_state = state


def schedules(store, data, **options):
    plan = store.plan_import(data, **options)
    plan.check()
    return [row.after for row in plan.planned]


MAC_EPOCH = datetime.fromisoformat("1904-01-01")
SAME = {
    "plain": xlsx,
    "title": lambda: xlsx(["Bins"], [], HEAD, ROW, change=lambda sheet: sheet.merge_cells("A1:H1")),
    "empty rows": lambda: xlsx([], HEAD, [], [" "], HEAD, ROW, [None, ""]),
    "indented": lambda: xlsx([None, *HEAD], [None, *ROW]),
    "remarks": lambda: xlsx([*HEAD, "x-note"], [*ROW, "#REF!"]),
    "date as text": lambda: with_cell("D2", "4.3.2031"),
    "American date": lambda: with_cell("D2", ROW[3], "m/d/yy"),
    "time as text": lambda: with_cell("E2", "6:30 PM"),
    "time as duration": lambda: with_cell("E2", timedelta(hours=18.5)),
    "inexact time": lambda: with_cell("E2", 0.770833, "h:mm"),
    "currency": lambda: with_cell("G2", 1.234, '#,##0.00 "€"'),
    "1904": lambda: xlsx(change=lambda sheet: setattr(sheet.parent, "epoch", MAC_EPOCH)),
    "ISO dates": lambda: xlsx(change=lambda sheet: setattr(sheet.parent, "iso_dates", True)),
    "notes first": lambda: xlsx(change=lambda sheet: sheet.parent.create_sheet("Notes", 0)),
    "hidden copy": lambda: xlsx(change=lambda sheet: add_copy(sheet, "hidden")),
    "wrong size": lambda: with_xml(xlsx(), rb"A1:H2", b"A1:B1"),
    "formula": lambda: with_xml(xlsx(), rb"<v>1.234", b"<f>1+0.234</f><v>1.234"),
    "formatted far to the right": lambda: with_cell("AMJ2", None, "0.00"),
    "empty formula": lambda: with_xml(
        xlsx(), rb"</row></sheetData>", rb'<c r="I2" t="str"><f>""</f><v></v></c>\g<0>'
    ),
}
REJECTED = {
    "several sheets": lambda: xlsx(change=add_copy),
    "no row of headings": lambda: xlsx(ROW),
    "F2 has a formula without": lambda: with_cell("F2", "=A2"),
    "G2 has a formula without": lambda: with_xml(xlsx(), rb"<v>1.234", b"<f>1+0.234</f><v>0"),
    "swapped day and month in D2": lambda: xlsx(HEAD, ROW, ["b", *ROW[1:3], "24/4/2031", *ROW[4:]]),
    "F2 has the error": lambda: with_cell("F2", "#NULL!"),
    "F2 has been rounded": lambda: with_cell("F2", 12345678901234567),
    "special format": lambda: with_cell("F2", 3.9, '0.00 "€"'),
    "share": lambda: with_cell("G2", 0.2, "0%"),
    "two ways": lambda: with_cell("G2", "1.234"),
    "ambiguous day and month": lambda: with_cell("D2", "3/4/2031"),
    "is not a date": lambda: with_cell("D2", 47911),
    "not a time of day": lambda: with_cell("E2", 18.3),
    "no unit": lambda: with_cell("C2", 14),
    "without a heading": lambda: with_cell("K2", "stray"),
    "256 columns": lambda: with_cell("ZZ2", "stray"),
    "F2:F3 are merged": lambda: xlsx(
        HEAD, ROW, ["b", *ROW[1:]], change=lambda sheet: sheet.merge_cells("F2:F3")
    ),
    "not a readable": lambda: xlsx()[:-100],
}


@pytest.mark.parametrize("variant", SAME)
def test_a_workbook_gives_the_same_as_the_csv_file(store, variant):
    assert schedules(store, SAME[variant]()) == schedules(store, CSV) != []


@pytest.mark.parametrize("message", REJECTED)
def test_an_unclear_workbook_is_rejected(store, message):
    with pytest.raises(Misuse, match=message):
        schedules(store, REJECTED[message]())


@pytest.mark.parametrize(
    ("value", "layout", "text"),
    [(7, "000", "007"), (3.9, "0.00", "3.90"), (0.2, "0%", "20%"), (0.1 + 0.2, None, "0.3")],
)
def test_a_number_in_a_text_is_read_as_it_is_shown(store, value, layout, text):
    assert schedules(store, with_cell("F2", value, layout))[0].job.args["text"] == text


def test_leading_zeros_stay_in_tags_and_in_arguments_without_a_type(store):
    def pad(sheet):
        for address in ("D2", "E2"):
            sheet[address].number_format = "00000"

    head = ["name", "job", "every", "args.zip", "tags"]
    data = xlsx(head, ["a", "push", "1h", 1067, 1067], change=pad)
    assert schedules(store, data) == schedules(
        store, f"{','.join(head)}\na,push,1h,01067,01067".encode()
    )


def test_an_escaped_emoji_is_decoded(store):
    assert schedules(store, with_cell("F2", "Hi _xD83D__xDE00_"))[0].job.args["text"] == "Hi 😀"


def test_a_sheet_can_be_chosen(store):
    assert schedules(store, xlsx(change=add_copy), sheet="sheet copy")[0].name == "other"


def test_an_emptied_last_cell_means_the_default(store):
    store.apply_plan(store.plan_import(CSV))
    assert schedules(store, xlsx(HEAD, ROW[:5]))[0].job.args == {}


@pytest.mark.parametrize("limit", ["UNPACKED_BYTES_MAX", "ROWS_MAX", "CELLS_MAX"])
def test_a_workbook_over_a_limit_is_rejected(store, monkeypatch, limit):
    monkeypatch.setattr(workbook, limit, 1)
    with pytest.raises(Misuse, match="split it"):
        store.plan_import(xlsx(HEAD, ROW, ROW))
