"""A file belongs to the sheet that owns its rows, and an export belongs to none."""

import pytest

from coord.errors import Misuse
from coord.workers import Cron, Job, Kit, Schedule, ScheduleStore
from coord.workers.functions.catalog import Catalog
from coord.workers.schedules.sheets.recognition import recognize_file
from tests.workers.schedules.sheets.test_sources import absent, active, app, load, sheet


@pytest.fixture
def store():
    with Kit(app, start="2031-03-03T07:00:00Z") as kit:
        yield kit.schedules


def recognize(text, encoding="utf-8"):
    async def work():
        jobs = await app.store()
        store = ScheduleStore(jobs.client, jobs.places, jobs.job_space.timer)
        stored = [status.schedule for status in await store.list()]
        return await recognize_file(
            store._context, stored, Catalog(app), text.encode(encoding), "main"
        )

    return app.wait(work())


def edit_export(store, search, old, new):
    return load(store, store.export_csv(search).decode().replace(old, new), "", partial=True)


@pytest.mark.parametrize(
    ("names", "source"),
    [("ab", "main"), ("abcdefghijk", "main"), ("axy", "other"), ("auvw", None), ("", None)],
)
def test_the_sheet_is_found_by_its_rows_and_not_by_the_name_of_the_file(store, names, source):
    load(store, sheet("abcd"))
    load(store, sheet("xy"), "other")
    file = recognize(sheet(names))
    assert (file.source, file.new_source, file.is_export) == (source, "main (2)", False)


def test_two_templates_are_not_related_by_their_example_row(store):
    load(store, sheet(["example", "a"]))
    assert recognize(sheet(["example", "b"])).source is None
    assert recognize(sheet(["example"])).source == "main"


def test_a_second_sheet_is_recognized_and_the_rows_of_the_first_stay_visible(store):
    load(store, sheet("abc"))
    load(store, sheet("a"), "fixes")
    assert recognize(sheet("abc")).source == "main"
    file = recognize(sheet("a"))
    assert [(known.source, known.missing) for known in file.sheets] == [
        ("fixes", ()),
        ("main", ("b", "c")),
    ]


def test_the_rows_of_an_export_stay_in_their_sheets(store):
    load(store, sheet("ab", "yoga"))
    load(store, sheet("x", "yoga"), "other")
    store.set(Schedule("y", Job("push", {"text": "yoga"}), Cron("0 9 * * *")))
    file = recognize(store.export_csv().decode())
    assert (file.is_export, file.source) == (True, None)
    assert len(edit_export(store, "", "yoga", "swim").changes) == 4
    assert absent(edit_export(store, "x", "swim", "run")) == ""
    plan = load(store, sheet("a", "yoga"))
    assert (absent(plan), plan.conflicts, plan.changes) == ("b", (), ())
    assert [known.source for known in recognize(sheet("ay")).sheets] == ["main", "other"]
    with pytest.raises(Misuse, match="partial"):
        load(store, sheet("a"), partial=True)


def test_an_export_releases_a_draft_and_its_pause_survives_the_sheet(store):
    def set_paused(name, cell):
        row = next(row for row in store.export_csv().decode().splitlines() if row[0] == name)
        load(store, f"name,paused,revision\n{name},{cell},{row.split(',')[-1]}", "", partial=True)

    text = sheet("a", paused="yes") + "\nb,push,daily,9:00,Hi,no"
    load(store, text)
    set_paused("a", "no")
    set_paused("b", "yes")
    load(store, text)
    assert active(store) == "a"


def test_only_the_options_that_matter_are_offered(store):
    assert recognize(sheet("a")).options == ("encoding",)
    assert recognize("name,date\na,2031-04-05\nb,5.4.2031").options == ("encoding",)
    assert recognize("name,date,text\na,4/5/2031,Größe").options == ("encoding", "dates")


def test_a_sheet_without_names_is_recognized_and_lends_its_layout_to_the_next(store):
    march = "Title,Days,Time,Copy\nLunch,daily,9:00,Hi"
    assert recognize(march).layout.name_from == ("Title",)
    load(store, march, job="push", columns={"Copy": "text"}, name_from=["Title"])
    for text, source in ((march, "main"), (march.replace("Lunch", "Tea"), None)):
        file = recognize(text)
        assert (file.source, file.layout.needs_review) == (source, source is None)
        assert (file.layout.job, file.layout.columns) == ("push", {"Copy": "text"})


MARCH = """Title,Date,Time,Text
Lunch,2031-03-10,9:00,Größe
Tea,2031-03-11,9:00,B
Jam,2031-03-12,9:00,C"""


@pytest.mark.parametrize(
    ("text", "source", "is_doubtful"),
    [
        (MARCH.replace("03-10", "03-13"), "main", False),
        ("Title,Text\nLunch,Corrected", "main", False),
        (MARCH.replace("-03-", "-04-"), None, True),
        ("Title,Date,Time,Text\nLunch,2031-04-10,9:00,X\nEggs,2031-04-11,9:00,Y", None, True),
        ("Title,Date,Time,Text\nBrunch,2031-03-10,9:00,Größe", None, True),
        ("Title,Date,Time,Text\nEggs,2031-04-11,9:00,Y", None, False),
    ],
)
def test_nothing_is_preselected_if_a_file_only_resembles_a_sheet(store, text, source, is_doubtful):
    load(store, MARCH, job="push", name_from=["Title"])
    file = recognize(text)
    assert (file.source, file.is_doubtful) == (source, is_doubtful)


def test_an_encoding_is_offered_only_to_the_sheet_that_had_it(store):
    options = {"job": "push", "name_from": ["Title"], "encoding": "windows-1252", "source": "main"}
    store.apply_plan(store.plan_import(MARCH.encode("cp1252"), **options))
    file = recognize(MARCH, "cp1252")
    assert (file.source, file.encoding, file.layout.needs_review) == ("main", "windows-1252", False)
    assert recognize(MARCH).encoding == ""
    other = recognize("name,text\na,Привет", "cp1251")
    assert (other.encoding, other.layout) == ("", None)


def test_rows_with_one_time_do_not_change_the_identifying_columns(store):
    text = "Date,Time,Text,Deep link\n2031-03-10,9:00,Hot tea,a\n2031-03-10,9:00,Hot soup,b"
    assert recognize(text).layout.name_from == ("Date", "Time")


def test_a_file_inherits_nothing_that_contradicts_its_columns(store):
    columns = {"Copy": "text", "Name": ""}
    text = "Date,Time,Copy,Name\n2031-03-10,9:00,Tea,Ann"
    load(store, text, job="push", columns=columns, name_from=["Date", "Time", "Copy"])
    named = recognize("Name,Date,Time,Copy\nsoup,2031-04-10,9:00,Soup").layout
    assert (named.name_from, named.columns) == ((), {"Copy": "text"})
    layout = recognize("Name,Date,Time,Copy,Text\n,2031-04-10,9:00,Draft,Soup").layout
    assert (layout.name_from, layout.columns) == (("Date", "Time"), {})


def test_a_file_resembles_the_sheet_of_its_skipped_push(store):
    text = "Date,Time,Text\n2031-03-10,9:00,Tea"
    store.skip(load(store, text, job="push", name_from=["Date", "Time"]).changes[0].name)
    assert recognize(text.replace("9:00", "10:00")).is_doubtful


def test_a_file_with_coords_own_headings_borrows_no_layout(store):
    load(store, "Name,Days,Time\nBig sale,daily,9:00", job="push", name_from=["Name"])
    assert recognize(sheet("ab")).layout.name_from == ()
