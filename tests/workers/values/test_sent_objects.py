"""An object is validated once. Input is always validated, and cannot claim to be an object."""

import json
import sys
import threading
import uuid
import zlib
from collections import defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any

import msgspec
import pydantic
import pytest
from msgspec.structs import replace
from pydantic import BaseModel

from coord.errors import Misuse
from coord.workers import App, BadArguments, Flow, Kit, State
from coord.workers.flows.identity import Hasher
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fields import type_notes
from coord.workers.jobs.fields.type_notes import NOTE_HEADER, comparable_notes, notes_of
from coord.workers.jobs.lifecycle.durable import mark_of
from coord.workers.pipelines.building.pipeline_data import pipeline_from
from coord.workers.schedules.settings import settings_of, shown_settings
from coord.workers.values.note_reader import read_with_note

GOLDEN = Path(__file__).parents[2] / "golden/sent-objects-level-8.json"
HOURLY = "0 * * * *"
Cents = Annotated[int, pydantic.AfterValidator(lambda euros: euros * 100)]


class Price(BaseModel):
    cents: Cents


class TaxedPrice(BaseModel):
    cents: Cents
    tax: int = 0


class Upload(BaseModel):
    content: pydantic.Base64Bytes | None = None
    limit: int = pydantic.Field(0, gt=0)


@dataclass
class Charge:
    cents: int
    key: str = field(init=False)

    def __post_init__(self):
        self.key = uuid.uuid4().hex


def cents_of(price: Price) -> int:
    return price.cents


def note_of(app, value):
    return notes_of(app.job_type("cents_of").call(value).args)["price"]


@pytest.fixture
def app():
    type_notes.warn_of_lost_types.cache_clear()
    app = App()
    app.job(cents_of)
    return app


@pytest.fixture
def kit(app):
    with Kit(app, check_flows=False) as kit:
        yield kit


def run_job(app, job):
    return app.handle(app.jobs.enqueue("default", job)).result()


def last_result(app, kit):
    return app.handle(kit.jobs()[-1].id).result()


def test_a_dict_is_validated_once_and_an_object_never(app, kit):
    job = app.job_type("cents_of")
    assert [job.enqueue(each).result() for each in ({"cents": 5}, Price(cents=5))] == [500, 500]


def test_an_edit_that_keeps_the_checksum_is_validated(app, kit, monkeypatch, caplog):
    monkeypatch.setattr(zlib, "crc32", lambda _: 7)
    job = app.job_type("cents_of").call(Price(cents=5)).new_job(0).job
    assert run_job(app, job) == 500
    assert run_job(app, replace(job, args={"price": {"cents": 6}})) == 600
    assert "it was edited" in caplog.text


def test_a_note_without_the_hash_cannot_claim_an_object(app):
    checksum, root = type_notes.decode_note(note_of(app, Price(cents=5)))
    forged = type_notes._pack_note(checksum, replace(root, value_hash=b""))
    assert read_with_note(forged, {"cents": 500}, Price, "it").cents == 50_000


def test_a_class_with_other_fields_validates_the_value(app, monkeypatch, caplog):
    note = note_of(app, Price(cents=5))
    monkeypatch.setattr(sys.modules[__name__], "Price", TaxedPrice)
    assert read_with_note(note, {"cents": 500}, TaxedPrice, "it").cents == 50_000
    assert "the fields of TaxedPrice have changed" in caplog.text


@pytest.mark.parametrize("way", ["job", "schedule", "pipeline"])
def test_input_cannot_bring_a_note_in_a_header(app, kit, way):
    args = {"price": {"cents": 500}}
    headers = {NOTE_HEADER + "price": note_of(app, Price(cents=5))}
    if way == "job":
        call = Catalog(app).call("cents_of", args, {"headers": headers})
        app.jobs.enqueue("default", call.new_job(0).job)
    elif way == "schedule":
        app.schedule("daily", HOURLY, app.job_type("cents_of").call({"cents": 1}))
        app.schedules.edit("daily", args=args, headers=headers)
    else:
        call = {"name": "cents_of", "args": args, "tags": [f"@headers {json.dumps(headers)}"]}
        data = {"name": "line", "stages": [{"name": "only", "jobs": [call]}]}
        app.pipelines.start(pipeline_from(data, Catalog(app)))
    kit.advance(hours=1)
    assert last_result(app, kit) == 50_000


