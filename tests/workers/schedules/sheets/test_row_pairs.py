"""A sheet without names never plans a message twice because a row has changed."""

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.errors import Misuse
from coord.workers import App, Kit, ScheduleStore
from coord.workers.schedules.schedule import Edit, decode, encode
from coord.workers.schedules.sheets.overwritten_edits import Importer
from coord.workers.schedules.sheets.schedule_labels import is_derived_name
from coord.workers.schedules.sheets.times import when_cells

GOLDEN = Path(__file__).parents[3] / "golden"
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


def preview(store, *rows, source="plan", headings="Send time,Message,Audience", **options):
    """Plan the import of rows such as "09:00,Tea" or "09:00,Tea,members"."""
    text = f"Send date,{headings}\n" + "".join(f"2031-03-04,{row}\n" for row in rows)
    options = {"job": "push", "name_from": ["Send date", "Send time"], "moves": True} | options
    return store.plan_import(text.encode(), source=source, by="ann", **options)


def load(store, *rows, **options):
    plan = preview(store, *rows, **options)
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


def test_a_skip_follows_its_message_when_rows_swap_their_times(store):
    tea, soup = (change.name for change in load(store, "09:00,Tea", "10:00,Soup").changes)
    store.skip(tea, by="bob")
    plan = load(store, "10:00,Tea", "09:00,Soup")
    assert (plan.moved, plan.starting, plan.stopping) == ((tea, soup), (), ())
    assert not store.next(tea, 1)


def test_a_new_date_ends_a_skip_with_a_warning(store):
    name = load(store, "09:00,Tea").changes[0].name
    store.skip(name, by="bob")
    text = b"Send date,Send time,Message\n2031-03-05,09:00,Tea"
    (change,) = store.plan_import(text, source="plan", moves=True).changes
    assert (change.name, "it was skipped" in change.warnings[0]) == (name, True)


def test_a_program_must_settle_a_proposed_pair(store):
    name = load(store, "09:00,Tea").changes[0].name
    with pytest.raises(Misuse, match=r"row 2 .* existing push .*moves=True"):
        load(store, "10:00,Tea", moves=None)
    assert preview(store, "10:00,Tea", moves=None, pairs={2: name}).bad_rows == ()
    for _ in range(2):  # a repeated request creates no further push
        load(store, "10:00,Tea", moves=None, pairs={2: ""})
        assert planned(store) == ["09:00,Tea", "10:00,Tea"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (["09:00,Tea", "10:00,Tea"], ["11:00,Tea"]),
        (["09:00,Tea"], ["10:00,Tea", "11:00,Tea"]),
        (["09:00,Tea", "10:00,Soup"], ["10:00,Tea"]),
        (["09:00,Tea"], ["10:00,Tea", "09:00,Cake"]),
        (["09:00,Tea", "09:00,Soup"], ["09:00,Cake", "09:00,Stew"]),
    ],
)
def test_an_ambiguous_row_has_no_default(store, before, after):
    name = load(store, *before).changes[0].name
    plan = preview(store, *after)
    assert [row.row for row in plan.bad_rows] == [2, 3][: len(after)]
    assert plan.pairs[0].name is None
    assert name in [push.name for push in plan.pairs[0].candidates]
    assert load(store, *after, pairs={2: name}).pairs[0].name == name
    assert store.get(name).schedule.job.args["text"] == after[0][6:]
    assert load(store, *after, moves=None).unchanged == len(after)


@pytest.mark.parametrize(
    ("pairs", "cause"),
    [({9: ""}, "no valid row"), ({2: "other"}, "no push of this"), ({3: "other"}, "belongs to")],
)
def test_an_impossible_pair_is_refused(store, pairs, cause):
    load(store, "09:00,Tea", "12:00,Soup")
    with pytest.raises(Misuse, match=cause):
        preview(store, "10:00,Tea", "12:00,Soup", pairs=pairs)


def test_rows_with_one_time_do_not_affect_a_third(store):
    load(store, "09:00,Tea,all", "09:00,Cake,members", "12:00,Soup 3.90,all")
    plan = load(store, "09:00,Cake,members", "09:00,Tea,all", "12:00,Soup 2.90,all", moves=None)
    assert (plan.unchanged, plan.pairs, plan.absent) == (2, (), ())
    load(store, "09:00,Green tea,all", "09:00,Pie,members", "12:00,Soup 2.90,all")
    assert planned(store) == ["09:00,Green tea", "09:00,Pie", "12:00,Soup 2.90"]


