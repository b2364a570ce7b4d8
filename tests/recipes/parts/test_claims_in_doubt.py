"""No key stays claimed without its holder knowing, and none is taken from a holder that knows."""

import asyncio

import pytest

from coord.errors import Unavailable
from coord.recipes.parts.claims import Claimer
from coord.recipes.parts.idle import IdleLine
from coord.testing.local import LocalCluster, in_loop, settle


async def claimer_with_one_item():
    client = LocalCluster().client()
    await client.put("ready/1")
    return client, Claimer(client, await client.session(ttl=10), b"ready/", b"held/")


@in_loop
async def test_a_lost_claim_is_given_back_if_looking_for_it_fails_too(monkeypatch):
    client, claimer = await claimer_with_one_item()

    async def unavailable(*_, **__):
        raise Unavailable("no answer came")

    client.lose_answers()
    with monkeypatch.context() as patch:
        patch.setattr(client, "get", unavailable)
        with pytest.raises(Unavailable):
            await claimer.try_claim()
    await settle()
    assert [kv.claims for kv in (await client.get("ready/1")).kvs] == [1]


@in_loop
async def test_an_uncertain_claim_is_checked_before_waiting_in_line():
    client, claimer = await claimer_with_one_item()
    await client.txn(success=[claimer.claiming()])
    claimer.doubt()
    assert claimer.taken(claimer.read(await client.txn(success=[claimer.claiming()]))) == []
    waiting = asyncio.create_task(IdleLine(client, claimer, b"idle/", b"a").claim(seen_empty=True))
    await settle()
    assert [kv.key for kv in waiting.result()] == [b"held/1"]


@pytest.mark.parametrize("trouble", [Claimer.undo, Claimer.doubt])
@in_loop
async def test_a_key_that_its_holder_has_rewritten_is_no_new_claim(trouble):
    client, claimer = await claimer_with_one_item()
    (held,) = await claimer.try_claim()
    await client.put(held.key, "as a durable function does", ignore_lease=True)
    trouble(claimer)
    await settle()
    assert await claimer.try_claim() == []
    assert (await client.get(held.key)).kvs[0].create_revision == held.create_revision
