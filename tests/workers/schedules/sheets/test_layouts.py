"""A sheet imports with its own headings, and its messages say what is allowed."""

from pathlib import Path
from typing import Literal

import pytest

from coord.errors import Misuse
from coord.workers import App, Kit, Once
from coord.workers.schedules.schedule import Edit, decode, encode
from coord.workers.schedules.sheets.expected_values import spell_as_declared
from coord.workers.timetable.times import parse_time

WORKBOOK = Path(__file__).with_name("saved_by_libreoffice.xlsx")
GOLDEN = Path(__file__).parents[3] / "golden" / "schedule-imports-8.jsonl"
COLUMNS = {"Kampagne": "title", "Datum": "date", "Uhrzeit": "time", "Nachricht": "text"}
LAYOUT = {"job": "push", "columns": COLUMNS, "name_from": ["Kampagne"]}
SHEET = (
    "Aktionsplan, März;;;\nKampagne;Datum;Uhrzeit;Nachricht\n"
    "Mittagstisch;5.3.2098;11:30;Suppe, Salat, Brot, Tee, Kaffee\n"
)


app = App()


@app.job(name="push")
async def push(text: str, to: Literal["all", "members"] = "all", count: int = 0) -> None: ...


@pytest.fixture
def store():
    with Kit(app, start="2098-03-01T07:00:00Z") as kit:
        yield kit.schedules


def load(store, sheet, source="plan", **options):
    data = sheet if isinstance(sheet, bytes) else sheet.encode()
    plan = store.plan_import(data, source=source, **options)
    store.apply_plan(plan)
    return plan


def texts(store):
    return {row.schedule.name: row.schedule.job.args["text"] for row in store.list()}


def test_a_workbook_from_libreoffice_is_matched_once(store):
    pytest.importorskip("openpyxl")
    with pytest.raises(Misuse, match="identify a row, from 'KW', 'Kampagne'"):
        load(store, WORKBOOK.read_bytes())
    load(store, WORKBOOK.read_bytes(), zone="Europe/Berlin", **LAYOUT)
    assert texts(store) == {
        "fruhstuck-fur-zwei-1c1061f2": "Kaffee und Croissant für 3,90 €",
        "mittagstisch-b81b1bcd": "Suppe des Tages",
        "row-c21575b5": "买一送一",
    }
    assert store.list()[1].schedule.rule == Once(parse_time("2098-03-05T10:30Z"), "Europe/Berlin")
    assert load(store, WORKBOOK.read_bytes()).unchanged == 3
    plan = load(store, SHEET.replace("Mittagstisch", " mittagstisch"))
    assert [change.name for change in plan.changes] == ["mittagstisch-b81b1bcd"]
    assert len(plan.absent) == 2


def test_each_sheet_has_its_own_layout_and_names(store):
    load(store, SHEET, **LAYOUT)
    with pytest.raises(Misuse, match="identify a row"):
        load(store, SHEET, "other")
    assert load(store, SHEET, "other", **LAYOUT).changes[0].is_new


def test_a_name_from_dates_does_not_depend_on_their_spelling(store):
    load(store, SHEET, **LAYOUT | {"name_from": ["Datum", "Uhrzeit"]})
    assert load(store, SHEET.replace("5.3.2098;11:30", "2098-03-05;11.30 Uhr")).unchanged == 1


def test_a_layout_is_remembered_although_no_schedule_changes(store):
    load(store, "name,job,days,time,text\na,push,daily,9:00,Hi")
    sheet = "Code,Message\na,Hi"
    assert load(store, sheet, columns={"code": "name", "Message": "text"}).changes == ()
    load(store, sheet.replace("Hi", "Hello"))
    assert texts(store) == {"a": "Hello"}


def test_an_export_is_not_read_with_the_layout_of_its_sheet(store):
    sheet = "Name,Days,Time,Text\nSpring sale!,daily,9:00,Hi"
    load(store, sheet, job="push", columns={"Name": "title"}, name_from=["Name"])
    assert load(store, store.export_csv()).unchanged == 1
    assert load(store, sheet).unchanged == 1


