"""Private attributes and excluded fields are not stored. What would change is refused."""

import base64
import random
import re
import threading
import zlib
from contextlib import suppress
from dataclasses import dataclass
from typing import Annotated, Any

import pydantic
import pytest
from pydantic import BaseModel, Field, PrivateAttr

from coord.errors import Misuse
from coord.workers import (
    App,
    BadArguments,
    Flow,
    JobFailed,
    Kit,
    NotKept,
    PipelineBuilder,
    State,
    StepFailed,
)
from coord.workers.jobs.lifecycle.durable import mark_of
from coord.workers.testing.kit_world import Stuck
from coord.workers.values.note_writer import NoteWriter
from tests.workers.values.sending import WAYS, annotated, send_in_all_ways

MARKER = "marker-of-a-secret"
Cents = Annotated[int, pydantic.AfterValidator(lambda euros: euros * 100)]


class Invoice(BaseModel):
    cents: Cents
    token: str = Field(default_factory=lambda: MARKER, exclude=True)
    _key: str = PrivateAttr(default_factory=lambda: MARKER)
    _label: str = ""

    @pydantic.model_validator(mode="after")
    def label(self):
        self._label = f"{self.cents} cents"
        return self


class Envelope(BaseModel):
    anything: dict[str, Any]


class Client(BaseModel):
    name: str
    _key: str = ""

    def __init__(self, **fields):
        super().__init__(**fields)
        self._key = MARKER


class Mail(BaseModel):
    lines: list[str]
    _key: str = ""

    def model_post_init(self, context):
        self.lines.append("Regards")


@dataclass
class Batch:
    names: list

    def __post_init__(self):
        self.lock = threading.Lock()
        self.names.append("last")


class Login(BaseModel):
    password: str = Field("", exclude=True)


@dataclass
class Report:
    size: int

    def __post_init__(self):
        self.rows = random.Random(1).randbytes(self.size)


