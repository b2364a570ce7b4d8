"""The console resolves suspensions, and encrypts what it sends to durable functions."""

import base64
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from functools import partial

import pytest

from coord.client import ops
from coord.protocol.requests import Compact
from coord.testing.local import LocalCluster
from coord.workers import App, Encryption
from coord.workers.codecs.sealing import unseal
from coord.workers.flows.plain_values import encode_value
from coord.workers.flows.records import SUSPENDED, Kind, Record, Status, encode_record
from coord.workers.flows.store import FlowStore
from coord.workers.flows.suspensions import index_op
from coord.workers.jobs.job import Attempt, Job, JobId
from coord.workers.jobs.lifecycle.durable import FlowKeys, Mark, decode_signal, marked
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from tests.workers.console.conftest import Browser, browse

pytestmark = pytest.mark.integration


def waiting(browser: Browser, args: dict[str, object], name: str, record: Record) -> str:
    """Store a durable job with one record, and return its id."""
    job = marked(Job("order", args, due_unix_ms=1 << 42), Mark(1, 0, 1, 2))
    job_id = str(browser.call(lambda: browser.jobs.enqueue("default", job)))
    key = browser.jobs.places.flows + f"{job_id}/record/{name}".encode()
    browser.call(lambda: browser.jobs.client.put(key, encode_record(record)))
    return job_id


async def suspend(jobs: JobStore, cause: str, queue: str = "default", name: str = "order") -> str:
    """Store a job that is suspended until somebody decides "new", and return its id."""
    job = marked(Job(name, {}, due_unix_ms=1 << 42), Mark(1, 0, 1, 2))
    keys = FlowKeys(jobs.places, await jobs.enqueue(queue, job))
    record = Record(
        Kind.SUSPENSION, Status.WAITING, value=encode_value("@resolved.1"), hint=b"new",
        function=name, cause=cause,
    )  # fmt: skip
    stored = encode_record(record)
    await jobs.client.txn(success=[ops.put(keys.suspension, stored), index_op(keys, stored)])
    return str(keys.id)


def test_an_acknowledgement_covers_only_the_functions_that_are_suspended(browser: Browser) -> None:
    def reported() -> list[str]:
        return [
            each["scope"]
            for each in browser.get("/api/v1/problems")
            if each["problem"] == "suspended" and not each["acknowledged_by"]
        ]

    job = browser.call(partial(suspend, browser.jobs, "added"))
    as_in_overview = {"about": "queue default", "problem": "suspended", "extent": [1]}
    browser.post("/api/v1/problems/acknowledge", problems=[as_in_overview])
    assert reported() == []
    entry = FlowKeys(browser.jobs.places, JobId.parse(job)).suspended
    browser.call(partial(browser.jobs.client.delete, entry))
    browser.call(partial(suspend, browser.jobs, "added", name="refund"))
    assert reported() == ["refund"]


def test_all_jobs_with_one_cause_are_resolved(browser: Browser) -> None:
    jobs = (("added", "default"), ("added", "default"), ("added", "mail"), ("gone", "default"))
    ids = [browser.call(partial(suspend, browser.jobs, *each)) for each in jobs]

    def groups(query: str = "") -> list[tuple[str, int]]:
        found = browser.get(f"/api/v1/errors{query}")["suspended"]
        return [(each["cause"], each["count"]) for each in found]

    def states() -> list[str]:
        flows = FlowStore(browser.jobs.client, browser.jobs.places)
        return [browser.call(partial(flows.view, each)).found.state.value for each in ids]

    assert (groups("?queue=default"), groups("?name=other")) == ([("added", 2), ("gone", 1)], [])
    path = f"/api/v1/jobs/{ids[0]}/resolve/all"
    browser.post(path, 400, choice="maybe")
    assert "does not resolve" in str(browser.post(path, 409, choice="same"))
    browser.post("/api/v1/jobs/other:500000000000000020000/resolve/all", 404, choice="new")
    assert states() == ["later"] * 4
    assert browser.post(path, choice="new") == {"done": 3}
    assert states() == ["ready", "ready", "ready", "later"]
    (record,) = browser.get("/api/v1/activity")["records"]
    assert (record["action"], record["detail"]) == ("resolve_all", "new")


