"""A sheet without names never plans a message twice because a row has changed."""

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.workers import App, Kit
from coord.workers.schedules.schedule import Edit, decode, encode
from coord.workers.schedules.sheets.times import when_cells

GOLDEN = Path(__file__).parents[3] / "golden" / "schedule-imports-9.jsonl"
START = "2031-03-03T07:00:00Z"
app = App()


@app.job(name="push")
async def push(text: str, audience: str = "all") -> None: ...


@pytest.fixture
def kit():
    with Kit(app, start=START) as kit:
        yield kit


@pytest.fixture
def store(kit):
    return kit.schedules


def load(store, *rows, source="plan", **options):
    """Import rows such as "09:00,Tea" or "09:00,Tea,members"."""
    text = "Send date,Send time,Message,Audience\n" + "".join(f"2031-03-04,{it}\n" for it in rows)
    options = {"job": "push", "name_from": ["Send date", "Send time"], "moves": True} | options
    plan = store.plan_import(text.encode(), source=source, by="ann", **options)
    store.apply_plan(plan, by="ann")
    return plan


def planned(store):
    schedules = (row.schedule for row in store.list())
    return sorted(f"{when_cells(it.rule)['time']},{it.job.args['text']}" for it in schedules)


def test_a_changed_time_moves_the_push_with_its_pause_and_its_correction(store):
    name = load(store, "09:00,Tea", "12:00,Soup").changes[0].name
    store.edit(name, args={"text": "Green tea"}, by="bob")
    store.pause(name, by="bob")
    plan = load(store, "10:00,Tea", "12:00,Soup")
    assert (plan.moved, plan.absent) == ((name,), ())
    assert planned(store) == ["10:00,Green tea", "12:00,Soup"]
    assert store.get(name).schedule.paused
    assert load(store, "10:00,Tea", "12:00,Soup").unchanged == 2


def test_a_moved_row_keeps_its_schedule_and_frees_its_old_time(store):
    name = load(store, "09:00,Tea").changes[0].name
    load(store, "10:00,Tea")
    plan = load(store, "09:00,Cake", "10:00,Coffee")
    assert [(it.name, it.is_new) for it in plan.changes] == [(f"{name}-2", True), (name, False)]
    assert load(store, "09:00,Cake", "10:00,Coffee").unchanged == 2
    store.remove(name, by="bob")
    assert load(store, "09:00,Cake", "10:00,Coffee").changes == ()


def test_a_pause_follows_its_message_when_all_rows_shift(store):
    load(store, "09:00,Tea", "10:00,Soup")
    store.pause(store.names("soup")[0], by="bob")
    assert len(load(store, "10:00,Tea", "11:00,Soup").moved) == 2
    assert planned(store) == ["10:00,Tea", "11:00,Soup"]
    assert store.names(paused=True) == store.names("soup")


def test_texts_that_change_places_are_only_edits(store):
    load(store, "09:00,Tea", "10:00,Soup")
    plan = load(store, "09:00,Cake", "10:00,Tea", "11:00,Stew")
    assert (plan.moved, plan.absent) == ((), ())


def test_a_move_can_be_undone(store):
    load(store, "09:00,Tea")
    load(store, "10:00,Tea")
    store.undo_action(next(iter(store.actions())).id, by="ann")
    assert planned(store) == ["09:00,Tea"]
    load(store, "09:00,Coffee")
    assert planned(store) == ["09:00,Coffee"]


@pytest.mark.parametrize("moves", [True, False])
def test_more_identifying_columns_create_only_the_added_row(store, moves):
    load(store, "09:00,Tea,all", "12:00,Soup,all")
    rows = ("09:00,Tea,all", "09:00,Cake,members", "12:00,Stew,all")
    plan = load(store, *rows, name_from=["Send date", "Send time", "Audience"], moves=moves)
    assert (plan.absent, plan.moved) == ((), ())
    assert planned(store) == ["09:00,Cake", "09:00,Tea", "12:00,Stew"]
    assert load(store, *rows, name_from=None).unchanged == 3


@pytest.mark.parametrize(
    ("row", "options", "warning"),
    [
        ("10:00,Tea", {"moves": False}, "“Tea” has the same message, and its row is gone"),
        ("09:00,Tea", {"source": "other"}, "“Tea” already sends the same message at the same"),
        ("10:00,Tea", {"source": "other"}, None),
        ("10:00,Tea,members", {}, None),
    ],
)
def test_a_row_that_is_not_moved_warns_if_it_repeats_a_message(store, row, options, warning):
    load(store, "09:00,Tea")
    (change,) = load(store, row, **options).changes
    assert change.is_new
    assert [text.startswith(warning) for text in change.warnings] == [True] * bool(warning)


def test_a_push_that_was_sent_is_not_moved_and_its_repetition_is_announced(kit, store):
    load(store, "09:00,Tea")
    kit.advance(hours=26.5)
    (change,) = load(store, "10:00,Tea").changes
    assert change.is_new
    assert "was due on 2031-03-04 09:00; this row sends it again" in change.warnings[0]


def test_a_renamed_row_warns_unless_the_old_schedule_is_removed(store):
    def warnings(name, **options):
        text = f"name,job,days,time,text\n{name},push,daily,9:00,Tea"
        plan = store.plan_import(text.encode(), moves=True, **options)
        return plan, plan.changes[0].warnings

    store.apply_plan(warnings("a")[0])
    assert "both are sent unless you remove it" in warnings("b")[1][0]
    assert warnings("b", remove=["a"])[1] == ()


@settings(max_examples=15, deadline=None)
@given(
    st.lists(st.permutations(range(10, 15)), min_size=2, max_size=4),
    st.sampled_from(["abc", "aab"]),
)
def test_after_any_changes_of_times_exactly_the_rows_are_planned(versions, texts):
    with Kit(app, start=START) as kit:
        for hours in versions:
            rows = [f"{hour}:00,{text}" for hour, text in zip(hours, texts, strict=False)]
            plan = load(kit.schedules, *rows)
            assert (planned(kit.schedules), plan.absent) == (sorted(rows), ())


def test_the_stored_format_is_stable():
    line = GOLDEN.read_bytes().strip()
    edit = decode(line, Edit)
    assert encode(edit) == line
    assert (edit.row_key, edit.layout.encoding) == ("mittagstisch-0a1b2c3d", "windows-1252")
