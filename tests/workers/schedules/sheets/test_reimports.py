"""An import changes only what has changed in the file since its last import."""

import random
from pathlib import Path

import pytest

from coord.errors import Misuse
from coord.workers import App, Cron, Every, Job, Kit, Recurring, Schedule
from coord.workers.formatting.schedule_text import version_json
from coord.workers.schedules.edits.history import Version
from coord.workers.schedules.schedule import Edit, decode, encode

GOLDEN = Path(__file__).parents[3] / "golden" / "schedule-imports-4.jsonl"
SHEET = "name,job,days,time,title,args.text\na,push,daily,9:00,A,old a\nb,push,daily,9:00,B,old b\n"


@pytest.fixture
def store():
    app = App()

    @app.job(name="push", retry_for=600)
    async def push(text: str = "") -> None: ...

    with Kit(app, start="2031-03-03T07:00:00Z") as kit:
        load(kit.schedules, SHEET)
        yield kit.schedules


def load(store, text, **options):
    plan = store.plan_import(text.encode(), by="ann", **options)
    store.apply_plan(plan, by="ann")
    return plan


def texts(store):
    return {row.schedule.name: row.schedule.job.args["text"] for row in store.list()}


def test_corrections_and_removals_survive_an_import_of_another_cell(store):
    store.edit("a", args={"text": "fixed"}, by="bob")
    store.remove("b", by="bob")
    plan = load(store, SHEET.replace("9:00,A", "10:00,A"))
    assert [cell.column for row in plan.changes for cell in row.cells] == ["time"]
    assert texts(store) == {"a": "fixed"}
    assert plan.warnings == ("edits made since the last import stay: a, b",)
    load(store, SHEET, choices={"b": "file"})
    assert texts(store) == {"a": "fixed", "b": "old b"}
    load(store, SHEET, overwrite=True)
    assert texts(store) == {"a": "old a", "b": "old b"}


@pytest.mark.parametrize(("choice", "text"), [("file", "new a"), ("current", "fixed")])
def test_a_conflict_is_reported_until_somebody_chooses(store, choice, text):
    store.edit("a", args={"text": "fixed"}, title="Bob's", by="bob", why="price")
    sheet = SHEET.replace("9:00,A,old", "10:00,A,new")
    for _ in range(2):
        (conflict,) = load(store, sheet).conflicts
        assert "bob has edited it (price)" in conflict.reason
        assert [(cell.before, cell.after) for cell in conflict.cells] == [("fixed", "new a")]
    load(store, sheet, choices={"a": choice})
    assert load(store, sheet).conflicts == ()
    assert texts(store)["a"] == text
    assert store.find("a").schedule.title == "Bob's"


def test_the_file_can_win_a_conflict_with_an_export(store):
    sheet = store.export_csv().decode().replace("old", "new")
    store.edit("a", args={"text": "fixed"}, by="bob")
    store.remove("b", by="bob")
    load(store, sheet, choices={"a": "file", "b": "file"})
    assert texts(store) == {"a": "new a", "b": "new b"}


@pytest.mark.parametrize(("undone_by", "text"), [("ann", "new a"), ("bob", "old a")])
def test_only_the_importers_own_undo_lets_the_file_apply_again(store, undone_by, text):
    sheet = SHEET.replace("old a", "new a")
    action = store.apply_plan(store.plan_import(sheet.encode()), by="ann")
    store.undo_action(action.id, by=undone_by)
    load(store, sheet)
    assert texts(store)["a"] == text


def test_an_import_that_was_rolled_back_is_no_base(store):
    def fail(done, total):
        raise OSError("the terminal is gone")

    sheet = SHEET.replace("old", "new") + "c,push,daily,9:00,C,new c"
    with pytest.raises(OSError, match="terminal"):
        store.apply_plan(store.plan_import(sheet.encode()), by="bob", progress=fail)
    imported, rollback = store.history("a")[-2:]
    assert rollback.edit.rolls_back == imported.edit.action
    of_older_release = Version(
        3, 3, decode(encode(Edit("undo", None, why=rollback.edit.why)), Edit)
    )
    assert of_older_release.rolled_back_action == imported.edit.action
    load(store, sheet)
    assert texts(store) == {"a": "new a", "b": "new b", "c": "new c"}


def test_without_a_base_the_row_wins_but_the_edit_can_be_kept(store):
    store.set(Schedule("c", Job("push", {"text": "old"}), Cron("0 9 * * *")))
    store.edit("c", args={"text": "fixed"}, by="bob")
    sheet = "name,args.text\nc,old"
    plan = store.plan_import(sheet.encode())
    assert ([row.choice for row in plan.conflicts], len(plan.changes)) == (["file"], 1)
    load(store, sheet, choices={"c": "current"})
    assert load(store, sheet).changes == ()


def test_an_unchanged_file_writes_nothing(store):
    pytest.importorskip("holidays")
    sheet = "name,job,every,date,time,holidays\nc,push,monthly,4.3.2031,9:00,DE"
    load(store, sheet)
    store.pause("c")
    plan = load(store, sheet)
    assert (plan.changes, plan.recorded, plan.warnings) == ((), (), ())
    assert load(store, sheet.replace("DE", "FR")).conflicts == ()


@pytest.mark.parametrize("choices", [{"nobody": "file"}, {"a": "mine"}])
def test_an_invalid_choice_is_rejected(store, choices):
    with pytest.raises(Misuse, match="choice"):
        load(store, SHEET, choices=choices)


