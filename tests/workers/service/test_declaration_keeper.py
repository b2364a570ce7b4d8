"""When a running worker stores the declarations of its release again."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from coord.testing.local import LocalCluster, in_loop
from coord.workers.declarations.releases import Release
from coord.workers.jobs.keys import Places
from coord.workers.reconcile.kind import record_key
from coord.workers.service import declaration_keeper
from coord.workers.service.declaration_keeper import DeclarationKeeper
from tests.waiting import until_async


@pytest.mark.parametrize("follows_reloads", [False, True])
def test_declarations_are_stored_again_after_restoring_an_older_backup(
    monkeypatch, follows_reloads
):
    stored: list[str] = []

    async def store(_keeper: DeclarationKeeper, release: Release) -> int:
        stored.append(release.digest)
        return 0

    async def stored_under(lease: int) -> list[str]:
        worker.lease = lease
        for _ in range(200):
            await asyncio.sleep(0)
        return stored

    async def live() -> None:
        client, places = LocalCluster().client(), Places()
        keeper = DeclarationKeeper(client, places, worker, pool, (), 10_000)
        await keeper.start()
        running = asyncio.create_task(keeper.run(follows_reloads=follows_reloads))
        assert await stored_under(1) == ["new"]
        assert await stored_under(2) == ["new"]  # an outage alone changes nothing
        await client.delete(places.space, prefix=True)
        assert await stored_under(3) == ["new", "new"]
        assert await stored_under(4) == ["new", "new"]
        running.cancel()

    monkeypatch.setattr(declaration_keeper, "LOOK_S", 0)
    monkeypatch.setattr(DeclarationKeeper, "_run_program", store)
    worker: Any = SimpleNamespace(lease=0, entry=lambda: SimpleNamespace(name="w"))
    pool: Any = SimpleNamespace(
        application=SimpleNamespace(functions={}, declared_in="", source="shop", digest="new")
    )
    asyncio.run(live())


def test_a_worker_that_may_not_store_warns_until_an_operator_has(monkeypatch):
    codes = [1, 0]

    async def store(_keeper: DeclarationKeeper, _release: Release) -> int:
        return codes.pop(0)

    async def warnings() -> tuple[str, ...]:
        for _ in range(200):
            await asyncio.sleep(0)
        return tuple(worker.release_warnings)

    async def live() -> None:
        client, places = LocalCluster().client(), Places()
        keeper = DeclarationKeeper(client, places, worker, pool, (), 10_000)
        await keeper.start()
        running = asyncio.create_task(keeper.run(follows_reloads=False))
        await client.put(places.workers + b"other", "")
        (warning,) = await warnings()
        assert "are not all stored; run coord apply -A shop" in warning
        await client.put(record_key(places, "schedule", "nightly"), "")
        assert (await warnings(), codes) == ((), [])
        running.cancel()

    monkeypatch.setattr(declaration_keeper, "LOOK_S", 0)
    monkeypatch.setattr(DeclarationKeeper, "_run_program", store)
    worker: Any = SimpleNamespace(lease=0, entry=lambda: SimpleNamespace(name="w"))
    pool: Any = SimpleNamespace(
        application=SimpleNamespace(functions={}, declared_in="", source="shop", digest="new"),
        app_path="shop",
    )
    asyncio.run(live())


@in_loop
async def test_declarations_are_stored_once_the_format_level_has_risen(monkeypatch):
    monkeypatch.setattr(declaration_keeper, "LOOK_S", 0)
    monkeypatch.setattr(DeclarationKeeper, "_run_program", mock.AsyncMock(side_effect=[1, 0]))
    worker: Any = SimpleNamespace(lease=0, entry=lambda: SimpleNamespace(name="w"))
    application = SimpleNamespace(functions={}, declared_in="", source="shop", digest="new")
    pool: Any = SimpleNamespace(application=application, app_path="shop")
    client = LocalCluster().client()
    await client.put(Places().workers + b"old", "")
    keeper = DeclarationKeeper(client, Places(), worker, pool, (), 10_000)
    await keeper.start()
    assert "remove --format-level" in worker.release_warnings[0]
    running = asyncio.create_task(keeper.run(follows_reloads=False))
    await client.delete(Places().workers + b"old")
    await until_async(lambda: not worker.release_warnings)
    running.cancel()
