"""A sheet owns its rows and its pauses, and understands the words of the form."""

from pathlib import Path

import pytest

from coord.errors import Misuse
from coord.workers import App, Cron, Job, Kit, Schedule
from coord.workers.formatting.schedule_text import rule_words
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fleet.functions import KnownFunctions
from coord.workers.schedules.schedule import Edit, decode, encode
from coord.workers.schedules.sheets.export import write_template
from coord.workers.schedules.sheets.headings import Parameters, find_columns
from coord.workers.schedules.sheets.rows import Style, with_cells

GOLDEN = Path(__file__).parents[3] / "golden" / "schedule-imports-5.jsonl"
app = App()


@app.job(name="push")
async def push(text: str = "", title: str = "", deep_link: str = "", notes: str = "") -> None: ...


@app.job(name="notify")
async def notify(title: str, body: str, link: str = "", **extra: str) -> None: ...


@pytest.fixture
def store():
    with Kit(app, start="2031-03-03T07:00:00Z") as kit:
        yield kit.schedules


def sheet(names, text="Hi", paused="no"):
    rows = [f"{name},push,daily,9:00,{text},{paused}" for name in names]
    return "\n".join(["name,job,days,time,Text,paused", *rows])


def load(store, text, source="main", **options):
    plan = store.plan_import(text.encode(), by="ann", source=source, **options)
    store.apply_plan(plan, by="ann")
    return plan


def undo(store):
    newest, *_ = store.actions()
    store.undo_action(newest.id, by="ann")


def absent(plan):
    return "".join(row.name for row in plan.absent)


def active(store):
    return "".join(row.schedule.name for row in store.list() if not row.schedule.paused)


@pytest.mark.parametrize("source", ["", "main"])
def test_a_deleted_row_is_listed_and_removed_only_by_choice(store, source):
    load(store, sheet("abc"), source)
    load(store, sheet("x"), "other")
    store.set(Schedule("y", Job("push"), Cron("0 9 * * *")))
    plan = load(store, sheet("ad"), source)
    assert (absent(plan), plan.starting, plan.stopping, plan.continuing) == ("bc", ("d",), (), 3)
    assert active(store) == "abcdxy"
    for name in "axy":
        with pytest.raises(Misuse, match=f"cannot remove {name}"):
            load(store, sheet("ad"), source, remove=[name])
    plan = load(store, sheet("ad"), source, remove=["b"])
    assert (plan.stopping, plan.continuing, active(store)) == (("b",), 3, "acdxy")
    undo(store)
    assert absent(load(store, sheet(""), source, remove=["b"])) == "abcd"
    assert load(store, sheet("ab"), source).starting == ("b",)


def test_a_renamed_file_names_the_rows_of_the_old_sheet_and_removes_nothing(store):
    load(store, sheet("abc"))
    (row,) = load(store, sheet("ab"), "main (1)").absent
    assert (row.name, row.sources, active(store)) == ("c", ("main",), "abc")
    assert absent(load(store, sheet("a"), "main (1)")) == "b"


def test_a_new_schedule_with_an_old_name_does_not_belong_to_the_sheet(store):
    load(store, sheet("ab"))
    store.remove("b")
    store.set(Schedule("b", Job("push"), Cron("0 9 * * *")))
    assert absent(load(store, sheet("a"))) == ""


def test_an_imported_export_owns_its_rows(store):
    for name in "ab":
        store.set(Schedule(name, Job("push"), Cron("0 9 * * *")))
    lines = store.export_csv().decode().splitlines()
    load(store, "\n".join(lines))
    plan = load(store, "\n".join(lines[:2]))
    assert (absent(plan), plan.recorded, plan.conflicts) == ("b", (), ())


def test_an_imported_export_leaves_unchanged_rows_to_their_sheet(store):
    load(store, sheet("abc"))
    load(store, store.export_csv().decode().replace("Hi", "Fixed", 1), "export")
    owners = [row.sources for row in load(store, sheet("")).absent]
    assert owners == [("main", "export"), ("main",), ("main",)]