def test_an_ignored_column_may_have_merged_cells_and_rows_of_its_own(store):
    from tests.workers.schedules.sheets.test_workbooks import xlsx  # it skips without openpyxl

    rows = [["Week", "Title", "Days", "Time", "Text"], ["Ten"], [None, "A", "daily", "9:00", "Hi"]]
    data = xlsx(*rows, change=lambda sheet: sheet.merge_cells("A2:A3"))
    with pytest.raises(Misuse, match="A2:A3 are merged"):
        load(store, data, job="push", name_from=["Week"])
    assert len(load(store, data, job="push", name_from=["Title"]).changes) == 1


@pytest.mark.parametrize(
    ("sheet", "options", "cause"),
    [
        (SHEET, {"job": ""}, "no function is chosen"),
        (SHEET, {"name_from": ["Aktion"]}, "no column 'Aktion'; it has 'Kampagne', 'Datum'"),
        (SHEET, {"columns": COLUMNS | {"Nachricht": "body"}}, "usual columns are count, text, to"),
        (SHEET, {"columns": COLUMNS | {"Uhrzeit": "date"}}, "as 'Datum' and 'Uhrzeit'"),
        (SHEET, {"columns": COLUMNS | {"Nachricht": ""}}, "push needs a value for text"),
        (SHEET + SHEET.splitlines()[-1], {}, "row 3 has the same cells; delete one"),
        (SHEET + ";6.3.2098;9:00;Tee", {}, "row 4: Kampagne must be filled in"),
    ],
)
def test_a_layout_that_does_not_fit_names_the_cause(store, sheet, options, cause):
    with pytest.raises(Misuse, match=cause):
        load(store, sheet, **LAYOUT | options)


@pytest.mark.parametrize(
    ("column", "allowed"),
    [
        ("overlap", "one of skip, queue, cancel_old, allow, queue_all, merge"),
        ("catch_up", "one of all, latest"),
        ("args.to", "one of all, members"),
        ("args.count", "a whole number"),
        ("priority", "a whole number"),
    ],
)
def test_a_wrong_cell_lists_what_is_allowed(store, column, allowed):
    sheet = f"name,job,days,time,text,{column}\na,push,daily,9:00,Hi,some"
    (bad_row,) = store.plan_import(sheet.encode()).bad_rows
    assert bad_row.error == f"column {column}: 'some' is not allowed; enter {allowed}"


def test_an_allowed_value_may_be_capitalized_and_errors_name_the_heading(store):
    sheet = "Title,Days,Time,Text,Group\nA,daily,9:00,Hi,Members"
    load(store, sheet, job="push", columns={"Group": "to"}, name_from=["Title"])
    assert store.list()[0].schedule.job.args["to"] == "members"
    assert load(store, sheet).unchanged == 1
    with pytest.raises(Misuse, match="column Group: 'Member' is not allowed; enter one of all, "):
        load(store, sheet.replace("Members", "Member"))


@pytest.mark.parametrize(
    ("text", "shape", "value"),
    [
        ("New customers", ["union", ["literal", "new-customers"], "NoneType"], "new-customers"),
        ("Members", ["union", ["literal", "members"], "str"], "Members"),
        ("MB", ["literal", "Mb", "mb"], "MB"),
        ("a", ["literal", "-a"], "a"),
    ],
)
def test_only_an_unambiguous_spelling_is_corrected(text, shape, value):
    assert spell_as_declared(text, shape) == value


@pytest.mark.parametrize(
    ("headings", "cells"),
    [
        ("Send date,Send time,Message", "2098-03-05,9:00,Hi"),
        ("Wochentag,Datum,Uhrzeit,Nachricht", "Mi.,5.3.2098,9:00,Hi"),
        ("Day,Date,Time,Text", "Wednesday,2098-03-05,9:00,Hi"),
        ("Day,Date,Time,Text", "2098-03-05,2098-03-05,9:00,Hi"),
        ("Days,Date,Time,Text", "Wed,2098-03-05,9:00,Hi"),
        ("Date,Publish date,Time,Text,Message", "2098-03-05,2098-01-01,9:00,Hi,private"),
    ],
)
def test_usual_headings_need_no_matching(store, headings, cells):
    load(store, f"name,{headings}\na,{cells}", job="push")
    assert texts(store) == {"a": "Hi"}
    assert store.list()[0].schedule.rule == Once(parse_time("2098-03-05T09:00Z"), "UTC")