def reveals(data, depth=3):
    """Tell whether the marker is in some bytes, also below Base64 and compression."""
    if MARKER.encode() in data or not depth:
        return MARKER.encode() in data
    inner = [
        base64.b64decode(word[skipped:][: (len(word) - skipped) // 4 * 4])
        for word in re.findall(rb"[A-Za-z0-9+/]{24,}", data)
        for skipped in range(4)
    ]
    for start in re.finditer(rb"x\x9c", data):
        with suppress(zlib.error):
            inner.append(zlib.decompressobj().decompress(data[start.start() :]))
    return any(reveals(each, depth - 1) for each in inner)


def store_reveals(kit):
    return any(reveals(kv.value) for kv in kit.client.get("coord/", prefix=True).kvs)


@pytest.mark.parametrize("is_nested", [False, True])
def test_private_attributes_fit_the_fields_that_were_sent(tmp_path, caplog, is_nested):
    invoice = Invoice(cents=5)
    value = Envelope(anything={"it": invoice}) if is_nested else invoice
    received = send_in_all_ways(type(value), value, tmp_path)
    for way in WAYS:
        got = received[way].anything["it"] if is_nested else received[way]
        assert (got.cents, got._label, got._key, got.token) == (500, "500 cents", MARKER, MARKER)
    assert [record.message for record in caplog.records if record.levelname != "INFO"] == []


@pytest.mark.parametrize("is_nested", [False, True])
def test_code_that_creates_private_attributes_cannot_extend_a_field(tmp_path, is_nested):
    mail = Mail(lines=["Hello"])
    value = Envelope(anything={"it": mail}) if is_nested else mail
    received = send_in_all_ways(type(value), value, tmp_path)
    lines = {way: (got.anything["it"] if is_nested else got).lines for way, got in received.items()}
    assert lines == {key: ["Hello", "Regards"] for key in WAYS}


def test_code_that_creates_a_lock_cannot_extend_a_field(tmp_path):
    ways = ("argument", "result", "schedule", "stage result")  # a journal cannot store a lock
    received = send_in_all_ways(Batch, Batch(["first"]), tmp_path, ways=ways)
    names = {way: received[way].names for way in ways}
    assert names == {key: ["first", "last"] for key in ways}


@pytest.mark.parametrize(
    "value", [Invoice(cents=5), Envelope(anything={"it": [Invoice(cents=5)]}), Client(name="a")]
)
def test_no_argument_result_or_signal_stores_a_private_attribute(value):
    app = App()
    hint = type(value)
    readings = []

    def echo(given):
        return given

    def parent(flow: Flow, given) -> None:
        signal = flow.wait("it", hint)
        result = child.enqueue(given).result()
        readings.append([given, signal, result] == [value] * 3)
        flow.sleep(hours=1)
        flow.wait("never")

    child = app.job(annotated(echo, given=hint, **{"return": hint}))
    job = app.job(annotated(parent, given=hint))
    with Kit(app) as kit:
        app.schedule("daily", "0 0 1 1 *", child.call(value))
        handle = job.enqueue(value)
        handle.signal("it", value)
        assert not store_reveals(kit)
        kit.advance(hours=1)
        assert not store_reveals(kit)
        assert mark_of(handle.status().job).format == 6
    assert len(readings) > 1
    assert all(readings)


def test_a_journal_with_a_restored_model_has_format_6():
    app = App()

    @app.job
    def order(flow: Flow, invoice: Invoice) -> None:
        with suppress(StepFailed):
            flow.options(max_attempts=1).step(fail_twice)
        flow.wait("never")

    def fail_twice() -> None:
        raise ExceptionGroup("both", [ConnectionError(), TimeoutError()])

    with Kit(app) as kit:
        handle = order.enqueue(Invoice(cents=5))
        kit.run()
        assert mark_of(handle.status().job).format == 6


def test_the_result_of_a_step_keeps_its_private_attributes():
    app = App()

    def make() -> Invoice:
        return Invoice(cents=5)

    @app.job
    def order(flow: Flow) -> None:
        flow.step(make)
        flow.wait("never")

    with Kit(app) as kit:
        handle = order.enqueue()
        kit.run()
        assert store_reveals(kit)
        assert mark_of(handle.status().job).format == 3


@pytest.mark.parametrize("is_nested", [False, True])
def test_an_excluded_field_with_another_value_is_refused(is_nested):
    app = App()
    login = Login(password="secret")
    value = Envelope(anything={"it": login}) if is_nested else login
    hint = type(value)
    take = app.job(name="take")(annotated(lambda given: None, given=hint))
    make = app.job(name="make")(annotated(lambda: value, **{"return": hint}))
    problem = r"Login\.password has exclude=True"
    with Kit(app, check_failures=False):
        with pytest.raises(BadArguments, match=problem):
            take.enqueue(value)
        handle = make.enqueue()
        with pytest.raises(Misuse, match=problem):
            handle.signal("it", value)
        with pytest.raises(NotKept, match=problem):
            handle.result()


def test_a_replay_does_not_refuse_a_call_that_an_earlier_release_has_recorded(monkeypatch):
    app = App()

    @app.job
    def log_in(login: Login) -> None: ...

    @app.job
    def order(flow: Flow) -> None:
        log_in.enqueue(Login(password="secret")).result()
        flow.sleep(hours=1)

    with Kit(app, check_flows=False) as kit:
        with monkeypatch.context() as patch:
            patch.setattr(NoteWriter, "_check_excluded_fields", lambda *_: [])
            handle = order.enqueue()
            kit.run()
        kit.advance(hours=1)
        assert handle.status().state is State.DONE
        with pytest.raises(Stuck, match="has exclude=True"):
            order.enqueue().result()


def test_an_object_without_room_for_its_note_is_refused():
    app = App()

    @app.job
    def copy(report: Report, size: int = 1) -> Report:
        return Report(size)

    with Kit(app):
        with pytest.raises(Misuse, match="'report' is too large for a job"):
            copy.enqueue(Report(900_000))
        with pytest.raises(Misuse, match="too large for a schedule or a pipeline"):
            app.schedule("daily", "0 0 * * *", copy.call(Report(20_000)))
        builder = PipelineBuilder("line")
        with pytest.raises(Misuse, match="too large for a schedule or a pipeline"):  # noqa: PT012
            builder.stage(copy)(Report(20_000))
            builder.build()
        handle = copy.enqueue(Report(1), 900_000)
        with pytest.raises(Misuse, match="too large for a signal"):
            handle.signal("it", Report(900_000))
        with pytest.raises(JobFailed, match="too large for a result"):
            handle.result()


def test_a_stage_passes_on_an_object_whose_note_is_too_large_for_a_header():
    app = App()

    @app.job
    def make() -> Report:
        report = Report(30_000)
        report.rows += b"edited"
        return report

    @app.job
    def read(report: Report) -> bool:
        return report.rows.endswith(b"edited")

    builder = PipelineBuilder("line")
    builder.stage(read)(builder.stage(make)().result())
    with Kit(app) as kit:
        pipeline = app.pipelines.start(builder.build())
        kit.run()
        assert list(app.pipelines.results(pipeline, "read")) == [True]
