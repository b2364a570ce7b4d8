"""`coord queue`: queues of jobs as a whole."""

import asyncio
import json
from collections.abc import Callable
from typing import Any

import pytest

from coord import ops
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.operations import purge
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from simulation.jobs.harness.hand_worker import HandWorker


def enqueued(command: Any, queue: str = "mail", name: str = "send") -> JobId:
    found: JobId = asyncio.run(command.store.enqueue(queue, Job(name)))
    return found


def counts(command: Any, queue: str = "mail") -> dict[State, int]:
    found: dict[State, int] = asyncio.run(command.store.counts(queue))
    return found


async def buried(command: Any) -> None:
    client = command.cluster.client()
    async with client.session() as session:
        worker = HandWorker(client, session.lease, command.store.places)
        for held in await worker.take("mail"):
            assert await worker.bury(held, "Traceback\nValueError: bad")


def test_queues_are_listed_with_their_counts_and_what_holds_them_shut(coord_command: Any) -> None:
    enqueued(coord_command)
    enqueued(coord_command, "web")
    asyncio.run(coord_command.store.pause("web", "deploy"))
    as_json = json.loads(coord_command("queue", "list", "-w", "json").stdout)
    assert [(each["queue"], each["counts"]["ready"]) for each in as_json] == [
        ("mail", 1),
        ("web", 1),
    ]
    assert as_json[1]["shut"] == {"pause": "deploy"}
    lines = coord_command("queue", "list", "-w", "simple").stdout.splitlines()
    assert lines[1] == "web 1 0 0 0 0 0  pause"
    assert "closed by" in coord_command("queue", "list").stdout


def test_a_queue_is_shown_with_what_comes_next(coord_command: Any) -> None:
    job_id = enqueued(coord_command)
    asyncio.run(coord_command.store.pause("mail"))
    limit = coord_command.store.places.queue("mail").limit
    coord_command.cluster.write(ops.put(limit, "queue.mail"))
    shown = coord_command("queue", "show", "mail").stdout.splitlines()
    assert shown[0] == "ready     1"
    assert "limit     queue.mail" in shown
    assert "closed by pause" in shown
    assert shown[-1].startswith(f"next      {job_id} send since ")
    assert json.loads(coord_command("queue", "show", "mail", "-w", "json").stdout)


def test_a_watched_queue_is_shown_again_when_it_changes(
    coord_command: Any, told_to_end: Callable[[], None]
) -> None:
    place = coord_command.store.places.queue("mail").ready
    coord_command.steps += [
        lambda: coord_command.cluster.write(ops.put(place + b"5" + b"0" * 20, "{}")),
        *(lambda: None,) * 50,
        told_to_end,
    ]
    result = coord_command("queue", "show", "mail", "--watch", "-w", "simple")
    assert result.exit_code == 143
    assert "ready     1" in result.stdout


def test_a_queue_is_paused_and_resumed(coord_command: Any) -> None:
    assert coord_command("queue", "pause", "mail", "--reason", "so").stdout == "mail is paused\n"
    shut = coord_command.store.places.queue("mail").shut
    coord_command.cluster.write(ops.put(shut + b"gate-night", "until six"))
    said = coord_command("queue", "resume", "mail").stdout
    assert said == "mail is resumed\nclosed by gate-night until six\n"
    assert "was not paused" in coord_command("queue", "resume", "mail").stdout


def test_purge_counts_jobs_and_asks_for_confirmation(coord_command: Any) -> None:
    for _ in range(3):
        enqueued(coord_command)
    asked = coord_command("queue", "purge", "mail")
    assert asked.exit_code == 2
    assert "purge 3 jobs of mail (3 ready, 0 later, 0 parked); confirm with --yes" in asked.stderr
    assert counts(coord_command)[State.READY] == 3
    done = coord_command("queue", "purge", "mail", "--yes")
    assert (done.exit_code, done.stdout) == (0, "purged 3 jobs of mail\n")
    assert counts(coord_command)[State.READY] == 0
    ended = coord_command("queue", "purge", "mail", "--state", "cancelled", "--yes")
    assert ended.stdout == "purged 3 jobs of mail\n"
    assert coord_command("queue", "purge", "mail", "--state", "held").exit_code == 2


def test_a_purge_reports_the_jobs_that_it_leaves(coord_command: Any, monkeypatch: Any) -> None:
    enqueued(coord_command)
    drop = purge.drop

    async def beside_a_producer(job_space, *rest):
        await JobStore(job_space.client).enqueue("mail", Job("f"))
        return await drop(job_space, *rest)

    monkeypatch.setattr(purge, "drop", beside_a_producer)
    done = coord_command("queue", "purge", "mail", "--yes")
    assert done.stdout == "purged 1 jobs of mail\n"
    assert "1 jobs arrived or changed during the purge, and are still waiting" in done.stderr


