"""In the console, an import never replaces somebody else's change without a conflict."""

import csv
import io
import random
from itertools import count

import pytest

from coord.workers import App, Kit
from coord.workers.schedules.sheets.overwritten_edits import EditGuard, Importer
from tests.violations import Violation, guaranteed

KNOWN = Importer.KNOWN_PERSON
ANONYMOUS = Importer.ANONYMOUS_PERSON
PLAN = "name,job,days,time,text\na,push,daily,9:00,Tea for 3.90\nb,push,daily,9:00,Cake\n"
FIX = "name,text\na,Tea for 4.20\n"
SEEDS = [
    seed if seed < 12 else pytest.param(seed, marks=pytest.mark.campaign) for seed in range(1000)
]
COLUMNS = ("title", "args.text")


@pytest.fixture
def store():
    app = App()

    @app.job(name="push")
    async def push(text: str = "") -> None: ...

    with Kit(app, start="2031-03-03T07:00:00Z") as kit:
        yield kit.schedules


def load(store, by, sheet, importer=KNOWN, **options):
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
        assert conflict.reason == "bob has edited it, and the file has a different args.text"
        assert text_of(store, "a") == "Tea for 4.20"
        assert store.get("a").schedule.rule.line == "0 10 * * *"
    load(store, "ann", sheet, choices={"a": choice})
    assert load(store, "ann", sheet)[0].conflicts == ()
    assert text_of(store, "a") == ("Tea for 4.20" if is_kept else planned)


def test_a_conflict_about_the_time_names_it(store):
    load(store, "ann", PLAN)
    load(store, "bob", "name,time\na,9.30\n")
    (conflict,) = load(store, "ann", PLAN)[0].conflicts
    assert conflict.reason.endswith("the file has a different day or time (cron)")


@pytest.mark.parametrize(
    ("importer", "second_person", "text"),
    [
        (Importer.PROGRAM, "bob", "Tea for 3.90"),
        (KNOWN, "ann", "Tea for 3.90"),
        (ANONYMOUS, "ann", "Tea for 4.20"),
    ],
)
def test_who_may_return_to_an_earlier_value(store, importer, second_person, text):
    for by, sheet in [("ann", PLAN), (second_person, FIX), ("ann", PLAN)]:
        load(store, by, sheet, importer)
    assert text_of(store, "a") == text


def test_without_logins_new_values_and_an_undone_file_apply(store):
    load(store, "ann", PLAN, ANONYMOUS)
    for price in ("4.20", "4.50"):
        _, action = load(store, "ann", PLAN.replace("3.90", price), ANONYMOUS)
        store.undo_action(action.id, by="ann")
        load(store, "ann", PLAN.replace("3.90", price), ANONYMOUS)
        assert text_of(store, "a") == f"Tea for {price}"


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
    """Two people keep files. A plain model knows who really changed each cell last."""

    def __init__(self, store, seed):
        self.store = store
        self.rng = random.Random(seed)
        self.importer = ANONYMOUS if seed % 3 == 2 else KNOWN
        self.values = (f"value {number}" for number in count())
        first = {name: {column: next(self.values) for column in COLUMNS} for name in "abc"}
        self.files = [first]
        self.changed_by = {}
        self.earlier_values = set()
        self.exported_states = {}
        load(store, self.recorded_name("ann"), self.as_csv(first), self.importer)

    def recorded_name(self, person):
        return person if self.importer is KNOWN else "everybody"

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
        for _ in range(14):
            person = self.rng.choice(["ann", "bob"])
            before = self.read_cells()
            self.rng.choice([self.edit, self.export, *[self.import_file] * 4])(person)
            for cell, value in self.read_cells().items():
                if value != before[cell]:
                    self.changed_by[cell] = person
                    self.earlier_values.add(before[cell])

    def edit(self, person):
        value = next(self.values)
        change = self.rng.choice([{"title": value}, {"args": {"text": value}}])
        self.store.edit(self.rng.choice("abc"), by=self.recorded_name(person), **change)

    def export(self, _person):
        rows = csv.DictReader(io.StringIO(self.store.export_csv().decode("utf-8-sig")))
        file = {row["name"]: {key: row[key] for key in (*COLUMNS, "revision")} for row in rows}
        self.files.append(file)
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
        return copy

    def import_file(self, person):
        rng = self.rng
        file = rng.choice(self.files[-3:] if rng.random() < 0.6 else self.files)
        file = self.save_new_version(file) if rng.random() < 0.7 else file
        # The console's guess of the sheet is as wrong as it can be.
        options = rng.choice([{}, {}, {"source": "other"}, {"source": ""}, {"partial": True}])
        by = self.recorded_name(person)
        before = self.read_cells()
        if rng.random() < 0.3:
            options |= {"choices": {rng.choice(sorted(file)): rng.choice(["file", "current"])}}
        plan, _ = load(self.store, by, self.as_csv(file), self.importer, **options)
        reported = {conflict.name for conflict in plan.conflicts}
        chosen = {name for name, side in options.get("choices", {}).items() if side == "file"}
        for (name, column), value in self.read_cells().items():
            old_value = before[name, column]
            if value == old_value:
                continue
            with guaranteed():
                assert value == file[name][column], "a value that is not in the file"
                was_seen = self.exported_states.get((file[name].get("revision"), column))
                is_others = self.changed_by.get((name, column), person) != person
                if name in chosen or was_seen == old_value or not is_others:
                    continue
                assert value not in self.earlier_values, "a change was reverted by default"
                assert name in reported or self.importer is ANONYMOUS, "a change was overwritten"


@pytest.mark.parametrize("seed", SEEDS)
def test_no_history_loses_a_change_without_a_conflict(store, seed):
    Office(store, seed).play()


def test_the_model_notices_an_import_without_the_guard(store, monkeypatch):
    monkeypatch.setattr(EditGuard, "protect", lambda _self, _history, _present, merged, _: merged)
    with pytest.raises(Violation):
        Office(store, 0).play()
