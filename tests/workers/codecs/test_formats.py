"""Stored rules of a space, encrypted checkpoints and the outlines of errors keep their meaning."""

import json
from pathlib import Path

import pytest

from coord.client import ops
from coord.workers import App, Context, Encryption, JobFailed, Kit
from coord.workers.jobs.fleet import space_rules
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.error_kinds import kind_of

GOLDEN = Path(__file__).parents[2] / "golden/protections-level-8.json"

app = App(codecs=[Encryption({1: bytes(32)})])


@app.job(name="scan")
def scan(ctx: Context) -> object:
    """The stored job has saved a checkpoint, has reported progress, and is snoozed for an hour."""
    return ctx.position


@app.job(name="charge", max_attempts=1)
def charge(card: str) -> None:
    raise ValueError(f"status 503 for {card!r}")


@pytest.fixture
def golden():
    return json.loads(GOLDEN.read_text())


@pytest.fixture
def kit(golden):
    with Kit(app, start="2026-01-01T00:01:00") as kit:
        for _ in range(golden["revision"]):  # new jobs must get later numbers
            kit.client.put("revision")
        kit.client.txn((), [ops.put(key, value) for key, value in golden["keys"].items()])
        yield kit


def test_a_stored_checkpoint_and_progress_message_are_read(kit, golden):
    handle = app.handle(golden["scan"])
    assert handle.progress().message == "secret progress"
    kit.advance(hours=1)
    assert handle.result() == {"after": "secret stored card"}


def test_a_stored_error_is_read_without_its_outline_and_groups_with_new_ones(kit, golden):
    stored, new = app.handle(golden["charge"]), charge.enqueue("another")
    for handle, card in (stored, "secret"), (new, "another"):
        with pytest.raises(JobFailed, match=f"status 503 for '{card}'") as failed:
            handle.result()
        assert "hidden statement" not in failed.value.ending.cause
    assert kind_of(stored.status().job) == kind_of(new.status().job)


def test_a_stored_rule_requires_seals(kit):
    handle = app.handle(app.jobs.enqueue("default", Job("scan", {})))
    with pytest.raises(JobFailed, match="its call is not sealed"):
        handle.result()


def test_a_stored_rule_restricts_a_queue(kit):
    with pytest.raises(JobFailed, match="a role is restricted to that queue"):
        scan.options(queue="partner.in").enqueue().result()


def test_rules_are_written_as_they_were_stored(golden):
    places = Places(b"coord/")
    seal = space_rules.require_seal(places, "app.shop", {"scan", "charge"})
    queue = space_rules.queue_rules_prefix(places, "partner") + b"partner.in"
    written = {seal.key.decode(): seal.value.decode(), queue.decode(): ""}
    assert written.items() <= golden["keys"].items()