def test_a_corrected_message_is_paired_by_its_time_if_it_identifies_the_row(store):
    columns = ["Send date", "Send time", "Message"]
    name = load(store, "09:00,Tea 3.90", name_from=columns).changes[0].name
    assert load(store, "09:00,Tea 2.90", name_from=None).moved == (name,)


def test_names_decide_from_the_first_file_that_has_them(store):
    tea, soup = (change.name for change in load(store, "09:00,Tea", "12:00,Soup").changes)
    named = {"headings": "Send time,Message,Name", "name_from": None}
    load(store, "09:00,Tea,tea", "13:00,Soup,soup", "15:00,Cake,cake", **named)
    plan = load(store, "10:00,Green tea,tea", "13:00,Soup,soup", "15:00,Cake,cake", **named)
    assert (plan.pairs, plan.absent, {*store.names()}) == ((), (), {tea, soup, "cake"})
    assert planned(store) == ["10:00,Green tea", "13:00,Soup", "15:00,Cake"]
    assert store.plan_import(store.export_csv(), source="plan").unchanged == 3


def test_an_edited_row_does_not_bring_back_a_removed_push(store):
    store.remove(load(store, "09:00,Tea").changes[0].name, by="bob")
    assert "bob has removed it" in load(store, "10:00,Tea").conflicts[0].reason
    assert planned(store) == []


@pytest.mark.parametrize("until", [None, "2031-04-01"])
def test_a_paired_row_stays_paused_unless_it_is_resumed(store, until):
    name = load(store, "09:00,Tea").changes[0].name
    store.pause(name, until=until, by="bob")
    plan = preview(store, "10:00,Tea")
    assert plan.bad_rows[0].option == "resume" if until else plan.changes[0].stays_paused
    plan = load(store, "10:00,Tea", resume=[name])
    assert (plan.changes[0].stays_paused, plan.starting) == (False, (name,))
    assert len(store.next(name, 1)) == 1
    store.undo_action(next(iter(store.actions())).id, by="ann")
    assert store.names(paused=True) == (name,)


def test_every_derived_name_is_recognizable(store):
    rows = [f"09:00,Offer {number}" for number in range(100)]  # some have a hash of only digits
    load(store, *rows, name_from=["Message"])
    assert all(map(is_derived_name, store.names()))
    assert load(store, *rows, name_from=None).unchanged == 100


@pytest.mark.parametrize("stem", ["09-00-2031-03-04", "2031-03-04-21-00"])
def test_a_name_that_an_earlier_release_has_derived_from_a_time_is_recognizable(stem):
    assert is_derived_name(f"{stem}-12345678")
    assert not is_derived_name("customer-12345678")


def test_a_conflict_that_is_kept_changes_nothing(store):
    async def load_without_the_application():  # which leaves the arguments unchecked
        bare_store = ScheduleStore((await app.store()).job_space)
        data = b"Send date,Send time,args.text\n2031-03-04,09:00,Tea"
        layout = {"source": "plan", "job": "push", "name_from": ["Send date", "Send time"]}
        await bare_store.apply_plan(await bare_store.plan_import(data, **layout), by="bob")

    app.wait(load_without_the_application())
    plan = preview(store, "10:00,Tea", _importer=Importer(is_person=True))
    assert (len(plan.conflicts), plan.changes) == (1, ())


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
)
def test_after_any_changes_of_times_exactly_the_rows_are_planned(versions):
    with Kit(app, start=START) as kit:
        for hours in versions:
            rows = [f"{hour}:00,{text}" for hour, text in zip(hours, "abc", strict=False)]
            plan = load(kit.schedules, *rows)
            assert (planned(kit.schedules), plan.absent) == (sorted(rows), ())


@pytest.mark.parametrize(("number", "dates"), [(9, ""), (10, "mdy")])
def test_the_stored_format_is_stable(number, dates):
    line = (GOLDEN / f"schedule-imports-{number}.jsonl").read_bytes().strip()
    edit = decode(line, Edit)
    assert encode(edit) == line
    assert (edit.row_key, edit.layout.encoding) == ("mittagstisch-0a1b2c3d", "windows-1252")
    assert edit.layout.dates == dates
