"""What type notes leave unchanged, what they refuse, and when coord warns instead."""

import enum
import os
import random
import sys
from dataclasses import dataclass
from datetime import date
from pathlib import Path

import attrs
import msgspec
import pytest
from msgspec.structs import replace
from pydantic import BaseModel

from coord.protocol.limits import VALUE_BYTES_MAX
from coord.workers import App, Context, Encryption, Flow, Hooks, Kit, PipelineBuilder, State, Unique
from coord.workers.codecs.type_notes import read_argument_notes
from coord.workers.flows import base
from coord.workers.jobs.fields.type_notes import TypeNode, encode_note, warn_of_lost_types
from coord.workers.jobs.job import RESULT_BYTES_MAX, decode_job, decode_outcome, encode_job
from coord.workers.jobs.lifecycle.durable import SIGNAL_BYTES_MAX, decode_signal, mark_of
from coord.workers.values.note_reader import UNREAD, read_with_note

GOLDEN = Path(__file__).parents[2] / "golden/type-notes-level-7.json"
KEY = {1: bytes(32)}


class Approved(BaseModel):
    by: str


class Rejected(BaseModel):
    by: str
    is_final: bool = True


@dataclass
class Stranger:
    by: str


Decision = Approved | Rejected
NO = Rejected(by="ann")
PLAIN_NO = {"by": "ann", "is_final": True}


class Similar(BaseModel):
    by: str
    is_final: bool = False


def describe(decision: Similar | Rejected) -> str:
    return type(decision).__name__


@pytest.fixture(autouse=True)
def _forget_warnings():
    warn_of_lost_types.cache_clear()


@pytest.fixture
def app():
    return App()


def run_edited(app, edit):
    """Return the result of a job that was changed after it was built."""
    new = app.job(describe).call(NO).new_job(0)
    with Kit(app):
        return app.handle(app.jobs.enqueue(new.queue, edit(new.job))).result()


def test_a_note_changes_nothing_else_about_a_job(app):
    job = app.job(unique=Unique(), limits=["by.{decision[by]}"])(describe)
    noted = job.call(NO).new_job(1).job
    assert noted._type_notes
    assert replace(noted, _type_notes={}) == job.call(PLAIN_NO).new_job(1).job
    assert dict(noted) == dict(job.call(PLAIN_NO).new_job(1).job)


def test_values_that_their_annotation_restores_get_no_note(app):
    @app.job
    def take(text: str | None, rows: list[dict[str, int]], model: Approved, data: Stranger): ...

    call = take.call("a", [{"b": 1}], Approved(by="c"), Stranger("d"))
    assert b"_type" not in encode_job(call.new_job(0).job)


def test_an_edited_argument_loses_its_note_with_a_warning(app, caplog):
    edited = {"decision": PLAIN_NO | {"by": "bo"}}
    assert run_edited(app, lambda job: replace(job, args=edited)) == "Similar"
    assert "describe: argument 'decision' may not keep its class" in caplog.text
    assert "it was edited" in caplog.text


@pytest.mark.parametrize("note", ["", "m!", "mAAAA", "zAAAA", "later format"])
def test_a_damaged_note_is_ignored_with_a_warning(app, caplog, note):
    assert run_edited(app, lambda job: replace(job, _type_notes={"decision": note})) == "Similar"
    assert "cannot be read" in caplog.text


@pytest.mark.parametrize("name", ["this:Zen", f"{__name__}:Stranger", "pathlib:Path"])
def test_a_note_cannot_import_or_choose_a_class_outside_the_annotation(caplog, name):
    note = encode_note(TypeNode(name), PLAIN_NO)
    assert read_with_note(note, PLAIN_NO, Decision, "it") is UNREAD
    assert "this" not in sys.modules
    assert "the annotation does not allow that class" in caplog.text


def test_the_chosen_class_is_validated(caplog):
    plain = {"by": "ann", "is_final": "a secret"}
    note = encode_note(TypeNode(f"{__name__}:Rejected"), plain)
    assert read_with_note(note, plain, Decision, "it") is UNREAD
    assert "does not accept the stored value" in caplog.text
    assert "secret" not in caplog.text


def test_a_class_that_has_moved_is_found_and_an_unknown_one_affects_only_itself(caplog):
    plain = [PLAIN_NO, PLAIN_NO]
    note = encode_note(TypeNode("list", [TypeNode("a:Gone"), TypeNode("old:Rejected")]), plain)
    read = read_with_note(note, plain, list[Similar | Rejected], "it")
    assert list(map(type, read)) == [Similar, Rejected]
    assert "sent with a Gone" in caplog.text


