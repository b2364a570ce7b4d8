"""The stored form of unique keys, order keys and groups that belong to one queue."""

import json
import re
from pathlib import Path

import pytest

from coord.workers import App, DuplicateJob, Flow, Kit, Unique
from coord.workers.jobs.fields.headers import RUN
from coord.workers.jobs.job import Job
from coord.workers.jobs.run_info import inherit_run
from coord.workers.jobs.states import State

GOLDEN = Path(__file__).parents[2] / "golden/queue-keys-1.json"

app = App()


@app.job(
    name="digest",
    queue="mail",
    unique=Unique(per_queue=True),
    order="mail:{user}",
    group="mail:news",
)
def digest(flow: Flow, user: str) -> object:
    return flow.wait("comment")


def test_a_stored_job_keeps_its_key_and_forwards_its_signal():
    golden = json.loads(GOLDEN.read_text())
    with Kit(app) as kit:
        for key, value in golden["keys"].items():
            kit.client.put(key, bytes.fromhex(value))
        with pytest.raises(DuplicateJob):
            digest.enqueue("ann")
        assert app.handle(golden["id"]).result() == "first"
        kit.run()
        following = digest.find(user="ann")
        assert following is not None
        assert following.result() == "second"
        assert kit.counts()[State.DONE] == 2
        for index in ("unique", "limit/@order.mail:ann/waiting", "group/mail:news/open"):
            assert not kit.client.get(f"coord/{index}/", prefix=True).kvs


def test_the_same_calls_write_the_same_keys():
    with Kit(app) as kit:
        for comment in ("first", "second"):
            job = app.signal_or_start(digest.call("ann"), "comment", comment, by="bob")
        kvs = kit.client.get("coord/", prefix=True).kvs
    item = job.id.item
    keys = {kv.key.decode() for kv in kvs if item.encode() in kv.key}
    assert without_numbers(keys) == without_numbers(json.loads(GOLDEN.read_text())["keys"])


def without_numbers(keys):
    return sorted(re.sub(r"\b[0-9a-f]{20,21}\b", "N", key) for key in keys)


def test_a_key_per_run_keeps_its_hash():
    call = digest.options(unique=Unique(per_queue=True, per_run=True)).call("ann")
    child = inherit_run(Job("load", headers={RUN: "1"}), call.new_job(0).job)
    assert child.unique == json.loads(GOLDEN.read_text())["per_run"]