def test_renaming_a_row_warns_that_its_pause_or_skip_is_lost(store):
    load(store, sheet("abc"))
    store.pause("a")
    store.skip("b")
    assert load(store, sheet("c")).warnings == ()
    pause, skip = load(store, sheet("xyz")).warnings
    assert "does not inherit its pause" in pause
    assert "does not inherit its skip of 2031-03-03T09:00" in skip


def test_a_moved_single_push_is_described_by_its_new_date(store):
    load(store, "name,job,date,time\na,push,2031-03-04,9:00")
    store.act_on_occurrences("move", ["a/2031-03-04T09:00:00Z"], to="2031-03-07", zone="UTC")
    words = rule_words(store.find("a").schedule.rule)
    assert words == "Once, at 09:00 on 2031-03-07 (moved from 09:00 on 2031-03-04), UTC"


def test_two_sheets_that_disagree_are_a_conflict_in_which_the_newer_value_wins(store):
    load(store, sheet("ab"))
    (conflict,) = load(store, "name,text\na,Fixed", "fixes").conflicts
    assert (conflict.choice, "sheet main" in conflict.reason) == ("file", True)
    for time in ("9:00", "10:00", "10:00"):
        (conflict,) = load(store, sheet("ab").replace("9:00", time)).conflicts
        assert (conflict.choice, "sheet fixes" in conflict.reason) == ("current", True)
        assert store.find("a").schedule.job.args == {"text": "Fixed"}
    assert load(store, "name,text\na,Fixed", "fixes").conflicts == ()
    load(store, sheet("ab"), choices={"a": "file"})
    assert store.find("a").schedule.job.args == {"text": "Hi"}
    assert load(store, sheet("ab")).conflicts == ()


def test_a_sheet_ends_only_its_own_pause(store):
    load(store, sheet("ab", paused="yes"))
    load(store, sheet("c", paused="yes"), "other")
    store.pause("b", by="bob")
    load(store, "name,time\na,9:00")
    assert active(store) == ""
    for _ in range(2):
        assert load(store, sheet("abc")).starting == ("a",)
        assert active(store) == "a"
        undo(store)
        assert active(store) == ""


def test_a_failed_import_leaves_the_pause_with_its_sheet(store):
    def fail(done, total):
        raise OSError("the terminal is gone")

    load(store, sheet("a", paused="yes"))
    with pytest.raises(OSError, match="terminal"):
        store.apply_plan(store.plan_import(sheet("a").encode(), source="main"), progress=fail)
    assert active(store) == ""
    assert load(store, sheet("a")).starting == ("a",)


def test_the_words_of_the_form_are_accepted(store):
    plan = load(
        store,
        "Name,Schedule title,Job function,Days,Time,Time zone,Title,Text,Deep link,Notes,Owner\n"
        "a,Lunch,push,Weekdays,9:00,Asia/Tokyo,Hello,Hi,/menu,private,Ann\n"
        "b,,push,Every day,9:00",
    )
    lunch, daily = (row.schedule for row in store.list())
    assert (lunch.title, lunch.rule) == ("Lunch", Cron("0 9 * * MON-FRI", "Asia/Tokyo"))
    assert lunch.job.args == {"title": "Hello", "text": "Hi", "deep_link": "/menu"}
    assert daily.rule == Cron("0 9 * * *")
    assert ["'Owner' is ignored" in warning for warning in plan.warnings] == [True]
    assert store.plan_edit(["b"], {"Text": "Bye"}).changes[0].cells[0].column == "args.text"


@pytest.mark.parametrize(
    ("heading", "column"),
    [("Txet", "text"), ("Time zoen", "zone"), ("Pause", "paused"), ("Time (local)", "time")],
)
def test_a_misspelled_column_is_not_taken_for_notes(store, heading, column):
    with pytest.raises(Misuse, match=f"write {column},"):
        load(store, f"name,job,{heading}\na,push,x")


