"""Typed arguments when a schedule is edited, a pipeline is corrected, or a class is renamed."""

import sys
from dataclasses import dataclass

import attrs
import pytest
from pydantic import BaseModel

from coord.workers import (
    App,
    Context,
    Cron,
    Encryption,
    Hooks,
    Job,
    Kit,
    Pipeline,
    Schedule,
    Stage,
    listed,
)
from coord.workers.jobs.fields.type_notes import (
    TypeNode,
    encode_note,
    notes_in_headers,
    warn_of_lost_types,
)
from coord.workers.values.note_reader import read_with_note

HOURLY = "0 * * * *"
PLAIN_AND_ENCRYPTED = pytest.mark.parametrize("valves", ["plain", "encrypted"], indirect=True)


class Open(BaseModel):
    valve: int


class Close(BaseModel):
    valve: int


class Climate(BaseModel):
    heat: int = 20
    light: int = 5


@dataclass
class Payment:
    cents: int


@dataclass
class Refund(Payment):
    pass


class Valves(Hooks):
    """An application that records the arguments of its jobs and the headers that it sees."""

    def __init__(self, codecs):
        self.app = App(codecs=codecs, hooks=[self])
        self.seen = []
        self.headers = set()

        @self.app.job(name="move")
        def move(ctx: Context, command: Open | Close, remark: str = "") -> None:
            self.seen.append(command)
            self.headers.update(ctx.headers)

        @self.app.job(name="move_slowly", headers={"speed": "low"})
        def move_slowly(ctx: Context, command: Open | Close) -> None:
            move(ctx, command)

        @self.app.job(name="tune")
        def tune(climate: Climate) -> None:
            self.seen.append(climate.model_dump(exclude_unset=True))

        @self.app.job(name="book")
        def book(ctx: Context, entry: Payment) -> None:
            self.seen.append(entry)
            if len(self.seen) == 1:
                ctx.spawn(book.call(Payment(entry.cents)))

        self.move = move
        self.tune = tune
        self.book = book

    def before_enqueue(self, call):
        self.headers.update(call.options.headers)
        return attrs.evolve(call, options=attrs.evolve(call.options, headers={"trace": "1"}))

    def declare(self, command, **settings):
        self.app.schedule("valve", HOURLY, self.move.call(command), **settings)

    def edit(self, **args):
        self.app.schedules.edit("valve", args=args)

    def next_run(self):
        self.seen.clear()
        self.kit.advance(hours=1)
        return self.seen

    def stored(self):
        return self.app.schedules.find("valve").schedule

    def pipeline(self, command):
        return Pipeline("valves", (Stage("move", listed(self.move.call(command))),))


@pytest.fixture
def valves(request):
    warn_of_lost_types.cache_clear()
    is_encrypted = getattr(request, "param", "") == "encrypted"
    valves = Valves([Encryption({1: bytes(32)}, required=True)] if is_encrypted else [])
    with Kit(valves.app) as valves.kit:
        yield valves


@PLAIN_AND_ENCRYPTED
def test_an_edit_keeps_the_class_of_the_object_that_it_is_given(valves, caplog):
    valves.declare(Open(valve=1))
    for command in (Close(valve=1), Open(valve=1), Close(valve=2)):
        valves.edit(command=command)
        assert valves.next_run() == [command]
    valves.edit(remark="leaks")
    valves.app.schedules.duplicate("valve", "copy", args={"command": Close(valve=3)})
    assert sorted(valves.next_run(), key=repr) == [Close(valve=2), Close(valve=3)]
    assert not caplog.messages


def test_an_edit_can_set_the_unset_fields(valves):
    valves.app.schedule("valve", HOURLY, valves.tune.call(Climate(heat=22)))
    valves.edit(climate=Climate(heat=22, light=5))
    assert valves.next_run() == [{"heat": 22, "light": 5}]


@PLAIN_AND_ENCRYPTED
def test_an_edit_as_json_deletes_the_note_with_a_warning(valves, caplog):
    valves.declare(Close(valve=1))
    valves.edit(command={"valve": 1})
    assert (valves.next_run(), caplog.messages) == ([Close(valve=1)], [])
    valves.edit(command={"valve": 2})
    assert "argument 'command' was edited as JSON" in caplog.text
    assert not notes_in_headers(valves.stored().job.headers)
    valves.app.schedules.undo("valve")
    assert valves.next_run() == [Close(valve=1)]


