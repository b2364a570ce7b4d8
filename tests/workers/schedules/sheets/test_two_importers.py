"""In the console, an import never replaces a value that may be newer without a conflict."""

import csv
import io
import random
from itertools import count

import pytest

from coord.workers import App, Kit
from coord.workers.schedules.sheets.overwritten_edits import PROGRAM, EditGuard, Importer
from coord.workers.timetable.times import parse_time
from tests.violations import Violation, guaranteed

PERSON = Importer(is_person=True)
PLAN = "name,job,days,time,text\na,push,daily,9:00,Tea for 3.90\nb,push,daily,9:00,Cake\n"
FIX = "name,text\na,Tea for 4.20\n"
SEEDS = [
    seed if seed < 20 else pytest.param(seed, marks=pytest.mark.campaign) for seed in range(1000)
]
START = "2031-03-03T07:00:00Z"
START_UNIX_MS = parse_time(START)
COLUMNS = ("title", "args.text")


@pytest.fixture
def kit():
    app = App()

    @app.job(name="push")
    async def push(text: str = "") -> None: ...

    with Kit(app, start=START) as kit:
        yield kit


@pytest.fixture
def store(kit):
    return kit.schedules


def load(store, by, sheet, importer=PERSON, **options):
    options = options if options.get("partial") else {"source": "plan"} | options
    plan = store.plan_import(sheet.encode(), by=by, _importer=importer, **options)
    return plan, store.apply_plan(plan, by=by)


def text_of(store, name):
    return store.get(name).schedule.job.args["text"]


@pytest.mark.parametrize("planned", ["Tea for 3.90", "Green tea for 3.90"])
@pytest.mark.parametrize(("choice", "is_kept"), [("current", True), ("file", False)])
def test_a_correction_by_file_is_a_conflict_until_the_planner_chooses(
    store, planned, choice, is_kept
):
    load(store, "ann", PLAN)
    assert load(store, "bob", FIX)[0].conflicts == ()
    sheet = PLAN.replace("Tea for 3.90", planned).replace("9:00", "10:00")
    for _ in range(2):
        (conflict,) = load(store, "ann", sheet)[0].conflicts
        assert conflict.reason == "bob has edited it, and the file has a different text"
        assert text_of(store, "a") == "Tea for 4.20"
        assert store.get("a").schedule.rule.line == "0 10 * * *"
    load(store, "ann", sheet, choices={"a": choice})
    assert load(store, "ann", sheet)[0].conflicts == ()
    assert text_of(store, "a") == ("Tea for 4.20" if is_kept else planned)


def test_a_whole_row_may_be_older_than_a_colleagues_creation(store):
    load(store, "bob", PLAN.replace("3.90", "4.20"))
    (conflict,) = load(store, "ann", PLAN)[0].conflicts
    assert conflict.reason == "bob has created it, and the file has a different text"
    assert text_of(store, "a") == "Tea for 4.20"


def test_a_conflict_about_the_time_names_it(store):
    load(store, "ann", PLAN)
    load(store, "bob", "name,time\na,9.30\n")
    (conflict,) = load(store, "ann", PLAN)[0].conflicts
    assert conflict.reason.endswith("the file has a different day or time")


@pytest.mark.parametrize(("importer", "price"), [(PROGRAM, "3.90"), (PERSON, "4.20")])
def test_only_a_program_returns_to_an_earlier_value(store, importer, price):
    for sheet in (PLAN, FIX, PLAN):
        load(store, "ann", sheet, importer)
    assert text_of(store, "a") == f"Tea for {price}"


@pytest.mark.parametrize("is_export", [False, True])
def test_an_undone_file_is_a_conflict_and_a_new_value_applies(store, is_export):
    load(store, "ann", PLAN)
    sheet = store.export_csv().decode() if is_export else PLAN
    _, action = load(store, "ann", sheet.replace("3.90", "4.20"))
    store.undo_action(action.id, by="ann")
    assert len(load(store, "ann", sheet.replace("3.90", "4.20"))[0].conflicts) == 1
    assert text_of(store, "a") == "Tea for 3.90"
    assert load(store, "ann", sheet.replace("3.90", "4.50"))[0].conflicts == ()
    assert text_of(store, "a") == "Tea for 4.50"


def test_a_name_in_another_case_is_no_second_push(store):
    load(store, "ann", PLAN)
    sheet = PLAN.replace("a,push", "A,push") + "c,push,daily,9:00,\nC,push,daily,9:00,"
    bad_rows = store.plan_import(sheet.encode()).bad_rows
    assert [(row.row, row.error.split()[0]) for row in bad_rows] == [(2, "a"), (5, "c")]
    load(store, "ann", PLAN.replace("a,push", "A,push"), remove=["a"])
    assert store.names() == ("A", "b")


def test_an_old_file_neither_ends_a_colleagues_pause_nor_restores_a_removed_row(store):
    sheet = PLAN.replace("\n", ",no\n").replace("text,no", "text,paused")
    load(store, "ann", sheet)
    load(store, "bob", "name,paused\na,yes", remove=["b"])
    plan, _ = load(store, "ann", sheet)
    assert [conflict.name for conflict in plan.conflicts] == ["a", "b"]
    assert [(row.schedule.name, row.schedule.paused) for row in store.list()] == [("a", True)]
    load(store, "ann", sheet, overwrite=True)
    assert [row.schedule.paused for row in store.list()] == [False, False]