def test_a_class_that_the_annotation_does_not_allow_is_reported_once(app, caplog):
    @app.job
    def take(decisions: list[Approved]) -> Approved:
        return Stranger("bo")

    with Kit(app):
        for _ in range(2):
            assert take.enqueue([Stranger("ann")]).result() == Approved(by="bo")
    assert [message.partition(", ")[0] for message in caplog.messages] == [
        "job take: argument 'decisions' has a Stranger",
        "job take: the result has a Stranger",
    ]


@dataclass
class Visit:
    day: date


@dataclass
class HostedVisit(Visit):
    host: "OnlyForTypeCheckers | None" = None  # noqa: F821


def test_a_subclass_with_an_unresolved_annotation_keeps_the_types_of_its_base(app, caplog):
    visit = HostedVisit(date(2031, 1, 2))

    @app.job
    def check(given: Visit, path: os.PathLike) -> bool:
        return given == visit

    with Kit(app):
        assert check.enqueue(visit, Path("a")).result()
    assert caplog.messages == []


def test_a_text_enum_still_arrives_as_text_where_text_is_expected(app):
    colours = enum.Enum("Colour", {"RED": "red"}, type=str)

    @app.job
    def paint(flow: Flow, first: str) -> str:
        return f"{first} {flow.wait('second', str)}"

    with Kit(app):
        handle = paint.enqueue(colours.RED)
        handle.signal("second", colours.RED)
        assert handle.result() == "red red"


def test_notes_survive_hooks_batches_spawns_and_positional_parameters():
    class AddsTenant(Hooks):
        def before_enqueue(self, call):
            return attrs.evolve(call, args={**call.args, "tenant": "t"})

    app = App(hooks=[AddsTenant()])
    received = []

    @app.job
    async def take(decision: Similar | Rejected, /, tenant: str = "") -> None:
        received.append(type(decision))

    def item(decision: Similar | Rejected, tenant: str = ""):
        return decision

    @app.batch(item, size=1, wait="1ms")
    def echo(items: list[object]) -> list[Similar | Rejected]:
        return items

    @app.job
    def spawner(ctx: Context, tenant: str = "") -> None:
        ctx.spawn(take.call(NO))

    builder = PipelineBuilder("spawning")
    builder.stage(spawner)()
    with Kit(app) as kit:
        app.enqueue_many([take.call(NO), take.call(Similar(**PLAIN_NO)), spawner.call()])
        app.pipelines.start(builder.build())
        assert echo.enqueue(NO).result() == NO
        kit.run()
    assert received == [Rejected, Similar, Rejected, Rejected]


def test_results_that_are_too_large_for_a_job_keep_their_classes_in_later_stages(app):
    @app.job
    def make(number: int) -> Similar | Rejected:
        return Rejected(by=str(number) * 400_000)

    @app.job
    def count(decisions: list[Similar | Rejected]) -> int:
        return sum(type(decision) is Rejected for decision in decisions)

    builder = PipelineBuilder("large")
    builder.stage(count)(builder.calls("make", map(make.call, range(3))).results())
    with Kit(app) as kit:
        pipeline = app.pipelines.start(builder.build())
        kit.run()
        assert list(app.pipelines.results(pipeline, "count")) == [3]


def test_a_result_without_room_for_its_note_is_kept_with_a_warning(app, caplog):
    @app.job
    def make() -> Decision:
        return Rejected(by="x" * (RESULT_BYTES_MAX - 30))

    with Kit(app):
        assert make.enqueue().wait().state is State.DONE
    assert "too close to the size limit" in caplog.text


def fill_with_decisions(size_bytes, encode):
    """Return decisions whose plain form has about this size, and whose note has some KB."""
    rng = random.Random(1)
    decisions = [rng.choice((Similar, Rejected))(by="") for _ in range(10_000)]
    used_bytes = len(encode([decision.model_dump() for decision in decisions]))
    decisions[0].by = "x" * (size_bytes - used_bytes)
    return decisions


def test_an_argument_without_room_for_its_note_is_sent_with_a_warning(app, caplog):
    @app.job
    def count(decisions: list[Similar | Rejected]) -> int:
        return len(decisions)

    with Kit(app):
        handle = count.enqueue(fill_with_decisions(VALUE_BYTES_MAX - 1500, msgspec.json.encode))
        assert handle.result() == 10_000
    assert "'decisions' may not keep its class" in caplog.text
    assert "too close to the size limit" in caplog.text


