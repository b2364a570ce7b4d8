"""What durable functions store stays readable, and their names and keys stay the same."""

import hashlib
import json
from pathlib import Path

import msgspec
import pydantic

from coord.workers import App, Flow, Kit
from coord.workers.flows.digests import digest_of
from coord.workers.flows.history import entry_of
from coord.workers.flows.records import (
    SUSPENDED,
    Kind,
    Record,
    Status,
    decode_record,
    encode_record,
)
from coord.workers.flows.replay.loops import Progress
from coord.workers.jobs.fleet.functions import Parameters
from coord.workers.jobs.job import Attempt, Job, JobId, decode_job, encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import (
    FlowKeys,
    Mark,
    SentSignal,
    decode_signal,
    mark_of,
    marked,
)
from tests.workers.flows.releases import Releases


def test_records_signals_and_marks() -> None:
    record = Record(
        Kind.UNDO, Status.WAITING, 1, 2, 3, "a.py:4", b"d", 5, b"\x06", 7, "e", "k", "b"
    )
    stored = (
        b"\x9f\x08\x03\x01\x02\x03\xa6a.py:4\xc4\x01d\x05\xc4\x01\x06\x07\xa1e\xa1k\xa1b\xa0\xc2"
    )
    assert decode_record(stored) == decode_record(encode_record(record)) == record
    assert decode_signal(b"\x93\xc4\x01\xc3\xa3ann\x09") == SentSignal(b"\xc3", "ann", 9)
    job = b'{"name":"f","args":{"@flow":[1,2,3],"@flow.3":null},"checked":true}'
    assert encode_job(marked(Job("f"), Mark(1, 2, 3))) == job
    assert mark_of(decode_job(job) or Job("")) == Mark(1, 2, 3)


def test_the_names_of_families_and_the_hashes_of_arguments() -> None:
    keys = FlowKeys(Places(), JobId("q", "5" + "0" * 20))
    assert keys.family("0") == "@flow.aee116488a33a2ced538f456.0"
    assert digest_of(((1, {"b", "a"}), {"to": "ann"})).hex() == "1a298dd2b0328786"


def test_the_key_of_a_step() -> None:
    app = App()

    def tell(flow: Flow) -> str:
        return flow.key

    @app.job
    def order(flow: Flow) -> str:
        return flow.step(tell, flow)

    with Kit(app):
        handle = order.enqueue()
        said = f"{handle.id}/{handle.status().created_unix_ms}/0/0/tell#1"
        assert handle.result() == hashlib.sha256(said.encode()).hexdigest()[:32]


def test_arguments_without_a_sorted_form_are_compared_too() -> None:
    unusual = [{1: "a"}, {1: "b"}, {1: "a", "b": 2}, {1, "a"}, {2, "a"}, 2**70, 2**71]
    digests = {digest_of(((each,), {})) for each in unusual}
    assert len(digests - {b""}) == len(unusual)
    assert digest_of({1: "a", "b": 2}) == digest_of({"b": 2, 1: "a"})


def test_a_strict_step_refuses_arguments_that_it_cannot_compare() -> None:
    app = App()

    @app.job(max_attempts=1)
    def order(flow: Flow) -> int:
        endless: list[object] = []
        endless.append(endless)
        return flow.options(strict=True).step(len, endless)

    with Kit(app):
        assert "cannot be encoded to compare them" in order.enqueue().wait().cause


def test_a_worker_that_reads_only_an_earlier_format_leaves_a_job_alone(releases: Releases) -> None:
    releases.deploy("flow.wait('go')")
    args = releases.handle.status().job.args
    assert args == {"@flow": [1, 0, 1], "@flow.format3": None}
    assert "later version of coord" in Parameters(version=1, extra=True).fault(args)
    assert "later version of coord" in Parameters(version=1, journal_format=2).fault(args)
    assert Parameters(version=1, journal_format=3).fault(args) == ""


def test_the_order_of_a_set_in_a_model_does_not_change_its_digest() -> None:
    class Order(pydantic.BaseModel):
        weights: set[float]

    one, other = (Order(weights=set(each)) for each in ([1.0, 9.0], [9.0, 1.0]))
    assert list(one.weights) != list(other.weights)
    assert digest_of(one) == digest_of(other) != b""


def test_the_stored_format_of_step_attempts_is_stable() -> None:
    golden = json.loads((Path(__file__).parents[2] / "golden/step-attempts-1.json").read_text())
    record = Record(Kind.STEP, Status.FAILED, attempts=2, checkpoint="[3]", is_mistake=True)
    job = Job("f", failed_step=Attempt(2, "OSError", ended_unix_ms=9))
    assert decode_record(bytes.fromhex(golden["record"])) == record
    assert decode_job(golden["job"].encode()) == job
    assert encode_job(job).decode() == golden["job"]


def test_the_stored_format_of_a_steps_retry_time_is_stable() -> None:
    golden = (Path(__file__).parents[2] / "golden/step-attempts-level-3.json").read_text()
    stored = bytes.fromhex(json.loads(golden)["record"])
    record = Record(Kind.STEP, Status.WAITING, attempts=2, attempts_max=4, retry_until_unix_ms=9)
    assert decode_record(stored) == record
    fields = msgspec.msgpack.decode(stored)
    assert msgspec.msgpack.decode(encode_record(record))[: len(fields)] == fields


def test_the_stored_format_of_loop_progress_is_stable() -> None:
    golden = json.loads((Path(__file__).parents[2] / "golden/loop-progress-1.json").read_text())
    old, new = (Progress(2, b"i", [b"o"], b"f", is_saved_early=each) for each in (False, True))
    stored = [bytes.fromhex(golden[f"level {level}"]) for level in (1, 2)]
    assert [msgspec.msgpack.decode(each, type=Progress) for each in stored] == [old, new]
    assert msgspec.msgpack.encode(Progress(2, b"i", is_repeat=True)).hex() == golden["level 8"]


def test_a_suspension_keeps_the_arguments_that_differ_from_the_record(releases: Releases) -> None:
    golden = Path(__file__).parents[2] / "golden/suspension-arguments-1.json"
    stored = decode_record(bytes.fromhex(json.loads(golden.read_text())["record"]))
    assert stored is not None
    assert entry_of("order", SUSPENDED, stored, None).arguments == {"cents": 7, "currency": "EUR"}
    charge = "def charge(cents, currency): pass"
    for cents in (5, 7):
        releases.deploy(f"flow.step(charge, {cents}, 'EUR'); flow.wait('go')", charge)
    assert releases.records[SUSPENDED].arguments == stored.arguments
