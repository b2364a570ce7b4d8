"""What is recorded, for whom, and for how long."""

import re
from pathlib import Path

import msgspec
import pytest

from coord.testing.local import LocalCluster, in_loop
from coord.workers.errors import UnknownJob
from coord.workers.jobs.activity import Activity
from coord.workers.jobs.activity_words import ACTION_WORDS
from coord.workers.jobs.job import Job
from coord.workers.jobs.store import JobStore


async def told(store):
    return [
        (each.source, each.action, each.count, each.detail)
        async for _, each in store.activity.newest()
    ]


@in_loop
async def test_of_programs_only_rare_and_signed_changes_are_recorded():
    store = JobStore(LocalCluster().client())
    first, second = [await store.enqueue("q", Job("f")) for _ in range(2)]
    await store.cancel(first)
    await store.cancel(second, "a mistake", by="ann")
    await store.pause("q", reason="deploy")
    await store.resume("q")
    await store.resume("q")  # changes nothing
    assert await told(store) == [
        ("program", "resume", 1, ""),
        ("program", "pause", 1, "deploy"),
        ("program", "cancel", 1, "a mistake"),
    ]
    kvs = (await store.client.get(store.places.activity, prefix=True)).kvs
    assert all(kv.lease for kv in kvs)


@in_loop
async def test_like_changes_of_a_person_are_one_record_even_if_the_last_fails():
    store = JobStore(LocalCluster().client())
    ids = [await store.enqueue("q", Job("f")) for _ in range(30)]

    async def cancel_all():
        async with store.activity.acting("command"):
            for each in (*ids, "q:5000000000000012a0000"):
                await store.cancel(each)

    with pytest.raises(UnknownJob):
        await cancel_all()
    ((_, record),) = [each async for each in store.activity.newest()]
    assert (record.source, record.count, record.names) == ("command", 30, ids[:20])
    assert record.has(f"CANCEL {ids[3]}")


@in_loop
async def test_a_change_is_recorded_although_the_lease_of_the_last_record_is_gone():
    client = LocalCluster().client()
    store = JobStore(client)
    await store.pause("q")
    await client.revoke((await client.get(store.places.activity, prefix=True)).kvs[0].lease)
    await store.resume("q")
    assert await told(store) == [("program", "resume", 1, "")]


def test_every_recorded_action_has_plain_words():
    decorated = re.compile(r'@recorded\("\w+"(?!, _)(?:, "([^"]+)")?.*\s+async def (\w+)')
    direct = re.compile(r'(?:activity\.record\w*|_record_activity)\(\s*"([^"]+)"')
    actions = {"continue run", "retry failed"}  # a function chooses between these
    for folder in ("workers", "coord/cli"):
        for path in (Path(__file__).parents[3] / folder).rglob("*.py"):
            source = path.read_text()
            actions.update(action or method for action, method in decorated.findall(source))
            actions.update(direct.findall(source))
    assert {"retry", "purge", "rollback"} <= actions <= ACTION_WORDS.keys()


@pytest.mark.parametrize("level", [5, 6])
def test_the_stored_format_is_stable(level):
    stored = (Path(__file__).parents[2] / "golden" / f"activity-{level}.json").read_bytes().strip()
    assert msgspec.json.encode(msgspec.json.decode(stored, type=Activity)) == stored