@pytest.mark.parametrize(
    ("headings", "cells", "cause"),
    [
        ("Day,Date", "Monday,2098-03-05", "'Monday' has the wrong weekday"),
        ("Day,Date", "Monday,", "it has no days"),
        ("Days,Date", "Wednesdays,2098-03-05", "either a date, or days"),
        ("Send date,Datum", "2098-03-05,2098-03-06", "it has no days|unknown column"),
        ("Send date", "soon", "column Send date: 'soon'"),
    ],
)
def test_an_unclear_day_is_refused(store, headings, cells, cause):
    with pytest.raises(Misuse, match=cause):
        load(store, f"name,{headings},Time,Text\na,{cells},9:00,Hi", job="push")


@pytest.mark.parametrize(
    ("heading", "default", "zone"),
    [
        ("Time (EST)", "UTC", "America/New_York"),
        ("Time (EST)", "America/Toronto", "America/Toronto"),
        ("Send time CET", "UTC", "Europe/Berlin"),
        ("Uhrzeit [Berlin]", "UTC", "Europe/Berlin"),
        ("Time (New York time)", "UTC", "America/New_York"),
        ("Time in Asia/Kolkata", "Asia/Kolkata", "Asia/Kolkata"),
        ("Time (Z)", "Europe/Berlin", "UTC"),
        ("Time (GMT+2)", "Europe/Berlin", "Etc/GMT-2"),
        ("Time (UTC+5:30)", "Asia/Kolkata", "Asia/Kolkata"),
        ("Time (CST)", "America/Chicago", "America/Chicago"),
        ("Send time", "Europe/Berlin", "Europe/Berlin"),
    ],
)
def test_a_zone_in_a_heading_is_used(store, heading, default, zone):
    sheet = f"name,Date,{heading},Text\na,2098-07-05,9:00,Hi"
    plan = load(store, sheet, job="push", zone=default)
    assert store.list()[0].schedule.rule == Once(parse_time("2098-07-05T09:00", zone), zone)
    assert [warning.split()[-1] for warning in plan.warnings] == [zone] * (zone != default)
    assert load(store, sheet, zone="Asia/Tokyo").unchanged == 1


@pytest.mark.parametrize("label", ["CST", "IST", "BST", "UTC+5:30"])
def test_an_unclear_zone_in_a_heading_is_refused_unless_the_row_has_one(store, label):
    sheet = f"name,Date,Time ({label}),Text,Zone\na,2098-07-05,9:00,Hi,"
    with pytest.raises(Misuse, match="cannot tell which time zone"):
        load(store, sheet, job="push")
    assert load(store, sheet + "Asia/Kolkata", job="push").changes


def test_a_sheet_remembers_its_date_order_until_a_file_shows_another(store):
    sheet = "name,job,date,time,text\na,push,4/5/2098,9:00,Hi"
    load(store, sheet, dates="mdy")
    plan = load(store, sheet)
    assert plan.unchanged == 1
    assert plan.warnings == ("dates are read as month/day/year, as before in this sheet",)
    with pytest.raises(Misuse, match="ambiguous day and month"):
        load(store, sheet, "other")
    load(store, sheet.replace("4/5", "24/5"))
    assert load(store, sheet).changes[0].cells[0].after == "2098-05-04"


def test_an_import_counts_only_the_rows_that_it_changes(store):
    sheet = "Title,Date,Time,Text\nA,2098-03-05,9:00,Hi\nB,2098-03-06,9:00,Ho"
    load(store, sheet, job="push", name_from=["Title"])
    plan = load(store, sheet.replace("Hi", "Hey") + "\nC,2001-03-06,9:00,Old", dates="dmy")
    assert (len(plan.changes), plan.unchanged, plan.skipped) == (1, 1, 1)
    assert next(iter(store.actions())).count == 1


def test_the_stored_format_is_stable():
    line = GOLDEN.read_bytes().strip()
    assert encode(decode(line, Edit)) == line
    assert decode(line, Edit).layout.columns == COLUMNS