@pytest.mark.parametrize("read_settings", [settings_of, shown_settings])
def test_a_schedule_keeps_its_object_when_its_settings_are_saved_again(app, kit, read_settings):
    @app.job
    def store(upload: Upload, remark: str = "") -> list[object]:
        return [upload.content.decode(), upload.limit]

    app.schedule("daily", HOURLY, store.call(Upload(content=b"YWJjZA==")))
    settings = read_settings(app.schedules.find("daily").schedule)
    args = settings["args"] | {"remark": "edited"}
    app.schedules.edit("daily", args=args, headers=settings["headers"])
    kit.advance(hours=1)
    assert last_result(app, kit) == ["abcd", 0]


def test_sent_objects_do_not_make_two_definitions_differ(app):
    assert comparable_notes({"price": note_of(app, Price(cents=5))}) == {}


def test_the_types_of_a_dataclass_with_a_hook_are_still_checked(app):
    @app.job
    def pay(charge: Charge): ...

    with pytest.raises(BadArguments, match="Expected `int`, got `str`"):
        pay.call(Charge("five"))


def test_no_module_is_imported_for_a_stored_name(app, caplog):
    note = note_of(app, Price(cents=5))
    _, root = type_notes.decode_note(note)
    state = {"cents": (1, ("json.tool:main", None))}
    forged = type_notes.encode_note(
        replace(root, sent=replace(root.sent, state=state)), {"cents": 5}
    )
    sys.modules.pop("json.tool", None)
    assert read_with_note(forged, {"cents": 5}, Price, "it").cents == 500
    assert "json.tool" not in sys.modules
    assert "is not imported" in caplog.text


@dataclass
class Guarded(Charge):
    def __post_init__(self):
        super().__post_init__()
        self.lock = threading.Lock()


class Connected(Price):
    _lock: Any = None

    @pydantic.model_validator(mode="after")
    def connect(self):
        self._lock = threading.Lock()
        return self


def test_an_attribute_that_cannot_be_stored_is_created_again(app, kit):
    @app.job
    def use(charge: Guarded, price: Connected) -> list[object]:
        with charge.lock, price._lock:
            return [charge.key, price.cents]

    charge = Guarded(5)
    assert use.enqueue(charge, Connected(cents=5)).result() == [charge.key, 500]


class Folder(BaseModel):
    size: Cents
    children: list["Folder"] = []
    owner: Any = pydantic.Field(None, exclude=True)
    _parent: Any = None

    @pydantic.model_validator(mode="after")
    def link(self):
        for child in self.children:
            child._parent = child.owner = self
        return self


@dataclass
class Branch:
    size: int
    children: list["Branch"] = field(default_factory=list)

    def __post_init__(self):
        self.size *= 100
        for child in self.children:
            child._parent = child.owner = self


@pytest.mark.parametrize("cls", [Folder, Branch])
def test_children_point_to_their_parent_on_arrival(app, kit, cls, monkeypatch):
    # If SQLModel is imported, coord searches each value for its tables.
    monkeypatch.setitem(sys.modules, "sqlmodel", sys.modules.get("sqlmodel"))

    @app.job
    def walk(root: cls) -> list[object]:
        (child,) = root.children
        (leaf,) = child.children
        links = [child._parent is root, child.owner is root, leaf._parent is child]
        return [all(links), root.size, child.size, leaf.size]

    tree = cls(size=1, children=[cls(size=2, children=[cls(size=3)])])
    assert walk.enqueue(tree).result() == [True, 100, 200, 300]


@dataclass
class Ledger:
    charges: list[Charge]

    def __post_init__(self):
        self.key = uuid.uuid4().hex
        self.by_key = {charge.key: charge for charge in self.charges}
        self.selected = None


def test_an_index_has_the_objects_of_its_list_on_arrival(app, kit):
    @app.job
    def read(ledger: Ledger) -> list[object]:
        (charge,) = ledger.charges
        return [ledger.by_key[charge.key] is charge, ledger.key, ledger.selected.key]

    ledger = Ledger([Charge(5)])
    ledger.selected = ledger.charges[0]  # which no constructor repeats
    assert read.enqueue(ledger).result() == [True, ledger.key, ledger.selected.key]


class Settings(dict):
    def describe(self):
        return sorted(self)