class Office:
    """Two people keep files. A plain model knows who really changed each cell last, and when."""

    def __init__(self, kit, seed):
        self.kit = kit
        self.store = store = kit.schedules
        self.rng = random.Random(seed)
        self.has_logins = seed % 2 == 0
        self.values = (f"value {number}" for number in count())
        first = {name: {column: next(self.values) for column in COLUMNS} for name in "abc"}
        self.files = [first]
        self.minute = 0
        self.saved_at = {id(first): 0}
        self.changed_by = {(name, column): "ann" for name in first for column in COLUMNS}
        self.changed_at = dict.fromkeys(self.changed_by, 0)
        self.earlier_values = set()
        self.exported_states = {}
        load(store, self.recorded_name("ann"), self.as_csv(first))

    def recorded_name(self, person):
        return person if self.has_logins else "everybody"

    def read_cells(self):
        return {
            (row.schedule.name, column): value
            for row in self.store.list()
            for column, value in zip(
                COLUMNS, (row.schedule.title, row.schedule.job.args["text"]), strict=True
            )
        }

    def as_csv(self, file):
        rows = [{"job": "push", "cron": "0 9 * * *", "name": name} | file[name] for name in file]
        text = io.StringIO()
        writer = csv.DictWriter(text, rows[0])
        writer.writeheader()
        writer.writerows(rows)
        return text.getvalue()

    def play(self):
        for _ in range(16):
            self.kit.advance(minutes=1)
            self.minute += 1
            person = self.rng.choice(["ann", "bob"])
            before = self.read_cells()
            steps = [self.edit, self.restore, self.export, self.save, *[self.import_file] * 5]
            self.rng.choice(steps)(person)
            for cell, value in self.read_cells().items():
                if value != before[cell]:
                    self.changed_by[cell] = person
                    self.changed_at[cell] = self.minute
                    self.earlier_values.add(before[cell])

    def edit(self, person):
        value = next(self.values)
        change = self.rng.choice([{"title": value}, {"args": {"text": value}}])
        self.store.edit(self.rng.choice("abc"), by=self.recorded_name(person), **change)

    def restore(self, person):
        name = self.rng.choice("abc")
        version = self.rng.choice(self.store.history(name)[-3:])
        self.store.undo(name, to=version.number, by=self.recorded_name(person))

    def save(self, _person):
        """Save a file that is imported much later, or never."""
        self.save_new_version(self.rng.choice(self.files))

    def export(self, _person):
        rows = csv.DictReader(io.StringIO(self.store.export_csv().decode("utf-8-sig")))
        file = {row["name"]: {key: row[key] for key in (*COLUMNS, "revision")} for row in rows}
        self.files.append(file)
        self.saved_at[id(file)] = self.minute
        for (name, column), value in self.read_cells().items():
            self.exported_states[file[name]["revision"], column] = value

    def save_new_version(self, file):
        """Return a copy of a file, perhaps with fewer rows or columns, and with changed cells."""
        rng = self.rng
        names = rng.sample(sorted(file), rng.choice([1, len(file), len(file)]))
        columns = [column for column in COLUMNS if column in file[names[0]]]
        omitted = rng.choice([None, None, *columns]) if len(columns) > 1 else None
        copy = {
            name: {column: cell for column, cell in file[name].items() if column != omitted}
            for name in names
        }
        for _ in range(rng.randint(0, 2)):
            column = rng.choice([column for column in columns if column != omitted])
            copy[rng.choice(names)][column] = next(self.values)
        self.files.append(copy)
        self.saved_at[id(copy)] = self.minute
        return copy

    def import_file(self, person):
        rng = self.rng
        file = rng.choice(self.files[-3:] if rng.random() < 0.6 else self.files)
        file = self.save_new_version(file) if rng.random() < 0.5 else file
        # The console's guess of the sheet is as wrong as it can be.
        options = rng.choice([{}, {}, {"source": "other"}, {"source": ""}, {"partial": True}])
        by = self.recorded_name(person)
        before = self.read_cells()
        if rng.random() < 0.3:
            options |= {"choices": {rng.choice(sorted(file)): rng.choice(["file", "current"])}}
        is_dated = rng.random() < 0.7  # a download loses the time of a file
        saved_unix_ms = START_UNIX_MS + self.saved_at[id(file)] * 60_000 + 1_000
        importer = Importer(is_person=True, saved_unix_ms=saved_unix_ms if is_dated else None)
        plan, _ = load(self.store, by, self.as_csv(file), importer, **options)
        reported = {conflict.name for conflict in plan.conflicts}
        chosen = {name for name, side in options.get("choices", {}).items() if side == "file"}
        for (name, column), value in self.read_cells().items():
            old_value = before[name, column]
            if value == old_value:
                continue
            with guaranteed():
                assert value == file[name][column], "a value that is not in the file"
                was_seen = self.exported_states.get((file[name].get("revision"), column))
                if name in chosen or was_seen == old_value:
                    continue
                assert value not in self.earlier_values, "a change was reverted by default"
                is_older = self.saved_at[id(file)] < self.changed_at[name, column]
                assert not (is_dated and is_older), "an older file has won by default"
                if self.has_logins and self.changed_by[name, column] != person:
                    assert name in reported, "a colleague's change was overwritten"


@pytest.mark.parametrize("seed", SEEDS)
def test_no_history_loses_a_change_without_a_conflict(kit, seed):
    Office(kit, seed).play()


def test_the_model_notices_an_import_without_the_guard(kit, monkeypatch):
    monkeypatch.setattr(EditGuard, "protect", lambda _self, _history, _present, merged, _: merged)
    with pytest.raises(Violation):
        Office(kit, 0).play()
