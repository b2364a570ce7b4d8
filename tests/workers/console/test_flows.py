"""The console resolves suspensions, and encrypts what it sends to durable functions."""

import base64

import pytest

from coord.workers import App, Encryption
from coord.workers.codecs.sealing import unseal
from coord.workers.flows.records import SUSPENDED, Kind, Record, Status, encode_record
from coord.workers.flows.steps import encode_value
from coord.workers.flows.store import FlowStore
from coord.workers.jobs.durable import Mark, decode_signal, marked
from coord.workers.jobs.job import Job
from coord.workers.jobs.states import State
from tests.workers.console.conftest import Browser

pytestmark = pytest.mark.integration


def waiting(browser: Browser, args: dict[str, object], name: str, record: Record) -> str:
    """Store a durable job with one record, and return its id."""
    job = marked(Job("order", args, due_unix_ms=1 << 42), Mark(1, 0, 1, 2))
    job_id = str(browser.call(lambda: browser.jobs.enqueue("default", job)))
    key = browser.jobs.places.flows + f"{job_id}/record/{name}".encode()
    browser.call(lambda: browser.jobs.client.put(key, encode_record(record)))
    return job_id


def test_a_suspension_is_resolved(browser: Browser) -> None:
    record = Record(Kind.SUSPENSION, Status.WAITING, value=encode_value("@resolved.1"), hint=b"new")
    job_id = waiting(browser, {}, SUSPENDED, record)
    path = f"/api/jobs/{job_id}"
    assert browser.get(path)["journal"]["is_suspended"]
    browser.post(f"{path}/resolve", 400, choice="maybe")
    assert "does not resolve" in str(browser.post(f"{path}/resolve", 409, choice="same"))
    browser.post(f"{path}/resolve", choice="new")
    view = browser.call(lambda: FlowStore(browser.jobs.client, browser.jobs.places).view(job_id))
    assert (view.found.state, view.records["@resolved.1"].note) == (State.READY, "new")


def test_values_for_an_encrypted_job_are_encrypted_or_refused(browser: Browser) -> None:
    app = App(codecs=[Encryption({1: base64.b64encode(bytes(range(32))).decode()})])
    app.job(name="order")(lambda customer: None)
    assert app.codecs is not None
    args = app.codecs.encode_args("order", {"customer": "ann"})
    record = Record(Kind.SIGNAL, Status.WAITING, occurrence=1)
    path = f"/api/jobs/{waiting(browser, args, '0/@wait.iban#1', record)}"
    for application, status in ((None, 400), (app, 200)):
        browser.http.app._application.state.application = application
        browser.post(f"{path}/signal", status, signal="iban", value="DE00 1234")
        browser.post(f"{path}/answer", status, step="iban", value="DE00 1234")
    kvs = browser.call(lambda: browser.jobs.client.get(browser.space, prefix=True)).kvs
    assert not [kv.key for kv in kvs if b"DE00 1234" in kv.value]
    (sent,) = (decode_signal(kv.value) for kv in kvs if b"/signal/" in kv.key)
    assert sent is not None
    assert unseal(app.codecs, sent.value) == encode_value("DE00 1234")