def test_a_suspension_is_resolved(browser: Browser) -> None:
    record = Record(Kind.SUSPENSION, Status.WAITING, value=encode_value("@resolved.1"), hint=b"new")
    job_id = waiting(browser, {}, SUSPENDED, record)
    path = f"/api/v1/jobs/{job_id}"
    assert browser.get(f"{path}/details")["journal"]["is_suspended"]
    browser.post(f"{path}/resolve", 400, choice="maybe")
    assert "does not resolve" in str(browser.post(f"{path}/resolve", 409, choice="same"))
    browser.post(f"{path}/resolve", choice="new")
    view = browser.call(lambda: FlowStore(browser.jobs.client, browser.jobs.places).view(job_id))
    assert (view.found.state, view.records["@resolved.1"].note) == (State.READY, "new")


@pytest.mark.parametrize("status", [Status.WAITING, Status.DONE])
def test_a_delete_names_the_jobs_whose_undos_have_not_run(browser: Browser, status: Status) -> None:
    paid = waiting(browser, {}, "@undo.refund#1", Record(Kind.UNDO, status))
    free = waiting(browser, {}, "charge#1", Record(Kind.STEP, Status.DONE))
    path = "/api/v1/bulk/jobs/delete"
    kept = browser.post(path, ids=[paid], only_dead=True)
    assert (kept["done"], kept["warnings"]) == (0, [])
    deleted = browser.post(path, ids=[paid, free])
    warning = f"the planned undos of job {paid} have not run, and can no longer be run"
    assert (deleted["done"], deleted["warnings"]) == (2, [warning] * (status is Status.WAITING))


def test_values_for_an_encrypted_job_are_encrypted_or_refused(browser: Browser) -> None:
    app = App(codecs=[Encryption({1: base64.b64encode(bytes(range(32))).decode()})])
    app.job(name="order")(lambda customer: None)
    assert app.codecs is not None
    args = app.codecs.encode_args("order", {"customer": "ann"})
    record = Record(Kind.SIGNAL, Status.WAITING, occurrence=1)
    path = f"/api/v1/jobs/{waiting(browser, args, '0/@wait.iban#1', record)}"
    for application, status in ((None, 422), (app, 200)):
        browser.http.app._application.state.application = application
        browser.post(f"{path}/signals", status, name="iban", value="DE00 1234")
        browser.post(f"{path}/answer", status, step="iban", value="DE00 1234")
    kvs = browser.call(lambda: browser.jobs.client.get(browser.space, prefix=True)).kvs
    assert not [kv.key for kv in kvs if b"DE00 1234" in kv.value]
    (sent,) = (decode_signal(kv.value) for kv in kvs if b"/signal/" in kv.key)
    assert sent is not None
    assert unseal(app.codecs, sent.value) == encode_value("DE00 1234")


def test_attempts_of_a_step_are_distinguished_until_they_are_compacted() -> None:
    def version(status: Status, attempts: int, end: int, due: int = 0) -> Record:
        return Record(
            Kind.STEP, status, 1, 10, end, attempts=attempts, due_unix_ms=due, error=f"E{end}"
        )

    def spans() -> list[tuple[object, ...]]:
        (row,) = browser.get(f"/api/v1/jobs/{job_id}/details")["journal"]["rows"]
        names = ("first", "last", "from_unix_ms", "to_unix_ms", "error")
        return [tuple(each[name] for name in names) for each in row["spans"]]

    cluster = LocalCluster()
    client = cluster.client()
    with browse(lambda *_: nullcontext(JobStore(client)), "coord/") as browser:
        job_id = waiting(browser, {}, "0/pay#1", version(Status.WAITING, 1, 20, 30))
        key = browser.jobs.places.flows + f"{job_id}/record/0/pay#1".encode()
        later = (
            version(Status.RUNNING, 1, 20),
            version(Status.WAITING, 2, 40, 60),
            version(Status.DONE, 3, 70),
        )
        puts = [browser.call(partial(client.put, key, encode_record(each))) for each in later]
        assert spans() == [(1, 1, 10, 20, "E20"), (2, 2, 30, 40, "E40"), (3, 3, 60, 70, "")]
        cluster.write(Compact(puts[1].revision))
        assert spans() == [(1, 2, 10, 40, "E40"), (3, 3, 60, 70, "")]
        cluster.write(Compact(puts[2].revision))
        assert spans() == [(1, 3, 10, 70, "")]