def test_a_signal_without_room_for_its_note_is_sent_with_a_warning(app, caplog):
    @app.job
    def count(flow: Flow) -> int:
        return len(flow.wait("decisions", list))

    with Kit(app):
        handle = count.enqueue()
        handle.signal(
            "decisions", fill_with_decisions(SIGNAL_BYTES_MAX - 100, msgspec.msgpack.encode)
        )
        assert handle.result() == 10_000
    assert "too close to the size limit" in caplog.text


def test_encryption_hides_the_class_and_the_length_of_its_name():
    app = App(codecs=[Encryption(KEY)])
    job = app.job(describe)
    notes = [
        job.call(value).new_job(0).job._type_notes["decision"] for value in (NO, Similar(by=""))
    ]
    assert all(note.startswith("@encoded(aes-gcm.1)") for note in notes)
    assert len(notes[0]) == len(notes[1])


def test_required_encryption_ignores_a_note_without_the_key(caplog):
    forged = {"decision": encode_note(TypeNode(f"{__name__}:Rejected"), PLAIN_NO)}
    app = App(codecs=[Encryption(KEY, required=True)])
    new = app.job(describe).call(PLAIN_NO).new_job(0)
    with Kit(app):
        job_id = app.jobs.enqueue(new.queue, replace(new.job, _type_notes=forged))
        assert app.handle(job_id).result() == "Similar"
    assert "cannot be read" in caplog.text


@pytest.mark.parametrize("is_pipeline", [False, True])
def test_an_encrypted_schedule_changes_only_when_its_class_does(is_pipeline):
    app = App(codecs=[Encryption(KEY)])
    job = app.job(describe)

    def declare(value):
        builder = PipelineBuilder("line")
        builder.stage(job)(value)
        app.schedule("daily", "0 0 * * *", builder.build() if is_pipeline else job.call(value))
        return len(app.schedules.history("daily"))

    with Kit(app):
        assert [declare(NO), declare(NO), declare(Similar(**PLAIN_NO))] == [1, 1, 2]


def test_the_outcome_keeps_the_notes_for_a_copy_of_the_job(app):
    job = app.job(describe)
    with Kit(app):
        outcome = job.enqueue(NO).wait()
    assert read_argument_notes(None, outcome) == job.call(NO).new_job(0).job._type_notes


@pytest.mark.parametrize("is_begun_without_notes", [False, True])
def test_a_durable_function_keeps_its_first_reading(
    app, monkeypatch, caplog, is_begun_without_notes
):
    readings = set()

    @app.job
    def child() -> Rejected:
        return NO

    @app.job
    def parent(flow: Flow, decision: Similar | Rejected) -> None:
        readings.add((describe(decision), len(child.enqueue().result().model_fields_set)))
        flow.wait("go")
        flow.sleep(days=1)

    with Kit(app) as kit:
        handle = parent.enqueue(NO)
        with monkeypatch.context() as patch:
            if is_begun_without_notes:  # as by a worker of 0.10.0
                patch.setattr(base, "with_first_arguments", lambda _run, body, _read_notes: body)
            kit.run()
        handle.signal("go")
        kit.run()
        assert mark_of(handle.status().job).format == (3 if is_begun_without_notes else 4)
    assert readings == {("Similar", 2) if is_begun_without_notes else ("Rejected", 1)}
    assert ("below format level 7" in caplog.text) is is_begun_without_notes


def test_stored_notes_stay_readable():
    stored = msgspec.json.decode(GOLDEN.read_bytes(), type=dict[str, msgspec.Raw])
    job = decode_job(bytes(stored["job"]))
    outcome = decode_outcome(bytes(stored["outcome"]))
    signal = decode_signal(msgspec.json.decode(stored["signal"], type=bytes))
    assert (mark_of(job).format, mark_of(job).reads_type_notes) == (4, True)
    for note, plain, count in [
        (job._type_notes["decisions"], job.args["decisions"], 1),
        (outcome._type_note, msgspec.json.decode(outcome.result), 9),  # which is compressed
        (msgspec.msgpack.decode(signal.type_note), msgspec.msgpack.decode(signal.value), 1),
    ]:
        read = read_with_note(note, plain, list[Similar | Rejected], "it")
        assert [(type(each), each.model_fields_set) for each in read] == [
            (Rejected, {"by"})
        ] * count
