"""A file knows its age, and a row that is over blocks nothing."""

from datetime import timedelta

import pytest

from coord.workers import App, Kit
from coord.workers.schedules.edits.edits import OLD_RUNS

HEAD = "name,job,date,days,time,args.text\n"


@pytest.fixture
def kit():
    app = App()

    @app.job(name="push")
    async def push(text: str) -> None: ...

    with Kit(app, start="2031-03-03T07:00:00Z") as kit:
        load(kit, f"{HEAD}a,push,,daily,9:00,old a\nb,push,,daily,9:00,old b".encode())
        yield kit


def load(kit, file, by="ann", **how):
    plan = kit.schedules.plan_import(file, by=by)
    kit.schedules.apply_plan(plan, by=by, **how)
    return plan


def texts(kit):
    return {it.schedule.name: it.schedule.job.args["text"] for it in kit.schedules.list()}


def test_changes_of_different_settings_both_stay(kit):
    file = kit.schedules.export_csv()
    kit.schedules.edit("a", args={"text": "mended"}, by="bob")
    plan = load(kit, file.replace(b"09:00", b"10:00"))
    assert texts(kit) == {"a": "mended", "b": "old b"}
    assert {it.schedule.rule.line for it in kit.schedules.list()} == {"0 10 * * *"}
    assert plan.warnings == ("edits made since the export stay: a",)


def test_conflicts_lead_and_the_later_edit_stays(kit):
    file = kit.schedules.export_csv()
    kit.schedules.edit("a", args={"text": "mended"}, by="bob", why="price")
    kit.schedules.remove("b", by="bob")
    assert load(kit, file.replace(b"old", b"new")).warnings == (
        "row 2 (a): bob has edited it (price) since the export, and the file also changes "
        "text; the current value stays",
        "row 3 (b): bob has removed it since the export; it stays removed",
    )
    assert texts(kit) == {"a": "mended"}


def test_an_export_can_be_reimported_but_reverts_no_correction(kit):
    file = kit.schedules.export_csv()
    for text in (b"first", b"second", b"first", b"old a"):
        load(kit, file.replace(b"old a", text))
    assert texts(kit)["a"] == "second"


def test_a_resume_since_the_export_stays(kit):
    kit.schedules.pause("a")
    file = kit.schedules.export_csv()
    kit.schedules.resume("a")
    assert load(kit, file).changes == ()


def test_a_row_without_a_known_revision_is_merged_against_the_last_import(kit):
    load(kit, b"name,args.text,revision\na,x,\nb,y,999999")
    assert texts(kit) == {"a": "x", "b": "y"}
    kit.schedules.edit("b", args={"text": "fixed"})
    plan = load(kit, b"name,args.text,revision\nb,z,999999")
    assert [conflict.name for conflict in plan.conflicts] == ["b"]


def test_an_export_names_the_pause_that_it_lacks(kit):
    kit.schedules.pause("a", until="2031-03-09")
    assert b"its pause until 2031-03-09T00:00:00Z" in (file := kit.schedules.export_csv())
    assert load(kit, file).changes == ()


def test_a_bulk_edit_skips_only_schedules_without_future_runs(kit):
    load(kit, f"{HEAD}sent,push,2031-03-03,,9:00,x\ncoming,push,2031-03-03,,20:00,x".encode())
    kit.advance(hours=3)
    plan = kit.schedules.plan_edit(["sent", "coming", "a"], {"time": "08:00"})
    assert plan.warnings == ("sent: it has no future runs, and is skipped",)
    assert [each.name for each in plan.bad_rows] == ["coming"]  # it would go out at its old time


@pytest.mark.parametrize("stop_runs", [False, True])
def test_a_correction_reports_a_waiting_run_or_stops_it(kit, stop_runs):
    kit.schedules.run("a")
    plan = load(kit, b"name,args.text\na,mended\nb,mended", stop_runs=stop_runs)
    assert [each.warnings for each in plan.changes] == [(OLD_RUNS,), ()]
    assert len(kit.schedules.unended("a")) == (not stop_runs)


@pytest.mark.parametrize(
    ("take_back", "text"),
    [
        (lambda store: store.undo("a", by="bob"), "old a"),
        (lambda store: store.edit("a", args={"text": "old a"}, by="bob"), "old a"),
        (lambda store: store.edit("a", args={"text": "old a"}, by="ann"), "old a"),
        (lambda store: store.undo("a", by="ann"), "wrong"),
    ],
)
def test_a_correction_back_to_the_exported_value_stays(kit, take_back, text):
    load(kit, file := kit.schedules.export_csv().replace(b"old a", b"wrong"))
    take_back(kit.schedules)
    plan = load(kit, file)
    assert texts(kit)["a"] == text
    assert ("changes text; the current value stays" in "".join(plan.warnings)) == (text != "wrong")


def test_an_import_that_was_set_back_can_be_repeated(kit):
    file = kit.schedules.export_csv().replace(b"old", b"new")

    def fail(done, total):
        if done == total:
            raise OSError("the terminal is gone")

    with pytest.raises(OSError, match="terminal"):
        load(kit, file, progress=fail)
    assert [each.edit.what for each in kit.schedules.history("a")][-1] == "undo"
    load(kit, file)
    assert texts(kit) == {"a": "new a", "b": "new b"}


