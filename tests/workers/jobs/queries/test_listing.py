"""Listing and searching ended jobs of one state among many of another."""

from typing import Any

import pytest

from coord.client import ops
from coord.client.ops import Text
from coord.protocol.requests import RangeReply
from coord.testing.local import LocalClient, LocalCluster, in_loop
from coord.workers.jobs.job import JobOutcome, encode_outcome
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore

ENDED = {State.CANCELLED: range(0, 3000, 900), State.EXPIRED: range(7, 3000, 700)}


class Counting(LocalClient):
    """Counts the keys that reads bring."""

    keys = 0

    async def get(self, key: Text, **options: Any) -> RangeReply:
        reply = await super().get(key, **options)
        self.keys += len(reply.kvs)
        return reply


class OlderNode(Counting):
    """Answers as nodes did that could not select by value."""

    async def get(self, key: Text, **options: Any) -> RangeReply:
        options.pop("value_prefix", None)
        return await super().get(key, **options)


async def filled(kind: type[Counting]) -> tuple[Counting, JobStore]:
    client = kind(LocalCluster())
    store = JobStore(client)
    states = dict.fromkeys(range(3000), State.DONE)
    for state, places in ENDED.items():
        states |= dict.fromkeys(places, state)
    done = store.places.queue("mail").done
    for first in range(0, 3000, 1000):
        await client.txn(
            success=[
                ops.put(done + item(at).encode(), encode_outcome(JobOutcome(states[at], "send")))
                for at in range(first, first + 1000)
            ]
        )
    return client, store


def item(at: int) -> str:
    return f"5{at:020x}"


@pytest.mark.parametrize("state", ENDED)
@in_loop
async def test_listing_a_rare_state_reads_only_its_jobs(state: State) -> None:
    client, store = await filled(Counting)
    page = await store.list("mail", state, limit=2)
    rest = await store.list("mail", state, after=page.after)
    assert [found.id.item for found in (*page.jobs, *rest.jobs)] == list(map(item, ENDED[state]))
    assert client.keys <= 2 * len(ENDED[state])


@in_loop
async def test_members_that_cannot_select_by_value_give_the_same_list() -> None:
    _, store = await filled(OlderNode)
    for state, places in ENDED.items():
        page = await store.list("mail", state)
        assert [found.id.item for found in page.jobs] == list(map(item, places))