@pytest.mark.parametrize("form", ["simple", "table", "json"])
def test_dead_jobs_are_listed_with_why_they_failed(coord_command: Any, form: str) -> None:
    job_id = enqueued(coord_command)
    asyncio.run(buried(coord_command))
    shown = coord_command("queue", "dead", "mail", "-w", form).stdout
    assert str(job_id) in shown
    assert "ValueError: bad" in shown


def test_dead_jobs_are_replayed_by_id_or_all_of_them(coord_command: Any) -> None:
    first, *_ = [enqueued(coord_command) for _ in range(3)]
    asyncio.run(buried(coord_command))
    one = coord_command("queue", "replay", "mail", str(first))
    assert one.stdout == "replayed 1 jobs of mail\n"
    asked = coord_command("queue", "replay", "mail", "--all")
    assert (asked.exit_code, "retry 2 jobs; confirm with --yes" in asked.stderr) == (
        2,
        True,
    )
    assert coord_command("queue", "replay", "mail", "--all", "--yes").exit_code == 0
    assert (counts(coord_command)[State.READY], counts(coord_command)[State.DEAD]) == (3, 0)
    assert coord_command("queue", "replay", "mail").exit_code == 2
    astray = coord_command("queue", "replay", "web", str(first))
    assert (astray.exit_code, "is not in the queue web" in astray.stderr) == (2, True)


def test_lists_of_dead_jobs_and_of_activity_say_when_they_are_cut(coord_command: Any) -> None:
    for verb in "pause", "resume":
        enqueued(coord_command)
        asyncio.run(buried(coord_command))
        coord_command("queue", verb, "other")
    for line in ("queue", "dead", "mail"), ("activity",):
        for limit, is_cut in (1, True), (2, False):
            shown = coord_command(*line, "--limit", str(limit), "-w", "json")
            assert len(json.loads(shown.stdout)) == limit
            assert ("raise --limit" in shown.stderr) == is_cut


@pytest.mark.parametrize(
    "words", ["queue purge mail --state later --state parked", "job cancel --all-of mail"]
)
def test_the_first_job_of_an_order_key_ends_last(coord_command, words):
    store = coord_command.store
    jobs = [Job("f", limits=("@order.host",), due_unix_ms=due) for due in (2**42, 0, 0)]
    ids = [asyncio.run(store.enqueue("mail", job)) for job in jobs]
    assert coord_command(*words.split(), "--yes").exit_code == 0
    first, *others = ended = [asyncio.run(store.find(job_id)) for job_id in ids]
    assert {each.state for each in ended} == {State.CANCELLED}
    assert all(each.kv.mod_revision < first.kv.mod_revision for each in others)


def test_a_purge_is_undone_after_a_preview(coord_command: Any) -> None:
    unwanted = enqueued(coord_command)
    wanted = enqueued(coord_command)
    coord_command("job", "cancel", str(unwanted))
    coord_command("queue", "purge", "mail", "--yes")
    undo = ("queue", "uncancel", "mail", "--since", "1970-01-02", "--reason", "purged")
    assert "1 x send, cancelled (purged): will run" in coord_command(*undo, "--dry-run").stderr
    assert "--yes" in coord_command(*undo).stderr
    assert counts(coord_command)[State.READY] == 0
    done = coord_command(*undo, "--yes", "--hold", "-w", "json")
    assert json.loads(done.stdout)["ids"] == [str(wanted)]
    assert counts(coord_command)[State.READY] == 1
    assert "pause" in asyncio.run(coord_command.store.view("mail")).shut
    assert "0 jobs" in coord_command(*undo, "--yes").stdout
    coord_command("queue", "purge", "mail", "--yes")
    assert "cancelled again" in coord_command(*undo, "--yes").stderr
    assert counts(coord_command)[State.READY] == 0
    assert "1 job" in coord_command(*undo, "--yes", "--force").stdout


@pytest.mark.parametrize("older", [{"result_ttl_ms": 0}, {"args": {"text": "x" * 20_000}}])
def test_an_ordered_job_is_brought_back_only_into_a_paused_queue(coord_command, older):
    store = coord_command.store
    for fields in (older, {}):
        asyncio.run(store.enqueue("mail", Job("book", limits=("@order.account",), **fields)))
    enqueued(coord_command)
    coord_command("queue", "purge", "mail", "--yes")
    before = counts(coord_command)
    undo = ("queue", "uncancel", "mail", "--since", "1970-01-02", "--yes")
    assert "need --hold" in coord_command(*undo, "--dry-run").stderr
    refused = coord_command(*undo, "--force")
    assert refused.exit_code != 0
    assert "need --hold" in refused.stderr
    assert counts(coord_command) == before
    assert "brought back 2 jobs" in coord_command(*undo, "--hold").stdout
    assert "pause" in asyncio.run(store.view("mail")).shut