@PLAIN_AND_ENCRYPTED
def test_other_headers_and_another_function_keep_the_class(valves):
    valves.declare(Close(valve=1), headers={"house": "north"})
    assert valves.next_run() == [Close(valve=1)]
    valves.app.schedules.edit("valve", job="move_slowly")
    assert valves.next_run() == [Close(valve=1)]


def test_a_schedule_that_is_set_as_a_whole_keeps_the_class(valves):
    valves.app.schedules.set(Schedule("valve", Job("book", {"entry": Refund(5)}), Cron(HOURLY)))
    assert valves.next_run()[0] == Refund(5)


@PLAIN_AND_ENCRYPTED
def test_copying_a_manual_edit_into_the_source_gives_it_a_class(valves):
    valves.declare(Close(valve=1))
    valves.edit(command={"valve": 2})
    valves.declare(Close(valve=3))
    drift = valves.app.schedules.drift()["valve"]
    assert drift.conflicts == tuple(edit.field for edit in drift.edits) == ("args.command",)
    assert not notes_in_headers(valves.stored().job.headers)
    valves.declare(Close(valve=2))
    assert valves.next_run() == [Close(valve=2)]
    assert not any(drift.edits for drift in valves.app.schedules.drift().values())


def test_a_manual_change_of_class_conflicts_with_a_new_declared_value(valves):
    valves.declare(Open(valve=1))
    valves.edit(command=Close(valve=1))
    valves.declare(Open(valve=2))
    assert valves.app.schedules.drift()["valve"].conflicts == ("args.command",)
    assert valves.next_run() == [Close(valve=1)]


def test_the_first_declaration_with_a_note_does_not_conflict_with_an_older_edit(valves):
    valves.declare({"valve": 1})  # as 0.10.0 stores it
    valves.edit(command={"valve": 2})
    valves.declare(Close(valve=1))
    assert not valves.app.schedules.drift()["valve"].conflicts
    assert not notes_in_headers(valves.stored().job.headers)


def test_another_class_counts_as_other_arguments_for_dead_jobs(valves):
    versions = []
    for command in ({"valve": 1}, Open(valve=1), Close(valve=1)):
        valves.declare(command)
        versions.append(valves.stored())
    assert versions[0].starts_the_same(versions[1])
    assert not versions[1].starts_the_same(versions[2])


def test_jobs_and_hooks_neither_see_nor_remove_notes(valves):
    valves.declare(Close(valve=1))
    valves.app.pipelines.start(valves.pipeline(Close(valve=1)))
    assert valves.next_run() == [Close(valve=1)] * 2
    assert "trace" in valves.headers
    assert not notes_in_headers(dict.fromkeys(valves.headers, ""))


def test_a_spawned_job_does_not_inherit_the_class_of_an_argument(valves):
    valves.app.schedule("valve", HOURLY, valves.book.call(Refund(5)))
    assert valves.next_run() == [Refund(5), Payment(5)]


@PLAIN_AND_ENCRYPTED
def test_a_correction_of_only_a_class_restarts_the_stage(valves):
    @valves.app.job(max_attempts=1)
    def inspect() -> None:
        raise OSError

    def build(command):
        stages = (*valves.pipeline(command).stages, Stage("check", listed(inspect.call())))
        return Pipeline("valves", stages)

    run = valves.app.pipelines.start(build(Open(valve=1)))
    assert valves.next_run() == [Open(valve=1)]
    valves.app.pipelines.retry(run, definition=build(Open(valve=1)))
    assert valves.next_run() == []
    valves.app.pipelines.retry(run, definition=build(Close(valve=1)))
    assert valves.next_run() == [Close(valve=1)]

    run = valves.app.pipelines.start(build({"valve": 1}))  # as 0.10.0 stores it
    valves.next_run()
    valves.app.pipelines.retry(run, definition=build(Open(valve=1)))
    assert valves.next_run() == []


def test_a_renamed_class_is_found_through_an_alias(monkeypatch, caplog):
    monkeypatch.setattr(sys.modules[__name__], "Shut", Close, raising=False)
    note = encode_note(TypeNode(f"{__name__}:Shut"), {"valve": 1})
    assert read_with_note(note, {"valve": 1}, Open | Close, "it") == Close(valve=1)
    assert not caplog.messages


def test_a_renamed_model_keeps_its_unset_fields():
    plain = {"heat": 22, "light": 5}
    note = encode_note(TypeNode("gone:Weather", unset=("light",)), plain)
    assert read_with_note(note, plain, Climate | None, "it").model_fields_set == {"heat"}