def test_a_journal_is_repaired_only_if_unchanged_since_it_was_shown(browser: Browser) -> None:
    path = "/api/v1/jobs/" + waiting(browser, {}, "0/pay#1", Record(Kind.STEP, Status.WAITING, 1))
    seen = browser.get(f"{path}/details")["journal"]["last_change"]
    browser.post(f"{path}/answer", step="pay", value="first", last_change=seen)
    bodies = {"answer": {"step": "pay"}, "redo": {"step": "pay"}, "resolve": {"choice": "new"}}
    for action, body in bodies.items():
        assert "meanwhile" in str(browser.post(f"{path}/{action}", 409, **body, last_change=seen))


def test_an_answer_for_a_named_wait_is_sent_once_and_only_with_its_type(browser: Browser) -> None:
    wait = "0/@wait.amount#1"
    job_id = waiting(browser, {}, wait, Record(Kind.SIGNAL, Status.WAITING, awaited_type="int"))
    path = f"/api/v1/jobs/{job_id}/signals"
    assert "whole number" in browser.post(path, 409, name="amount", wait=wait)["error"]
    body = {"name": "amount", "value": 10, "wait": wait}
    with ThreadPoolExecutor(4) as threads:
        send = partial(browser.http.post, path, json=body, headers=browser.headers)
        replies = [threads.submit(send) for _ in range(4)]
    assert sorted(reply.result().status_code for reply in replies) == [200, 409, 409, 409]
    journal = browser.get(f"/api/v1/jobs/{job_id}/details")["journal"]
    assert (journal["signals"], journal["signal_waits"][0]["is_answered"]) == ({"amount": 1}, True)
    browser.post(path, name="amount", value=20)  # that of a program is kept for a later wait


def test_a_wait_whose_time_has_passed_takes_no_answer(browser: Browser) -> None:
    wait = "0/@wait.approved#1"
    job_id = waiting(browser, {}, wait, Record(Kind.SIGNAL, Status.WAITING, due_unix_ms=1))
    failure = browser.post(f"/api/v1/jobs/{job_id}/signals", 409, name="approved", wait=wait)
    assert "no longer waiting" in failure["error"]


@pytest.mark.parametrize("kind", [Kind.SLEEP, Kind.SIGNAL, Kind.STEP])
def test_a_wake_is_offered_only_for_a_retry(browser: Browser, kind: Kind) -> None:
    path = "/api/v1/jobs/" + waiting(browser, {}, "0/call#1", Record(kind, Status.WAITING))
    assert ("wake" in browser.get(f"{path}/details")["can"]) == (kind is Kind.STEP)
    assert bool(browser.post(f"{path}/wake?preview=true")["refusal"]) == (kind is not Kind.STEP)


@pytest.mark.parametrize("failures", [0, 4, 5])
def test_a_failing_step_shows_its_declaration_and_offers_to_end_its_retries(
    browser: Browser, failures: int
) -> None:
    failed_step = Attempt(failures, "Declined: no") if failures else None
    job = marked(Job("order", due_unix_ms=2**42, failed_step=failed_step), Mark(1, 0, 1))
    job_id = browser.call(lambda: browser.jobs.enqueue("mail", job))
    details = browser.get(f"/api/v1/jobs/{job_id}/details")
    assert ("end-retries" in details["can"]) == (failures > 0)
    assert details["declaration"] == ("no_retry_for=[Declined]" if failures == 5 else "")