def test_run_unit_and_days_to_keep_mean_the_same_as_in_the_form(store):
    form = (
        "Name,Job,Run,Every,Unit,First run,Days,Time,Days to keep the schedule after its last run\n"
        "a,push,At a fixed interval,90,Minutes,,,,30\n"
        'b,push,"every few days, weeks or months",2,weeks,2031-04-01,,9:00,"1,5"\n'
        "c,push,on days of the week,,weeks,,Weekdays,9:00,forever"
    )
    load(store, form)
    settings = (
        "name,every,date,days,time,forget_after\n"
        "a,90m,,,,30d\nb,2 weeks,2031-04-01,,9:00,36h\nc,,,Mon-Fri,9:00,"
    )
    assert not load(store, form).changes
    assert not load(store, settings).changes
    load(store, "name,Run,Every,Unit\nb,at a fixed interval,2,weeks")
    assert store.list()[1].schedule.rule.interval_ms == 14 * 86_400_000


@pytest.mark.parametrize(
    ("headings", "cells", "message"),
    [
        ("Run,Every", "no,2h", "is not one of"),
        ("Run,Every", '"once, at a set time",2h', "needs a value in date or at"),
        ("Every,Unit", "2,M", "is not one of"),
        ("Every,Unit", "2h,days", "a number of days"),
        ("Unit", "days", "column Every"),
        ("Days to keep…", "-1", "a number of days"),
        ("Days to keep,forget_after", "1,2d", "the same setting"),
    ],
)
def test_contradictory_fields_of_the_form_are_rejected(store, headings, cells, message):
    (row,) = store.plan_import(f"name,job,{headings}\na,push,{cells}".encode()).bad_rows
    assert message in row.error


def test_a_parameter_named_unit_keeps_its_column():
    assert find_columns(["Unit"], [None], Parameters(frozenset({"unit"}), True)) == ["args.unit"]


def test_the_template_can_be_imported_and_sends_nothing(store):
    plan = load(store, write_template("push", "Asia/Tokyo", Catalog(app), ";").decode())
    assert (plan.warnings, plan.starting) == ((), ())
    assert store.find("example").schedule.job.args == {"text": "Your message"}


def test_the_template_fills_in_required_texts(store):
    load(store, write_template("notify", "UTC", Catalog(app), ",").decode())
    assert store.find("example").schedule.job.args == {"title": "Your title", "body": "Your body"}


@pytest.mark.parametrize(
    ("cells", "warning"),
    [
        ("1 month,EST,", "no summer time"),
        ("1 month,UTC,yes", "nothing is sent on 2031-04-05, 2031-07-05"),
        ("1 day,America/New_York,yes", ""),
    ],
)
def test_a_surprising_rule_gets_a_warning(store, cells, warning):
    text = f"name,job,date,time,every,zone,working_days\na,push,2031-03-05,9:00,{cells}"
    (change,) = load(store, text).changes
    assert [warning in line for line in change.warnings] == [True] * bool(warning)


def test_a_bare_duration_is_in_seconds(store):
    load(store, "name,job,days,time,jitter,retry_for\na,push,daily,9:00,1.5,600")
    schedule = store.find("a").schedule
    assert (schedule.jitter_ms, schedule.job.retry_for_ms) == (1_500, 600_000)


def test_an_empty_revision_that_keeps_an_edit_names_overwrite(store):
    text = "name,job,days,time,revision\na,push,daily,9:00,"
    assert load(store, text).warnings == ()
    store.remove("a")
    assert "overwrite all" in load(store, text).warnings[-1]


def test_the_stored_format_is_stable():
    lines = GOLDEN.read_bytes().splitlines()
    edits = [decode(line, Edit) for line in lines]
    assert [encode(edit) for edit in edits] == lines
    assert [edit.source for edit in edits] == ["pushes.csv", ""]


def test_a_function_in_the_wrong_case_is_rejected_without_the_application():
    catalog = Catalog(None, [KnownFunctions(functions={"push": app._find("push").parameters})])
    row = {"days": "daily", "time": "9:00"}
    with pytest.raises(Misuse, match="'PUSH'; write 'push'"):
        with_cells("a", None, row | {"job": "PUSH"}, catalog, Style())
    for function in ("push", "not_deployed"):
        assert with_cells("a", None, row | {"job": function}, catalog, Style()).job.name == function