@pytest.mark.parametrize("seed", range(6))
def test_random_edits_and_imports_agree_with_a_merge_of_cells(store, seed):
    chance = random.Random(seed)
    file = {"title": "A", "args.text": "old a", "description": ""}
    base = dict(file)
    current = dict(file)
    for _ in range(60):
        cell = {chance.choice([*file]): chance.choice("xyz")}
        if chance.random() < 0.4:
            current |= cell
            store.apply_plan(store.plan_edit(["a"], cell), by=chance.choice(["ann", "bob"]))
            continue
        file |= cell
        conflicts = {key for key in file if len({file[key], base[key], current[key]}) == 3}
        choice = chance.choice([None, "file", "current"]) if conflicts else None
        sheet = f"name,{','.join(file)}\na,{','.join(file.values())}"
        plan = load(store, sheet, choices={"a": choice} if choice else {})
        assert {cell.column for row in plan.conflicts for cell in row.cells} == conflicts
        for key, value in file.items():
            if value != base[key] and (key not in conflicts or choice == "file"):
                current[key] = value
            if key not in conflicts or choice:
                base[key] = value
        stored = store.find("a").schedule
        assert [stored.title, stored.job.args["text"], stored.description] == [*current.values()]


def test_every_with_a_date_repeats_in_local_time(store):
    load(store, "name,job,every,date,time\nc,push,14 days,4.3.2031,6 pm\nd,push,14 days,,")
    assert store.find("d").schedule.rule == Every(interval_ms=14 * 86_400_000)
    assert load(store, store.export_csv().decode()).changes == ()
    for cells, rule in [
        ({"time": "19:00"}, Recurring(14, "days", "2031-03-04T19:00")),
        ({"every": "1 month"}, Recurring(1, "months", "2031-03-04T19:00")),
        ({"date": "2031-03-31"}, Recurring(1, "months", "2031-03-31T19:00")),
        ({"zone": "Asia/Tokyo"}, Recurring(1, "months", "2031-03-31T19:00", "Asia/Tokyo")),
    ]:
        store.apply_plan(store.plan_edit(["c"], cells))
        assert store.find("c").schedule.rule == rule


@pytest.mark.parametrize(
    ("column", "cell"),
    [(column, "1M") for column in ("every", "forget_after", "retry_for", "start_by")]
    + [("every", "14"), ("every", "1.5")],
)
def test_a_duration_needs_a_clear_unit(store, column, cell):
    (bad,) = store.plan_import(f"name,{column}\na,{cell}".encode()).bad_rows
    assert "unit" in bad.error


@pytest.mark.parametrize(
    "day", ["24.03.2031", "3/24/2031", "24-Mar-31", "Mar 24, 2031", "2031年3月24日"]
)
def test_all_date_columns_accept_the_same_spellings(store, day):
    def rule(column, cell):
        every = "" if column == "at" else "1d"
        plan = store.plan_import(f'name,job,every,{column}\nc,push,{every},"{cell}"'.encode())
        plan.check()
        return plan.planned[0].after.rule

    for column in ("first_day", "last_day", "exclude", "anchor", "at"):
        assert rule(column, day) == rule(column, "2031-03-24")
    for column in ("anchor", "at"):
        assert rule(column, f"{day} 6:30 PM") == rule(column, "2031-03-24T18:30")
    assert rule("exclude", f"{day}, 1.4.2031") == rule("exclude", "2031-03-24;2031-04-01")


def test_the_stored_format_is_stable():
    for line in GOLDEN.read_bytes().splitlines():
        assert encode(decode(line, Edit)) == line


def test_the_history_does_not_show_the_recorded_row(store):
    store.edit("a", args={"text": "fixed"}, by="bob")
    load(store, SHEET.replace("9:00", "10:00"))
    assert "old a" not in str(version_json(store.history("a")[-1]))


@pytest.mark.parametrize("options", [{"choices": {"a": "file"}}, {"overwrite": True}])
@pytest.mark.parametrize(
    ("first", "edit"),
    [
        ("days\na,daily", {"days": "Mon-Fri"}),
        ("date\na,2031-04-01", {"date": "2031-04-02"}),
        ("date\na,2031-04-01", {"zone": "Asia/Tokyo"}),
    ],
)
def test_a_file_that_wins_does_not_revert_a_column_that_it_lacks(store, first, edit, options):
    load(store, f"name,{first}")
    store.apply_plan(store.plan_edit(["a"], edit), by="bob")
    (change,) = load(store, "name,time\na,10:00", **options).changes
    assert [(cell.column, cell.after) for cell in change.cells] == [("time", "10:00")]


def test_the_case_of_an_arguments_heading_does_not_matter(store):
    load(store, "name,Args.Text\na,")
    assert store.find("a").schedule.job.args == {}
    with pytest.raises(Misuse, match="same argument"):
        load(store, "name,args.text,args.Text\nb,one,two")


def test_a_bulk_edit_does_not_drop_a_schedules_own_excluded_days(store):
    def exclude(cell, names=("a", "b")):
        store.apply_plan(store.plan_edit(names, {"exclude": cell}))
        calendars = [row.schedule.rule.calendar for row in store.list()]
        return [[day.day for day in calendar.exclude] if calendar else [] for calendar in calendars]

    exclude("2031-05-01")
    assert exclude("2031-05-02") == [[2], [2]]  # a list that all share can be replaced
    assert exclude("2031-05-03", ["a"]) == [[3], [2]]
    with pytest.raises(Misuse, match="would run again on 2031-05-03"):
        exclude("2031-05-04")
    assert exclude("+ 4.5.2031, 2031-05-05") == [[3, 4, 5], [2, 4, 5]]
    assert exclude("-2031-05-04") == [[3, 5], [2, 5]]
    assert exclude('["2031-05-06"]') == [[6], [6]]
    assert exclude("-2031-05-06") == [[], []]