@dataclass
class Window(Charge):
    def __post_init__(self):
        super().__post_init__()
        self.latest = deque(maxlen=3)
        self.prices = defaultdict(lambda: 5)
        self.settings = [Settings(unit="cents")]


def test_containers_that_an_object_has_created_keep_their_behaviour(app, kit):
    @app.job
    def use(window: Window) -> list[object]:
        settings = window.settings[0].describe()
        return [window.key, window.latest.maxlen, window.prices["new"], settings]

    window = Window(5)
    assert use.enqueue(window).result() == [window.key, 3, 5, ["unit"]]


def test_a_time_that_was_valid_at_the_enqueue_arrives(app, kit):
    deadline = {"has_passed": False}

    def check(moment):
        assert not deadline["has_passed"]
        return moment

    @app.job
    def remind(at: Annotated[datetime, pydantic.AfterValidator(check)]) -> int:
        return at.year

    handle = remind.enqueue(datetime(2031, 1, 2, tzinfo=UTC))
    deadline["has_passed"] = True
    assert handle.result() == 2031


def test_a_validator_that_meets_another_shape_refuses_the_argument(app):
    @app.job
    def tag(
        words: Annotated[list[str], pydantic.BeforeValidator(lambda text: text.split(","))],
    ): ...

    with pytest.raises(BadArguments, match="'words': a validator raised AttributeError"):
        tag.call(["a"])


class NanoTimestamp(datetime):
    nanosecond = 5


def test_a_time_that_would_be_rounded_is_refused(app):
    @app.job
    def take(at: datetime): ...

    with pytest.raises(BadArguments, match="whole microseconds"):
        take.call(NanoTimestamp(2031, 1, 2))


def test_a_child_with_a_new_key_at_each_validation_is_enqueued_once(app):
    keys = []

    @app.job
    def pay(charge: Charge) -> None:
        keys.append(charge.key)

    @app.job
    def order(flow: Flow, charge: Charge) -> None:
        pay.enqueue(charge).result()
        flow.sleep(hours=1)

    charge = Charge(5)
    with Kit(app) as kit:  # which checks that the function is deterministic
        handle = order.enqueue(charge)
        kit.advance(hours=1)
        assert (handle.status().state, keys) == (State.DONE, [charge.key])


def test_a_dict_that_becomes_another_object_at_each_validation_is_enqueued_once(app):
    payments = []

    @app.job
    def pay(charge: Charge) -> None:
        payments.append(charge.cents)

    @app.job
    def order(flow: Flow) -> None:
        pay.enqueue({"cents": 5, "key": ""}).result()
        flow.sleep(hours=1)

    with Kit(app) as kit:
        handle = order.enqueue()
        kit.advance(hours=1)
        assert (handle.status().state, payments) == (State.DONE, [5])


def test_a_durable_function_restores_the_result_of_a_child_in_every_replay(app, kit):
    readings = set()

    @app.job
    def quote() -> Price:
        return Price(cents=5)

    @app.job
    def order(flow: Flow) -> None:
        readings.add(quote.enqueue().result().cents)
        flow.sleep(hours=1)
        flow.wait("never")

    handle = order.enqueue()
    kit.run()
    kit.advance(hours=1)
    assert (readings, mark_of(handle.status().job).format) == ({500}, 5)


def test_journals_identify_the_newly_supported_types_as_before():
    class Duration(timedelta):
        pass

    for first, second in [
        (deque([1]), deque([2])),
        (IPv4Address(1), IPv4Address(2)),
        (Duration(1), Duration(2)),
    ]:
        assert Hasher().parts({"value": first}) == Hasher().parts({"value": second})


def test_a_signal_that_cannot_be_kept_is_refused(app, kit):
    with pytest.raises(Misuse, match="whole microseconds"):
        app.job_type("cents_of").enqueue(Price(cents=1)).signal("go", NanoTimestamp(2031, 1, 2))


def test_stored_objects_stay_readable():
    golden = json.loads(GOLDEN.read_text())
    plain = msgspec.msgpack.decode(bytes.fromhex(golden["plain"]))
    charge, upload, price = read_with_note(
        golden["note"], plain, tuple[Charge, Upload, Price], "it"
    )
    assert (charge.key, price.cents) == (plain[0]["key"], 500)
    assert (upload.content, upload.limit, upload.model_fields_set) == (b"abcd", 0, {"content"})