@pytest.mark.parametrize("has_successor", [False, True])
def test_a_forgotten_schedule_stays_away(kit, has_successor):
    file = kit.schedules.export_csv()
    kit.schedules.forget("a")
    kit.schedules.forget("b")
    if has_successor:
        load(kit, f"{HEAD}a,push,,daily,9:00,another".encode())
    plan = load(kit, file)
    assert texts(kit) == ({"a": "another"} if has_successor else {})
    assert sorted(each.partition(" since")[0] for each in plan.warnings) == [
        f"row {row}: the exported schedule has been deleted" for row in ("2 (a)", "3 (b)")
    ]


def test_a_copied_row_is_a_new_schedule(kit):
    load(kit, kit.schedules.export_csv().replace(b"\na,", b"\ncopy,"))
    assert texts(kit) == {"a": "old a", "b": "old b", "copy": "old a"}


@pytest.mark.parametrize(
    "correct",
    [
        lambda store: store.edit("a", args={"text": "mended"}, by="ann"),
        lambda store: store.apply_plan(store.plan_edit(["a"], {"args.text": "mended"}), by="ann"),
    ],
)
def test_a_file_does_not_know_what_its_owner_has_corrected_elsewhere(kit, correct):
    file = kit.schedules.export_csv()
    correct(kit.schedules)
    plan = load(kit, file.replace(b"old a", b"old a!"))
    assert texts(kit)["a"] == "mended"
    assert "changes text; the current value stays" in plan.warnings[0]


def test_a_copy_in_another_cluster_has_the_time_for_retries():
    app = App()

    @app.job(name="push", retry_for=timedelta(hours=2))
    async def push() -> None: ...

    with Kit(app) as kit:
        app.schedule("declared", "0 9 * * *", push.call())
        assert b"retry_for" not in app.schedules.export_csv()
        app.schedule("own", "0 9 * * *", push.options(retry_for=timedelta(hours=6)).call())
        file, jobs = app.schedules.export_csv(), [it.schedule.job for it in app.schedules.list()]
        assert load(kit, file).changes == ()
    with Kit(app) as kit:
        assert load(kit, file).warnings == ()
        assert [it.schedule.job for it in app.schedules.list()] == jobs
        for cells in ("1h,3", "soon,", "-5,", "[1],"):
            plan = app.schedules.plan_import(f"name,retry_for,max_attempts\nown,{cells}".encode())
            assert "retry_for" in plan.bad_rows[0].error
        load(kit, b"name,retry_for\nown,")
        assert app.schedules.find("own").schedule.job == jobs[0]


def test_a_repaired_scheduled_time_is_listed_once_and_a_repeated_one_twice(kit):
    kit.schedules.edit("a", max_attempts=1)
    kit.fail_next("push", OSError())
    kit.schedules.pause("b")
    kit.advance(hours=3)
    for outcomes in (["failed"], ["done"], ["done", "done"]):
        page = kit.schedules.day(name="a")
        assert ([it.outcome for it in page.due_times], page.count) == (outcomes, len(outcomes))
        assert kit.schedules.day(name="a", totals=True).totals == {outcomes[0]: len(outcomes)}
        kit.schedules.run("a", due="2031-03-03T09:00", again=True)
        kit.run()


@pytest.mark.parametrize("earlier", [b"old a", b"first"])
def test_importing_an_earlier_value_warns_and_works_from_a_fresh_export(kit, earlier):
    file = kit.schedules.export_csv()
    for text in (b"first", b"second", b"second"):
        assert load(kit, file.replace(b"old a", text)).warnings == ()
    (warning,) = load(kit, file.replace(b"old a", earlier)).warnings
    assert warning.startswith("row 2 (a): it goes back to an earlier text")
    load(kit, kit.schedules.export_csv().replace(b"second", earlier))
    assert texts(kit)["a"] == earlier.decode()


@pytest.mark.parametrize("head", [HEAD, HEAD.replace("\n", ",revision\n")])
@pytest.mark.parametrize(
    "correct",
    [
        lambda store: store.edit("c", args={"text": "mended"}, by="bob"),
        lambda store: store.apply_plan(store.plan_edit(["c"], {"args.text": "mended"}), by="bob"),
    ],
)
def test_an_added_row_keeps_a_later_correction(kit, head, correct):
    for text in ("first", "second", "third"):
        assert load(kit, file := f"{head}c,push,,daily,9:00,{text}".encode()).warnings == ()
        kit.schedules.edit("c", title=text, by="bob")
    correct(kit.schedules)
    assert load(kit, file).warnings == ("edits made since the last import stay: c",)
    assert texts(kit)["c"] == "mended"


def test_a_number_without_its_leading_zero_is_replaced_only_whole(kit):
    kit.schedules.edit("a", args={"text": ".5 l, 5 l, (.5 l), ca.5 l"})
    kit.schedules.apply_plan(kit.schedules.plan_edit(["a"], {}, replace=("5 l", "10 l")))
    assert texts(kit)["a"] == ".5 l, 10 l, (.5 l), ca.10 l"
